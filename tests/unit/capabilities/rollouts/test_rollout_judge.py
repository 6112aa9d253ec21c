"""Releases that are broken in one part, services without calls, and what the verdict says."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from types import SimpleNamespace
from typing import Any

import pytest

from ssgovern.bilingual import LANGUAGES
from ssgovern.capabilities.rollouts import limits, summary, wording
from ssgovern.capabilities.rollouts.commands import progress
from ssgovern.capabilities.rollouts.judging.intervals import Interval, RouteCalls
from ssgovern.capabilities.rollouts.judging.tally import Calls, CallSum
from ssgovern.capabilities.rollouts.judging.verdict import RoundObservation
from ssgovern.capabilities.rollouts.model import Proposed, Rollout, RolloutPlan
from ssgovern.capabilities.rollouts.observer import TelemetryObserver
from ssgovern.capabilities.rollouts.preflight import completed
from ssgovern.capabilities.rollouts.record import RolloutRecord, record_of, state_of
from ssgovern.capabilities.rollouts.states import machine
from ssgovern.capabilities.telemetry.alarms.operations import AlarmOperations
from ssgovern.sdk.configuration.limits import CONFIG_CONTENT_BYTES_MAX
from ssgovern.server.api.http.console.rendering import Assets, Renderer

Answers = Mapping[str, str]
"""For some routes, how a version answers all of their calls."""
RATES = {"GET /items": 90, "POST /items": 9, "GET /export": 1}


def answered(count: int, how: str) -> Calls:
    took = {} if how in ("failing", "4xx") else {400.0 if how == "slow" else 20.0: count}
    return Calls(count, count * (how == "failing"), took, {how: count})


class Release:
    """A rollout with one instance of each version. It is stored and read in every round."""

    def __init__(self, **plan: Any) -> None:
        self.now_ms = 1_000_000
        self.rollout = Rollout(
            **dict.fromkeys(("namespace", "group", "service"), "orders"),
            number=1,
            plan=completed(RolloutPlan(**{"to": "v2", "step_s": 30, "watch_s": 60, **plan})),
            started_ms=self.now_ms,
            since_ms=self.now_ms,
            old_versions=["v1"],
            old_instances=1,
            state="proposed",
        )
        self._intervals: list[Interval] = []
        self._owed: dict[str, float] = {}
        machine.begin(self.rollout, self.now_ms, "ann")

    def play(self, seconds: int, interval: Callable[[], Interval]) -> Any:
        for _ in range(seconds // 10):
            if self.rollout.is_decided:
                break
            self._intervals.append(interval())
            self.now_ms += 10_000
            if self.rollout.state != "proposed":
                seen = RoundObservation(self.now_ms, 1, 1, None, self._intervals)
                machine.advance(self.rollout, seen)
            stored = record_of(self.rollout).model_dump_json(exclude_defaults=True)
            self.rollout = state_of(RolloutRecord.model_validate_json(stored))
            assert all(
                wording.waiting(self.rollout, language) is not None for language in LANGUAGES
            )
        return self.rollout.state, self.rollout.percent

    def serve(
        self,
        seconds: int,
        new: Answers,
        old: Answers | None = None,
        rates: Mapping[str, float] = RATES,
        *,
        has_routes: bool = True,
    ) -> Any:
        """Divide each interval's calls by the share. A route that is `gone` has no name."""

        def interval() -> Interval:
            routes, share = {}, self.rollout.percent / 100
            for name, rate in rates.items():
                counts = []
                for key, part in ((name, share), (f"old {name}", 1 - share)):
                    count, self._owed[key] = divmod(self._owed.get(key, 0) + rate * part, 1)
                    counts.append(int(count))
                mine = answered(counts[0], new.get(name, "").replace("gone", "4xx"))
                if new.get(name) == "gone":
                    routes["GET {}"], mine = RouteCalls("GET {other}", mine), Calls()
                routes[name] = RouteCalls(
                    name, mine, answered(counts[1], (old or {}).get(name, ""))
                )
            sides = (
                CallSum.of(*(calls[n] for calls in routes.values())).as_calls() for n in (1, 2)
            )
            return Interval(self.now_ms, *sides, routes if has_routes else {})

        return self.play(seconds, interval)

    def steadily(self, seconds: int, new: Calls, old: Calls) -> Any:
        return self.play(seconds, lambda: Interval(self.now_ms, new, old))

    def strikes(self) -> list[tuple[str, str]]:
        return [(event.sign, event.route) for event in self.rollout.events if event.sign]

    def notes(self) -> str:
        assert len(summary.notes(self.rollout, "zh")) == len(summary.notes(self.rollout))
        return " ".join(summary.notes(self.rollout))


