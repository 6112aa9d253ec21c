#!/usr/bin/env bash
# The stages of `make lint`, `check`, `oldest` and `test`, cheap ones first. Each prints its
# duration. After a failure, stages that are already running finish and no further group starts.
set -euo pipefail
cd "$(dirname "$0")/.."

bin=.venv/bin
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
        echo "==> FAILED: $title"
        echo "    again: ${*#quietly}"
        exit 1
    fi
    echo "    ok, $((SECONDS - began)) s"
}

quietly() {
    local output
    output=$("$@" 2>&1) || { echo "$output"; return 1; }
}

# Run two functions concurrently, and print the output of the second after that of the first.
# A pipeline, unlike `&`, lets Ctrl-C reach both; its `cat` ends when the first function does.
concurrently() {
    {
        "$1" 4>&1 >&3 | {
            code=0
            output=$("$2" 2>&1 </dev/null) || code=$?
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
    stage "tests: unit, property, conformance, simulation smoke" \
        "$bin/pytest" -q -m "not slow" -n "$((workers + 1))" --dist worksteal "${without_real[@]}"
}

# The other stages use the compiled hot path, if scripts/venv.sh could build it.
sanitizers() {
    stage "compiled hot path: fuzzing, ASan and UBSan" "$bin/python" scripts/sanitize.py
}

# On a fresh clone, every worker would otherwise compile all tests and their imports by itself.
collection() {
    stage "tests: collection" quietly "$bin/pytest" -q --collect-only
}

starter() {
    local title="Spring starter: javac without warnings, Checkstyle, JUnit"
    if [ "${CI:-}" != true ] && ! { command -v javac && command -v mvn; } >/dev/null; then
        echo "==> SKIPPED, because javac or mvn is missing: $title"
        return
    fi
    stage "$title" quietly env MAVEN_OPTS="${MAVEN_OPTS:-} -XX:TieredStopAtLevel=1" \
        mvn -q -B -f java checkstyle:check test
}

before_tests() {
    other_lint
    collection
    sanitizers
    starter
}

pure_python() {
    stage "tests: the hot path in pure Python" env SS_GOVERN_PURE_PYTHON=1 \
        "$bin/pytest" -q -m "not slow" tests/unit/{registry,replication,service,wire} \
        tests/unit/node/test_{log_driver,node,shard_host,configuring}.py \
        tests/unit/api/test_{access_native,bad_input,hostile_clients}.py
}

real_processes() {
    # The tests of a file share nodes and browsers, so they stay on one worker. They wait for
    # time-outs more than half of the time, which is the reason for the extra worker.
    stage "tests: real processes" "$bin/pytest" -q -n "$((workers + 1))" --dist loadfile \
        -m "not long" --ignore=$power_cut "${real_folders[@]}"
    # The stage above also cuts the power of loop devices; the two must not overlap.
    stage "tests: power cuts of a node" "$bin/pytest" -q $power_cut
}

# The SDK and the command again, with the oldest libraries in front of the locked ones.
oldest() {
    stage "tests: the SDK with the oldest libraries" env PYTHONPATH="$PWD/.venv/oldest:$PWD/tests" \
        "$bin/pytest" -q -p support.oldest -m "not slow" -n "$((workers + 1))" --dist loadfile \
        tests/integration/calls/test_client_{conformance,options}.py \
        tests/integration/calls/test_{failing_callees,idle_connections,new_workers,served_requests}.py \
        tests/integration/{transactions/test_barrier_idioms,registry/test_client,rules/test_governor}.py \
        --deselect tests/integration/transactions/test_barrier_idioms.py::test_django \
        tests/unit/{asgi,cli,client,transport,wire} \
        tests/unit/capabilities/{migrate,rules/hooks,telemetry/sdk}
}

real_time() {
    real_processes
    pure_python
    oldest
}

# These run in virtual time, so they can use the CPU that the real processes leave idle. The low
# priority protects the deadlines of those processes, and is the reason for the longer time-out.
simulations() {
    stage "tests: long simulations and planted bugs" nice -n 15 \
        "$bin/pytest" -q -m slow -n "$workers" --dist worksteal --timeout 3000 "${without_real[@]}"
    stage "simulation: fixed seeds" nice -n 15 \
        "$bin/python" -m ssgovern.sim --end-early --seeds "${SMOKE_SEEDS:-0-49}" --jobs "$workers"
    stage "the manual's site, and its links" quietly nice -n 15 \
        env PYTHONPATH=scripts "$bin/python" -m manual
    stage "the manual's search" quietly nice -n 15 \
        env PYTHONPATH=scripts "$bin/python" -m manual.search_check
}

# One area's tests of every tier. Its files share the workers, so that no core waits for a tier.
area() {
    local files
    files=$("$bin/python" scripts/areas.py "$1")
    # shellcheck disable=SC2086
    stage "tests: the area $1" "$bin/pytest" -q -n "$((workers + 1))" --dist loadfile \
        --timeout 3000 $files
    if "$bin/python" scripts/areas.py --compat "$1" >/dev/null 2>&1; then
        echo "==> for its tests with other projects' programs, run: make compat AREA=$1"
    fi
}

began=$SECONDS
case ${1:-all} in
    lint) lint ;;
    check) lint; TEST_SAMPLE=1 fast ;;
    area) "$bin/python" scripts/areas.py "$2" >/dev/null; lint; TEST_SAMPLE=1 area "$2" ;;
    oldest) oldest ;;
    starter) starter ;;
    all)
        # Without its cache mypy takes most of a minute, on one core.
        concurrently before_tests types
        fast
        concurrently real_time simulations
        ;;
    *) echo "usage: $0 lint|check|area NAME|oldest|starter|all" >&2; exit 2 ;;
esac
echo "==> all passed, $((SECONDS - began)) s"
