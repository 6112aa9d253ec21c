"""Every text of the package is a `Text`, and is complete in both languages."""

from __future__ import annotations

import ast
import pickle
import re
from collections.abc import Callable, Iterator
from functools import cache
from importlib import import_module
from itertools import product
from pathlib import Path
from string import Formatter

import jinja2
import pytest
from jinja2 import nodes

import ssgovern
from ssgovern.bilingual import Catalog
from ssgovern.errors import InvalidArgumentError
from ssgovern.input_problems import InputProblem
from ssgovern.server.api.http.console.error_texts import fault
from ssgovern.server.api.http.console.texts import TEXTS
from ssgovern.wire.codec import error_from_message, error_to_wire

PACKAGE = Path(ssgovern.__file__).parent
HAN = re.compile("[一-鿿]")
CHINESE = re.compile("[一-鿿、。（），：；？“”]")

WITHOUT_CHINESE = {
    *("API", "Alertmanager", "Cookies", "Python", "Rate", "SDK", "Sentinel", "Slack", "Span"),
    *("Spans", "Webhook", "p95", "p99 ≥ {time}", "saga", "spans", "$0 of $1", "the {0} {1}"),
    *("more than {} of calls fail", "send {}", "中文", "用中文显示"),
}
"""The English halves of names, of words that Chinese omits, and of the link between languages."""
SAME_VALUE = {"nodes": "ids", "shards": "n", "english": "chinese"}
"""The placeholders that hold an English phrase, and those that hold the same value for Chinese."""
OTHER_PLACEHOLDERS = (
    *("accept {}", "more than {} of calls", "retry {} on", "rule {} can never match"),
    *("this node has no key", "{field} {!r}: spaces", "{wanted} need as", "{wanted} are required"),
    *("not founded yet", "start {noun}", "{needed} of the", "start {names} again"),
    *("start {nodes} ({name}) again", "{nodes} ({name}) is a candidate"),
)
"""How the English halves begin whose Chinese uses other values."""
NO_TEXTS = ("IN_CHINESE", "_BORDER", "_BUSY_WORDS", "_SPELLINGS")
"""The constants with Chinese that an error's code selects, or that recognizes input."""

Faults = Iterator[tuple[int, str]]


@cache
def sources(suffix: str) -> dict[Path, str]:
    return {path: path.read_text("utf-8") for path in sorted(PACKAGE.rglob(f"*{suffix}"))}


def is_text(node: ast.AST) -> bool:
    return isinstance(node, ast.Call) and ast.unparse(node.func).rpartition(".")[2] == "Text"


def strings(node: ast.AST) -> Iterator[ast.Constant]:
    return (
        child
        for child in ast.walk(node)
        if isinstance(child, ast.Constant) and isinstance(child.value, str)
    )


def spelled(node: ast.expr, gap: str = "{}") -> str | None:
    """Return a literal's value, with `gap` for each value of an f-string."""
    if isinstance(node, ast.JoinedStr):
        return "".join(spelled(value) or gap for value in node.values)
    return node.value if isinstance(node, ast.Constant) and isinstance(node.value, str) else None


def placeholders(node: ast.expr) -> set[str]:
    """Return the fields of a template, or the variables of an f-string."""
    if not isinstance(node, ast.Constant):
        called = {child.func for child in ast.walk(node) if isinstance(child, ast.Call)}
        return {
            child.id
            for child in ast.walk(node)
            if isinstance(child, ast.Name) and child not in called
        }
    names = [name for _, name, _, _ in Formatter().parse(str(node.value)) if name is not None]
    return {*filter(None, names), *map(str, range(names.count("")))}


