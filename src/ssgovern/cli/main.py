"""Entry point of `ss-govern`. Prints installation advice if the `[cli]` extra is missing."""

from __future__ import annotations

import gc
import sys

from ssgovern.cli.exits import EXIT_USAGE


def main() -> None:
    """Run the command line and exit with its code."""
    # Collect garbage less often. The objects that imports create are never freed, so collections
    # during startup would only slow it down.
    gc.set_threshold(200_000)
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
