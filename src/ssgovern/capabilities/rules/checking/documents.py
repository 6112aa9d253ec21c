"""Checks the text of a rule document completely, and compiles it for clients. Pure.

Rule documents are stored as configuration items. The configuration capability uses `FORMAT` to
check and compile every new version of such an item.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import Any, NamedTuple

from ssgovern.bilingual import Language, Text
from ssgovern.capabilities.configuration.validating.formats import ItemFormat, RelatedVersions
from ssgovern.capabilities.rules.checking.demands import demands_of
from ssgovern.capabilities.rules.checking.entries import check_entry
from ssgovern.capabilities.rules.checking.expressions import why_unfit
from ssgovern.capabilities.rules.checking.harm import finder_for, holds_keys
from ssgovern.capabilities.rules.checking.overlap import KEEPING_OUT, hidden_rules, is_impossible
from ssgovern.capabilities.rules.checking.source import SourceNode, fault_at, read_yaml
from ssgovern.capabilities.rules.sentences import sentence
from ssgovern.errors import InvalidArgumentError, LimitExceededError
from ssgovern.input_problems import InputProblem
from ssgovern.model import Demand, ServiceKey
from ssgovern.sdk.configuration import limits as config_limits
from ssgovern.sdk.rules import limits
from ssgovern.sdk.rules.language.items import DocumentName, item_group
from ssgovern.sdk.rules.language.model import (
    KINDS,
    EntryRule,
    LaneRule,
    Rule,
    RuleDocument,
)
from ssgovern.sdk.rules.language.parsing import (
    canonical_form,
    parse_document,
    read_canonical,
)
from ssgovern.sdk.rules.language.values import DataPath, RuleSyntaxError
from ssgovern.text import looks_like

_FREE_TEXT = (
    *("answer", "name", "note", "hint", "fallback", "tell", "auto", "service"),
    *("forward", "auth", "headers", "cors"),
)
"""Fields of a document or rule whose values are never patterns."""


class CheckedDocument(NamedTuple):
    """A valid document as text, as parsed rules and in its compiled form."""

    text: str
    source: SourceNode
    document: RuleDocument
    canonical: bytes

    @property
    def name(self) -> DocumentName:
        """The document's identity."""
        return DocumentName.of(self.document)


def check_text(text: str, first_line: int = 1) -> CheckedDocument:
    """Check one document by itself. Raises InvalidArgumentError with the line and column."""
    most = limits.RULE_DOCUMENT_BYTES_MAX
    if len(text) > most or len(text.encode(errors="replace")) > most:
        raise LimitExceededError(
            f"a document has at most {most} bytes: divide it with 'part'",
            field="content",
            limit=most,
        )
    found = read_yaml(text, first_line)
    if not found:
        raise InvalidArgumentError("the text contains no rule document", field="content")
    if len(found) > 1:
        raise fault_at(
            found[1].start, "an item holds one document: `ss-govern rules apply` publishes several"
        )
    [source] = found
    data = source.data()
    try:
        document = parse_document(data)
        _check_rules(document, data)
    except RuleSyntaxError as fault:
        spot, path = source.find(fault.path, name=fault.is_name).start, fault.path
        raise fault_at(spot, str(fault), path=".".join(map(str, path))[:200]) from None
    checked = CheckedDocument(text, source, document, canonical_form(data))
    check_beside(checked, ())
    return checked


def check_data(data: Any) -> None:
    """Check a document that is already plain data, which saves parsing YAML.

    Raises RuleSyntaxError.
    """
    document = parse_document(data)
    _check_rules(document, data)
    for rule, before in hidden_rules([document]):
        raise RuleSyntaxError(_why_hidden(rule, before))


def check_beside(checked: CheckedDocument, others: Iterable[RuleDocument]) -> None:
    """Raise if an earlier rule keeps a later rule from ever matching.

    The rules of `checked` are compared with each other, and with the rules of those documents in
    `others` that have the same service and kind.
    """
    own = checked.document
    parts = [
        document
        for document in others
        if (document.service, document.kind) == (own.service, own.kind)
        and document.part != own.part
    ]
    for rule, before in hidden_rules([own, *parts]):
        if own.title in (rule.document, before.document) and rule.name != KEEPING_OUT:
            blamed = rule if rule.document == own.title else before
            spot = checked.source.find(("rules", blamed.position - 1)).start
            raise fault_at(spot, _why_hidden(rule, before))


def _why_hidden(rule: Rule, before: Rule) -> str:
    hidden = f"{_name_of(rule)} of {rule.document}"
    return InputProblem.HIDDEN_RULE(hidden, _name_of(before), before.document)


def _name_of(rule: Rule) -> str:
    return repr(rule.name) if rule.name else str(rule.position)


def rule_label(rule: Rule) -> str:
    """Name a rule in a sentence."""
    return f"rule {_name_of(rule)} of {rule.document}"


