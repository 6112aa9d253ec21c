"""Entry point of `ss-govern`. Prints installation advice if the `[cli]` extra is missing."""

from __future__ import annotations

import gc
import sys

from ssgovern.cli.exits import EXIT_USAGE


def main() -> None:
    """Run the command line and exit with its code."""
    # Imports create no garbage, so the default of 700 would slow every start. A higher threshold
    # would let a command that runs for days, such as the gateway, keep its garbage for hours.
    gc.set_threshold(10_000)
    try:
        import click  # noqa: F401
    except ModuleNotFoundError:
        print(
            "The command line needs two more packages. Get them with:\n"
            "  pip install 'ss-govern[cli]'      to talk to a server\n"
            "  pip install 'ss-govern[server]'   to run one as well",
            file=sys.stderr,
        )
        sys.exit(EXIT_USAGE)
    from ssgovern.cli.app import app

    app()


if __name__ == "__main__":
    main()
