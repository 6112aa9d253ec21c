"""The code that all importers share: it reads the fields of another tool's rules, collects the
converted rules, and writes them as YAML.

Invariants: the result passes `rules check`; every foreign field that has a value is converted,
declared meaningless, or named in a note; a rule whose condition cannot be converted is left out,
because without the condition it would match too much.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, NamedTuple

import yaml  # type: ignore[import-untyped]

from ssgovern.capabilities.rules.checking.documents import check_data, check_text
from ssgovern.capabilities.rules.checking.source import read_yaml
from ssgovern.errors import InvalidArgumentError, SsGovernError
from ssgovern.sdk.rules import limits
from ssgovern.sdk.rules.language.matching import is_literal
from ssgovern.sdk.rules.language.values import DataPath, RuleSyntaxError

Plain = dict[str, Any]

# Matches strings and Java-style comments. Sentinel's JSON parser accepts such comments, so its
# users' rule files contain them.
_STRING_OR_COMMENT = re.compile(
    r""""(?:[^"\\\n]|\\.)*+"?|'[^'\n]*+'?|(?<![^\s,\[\]{}"\d])(?://.*|/\*(?s:.*?)(?:\*/|\Z))"""
)


class NotCarriedError(ValueError):
    """Another tool's rule cannot be converted, because we have no equivalent or it is malformed."""


class ForeignFields:
    """A mapping from another tool's rule file, which remembers which of its fields were read.

    Field names are compared ignoring case, `_` and `-`, because exports spell them in several ways.
    """

    def __init__(self, value: object, path: str = "") -> None:
        if value is not None and not isinstance(value, dict):
            raise NotCarriedError(f"{path.rstrip('.') or 'it'} is no mapping")
        self.raw: Plain = value or {}
        self._path = path
        self._names = {_plain(name): name for name in self.raw}
        self._unread = dict.fromkeys(self.raw)
        self._children: list[ForeignFields] = []

    def __bool__(self) -> bool:
        return bool(self.raw)

    def has(self, *names: str) -> bool:
        """Whether any of these fields is present."""
        return any(_plain(name) in self._names for name in names)

    def take(self, name: str) -> Any:
        """Return a field's value, or None."""
        spelled = self._names.get(_plain(name), "")
        self._unread.pop(spelled, None)
        return self.raw.get(spelled)

    def ignore(self, names: str) -> None:
        """Mark fields that have no effect on traffic as read, so that no note reports them.

        `names` holds the field names, separated by spaces.
        """
        for name in names.split():
            self.take(name)

    def ignore_all(self, *names: str) -> None:
        """Mark the named fields (by default, all) as read, including their nested fields."""
        names = names or tuple(self.raw)
        paths = {_plain(f"{self._path}{name}.") for name in names}
        self._children = [fields for fields in self._children if _plain(fields._path) not in paths]  # noqa: SLF001
        for name in names:
            self.take(name)

    def text(self, name: str, default: str = "") -> str:
        """Return a field as text."""
        value = self.take(name)
        if isinstance(value, dict | list):
            raise NotCarriedError(f"{self._path}{name} is no text")
        if isinstance(value, bool):
            return str(value).lower()
        return default if value in (None, "") else str(value)

    def number(self, name: str, default: float = 0) -> float:
        """Return a field as a number."""
        try:
            number = float(self.text(name, str(default)))
        except ValueError:
            number = math.nan
        if not abs(number) < 1e15:
            raise NotCarriedError(f"{self._path}{name} is no number")
        return number

    def quota(self, name: str) -> float:
        """Return a number that must be present, because a default of 0 would reject every call."""
        if not self.text(name):
            raise NotCarriedError(f"{self._path}{name} is missing")
        return self.number(name)

    def flag(self, name: str, *, default: bool = False) -> bool:
        """Return a field as true or false."""
        return self.text(name, str(default)).lower() == "true"

    def word(self, name: str, words: Sequence[str]) -> str:
        """Return the value of an enumeration field, which may hold a name or an index into `words`.

        The default is the first word.
        """
        word = self.text(name, "0").upper()
        return words[int(word)] if word in map(str, range(len(words))) else word

    def child(self, name: str) -> ForeignFields:
        """Return a nested mapping, which is empty if it is absent."""
        return self._adopt(self.take(name), name)

    def children(self, name: str) -> list[ForeignFields]:
        """Return a list of nested mappings."""
        return [self._adopt(element, name) for element in as_list(self.take(name))]

    def named(self, name: str) -> dict[str, ForeignFields]:
        """Return nested mappings by their user-chosen names."""
        found = ForeignFields(self.take(name), name).raw
        return {key: self._adopt(element, f"{name}.{key}") for key, element in found.items()}

    def unread(self) -> Iterator[str]:
        """Yield the paths of the fields that have a value and were not read."""
        yield from (f"{self._path}{name}" for name in self._unread if self.raw[name])
        for child in self._children:
            yield from child.unread()

    def _adopt(self, value: object, name: str) -> ForeignFields:
        self._children.append(ForeignFields(value, f"{self._path}{name}."))
        return self._children[-1]


