"""Evaluators under a simulated clock, with faults, and planted bugs that the checks must find."""

from __future__ import annotations

import asyncio
import inspect
import random
import re
import textwrap
from collections.abc import Callable, Sequence
from types import SimpleNamespace
from typing import Any

import pytest

from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.alarms import machine, readings
from ssgovern.capabilities.telemetry.alarms.bodies import ChangeList
from ssgovern.capabilities.telemetry.alarms.delivery import outbox
from ssgovern.capabilities.telemetry.alarms.delivery.outbox import SendResult
from ssgovern.capabilities.telemetry.alarms.delivery.receivers import AlarmReceiver, ReceiverList
from ssgovern.capabilities.telemetry.alarms.evidence import doubt_about
from ssgovern.capabilities.telemetry.alarms.findings import periodic_checks
from ssgovern.capabilities.telemetry.alarms.ledger import (
    AlarmEvent,
    AlarmLedger,
    AlarmSilence,
    Notice,
    QueuedNotice,
    RecentChange,
    Sendable,
    SwitchHold,
    decode,
)
from ssgovern.capabilities.telemetry.alarms.readings import IntervalData
from ssgovern.capabilities.telemetry.answers import CallFigures
from ssgovern.collector.alarms.alarm_states import AlarmRules, PlacedSwitch
from ssgovern.collector.alarms.evaluator import AlarmEvaluator, Measurements
from ssgovern.errors import (
    OutcomeUnknownError,
    RevisionConflictError,
    SsGovernError,
    UnavailableError,
)
from ssgovern.sdk.configuration import limits as config_limits

START_MS = 1_800_000_000_000
RULE = (
    "{name: errors, when: {metric: error-ratio, above: 5%, over: 10s}, for: 30s, "
    "clear-after: 20s, tell: [ops]}"
)
SWITCH = "{name: shed, auto: {alarm: errors, off-after: 30s}}"


def rule_of(kind: str, text: str) -> Any:
    return check_text(f"kind: {kind}\nservice: orders\nrules: [{text}]").document.rules[0]


class KilledError(Exception):
    """Ends a collector at once."""


