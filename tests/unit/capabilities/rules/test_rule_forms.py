"""Forms change a rule's text by the least edit, and the pages' rows show which clients obey."""

from __future__ import annotations

import json
from contextlib import suppress
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.capabilities.rules.checking.source import read_yaml
from ssgovern.capabilities.rules.checking.yaml_edits import flow, rewritten, without_rule
from ssgovern.capabilities.rules.console import canaries, forms
from ssgovern.capabilities.rules.console.fields import FORMS
from ssgovern.capabilities.rules.console.rows import follower_rows, written_rules
from ssgovern.capabilities.rules.enforcement.followers import (
    RuleFollower,
)
from ssgovern.capabilities.rules.store import StoredDocument
from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.client.admin.subscribers import Subscriber
from ssgovern.sdk.rules.language.parsing import as_written
from ssgovern.server.api.http.console.error_texts import fault

HEAD = "kind: limit\nservice: a\n"
BLOCK = """\
# above
kind: limit
service: a
rules:
  - name: one  # first
    match:
      # inside
      caller:
      - web
      - app
      path: /a
    rate: 5/s
    note: |
      two # lines
      of text

  # between
  - {name: two, rate: 1/s, shared: yes}
# below"""
LANE = "kind: lane\nname: g\nenter: {at: web, match: {headers: {b: [1, x], a: c}}}  # one\n"
SWITCH = "kind: switch\nservice: a\nrules: [{name: s, answer: {json: {b: 1.50, a: TRUE}}}]\n"


def submitted(text: str, index: int = 0, **changes: str) -> str:
    """Return a document after its form was opened, changed and sent as a browser does."""
    data = as_written(check_text(text).canonical)
    fields, rules = FORMS[data["kind"]], written_rules(data)
    texts = {field.name: forms.shown(field, rules[index]) for field in fields} | changes
    sent = {name: value for name, value in texts.items() if value not in ("", "false")}
    rules[index] = forms.filled(fields, rules[index], sent)
    return rewritten(text, rules[0] if data["kind"] == "lane" else data)


@pytest.mark.parametrize(("text", "index"), [(BLOCK, 0), (BLOCK, 1), (LANE, 0), (SWITCH, 0)])
def test_an_untouched_form_changes_nothing(text: str, index: int) -> None:
    """A form that is sent as it was shown leaves every character."""
    assert submitted(text, index) == text


@pytest.mark.parametrize("newline", ["\n", "\r\n"])
@pytest.mark.parametrize(
    ("index", "changes", "old", "new"),
    [
        (0, {"rate": "9/m"}, "5/s", "9/m"),
        (0, {"burst": "3"}, "of text\n", "of text\n    burst: 3\n"),
        (0, {"path": ""}, "      path: /a\n", ""),
        (0, {"caller": "web，app, 42"}, "- app\n", '- app\n      - "42"\n'),
        (0, {"caller": "web"}, "\n      - web\n      - app", " web"),
        (0, {"name": ""}, "name: one  ", ""),
        (1, {"shared": "false", "on": "false"}, "yes}", "false, on: false}"),
        (1, {"name": "", "path": "*.png"}, "name: two, rate: 1/s, shared: yes", None),
    ],
)
def test_a_form_makes_the_least_edit(
    newline: str, index: int, changes: dict[str, str], old: str, new: str | None
) -> None:
    """Comments, layout, line endings and other rules stay as they are."""
    new = 'rate: 1/s, shared: yes, match: {path: "*.png"}' if new is None else new
    after = submitted(BLOCK.replace("\n", newline), index, **changes)
    assert after == BLOCK.replace(old, new).replace("\n", newline)


@pytest.mark.parametrize(
    ("rules", "expected"),
    [
        ("rules:\n", "rules:\n- rate: 2/s\n"),
        ("rules:  # none yet\n", "rules:  # none yet\n- rate: 2/s\n"),
        ("rules: []", "rules: [{rate: 2/s}]"),
        ("rules:\n- rate: 1/s  # x", "rules:\n- rate: 1/s  # x\n- rate: 2/s"),
        ("rules:\n - {rate: 1/s}\n", "rules:\n - {rate: 1/s}\n - {rate: 2/s}\n"),
    ],
)
def test_a_new_rule_follows_the_layout(rules: str, expected: str) -> None:
    """A rule is added after the others, in their style."""
    data = check_text(HEAD + rules).source.data()
    data["rules"] = [*(data["rules"] or ()), {"rate": "2/s"}]
    assert rewritten(HEAD + rules, data) == HEAD + expected


