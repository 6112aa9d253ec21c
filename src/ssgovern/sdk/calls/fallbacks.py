"""The functions that rules name as `fallback`, registered by the calling program."""

from __future__ import annotations

import functools
import logging
from collections.abc import Callable
from typing import Any, TypeVar

from ssgovern.sdk.rules.language.model import BreakerRule, RuleDocument, SwitchRule
from ssgovern.sdk.rules.language.request import RequestFacts

Fallback = TypeVar("Fallback", bound=Callable[[RequestFacts], Any])

_logger = logging.getLogger("ssgovern.calls")
_registered: dict[str, Callable[[RequestFacts], Any]] = {}


def fallback(name: str) -> Callable[[Fallback], Fallback]:
    """Register a function that a switch or a breaker may call in place of a service.

        @ssgovern.fallback("cheapest-plan")
        def cheapest(request):
            return {"plan": "basic"}

    It receives the request (`method`, `path`, `rpc`, `header(name)`, `query(name)`). For HTTP it
    returns a value, which becomes a JSON response with status 200, or the library's own response.
    For gRPC it returns a message, or a list of them for a stream. It may be asynchronous if only
    asynchronous clients use it. A later registration replaces an earlier one.
    """
    if callable(name) or not name:
        raise TypeError('a name is missing: @ssgovern.fallback("cheapest-plan")')

    def register(function: Fallback) -> Fallback:
        _registered[name] = function
        return function

    return register


def fallback_named(name: str) -> Callable[[RequestFacts], Any] | None:
    """Return the registered function, or None."""
    function = _registered.get(name)
    if function is None and name:
        _warn_once(name)
    return function


def fallback_names() -> list[str]:
    """Return the names of the registered functions."""
    return [*_registered]


def missing_fallbacks(document: RuleDocument) -> str:
    """Describe the fallbacks that a document names and this program lacks; empty if none."""
    named = (rule.fallback for rule in document.rules if isinstance(rule, BreakerRule | SwitchRule))
    missing = {name: None for name in named if name and name not in _registered}
    if not missing:
        return ""
    return f"lacks the fallback {', '.join(missing)} (has {', '.join(_registered) or 'none'})"


@functools.lru_cache(256)
def _warn_once(name: str) -> None:
    _logger.warning(
        "a rule names the fallback %r, which this program lacks: add @ssgovern.fallback(%r)",
        name,
        name,
    )
