"""Warns of items that Dubbo would not find, or would not understand.

The nodes store any content under these names, as ZooKeeper and Nacos do. Dubbo reports a rule that
it cannot read only in its own log, and an unknown key not at all.
"""

from __future__ import annotations

from collections.abc import Iterator
from difflib import get_close_matches

from ssgovern.errors import InvalidArgumentError
from ssgovern.model import DEFAULT_GROUP, ServiceKey
from ssgovern.sdk.configuration.syntax import is_syntax_error, plain_value

_KEYS = "configVersion scope key enabled force runtime priority dynamic valid rawRule"
_LISTS = {
    "condition-router": ("conditions", ""),
    "tag-router": ("tags", "name addresses match"),
    "configurators": (
        "configs",
        "type enabled side addresses providerAddresses applications services match parameters",
    ),
}
"""For each ending of a rule's name: the key of its list, and the keys of the list's members."""


def is_its_name(name: str) -> bool:
    """Whether Dubbo reads an item of such a name."""
    return name.rpartition(".")[2] in _LISTS or name.endswith("dubbo.properties")


def mistakes(key: ServiceKey, content: bytes) -> list[tuple[str, str]]:
    """Return the code and the message of each mistake in such an item."""
    name, ending, warnings = key.service, key.service.rpartition(".")[2], []
    if key.group == DEFAULT_GROUP:
        looks = f"Dubbo looks for {name} in the group dubbo, not in the group default"
        warnings.append(
            ("dubbo-group", f"{looks}. If the item is for Dubbo, publish it with `-g dubbo`")
        )
    if ending in _LISTS and (text := content.decode(errors="replace")).strip():
        warnings += [
            ("dubbo-rule", f"{name}: {mistake}") for mistake in _mistakes(text, *_LISTS[ending])
        ]
    return warnings


def _mistakes(text: str, list_key: str, member_keys: str) -> Iterator[str]:
    try:
        rule = plain_value(text, "yaml")
    except InvalidArgumentError as error:
        problem = "Dubbo cannot read this rule" if is_syntax_error(error) else "it was not checked"
        yield f"{problem}: {error.message}"
        return
    if isinstance(rule, list) and list_key == "configs":
        return  # The older form of an override rule is a list of URLs.
    yield from _unknown_keys(rule, f"{_KEYS} {list_key}")
    members = rule.get(list_key) if isinstance(rule, dict) else None
    if not isinstance(members, list):
        yield f"Dubbo cannot use this rule, because it has no list `{list_key}`"
    elif member_keys:
        for member in members:
            yield from _unknown_keys(member, member_keys)


def _unknown_keys(mapping: object, keys: str) -> Iterator[str]:
    known = keys.split()
    for key in mapping if isinstance(mapping, dict) else ():
        if key not in known:
            close = get_close_matches(str(key)[:80], known, 1)
            hint = f"did you mean `{close[0]}`?" if close else f"it knows {', '.join(known)}"
            yield f"Dubbo does not know the key `{key!s:.80}`: {hint}"
