"""A node's settings and recent warnings, in a form that may leave the machine.

Invariant: neither holds a secret, a token, or the content of a configuration item.
"""

from __future__ import annotations

import hmac
import logging
import re
from collections import deque
from datetime import UTC, datetime
from functools import reduce
from pathlib import Path

from ssgovern.server.node.config.keys import ConfigKey, ServerConfig, config_keys

_FINGERPRINT = re.compile(r"\(fingerprint \w+\)$")
_WARNINGS_KEPT = 200
_WARNING_CHARS_MAX = 500
_HASHED = ("access.admin_token_hash",)
_TOKEN = re.compile(r"\bss[a-z]_[\w-]{8,}[\w.-]*")
_URL = re.compile(r"(\w{2,10}://)(?:[^\s/]*@)?([^\s/?#]*)([/?#]\S+)?")
_PACKAGE = Path(__file__).parents[3]
_CORE = tuple(
    f"{_PACKAGE / folder}/"
    for folder in ("server/node", "server/api/native", "core/storage", "transport", "runtime")
)


def scrubbed(text: str) -> str:
    """Remove tokens, and all of a URL but its host: credentials can be in any other part."""
    return _URL.sub(lambda url: f"{url[1]}{url[2]}{'/…' if url[3] else ''}", _TOKEN.sub("…", text))


def settings_of(config: ServerConfig) -> dict[str, str]:
    """Return every setting by its key. What is withheld has a fingerprint, for comparison."""
    return {key.name: _shown(key, config) for key in config_keys()}


def _shown(key: ConfigKey, config: ServerConfig) -> str:
    section, _, name = key.name.rpartition(".")
    if section and not hasattr(config, section):
        value = getattr(config.section(section), name)
    else:
        value = reduce(getattr, key.name.split("."), config)
    text = str(value).lower() if isinstance(value, bool) else str(value)
    shown = "" if key.is_secret or key.name in _HASHED else scrubbed(text)
    if shown == text:
        return text
    # Two bytes tell values apart, and are too few to confirm a guess.
    mark = hmac.digest(text.encode(), b"ss-govern mark of a setting", "sha256")[:2].hex()
    return f"{shown} (fingerprint {mark})".lstrip()


def without_fingerprint(shown: str) -> str:
    """Return a value of `settings_of` for readers outside the company."""
    return _FINGERPRINT.sub("(withheld)", shown)


class RecentWarnings(logging.Handler):
    """Keeps the latest warnings and errors, without tracebacks.

    Only the node's core never handles users' content, so other messages lose their arguments.
    """

    def __init__(self) -> None:
        super().__init__(logging.WARNING)
        self.lines: deque[str] = deque(maxlen=_WARNINGS_KEPT)

    def emit(self, record: logging.LogRecord) -> None:
        if record.pathname.startswith(_CORE):
            text = record.getMessage()
        elif record.args and record.name.startswith("ssgovern"):
            text = str(record.msg)
        else:
            text = f"(at {record.filename}:{record.lineno})"
        when = datetime.fromtimestamp(record.created, UTC).isoformat(timespec="seconds")
        text = scrubbed(text)[:_WARNING_CHARS_MAX].encode(errors="replace").decode()
        self.lines.append(f"{when} {record.levelname} {record.name}: {text}")