class AlarmWorld:
    """The nodes, the data and the receiver. In a story, `x` is a bad interval, `.` a good one, and
    a space one without data. In an interval `m`, all calls are marked failures.
    """

    def __init__(self, type_: str = "webhook", *, repeats: bool = False) -> None:
        self.now_ms, self.story = START_MS + 15_000, ""
        self.version, self.content = 0, b""
        self.alarm_rules = {("prod", "*", "errors"): rule_of("alarm", RULE)}
        self.switches: list[PlacedSwitch] = []
        self.silenced: list[AlarmSilence] = []
        self.receiver = AlarmReceiver(type=type_, url="", repeat_if_unsure=repeats)
        self.results: list[SendResult] = []
        self.received: list[AlarmEvent] = []
        self.calls = 100
        self.marking: set[str] = set()
        self.posted: list[Notice] = []
        self.noticed: list[str] = []
        self.changes: list[RecentChange] | None = []
        self.switched: list[bool] = []
        self.absent: set[str] = set()
        self.fault: Callable[[str], Any] = lambda _point: asyncio.sleep(0)
        self.starts = 0
        self.collectors = {name: self.start(name) for name in "ab"}

    def start(self, name: str) -> AlarmEvaluator:
        self.starts += 1
        return AlarmEvaluator(name, str(self.starts), self, self)

    async def tick(self, letter: str) -> None:
        """Let an interval pass, and give each collector that is present a round."""
        self.story += letter
        self.now_ms += 10_000
        for name in self.collectors:
            if name not in self.absent:
                try:
                    await self.collectors[name].run_round()
                except* KilledError:
                    self.collectors[name] = self.start(name)
                except* SsGovernError:
                    pass

    def play(self, story: str) -> list[str]:
        """Return the changes that the receiver has got by the end of a story."""

        async def playing() -> None:
            for letter in story:
                await self.tick(letter)

        asyncio.run(playing())
        return [event.change for event in self.received]

    def kill_at(self, point: str) -> None:
        """Kill the evaluator for good when it next reaches a point."""

        async def fault(reached: str) -> None:
            if reached == point and not self.absent:
                self.absent.add(self.ledger.evaluator)
                raise KilledError

        self.fault = fault

    @property
    def ledger(self) -> AlarmLedger:
        return decode(AlarmLedger, self.content)

    def phases(self) -> list[str]:
        return [alarm.progress.phase for alarm in self.ledger.alarms]

    def statuses(self) -> list[str]:
        return [message.status for event in self.ledger.events for message in event.messages]

    # --- the evaluator's ports

    def wall_ms(self) -> int:
        return self.now_ms

    async def read_ledger(self) -> tuple[int, bytes]:
        return self.version, self.content

    async def write_ledger(self, content: bytes, if_version: int) -> int:
        await self.fault("before write")
        if content != self.content:
            if if_version != self.version:
                raise RevisionConflictError("another version")
            self.version, self.content = self.version + 1, content
        version = self.version
        await self.fault("after write")
        return version

    async def is_running(self, collector: str) -> bool:
        return collector not in self.absent

    async def rules(self) -> AlarmRules:
        return AlarmRules(self.alarm_rules, self.switches)

    async def silences(self) -> Sequence[AlarmSilence]:
        return self.silenced

    async def measure(self, rules: AlarmRules, starts_ms: Sequence[int]) -> Measurements:
        found = {time_ms: {"prod": IntervalData()} for time_ms in starts_ms}
        windows_s = {
            10,
            *(s for alarm in rules.alarms.values() for s in readings.windows_s(alarm.when)),
        }
        for start_ms, data in found.items():
            story = self.story[: (start_ms - START_MS) // 10_000 + 1]
            data["prod"].instances = {"orders": int(self.story[-1:] != "x")}
            data["prod"].marking = self.marking
            for window_s in windows_s:
                if letters := story[-window_s // 10 :].replace(" ", ""):
                    sides = {"xm": data["prod"].calls, "x": data["prod"].unmarked_calls}
                    for bad, windows in sides.items():
                        errors = self.calls * sum(map(letters.count, bad))
                        fields: Any = {"calls": self.calls * len(letters), "errors": errors}
                        figures = CallFigures.model_construct(**fields)
                        windows["service", "", window_s] = {("orders", ""): [figures]}
        return Measurements(found)

    async def notices(self, kinds: Sequence[str], since_ms: int) -> Sequence[Notice]:
        return [posted_notice for posted_notice in self.posted if posted_notice.kind in kinds]

    async def changes_before(
        self, namespace: str, service: str, at_ms: int, alarm: AlarmEvent | None
    ) -> ChangeList:
        if self.changes is None:
            raise UnavailableError("down")
        return ChangeList(changes=self.changes)

    async def set_switch(self, hold: SwitchHold, *, on: bool) -> str:
        self.switched.append(on)
        return "done"

    def receivers(self) -> ReceiverList:
        return ReceiverList({"ops": self.receiver}, [])

    async def send(self, name: str, events: Sequence[Sendable]) -> SendResult:
        await self.fault("before send")
        result = self.results.pop(0) if self.results else SendResult("sent")
        if result.outcome in ("sent", "unknown"):
            self.received += [
                event.model_copy() for event in events if isinstance(event, AlarmEvent)
            ]
            self.noticed += [event.id for event in events if isinstance(event, QueuedNotice)]
        await self.fault("after send")
        return result


def check_spikes() -> None:
    assert AlarmWorld().play("..x..xx.xx.x") == []
    assert AlarmWorld().play(".x" + " " * 20 + "x.") == []
    assert AlarmWorld().play(".xxx") == ["firing"]
    assert AlarmWorld().play(".xxx.x.x.x") == ["firing"]
    assert AlarmWorld().play(".xxx..xxx") == ["firing", "resolved", "firing"]


def world_of(when: str = "", more: str = "") -> AlarmWorld:
    """Return a world whose rule has the default window, `for` and `clear-after`."""
    world = AlarmWorld()
    text = f"{{name: errors, when: {{metric: error-ratio, above: 5%{when}}}, tell: ops{more}}}"
    world.alarm_rules["prod", "*", "errors"] = rule_of("alarm", text)
    return world


def check_windows() -> None:
    for spike in ("x", "xx", "xxxxx"):
        assert world_of().play("." * 6 + spike + "." * 20) == [], "one spike"
    assert world_of().play("." * 6 + "xxxx.x") == ["firing"], "a crash loop"
    assert world_of().play("." * 6 + "x....x") == ["firing"], "a crash loop with short outages"
    assert world_of(", over: 5m").play(("x" + " " * 17) * 2) == ["firing"], "a call in 3 minutes"
    world = world_of()
    assert world.play("x" * 6 + "." * 29) == ["firing"]
    assert world.play(".") == ["firing", "resolved"], "the window does not add to `clear-after`"
    quiet = world_of(", of-at-least: 20")
    quiet.calls = 1
    assert quiet.play("x" * 19) == []
    assert quiet.ledger.rules[0].problem == "nothing to measure: fewer than 20 calls in 5 min"
    assert (quiet.play("x" * 6), quiet.ledger.rules[0].problem) == (["firing"], "")


def check_no_data() -> None:
    world = AlarmWorld()
    assert (world.play("." + " " * 13), world.phases()) == ([], ["no-data"])
    assert (world.play("xxx" + " " * 20), world.phases()) == (["firing", "no-data"], ["no-data"])
    assert (world.play("xxxx"), world.phases()) == (["firing", "no-data"], ["firing"])
    assert world.play(" " * 12 + "..") == ["firing", "no-data", "resolved"]
    assert AlarmWorld().play("x     x") == ["firing"], "samples that come once a minute"


def check_faults(seeds: range = range(25)) -> None:
    for seed in seeds:
        world = asyncio.run(walk(random.Random(seed)))
        stored = {alarm_event.id: alarm_event for alarm_event in world.ledger.events}
        got = [alarm_event.id for alarm_event in world.received]
        assert len(got) == len(set(got)), f"seed {seed}: an event was sent twice"
        for alarm_event in world.received:
            assert alarm_event.id in stored, f"seed {seed}: an event was sent and forgotten"
            assert (alarm_event.change, alarm_event.time_ms) == (
                stored[alarm_event.id].change,
                stored[alarm_event.id].time_ms,
            )
        for id_, event in stored.items():
            status = event.messages[0].status
            assert status == "unknown" or (status == "sent") == (id_ in got), f"seed {seed}"
            assert status in ("sent", "unknown"), f"seed {seed}: a message was left behind"
        changes = "".join(alarm_event.change[0] for alarm_event in stored.values())
        assert re.fullmatch("(fn?r)+", changes), f"seed {seed}: {changes}"


async def walk(rng: random.Random) -> AlarmWorld:
    """Kill and pause collectors at every point, and lose the answers to writes; then heal."""
    world = AlarmWorld()

    async def fault(point: str) -> None:
        chance = rng.random()
        if chance < 0.04:
            raise KilledError
        if chance < 0.08 and point.endswith("write"):
            raise OutcomeUnknownError("no answer")
        if 0.08 <= chance < 0.16 and not world.absent and world.version:
            world.absent.add(running[-1])
            for _ in range(rng.randrange(1, 5)):
                await world.tick(world.story[-1])
            world.absent.clear()

    running: list[str] = []
    start = world.start

    def watched(name: str) -> AlarmEvaluator:
        evaluator = start(name)
        run_round = evaluator.run_round

        async def noted() -> None:
            running.append(name)
            try:
                await run_round()
            finally:
                running.pop()

        evaluator.run_round = noted  # type: ignore[method-assign]
        return evaluator

    world.start, world.collectors = watched, {name: watched(name) for name in "ab"}  # type: ignore[method-assign]
    calm, world.fault = world.fault, fault
    for letter in "".join(rng.choice(["xxxx", "xxxx", "...", "...", " " * 10]) for _ in range(10)):
        world.results = [SendResult(rng.choice(["sent", "sent", "sent", "retry", "unknown"]))]
        await world.tick(letter)
    world.fault, world.results = calm, []
    for letter in "xxxx" + "." * 40:
        await world.tick(letter)
    return world


@pytest.mark.parametrize("check", [check_spikes, check_windows, check_no_data, check_faults])
def test_the_promises_hold(check: Callable[[], None]) -> None:
    """One spike does not fire, no data is a state of its own, and nothing is sent twice."""
    check()


BUGS = [
    (check_windows, machine, "advance", "if not is_fading and alarm", "if alarm"),
    (check_spikes, machine, "advance", "= 0 if is_met ==", "= alarm.streak_s if is_met =="),
    (check_spikes, machine, "advance", "clear_after_s if alarm.is_open", "0 if alarm.is_open"),
    (check_spikes, machine, "_without_reading", '"no-data", 0', '"no-data", alarm.streak_s'),
    (check_no_data, machine, "advance", "return _without_reading(alarm, over_s)", "is_met = False"),
    (check_no_data, machine, "_without_reading", " or alarm.has_lost_data", ""),
    (check_faults, outbox, "settle", " and message.receiver in repeatable", ""),
    (check_faults, AlarmEvaluator, "run_round", "await self._claim(ledger, batches)", "pass"),
    (check_faults, AlarmEvaluator, "_take_turn", " if ledger.writer == claimed_by else {}", ""),
    (
        check_faults,
        AlarmEvaluator,
        "_write",
        "(content, self._version)",
        "(content, (await self._cluster.read_ledger())[0])",
    ),
]


@pytest.mark.parametrize(("check", "owner", "name", "right", "wrong"), BUGS)
def test_a_planted_bug_is_found(
    monkeypatch: pytest.MonkeyPatch,
    check: Callable[[], None],
    owner: object,
    name: str,
    right: str,
    wrong: str,
) -> None:
    """Each check fails if the line that it guards is broken."""
    function = getattr(owner, name)
    source = textwrap.dedent(inspect.getsource(function))
    assert source.count(right) == 1
    planted: dict[str, Any] = {}
    exec(source.replace(right, wrong), function.__globals__, planted)
    monkeypatch.setattr(owner, name, planted[name])
    with pytest.raises(AssertionError):
        check()


@pytest.mark.parametrize(
    ("point", "repeats", "count", "status"),
    [
        ("before write", False, 1, "sent"),
        ("after write", False, 0, "unknown"),
        ("after send", False, 1, "unknown"),
        ("after write", True, 1, "sent"),
        ("after send", True, 2, "sent"),
    ],
)
def test_death_between_deciding_and_sending(
    point: str, repeats: bool, count: int, status: str
) -> None:
    """A claimed message is sent at most once, or at least once if its receiver asks for that."""
    world = AlarmWorld(repeats=repeats)
    world.play("...xx")
    world.kill_at(point)
    assert world.play("x" * 8) == ["firing"] * count
    assert (world.ledger.evaluator, world.statuses()) == ("b", [status])


def test_a_long_streak_survives_its_evaluator() -> None:
    """The successor continues `for` from the last checkpoint."""
    world = AlarmWorld()
    world.alarm_rules["prod", "*", "errors"] = rule_of("alarm", RULE.replace("30s", "5m"))
    world.play("x" * 25)
    world.absent.add("a")
    assert world.play("x" * 4) == []
    assert world.play("x" * 4) == ["firing"]


def test_a_calm_cluster_writes_nothing() -> None:
    """Without rules the ledger only names the receivers, and while all is well it stays."""
    world = AlarmWorld()
    rules, world.alarm_rules = world.alarm_rules, {}
    world.play("." * 10)
    assert (world.version <= 2, world.ledger.receivers) == (True, ["ops"])
    world.alarm_rules = rules
    world.play(".....")
    version = world.version
    world.play("." * 30)
    assert world.version == version


def test_retries_are_bounded_and_keep_the_order() -> None:
    """A message fails for good after eight attempts, and no later one overtakes it."""
    world = AlarmWorld()
    world.results = [SendResult("retry", "status 503")] * 8
    assert world.play("xxx" + "." * 100) == []
    assert world.play("." * 100) == ["resolved"]
    [message] = world.ledger.events[0].messages
    assert (message.status, message.attempts, message.error) == ("failed", 8, "status 503")


def test_a_silence_delays_an_alarm_or_hides_it_whole() -> None:
    """An episode within a silence is never sent; one that outlasts it is sent at its end."""
    world = AlarmWorld()
    until_ms = world.now_ms + 150_000
    world.silenced = [
        AlarmSilence(id="1", namespace="prod", service="*", name="*", until_ms=until_ms)
    ]
    assert world.play("xxx..xxxxxxx") == []
    assert world.play("xxxx") == ["firing"]
    world.silenced[0].until_ms += 900_000
    assert world.play("...") == ["firing", "resolved"]
    assert world.statuses() == ["silenced", "silenced", "sent", "sent"]


def test_an_open_alarm_ends_with_its_rule_or_its_service() -> None:
    """An own rule that is off replaces the one for `*`, and a vanished service is forgotten."""
    world = AlarmWorld()
    world.play("xxx")
    off = rule_of("alarm", RULE.replace("for:", "on: false, for:"))
    world.alarm_rules["prod", "orders", "errors"] = off
    assert (world.play("xxxx"), world.phases()) == (["firing", "ended"], [])
    world = AlarmWorld()
    assert (world.play("xxx" + " " * 362), world.phases()) == (["firing", "no-data", "ended"], [])


@pytest.mark.parametrize(("calm", "later"), [("....", "."), (" " * 11, " ")])
def test_a_switch_follows_its_alarm(calm: str, later: str) -> None:
    """It is thrown once, and released `off-after` after the alarm is resolved or has no data."""
    world = AlarmWorld()
    world.switches = [PlacedSwitch("prod", "default", "orders", rule_of("switch", SWITCH))]
    world.play("xxxxx")
    world.absent.add("a")
    world.play("xx" + calm)
    assert world.switched == [True]
    world.play(later)
    assert (world.switched, world.ledger.holds) == ([True, False], [])


@pytest.mark.parametrize(
    ("field", "marking", "switched"),
    [
        ("", "orders", [True]),
        ("", "other", []),
        (", marked: true", "other", [True]),
        (", marked: false", "orders", []),
    ],
)
def test_marked_failures_turn_on_a_switch_unless_they_are_old_or_it_declines(
    field: str, marking: str, switched: list[bool]
) -> None:
    """The alarm fires either way. Other failures must still last for `for`, as they did before."""
    world, switch = AlarmWorld(), rule_of("switch", SWITCH.replace("30s", f"30s{field}"))
    world.switches = [PlacedSwitch("prod", "default", "orders", switch)]
    world.marking = {marking}
    assert (world.play("mmmmmxxm"), world.switched) == (["firing"], switched)
    world.play("xxx")
    assert world.switched == [True]


def test_an_alarm_can_ignore_marked_failures() -> None:
    """This is the way back for one alarm."""
    world = AlarmWorld()
    rule = rule_of("alarm", RULE.replace("over:", "marked: false, over:"))
    world.alarm_rules["prod", "*", "errors"] = rule
    assert (world.play("mmmmm"), world.play("xxx")) == ([], ["firing"])


def test_the_ledger_bounds_its_holds_and_rules(monkeypatch: pytest.MonkeyPatch) -> None:
    """Every switch that is thrown is released, problems are listed first, and limits are named."""
    monkeypatch.setattr(limits, "ALARMS_HOLDS_MAX", 2)
    monkeypatch.setattr(limits, "ALARMS_RULES_LISTED_MAX", 1)
    world, switch = AlarmWorld(), rule_of("switch", SWITCH)
    world.switches = [PlacedSwitch("prod", group, "orders", switch) for group in "bcd"]
    world.switches.append(PlacedSwitch("test", "default", "orders", switch))
    world.play("xxxxx")
    world.switches.insert(0, PlacedSwitch("prod", "a", "orders", switch))
    world.play("xx")
    assert [hold.group for hold in world.ledger.holds] == ["b", "c"]
    assert [rule.namespace for rule in world.ledger.rules] == ["test"]
    assert len(world.ledger.problems) == 2
    world.play("." * 8)
    assert (world.switched, world.ledger.holds) == ([True, True, False, False], [])


def test_alertmanager_is_reminded_of_open_alarms() -> None:
    """It gets an open alarm again every minute, and no more after its end."""
    world = AlarmWorld("alertmanager", repeats=True)
    assert world.play("x" * 14 + "." * 20) == ["firing"] * 3 + ["resolved"]


def test_a_firing_alarm_reminds() -> None:
    """Reminders replace each other, wait for a silence, and do not hide the alarm's end."""
    world = world_of(more=", remind: 2m, clear-after: 0s")
    assert world.play("x" * 30) == ["firing"] * 3
    assert [event.is_reminder for event in world.ledger.events] == [False, True]
    world.silenced = [
        AlarmSilence(id="1", namespace="prod", service="*", name="*", until_ms=2 * START_MS)
    ]
    assert world.play("x" * 30 + "." * 7) == [*["firing"] * 3, "resolved"]
    assert world_of(more=", remind: 0").play("x" * 400) == ["firing"]
    assert world_of().play("x" * 400) == ["firing"] * 2


def test_a_receiver_is_left_alone_while_it_asks_to_wait() -> None:
    """Neither the retry nor a later event or notice comes before `Retry-After` has passed."""
    world = AlarmWorld()
    world.results = [SendResult("retry", "status 429", 120)]
    world.play("xxx")
    world.posted = [notice("1")]
    assert (world.play("." * 11), world.noticed) == ([], [])
    assert (world.play("."), world.noticed) == (["firing", "resolved"], ["1"])


def notice(id_: str, kind: str = "rollouts", namespace: str = "prod") -> Notice:
    return Notice(
        id=id_, kind=kind, namespace=namespace, time_ms=START_MS + int(id_), title=("a", "b")
    )


def test_a_notice_goes_once_to_those_who_want_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """By default a receiver gets the rollouts where it gets alarms; no successor repeats one."""
    monkeypatch.setattr(limits, "ALARMS_NOTICES_MAX", 2)
    world = AlarmWorld()
    world.posted = [notice("1"), notice("2", namespace="test"), notice("3", "publishes")]
    world.play("...")
    assert world.noticed == ["1"]
    world.receiver = AlarmReceiver(
        type="webhook", url="", notices=("publishes",), namespaces=("prod",)
    )
    world.posted += [notice(name, "publishes") for name in "4567"]
    world.posted += [notice("8"), notice("9", "publishes", "test")]
    world.play("....")
    world.absent.add("a")
    world.play("....")
    assert (world.noticed, len(world.ledger.notices)) == (list("134567"), 2)


def test_an_alarm_names_changes_but_does_not_depend_on_them() -> None:
    """If the changes cannot be listed, the message is sent without them."""
    world = AlarmWorld()
    world.changes = [RecentChange(time_ms=1, service="orders", text=("a", "b"))]
    world.play("xxx..")
    assert [event.recent_changes for event in world.received] == [world.changes, []]
    world.changes = None
    assert world.play("xxx")[2:] == ["firing"]
    assert world.ledger.problems == ["cannot list the changes: down"]
    assert [event.lacks_changes for event in world.received] == [False, False, True]


@pytest.mark.parametrize("is_partial", [False, True])
def test_an_event_tells_that_its_changes_are_incomplete(
    is_partial: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: after a timeout, the message looked as if nothing had changed."""
    world = AlarmWorld()

    async def look_up(*_place: object) -> ChangeList:
        if not is_partial:
            await asyncio.Event().wait()
        return ChangeList(is_incomplete=True)

    monkeypatch.setattr(limits, "ALARMS_LOOK_UP_S", 0)
    monkeypatch.setattr(world, "changes_before", look_up)
    assert world.play("xxx") == ["firing"]
    assert world.received[0].lacks_changes


@pytest.mark.parametrize(("for_s", "calm"), [(0, ".."), (10, "..x..x"), (30, "..xxx")])
def test_missing_instances_fire_only_after_for_and_are_dated_then(for_s: int, calm: str) -> None:
    """Regression: the first count stood for 10 s, and was dated 15 s or more before it was made."""
    world = AlarmWorld()
    rule = f"{{name: gone, when: {{metric: instances, below: 1}}, for: {for_s}s, tell: [ops]}}"
    world.alarm_rules = {("prod", "*", "gone"): rule_of("alarm", rule)}
    assert world.play(calm) == []
    assert world.play("x") == ["firing"]
    assert world.received[0].time_ms == world.now_ms


def test_a_slow_round_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    """Regression: readings that were minutes old were shown as if they were current."""
    world = AlarmWorld()
    world.play("..")
    measure = world.measure

    async def slowly(rules: AlarmRules, starts_ms: Sequence[int]) -> Measurements:
        world.now_ms += 70_000
        return await measure(rules, starts_ms)

    with monkeypatch.context() as patch:
        patch.setattr(world, "measure", slowly)
        world.play(".")
    assert world.ledger.is_late
    assert ["late" in problem for problem in world.ledger.problems] == [True]
    world.play(".")
    assert (world.ledger.is_late, world.ledger.problems) == (False, [])


def test_a_busy_evaluator_keeps_up_with_the_present(monkeypatch: pytest.MonkeyPatch) -> None:
    """Regression: each round measured all the intervals that the previous one had taken, so the
    rounds grew until messages came ten minutes late.
    """
    world = world_of()
    world.play("." * 6)
    measure = world.measure

    async def slowly(rules: AlarmRules, starts_ms: Sequence[int]) -> Measurements:
        world.now_ms += 20_000 * len(starts_ms)
        world.story += world.story[-1] * 2 * len(starts_ms)
        return await measure(rules, starts_ms)

    def seconds_until(change: str, letter: str) -> int:
        began_ms = world.now_ms
        while change not in world.play(letter) and world.now_ms - began_ms < 3_600_000:
            pass
        return (world.now_ms - began_ms) // 1000

    monkeypatch.setattr(world, "measure", slowly)
    world.play("..")
    assert 60 <= seconds_until("firing", "x") <= 120
    assert 300 <= seconds_until("resolved", ".") <= 390


def test_a_service_that_dies_with_the_evaluator_is_missed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Regression: the next evaluator had never seen the service, so a rule for `*` was silent."""
    world = AlarmWorld()
    rule = "{name: down, when: {metric: instances, below: 1}, for: 10s, tell: [ops]}"
    world.alarm_rules = {("prod", "*", "down"): rule_of("alarm", rule)}
    world.play("..")

    async def nothing(_rules: AlarmRules, starts_ms: Sequence[int]) -> Measurements:
        return Measurements(
            {start_ms: {"prod": IntervalData(instances={})} for start_ms in starts_ms}
        )

    monkeypatch.setattr(world, "measure", nothing)
    world.absent.add(world.ledger.evaluator)
    assert world.play("xx") == ["firing"]
    assert world.received[0].service == "orders"


def stall(world: AlarmWorld, monkeypatch: pytest.MonkeyPatch, *stories: str) -> None:
    """Make each of the next measurements take as long as one of the stories."""
    measure, left = world.measure, list(stories)

    async def slowly(rules: AlarmRules, starts_ms: Sequence[int]) -> Measurements:
        found, story = await measure(rules, starts_ms), left.pop(0) if left else ""
        world.now_ms, world.story = world.now_ms + 10_000 * len(story), world.story + story
        return found

    monkeypatch.setattr(world, "measure", slowly)


@pytest.mark.parametrize(
    ("before", "during", "after", "sent"),
    [
        ("..", "....", "xx", []),
        ("xxx", "xxxx", "..", ["firing"]),
        ("..", "xxxx", "..", ["firing"]),
    ],
    ids=["two spikes do not fire", "two good readings do not resolve", "an outage is not missed"],
)
def test_one_slow_round_skips_nothing(
    before: str, during: str, after: str, sent: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: the round after a slow one skipped intervals, although it had time for them."""
    world = AlarmWorld()
    world.play(before)
    stall(world, monkeypatch, during)
    assert world.play(after) == sent


@pytest.mark.parametrize(("over", "sent"), [("10s", []), ("1m", ["firing"])])
def test_skipped_time_counts_only_within_the_window(
    over: str, sent: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: two spikes fired an alarm, whatever had happened between them."""
    world = world_of(f", over: {over}")
    world.play("..")
    stall(world, monkeypatch, "....", "....")
    assert world.play("xx") == sent


@pytest.mark.parametrize(("over", "doubt"), [("10s", "unread"), ("1m", None)])
def test_a_rollout_waits_while_an_alarm_misses_intervals(
    over: str, doubt: str | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: an alarm counted as fine, although most intervals were in none of its windows."""
    world = world_of(f", over: {over}")
    world.play("..")
    stall(world, monkeypatch, "....", "....")
    world.play("..")
    assert doubt_about(world.ledger, "prod", [("orders", "errors", "")]) == doubt
    world.play(".")
    assert doubt_about(world.ledger, "prod", [("orders", "errors", "")]) is None


@pytest.mark.parametrize("item_bytes", [512 << 10, 6_000])
def test_minor_alarms_never_hold_back_a_critical_one(
    monkeypatch: pytest.MonkeyPatch, item_bytes: int
) -> None:
    """Regression: with 500 alarms open in staging, a critical one in production stayed pending."""
    monkeypatch.setattr(config_limits, "CONFIG_CONTENT_BYTES_MAX", item_bytes)
    monkeypatch.setattr(limits, "ALARMS_MAX", 600)
    down = "{name: down, when: {metric: instances, below: 1}, for: 0s, level: %s, tell: [ops]}"
    world, production = AlarmWorld(), dict[str, int]()
    world.alarm_rules = {
        (namespace, "*", "down"): rule_of("alarm", down % level)
        for namespace, level in (("staging", "info"), ("prod", "critical"))
    }

    async def measure(_rules: AlarmRules, starts_ms: Sequence[int]) -> Measurements:
        staging = IntervalData(instances={f"s{number}": 0 for number in range(600)})
        both = {"staging": staging, "prod": IntervalData(instances=production)}
        return Measurements(dict.fromkeys(starts_ms, both))

    monkeypatch.setattr(world, "measure", measure)
    assert len(world.play(".")) == limits.ALARMS_BATCH_MAX
    production["payments"] = 0
    world.play(".")
    assert world.received[limits.ALARMS_BATCH_MAX].service == "payments"
    world.play("." * 6)
    assert len(world.received) == len({event.key for event in world.received}) == 601
    ledger = world.ledger
    assert (ledger.alarms[0].service, len(ledger.limits_hit)) == ("payments", 1)
    assert len(ledger.alarms) + ledger.unlisted.get("staging", 0) == 601
    assert len(world.content) <= item_bytes
    doubt = doubt_about(ledger, "staging", [("s599", "down", "")])
    assert doubt == ("unread" if item_bytes == 6_000 else None)

    monkeypatch.setattr(periodic_checks, "read_record", lambda *_: asyncio.sleep(0, ledger))
    context: Any = SimpleNamespace(cluster=SimpleNamespace(registry=lambda _: asyncio.sleep(0)))
    [notice] = asyncio.run(periodic_checks.ClusterSurvey(context)._alarms())
    assert (notice.level, notice.detail) == ("warning", ledger.limits_hit[0])
