"""Warnings of rules that work as written, but probably not as meant. Pure; proxies use them too."""

from __future__ import annotations

from collections.abc import Iterable

from ssgovern.model.hosts import address_in
from ssgovern.sdk.rules.language.matching import compile_key
from ssgovern.sdk.rules.language.model import LimitRule
from ssgovern.sdk.rules.language.request import RequestFacts

_HOPS_MAX = 16


def shared_counter(rule: LimitRule, facts: RequestFacts, *, has_no_proxies: bool) -> str:
    """Say why a limit with `by` counts a request with those of other users, or return ""."""
    may_be_proxied = "ip" in rule.by and rule.at == "callee" and not has_no_proxies
    if may_be_proxied and (forwarded := facts.header("x-forwarded-for")):
        hops = (address_in(part.strip()) for part in reversed(forwarded.rsplit(",", _HOPS_MAX)))
        if address_in(facts.ip) not in hops:
            return (
                f"limit {rule.id} has one counter for all users behind "
                f"{facts.ip or 'the Unix socket'}, whose X-Forwarded-For is ignored. If that is "
                "your proxy or gateway, pass it to `govern` in `proxies`. If you have none, pass "
                "proxies=[]"
            )
    return "" if any(compile_key(key)(facts) for key in rule.by) else lacking_key(rule)


def lacking_key(rule: LimitRule) -> str:
    """Return the warning of a request that has none of the values that a limit counts by."""
    return (
        f"limit {rule.id} has one counter for all requests without {' and '.join(rule.by)}. Let "
        "its `match` require that value with the pattern '*', and limit the others separately"
    )


def standing_in(service: str, lanes: Iterable[str]) -> str:
    """Return the warning that members of lanes receive calls from outside these lanes."""
    return (
        f"{service}: no ordinary instance is available, so members of lane {', '.join(lanes)} "
        "receive calls that are not in that lane. To reject such calls, give them a route to the "
        "ordinary instances with `otherwise: fail`. To allow them, give them a route to the members"
    )
