"""Seeded surroundings of a rollout: instances, items, traffic and people that change at random.

They see only the stored record, so the same seed also runs against another version's machine.
"""

from __future__ import annotations

import random
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

from ssgovern import Instance
from ssgovern.capabilities.rollouts.judging import callers
from ssgovern.capabilities.rollouts.judging.intervals import Interval, RouteCalls
from ssgovern.capabilities.rollouts.judging.tally import Baseline, Calls
from ssgovern.capabilities.rollouts.model import CriticalAlarm

START_MS = 1_000_000
_WELL = Calls(200, 0, {20.0: 200})
_CALLS = {
    "well": _WELL,
    "failing": Calls(200, 150, {20.0: 200}),
    "doubtful": Calls(8, 1, {20.0: 8}),
    "slow": Calls(200, 0, {300.0: 200}),
    "none": Calls(),
}
_MOODS: dict[str, tuple[Any, ...]] = {
    "new": ("well", "failing", "doubtful", "slow", "none"),
    "old": ("well", "failing", "none"),
    "harms": ("", "both", "caller"),
    "down": ("", "v1", "v1", "v2"),
    "blind": ("", "no collector"),
    "behind": (None, ("callers", "web"), ("cohort", "a:1")),
    "doubtful": (None, ("pending", "errors"), ("unread", "errors")),
    "critical": (0, 1, 2),
    "has_gap": (False, True),
    "is_followed": (True, False),
}
"""The first value of each is the usual one."""
_COMMANDS = (
    "approve",
    "approve",
    "promote",
    "promote",
    "promote",
    "resume",
    "hold",
    "promote-all",
    "abort",
)


class Walk:
    """One seed's rollout. `first` is its record before the start."""

    def __init__(self, seed: int) -> None:
        rng = self._rng = random.Random(seed)
        self.now_ms, self.is_proposed = START_MS, rng.random() < 0.2
        is_config, is_alone = rng.random() < 0.2, rng.random() < 0.2
        plan: dict[str, Any] = {"config": "orders.yaml"} if is_config else {"to": "v2"}
        plan["steps"] = rng.choice(([5, 50, 100], [100], ["confirm", 100], [25, "confirm", 100]))
        plan |= {"step_s": 30, "calls": 50, "watch_s": 60, "ready_s": 200, "grace_s": 20}
        plan["by"] = "weights" if not is_config and rng.random() < 0.3 else "shares"
        self.first = {
            **dict.fromkeys(("namespace", "group", "service"), "orders"),
            "number": 1,
            "plan": plan,
            "state": "proposed",
            "old_instances": 2,
            "started_ms": START_MS,
            "since_ms": START_MS,
            "is_worker": rng.random() < 0.1,
        }
        if is_config:
            self.first |= {"old_config": 1, "new_config": 2, "readers": ["cart"]}
        else:
            self.first |= {"old_versions": ["v1"], "is_alone": is_alone}
        self.team_route = not is_config and rng.random() < 0.3
        if self.team_route:
            self.first["takeover"] = {"digest": "team"}
        self.items: dict[str, tuple[Any, Any]] = {}
        if is_config:
            self.items["orders.yaml"] = _version(1), _version(2, audience=SimpleNamespace(names=()))
        self._mood = {name: values[0] for name, values in _MOODS.items()}
        self._mood["down"] = "v1" if self.first.get("is_alone") else ""
        self._mood["new"] = rng.choice(("well", "well", "well", "failing"))
        self._all = [Instance(f"h{n}:1", f"h{n}", 1, version=f"v{1 + n // 2}") for n in range(4)]
        earlier = range(START_MS - 100_000, START_MS, 10_000)
        self._before = [Interval(start_ms, Calls(), _WELL) for start_ms in earlier] * (
            rng.random() < 0.9
        )
        self._counts: list[Interval] = []
        self._callers: list[callers.CallerInterval] = []

    @property
    def instances(self) -> list[Instance]:
        return [
            replace(instance, healthy=instance.version != self._mood["down"])
            for instance in self._all
        ]

    def step(self, record: Any) -> str:
        """Let five seconds pass; return a person's command, if there is one."""
        rng, mood, percent = self._rng, self._mood, record.get("percent", 0)
        if rng.random() < 0.12:
            name = rng.choice(sorted(_MOODS))
            mood[name] = rng.choice(_MOODS[name])
        for name, values in _MOODS.items():
            mood[name] = values[0] if rng.random() < 0.02 else mood[name]
        self.team_route &= rng.random() > 0.005
        if self.now_ms % 10_000 == 0:
            harms = mood["harms"] if percent else ""
            new, old = (
                _CALLS["failing" if harms == "both" else mood[version]]
                for version in ("new", "old")
            )
            new, old = new if percent else Calls(), old if percent < 100 else Calls()
            gap_ms = self.now_ms + 10_000 if mood["has_gap"] else 0
            routes = {"GET /": RouteCalls("GET /", new, old)}
            self._counts.append(Interval(self.now_ms, new, old, routes, None, gap_ms))
            calls = _CALLS["failing" if harms == "caller" else "well"]
            self._callers.append(callers.CallerInterval(self.now_ms, {"web": {"a": calls}}))
        self.now_ms += 5_000
        is_awaited = record["state"] in ("proposed", "held") or mood["critical"]
        if rng.random() < (0.1 if is_awaited else 0.02):
            return "admit" if record.get("kept_out") else rng.choice(_COMMANDS)
        return ""

    def seen(self, record: Any, callers_from_ms: int | None) -> dict[str, Any]:
        """Return the fields of `Seen`, except for the numbers of instances."""
        mood, is_read = self._mood, not self._mood["blind"]
        until_ms, usual = self.now_ms - 20_000, [callers.CallerInterval(0, {"web": {"a": _WELL}})]
        from_ms = self.now_ms if callers_from_ms is None else callers_from_ms
        alarms = [CriticalAlarm(episode=mood["critical"], service="web")] * bool(mood["critical"])
        return {
            **{name: mood[name] for name in ("behind", "doubtful", "blind", "is_followed")},
            "counts": self._counts[-30:] if is_read else None,
            "before": self._before if is_read else None,
            "veto": ("alarm", "errors") if self._rng.random() < 0.001 else None,
            "readers": {"cart": Baseline(through_ms=self.now_ms)} if "readers" in record else {},
            "callers": [
                caller
                for caller in self._callers
                if is_read and from_ms <= caller.start_ms <= until_ms
            ],
            "caller_baselines": callers.frozen(usual) if is_read else None,
            "critical": alarms if is_read else None,
        }

    def mark(self, mark: Any) -> None:
        change = {"weight": mark.weight} if mark.enabled is None else {"enabled": mark.enabled}
        self._all = [
            replace(instance, **change) if instance.id == mark.instance.id else instance
            for instance in self._all
        ]

    def publish(self, item: str, wire: Any, if_version: int) -> None:
        present, _ = self.items.pop(item, (None, None))
        audience = wire.audience if wire.HasField("audience") else None
        fields = {"content": wire.content, "restores": wire.restores, "audience": audience}
        version = _version(if_version + 1, author="rollout 1 of orders", **fields)
        if not wire.deleted:
            self.items[item] = present if audience else version, version


def _version(number: int, **fields: Any) -> Any:
    usual = {"author": "ann", "restores": 0, "audience": None}
    return SimpleNamespace(version=number, **usual | fields)
