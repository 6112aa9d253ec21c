"""Copies one key's value from a YAML or JSON text into another. Pure.

PyYAML finds where the key stands, and only those characters are replaced. A library that writes the
whole document again would also change indentation, quotes and long lines elsewhere. The result may
be wrong for an unusual document, so the calling code must read it back.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from itertools import pairwise

import yaml  # type: ignore[import-untyped]

from ssgovern.capabilities.configuration.content.spring_files import spring_documents
from ssgovern.capabilities.configuration.environments.keys import KeyId, elements, path_of
from ssgovern.capabilities.configuration.environments.problems import KeyProblem
from ssgovern.errors import InvalidArgumentError

_LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_PLAIN_KEY = re.compile(r"[^\W\d][\w.-]*")

_Trail = tuple[tuple[yaml.Node, yaml.Node], ...]
"""The keys and values from the top of a document down to one value."""


class _YamlText:
    """A valid text without a byte order mark, and the positions of its parts."""

    def __init__(self, text: str, syntax: str) -> None:
        self.text = text
        parsed = text
        if syntax == "json":
            # JSON is YAML, except for tabs and escaped surrogates. The positions stay the same.
            parsed = re.sub(r"\\u[dD][89a-fA-F]", r"\\u01", text.replace("\t", " "))
        spans = (
            (token.start_mark.index, token.end_mark.index) for token in yaml.scan(parsed, _LOADER)
        )
        self._tokens = [(start, end) for start, end in spans if start < end]
        roots = (
            document
            for document in yaml.compose_all(parsed, _LOADER)
            if not document.tag.endswith(":null")
        )
        documents = spring_documents(f".{syntax}", text.encode())
        self.documents = [
            (document.scope, root) for document, root in zip(documents, roots, strict=False)
        ]

    def roots(self, profile: str) -> list[yaml.MappingNode]:
        """Return the documents for a profile."""
        return [
            root
            for of, root in self.documents
            if of == profile and isinstance(root, yaml.MappingNode)
        ]

    def trails(self, id_: KeyId) -> list[_Trail]:
        """Return the ways to a key and to its parents; of equal ones, the last is in force."""
        return [trail for root in self.roots(id_.profile) for trail in _trails(root, id_.path, ())]

    def end_before(self, index: int) -> int:
        """Return where the text before a position ends, without comments and empty lines."""
        end = max(end for _, end in self._tokens if end <= index)
        return len(self.text[:end].rstrip())

    def has_comment(self, start: int, end: int) -> bool:
        """Whether a comment stands between two positions."""
        gaps = ((left[1], right[0]) for left, right in pairwise(self._tokens))
        return any("#" in self.text[a:b] for a, b in gaps if start <= a and b <= end)

    def indent_of(self, key: yaml.Node) -> str:
        """Return the white space with which a line would start at a key."""
        before = self.text[key.start_mark.index - key.start_mark.column : key.start_mark.index]
        return re.sub(r"\S", " ", before)


def with_key(text: str, origin: str, syntax: str, id_: KeyId, label: str, line_end: str) -> str:
    """Return a text with the value that a key has in `origin`. Raises InvalidArgumentError."""
    try:
        target, source = _YamlText(text, syntax), _YamlText(origin, syntax)
    except yaml.YAMLError:
        raise InvalidArgumentError(KeyProblem.UNSAFE(label), field="key") from None
    trail = _exact(source.trails(id_), id_)
    if trail is None or _is_alias(*trail[-1]):
        raise InvalidArgumentError(KeyProblem.SHARED(label), field="key")
    key, last = trail[-1][0], source.end_before(trail[-1][1].end_mark.index)
    first, *rest = re.split(r"\r?\n", source.text[key.end_mark.index : last])

    def value_at(indent: str) -> str:
        lines = (line and indent + line.removeprefix(source.indent_of(key)) for line in rest)
        return line_end.join((first, *lines))

    trails = target.trails(id_)
    if (present := _exact(trails, id_)) is not None:
        own_key, own_value = present[-1]
        if _is_alias(own_key, own_value):
            raise InvalidArgumentError(KeyProblem.SHARED(label), field="key")
        start, end = own_key.end_mark.index, target.end_before(own_value.end_mark.index)
        if target.has_comment(start, end):
            raise InvalidArgumentError(KeyProblem.COMMENTS(label), field="key")
        return text[:start] + value_at(target.indent_of(own_key)) + text[end:]

    if not (roots := target.roots(id_.profile)) and (id_.profile or target.documents):
        raise InvalidArgumentError(KeyProblem.NO_DOCUMENT(label), field="key")
    parents = [candidate for candidate in trails if isinstance(candidate[-1][1], yaml.MappingNode)]
    nearest = max(reversed(parents), key=_depth, default=())
    parent = nearest[-1][1] if nearest else roots[-1] if roots else None
    return _added(
        target, parent, [*_keys_below(source, trail, _depth(nearest))], value_at, line_end
    )


def _added(
    target: _YamlText,
    parent: yaml.CollectionNode | None,
    keys: list[str],
    value_at: Callable[[str], str],
    line_end: str,
) -> str:
    """Append nested keys to a mapping, or to a text that has none."""
    text = target.text
    indent = target.indent_of(parent.value[0][0]) if parent and parent.value else ""
    if parent is not None and parent.flow_style:
        entry = ": {".join(keys) + value_at(indent) + "}" * (len(keys) - 1)
        if not parent.value:
            at = parent.end_mark.index - 1
            return text[:at] + entry + text[at:]
        at = target.end_before(parent.end_mark.index - 1)
        has_lines = parent.value[0][0].start_mark.line > parent.start_mark.line
        comma = "" if text[at - 1] == "," else ","
        return text[:at] + comma + (line_end + indent if has_lines else " ") + entry + text[at:]
    indents = [indent + "  " * level for level in range(len(keys))]
    entry = f":{line_end}".join(map(str.__add__, indents, keys, strict=False)) + value_at(
        indents[-1]
    )
    at = len(text.rstrip()) if parent is None else target.end_before(parent.end_mark.index)
    at += len(re.split("[\r\n]", text[at:], maxsplit=1)[0])
    return text[:at] + line_end + entry + text[at:] if at else entry + line_end


def _trails(node: yaml.Node, path: tuple[str, ...], above: _Trail) -> Iterator[_Trail]:
    for key, value in node.value if isinstance(node, yaml.MappingNode) else ():
        own = path_of(key.value) if isinstance(key, yaml.ScalarNode) else ()
        if own and path[: len(own)] == own:
            yield (trail := (*above, (key, value)))
            yield from _trails(value, path[len(own) :], trail)


def _depth(trail: _Trail) -> int:
    return sum(len(elements(key.value)) for key, _ in trail)


def _exact(trails: list[_Trail], id_: KeyId) -> _Trail | None:
    return next((trail for trail in reversed(trails) if _depth(trail) == len(id_.path)), None)


def _is_alias(key: yaml.Node, value: yaml.Node) -> bool:
    """An alias has the node, and so the position, of its anchor."""
    return bool(value.start_mark.index < key.end_mark.index)


def _keys_below(source: _YamlText, trail: _Trail, depth: int) -> Iterator[str]:
    """Yield a trail's keys as they are written, without the parts that the target already has."""
    for key, _ in trail:
        parts, written = elements(key.value), source.text[key.start_mark.index : key.end_mark.index]
        if depth <= 0:
            yield written
        elif rest := ".".join(parts[depth:]).replace(".[", "["):
            is_plain = written == key.value and _PLAIN_KEY.fullmatch(rest)
            yield rest if is_plain else json.dumps(rest, ensure_ascii=False)
        depth -= len(parts)
