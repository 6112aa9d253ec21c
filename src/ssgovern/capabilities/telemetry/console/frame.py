"""The code that all telemetry pages share: tabs, the time range, queries and the cache of views.

Invariants: rights are checked for every view, even a cached one. If a query fails, the page shows
the reason instead of its earlier data. If a collector's data is missing, the page names that
collector.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from dataclasses import replace
from typing import Any, NamedTuple, TypeVar

from markupsafe import Markup

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.answers import MissingCollector, TelemetryAnswer
from ssgovern.capabilities.telemetry.console.addresses import (
    LONG_RANGES,
    RANGES_S,
    PageAddress,
    TimeWindow,
)
from ssgovern.capabilities.telemetry.console.lookups import (
    CollectorFacts,
    bounds_of,
    collector_facts,
)
from ssgovern.capabilities.telemetry.http import ask
from ssgovern.capabilities.telemetry.queries import TelemetryQuery
from ssgovern.capabilities.telemetry.service import lacks_collector
from ssgovern.errors import SsGovernError
from ssgovern.limits import NAME_CHARS_MAX
from ssgovern.model import DEFAULT_GROUP, Reach, ServiceKey
from ssgovern.server.api.http.console.calls import ConsoleCall
from ssgovern.server.api.http.console.rendering import View, clock, wrapped
from ssgovern.server.api.http.console.site import Page, Site

A = TypeVar("A", bound=TelemetryAnswer)
T = TypeVar("T")
_PageQuery = Callable[["PageVisit"], Coroutine[Any, Any, T]]

TABS = (
    ("topology", ""),
    ("rules", "/rules"),
    ("traces", "/traces"),
    ("logs", "/logs"),
    ("machines", "/machines"),
    ("collectors", "/collectors"),
)
"""The tabs, each as (name, path below `/telemetry`). A tab's label is the text `telemetry_NAME`.

A page whose `tab` is not among them has the menu entry `telemetry_TAB` instead.
"""

_INTERVAL_MS = 10_000
_FRESH_S, _FRESH_S_OF_LONG_RANGES = 3.0, 30.0
_SLICE, _TOGETHER_MAX = 25, 3


class PageVisit:
    """The state that is gathered while one view of a page is computed."""

    def __init__(self, site: Site, call: ConsoleCall, address: PageAddress) -> None:
        self.site, self.call, self.address = site, call, address
        self.now_ms = site.backend.runtime.wall_ms()
        self.sections: dict[str, Markup] = {}
        self.missing: dict[str, str] = {}
        """Why each collector is missing from an answer."""
        self.thinned_until_ms = 0
        """The end of the thinned period, if a query has read from it."""
        self.is_unfinished = False
        """Set if a search has more to do, so that the next view must not come from the cache."""
        self.shown: TimeWindow | None = None
        """The time range that `window` returned last."""
        self.covered: TimeWindow | None = None
        """The time range that the answer to the page's first query really covers.

        It equals `shown`, or is wider if only coarse data is kept for that time.
        """

    def window(self, range_: str = "", *, settled: bool = False) -> TimeWindow:
        """Return the chosen range.

        With `settled`, the range ends at the last interval that all services have reported. An
        incomplete interval would make rates seem to fall at the end of the range.
        """
        latest_ms = (self.now_ms // _INTERVAL_MS - 1) * _INTERVAL_MS if settled else self.now_ms + 1
        length_ms = 1000 * (RANGES_S[range_] if range_ else self.address.range_s)
        until_ms = min(self.address.number("until") or latest_ms, latest_ms)
        until_ms = max(until_ms, length_ms)
        self.shown, self.covered = TimeWindow(until_ms - length_ms, until_ms), None
        return self.shown

    def scope(self, window: TimeWindow) -> dict[str, Any]:
        """Return the fields that limit a query to the page's namespace and a range."""
        # Pad to 13 digits, or the query would read a small number as seconds, not milliseconds.
        since, until = (f"{max(time_ms, 0):013d}" for time_ms in window)
        return {"namespace": self.address.namespace, "since": since, "until": until}

    async def ask(self, query: TelemetryQuery[A]) -> A:
        """Answer a query for the services that the visitor may see."""
        answer = await ask(self.site.backend, self.call.who, query.focused(is_interactive=True))
        self.missing |= {collector.id: self._reason(collector) for collector in answer.missing}
        self.thinned_until_ms = max(self.thinned_until_ms, answer.thinned_until_ms)
        self.covered = self.covered or TimeWindow(
            answer.since_ms, min(answer.until_ms, self.now_ms)
        )
        return answer

    def _reason(self, missing: MissingCollector) -> str:
        """Collectors write their reasons in English, but also state an outage in numbers."""
        renderer = self.call.renderer
        if renderer.language == "en" or not missing.down_ms:
            return missing.reason
        since_ms, until_ms = missing.down_ms[-1]
        seconds = (until_ms - since_ms) // 1000
        return renderer.say("telemetry_was_down", seconds=seconds, until=clock(until_ms))

    async def load_bounds(self) -> None:
        """Put the bounds of the page's namespace into its address."""
        bounds = await bounds_of(self.call, self.address.namespace)
        self.address = replace(self.address, bounds=bounds)

    async def collectors(self) -> CollectorFacts:
        """Return the namespaces that the visitor may see, and the address to send telemetry to."""
        return await collector_facts(self.site, self.call)

    def time_bar(self) -> Markup:
        """Render the time range of the page's data, and the controls for choosing another range."""
        return self._render("window", self.shown, self.covered or self.shown, self.now_ms)

    def reach(self, action: str = "read") -> Reach | None:
        """Return the services for which the visitor has a right; None means all."""
        return reach_of(self.site, self.call, action)

    def show(self, section: str, macro: str, *values: object) -> None:
        """Render a section of the page with the template macro `telemetry_<macro>`.

        The macro receives the page's address, followed by `values`.
        """
        self.sections[section] = self._render(macro, *values)

    async def rendered(self, macro: str, items: Sequence[object], *values: object) -> Markup:
        """Render a long list a slice at a time, letting the node serve its clients in between."""
        parts = []
        for first in range(0, len(items), _SLICE):
            await asyncio.sleep(0)
            parts.append(self._render(macro, items[first : first + _SLICE], *values))
        return Markup().join(parts)

    def _render(self, macro: str, *values: object) -> Markup:
        return self.call.renderer.piece(f"telemetry_{macro}", self.address, *values)


