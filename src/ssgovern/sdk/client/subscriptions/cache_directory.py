"""Chooses the cache's directory for a governed program that names none.

Invariant: programs share a directory only if they have the same user, name, nodes, namespace and
token. No other user can write it, since its lists decide where calls go.
"""

from __future__ import annotations

import hashlib
import logging
import os
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from ssgovern.sdk.client.connections import credentials
from ssgovern.sdk.client.connections.addresses import parse_addresses

_logger = logging.getLogger("ssgovern.client")

VARIABLE = "SS_GOVERN_CACHE_DIR"


def default_cache_dir(options: Mapping[str, Any]) -> Path | None:
    """Return the directory for these arguments of `connect`, or None for no cache."""
    named = os.environ.get(VARIABLE, "")
    # One test must not find the instances of an earlier one.
    is_test = "pytest" in sys.modules or "PYTEST_CURRENT_TEST" in os.environ
    if named == "off" or (is_test and not named):
        return None
    if not isinstance(options.get("token"), str | None):
        _warn("its token comes from a function", "Pass `cache_dir` to `govern`")
        return None
    if named:
        return Path(named, _name_of(options))
    home = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    problems = []
    for parent in filter(os.path.isabs, (home, os.environ.get("TMPDIR") or "/tmp")):
        folder = Path(parent, f"ss-govern-lists-{os.geteuid()}")
        try:
            folder.mkdir(0o700, parents=True, exist_ok=True)
            status = folder.lstat()
        except OSError as error:
            problems.append(str(error))
            continue
        is_private = status.st_uid == os.geteuid() and not status.st_mode & 0o022
        if is_private and os.access(folder, os.W_OK):
            return folder / _name_of(options)
        problems.append(f"{folder} is read-only, or other users can write it")
    _warn("; ".join(problems), f"Set {VARIABLE} to a writable directory")
    return None


def _name_of(options: Mapping[str, Any]) -> str:
    nodes = sorted(str(address.folded) for address in parse_addresses(options.get("addresses")))
    token = options.get("token")
    if token is None:
        # A file's name stands for its token, so that the cache survives a rotation.
        token = os.environ.get(credentials.VARIABLE) or os.environ.get(credentials.FILE_VARIABLE)
    program = options.get("client_name") or [
        os.path.basename(argument) for argument in sys.argv[:1]
    ]
    identity = nodes, options.get("namespace"), token, program
    return hashlib.sha256(ascii(identity).encode()).hexdigest()[:24]


def _warn(reason: str, advice: str) -> None:
    _logger.warning(
        "this program keeps no lists on disk, so it finds no service if it restarts while the "
        "registry is down: %s. %s, or set %s=off",
        *(reason, advice, VARIABLE),
    )