@pytest.mark.parametrize("how", ["failing", "4xx", "3xx", "slow", "gone"])
def test_a_rare_route_decides_and_is_named(how: str) -> None:
    run = Release(watch_s=600)
    assert run.serve(3_000, {"GET /export": how}) == ("reverting", 0)
    assert run.strikes() == [(how.replace("gone", "4xx"), "GET /export")] * 2
    words = "no longer serves the route" if how == "gone" else "on the route"
    assert f"{words} GET /export" in wording.outcome(run.rollout)
    assert "GET /export" in wording.outcome(run.rollout, "zh")
    assert "GET /export" in [row[0] for row in summary.route_rows(run.rollout)]


@pytest.mark.parametrize("routes", [["GET /export"], list(RATES)])
def test_the_figures_of_a_rollback_begin_with_its_sign(routes: list[str]) -> None:
    """A rollback for 4xx does not begin with "0 of 3 calls failed"."""
    run = Release(watch_s=600)
    assert run.serve(3_000, dict.fromkeys(routes, "4xx")) == ("reverting", 0)
    first, _, rest = wording.outcome(run.rollout).rpartition("v2: ")[2].partition(", ")
    assert first.endswith(" answered with 4xx")
    assert first not in rest


def test_with_all_traffic_at_once_routes_are_compared_with_the_time_before() -> None:
    run = Release(steps=[100], watch_s=600)
    run.rollout.phase = Proposed()
    run.serve(300, {})
    machine.begin(run.rollout, run.now_ms, "ann")
    run.serve(200, {"GET /export": "4xx"})
    assert run.strikes()[0] == ("4xx", "GET /export")


def test_a_route_in_doubt_holds_the_step_for_a_while_and_is_then_reported() -> None:
    run = Release(steps=[50], calls=100, watch_s=0)
    run.serve(30, {}, rates={"GET /items": 20, "GET /export": 20})
    run.serve(10, {"GET /export": "4xx"}, rates={"GET /items": 200, "GET /export": 8})
    run.serve(50, {}, rates={"GET /items": 100})
    assert "on the route GET /export is not conclusive" in wording.waiting(run.rollout)
    assert run.serve(200, {}, rates={"GET /items": 100}) == ("retiring", 100)
    assert "4xx on GET /export, 4 in " in run.notes()


@pytest.mark.parametrize("how", ["4xx", "3xx"])
def test_the_totals_catch_one_method_at_a_gateway_with_one_route(how: str) -> None:
    run = Release()
    assert run.serve(3_000, {"POST /items": how}, has_routes=False) == ("reverting", 0)
    assert run.strikes() == [(how, "")] * 2


@pytest.mark.parametrize(("how", "is_struck"), [("3xx", False), ("slow", False), ("failing", True)])
def test_a_route_on_which_the_old_version_gives_only_4xx_counts_only_with_failures(
    how: str, is_struck: bool
) -> None:
    run = Release()
    run.serve(3_000, {"GET /new": how}, {"GET /new": "4xx"}, {**RATES, "GET /new": 30})
    assert run.strikes() == [("failing", "")] * 2 * is_struck
    assert run.rollout.is_decided


@pytest.mark.parametrize("has_routes", [False, True])
def test_a_fix_may_answer_with_4xx_where_the_old_version_fails(has_routes: bool) -> None:
    run, answers = Release(), [{"POST /items": sign} for sign in ("4xx", "failing")]
    assert run.serve(3_000, *answers, has_routes=has_routes) == ("retiring", 100)
    assert run.strikes() == []


def test_an_outage_of_one_route_in_both_versions_blames_neither() -> None:
    run, down = Release(steps=[50, "confirm"]), {"GET /export": "failing"}
    run.serve(600, {})
    run.serve(600, down, down)
    assert run.strikes() == []


def test_a_promotion_shows_the_old_version_alone_and_what_was_not_judged() -> None:
    """The new version's own 4xx once appeared as those of the time before."""
    run = Release(ignore=["4xx"])
    run.serve(20, {}, rates={**RATES, "GET /yearly": 3})
    assert run.serve(3_000, {"POST /items": "4xx"}) == ("retiring", 100)
    assert "v1 before: 0 of" in wording.outcome(run.rollout)
    assert "4xx" not in wording.outcome(run.rollout).partition("v1 before")[2]
    for words in ("GET /yearly (0 calls;", "--ignore: 4xx", "bodies", "streams", "callers"):
        assert words in run.notes()
    assert "dependencies or their 4xx answers" in run.notes()
    assert "strike" not in run.notes()
    without = Release()
    without.serve(3_000, {}, has_routes=False)
    assert "Single routes and methods were not judged" in without.notes()


