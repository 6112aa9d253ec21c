"""Compile the optional hot path (src/ssgovern/compiled/c) in place, unless it is up to date.

The build hook (hatch_build.py) and the sanitizer run use the same command line. Needs GCC or Clang
(`CC`) and Python's headers; uses only the standard library.
"""

from __future__ import annotations

import argparse
import os
import runpy
import shlex
import subprocess
import sys
import sysconfig
from collections.abc import Sequence
from pathlib import Path

PACKAGE = Path(__file__).resolve().parent.parent / "src/ssgovern/compiled"
_SOURCES = runpy.run_path(str(PACKAGE / "sources.py"))
FOLDER: Path = _SOURCES["FOLDER"]
IN_PLACE: Path = PACKAGE / _SOURCES["BINARY_NAME"]
is_pure_wanted = _SOURCES["is_pure_wanted"]
source_digest = _SOURCES["source_digest"]

FLAGS = ("-std=c23", "-O2", "-fstack-protector-strong")
WARNINGS = ("-Wall", "-Wextra", "-Wconversion", "-Wshadow", "-Wvla", "-Wno-unused-parameter")


class CannotCompileError(Exception):
    """This machine lacks something that the build needs, or the compiler failed."""


def compile_module(target: Path, *, flags: Sequence[str] = ()) -> None:
    """Build the extension module as `target`. Raises CannotCompileError."""
    if sys.implementation.name != "cpython" or sysconfig.get_config_var("Py_GIL_DISABLED"):
        raise CannotCompileError("this interpreter lacks the stable ABI of CPython")
    if os.name != "posix":
        raise CannotCompileError("nodes run only on Linux and macOS")
    headers = Path(sysconfig.get_path("include"))
    if not (headers / "Python.h").exists():
        raise CannotCompileError(f"there is no Python.h in {headers} (Debian: python3-dev)")
    compiler = shlex.split(os.environ.get("CC") or "cc")
    linking = ("-undefined", "dynamic_lookup") if sys.platform == "darwin" else ()
    # Rename at the end, because a running process may have the old file mapped.
    unfinished = target.with_name(f"{target.name}.{os.getpid()}.tmp")
    command = [
        *(*compiler, *FLAGS, *WARNINGS, *flags, "-shared", "-fPIC", "-fvisibility=hidden"),
        *(*linking, "-isystem", str(headers), f'-DSOURCE_DIGEST="{source_digest()}"'),
        # Relative names keep the build directory out of the binary.
        *sorted(path.name for path in FOLDER.glob("[!.]*.c")),
        *("-lm", "-o", str(unfinished.absolute())),
    ]
    try:
        done = subprocess.run(command, cwd=FOLDER, capture_output=True, text=True, check=False)
    except OSError as error:
        raise CannotCompileError(
            f"the C compiler {compiler[0]!r} cannot be run: {error.strerror} (Debian: gcc)"
        ) from error
    if done.returncode != 0:
        raise CannotCompileError(f"{compiler[0]} failed:\n{done.stderr.strip()}")
    unfinished.replace(target)


def build_in_place(flags: Sequence[str] = ()) -> None:
    """Build the module beside its sources. Raises CannotCompileError, and then leaves no binary."""
    if not flags and IN_PLACE.exists() and source_digest().encode() in IN_PLACE.read_bytes():
        return
    try:
        compile_module(IN_PLACE, flags=flags)
    except CannotCompileError:
        IN_PLACE.unlink(missing_ok=True)
        raise


def notice(error: CannotCompileError) -> str:
    """Return the message for a user whose installation stays pure Python."""
    return (
        f"ss-govern: the hot path is not compiled: {error}\n"
        "ss-govern: everything works in pure Python, but a node accepts fewer writes per second"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--optional", action="store_true", help="succeed even if it cannot be built"
    )
    parser.add_argument("--strict", action="store_true", help="always build; warnings are errors")
    options = parser.parse_args()
    if options.optional and is_pure_wanted(os.environ):
        return
    try:
        build_in_place(("-Werror",) if options.strict else ())
    except CannotCompileError as error:
        print(notice(error), file=sys.stderr)
        sys.exit(0 if options.optional else 1)


if __name__ == "__main__":
    main()
