"""Says where Envoy finds each property of a request, and collects those that need `facts.lua`.

The script runs only for services whose rules need it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import cache
from importlib.resources import files
from math import ceil

from ssgovern.gateway.compiling.conditions import (
    Condition,
    HeaderTest,
    condition_of,
    header_fits,
    header_of,
)
from ssgovern.gateway.compiling.model import ProxyIdentity, Resource, digest, extension
from ssgovern.sdk.rules.language.matching import compile_patterns
from ssgovern.sdk.rules.language.model import Key, Match, Patterns

CALLEE_FACTS, OWN_FACTS = "ssg-facts", "ssg-own-facts"
"""The filters that run the script: for the called service's rules, and for the proxy's own."""


@cache
def facts_filter(name: str, file: str = "facts.lua") -> Resource:
    """Return the filter that runs a script."""
    script = files("ssgovern.gateway.compiling").joinpath(file).read_text("utf-8")
    settings = extension("filters.http.lua.v3.Lua", default_source_code={"inline_string": script})
    return {"name": name, "disabled": True, "typed_config": settings}


def known_to(proxy: ProxyIdentity) -> dict[str, str | None]:
    """Return the properties that are the same in all calls of a proxy. `label` means all others."""
    known: dict[str, str | None] = {"caller": proxy.service or None, "label": None}
    known |= {f"label:{name}": value for name, value in proxy.labels.items()}
    # As in the SDK, a program's own calls have no address.
    return known if proxy.kind == "gateway" else known | {"ip": None, "network": None}


class Facts:
    """The properties that the rules of one service read."""

    def __init__(self, filter_name: str, known: Mapping[str, str | None]) -> None:
        self.filter_name = filter_name
        self.has_entrances = False
        self._answers: dict[str, Resource] = {}
        self._known = known
        self._wanted: dict[str, Resource] = {}

    def condition(self, match: Match) -> Condition:
        """Return the condition of a match."""
        return condition_of(match, self.test)

    def test(self, key: str, patterns: Patterns) -> Condition:
        """Return the condition that a property fits patterns."""
        if key in self._known or key.partition(":")[0] in self._known:
            return compile_patterns(patterns, is_path=key == "path")(self._known.get(key))
        return header_fits(header_of(key) or self._want(key=key), patterns, is_path=key == "path")

    def within(self, share: float, sticky: Key, salt: str) -> Condition:
        """Return the condition that a request's `sticky_point` is below `share`.

        A request without the key gets a random point, one for each salt.
        """
        if not 0.0 < share < 1.0:
            return share > 0.0
        header = self._want(key=self._source(sticky) if sticky else "text:", salt=salt)
        return HeaderTest(header, "below", str(ceil(share * 2**32)), fits_empty=False)

    def hashed(self, key: Key) -> str:
        """Return a header to balance by. The callee gets it: Envoy removes headers before that."""
        return header_of(key) or self._want("ssg-hash", key=self._source(key), salt="")

    def counter(self, keys: Sequence[Key]) -> str:
        """Return a header that holds the keys' values, each quoted and after a comma."""
        return self._want(counter=[self._source(key) for key in keys])

    def answer(self, status: int, headers: Mapping[str, str], body: bytes) -> str:
        """Return the value of `ssg-answer` for which the script replaces a response."""
        name = f"answer-{digest(status, headers, body)}"
        self._answers[name] = {"status": str(status), "headers": headers, "body": body.decode()}
        return name

    def settings(self) -> Resource:
        """Return the filter's entry for a `typed_per_filter_config`, if the script is needed."""
        if not (self._wanted or self._answers):
            return {}
        context = {"facts": dict(self._wanted), "has_entrances": self.has_entrances}
        context |= self._answers
        per_route = extension("filters.http.lua.v3.LuaPerRoute", filter_context=context)
        return {self.filter_name: per_route}

    def headers(self) -> list[str]:
        """Return the headers of the script that must not reach the callee."""
        return [header for header in self._wanted if header.startswith("ssg-fact")]

    def _source(self, key: Key) -> str:
        return f"text:{self._known[key] or ''}" if key in self._known else key

    def _want(self, prefix: str = "ssg-fact", /, **fact: object) -> str:
        header = f"{prefix}-{digest(fact)}"
        self._wanted[header] = fact
        return header
