#!/usr/bin/env bash
# The stages of `make lint`, `check`, `oldest` and the `test` targets. Each prints its duration, and
# writes those of its tests to .reports/. After a failure, stages that are already running finish
# and no further group starts. tests/support/stages.py decides which stage a test belongs to.
set -euo pipefail
cd "$(dirname "$0")/.."

bin=.venv/bin
target=${1:-}
reports=.reports/$target
workers=${WORKERS:-2}
real_folders=(tests/integration tests/console)
without_real=("${real_folders[@]/#/--ignore=}")
power_cut=tests/integration/storage/test_power_cut.py

# Without the bytecode cache every worker compiles the package and rewrites all tests again.
unset PYTHONDONTWRITEBYTECODE

stage() {
    local title=$1 began=$SECONDS
    shift
    echo "==> $title"
    if ! "$@"; then
        echo "==> FAILED: $title" >&2
        echo "    again: ${*#quietly}" >&2
        exit 1
    fi
    echo "    ok, $((SECONDS - began)) s"
}

# Arguments: the name of the report, a title, and the command that runs pytest.
tests() {
    stage "tests: $2" "${@:3}" -q --durations=5 --junitxml="$reports/$1.xml"
}

# Print the files below a folder that name a stage, so that workers need not import the others.
marked() {
    grep -rlE --include='test_*.py' "mark\.stage\(\"($2)\"" "$1" | sort
}

quietly() {
    local output
    output=$("$@" 2>&1) || { echo "$output"; return 1; }
}

# Run two functions concurrently, and print the output of the second after that of the first.
# Failures are named on standard error, which is not held back.
# A pipeline, unlike `&`, lets Ctrl-C reach both; its `cat` ends when the first function does.
concurrently() {
    {
        "$1" 4>&1 >&3 | {
            code=0
            output=$("$2" </dev/null) || code=$?
            cat
            echo "$output"
            exit "$code"
        }
    } 3>&1
}

types() {
    stage "lint: types (mypy --strict)" "$bin/mypy" --no-error-summary
}

other_lint() {
    stage "lint: style (ruff check)" "$bin/ruff" check --quiet .
    stage "lint: format (ruff format)" "$bin/ruff" format --check --quiet .
    stage "lint: format of templates (DjHTML)" quietly scripts/format_web.sh templates --check
    stage "lint: import contracts (lint-imports)" quietly "$bin/lint-imports"
    stage "lint: no import cycles" "$bin/python" scripts/check_cycles.py
    stage "lint: generated code is current" "$bin/python" scripts/generate_protobuf.py --check
    stage "lint: the lock matches pyproject.toml" "$bin/python" scripts/lock.py --check
    stage "lint: links in the documents" "$bin/python" scripts/check_docs.py
}

lint() {
    concurrently other_lint types
}

fast() {
    # The extra worker uses the CPU while others wait for real sockets and timers.
    tests fast "unit, property, conformance, short simulations" \
        "$bin/pytest" --stage=fast "$@" -n "$((workers + 1))" --dist worksteal "${without_real[@]}"
}

smoke() {
    # shellcheck disable=SC2046
    tests smoke "each port and feature with real processes, and a failover" "$bin/pytest" \
        --stage=smoke -n "$((workers + 1))" --dist loadfile $(marked tests/integration smoke)
}

seeds() {
    stage "simulation: seeds $1" "${@:2}" \
        "$bin/python" -m ssgovern_sim --end-early --seeds "$1" --jobs "$workers"
}

# On a fresh clone, every worker would otherwise compile all tests and their imports by itself.
collection() {
    stage "tests: collection" quietly "$bin/pytest" -q --collect-only \
        --count-stages="$reports/stages.json"
}

starter() {
    stage "Spring starter: javac without warnings, Checkstyle, JUnit" \
        quietly env MAVEN_OPTS="${MAVEN_OPTS:-} -XX:TieredStopAtLevel=1" \
        mvn -q -B -f java checkstyle:check test
}

# `make test` must need only Python, so it runs the starter's tests only if it can.
starter_if_possible() {
    if command -v javac >/dev/null && command -v mvn >/dev/null; then
        starter
    else
        echo "==> left out: the Spring starter's tests, which need a JDK and Maven"
    fi
}

# The starter's tests mostly wait, and the simulations have no real-time deadlines.
first_seeds() {
    seeds 0-5
}

# This is no part of `lint`, because `make test` must not need npm.
assets() {
    stage "lint: format of CSS and JavaScript (Prettier)" quietly scripts/format_web.sh assets --check
}

before_tests() {
    other_lint
    collection
}

# The other stages use the compiled hot path, if scripts/venv.sh could build it.
compiled() {
    tests compiled "the compiled hot path" "$bin/pytest" --stage=compiled tests/unit/compiled
    stage "compiled hot path: fuzzing, ASan and UBSan" "$bin/python" scripts/sanitize.py
}