def _check_rules(document: RuleDocument, data: Any) -> None:
    if len(document.rules) > limits.RULES_PER_DOCUMENT_MAX:
        raise RuleSyntaxError(
            f"at most {limits.RULES_PER_DOCUMENT_MAX} rules are allowed", "rules", is_name=True
        )
    expressions = list(_expressions(data, ()))
    if len({regex for _, regex in expressions}) > limits.RULE_REGEXES_MAX:
        raise RuleSyntaxError(f"at most {limits.RULE_REGEXES_MAX} regular expressions are allowed")
    for path, expression in expressions:
        if why := why_unfit(expression):
            raise RuleSyntaxError(f"~{expression:.80} is not allowed: {why}", *path)
    for rule in document.rules:
        if isinstance(rule, EntryRule):
            check_entry(rule)
        matches = {("rules", rule.position - 1): rule.match}
        if isinstance(rule, LaneRule):
            matches = {
                ("enter", index): entrance.match for index, entrance in enumerate(rule.enter)
            }
        for path, match in matches.items():
            if is_impossible(match):
                raise RuleSyntaxError("it can never match: it contradicts itself", *path, "match")


def _expressions(data: Any, path: DataPath) -> Iterator[tuple[DataPath, str]]:
    """Yield each regular expression (a pattern with `~`) in a valid document, with its path."""
    if isinstance(data, str) and data.removeprefix("!")[:1] == "~":
        yield path, data.removeprefix("!")[1:]
    elif isinstance(data, list):
        for index, element in enumerate(data):
            yield from _expressions(element, (*path, index))
    elif isinstance(data, dict):
        is_rule = not path or (path[0] == "rules" and path[2:] in ((), ("fault",)))
        for name, element in data.items():
            if not (is_rule and name in _FREE_TEXT):
                yield from _expressions(element, (*path, name))


# --- the hook of the configuration centre --------------------------------------------------


def _compile(key: ServiceKey, content: bytes, siblings: Sequence[bytes]) -> bytes:
    checked = _check_item(key, content)
    if len(siblings) >= limits.RULE_DOCUMENTS_PER_SERVICE_MAX:
        most, service = limits.RULE_DOCUMENTS_PER_SERVICE_MAX, checked.name.service
        raise LimitExceededError(f"{service} has {most} documents: delete one", limit=most)
    check_beside(checked, _documents(siblings))
    return checked.canonical


def _demands(key: ServiceKey, content: bytes, around: RelatedVersions) -> list[Demand]:
    checked = _check_item(key, content)
    document = checked.document
    rivals = {name: _documents(versions) for name, versions in around.rivals.items()}
    # Even `force` may not hide a rule behind a rival's: that would fail the rival's next change.
    pairs = ([document, other] for other in chain(*rivals.values()) if other.kind == document.kind)
    for rule, before in chain.from_iterable(map(hidden_rules, pairs)):
        if rule.document == document.title:
            spot = checked.source.find(("rules", rule.position - 1)).start
            raise fault_at(spot, _why_hidden(rule, before))
    return list(demands_of(key, document, _documents(around.stored), rivals))


def _documents(compiled: Iterable[bytes]) -> list[RuleDocument]:
    return list(filter(None, (read_canonical(encoded).document for encoded in compiled)))


def _check_item(key: ServiceKey, content: bytes) -> CheckedDocument:
    name = DocumentName.from_item(key.service)
    if name is None:
        raise InvalidArgumentError(
            f"{key.service}: an item of rules is named @SERVICE/ssg-rules.KIND[.PART].yaml, where "
            f"KIND is one of {', '.join(KINDS)}",
            field="item",
        )
    try:
        checked = check_text(content.decode().removeprefix("\ufeff"))
    except UnicodeDecodeError:
        raise InvalidArgumentError(
            f"this looks like {looks_like(content)}: save it as UTF-8", field="content"
        ) from None
    group = item_group(checked.document.service, key.group)
    if (checked.name, group) != (name, key.group):
        raise fault_at(
            checked.source.start,
            f"{checked.name.title} belongs in the item {checked.name.item} of the group {group}: "
            "`ss-govern rules apply` puts it there",
        )
    return checked


def _is_long(content: bytes, siblings: Sequence[bytes]) -> bool:
    texts = [content, *siblings]
    # Even a short text can be slow to check if it has one of these characters. `~` starts a regular
    # expression, a backslash escape can hide a `~`, and `&` allows YAML aliases, which expand.
    is_tricky = any(mark in content for mark in (b"~", b"&", b"\\"))
    return is_tricky or sum(map(len, texts)) > config_limits.CONFIG_INLINE_BYTES_MAX


def _sentences(compiled: bytes, language: Language) -> list[str]:
    off = Text("(turned off) ", "（已关闭）").of(language)
    return [
        (f"{rule.name}: " if rule.name else "")
        + ("" if rule.on else off)
        + sentence(rule, language)
        for document in _documents([compiled])
        for rule in document.rules
    ]


def _title(item: str) -> str:
    name = DocumentName.from_item(item)
    return item if name is None else name.title


FORMAT = ItemFormat(_compile, _is_long, _demands, finder_for, None, _sentences, _title, holds_keys)
