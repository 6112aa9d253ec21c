"""Which instance gets a call: lanes, routes, weights, zones and warm-up."""

from __future__ import annotations

from collections import Counter, deque
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.call_cores import WALL_S, Ruled, instance
from support.marks import sampled

from ssgovern.errors import NoInstanceError
from ssgovern.model import Status
from ssgovern.sdk.calls.call import GovernedCall
from ssgovern.sdk.calls.context import CURRENT, lane
from ssgovern.sdk.rules.language import model

VERSIONS = [instance("a", version="v1"), instance("b", version="v2")]
SPLIT = "split: [{to: {version: v1}, weight: %d}, {to: {version: v2}, weight: %d}]"
LANES = [instance("a"), instance("g", lane="gray"), instance("b", lane="blue")]


def about(**shares: float) -> object:
    return pytest.approx(shares, abs=0.03)


def loaded(ruled: Ruled, concurrency: int, calls: int = 3_000) -> dict[str, float]:
    """Return the shares of the instances if calls take equally long and overlap."""
    flying: deque[GovernedCall] = deque()
    chosen: Counter[str] = Counter()
    for _ in range(calls):
        flying.append(ruled.begin())
        chosen[flying[-1].upstream.id] += 1
        if len(flying) >= concurrency:
            flying.popleft().end()
    return {name: count / calls for name, count in chosen.items()}


def test_a_split_divides_calls_by_its_weights() -> None:
    """The number of instances on each side does not matter."""
    instances = [*VERSIONS, instance("c", version="v2")]
    assert Ruled(instances, route=f"{{{SPLIT % (90, 10)}}}").shares() == about(
        a=0.9, b=0.05, c=0.05
    )


def test_sticky_users_stay_and_only_move_forward() -> None:
    """Each user has one side, in every process, and a growing canary loses none of its users."""

    def canary_users(weight: int, seed: int) -> set[int]:
        rule = f"{{{SPLIT % (100 - weight, weight)}, sticky: 'header:x-user'}}"
        ruled = Ruled(VERSIONS, seed, route=rule)
        return {user for user in range(1_000) if ruled.call(user=str(user)) == "b"}

    assert canary_users(10, seed=1) == canary_users(10, seed=2) < canary_users(30, seed=3)
    assert 70 < len(canary_users(10, seed=1)) < 130


@pytest.mark.parametrize("by", ["least-loaded", "weighted-random", "round-robin"])
@pytest.mark.parametrize("concurrency", [1, 2, 40])
def test_weights_hold_at_any_load(by: str, concurrency: int) -> None:
    """A light instance gets its small share, whether the heavy ones are idle or busy."""
    instances = [instance("a", weight=60), instance("b", weight=35), instance("c", weight=5)]
    shares = loaded(Ruled(instances, call=f"{{balance: {{by: {by}}}}}"), concurrency)
    assert shares == pytest.approx({"a": 0.6, "b": 0.35, "c": 0.05}, abs=0.12)
    assert shares["c"] < 0.08


def test_a_stuck_instance_gets_no_more_calls() -> None:
    """Of two instances, one that never answers collects a single call while the other is idle."""
    ruled = Ruled("ab")
    for _ in range(200):
        if (call := ruled.begin()).upstream.id == "b":
            call.end()
    assert ruled.target.upstreams["a"].in_flight == 1


def test_hashing_moves_only_the_keys_of_a_changed_instance() -> None:
    """Keys spread by weight, agree between processes, and stay when another instance leaves."""
    rule = "{balance: {by: hash, key: 'header:x-user'}}"
    instances = [instance("a"), instance("b", weight=200), instance("c")]
    before, after = (
        [ruled.call(user=f"user {number}") for number in range(1_500)]
        for ruled in (Ruled(instances, 1, call=rule), Ruled(instances[:2], 2, call=rule))
    )
    assert {name: before.count(name) / 1_500 for name in "abc"} == pytest.approx(
        {"a": 0.25, "b": 0.5, "c": 0.25}, abs=0.04
    )
    assert all(old in (new, "c") for old, new in zip(before, after, strict=True))


