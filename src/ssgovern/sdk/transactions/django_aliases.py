"""Warns if a barrier's block writes to another of Django's databases, as a router can make it do.

Such a write commits at once, so a repeat applies it again, and a refused step is never undone. It
is not rejected, because a program may keep an audit log or a cache there on purpose.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import cache
from importlib import import_module
from typing import Any

_logger = logging.getLogger("ssgovern.transactions")

_WRITE = re.compile(r"\s*(insert|update|delete|replace|merge)\b", re.IGNORECASE)


@contextmanager
def other_aliases_watched(own: str) -> Iterator[None]:
    """Watch this thread's connections to all databases except the one with the alias `own`."""

    def watch(execute: Callable[..., Any], sql: Any, values: Any, many: bool, context: Any) -> Any:
        if isinstance(sql, str) and _WRITE.match(sql):
            _warn_once(own, context["connection"].alias)
        return execute(sql, values, many, context)

    connections = import_module("django.db").connections
    with ExitStack() as watching:
        for alias in (connection for connection in connections if connection != own):
            # An alias whose driver is not installed cannot be written to either.
            with suppress(import_module("django.core.exceptions").ImproperlyConfigured):
                # `execute_wrapper` removes the last wrapper, which may be one that the block added.
                wrappers = connections[alias].execute_wrappers
                wrappers.insert(0, watch)
                watching.callback(wrappers.remove, watch)
        yield


@cache
def _warn_once(own: str, other: str) -> None:
    _logger.warning(
        "a block wrote to Django's database %r, but its barrier is in %r, so that write is not"
        " rolled back with the block, and may be applied twice: give it a step of its own, with"
        " `database=lambda: django.db.connections[%r]`",
        *(other, own, other),
    )
