"""The names and contents of the items from which Sentinel and Dubbo read rules. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from ssgovern.capabilities.rules.java import dubbo, gateway, sentinel
from ssgovern.capabilities.rules.java.providers import Provider
from ssgovern.sdk.rules.language.model import EVERY_SERVICE, RuleDocument, RuleSet

_OF_SENTINEL = (*sentinel.SUFFIXES, *gateway.SUFFIXES)


class JavaName(NamedTuple):
    """The parts of an item's name."""

    subject: str
    """The subject of the item's rules: an application name, or a Dubbo interface in the form
    `INTERFACE:VERSION:GROUP`.
    """
    suffix: str

    @classmethod
    def parse(cls, group: str, name: str) -> JavaName | None:
        """Return the parts of a name, or None if neither library reads rules from it."""
        suffixes = {sentinel.GROUP: _OF_SENTINEL, dubbo.GROUP: dubbo.SUFFIXES}.get(group, ())
        suffix = next((ending for ending in suffixes if name.endswith(ending)), "")
        found = cls(name.removesuffix(suffix), suffix)
        if not (suffix and found.subject):
            return None
        if found.is_of_interface and not (found.interface and found.subject.count(":") == 2):
            return None
        return found

    @property
    def is_of_interface(self) -> bool:
        """Whether the item is named after a Dubbo interface instead of an application."""
        return self.suffix in (dubbo.CONDITIONS, dubbo.OVERRIDES)

    @property
    def interface(self) -> str:
        """The Dubbo interface, if `is_of_interface`."""
        return self.subject.partition(":")[0]

    @property
    def type(self) -> str:
        """The type of the content."""
        return "json" if self.suffix in _OF_SENTINEL else "yaml"


class RuleBook:
    """The rules in force of some services of one namespace."""

    def __init__(self, documents: Iterable[RuleDocument], now_s: float) -> None:
        by_service: defaultdict[str, list[RuleDocument]] = defaultdict(list)
        self.documents = list(documents)
        for document in self.documents:
            by_service[document.service].append(document)
        self.is_empty = not by_service
        wide = by_service.pop(EVERY_SERVICE, [])
        self._wide = RuleSet.of(wide, now_s)
        self._own = {name: RuleSet.of([*own, *wide], now_s) for name, own in by_service.items()}
        self._callees: list[sentinel.Callee] | None = None
        ends = (rule_set.ends_s for rule_set in (self._wide, *self._own.values()))
        self.ends_s = min((end for end in ends if end is not None), default=None)
        """The Unix time at which the next rule ends. This object must then be rebuilt."""

    def needs_providers(self, name: JavaName, application: str) -> bool:
        """Whether an item's content depends on the application's Dubbo providers."""
        rules = self._own.get(application, self._wide)
        if name.suffix == dubbo.TAGS:
            return bool(rules.lanes)
        return name.suffix == dubbo.CONDITIONS and any(map(dubbo.selections, rules.routes))

    def content(
        self, name: JavaName, application: str, providers: Sequence[Provider] = ()
    ) -> bytes | None:
        """Return an item's content for the application that it describes."""
        rules = self._own.get(application, self._wide)
        if name.suffix == dubbo.CONDITIONS:
            return dubbo.render_conditions(name.subject, rules, providers)
        if name.suffix == dubbo.OVERRIDES:
            return dubbo.render_overrides(name.subject, rules)
        if name.suffix == dubbo.TAGS:
            return dubbo.render_tags(application, rules, providers)
        if name.suffix in gateway.SUFFIXES:
            return gateway.render(name.suffix, application, rules, self._own)
        if self._callees is None:
            self._callees = [sentinel.Callee(*entry) for entry in sorted(self._own.items())]
        return sentinel.render(application, sentinel.SUFFIXES[name.suffix], rules, self._callees)
