#!/bin/bash
# host.sh VERB [HOST] ...: the hosts of the test bed. Each verb is a function below.
# A host has its own mounts, network, processes and cgroups, and no link to the machine's network.
. "$(dirname "$0")/common.sh"

# The bed's cgroup lies below that of the caller, so that the caller's limits still hold.
new_cgroups() {
    local each
    for each in $CONTROLLERS; do
        sed -nE "s|^[0-9]+:(name=)?$each:(.*)|/sys/fs/cgroup/$each\2/$1|p" /proc/self/cgroup
    done
}

# Fail, and print the reason, if this machine cannot run the bed.
check() {
    local each said
    refuse() { echo "This machine cannot run the test bed: $*"; exit 1; }
    [ "$(id -u)" = 0 ] || refuse "it needs root"
    for each in apt-get micromamba mvn jlink openssl pgrep; do
        command -v $each > /dev/null || refuse "it needs $each"
    done
    [ "$(new_cgroups x | wc -l)" = "$(wc -w <<< "$CONTROLLERS")" ] ||
        refuse "it needs cgroup v1, with a hierarchy for each of $CONTROLLERS"
    for each in $(new_cgroups "ss-govern-check-$$"); do
        said=$(mkdir "$each" 2>&1 && rmdir "$each") || refuse "$said"
    done
    said=$(unshare --mount --net --uts --ipc --pid --cgroup --fork --mount-proc sh -ec '
        mount -t tmpfs tmpfs /mnt && cd /mnt && mkdir a b c
        mount -t overlay -o lowerdir=a:b overlay c' 2>&1) || refuse "$said"
}

join_cgroups() {
    local each
    for each in $(< "$RUN/$1/cgroups"); do echo $BASHPID > "$each/cgroup.procs"; done
}

boot() {
    local own=$RUN/$1 each
    mkdir -p "$own" "$LOGS"
    new_cgroups "ss-govern-$1-$$" > "$own/cgroups"
    for each in $(< "$own/cgroups"); do
        mkdir "$each"
        [[ $each != */cpuset/* ]] || cp "$each"/../cpuset.{cpus,mems} "$each/"
        # A host runs several servers, which would starve with the weight of a single program.
        [[ $each != */cpu/* ]] || echo 3072 > "$each/cpu.shares"
    done
    (
        join_cgroups "$1"
        exec setsid unshare --mount --net --uts --ipc --pid --cgroup --kill-child \
            "$BED/root.sh" "$1" tini -- sleep 4h
    ) < /dev/null >> "$LOGS/$1.log" 2>&1 &
    within 60 pgrep -P $! tini || { cat "$LOGS/$1.log" >&2; return 1; }
    pgrep -P $! tini > "$own/pid"
    on "$1" sh -ec 'ip link set lo up; echo 1 > /proc/sys/net/ipv4/ip_forward'
}

# on HOST COMMAND...: run a command there, with none of this machine's variables.
on() {
    nsenter -t "$(< "$RUN/$1/pid")" -a env -i -C "$RUN/$1" HOME=/root \
        KUBECONFIG="$RUN/lan/kubeconfig" PATH="/usr/sbin:/usr/bin:$CACHE/tools/bin" "${@:2}"
}

daemon() {
    (join_cgroups "$1" && on "$1" setsid -f "${@:2}") < /dev/null >> "$LOGS/$1-$2.log" 2>&1
}

# give_images HOST docker|containerd: before the first boot. Only the databases change in place.
give_images() {
    mkdir -p "$RUN/$1"
    cp -al "$CACHE/stores/$2" "$RUN/$1/"
    (cd "$CACHE/stores" && find "$2" -maxdepth 4 -name '*.db' \
        -exec cp --parents --remove-destination -t "$RUN/$1" {} +)
}

docker() {
    daemon "$1" dockerd --exec-opt native.cgroupdriver=cgroupfs
    within 120 on "$1" docker info
}

containerd() {
    daemon "$1" containerd --config "$BED/containerd.toml"
    within 120 on "$1" ctr version
}

# End all processes of a host at once. Its mounts and links go with them, and its files stay.
power_off() {
    local own=$RUN/$1 each pids
    [ -e "$own/cgroups" ] || return 0
    pids=$(grep /pids/ "$own/cgroups")
    [ ! -d "$pids" ] || xargs -r kill -9 < "$pids/cgroup.procs" 2> /dev/null || true
    for each in $(< "$own/cgroups"); do
        [ ! -d "$each" ] || within 120 find "$each" -depth -type d -delete
    done
    rm -f "$own"/{cgroups,pid}
}

remove() {
    local name
    for name in "$@"; do power_off "$name"; done
    for name in "$@"; do rm -rf --one-file-system "${RUN:?}/$name"; done
    [ ! -d "$RUN" ] || rmdir --ignore-fail-on-non-empty "$RUN"
}

# Remove the hosts when standard input ends, which it also does if the tests are killed.
remove_later() {
    cat
    remove "$@"
}

"$@"
