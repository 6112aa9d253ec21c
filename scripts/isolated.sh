#!/bin/sh
# Run a command in a network namespace of its own, for `make compat`. The usual ports are free
# there, and no library can reach another machine.

# Dubbo and Nacos for Python need an interface besides loopback; this one leads nowhere.
network='ip link set lo up && ip link add eth0 type veth peer name end0 &&
    ip addr add 10.99.0.1/32 dev eth0 && ip link set eth0 up && ip link set end0 up'

export COMPAT_ISOLATED=1
exec unshare --net --mount --map-root-user sh -c "$network"' && exec "$@"' sh "$@"
