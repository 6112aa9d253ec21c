"""Recognises a WSGI server by the command that starts it."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

_WSGI = re.compile(
    r"(^|[\s/])(gunicorn|uwsgi|mod_wsgi-express|runserver|--interface[ =]wsgi)(\s|$)"
)
_OTHER_WORKER = re.compile(
    r"^[^#\n]*(\s-k|worker[-_]class)[\s='\"]*\S*(uvicorn|asgi|aiohttp|tornado|sanic)",
    re.IGNORECASE | re.MULTILINE,
)
_SETTINGS_FILE = re.compile(r"gunicorn\b.*\s(?:-c|--config)[ =]?(\S+)")


def is_wsgi_server(command: Sequence[str]) -> bool:
    """Whether a command names a WSGI server. A script that starts one is not recognised."""
    line = " ".join(command)
    if not _WSGI.search(line):
        return False
    settings = f"{line} {os.environ.get('GUNICORN_CMD_ARGS', '')}\n"
    named = _SETTINGS_FILE.search(settings)
    # The default file is optional, and gunicorn itself reports a named one that it cannot read.
    with suppress(OSError):
        settings += Path(named[1] if named else "gunicorn.conf.py").read_text("utf-8", "replace")
    return not _OTHER_WORKER.search(settings)
