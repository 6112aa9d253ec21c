"""The cookie by which a gateway keeps a browser on one side of a rollout's split. Pure.

Its value names the step and the side. Only sides with a share have routes, so a stale or forged
cookie reaches no other version. A page load with another step's cookie draws again, while the
scripts of an open page stay on their side. A page that a script fetches, as in a micro-frontend,
does not ask for HTML, so a request without the cookie also gets it if the response is a page.

The cookie is set in two forms, since a frame on another site accepts only a partitioned one, which
needs HTTPS. The browser chooses, because a load balancer may hide its scheme from the gateway.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from ssgovern.gateway.compiling.conditions import Condition, every, header_fits
from ssgovern.gateway.compiling.model import digest
from ssgovern.sdk.rules.language.items import BROWSER_STEP
from ssgovern.sdk.rules.language.model import RouteRule, SplitSide

BROWSER_HEADER = "ssg-browser"
"""`page;` for a page load, and these cookies. `entry.lua` writes it before an entry's edits."""
_COOKIE = "ssg-version-"
_FORMS = {
    "plain": "{}={}; Path=/; HttpOnly; SameSite=Lax",
    "framed": "{}-framed={}; Path=/; HttpOnly; SameSite=None; Secure; Partitioned",
}
_PAGE_LOAD = header_fits(BROWSER_HEADER, ("page;*",))
_IS_PAGE = (
    "response.code == 200 && 'content-type' in response.headers"
    " && response.headers['content-type'].startsWith('text/html')"
    # The response to a revalidation has no type.
    " || response.code == 304"
    " && (request.url_path.endsWith('/') || request.url_path.endsWith('.html'))"
)
_IF_PAGE = "ssg-browser-if-page"
"""Names a route's metadata with the cookies that only a page gets."""
_ROUTE_METADATA = "xds.route_metadata.filter_metadata"


def _if_page(expression: str, condition: str = "true") -> str:
    return f"%CEL({condition} && ({_IS_PAGE}) ? {expression} : '')%"


COOKIES_AGAIN = [
    {"header": {"key": "set-cookie", "value": value}}
    for form in _FORMS
    for value in (
        f"%METADATA(ROUTE:{BROWSER_HEADER}:{form})%",
        _if_page(f"{_ROUTE_METADATA}['{_IF_PAGE}'].{form}", f"'{_IF_PAGE}' in {_ROUTE_METADATA}"),
    )
]
"""For an entry that removes or replaces `Set-Cookie` after the route has added to it."""
_HAS_COOKIE = (
    f"'set-cookie' in response.headers && response.headers['set-cookie'].contains('{_COOKIE}')"
)
PRIVATE_WITH_COOKIE = {
    "header": {"key": "cache-control", "value": f"%CEL({_HAS_COOKIE} ? 'private' : '')%"}
}
"""For an entry that replaces `Cache-Control` after the route has added to it."""


class TrafficSlice(NamedTuple):
    """Some of the requests that go to one side of a split."""

    condition: Condition = True
    fields: Mapping[str, object] = {}
    """Further fields of their route."""
    is_drawn: bool = True


def keeps_browsers(route: RouteRule) -> bool:
    """Whether a rule asks for the cookie."""
    return route.note.startswith(BROWSER_STEP) and not route.sticky


def visitors_of(route: RouteRule, side: SplitSide) -> list[TrafficSlice]:
    """Return a side's kinds of requests. All sides' routes of one kind precede the next kind."""
    name, value = _COOKIE + digest(route.document), f"{digest(route.note)}.{digest(side.to)}"
    cookies = {form: text.format(name, value) for form, text in _FORMS.items()}
    headers = [
        *(("set-cookie", cookie) for cookie in cookies.values()),
        ("cache-control", "private"),
    ]
    page = {
        "response_headers_to_add": [{"header": {"key": k, "value": v}} for k, v in headers],
        "metadata": {"filter_metadata": {BROWSER_HEADER: cookies}},
    }
    maybe_page = {
        "response_headers_to_add": [
            {"header": {"key": name, "value": _if_page(f"'{value}'")}} for name, value in headers
        ],
        "metadata": {"filter_metadata": {_IF_PAGE: cookies}},
    }

    def is_on_side(step: str) -> Condition:
        cookie = rf"{name}(-framed)?={step}\.{digest(side.to)}"
        return header_fits(BROWSER_HEADER, (f"~.*{cookie};.*",))

    return [
        TrafficSlice(every(_PAGE_LOAD, is_on_side(digest(route.note))), page, is_drawn=False),
        TrafficSlice(_PAGE_LOAD, page),
        TrafficSlice(is_on_side("[^;]*"), is_drawn=False),
        TrafficSlice(fields=maybe_page),
    ]
