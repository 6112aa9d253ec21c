"""Run the compiled hot path under AddressSanitizer and UndefinedBehaviorSanitizer. Needs GCC.

First a fuzzer attacks the parsers alone. Then the tests that compare twins with their references
run on a sanitized module. The binary in the source tree is left as it is.
"""

from __future__ import annotations

import argparse
import importlib.util
import os
import random
import subprocess
import sys
import tempfile
from pathlib import Path

from build_compiled import FLAGS, FOLDER, IN_PLACE, WARNINGS, compile_module

ROOT = Path(__file__).resolve().parent.parent
TESTS = ROOT / "tests/unit/compiled"
SANITIZE = ("-O1", "-g", "-Werror", "-fsanitize=address,undefined", "-fno-sanitize-recover=all")


def seeds() -> bytes:
    """Return valid and nearly valid inputs for each parser, as `fuzz_parse.c` reads them."""
    sys.path.insert(0, str(TESTS))
    from random_calls import RandomClient, envelope, health_check
    from random_requests import field, frame, instance, otlp_span

    from ssgovern.model import ServiceKey
    from ssgovern.wire.handmade import registered_record
    from ssgovern.wire.pb import model_pb2

    def request(encoded: bytes) -> bytes:
        return field(1, field(1, b"") + field(2, encoded))

    rng, key = random.Random(0), ServiceKey("prod", "default", "pay")
    found = []
    # These two exceed the capacities of the parser's arrays.
    for host, pairs in (("h" * 318, 0), ("h", 65)):
        metadata = dict.fromkeys(map(str, range(pairs)), "")
        large = model_pb2.Instance(host=host, port=1, metadata=metadata)
        found.append(request(large.SerializeToString(deterministic=True)))
    for _ in range(300):
        encoded = instance(rng)
        record = registered_record(1_700_000_000_000, key, encoded, bytes(16), 2)
        found += (frame(rng), request(encoded), record, otlp_span(rng))
        found += (RandomClient(rng).frames(), envelope(rng), health_check(rng))
    return b"".join(len(sample).to_bytes(2) + sample for sample in found if len(sample) <= 4096)


def fuzz(scratch: Path, rounds: int) -> None:
    compiler = ("gcc", *FLAGS, *WARNINGS, *SANITIZE, "-I", FOLDER)
    parser, fuzzer = scratch / "parse.o", scratch / "fuzz_parse"
    traced = ("-fsanitize-coverage=trace-pc", "-c", FOLDER / "parse.c", "-o", parser)
    subprocess.run([*compiler, *traced], check=True)
    subprocess.run([*compiler, TESTS / "fuzz_parse.c", parser, "-o", fuzzer], check=True)
    subprocess.run([fuzzer, str(rounds)], input=seeds(), check=True)


def compare(scratch: Path, histories: int) -> None:
    binary = scratch / IN_PLACE.name
    compile_module(binary, flags=(*SANITIZE, "-O0"))
    runtime = subprocess.check_output(["gcc", "-print-file-name=libasan.so"], text=True).strip()
    variables = {
        "LD_PRELOAD": runtime,
        # Python's own allocator would hide overflows and uses after free.
        "PYTHONMALLOC": "malloc",
        "SS_GOVERN_PURE_PYTHON": "",
        "TWIN_SEEDS": f"1000-{1000 + histories - 1}",
    }
    command = [sys.executable, __file__, "--test-module", binary]
    subprocess.run(command, cwd=ROOT, env={**os.environ, **variables}, check=True)


def test_module(binary: Path) -> int:
    """Run the comparisons in this process, with `binary` in place of the usual module."""
    import pytest

    spec = importlib.util.spec_from_file_location("ssgovern.compiled._twins", binary)
    assert spec is not None, f"{binary} has the suffix of an extension module"
    sys.modules[spec.name] = importlib.util.module_from_spec(spec)
    from ssgovern import compiled

    assert not compiled.WHY_PURE, compiled.WHY_PURE
    histories = f"{TESTS}/test_twins_in_histories.py::test_twins_change_nothing_that_can_be_seen"
    # With a captured file descriptor, a sanitizer's report would be lost with the process.
    others = [f"{TESTS}/test_{name}.py" for name in ("twin_codecs", "socket_twins")]
    others.append(f"{TESTS}/test_grpc_twins.py::test_connections_and_envelopes_agree")
    return pytest.main(["-q", "--capture=sys", histories, *others])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=400_000, help="inputs to fuzz [400000]")
    parser.add_argument("--histories", type=int, default=10, help="histories to compare [10]")
    parser.add_argument("--test-module", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.test_module:
        sys.exit(test_module(options.test_module))
    # Python never frees some memory; `test_twins_leak_no_objects` looks for leaks instead.
    os.environ["ASAN_OPTIONS"] = "detect_leaks=0:malloc_context_size=2"
    os.environ["CC"] = "gcc"
    try:
        with tempfile.TemporaryDirectory() as scratch:
            fuzz(Path(scratch), options.rounds)
            compare(Path(scratch), options.histories)
    except subprocess.CalledProcessError as error:
        sys.exit(f"{Path(error.cmd[0]).name} failed with exit code {error.returncode}")


if __name__ == "__main__":
    main()
