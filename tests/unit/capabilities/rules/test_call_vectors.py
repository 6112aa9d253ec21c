"""The test vectors that keep the Spring starter equal to the SDK."""

from __future__ import annotations

import dataclasses
import json
from pathlib import Path

import pytest
from support import call_vectors, guard_vectors

from ssgovern.capabilities.polling.services import bodies
from ssgovern.sdk.rules.language.model import Match

FILE = Path(__file__).parents[3] / "vectors" / "calls.json"
GUARDS = FILE.with_name("guards.json")


@pytest.mark.parametrize("file", [FILE, GUARDS], ids=lambda path: path.stem)
def test_the_file_is_what_the_core_decides(request: pytest.FixtureRequest, file: Path) -> None:
    """After a change of the core, run this with `--rewrite`, then `mvn test` in java/."""
    text = (call_vectors if file == FILE else guard_vectors).text_of_vectors()
    if request.config.getoption("--rewrite"):
        file.write_text(text, encoding="utf-8")
    assert file.read_text(encoding="utf-8").splitlines() == text.splitlines()


def test_the_file_has_every_field_and_outcome() -> None:
    """A field of the poll that no scene uses would be untested in Java."""
    text = FILE.read_text(encoding="utf-8")
    scenes = json.loads(text)["scenes"]
    kinds = {
        "lanes": bodies.FollowedLane,
        "switches": bodies.FollowedSwitch,
        "routes": bodies.FollowedRoute,
        "calls": bodies.FollowedCall,
        "limits": bodies.FollowedLimit,
        "breakers": bodies.FollowedBreaker,
    }
    lists = [
        guard["steps"][0] for guard in json.loads(GUARDS.read_text(encoding="utf-8"))["guards"]
    ]
    # All kinds end in the same way. Real processes test shared limits and HTTP probes.
    untested = {"calls": {"until_ms"}, "limits": {"until_ms", "shared"}}
    untested["breakers"] = {"until_ms", "probe_http"}
    for kind, body in kinds.items():
        rules = [rule for scene in scenes + lists for rule in scene["service"]["rules"][kind]]
        used = {name for rule in rules for name, value in rule.items() if value}
        assert {*body.model_fields} - used <= untested.get(kind, set()), kind
    marks = ['"caller":[', '"label:', '"method":[', '"path":[', '"rpc":[', '"header:', '"query:']
    marks += ['"cookie:', '"ip":["', '"lane":[', '"any":[{', '"none":[{', '"key:who":[']
    assert len(marks) == len(dataclasses.fields(Match)), "send a new condition, or name it as a gap"
    text += GUARDS.read_text(encoding="utf-8")
    assert [mark for mark in marks if mark not in text] == []
    expected = [case["expected"] for scene in scenes for case in scene["cases"]]
    assert {call.get("refusal") for call in expected} == {None, "switch", "lane", "route", "empty"}
    assert {call["lane"] for call in expected} == {"", "gray", "blue", "unknown"}
    assert any("ssg-labels" in call.get("headers", ()) for call in expected)


def test_each_kind_of_failure_is_both_retried_and_final() -> None:
    """Otherwise Java could pass by always retrying, or by never doing so."""
    scenes = json.loads(FILE.read_text(encoding="utf-8"))["retries"]
    attempts = [
        attempt for scene in scenes for case in scene["cases"] for attempt in case["attempts"]
    ]
    for outcome in ("connect", "refused", "reset", "timeout", 429, 500, 502, 503):
        found = {
            attempt["pause_ms"] is None for attempt in attempts if attempt["outcome"] == outcome
        }
        assert found == {True, False}, outcome


def test_the_guards_meet_every_state() -> None:
    """Otherwise Java could pass without ever refusing or delaying a call."""
    scenes = json.loads(GUARDS.read_text(encoding="utf-8"))["guards"]
    states = {step.get("state", "") for scene in scenes for step in scene["steps"]}
    assert {state.split()[0] for state in states if " " in state} >= {"to", "waits", "pauses"}
    kinds = {state.split("|")[1] for state in states if state.startswith("refused")}
    assert kinds >= {"switch", "limit", "breaker", "fault", "deadline"}
