# Sourced by the scripts of the test bed.
set -euo pipefail
BED=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
ROOT=${BED%/tests/image/bed}
CACHE=$ROOT/.compat/image
RUN=$ROOT/.compat/image-run
LOGS=$ROOT/.compat/logs/image
CONTROLLERS="cpu cpuacct cpuset memory devices freezer blkio pids systemd"
LAN=10.77.0.1
VERSION=$(sed -n 's/^appVersion: "\?\([^"]*\).*/\1/p' "$ROOT/deploy/helm/ss-govern/Chart.yaml")

host() { "$BED/host.sh" "$@"; }

# within SECONDS COMMAND...: repeat the command until it succeeds.
within() {
    local end=$((SECONDS + $1)) output
    shift
    until output=$("$@" 2>&1); do
        [ $SECONDS -lt $end ] || { echo "timed out: $*: $output" >&2; return 1; }
        sleep 0.5
    done
}

# together COMMAND...: run the commands at once, and fail if one of them fails.
together() {
    local each started=() status=0
    for each in "$@"; do $each & started+=($!); done
    for each in "${started[@]}"; do wait "$each" || status=$?; done
    return $status
}
