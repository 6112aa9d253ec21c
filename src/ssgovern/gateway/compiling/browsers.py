"""The cookie by which a gateway keeps a browser on one side of a rollout's split. Pure.

Its value names the step and the side. Only sides with a share have routes, so a stale or forged
cookie reaches no other version. A page load with another step's cookie draws again, while the
scripts of an open page stay on their side.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from ssgovern.gateway.compiling.conditions import (
    Condition,
    cookie_in,
    every,
    header_fits,
)
from ssgovern.gateway.compiling.model import digest
from ssgovern.sdk.rules.language.items import BROWSER_STEP
from ssgovern.sdk.rules.language.model import RouteRule, SplitSide

_COOKIE = "ssg-version-"
_PAGE_LOAD = header_fits("accept", ("~.*text/html.*",))
_HAS_COOKIE = (
    f"'set-cookie' in response.headers && response.headers['set-cookie'].contains('{_COOKIE}')"
)
PRIVATE_WITH_COOKIE = {
    "header": {"key": "cache-control", "value": f"%CEL({_HAS_COOKIE} ? 'private' : '')%"}
}
"""For an entry that replaces `Cache-Control` after the route has added to it."""


class Visitors(NamedTuple):
    """Some of the requests that go to one side of a split."""

    condition: Condition = True
    fields: Mapping[str, object] = {}
    """Further fields of their route."""
    is_drawn: bool = True


def keeps_browsers(route: RouteRule) -> bool:
    """Whether a rule asks for the cookie."""
    return route.note.startswith(BROWSER_STEP) and not route.sticky


def visitors_of(route: RouteRule, side: SplitSide) -> list[Visitors]:
    """Return a side's kinds of requests. All sides' routes of one kind precede the next kind."""
    name, value = _COOKIE + digest(route.document), f"{digest(route.note)}.{digest(side.to)}"
    headers = {
        "set-cookie": f"{name}={value}; Path=/; HttpOnly; SameSite=Lax",
        "cache-control": "private",
    }
    page = {
        "response_headers_to_add": [{"header": {"key": k, "value": v}} for k, v in headers.items()]
    }
    is_on_side = cookie_in(name, [f"*.{digest(side.to)}"])
    return [
        Visitors(every(_PAGE_LOAD, cookie_in(name, [value])), page, is_drawn=False),
        Visitors(_PAGE_LOAD, page),
        Visitors(is_on_side, is_drawn=False),
        Visitors(),
    ]