def test_a_new_instance_warms_up() -> None:
    """Its weight grows from a tenth to all, from its arrival or, at the start, its registration."""
    rule = "{balance: {warmup: 60s}}"
    ruled = Ruled("a", call=rule)
    ruled.list("ab")
    for passed_s, warmth in ((0, 0.1), (30, 0.5), (30, 1.0)):
        ruled.now_s += passed_s
        assert ruled.shares()["b"] == pytest.approx(warmth / (1 + warmth), abs=0.03)
    young = instance("b", registered_at_ms=int((WALL_S + 1_000 - 15) * 1000))
    assert Ruled(["a", young], call=rule).shares() == about(a=0.8, b=0.2)


def test_the_own_zone_comes_first_until_it_is_busy_or_small() -> None:
    """Calls spill over beyond `spill-at`, and one near instance alone is not preferred."""

    def zoned(near: str, balance: str = "{spill-at: 50%}") -> Ruled:
        instances = [instance(name, zone="here" if name in near else "far") for name in "abcd"]
        ruled = Ruled(instances, call=f"{{balance: {balance}, connections: {{max: 10}}}}")
        ruled.runtime.zone = "here"
        return ruled

    everywhere = about(a=0.25, b=0.25, c=0.25, d=0.25)
    assert loaded(zoned("ab"), 10) == about(a=0.5, b=0.5)
    assert loaded(zoned("ab"), 14) == about(a=5 / 14, b=5 / 14, c=2 / 14, d=2 / 14)
    assert loaded(zoned("ab"), 60) == everywhere
    assert zoned("a").shares() == everywhere
    assert zoned("ab", "{near: none}").shares() == everywhere


def test_lanes_work_without_a_rule() -> None:
    """Calls stay in their lane, else in the baseline; only a lack of both mixes lanes."""
    ruled = Ruled(LANES)
    assert ruled.shares(50) == {"a": 1}
    with lane("gray"):
        assert ruled.shares(50) == {"g": 1}
    for number in range(50):
        with lane(f"unknown-{number}"):
            assert ruled.call() == "a"
    assert len(ruled.target.selections) == 2
    ruled.list(LANES[1:])
    assert set(ruled.shares(50)) == {"g", "b"}


def test_members_leave_the_baseline_and_fail_fails() -> None:
    """A lane's members get only its calls, and the error names the lane that has none."""
    ruled = Ruled(VERSIONS, lane="name: gray, members: {version: v2}, otherwise: fail")
    assert ruled.shares(50) == {"a": 1}
    with lane("gray"):
        assert ruled.shares(50) == {"b": 1}
        ruled.list(VERSIONS[:1])
        refusal = ruled.begin().refusal
    assert refusal is not None
    assert isinstance(refusal.error(), NoInstanceError)
    assert "lane.gray" in str(refusal.error())


def test_traffic_enters_a_lane_once() -> None:
    """A share enters at the named caller or callee, and a request's own calls do not draw again."""
    assert Ruled(LANES, lane="name: gray, enter: [{at: web, share: 20%}]").shares() == about(
        a=0.8, g=0.2
    )
    ruled = Ruled(LANES, lane="name: gray, enter: [{at: orders, share: 20%}]")
    assert ruled.shares(50) == {"a": 1}
    results: Counter[tuple[str, str]] = Counter()
    for _ in range(1_000):
        context = ruled.admit().context
        token = CURRENT.set(context)
        results[context.lane, ruled.call()] += 1
        CURRENT.reset(token)
    assert set(results) == {("gray", "g"), ("", "a")}
    assert 150 < results["gray", "g"] < 250


def test_mirrors_and_faults_hit_their_shares() -> None:
    """Copies go only to the mirror's instances; a fault delays, then answers."""
    ruled = Ruled(VERSIONS, route="{to: {version: v1}, mirror: {to: {version: v2}, share: 25%}}")
    mirrors = Counter(
        call.mirror and call.mirror.id for call in (ruled.begin() for _ in range(999))
    )
    assert set(mirrors) == {None, "b"}
    assert 200 < mirrors["b"] < 300
    ruled.list([VERSIONS[0], instance("s", version="v2", lane="shadow")])
    assert any(ruled.begin().mirror for _ in range(50))
    ruled.list(VERSIONS[:1])
    assert not any(ruled.begin().mirror for _ in range(50))

    ruled.publish(route="{fault: {share: 30%, answer: {status: 500}}}")
    assert ruled.shares()["!fault"] == pytest.approx(0.3, abs=0.03)
    ruled.publish(route="{fault: {delay: 2s, answer: {status: 502}}}")
    call = ruled.begin()
    assert call.ticket is not None
    assert call.ticket.wait_s == 2
    call.resume()
    assert call.refusal is not None
    assert call.refusal.status == 502


