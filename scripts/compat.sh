#!/usr/bin/env bash
# `make compat`: install the programs of examples/clients in .compat/, and test them.
# Arguments go to pytest, and AREA selects the tests of one area. Without either, the long trials
# that `make test-all` leaves out run too, and WORKERS files run at a time.
# Tests that have passed on this code are left out, unless an argument is --again.
set -euo pipefail
cd "$(dirname "$0")/.."

files=tests/compat
[ -z "${AREA:-}" ] || files=$(.venv/bin/python scripts/areas.py --compat "$AREA")

# The builds are too short to repay the JVM's optimizing compiler.
export MAVEN_OPTS="${MAVEN_OPTS:-} -XX:TieredStopAtLevel=1"
for name in clients telemetry registries zookeeper sign_on seata spring \
    spring_config spring_field spring_shop spring_alibaba tls stock; do
    PYTHONPATH=tests/compat .venv/bin/python -m "installers.$name"
done

workers=${WORKERS:-2}
is_whole=false
[ -n "${AREA:-}" ] || [ $# != 0 ] || is_whole=true
failed=()
attempts=--attempts=.reports/compat/attempts.jsonl

if $is_whole; then
    echo "==> compat: long trials with real processes"
    .venv/bin/pytest -q --stage=long $attempts -n "$workers" --dist loadfile \
        --junitxml=.reports/compat/long.xml tests/integration tests/console || failed+=(long.xml)
fi

# shellcheck disable=SC2206
tests=(.venv/bin/pytest -v $attempts --junitxml=.reports/compat/compat.xml $files "$@")

if scripts/isolated.sh true 2>/dev/null; then
    echo "==> compat: tests, in network namespaces; the programs' output is in .compat/logs/"
    if $is_whole; then
        # Each worker needs the usual ports. tests/compat/conftest.py makes the groups.
        tests+=(--tx "$workers*popen//python=scripts/isolated.sh .venv/bin/python")
        tests+=(--dist loadgroup --no-loadscope-reorder)
    else
        tests=(scripts/isolated.sh "${tests[@]}")
    fi
else
    echo "==> compat: leaving out Dubbo and Sentinel: they need a network namespace (Linux, unshare and ip)"
    echo "==> compat: tests, on the usual ports; the programs' output is in .compat/logs/"
fi
"${tests[@]}" || failed+=(compat.xml)

if [ ${#failed[@]} != 0 ]; then
    echo "==> compat: FAILED; see ${failed[*]} in .reports/compat/" >&2
    exit 1
fi
