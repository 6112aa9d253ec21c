"""Rule documents as people write, edit and import them."""

from __future__ import annotations

import json
import re
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from random import Random

import pytest

from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.capabilities.rules.checking.switch_edits import with_switch
from ssgovern.capabilities.rules.commands.files import read_documents
from ssgovern.capabilities.rules.importers import istio, sentinel
from ssgovern.capabilities.rules.importers.conversion import convert
from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.rules import limits
from ssgovern.sdk.rules.language.parsing import read_canonical

EXPORTS = Path(__file__).parent / "exports"
DOCS = Path(__file__).parents[4] / "docs"
TOOLS = {"sentinel": "sentinel.json", "polaris": "polaris.json", "istio": "istio.yaml"}
ROUTE = "kind: route\nservice: orders\nrules:\n"
SWITCH = "kind: switch  # why\nservice: orders\nrules:\n"
BOMB = "a: &a [x, x]\n" + "".join(
    f"{new}: &{new} [{f'*{old}, ' * 9}]\n" for old, new in zip("abcdefg", "bcdefgh", strict=True)
)


@pytest.mark.parametrize(
    ("text", "said"),
    [
        (ROUTE + "- mach: {}", r"line 4, column 3: .*did you mean 'match'\?"),
        (ROUTE + "- fault: {delay: 1:30}", "line 4, column 18: .*found '1:30'"),
        (ROUTE + "- {to: {a: 1}, to: {a: 2}}", "given twice"),
        (ROUTE + "- match: {path: *}", "in quotes"),
        (ROUTE + "- match: {caller: !web }", "in quotes"),
        (ROUTE + "- match: {path: orders}", "starts with '/'"),
        (ROUTE + "- match: {path: '~(a+)+b'}", "too long"),
        (ROUTE + "- match: {headers: {name: '~(?=a)a'}}", "RE2"),
        (ROUTE + "- match: {caller: [a, '!a*']}", "contradicts itself"),
        (ROUTE + "- {name: a, match: {path: /a/*}}\n- match: {path: /a/b}", "line 5.*rule 'a' of"),
        (ROUTE + "- {}\n---\n" + ROUTE, "one document"),
        (BOMB, "alias"),
        ("[" * 500, "nested"),
        ("&a [*a]", "no anchor"),
    ],
    ids=range(14),
)
def test_faults_are_named_with_their_place(text: str, said: str) -> None:
    """A faulty document is rejected with a message that says what to change."""
    with pytest.raises(InvalidArgumentError, match=said):
        check_text(text)


def test_deeply_nested_matches_are_compared_in_bounded_work() -> None:
    """A short document is checked on a node's event loop, so its depth must not multiply work."""
    depth = limits.RULE_DEPTH_MAX - 5

    def rule(caller: str) -> str:
        return f"- match: {'{any: ' * depth}{{caller: {caller}}}{'}' * depth}\n"

    assert len(check_text(ROUTE + rule("a") + rule("b")).document.rules) == 2
    with pytest.raises(InvalidArgumentError, match="can never match"):
        check_text(ROUTE + rule("a*") + rule("ab"))


def test_values_keep_their_spelling_for_clients() -> None:
    """YAML's conversions change nothing, and a client skips only the rule that it does not know."""
    checked = check_text(ROUTE + "- {on: off, to: {v: [1.10, no, 010]}}\n- {until: 2027-01-15}")
    first, second = checked.document.rules
    assert (first.on, first.to) == (False, (("v", ("1.10", "no", "010")),))  # type: ignore[attr-defined]
    assert second.until_s == 1_800_057_600
    assert read_canonical(checked.canonical) == (checked.document, ())
    newer = json.loads(checked.canonical)
    newer["rules"][0]["match"] = {"country": "fr"}
    document, [reason] = read_canonical(json.dumps(newer).encode())
    assert document is not None
    assert (document.rules, "country" in reason) == ((second,), True)


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("- name: 名  # c\n  on: no # d\n", "- name: 名  # c\n  on: true # d\n"),
        ("- name: a  # c\n- name: b", "- name: a  # c\n  on: true\n- name: b"),
        ("- {name: a}\n", "- {name: a, on: true}\n"),
        ("- name: a\r\n", "- name: a\r\n  on: true\r\n"),
        ("- {<<: &b {on: no}, name: a}\n- {<<: *b, name: b}", "a, on: true}\n- {<<: *b, name: b}"),
    ],
)
def test_setting_a_switch_keeps_the_text(before: str, after: str) -> None:
    """Only the one value changes, in every style of YAML."""
    text = with_switch(SWITCH + before, 1, True).text
    assert text.startswith(SWITCH)
    assert text.endswith(after)


