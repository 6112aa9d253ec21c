"""The operations on stored rules that the command line, the HTTP API and the console share.

They are built from the configuration centre's own calls, so rights, approval and audit apply as to
any item. A node's gateway has all rights: whoever passes it in checks the caller's rights first.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from ssgovern.capabilities.configuration.sdk.documents import audience_to_wire
from ssgovern.capabilities.configuration.sdk.values import Audience, ConfigVersion
from ssgovern.capabilities.rules.checking.documents import CheckedDocument, check_text
from ssgovern.capabilities.rules.checking.switching import with_switch
from ssgovern.capabilities.rules.explaining import Explanation, explain
from ssgovern.capabilities.rules.language.features import features_of
from ssgovern.capabilities.rules.language.items import DocumentName, item_group, item_prefix
from ssgovern.capabilities.rules.language.model import (
    EVERY_SERVICE,
    LimitRule,
    RuleDocument,
    RuleSet,
)
from ssgovern.capabilities.rules.language.parsing import read_canonical
from ssgovern.capabilities.rules.language.request import PlainRequest
from ssgovern.capabilities.rules.language.values import suggestion
from ssgovern.client.operating.subscribers import Delivery, Subscriber
from ssgovern.client.registry import Registry
from ssgovern.errors import InvalidArgumentError, NotFoundError, RevisionConflictError
from ssgovern.model import DEFAULT_GROUP
from ssgovern.wire.pb import configuration_pb2 as pb

_SWITCH_TRIES = 5
_NO_RULES = "it follows the service, but no rules"


class ListedDocument(NamedTuple):
    """A stored document without its text."""

    name: DocumentName
    version: ConfigVersion
    trial: int
    """The version on trial, or 0."""


class StoredDocument(NamedTuple):
    """The present version of a document."""

    name: DocumentName
    version: ConfigVersion
    trial: int
    document: RuleDocument | None
    """None if this version of ss-govern cannot read it."""

    @property
    def text(self) -> str:
        """The YAML as it was published."""
        return (self.version.content or b"").decode(errors="replace").removeprefix("\ufeff")


class UnableClient(NamedTuple):
    """A live client that would ignore some rules."""

    client: Subscriber
    reason: str


class ThrownSwitch(NamedTuple):
    """The result of setting a switch."""

    checked: CheckedDocument
    version: ConfigVersion
    is_changed: bool


class RuleFollower(NamedTuple):
    """A client of a service, and how far it has applied each document."""

    client: Subscriber
    versions: dict[str, int]
    """The version in use by document title; 0 if it uses none."""
    problem: str
    """Why the client ignores rules; empty if it does not."""


class RuleBook:
    """The rules of one namespace and group."""

    def __init__(self, registry: Registry, group: str = DEFAULT_GROUP, *, author: str = "") -> None:
        """Nodes accept `author` only from a gateway; otherwise it is the token's owner."""
        self._registry = registry
        self._items = registry.configuration
        self._group = group
        self._author = author

    def group_of(self, name: DocumentName) -> str:
        """Return the group that stores a document."""
        return item_group(name.service, self._group)

    # --- reading ---------------------------------------------------------------------------

    async def listed(self, *services: str) -> list[ListedDocument]:
        """List the documents for the named services, which may include `*`, or else for all."""
        if services:
            places = [(item_group(each, self._group), item_prefix(each)) for each in services]
        else:
            places = [(self._group, "@"), (DEFAULT_GROUP, item_prefix(EVERY_SERVICE))]
        found = {
            name: ListedDocument(name, item.version, item.trial)
            for group, prefix in dict.fromkeys(places)
            for item in await self._items.items(prefix, group=group)
            if (name := DocumentName.from_item(item.name)) and self.group_of(name) == group
        }
        return [found[name] for name in sorted(found)]

    async def stored(self, *services: str) -> list[StoredDocument]:
        """Like `listed`, but read the documents too."""
        found = []
        for name, listed, trial in await self.listed(*services):
            version = await self.get(name, listed.version)
            found.append(
                StoredDocument(name, version, trial, read_canonical(version.compiled).document)
            )
        return found

    async def get(self, name: DocumentName, version: int = 0) -> ConfigVersion:
        """Read a version of a document, by default the present one. Raises NotFoundError."""
        return await self._items.get(name.item, version, group=self.group_of(name))

    async def explain(
        self,
        service: str,
        request: PlainRequest,
        *,
        instead: Iterable[RuleDocument] = (),
    ) -> Explanation:
        """Explain a call by the present rules, or as if the documents `instead` were published."""
        documents = {each.name: each.document for each in await self.stored(service, EVERY_SERVICE)}
        documents |= {DocumentName.of(each): each for each in instead}
        now_s = self._registry._runtime.wall_ms() / 1000.0
        rules = rules_for(service, filter(None, documents.values()), now_s)
        try:
            instances = (await self._registry.get(service, group=self._group)).instances
        except NotFoundError:
            instances = ()
        return explain(rules, service, request, instances)

    # --- writing ---------------------------------------------------------------------------

    async def publish(
        self,
        checked: CheckedDocument,
        *,
        comment: str = "",
        if_version: int | None = None,
        audience: Audience | None = None,
        force: bool = False,
    ) -> ConfigVersion:
        """Publish a document, as `Configuration.publish` does.

        `force` skips the comparison with the other parts, for a caller that will change them too.
        """
        version = pb.ConfigVersion(
            type="yaml",
            content=checked.text.encode(),
            audience=None if audience is None else audience_to_wire(audience),
        )
        return await self._write(checked.name, version, comment, if_version, force=force)

    async def delete(
        self, name: DocumentName, *, comment: str = "", if_version: int | None = None
    ) -> ConfigVersion:
        """Delete a document. Its history stays."""
        version = pb.ConfigVersion(deleted=True)
        return await self._write(name, version, comment, if_version, force=False)

    async def find_switch(self, service: str, switch: str) -> StoredDocument:
        """Return the document with a service's switch, named `NAME` or `DOCUMENT#NAME`."""
        switches = [
            (stored, rule)
            for stored in await self.stored(service)
            if stored.document is not None and stored.document.kind == "switch"
            for rule in stored.document.rules
        ]
        found = [(stored, rule) for stored, rule in switches if switch in (rule.name, rule.id)]
        if not found:
            names = [rule.name for _, rule in switches]
            hint = suggestion(switch, names) if names else "publish a document of kind switch"
            raise NotFoundError(f"{service} has no switch {switch!r}: {hint}", name=switch)
        if len(found) > 1:
            ids = " or ".join(repr(rule.id) for _, rule in found)
            raise InvalidArgumentError(f"several parts have that switch: name {ids}", field="name")
        return found[0][0]

    async def set_switch(
        self, service: str, switch: str, *, on: bool, comment: str = ""
    ) -> ThrownSwitch:
        """Turn a switch on or off for all clients, keeping the rest of its document's text.

        This ends any trial of that document.
        """
        for tries_left in reversed(range(_SWITCH_TRIES)):
            stored = await self.find_switch(service, switch)
            before = check_text(stored.text)
            rule = next(each for each in before.document.rules if switch in (each.name, each.id))
            after = with_switch(before, rule, on=on)
            if after is before and not stored.trial:
                return ThrownSwitch(before, stored.version, is_changed=False)
            try:
                version = await self.publish(
                    after,
                    comment=comment or f"switch {rule.name} {'on' if on else 'off'}",
                    if_version=stored.trial or stored.version.version,
                    force=True,
                )
            except RevisionConflictError:
                if not tries_left:
                    raise
            else:
                return ThrownSwitch(after, version, is_changed=True)
        raise AssertionError("the last try returns or raises")

    async def _write(
        self,
        name: DocumentName,
        version: pb.ConfigVersion,
        comment: str,
        if_version: int | None,
        *,
        force: bool,
    ) -> ConfigVersion:
        version.comment, version.author = comment, self._author
        return await self._items.publish_version(
            name.item, version, group=self.group_of(name), if_version=if_version, force=force
        )

    # --- clients ---------------------------------------------------------------------------

    async def wait_applied(self, name: DocumentName, timeout_s: float) -> Delivery:
        """Wait until every live follower has applied a document's newest version or deletion."""
        return await self._items.wait_applied(
            name.item, group=self.group_of(name), timeout=timeout_s, deleted_too=True
        )

    async def unable(self, document: RuleDocument) -> list[UnableClient]:
        """Name the live clients that would ignore rules of a document.

        Clients that follow no rules at all are found only for a service's own documents.
        """
        needed, name = features_of(document), DocumentName.of(document)
        if not needed:
            return []
        following = await self._following(name)
        found = [
            UnableClient(each, f"it does not know {', '.join(sorted(unknown))}")
            for each in following
            # A client without features reads the item as text, or is connected to an older node.
            if each.features and (unknown := needed - {*each.features})
        ]
        if not all(isinstance(each, LimitRule) and each.at != "caller" for each in document.rules):
            callers = await self._ungoverned(document.service, following)
            found += [UnableClient(each, _NO_RULES) for each in callers]
        return found

    async def followers(self, service: str) -> list[RuleFollower]:
        """List a service's clients with the versions that they use, which may be a second old."""
        following = await self._following(DocumentName(service, "route"))
        versions: dict[str, dict[str, int]] = {each.session_id: {} for each in following}
        problems: dict[str, str] = {}
        for name, _, _ in await self.listed(service, EVERY_SERVICE):
            for each in await self._following(name):
                if each.session_id in versions:
                    versions[each.session_id][name.title] = each.version
                    if each.rejection:
                        problems[each.session_id] = f"{name.title}: {each.rejection}"
        return [
            *(
                RuleFollower(each, versions[each.session_id], problems.get(each.session_id, ""))
                for each in following
            ),
            *(RuleFollower(e, {}, _NO_RULES) for e in await self._ungoverned(service, following)),
        ]

    async def _following(self, name: DocumentName) -> Sequence[Subscriber]:
        return (await self._items.followers(name.item, group=self.group_of(name))).subscribers

    async def _ungoverned(self, service: str, following: Sequence[Subscriber]) -> list[Subscriber]:
        if service == EVERY_SERVICE:
            return []
        governed = {each.session_id for each in following}
        found = await self._registry.subscribers(service, group=self._group)
        return [each for each in found.subscribers if each.session_id not in governed]


def rules_for(service: str, documents: Iterable[RuleDocument], now_s: float) -> RuleSet:
    """Return the rules in force for a service, out of the documents for any services."""
    return RuleSet.of((d for d in documents if d.service in (service, EVERY_SERVICE)), now_s)