def test_a_waiting_call_avoids_an_instance_drained_meanwhile() -> None:
    """The instance is chosen after the wait."""
    ruled = Ruled("a", route="{fault: {delay: 1s}}")
    call = ruled.begin()
    ruled.list([instance("a", enabled=False), "b"])
    call.resume()
    assert call.upstream.id == "b"


def random_rules(rng: Random) -> model.RuleSet:
    def labels() -> model.Labels:
        name = rng.choice(("version", "lane", "zone"))
        return ((name, (rng.choice(("x", "y", "!x", "*", "none")),)),)

    def match() -> model.Match:
        return rng.choice((model.ALWAYS, model.Match(method=("GET",)), model.Match(lane=("x",))))

    def route() -> model.RouteRule:
        split = tuple(model.SplitSide(to=labels(), weight=n) for n in range(rng.choice((0, 2, 3))))
        return model.RouteRule(
            match=match(),
            to=() if split else labels(),
            split=split,
            otherwise="fail" if rng.random() < 0.15 else "any",
        )

    def lane_rule(name: str) -> model.LaneRule:
        return model.LaneRule(
            name=name,
            members=labels(),
            enter=(model.LaneEntrance(at=("web",), match=match(), share=rng.random()),),
            otherwise="fail" if rng.random() < 0.15 else "baseline",
        )

    by = rng.choice(("least-loaded", "weighted-random", "round-robin", "hash"))
    balance = model.BalancePolicy(by=by, key="path", warmup_s=rng.choice((0, 9)))  # type: ignore[arg-type]
    ejection = model.BreakerRule(
        match=match(), open_when=model.OpenWhen(in_a_row=1), never_more_than=rng.choice((0.5, 1))
    )
    return model.RuleSet(
        lanes=tuple(map(lane_rule, "xy"[: rng.randrange(3)])),
        routes=tuple(route() for _ in range(rng.randrange(4))),
        calls=(model.CallRule(balance=balance),),
        breakers=(ejection,)[: rng.randrange(2)],
    )


@settings(max_examples=sampled(100), deadline=None)
@given(st.integers(0, 2**32))
def test_no_rules_leave_a_healthy_service_without_callees(seed: int) -> None:
    """Unless a rule says `fail`, calls get a healthy instance if one exists, and no drained one."""
    rng, ruled = Random(seed), Ruled()
    ruled.runtime.zone = "x"
    for step in range(60):
        if step % 20 == 0:
            ruled.target.set_rules(random_rules(rng))
        if step % 15 == 0:
            ruled.list(
                instance(
                    name,
                    **{label: rng.choice(("", "x", "y")) for label in ("version", "lane", "zone")},
                    healthy=rng.random() < 0.7,
                    enabled=rng.random() < 0.85,
                    weight=rng.choice((0, 0.01, 1, 100, 100)),
                    status=Status.UP if rng.random() < 0.85 else Status.STOPPING,
                )
                for name in "abcde"[: rng.randrange(6)]
            )
        ruled.now_s += rng.choice((0, 0, 3))
        listed, rules = {member.id: member for member in ruled.target.instances}, ruled.target.rules
        usable = [i for i in listed.values() if i.enabled and i.weight and i.status is Status.UP]
        with lane(rng.choice(("", "", "x", "y", "z"))):
            outcome = rng.choice((200, 503, "connect"))
            result = ruled.call({"*": outcome}, method=rng.choice(("GET", "POST")))  # type: ignore[dict-item]
        tried, _, refused = result.partition("!")
        for name in tried:
            assert listed[name] in usable
            assert listed[name].healthy or not any(member.healthy for member in usable)
        if refused == "empty":
            assert not usable
        elif refused:
            saying = rules.lanes if refused == "lane" else rules.routes
            assert any(rule.otherwise == "fail" for rule in saying)
    assert not any(upstream.in_flight for upstream in ruled.target.upstreams.values())
