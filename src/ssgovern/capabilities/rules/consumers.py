"""The operations on a gateway's consumers that the command line and the HTTP API share.

Consumers are rules, so rights, approval, history and audit apply as to any document. Invariant:
a key is stored only as its digest.
"""

from __future__ import annotations

import json
from base64 import urlsafe_b64encode
from collections.abc import Sequence
from hashlib import sha256
from itertools import count
from typing import Any, Literal, NamedTuple

from ssgovern.capabilities.rules.checking.yaml_edits import flow
from ssgovern.capabilities.rules.store import RuleStore, StoredDocument
from ssgovern.errors import InvalidArgumentError, NotFoundError, RevisionConflictError
from ssgovern.sdk.configuration.values import ConfigVersion
from ssgovern.sdk.rules import limits
from ssgovern.sdk.rules.language.items import DocumentName
from ssgovern.sdk.rules.language.model import ConsumerRule
from ssgovern.sdk.rules.language.parsing import parse_document, read_canonical
from ssgovern.sdk.rules.language.values import RuleSyntaxError

KEY_BYTES = 24
_ID = slice(len("sha256:"), len("sha256:") + 8)
_TRIES = 5
_PER_PART = 150
_Plain = dict[str, Any]


class ConsumerEdit(NamedTuple):
    """A change of one consumer."""

    action: Literal["add", "add-key", "revoke", "remove"]
    name: str
    key: str = ""
    """The new key for `add` and `add-key`, and the id of a key for `revoke`."""
    note: str = ""
    until: str = ""
    part: str = ""
    """The document for `add`; by default, the first that has room."""


def new_key(randomness: bytes) -> str:
    """Make a key from `KEY_BYTES` random bytes. Its prefix lets scanners for secrets find it."""
    return f"ssk_{urlsafe_b64encode(randomness).decode()}"


def digest_of(key: str) -> str:
    """Return a key as it is stored. A random key needs neither salt nor a slow hash."""
    return f"sha256:{sha256(key.encode()).hexdigest()}"


def key_id(digest: str) -> str:
    """Return the name by which people refer to a key."""
    return digest[_ID]


async def list_consumers(store: RuleStore, gateway: str) -> list[ConsumerRule]:
    """Return a gateway's consumers by name, including those that are off or have ended."""
    parts = (document.document for document in await _parts(store, gateway) if document.document)
    found = (
        rule for document in parts for rule in document.rules if isinstance(rule, ConsumerRule)
    )
    return sorted(found, key=lambda rule: rule.name)


async def edit_consumer(
    store: RuleStore, gateway: str, edit: ConsumerEdit, *, comment: str = ""
) -> tuple[DocumentName, ConfigVersion]:
    """Publish the document that holds a consumer, changed. This ends any trial of it."""
    for tries_left in reversed(range(_TRIES)):
        name, stored = _place(await _parts(store, gateway, edit.part), gateway, edit)
        rules = _edited(_written(stored), edit)
        head = {
            "kind": "consumer",
            "service": gateway,
            **({"part": name.part} if name.part else {}),
        }
        try:
            parse_document({**head, "rules": [rule for rule in rules if rule["name"] == edit.name]})
        except RuleSyntaxError as error:
            field = str(error.path[-1])
            raise InvalidArgumentError(f"{field}: {error.problem}", field=field) from None
        lines = [f"{field}: {flow(value)}" for field, value in head.items()]
        lines += ["rules:", *(f"- {flow(rule)}" for rule in rules), ""]
        try:
            return name, await store.publish(
                await store.check("\n".join(lines)),
                comment=comment or f"consumers {edit.action} {edit.name}",
                if_version=0 if stored is None else stored.newest,
                is_edit=True,
            )
        except RevisionConflictError as error:
            if not tries_left or "proposal" in error.fields:
                raise
    raise AssertionError("the last try returns or raises")


async def _parts(store: RuleStore, gateway: str, part: str = "") -> list[StoredDocument]:
    if part:
        found = await store.beside([DocumentName.from_title(f"{gateway}.consumer.{part}")])
        return [document for document in found if document.name.kind == "consumer"]
    listed = [
        document for document in await store.listed(gateway) if document.name.kind == "consumer"
    ]
    if not listed:
        # The listing hides documents for which the right is missing; a read reports that.
        try:
            await store.get(DocumentName(gateway, "consumer"))
        except NotFoundError:
            return []
    return await store.read(listed)


def _written(stored: StoredDocument | None) -> list[_Plain]:
    if stored is None:
        return []
    if skipped := read_canonical(stored.version.compiled).skipped:
        raise InvalidArgumentError(f"{stored.name.title} needs a newer ss-govern: {skipped[0]}")
    rules = json.loads(stored.version.compiled)["rules"] or []
    return [{"name": "", **rule} | {"name": str(rule["name"])} for rule in rules]


def _place(
    parts: Sequence[StoredDocument], gateway: str, edit: ConsumerEdit
) -> tuple[DocumentName, StoredDocument | None]:
    """Return the document that holds the consumer, or else one that has room for it."""
    holders = [
        document
        for document in parts
        if any(consumer["name"] == edit.name for consumer in _written(document))
    ]
    if holders and edit.action == "add":
        raise InvalidArgumentError(
            f"{edit.name} exists already: `ss-govern consumers add-key` makes another key",
            field="name",
        )
    if len(holders) > 1:
        titles = " and ".join(holder.name.title for holder in holders)
        raise InvalidArgumentError(
            f"{edit.name} is in {titles}: edit these documents", field="name"
        )
    if not holders and edit.action != "add":
        raise NotFoundError(f"{gateway} has no consumer {edit.name!r:.80}", name=edit.name)
    if edit.part and not holders:
        name = DocumentName(gateway, "consumer", edit.part)
        return name, next((document for document in parts if document.name == name), None)
    half = limits.RULE_DOCUMENT_BYTES_MAX // 2
    roomy = [
        document
        for document in parts
        if len(_written(document)) < _PER_PART and len(document.text.encode()) < half
    ]
    for holder in holders or roomy:
        return holder.name, holder
    taken = {document.name.part for document in parts}
    free = next(part for n in count(1) if (part := str(n) * (n > 1)) not in taken)
    return DocumentName(gateway, "consumer", free), None


def _edited(rules: list[_Plain], edit: ConsumerEdit) -> list[_Plain]:
    if edit.action == "add":
        more = {
            name: value for name, value in (("note", edit.note), ("until", edit.until)) if value
        }
        return [*rules, {"name": edit.name, "keys": [digest_of(edit.key)], **more}]
    [rule] = [consumer for consumer in rules if consumer["name"] == edit.name]
    keys = rule["keys"] if isinstance(rule["keys"], list) else [rule["keys"]]
    if edit.action == "add-key":
        rule["keys"] = [*keys, digest_of(edit.key)]
    elif edit.action == "revoke":
        rule["keys"] = [key for key in keys if key_id(key) != edit.key]
        if rule["keys"] == keys:
            # The error does not quote the id, which may be the key itself by mistake.
            known = ", ".join(map(key_id, keys)) or "none"
            raise NotFoundError(f"{edit.name} has no key with this id; it has {known}")
    else:
        rules.remove(rule)
    return rules