def test_a_promotion_names_an_earlier_strike() -> None:
    run = Release()
    while not run.strikes():
        run.serve(10, {"POST /items": "failing"})
    assert run.serve(3_000, {}) == ("retiring", 100)
    assert "before it was promoted (traffic withdrawn from v2: v2 fails more" in run.notes()


@pytest.mark.parametrize(("slow_calls", "strikes"), [(40, 0), (10**6, 2)])
def test_the_first_calls_may_be_slow_however_long_they_take_to_come(
    slow_calls: int, strikes: int
) -> None:
    """A cold start once lasted through both tries at 5 %, which had 19 calls together."""
    run, served = Release(), 0

    def interval() -> Interval:
        nonlocal served
        count = round(0.6 * run.rollout.percent)
        served += count
        new = answered(count, "slow" if served <= slow_calls else "")
        return Interval(run.now_ms, new, answered(60 - count, ""))

    assert run.play(3_000, interval)[0] == ("reverting" if strikes else "retiring")
    assert run.strikes() == [("slow", "")] * strikes


@pytest.mark.parametrize("language", [0, 1])
def test_the_console_shows_routes_as_text_and_the_notes_of_a_promotion(language: int) -> None:
    run, renderer = Release(), Renderer(("en", "zh")[language], Assets())
    for seconds in (100, 3_000):
        run.serve(seconds, {}, rates={**RATES, "GET /<b>": 20})
        rights = {"publish": True, "approve": False}
        page = renderer.piece("rollout_panel", run.rollout, wording, language, rights, summary)
        assert ">GET /&lt;b&gt;</td>" in page
        assert ("WebSocket" in page) == run.rollout.is_decided == (seconds > 100)


def test_a_rollout_with_too_many_routes_fits_its_item_and_says_so() -> None:
    run, spread = Release(), {round(1.19**n, 2): 10**6 for n in range(60)}
    names = [f"{n}{'路' * limits.ROLLOUT_ROUTE_CHARS_MAX}"[:100] for n in range(300)]
    calls = Calls(6 * 10**7, 10**6, spread, {"4xx": 10**6, "3xx": 10**6})
    routes = {name: RouteCalls(name, calls, calls) for name in names}
    run.play(30, lambda: Interval(run.now_ms, calls, calls, routes))
    assert run.rollout.tally.has_more_routes
    stored = record_of(run.rollout).model_dump_json(exclude_defaults=True).encode()
    assert len(stored) < 0.75 * CONFIG_CONTENT_BYTES_MAX


def test_a_watch_that_an_older_node_has_stored_goes_on() -> None:
    run = Release(steps=[50], watch_s=600)
    assert run.serve(200, {}, has_routes=False) == ("watching", 100)
    newer = {"passed", "routes", "routes_from_ms", "old_seen_ms", "uncompared"}
    older = record_of(run.rollout).model_dump(
        exclude={"has_calls": True, "is_worker": True, "tally": newer}
    )
    run.rollout = state_of(RolloutRecord.model_validate(older))
    assert run.serve(900, {}) == ("retiring", 100)
    assert not run.rollout.evidence.is_worker


