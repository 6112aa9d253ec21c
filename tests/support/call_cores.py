"""The core of governed calls under a simulated clock: one target and one guard, and no I/O."""

from __future__ import annotations

import ast
import inspect
import sys
import textwrap
from collections import Counter
from collections.abc import Iterable
from functools import cache
from random import Random
from typing import Any

import pytest

from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.model import Instance
from ssgovern.sdk.calls.call import AttemptError, GovernedCall
from ssgovern.sdk.calls.context import CallerIdentity
from ssgovern.sdk.calls.guard import Admission, ServiceGuard
from ssgovern.sdk.calls.records.counts import CallCounts
from ssgovern.sdk.calls.runtime import GovernorRuntime
from ssgovern.sdk.calls.target import CallTarget
from ssgovern.sdk.rules.language.model import RuleDocument, RuleSet
from ssgovern.sdk.rules.language.request import PlainRequest

WALL_S = 1_800_000_000.0


def instance(name: str, **fields: Any) -> Instance:
    """Build an instance; `lane` goes into its metadata."""
    metadata = {"lane": fields.pop("lane")} if "lane" in fields else {}
    return Instance(name, f"host-{name}", 80, metadata=metadata, **fields)


def text_of(kind: str, rules: str, service: str = "orders") -> str:
    """Write a document from rules in YAML's flow style."""
    if kind == "lane":
        return f"{{kind: lane, {rules}}}"
    return f"{{kind: {kind}, service: {service}, rules: [{rules}]}}"


@cache
def _document(kind: str, rules: str) -> RuleDocument:
    return check_text(text_of(kind, rules)).document


class Ruled:
    """The service `orders`, as `web` calls it and as it serves."""

    def __init__(self, instances: Iterable[Instance | str] = "ab", seed: int = 0, **rules: str):
        self.now_s = 1_000.0
        self.lag_s = 0.0
        self.log: list[str] = []
        self.counts = CallCounts()
        self.runtime = GovernorRuntime(
            clock=lambda: self.now_s,
            wall_s=lambda: WALL_S + self.now_s,
            rng=Random(seed),
            log=lambda _level, text: self.log.append(text),
            loop_lag_s=lambda: self.lag_s,
            counts=self.counts,
            identity=CallerIdentity("web", {"version": "w1", "team": "a b"}),
        )
        self.target = CallTarget("orders", self.runtime)
        self.guard = ServiceGuard(CallerIdentity("orders", {"version": "v1"}), self.runtime)
        self.list(instances)
        self.publish(**rules)

    def list(self, instances: Iterable[Instance | str]) -> None:
        self.target.set_instances(
            tuple(instance(given) if isinstance(given, str) else given for given in instances)
        )

    def publish(self, **rules: str) -> None:
        """Replace all rules; each keyword is a kind."""
        ruled = RuleSet.of([_document(*entry) for entry in rules.items()], WALL_S)
        self.target.set_rules(ruled)
        self.guard.set_rules(ruled)

    def begin(
        self, method: str = "GET", path: str = "/", user: str = "", **options: Any
    ) -> GovernedCall:
        headers = options.pop("headers", {"x-user": user} if user else {})
        return self.target.begin(PlainRequest(method=method, path=path, headers=headers), **options)

    def admit(self, user: str = "", path: str = "/", **carried: str) -> Admission:
        """Start a request at the callee; `_` in a header's name stands for `-`."""
        facts = PlainRequest(method="GET", path=path, headers={"x-user": user} if user else {})
        return self.guard.admit(facts, {k.replace("_", "-"): v for k, v in carried.items()})

    def call(self, outcomes: dict[str, int | AttemptError] | None = None, **request: Any) -> str:
        """Make a whole call. Return the ids of its attempts, or `!` and the kind of its refusal.

        `outcomes` are by instance id, or under `*`; the default is 200.
        """
        outcomes = outcomes or {}
        call, tried = self.begin(**request), ""
        while call.refusal is None:
            tried += call.upstream.id
            outcome = outcomes.get(call.upstream.id, outcomes.get("*", 200))
            pause_s = call.answered(outcome) if isinstance(outcome, int) else call.failed(outcome)
            if pause_s is None:
                break
            self.now_s += pause_s
            call.retry()
        call.end()
        return tried if call.refusal is None else f"{tried}!{call.refusal.kind}"

    def shares(self, calls: int = 2_000, **request: Any) -> dict[str, float]:
        """Make many calls, and return the share of each result."""
        results = Counter(self.call(**request) for _ in range(calls))
        return {result: count / calls for result, count in results.items()}


def plant(monkeypatch: pytest.MonkeyPatch, owner: type, name: str, old: str, new: str) -> None:
    """Plant a bug: replace a piece of the source of one method."""
    text = inspect.getsource(owner)
    (body,) = (
        statement.body for statement in ast.parse(text).body if isinstance(statement, ast.ClassDef)
    )
    (method,) = (
        statement
        for statement in body
        if isinstance(statement, ast.FunctionDef) and statement.name == name
    )
    source = textwrap.dedent("\n".join(text.splitlines()[method.lineno - 1 : method.end_lineno]))
    if isinstance(vars(owner)[name], property):
        source = f"@property\n{source}"
    assert old in source, f"{owner.__name__}.{name} has changed: plant the bug again"
    defined: dict[str, Any] = {}
    code = f"from __future__ import annotations\n{source.replace(old, new, 1)}"
    exec(code, vars(sys.modules[owner.__module__]).copy(), defined)
    monkeypatch.setattr(owner, name, defined[name])