@pytest.mark.parametrize(
    ("text", "changes"),
    [
        (BLOCK, {"caller": "", "path": ""}),
        (HEAD + "rules:\n- {rate: &r 1/s}\n- {rate: *r}\n", {"rate": "2/s"}),
        (HEAD + "rules:\n- &r {rate: 1/s}\n- {<<: *r, name: b}\n", {"rate": "2/s"}),
    ],
)
def test_a_lossy_edit_is_refused(text: str, changes: dict[str, str]) -> None:
    """An edit that would drop a comment or change another rule points to the YAML instead."""
    with pytest.raises(InvalidArgumentError, match="edit the YAML"):
        submitted(text, **changes)


@given(st.text() | st.text("aT1.0 -*#:,\"'\n~true"))
def test_any_text_is_read_back(value: str) -> None:
    """A user's input stays one value, also as a name and inside `json`."""
    data = {"a": value, "json": {"b": [value]}, "c": {value[:50]: 1}}
    assert read_yaml(flow(data))[0].data() == data


ENTRIES = """kind: entry
service: gateway
rules:
- {match: {path: /a/*}, forward: orders, auth: keys}  # partners
- {match: {path: /b/*}, forward: orders, auth: {keys: ann, ask: login}}
- {match: {path: /c}, answer: {status: 404}}
"""


@pytest.mark.parametrize(
    ("index", "changes", "auth"),
    [
        (0, {"order": "-1"}, "keys"),
        (0, {"keys": "false"}, None),
        (0, {"keys": "false", "issuer": "https://id.test"}, {"jwt": {"issuer": "https://id.test"}}),
        (1, {"strip": "/b"}, {"keys": "ann", "ask": "login"}),
        (1, {"keys": "false"}, {"ask": "login"}),
        (2, {"keys": "true"}, "keys"),
    ],
)
def test_an_entry_keeps_the_checks_that_its_form_does_not_change(
    index: int, changes: dict[str, str], auth: object
) -> None:
    assert submitted(ENTRIES, index) == ENTRIES
    written = json.loads(check_text(submitted(ENTRIES, index, **changes)).canonical)
    assert written["rules"][index].get("auth") == auth


@given(st.sampled_from([BLOCK, LANE, SWITCH, ENTRIES]), st.data())
def test_any_form_is_applied_or_refused(text: str, data: st.DataObject) -> None:
    """For any input, the result keeps its comments or is a typed error."""
    names = [field.name for field in FORMS[check_text(text).document.kind]]
    typed = st.text('a1=,{}[]": #\n', max_size=8) | st.sampled_from(["", "NaN", "1e5", "null"])
    changes = data.draw(st.dictionaries(st.sampled_from(names), typed, max_size=3))
    with suppress(InvalidArgumentError):
        assert submitted(text, **changes).count("#") >= text.count("#")


@pytest.mark.parametrize(
    ("rule", "expected"),
    [
        ("", [("v1", 75, 3), ("v2", 25, 1)]),
        ("{to: {version: v1}}", [("v1", 100, 3), ("v2", 0, 1)]),
        (
            "{split: [{to: {version: v0}, weight: 1}, {to: {version: v1}, weight: 999}]}",
            [("v0", 1, 0), ("v1", 999, 3), ("v2", 0, 1)],
        ),
        (
            "{split: [{to: {zone: a}, weight: 9}, {to: {zone: b}, weight: 1}]}",
            [("{zone: a}", 90, None), ("{zone: b}", 10, None)],
        ),
    ],
)
def test_sliders_start_at_the_present_shares(rule: str, expected: list[Any]) -> None:
    """Sliders offer the running versions, and sending them makes a route with those weights."""
    checked = check_text(f"kind: route\nservice: a\nrules: [{rule}]\n")
    data, routes = checked.source.data(), checked.document.rules
    sides = canaries.sides_of(routes[0] if rule else None, {"v1": 3, "v2": 1, "": 5})
    assert [side[1:] for side in sides] == expected
    texts = {side.input: str(side.weight) for side in sides}
    data["rules"] = [canaries.with_weights(data["rules"][0] if rule else {}, texts)]
    [route] = check_text(rewritten(checked.text, data)).document.rules
    assert [part.weight for part in route.split] == [entry[1] for entry in expected if entry[1]]


def test_clients_that_do_not_obey_come_first() -> None:
    """A client that lacks a feature in use is listed before one that is only behind."""
    checked = check_text(HEAD + "rules: [{rate: 1/s, shared: true}]")
    version: Any = type("Version", (), {"version": 2})
    stored = StoredDocument(checked.name, version, 0, checked.document)

    def follower(used: int, *features: str) -> RuleFollower:
        client = Subscriber("", "", "", 1, True, None, 0.0, features=features)
        return RuleFollower(client, {"a.limit": used}, "")

    clients = [follower(2, "limit", "shared"), follower(1, "limit", "shared"), follower(2, "limit")]
    found = [row[1:] for row in follower_rows(clients, [stored])]
    assert found == [([], ["shared"]), (["a.limit"], []), ([], [])]