async def of_each[T](visits: Sequence[PageVisit], ask: _PageQuery[T]) -> list[T]:
    """Ask for a few namespaces at a time, so that their waits for a busy collector overlap."""
    tasks: list[asyncio.Task[T]] = []
    try:
        for first in range(0, len(visits), _TOGETHER_MAX):
            async with asyncio.TaskGroup() as group:
                tasks += [group.create_task(ask(visit)) for visit in visits[first:][:_TOGETHER_MAX]]
    except BaseExceptionGroup as failures:
        raise failures.exceptions[0] from None
    return [task.result() for task in tasks]


class TelemetryPage(NamedTuple):
    """A live page of telemetry.

    `fill` renders the parts of the page that are named in `sections`. Each part becomes an HTML
    element with the id `tm-NAME`, which the page's `template` includes.
    """

    template: str
    tab: str
    sections: Sequence[str]
    fill: Callable[[PageVisit], Awaitable[None]]
    ranges: Sequence[str] = LONG_RANGES
    action: str = "read"
    values: Callable[[ConsoleCall], dict[str, object]] = lambda _: {}
    """Returns further values for the page's template."""
    service_tab: str = ""
    """The tab of a service's page that this page is, whenever its address names a service."""
    fresh_s: float = 0
    """How long a view is reused. By default that depends on the length of its range."""

    def at(self, site: Site) -> Page:
        """Return the page for a console."""

        def values(call: ConsoleCall) -> dict[str, object]:
            return frame_values(call, self.tab, self.ranges) | self.values(call)

        return Page(
            f"telemetry_{self.template}",
            lambda call: self._view(site, call),
            values,
            menu=_menu_of(self.tab),
            wait_ms=limits.TELEMETRY_PAGE_WAIT_MS,
            tab=self.service_tab,
            service=service_in,
            namespaces="one",
        )

    async def _view(self, site: Site, call: ConsoleCall) -> View:
        address = PageAddress.of(call.path, call.names, call.query, self.ranges)
        rights = reach_of(site, call, self.action), call.who and call.who.credential
        key = "telemetry", address, call.renderer.language, rights

        async def fill() -> View:
            visit = PageVisit(site, call, address)
            await self.fill(visit)
            if visit.is_unfinished:
                call.queries.forget(key)
            notice = call.renderer.piece("telemetry_missing", visit.missing, visit.thinned_until_ms)
            notice += call.renderer.piece("telemetry_bounds_fault", visit.address)
            return await self._view_of(visit, notice)

        is_long = address.range_s > RANGES_S["1h"]
        found = await call.queries.fetch(
            key,
            fill,
            fresh_s=self.fresh_s or (_FRESH_S_OF_LONG_RANGES if is_long else _FRESH_S),
            rests=True,
        )
        if not isinstance(found, SsGovernError):
            return found
        fault = "" if lacks_collector(found) else call.renderer.fault(found)
        is_slow = found.fields.get("query") == "running"
        # Keep showing the range selector, because a shorter range may succeed.
        visit = PageVisit(site, call, address)
        visit.window()
        return await self._view_of(visit, call.renderer.piece("telemetry_fault", fault, is_slow))

    async def _view_of(self, visit: PageVisit, notice: Markup) -> View:
        sections = {**visit.sections, "notice": notice, "window": visit.time_bar()}
        names = ("notice", "window", *self.sections)
        return View({f"tm-{name}": wrapped(f"tm-{name}", sections.get(name, "")) for name in names})


def _menu_of(tab: str) -> str:
    if tab in ("logs", "traces"):
        return "telemetry_records"
    return "telemetry" if tab in dict(TABS) else f"telemetry_{tab}"


def frame_values(
    call: ConsoleCall, tab: str, ranges: Sequence[str] = LONG_RANGES
) -> dict[str, object]:
    """Return the values that `telemetry_base.html` needs."""
    address = PageAddress.of(call.path, call.names, call.query, ranges)
    return {"at": address, "names": call.names, "tab": tab, "tabs": TABS}


def service_in(call: ConsoleCall) -> ServiceKey | None:
    """Return the service that an address names, in its path or its parameters.

    The key's group is used only to look up rules and instances, not telemetry.
    """
    at = PageAddress.of(call.path, call.names, call.query, LONG_RANGES)
    service = call.names.get("service", "")[:NAME_CHARS_MAX] or at.text("service")
    return ServiceKey(at.namespace, at.text("group") or DEFAULT_GROUP, service) if service else None


def reach_of(site: Site, call: ConsoleCall, action: str) -> Reach | None:
    """Return the services for which a caller has a right; None means all."""
    return None if site.access is None else site.access.reach(call.who, action)
