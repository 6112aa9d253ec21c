"""The namespaces that a user can choose from, and the choice that holds across pages.

An address may name a namespace with `ns`; otherwise a cookie does. Invariant: the cookie grants
nothing, and is ignored if it names a namespace in which the user has no right.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial
from typing import NamedTuple
from urllib.parse import quote, unquote

from ssgovern import limits
from ssgovern.errors import InvalidArgumentError
from ssgovern.model import DEFAULT_NAMESPACE
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.model.namespaces import NamespaceNames
from ssgovern.sdk.configuration.namespaces import holds_anything
from ssgovern.server.api.http.console.calls import ConsoleCall
from ssgovern.server.api.http.console.namespace_labels import CURRENT_NAMES, namespace_label
from ssgovern.server.api.http.console.summary import ClusterSummary
from ssgovern.server.api.http.request import cookie_in
from ssgovern.server.service.access import Principal
from ssgovern.server.service.namespace_rights import has_right_in as has_right_in
from ssgovern.server.service.namespace_rights import names_for

COOKIE = "ssgovern-namespace"
ALL = "*"

NamespaceSource = Callable[[ConsoleCall], Awaitable[Mapping[str, int]]]
"""Returns the namespaces in which a caller may see something, with a count or 0. Never raises."""


class NamespaceChoice(NamedTuple):
    """A user's choice. If it is all namespaces, pages that show only one show `name`."""

    name: str
    is_all: bool

    @property
    def cookie(self) -> str:
        """The value of `COOKIE`."""
        return ALL * self.is_all + quote(self.name, safe="")

    def after_visit(self, namespace: str, *, is_choice: bool) -> NamespaceChoice:
        """Return the choice after a page of a namespace. Opening one thing does not end "all"."""
        if namespace == ALL:
            return self._replace(is_all=True)
        return NamespaceChoice(namespace, self.is_all and not is_choice)


async def _unnamed() -> NamespaceNames:
    return NamespaceNames()


class Namespaces:
    """Lists a caller's namespaces, and reads the caller's choice from a request."""

    def __init__(self, summary: ClusterSummary) -> None:
        self._summary = summary
        self.sources: dict[str, NamespaceSource] = {}
        """By menu entry. The picker shows a source's counts on the pages of that entry."""
        self.names: Callable[[], Awaitable[NamespaceNames]] = _unnamed
        """Returns the names of all namespaces. It must neither raise nor wait long."""

    async def show_names(self, who: Principal | None) -> None:
        """Make the names that a user may see those of the present request."""
        CURRENT_NAMES.set(names_for(who, await self.names()))

    async def typed(self, call: ConsoleCall, text: str, field: str = "ns") -> str:
        """Return the id for what a user typed into a form: a known id, a name, or a new id."""
        named = CURRENT_NAMES.get().ids_named(text)
        if not named or text in await self.listed(call):
            return text
        if len(named) > 1:
            sentence = call.renderer.say("namespace_ambiguous", name=text, ids=", ".join(named))
            raise InvalidArgumentError(sentence, field=field)
        return named[0]

    async def empty(self, call: ConsoleCall, namespaces: Iterable[str]) -> list[str]:
        """Return those namespaces that are known to hold nothing. Only for an admin's eyes."""

        async def holds(namespace: str) -> bool:
            return await holds_anything(await call.queries.cluster_client.registry(), namespace)

        queries = call.queries.within(limits.CONSOLE_TIMEOUT_MS / 1000.0)
        return [
            namespace
            for namespace in namespaces
            if await queries.fetch(("holds", namespace), partial(holds, namespace), fresh_s=0)
            is False
        ]

    async def listed(self, call: ConsoleCall, menu: str = "") -> dict[str, int]:
        """Return the namespaces that hold something for the caller, or are named or granted."""
        who = call.who
        somewhere = {} if who is None else who.somewhere
        names = {key.namespace for reach in somewhere.values() for key in reach.patterns}
        if who is None or "read" in who.everywhere or "read" in somewhere:
            names.update(self._summary.within(somewhere.get("read")).namespaces)
        found = {name: await source(call) for name, source in self.sources.items()}
        names.update(*found.values(), (namespace.id for namespace in CURRENT_NAMES.get()))
        if has_right_in(who, DEFAULT_NAMESPACE):
            names.add(DEFAULT_NAMESPACE)
        counts = found.get(menu, {})
        ordered = sorted(names - {SYSTEM_NAMESPACE}, key=namespace_label)
        return {name: counts.get(name, 0) for name in ordered if ALL not in name}

    async def chosen(self, call: ConsoleCall) -> NamespaceChoice:
        """Return the namespace of the address, else the remembered one, else a readable one."""
        wanted = call.query.get("ns", "").strip()[: limits.NAME_CHARS_MAX]
        if wanted not in ("", ALL):
            return NamespaceChoice(wanted, is_all=False)
        if not wanted and "service" in call.query:
            # Links to a service, as in the messages of alarms, leave out the default namespace.
            return NamespaceChoice(DEFAULT_NAMESPACE, is_all=False)
        kept = await self.remembered(call)
        return kept._replace(is_all=True) if wanted else kept

    async def remembered(self, call: ConsoleCall) -> NamespaceChoice:
        """Like `chosen`, but ignore the address."""
        kept = cookie_in(call.headers, COOKIE)
        name = unquote(kept.removeprefix(ALL))[: limits.NAME_CHARS_MAX]
        if name and has_right_in(call.who, name):
            return NamespaceChoice(name, kept.startswith(ALL))
        if has_right_in(call.who, DEFAULT_NAMESPACE):
            return NamespaceChoice(DEFAULT_NAMESPACE, is_all=True)
        names = await self.listed(call)
        return NamespaceChoice(next(iter(names), DEFAULT_NAMESPACE), len(names) != 1)