class Converted(NamedTuple):
    """The result of an import."""

    text: str
    rules: int
    notes: tuple[str, ...]


class Conversion:
    """Collects converted rules, and notes on the fields that could not be converted."""

    def __init__(self, service: str, namespace: str = "") -> None:
        self.service = service
        """The service that an imported rule applies to if the rule does not name one."""
        self.namespace = namespace
        """The other tool's namespace whose rules are wanted; empty for all."""
        self.notes: dict[str, None] = {}
        self.documents: dict[tuple[str, str], Plain] = {}
        self._checked: dict[tuple[str, str], tuple[list[Any], int]] = {}
        """For each document, its rules as they are read back from YAML, and its size in bytes."""
        self._origin = ""

    @contextmanager
    def converting(self, origin: str, fields: ForeignFields | None = None) -> Iterator[None]:
        """Wrap the conversion of one foreign rule.

        Notes made inside the `with` block are attributed to `origin`. Fields that the block did not
        read are reported at the end.
        """
        outer, self._origin = self._origin, origin
        try:
            yield
            if fields is not None and (unread := list(dict.fromkeys(fields.unread()))):
                self.note(f"not carried over: {', '.join(unread)}")
        except NotCarriedError as error:
            self.note(f"left out: {error}")
        finally:
            self._origin = outer

    @contextmanager
    def converting_part(self, number: int, fields: ForeignFields) -> Iterator[None]:
        """Wrap the conversion of a part of a rule, so that a failure omits only that part."""
        try:
            yield
        except NotCarriedError as error:
            self.note(f"left out its part {number}: {error}")
            fields.ignore_all()

    def note(self, sentence: str) -> None:
        """Record that something was dropped or will behave differently."""
        self.notes[f"{self._origin}: {sentence}"] = None

    def remark(self, sentence: str) -> None:
        """Record a difference that concerns many rules, once."""
        self.notes[sentence] = None

    def add(self, service: str, kind: str, rule: Plain, more: Plain | None = None) -> str:
        """Append a rule to a service's document, whose other fields are `more`.

        If the rule is not valid in our rule language, note the reason instead, and return it.
        """
        head = {"kind": kind, "service": service, **(more or {})}
        key = service, kind + head.get("part", "")
        rules = self.documents.get(key, {}).get("rules", [])
        rule, names = _without_empty(rule), {converted.get("name") for converted in rules}
        if name := rule.get("name"):
            spellings = (name[:190], *(f"{name[:190]} {n}" for n in range(2, len(rules) + 3)))
            rule["name"] = next(spelling for spelling in spellings if spelling not in names)
        earlier, size = self._checked.get(key) or ([], len(_yaml_of(head | {"rules": []}).encode()))
        with self._checking(kind) as reasons:
            # Convert only the new rule to YAML and back. Converting the whole document again for
            # every added rule would take minutes.
            alone = check_text(_yaml_of(head | {"rules": [rule]}))
            data = alone.source.data()
            data["rules"] = [*earlier, *data["rules"]]
            check_data(data)
            size += len(alone.text.partition("\nrules:\n")[2].encode())
            if size > limits.RULE_DOCUMENT_BYTES_MAX:
                raise RuleSyntaxError("the service's document is full")
            self._checked[key] = data["rules"], size
            self.documents[key] = head | {"rules": [*rules, rule]}
        return "".join(reasons)

    def add_lane(self, lane: Plain) -> None:
        """Add a lane."""
        if (lane["name"], "lane") in self.documents:
            raise NotCarriedError(f"there is another lane {lane['name']}")
        document = {"kind": "lane", **_without_empty(lane)}
        with self._checking("lane"):
            check_text(_yaml_of(document))
            self.documents[lane["name"], "lane"] = document

    @contextmanager
    def _checking(self, kind: str) -> Iterator[list[str]]:
        reasons: list[str] = []
        try:
            yield reasons
        except (SsGovernError, RuleSyntaxError) as error:
            message = error.message if isinstance(error, SsGovernError) else str(error)
            reason = re.sub(r"^(line \d+, column \d+: )?(rules(\[\d+\])?[.:] ?)?", "", message)
            self.note(f"left out its {kind} rule: {reason}")
            reasons.append(reason)