def incomplete_texts(tree: ast.AST) -> Faults:
    for node in filter(is_text, ast.walk(tree)):
        assert isinstance(node, ast.Call)
        halves = [*node.args, *(keyword.value for keyword in node.keywords)]
        if len(halves) != 2 or (english := spelled(halves[0])) is None:
            continue
        chinese = "".join(str(string.value) for string in strings(halves[1]))
        if english not in WITHOUT_CHINESE:
            has_words = re.search("[A-Za-z]", re.sub(r"\{.*?\}", "", english))
            if (has_words and not CHINESE.search(chinese)) or bool(english) != bool(chinese):
                yield node.lineno, f"no Chinese for {english!r}"
            if HAN.search(english):
                yield node.lineno, f"Chinese in the English half {english!r}"
        in_english, in_chinese = (
            {SAME_VALUE.get(placeholder, placeholder) for placeholder in placeholders(h)}
            for h in halves
        )
        if in_english != in_chinese and not english.startswith(OTHER_PLACEHOLDERS):
            yield node.lineno, f"the placeholders differ in {english!r}"


def texts_in_other_forms(tree: ast.AST) -> Faults:
    allowed: set[ast.AST] = set()
    for node in ast.walk(tree):
        match node:
            case ast.Assign(targets=[ast.Name(name)]) | ast.AnnAssign(target=ast.Name(name)) if (
                name in NO_TEXTS
            ):
                allowed.update(strings(node))
            case ast.Call() if is_text(node):
                allowed.update(strings(node))
            case ast.Expr(ast.Constant() as docstring):
                allowed.add(docstring)
            case ast.Dict(values=values) if any(map(is_text, values)):
                for value in values:
                    if isinstance(value, ast.Tuple) and all(map(spelled, value.elts)):
                        yield value.lineno, "a plain pair: write Text(english, chinese)"
            case ast.arg("language", ast.Name("int" | "bool" | "str")) | ast.arg("is_chinese"):
                yield node.lineno, "a language that is not a Language"
            case ast.Subscript(slice=index) if re.search(
                r"^language$|\blanguage [!=]= ", ast.unparse(index)
            ):
                yield node.lineno, "a half chosen by an index: write text.of(language)"
    for string in strings(tree):
        # The pages before a login show both languages at once, as "English / Chinese".
        if string not in allowed and HAN.search(re.sub(" / [一-鿿]+", "", str(string.value))):
            yield string.lineno, f"Chinese outside a Text: {string.value!r:.60}"


def is_known(key: str) -> bool:
    """Whether a table has the key, in which `*` stands for a part that is computed."""
    return key in TEXTS or (
        "*" in key and any(map(re.compile(key.replace("*", ".*")).fullmatch, TEXTS))
    )


def unknown_keys(tree: ast.AST) -> Faults:
    for node in ast.walk(tree):
        if isinstance(node, ast.Call) and ast.unparse(node.func).rpartition(".")[2] == "say":
            for given in node.args:
                choices = (given.body, given.orelse) if isinstance(given, ast.IfExp) else (given,)
                for key in filter(None, (spelled(choice, "*") for choice in choices)):
                    if not is_known(key):
                        yield node.lineno, f"no table has the key {key!r}"


def unknown_keys_of_template(source: str) -> Faults:
    tree = jinja2.Environment().parse(source)
    prefixes = {
        assignment.target.name: assignment.node.value
        for assignment in tree.find_all(nodes.Assign)
        if isinstance(assignment.target, nodes.Name)
        and isinstance(assignment.node, nodes.Const)
        and str(assignment.node.value).endswith("_")
    }

    def keys(node: nodes.Node | None) -> list[str]:
        match node:
            case nodes.Const():
                return [str(node.value)]
            case nodes.CondExpr():
                return keys(node.expr1) + keys(node.expr2)
            case nodes.Concat():
                return ["".join(parts) for parts in product(*map(keys, node.nodes))]
            case nodes.Name():
                return [prefixes.get(node.name, "*")]
            case _:
                return ["*"]

    for call in tree.find_all(nodes.Call):
        if isinstance(call.node, nodes.Name) and call.node.name == "t":
            for key in keys(call.args[0]):
                if not is_known(key):
                    yield call.lineno, f"no table has the key {key!r}"


def faults_of_module(source: str) -> Faults:
    # Most modules have no texts, and parsing all of them would take several seconds.
    if HAN.search(source) or re.search(r"\bText\(|\bsay\(|\blanguage\b[^.]|is_chinese", source):
        tree = ast.parse(source)
        for check in (incomplete_texts, texts_in_other_forms, unknown_keys):
            yield from check(tree)


