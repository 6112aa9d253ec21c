#!/usr/bin/env bash
# `make compat`: install the programs of examples/clients in .compat/, and test them.
# Arguments go to pytest, and AREA selects the tests of one area. Without either, the long trials
# that `make test-all` leaves out run too.
set -euo pipefail
cd "$(dirname "$0")/.."

files=tests/compat
[ -z "${AREA:-}" ] || files=$(.venv/bin/python scripts/areas.py --compat "$AREA")

# The builds are too short to repay the JVM's optimizing compiler.
export MAVEN_OPTS="${MAVEN_OPTS:-} -XX:TieredStopAtLevel=1"
.venv/bin/python tests/compat/install.py
.venv/bin/python tests/compat/install_telemetry.py
.venv/bin/python tests/compat/install_registries.py
.venv/bin/python tests/compat/install_zookeeper.py
.venv/bin/python tests/compat/install_sign_on.py
.venv/bin/python tests/compat/install_seata.py
.venv/bin/python tests/compat/install_spring.py
.venv/bin/python tests/compat/install_spring_config.py
.venv/bin/python tests/compat/install_spring_shop.py
.venv/bin/python tests/compat/install_tls.py
.venv/bin/python tests/compat/install_stock.py

if [ -z "${AREA:-}" ] && [ $# = 0 ]; then
    echo "==> compat: long trials with real processes"
    .venv/bin/pytest -q --stage=long -n "${WORKERS:-2}" --dist loadfile \
        --junitxml=.reports/compat/long.xml tests/integration tests/console
fi

# In a network namespace the usual ports are free, and no library can reach another machine.
# Dubbo and Nacos for Python need an interface besides loopback; this one leads nowhere.
network='ip link set lo up && ip link add eth0 type veth peer name end0 &&
    ip addr add 10.99.0.1/32 dev eth0 && ip link set eth0 up && ip link set end0 up'
namespace=(unshare --net --mount --map-root-user)
# shellcheck disable=SC2206
tests=(.venv/bin/pytest -v --junitxml=.reports/compat/compat.xml $files "$@")

if "${namespace[@]}" sh -c "$network" 2>/dev/null; then
    echo "==> compat: tests, in a network namespace; the programs' output is in .compat/logs/"
    COMPAT_ISOLATED=1 exec "${namespace[@]}" sh -c "$network"' && exec "$@"' sh "${tests[@]}"
fi
echo "==> compat: leaving out Dubbo and Sentinel: they need a network namespace (Linux, unshare and ip)"
echo "==> compat: tests, on the usual ports; the programs' output is in .compat/logs/"
exec "${tests[@]}"