pure_python() {
    tests pure-python "the hot path in pure Python" env SS_GOVERN_PURE_PYTHON=1 \
        "$bin/pytest" -m "not slow" tests/unit/{core/registry,core/replication,server/service,wire} \
        tests/unit/server/node/test_{log_driver,node,shard_host}.py \
        tests/unit/capabilities/configuration/test_config{uring,uration,uration_changes}.py \
        tests/unit/server/api/test_{access_native,bad_input,hostile_clients}.py
}

# The arguments are stages, which share the workers.
real_processes() {
    # The tests of a file share nodes and browsers, so they stay on one worker. They wait for
    # timeouts more than half of the time, which is the reason for the extra worker.
    # shellcheck disable=SC2046
    tests real-processes "real processes ($*)" "$bin/pytest" "${@/#/--stage=}" \
        -n "$((workers + 1))" --dist loadfile --ignore=$power_cut "${real_folders[@]}" \
        $(marked tests 'e2e|privileged' | grep -vE '^tests/(integration|console)/')
}

# Other privileged tests also cut the power of loop devices, and must not overlap with these.
power_cuts() {
    tests power-cuts "power cuts of a node" "$bin/pytest" --stage=privileged $power_cut
}

# The SDK and the command again, with the oldest libraries in front of the locked ones.
oldest() {
    tests oldest "the SDK with the oldest libraries" env PYTHONPATH="$PWD/.venv/oldest:$PWD/tests" \
        "$bin/pytest" -p support.oldest -m "not slow and not long" -n "$((workers + 1))" --dist loadfile \
        tests/integration/calls/test_client_{conformance,options}.py \
        tests/integration/calls/test_{failing_callees,idle_connections,new_workers,served_requests}.py \
        tests/integration/{transactions/test_barrier_idioms,registry/test_client,rules/test_governor}.py \
        --deselect tests/integration/transactions/test_barrier_idioms.py::test_django \
        tests/unit/{asgi,bridges/migrate,capabilities/configuration/commands,cli,transport,wire} \
        tests/unit/sdk/{client,configuration,hooks} tests/unit/sdk/telemetry/test_*.py
}

real_time() {
    real_processes e2e console privileged release
    power_cuts
    pure_python
    oldest
}

# These run in virtual time, so they can use the CPU that the real processes leave idle. The low
# priority protects the deadlines of those processes, and is the reason for the longer time-out.
simulations() {
    tests sim "long simulations and planted bugs" nice -n 15 \
        "$bin/pytest" --stage=sim -n "$workers" --dist worksteal --timeout 3000 "${without_real[@]}"
    seeds "${SMOKE_SEEDS:-6-49}" nice -n 15
}

site() {
    stage "the manual's site, and its links" quietly nice -n 15 \
        env PYTHONPATH=scripts "$bin/python" -m manual
    stage "the manual's search" quietly nice -n 15 \
        env PYTHONPATH=scripts "$bin/python" -m manual.search_check
}

virtual_time() {
    simulations
    site
}

before_rest() {
    collection
    assets
}

# One area's tests of every tier. Its files share the workers, so that no core waits for a tier.
area() {
    local files
    files=$("$bin/python" scripts/areas.py "$1")
    # shellcheck disable=SC2086
    tests "$1" "the area $1" "$bin/pytest" -n "$((workers + 1))" --dist loadfile \
        --timeout 3000 $files
    [[ $1 != [Ss]pring ]] || starter_if_possible
    if "$bin/python" scripts/areas.py --compat "$1" >/dev/null 2>&1; then
        echo "==> for its tests with other projects' programs, run: make compat AREA=$1"
    fi
}

new_reports() {
    rm -rf "$reports"
    mkdir -p "$reports"
}

began=$SECONDS
[[ ! $target =~ ^[a-z0-9]+$ ]] || new_reports
case $target in
    lint) lint ;;
    check) lint; TEST_SAMPLE=1 fast --stage=compiled ;;
    area) "$bin/python" scripts/areas.py "$2" >/dev/null; lint; TEST_SAMPLE=1 area "$2" ;;
    test)
        # Without its cache mypy takes most of a minute, on one core.
        concurrently before_tests types
        fast
        smoke
        concurrently first_seeds starter_if_possible
        ;;
    rest)
        concurrently compiled before_rest
        concurrently real_time virtual_time
        ;;
    e2e | release) real_processes "$target" ;;
    console) assets; real_processes console ;;
    privileged) real_processes privileged; power_cuts ;;
    compiled) compiled; pure_python ;;
    sim) simulations ;;
    java) starter ;;
    oldest | site | smoke) "$target" ;;
    *) echo "$0: unknown target '$target'; make help lists the targets" >&2; exit 2 ;;
esac
"$bin/python" scripts/summarize_tests.py "$reports"
echo "==> no failure, $((SECONDS - began)) s"
