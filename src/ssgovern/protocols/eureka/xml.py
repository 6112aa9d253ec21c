"""Converts between Eureka's XML and the dicts that its JSON form parses to. Pure.

In these dicts, an XML attribute is a key that begins with `@`. If an element has attributes, its
text is under the key `$`.

Invariants: input with a document type is rejected, so no entity is ever expanded or fetched; output
is well-formed whatever text it carries.
"""

from __future__ import annotations

import re
from typing import Any
from xml.parsers import expat

from ssgovern.errors import InvalidArgumentError

_DEPTH_MAX = 8
_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_.-]*")
_SPECIAL = re.compile('[&<>"\x00-\x08\x0b-\x1f\ufffe\uffff]')
_ESCAPES = {"&": "&amp;", "<": "&lt;", ">": "&gt;", '"': "&quot;", "\r": "&#13;"}


def read_xml(body: bytes) -> dict[str, Any]:
    """Parse a document into `{root name: content}`. Raises InvalidArgumentError."""
    stack: list[tuple[dict[str, Any], list[str]]] = [({}, [])]

    def start(_name: str, attributes: dict[str, str]) -> None:
        if len(stack) > _DEPTH_MAX:
            raise InvalidArgumentError(f"XML is nested deeper than {_DEPTH_MAX} elements")
        stack.append(({f"@{key}": value for key, value in attributes.items()}, []))

    def end(name: str) -> None:
        children, pieces = stack.pop()
        text = "".join(pieces)
        if children and text.strip():
            children["$"] = text
        stack[-1][0][name] = children or text

    def reject(*_declaration: object) -> None:
        raise InvalidArgumentError("XML with a document type is not accepted")

    parser = expat.ParserCreate()
    parser.StartElementHandler = start
    parser.EndElementHandler = end
    parser.CharacterDataHandler = lambda text: stack[-1][1].append(text)
    parser.StartDoctypeDeclHandler = reject
    try:
        parser.Parse(body, True)  # noqa: FBT003 - expat takes no keywords
    except (expat.ExpatError, LookupError, ValueError) as error:
        # LookupError and ValueError mean an encoding that expat does not support.
        raise InvalidArgumentError(f"not valid XML: {error}") from None
    return stack[0][0]


def element(name: str, value: object) -> str:
    """Return one element. Children whose names XML does not allow are left out."""
    if not isinstance(value, dict):
        return f"<{name}>{escaped(str(value))}</{name}>"
    if name == "metadata":
        # Elsewhere, a key that starts with `@` is an XML attribute and `$` is the element's text.
        # Users choose the metadata keys, so those keys get no such meaning here.
        return f"<{name}>{children(value)}</{name}>"
    attributes = "".join(
        f' {key[1:]}="{escaped(attribute)}"'
        for key, attribute in value.items()
        if key.startswith("@")
    )
    inside = escaped(str(value["$"])) if "$" in value else children(value)
    return f"<{name}{attributes}>{inside}</{name}>"


def children(fields: dict[str, Any]) -> str:
    """Return an element for each field."""
    return "".join(element(key, field) for key, field in fields.items() if _NAME.fullmatch(key))


def escaped(text: str) -> str:
    """Escape text, and replace the characters that XML cannot carry."""
    return _SPECIAL.sub(lambda found: _ESCAPES.get(found[0], "\ufffd"), text)