@pytest.mark.parametrize("page", ["en/guides/traffic/rules.md", "zh/guides/traffic/rules.md"])
@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_the_documented_examples_are_valid(page: str, encoding: str, tmp_path: Path) -> None:
    """Every kind is documented by a valid example, however Windows saves the file."""
    blocks = re.findall(r"```yaml\n(.*?)```", (DOCS / page).read_text(), re.DOTALL)
    kinds = set()
    for block in blocks:
        (tmp_path / "A.YML").write_text(f"# one\n---\n{block}---\n", encoding, newline="\r\n")
        kinds |= {name.kind for name in read_documents([str(tmp_path)])}
    assert len(kinds) == 7


@pytest.mark.parametrize("tool", TOOLS)
def test_exports_are_converted(tool: str) -> None:
    """Each tool's export gives the reviewed rules and notes, which are valid."""
    carry_over = import_module(f"ssgovern.capabilities.rules.importers.{tool}").carry_over
    found = convert(carry_over, {"file": (EXPORTS / TOOLS[tool]).read_text()}, "orders")
    expected = EXPORTS / f"{tool}.expected.yaml"
    assert found.text == expected.read_text()
    assert read_documents([str(expected)])


@pytest.mark.parametrize(
    "file", ["sentinel-actuator.json", "polaris-clients.json", "istio-flagger.yaml"]
)
def test_the_shapes_of_other_programs_are_converted(file: str) -> None:
    """Spring's actuator, Polaris' console and clients, and Flagger write shapes of their own."""
    tool = file.partition("-")[0]
    carry_over = import_module(f"ssgovern.capabilities.rules.importers.{tool}").carry_over
    found = convert(carry_over, {"file": (EXPORTS / file).read_text()}, "")
    assert found.text == (EXPORTS / file).with_suffix(".expected.yaml").read_text()


def test_comments_in_json_change_no_import() -> None:
    """Java's comments are skipped, and slashes within a string are kept."""
    plain = '[{"resource": "GET:http://orders/a/*", "count": 5, "grade": 1}]'
    commented = """// flow rules
    [{"resource": "GET:http://orders/a/*", // 资源名: it's a "path"
      "count": 5, /* per
      second */ "grade": 1// QPS
    }]"""
    first, second = (
        convert(sentinel.carry_over, {"f": text}, "web") for text in (plain, commented)
    )
    assert (first, first.rules) == (second, 1)


def test_an_import_beyond_a_documents_limits_names_the_rest() -> None:
    """The rules that fit make a valid document, and each other rule gets a note."""
    numbers = range(limits.RULE_REGEXES_MAX + 2)
    rules = [{"resource": f"/{n}/*.png", "count": 5} for n in numbers]
    found = convert(sentinel.carry_over, {"file": json.dumps(rules)}, "orders")
    assert len(check_text(found.text).document.rules) == limits.RULE_REGEXES_MAX
    assert ["regular expressions" in note for note in found.notes[2:]] == [True, True]


def test_istios_rule_for_an_internet_host_is_left_out() -> None:
    """A rule for `payments.example` does not become one for the service `payments`."""
    resource = (
        "{apiVersion: networking.istio.io/v1, kind: VirtualService, spec: {hosts: [HOST], "
        "http: [{timeout: 3s, route: [{destination: {host: HOST}}]}]}}"
    )
    found = convert(istio.carry_over, {"file": resource.replace("HOST", "payments.example")}, "")
    assert (found.rules, "no service" in found.notes[0]) == (0, True)


@pytest.mark.parametrize("tool", TOOLS)
def test_damaged_input_gives_a_message(tool: str) -> None:
    """An export or a document with any value replaced gives a result or a plain error."""
    rng = Random(0)
    carry_over = import_module(f"ssgovern.capabilities.rules.importers.{tool}").carry_over
    export = (EXPORTS / TOOLS[tool]).read_text()
    document = (EXPORTS / f"{tool}.expected.yaml").read_text().split("---")[1]

    def damaged(text: str) -> str:
        values = list(re.finditer(r'(?<=:) ?("[^"]*"|[\w.%/]+|\{[^{}]*\}|\[[^\[\]]*\])', text))
        at = rng.choice(values)
        odd = rng.choice(
            ("null", "[]", "[1]", "{}", '{"a": 1}', "-1", "1e999", '"*"', "true", '""')
        )
        return f"{text[: at.start()]} {odd}{text[at.end() :]}"

    for _ in range(8):
        with suppress(InvalidArgumentError):
            found = convert(carry_over, {"file": damaged(damaged(damaged(export)))}, "orders")
            assert found.rules or found.notes
    for _ in range(30):
        with suppress(InvalidArgumentError):
            checked = check_text(damaged(document))
            assert read_canonical(checked.canonical) == (checked.document, ())


@pytest.mark.parametrize("rate", ["5/min", "5 / Minute", "5/60 seconds"])
def test_units_of_time_may_be_spelled_out(rate: str) -> None:
    """A longer name of a unit means the same as its letter."""
    limit = "kind: limit\nservice: orders\nrules:\n- rate: "
    assert check_text(limit + rate).document == check_text(limit + "5/m").document