def test_waiting_prints_each_reason_once_in_a_step(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Regression: "looks worse" was repeated for minutes about a good release."""
    run = Release()
    run.serve(40, {})
    waits = ("doubt", "calls", "doubt", "calls", "doubt", "counts", "counts", "calls")
    states = [
        state_of(record_of(run.rollout).model_copy(update={"waits_for": wait}, deep=True))
        for wait in waits
    ]
    run.serve(3_000, {})
    states.append(state_of(record_of(run.rollout).model_copy(update={"state": "done"})))

    async def newest(_operation: str) -> Rollout:
        return states.pop(0)

    monkeypatch.setattr(progress, "_POLL_S", 0)
    client: Any = SimpleNamespace(rollout=newest, json=False)
    assert asyncio.run(progress.follow(client, client, states[0], "", 0)) == 0
    printed = capsys.readouterr().err
    texts = "not conclusive", "counts are unavailable", "waiting for calls", "worse"
    assert [printed.count(text) for text in texts] == [1, 1, 2, 0]


# --- the old version's part ----------------------------------------------------------------


@pytest.mark.parametrize("signs", [{"ejected": 1}, {}])
def test_a_step_holds_while_the_old_version_gets_no_calls(signs: dict[str, int]) -> None:
    """A step once passed in an outage, with 349 of 549 calls failed."""
    run = Release(steps=[25, 50], calls=100)
    while run.rollout.percent < 25 or run.rollout.step < 1:
        run.serve(10, {})
    failing = Calls(100, 70, {20.0: 100})
    assert run.steadily(600, failing, Calls(signs=signs)) == ("judging", 50)
    assert ("have ejected v1" in wording.waiting(run.rollout)) == bool(signs)
    assert run.serve(100, {})[1] == 100
    assert run.strikes() == []


def test_one_ejected_instance_of_many_holds_no_step() -> None:
    run = Release(steps=[50])
    assert run.steadily(100, answered(500, ""), Calls(500, signs={"ejected": 1}))[1] == 100


# --- workers -------------------------------------------------------------------------------


def logging(errors: int, lines: int = 20) -> Calls:
    return Calls(signs={"error-logs": errors, "logs": errors + lines})


def consuming(failed: int) -> Calls:
    return Calls(50, failed, {20.0: 50}, {"jobs": 50})


@pytest.mark.parametrize(
    ("new", "old", "sign"),
    [(logging(30, 0), Calls(), "error-logs"), (consuming(4), consuming(0), "failing")],
)
def test_a_bad_worker_must_be_stopped_at_its_first_strike(
    new: Calls, old: Calls, sign: str
) -> None:
    run = Release()
    while run.rollout.state != "withdrawn":
        run.steadily(10, new, old)
        assert run.now_ms < 1_200_000
    assert (run.rollout.must_be_stopped, run.rollout.wanted_new) == (True, 0)
    assert wording.waiting(run.rollout).startswith("stop the instances of v2")
    assert "percentages do not apply" in " ".join(wording.warnings(run.rollout))
    assert run.steadily(300, new, old) == ("reverting", 0)
    assert run.strikes() == [(sign, "")] * 2
    assert run.notes().startswith("Stop the instances of v2")


@pytest.mark.parametrize("percent", [5, 100])
def test_a_worker_that_stops_finishing_jobs_passes_no_step(percent: int) -> None:
    """A worker that hung after enough jobs was once promoted."""
    run = Release(watch_s=600)
    while run.rollout.percent < percent:
        run.steadily(10, consuming(0), consuming(0))
    run.steadily(20 if percent < 100 else 200, consuming(0), consuming(0))
    assert run.steadily(900, Calls(), consuming(0))[0] in ("judging", "watching")
    assert run.rollout.percent == percent
    assert wording.waiting(run.rollout).startswith("v2 finishes no jobs, while v1 does")
    assert machine.is_stalled(run.rollout, run.now_ms)
    assert run.steadily(1_500, consuming(0), consuming(0)) == ("retiring", 100)
    assert run.strikes() == []


def test_the_receivers_are_told_to_stop_a_worker(monkeypatch: pytest.MonkeyPatch) -> None:
    run, told = Release(), []

    async def notify(_self: object, notice: Any) -> None:
        told.append(" ".join([notice.title[0], *(line[0] for line in notice.lines)]))

    monkeypatch.setattr(AlarmOperations, "__init__", lambda *_: None)
    monkeypatch.setattr(AlarmOperations, "notify", notify)
    observer = TelemetryObserver(None, None, int)  # type: ignore[arg-type]
    while not run.rollout.must_be_stopped:
        run.steadily(10, logging(30), Calls())
    asyncio.run(observer.notify_to_stop(run.rollout))
    run.steadily(300, logging(30), Calls())
    asyncio.run(observer.tell(run.rollout))
    assert [
        "top the instances of v2" in message and "logs more errors" in message for message in told
    ] == [True] * 2


def test_a_worker_whose_timer_logs_errors_is_promoted() -> None:
    run = Release()

    def interval() -> Interval:
        return Interval(run.now_ms, logging(5 * (run.now_ms % 30_000 == 0)), logging(0))

    assert run.play(900, interval) == ("retiring", 100)
    assert run.strikes() == []
    assert "judged only by its errors" in run.notes()


def test_a_worker_with_nothing_to_judge_by_says_so_within_two_minutes() -> None:
    run = Release(step_s=600)
    assert run.steadily(120, Calls(), Calls()) == ("judging", 5)
    assert machine.is_stalled(run.rollout, run.now_ms)
    assert "nothing to judge v2 by" in wording.waiting(run.rollout)


def test_a_service_with_callers_does_not_pass_on_its_logs() -> None:
    """Its calls may be missing from the counts."""
    run = Release()
    run.rollout.setup = run.rollout.setup._replace(has_callers=True)
    assert run.steadily(900, logging(0), logging(0)) == ("judging", 5)