def test_full_width_amounts_are_read_as_amounts() -> None:
    """A Chinese input method types `５％`, while advice keeps its own punctuation."""
    rule = forms.filled(FORMS["alarm"], {}, {"name": "a", "above": "５％", "hint": "先看：日志"})
    assert (rule["when"], rule["hint"]) == ({"above": "5%"}, "先看：日志")


def test_an_entry_has_its_weights_in_one_field() -> None:
    """They are shown as they are typed, and a name without a weight is a slip."""
    fields, typed = FORMS["entry"], "a=90, https://b.test/v1=10"
    rule = forms.filled(fields, {"forward": "a"}, {"forward": typed, "size": "1MB", "on": "true"})
    sides = [{"to": "a", "weight": 90}, {"to": "https://b.test/v1", "weight": 10}]
    assert rule == {"forward": sides, "max-body": "1MB"}
    assert typed in [forms.shown(field, rule) for field in fields]
    with pytest.raises(InvalidArgumentError, match="write name=weight"):
        forms.filled(fields, rule, {"forward": "a=90, b"})


@pytest.mark.parametrize(
    ("route", "rate", "expected"),
    [
        ("GET /stock/{id}", "1", ("/stock/{id}", "1/s")),
        ("GET /stock/<int:id>/<path:rest>", "10.4/s", ("/stock/{id}/{rest:path}", "11/s")),
        ("GET /a/:id, GET /b", "0.5", (["/a/{id}", "/b"], "30/m")),
        ("GET /a:b", "1,200/s", ("/a:b", "1200/s")),
    ],
)
def test_a_form_takes_what_the_console_prints(route: str, rate: str, expected: Any) -> None:
    """A route with its method, and a bare or measured rate, become a valid limit."""
    text = submitted(HEAD + "rules: [{rate: 5/s}]\n", path=route, rate=rate)
    [rule] = written_rules(as_written(check_text(text).canonical))
    assert (rule["match"]["path"], rule["rate"], rule["match"]["method"]) == (*expected, "GET")


def test_a_form_shows_and_keeps_a_path_template() -> None:
    """The canonical form gives such a path another name, which must not reach forms or the YAML."""
    text = HEAD + "rules: [{rate: 5/s, match: {path: '/a/{id}'}}]\n"
    assert submitted(text, rate="7/s") == text.replace("5/s", "7/s")
    assert "/a/" not in submitted(text, path="")


@pytest.mark.parametrize(
    ("changes", "name", "chinese"),
    [
        ({"rate": "lots"}, "rate", "应为速率"),
        ({"rate": "0"}, "rate", "要拒绝所有调用"),
        ({"burst": "x"}, "burst", "的整数"),
        ({"path": "/a, b"}, "path", "路径须以 / 开头"),
        ({"path": "GET /a, POST /b"}, "path", "各建一条规则"),
        ({"method": "?"}, "method", "HTTP 方法"),
        ({"at": "calee"}, "at", "是否想写 'callee'"),
        ({"concurrency": "3"}, "rate", "只能填写一个"),
        ({"rate": ""}, "rate", "请填写 QPS 阈值"),
    ],
)
def test_an_error_has_its_field_and_a_translation(
    changes: dict[str, str], name: str | None, chinese: str
) -> None:
    """An error is traced to the form's field, or to the first of several."""
    with pytest.raises(InvalidArgumentError) as refused:
        check_text(submitted(HEAD + "rules: [{name: a, rate: 5/s}]\n", **changes))  # type: ignore[arg-type]
    field = forms.field_at(FORMS["limit"], refused.value)
    assert (field and field.name) == name
    assert chinese in fault("zh", refused.value)


@pytest.mark.parametrize(
    ("before", "left", "after"),
    [
        (
            "rules:\n# one\n- a: 1  # x\n  b: 2\n# two\n- {a: 2}\n",
            [{"a": 2}],
            "rules:\n# two\n- {a: 2}\n",
        ),
        ("rules:\r\n  - a: 1\r\n  - a: 2\r\n", [{"a": 2}], "rules:\r\n  - a: 2\r\n"),
        ("rules: [{a: 1}, {a: 2}]", [{"a": 2}], "rules: [{a: 2}]"),
        ("rules:\n- {a: 1}  # x", [], "rules: []\n"),
    ],
)
def test_a_deleted_rule_takes_only_its_own_comments(
    before: str, left: list[object], after: str
) -> None:
    assert without_rule(before, 0, {"rules": left}) == after