CHECKS: dict[str, Callable[[str], Faults]] = {
    ".py": faults_of_module,
    ".html": unknown_keys_of_template,
}


@pytest.mark.parametrize("suffix", CHECKS)
def test_no_translation_is_missing(suffix: str) -> None:
    """Each text is a `Text` with two matching halves, and each key that is used has a text."""
    assert sources(suffix)
    faults = [
        f"{path.relative_to(PACKAGE)}:{line}: {problem}"
        for path, source in sources(suffix).items()
        for line, problem in CHECKS[suffix](source)
    ]
    assert not faults, "\n".join(faults)


@pytest.mark.parametrize(
    ("suffix", "source", "problem"),
    [
        (".py", 'Text("Save", "")', "no Chinese"),
        (".py", 'Text("Save", "Save")', "no Chinese"),
        (".py", 'Text("保存", "保存")', "English half"),
        (".py", 'Text("Save {name}", "保存 {id}")', "placeholders"),
        (".py", 'Text("{} of {}", "{} 个")', "placeholders"),
        (".py", 'Text(f"Save {name}", "保存")', "placeholders"),
        (".py", '{"a": Text("Save", "保存"), "b": ("Open", "Open")}', "plain pair"),
        (".py", 'SAVE = ("Save", "保存")', "outside a Text"),
        (".py", 'w("Save", "保存")', "outside a Text"),
        (".py", '{r"expected (.*)": "应为{0}"}', "outside a Text"),
        (".py", "def title(language: int): ...", "not a Language"),
        (".py", "SAVE[language]", "index"),
        (".py", 'renderer.say("overview" if a else "no_such_key")', "no table"),
        (".py", 'say(language, f"no_such_{kind}")', "no table"),
        (".html", "{{ t('no_such_key') }}", "no table"),
        (".html", "{% set w = 'role_is_' %}{{ t(w ~ 'nobody') }}", "no table"),
    ],
)
def test_each_kind_of_fault_is_found(suffix: str, source: str, problem: str) -> None:
    """The checks report a planted fault."""
    [(_, reported)] = CHECKS[suffix](source)
    assert problem in reported


def catalog_members() -> list[Catalog]:
    for path, source in sources(".py").items():
        if "(Catalog):" in source:
            import_module(".".join(path.relative_to(PACKAGE.parent).with_suffix("").parts))
    return [member for catalog in Catalog.__subclasses__() for member in catalog]


def test_each_sentence_of_a_catalog_is_translated_by_its_own_member() -> None:
    """No earlier member recognizes the sentence of a later one."""
    for member in catalog_members():
        template = re.sub(r"\{!r.*?\}", "{}", member.value.en)
        texts, words = "ABCD", {name or "": "w" for _, name, _, _ in Formatter().parse(template)}
        chinese = type(member).translate(template.format(*texts, **words), "zh")
        assert chinese == member.value.zh.format(*texts, **words), member


def test_each_sentence_of_a_catalog_is_written_through_its_member() -> None:
    """A member that nothing uses means that its sentence is worded elsewhere, without Chinese."""
    everything = "".join(sources(".py").values())
    unused = {str(member) for member in catalog_members() if str(member) not in everything}
    # These two only put a rule's id before a sentence that is written from the same `Text`.
    assert unused == {"AlarmSentence.CANNOT_TURN_ON", "AlarmSentence.CANNOT_TURN_OFF"}


def test_an_error_of_input_is_translated_after_it_has_left_its_process() -> None:
    """The message alone is enough, so the wire and the helper process need to carry no more."""
    problem = InputProblem.EXPECTED(InputProblem.A_POSITIVE_DURATION(), "'0s'")
    error = InvalidArgumentError(InputProblem.AT(problem, line=3, column=7))
    for copy in (pickle.loads(pickle.dumps(error)), error_from_message(error_to_wire(error))):
        assert fault("zh", copy) == "第 3 行第 7 列：应为大于零的时长，实际为 '0s'"
