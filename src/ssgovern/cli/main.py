"""Entry point of `ss-govern`. Prints installation advice if the `[cli]` extra is missing."""

from __future__ import annotations

import atexit
import gc
import os
import signal
import sys

from ssgovern.cli.exits import EXIT_USAGE

_SHORT_LIVED = frozenset(
    ("get", "services", "status", "doctor", "config", "rules", "audit", "events", "access")
)
"""Imports are most of these commands' cost. A server must not stall on one, so it imports first."""
_LAZY_PACKAGES = frozenset(("ssgovern", "click", "google", *sys.stdlib_module_names))
"""The packages whose modules need no import for its side effects, except generated messages."""


def _may_be_lazy(importer: str | None, name: str, _names: object) -> bool:
    importer = importer or ""
    is_needed_at_once = importer.endswith("_pb2") or name in ("typing", "dataclasses")
    return importer.partition(".")[0] in _LAZY_PACKAGES and not is_needed_at_once


def main() -> None:
    """Run the command line and exit with its code."""
    if os.getpid() == 1:
        # The kernel drops the signals for which a container's first process has no handler.
        signal.signal(signal.SIGTERM, lambda number, _: os._exit(128 + number))
    # Imports create no garbage, so the default of 700 would slow every start. A higher threshold
    # would let a command that runs for days, such as the gateway, keep its garbage for hours.
    gc.set_threshold(10_000)
    if _SHORT_LIVED.intersection(sys.argv[1:2]):
        sys.set_lazy_imports_filter(_may_be_lazy)
        sys.set_lazy_imports("all")
        gc.set_threshold(100_000)
        # Otherwise the interpreter's end would search all modules for garbage.
        atexit.register(gc.freeze)
    try:
        import click  # noqa: F401
    except ModuleNotFoundError:
        print(
            "The command line needs two more packages. In a checkout, run:\n"
            "  pip install '.[cli]'      to talk to a server\n"
            "  pip install '.[server]'   to run one as well\n"
            "If you used pipx, uv or a Git URL, repeat that installation with one of these extras.",
            file=sys.stderr,
        )
        sys.exit(EXIT_USAGE)
    from ssgovern.cli.app import app

    app()


if __name__ == "__main__":
    main()