def convert(
    carry_over: Callable[[list[Any], Conversion], None],
    files: Mapping[str, str],
    service: str,
    namespace: str = "",
    values_in: Callable[[str, str], list[Any]] | None = None,
) -> Converted:
    """Run an importer over the texts of files. Raises InvalidArgumentError if one is unreadable."""
    conversion = Conversion(service, namespace)
    read = values_in or _values_in
    values = [value for file, text in files.items() for value in read(file, text)]
    with conversion.converting("the input"):
        carry_over(values, conversion)
    documents = conversion.documents.values()
    if not (documents or conversion.notes):
        raise InvalidArgumentError("it contains no rules of that tool", field="FILE")
    printable = ("".join(c if c.isprintable() else " " for c in note) for note in conversion.notes)
    text = "".join(f"# {line}\n" for line in printable) + "---\n".join(map(_yaml_of, documents))
    count = sum(len(document.get("rules", [document])) for document in documents)
    return Converted(text, count, tuple(conversion.notes))


def _values_in(file: str, text: str) -> list[Any]:
    try:
        if text.lstrip().startswith(("[", "{", "//", "/*")):
            try:
                return [json.loads(text)]
            except json.JSONDecodeError:
                # Fall back to the YAML parser, which accepts JSON with trailing commas and reports
                # the position of an error.
                text = _STRING_OR_COMMENT.sub(_blank_comment, text).replace("\t", " ")
        return [node.data() for node in read_yaml(text, size_max=limits.RULE_FILE_BYTES_MAX)]
    except (SsGovernError, RecursionError, ValueError) as error:
        raise InvalidArgumentError(f"{file}: {error}", field="FILE") from None


def _blank_comment(found: re.Match[str]) -> str:
    """Replace a comment by spaces, so that errors still name the right line and column."""
    return re.sub(".", " ", found[0]) if found[0][0] == "/" else found[0]


class _RuleDumper(yaml.SafeDumper):  # type: ignore[misc]
    """A YAML writer that uses no aliases, and leaves the key `on` unquoted, as a person would."""

    def ignore_aliases(self, data: Any) -> bool:
        return True

    def represent_str(self, data: str) -> yaml.ScalarNode:
        node = super().represent_str(data)
        node.tag = "tag:yaml.org,2002:bool" if data == "on" else node.tag
        return node


_RuleDumper.add_representer(str, _RuleDumper.represent_str)


def _yaml_of(document: Plain) -> str:
    head = {name: value for name, value in document.items() if not isinstance(value, list | dict)}
    rest = {name: value for name, value in document.items() if name not in head}
    return "".join(
        yaml.dump(
            part, Dumper=_RuleDumper, sort_keys=False, allow_unicode=True, default_flow_style=flow
        )
        for part, flow in ((head, False), (rest, None))
        if part
    )


def _without_empty(rule: Plain) -> Plain:
    return {name: value for name, value in rule.items() if value not in (None, "", {}, [])}


def _plain(name: str) -> str:
    return re.sub("[_-]", "", name).lower()


def as_list(value: object) -> list[Any]:
    """Convert a missing value, a single value or a list into a list."""
    return value if isinstance(value, list) else [] if value is None else [value]


def exactly(text: str) -> str:
    """Return the pattern that fits only this text."""
    return text if is_literal(text) and "*" not in text else f"~{re.escape(text)}"


def starting_with(text: str) -> str:
    """Return the pattern that fits any value that starts with this text."""
    return f"{text}*" if exactly(text) == text else f"~{re.escape(text)}.*"


def put_condition(match: Plain, path: DataPath, patterns: object) -> None:
    """Add a condition, such as `("headers", "x-user")`, to a match."""
    for step in path[:-1]:
        match = match.setdefault(str(step), {})
    if match.setdefault(str(path[-1]), patterns) != patterns:
        raise NotCarriedError(f"it has two conditions on {path[-1]}")


def any_of(matches: Sequence[Plain]) -> Plain:
    """Return a match that holds if any of `matches` does; for an empty list, it always holds."""
    if not (matches and all(matches)):
        return {}
    return matches[0] if len(matches) == 1 else {"any": list(matches)}


def seconds(amount_s: float) -> str:
    """Format a duration."""
    return f"{amount_s:.0f}s" if amount_s == int(amount_s) else f"{_number(amount_s * 1000)}ms"


def percent(amount: float) -> str:
    """Format a percentage."""
    return f"{_number(amount)}%"


def calls_per(count: float, period_s: float = 1) -> str:
    """Format a rate, such as `5/s`. A fractional count is scaled up together with the period, so
    that 0.5 calls per second become `5/10s`.
    """
    scale = next((factor for factor in (1, 10, 100) if not round(count * factor, 6) % 1), 1000)
    period = seconds(float(period_s * scale))
    return f"{round(count * scale)}/{'s' if period == '1s' else period}"


def _number(amount: float) -> str:
    return f"{amount:.4f}".rstrip("0").rstrip(".")
