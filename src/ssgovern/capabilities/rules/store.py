"""The operations on stored rules that the command line, the HTTP API and the console share.

The operations use the ordinary calls of the configuration centre, so rights, approval and audit
apply to rules as they do to any item. A node's own client has all rights, so a handler must pass
`RuleStore` the items of its caller (`ItemsFor.configuration`).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple, TypeVarTuple

from ssgovern.capabilities.configuration.comments import GeneratedComment
from ssgovern.capabilities.rules.checking.documents import FORMAT, CheckedDocument, check_text
from ssgovern.capabilities.rules.checking.switch_edits import with_switch
from ssgovern.capabilities.rules.explaining import Explanation, explain
from ssgovern.errors import (
    InvalidArgumentError,
    NotFoundError,
    PermissionDeniedError,
    RevisionConflictError,
)
from ssgovern.model import DEFAULT_GROUP, check_name
from ssgovern.runtime.concurrency import for_each
from ssgovern.sdk.client.admin.subscribers import Delivery, Subscriber
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.configuration.configuration import Configuration
from ssgovern.sdk.configuration.documents import audience_to_wire
from ssgovern.sdk.configuration.hazards import codes_in
from ssgovern.sdk.configuration.release_publisher import ToRelease
from ssgovern.sdk.configuration.review import reviewed
from ssgovern.sdk.configuration.values import (
    Audience,
    ChangeWarning,
    ConfigItem,
    ConfigVersion,
)
from ssgovern.sdk.rules.language.items import (
    MARK,
    DocumentName,
    check_service,
    item_group,
    item_prefix,
)
from ssgovern.sdk.rules.language.model import (
    EVERY_SERVICE,
    Rule,
    RuleDocument,
    RuleSet,
)
from ssgovern.sdk.rules.language.parsing import read_canonical
from ssgovern.sdk.rules.language.request import PlainRequest
from ssgovern.sdk.rules.language.values import suggestion
from ssgovern.transport.worker_queue import WorkerQueue
from ssgovern.wire.pb import configuration_pb2 as pb

Ts = TypeVarTuple("Ts")

ROLLOUT_AUTHOR = "rollout "
"""The start of the author of a rollout's versions. No user's name has a space."""
_SWITCH_TRIES = 5
_LISTED_SINGLY_MAX = 8
"""For more services than this, one listing of the whole group is cheaper."""


class ListedDocument(NamedTuple):
    """A stored document without its text."""

    name: DocumentName
    version: ConfigVersion
    trial: int
    """The version on trial, or 0."""

    @property
    def is_of_rollout(self) -> bool:
        """Whether a rollout wrote the document, and will delete it."""
        return self.version.author.startswith(ROLLOUT_AUTHOR)


class StoredDocument(NamedTuple):
    """The present version of a document."""

    name: DocumentName
    version: ConfigVersion
    trial: int
    document: RuleDocument | None
    """The parsed document, or None if this release of ss-govern cannot read it."""

    @property
    def newest(self) -> int:
        """The newest version, including a trial. Pass it as `if_version` to change the document."""
        return self.trial or self.version.version

    @property
    def is_of_rollout(self) -> bool:
        """Whether a rollout wrote the document, and will delete it."""
        return self.version.author.startswith(ROLLOUT_AUTHOR)

    @property
    def text(self) -> str:
        """The YAML as it was published."""
        return (self.version.content or b"").decode(errors="replace").removeprefix("\ufeff")


class ReleasedDocument(NamedTuple):
    """One change in a release."""

    name: DocumentName
    checked: CheckedDocument | None
    """None deletes the document."""
    if_version: int


class SwitchChange(NamedTuple):
    """The result of setting a switch."""

    checked: CheckedDocument
    rule: Rule
    version: ConfigVersion
    is_changed: bool


class RuleStore:
    """The rules of one namespace and group."""

    def __init__(
        self,
        registry: Registry,
        group: str = DEFAULT_GROUP,
        *,
        author: str = "",
        items: Configuration | None = None,
        worker_queue: WorkerQueue | None = None,
        accept: Sequence[str] = (),
    ) -> None:
        """`items` replaces the registry's own, and `worker_queue` keeps long checks off a node's
        event loop. `author` counts only if the registry has a node's rights. Every change accepts
        the hazards in `accept`.
        """
        check_name("group", group)
        self._worker_queue = worker_queue
        self._registry = registry
        self._items = items or registry.configuration
        self._group = group
        self._author = author
        self._accept = codes_in(accept)

    @property
    def registry(self) -> Registry:
        """The client for questions about services."""
        return self._registry

    @property
    def items(self) -> Configuration:
        """The items, with the rights of this store's user."""
        return self._items

    @property
    def group(self) -> str:
        """The group of the services."""
        return self._group

    def group_of(self, name: DocumentName) -> str:
        """Return the group that stores a document."""
        return item_group(name.service, self._group)

    def is_own(self, name: DocumentName) -> bool:
        """Whether a document is stored in this store's own group.

        Documents for lanes and for all services (`*`) are always stored in the default group.
        """
        return self.group_of(name) == self._group

    # --- reading ---------------------------------------------------------------------------

    async def listed(self, *services: str, whole: bool = False) -> list[ListedDocument]:
        """List the documents of the given services, or of all services if none is given.

        The name `*` selects the documents that apply to every service. A user who may read only
        some of a service's documents gets those, or with `whole` a denial.
        """
        for service in services:
            check_service(service)
        if services:
            places = [
                (item_group(service, self._group), item_prefix(service)) for service in services
            ]
        else:
            places = [(self._group, "@"), (DEFAULT_GROUP, item_prefix(EVERY_SERVICE))]
        found = {
            name: ListedDocument(name, item.version, item.trial)
            for group, prefix in dict.fromkeys(places)
            for item in await self._visible(prefix, group, whole=whole)
            if (name := DocumentName.from_item(item.name)) and self.group_of(name) == group
        }
        return [found[name] for name in sorted(found)]

    async def _visible(self, prefix: str, group: str, *, whole: bool) -> Sequence[ConfigItem]:
        try:
            return await self._items.items(prefix, group=group)
        except PermissionDeniedError:
            # A node lists all of a service's documents or none, but filters a wider listing.
            wider = await self._items.items(prefix.removesuffix(MARK[1:]), group=group)
            found = [item for item in wider if item.name.startswith(prefix)]
            if whole or not found:
                raise
            return found

    async def beside(self, names: Collection[DocumentName]) -> list[StoredDocument]:
        """Return the documents of these names' services that the user may read.

        Raises unless the user may read each of the names.
        """
        services = dict.fromkeys(name.service for name in names)
        listed: list[ListedDocument] = []
        for some in (
            [()] if len(services) > _LISTED_SINGLY_MAX else [(service,) for service in services]
        ):
            # The first document of a team that may read only its own part finds none.
            with suppress(PermissionDeniedError):
                listed += (
                    document
                    for document in await self.listed(*some)
                    if document.name.service in services
                )

        async def check_readable(name: DocumentName) -> None:
            with suppress(NotFoundError):
                await self.get(name)

        await for_each(sorted({*names} - {document.name for document in listed}), check_readable)
        return await self.read(listed)

    async def stored(self, *services: str) -> list[StoredDocument]:
        """Like `listed`, but read the documents too."""
        return await self.read(await self.listed(*services))

    async def read(self, documents: Iterable[ListedDocument]) -> list[StoredDocument]:
        """Read the listed versions of documents."""

        async def read_one(listed: ListedDocument) -> StoredDocument:
            version = await self.get(listed.name, listed.version.version)
            document = read_canonical(version.compiled).document
            return StoredDocument(listed.name, version, listed.trial, document)

        return await for_each(documents, read_one)

    async def get(self, name: DocumentName, version: int = 0) -> ConfigVersion:
        """Read a version of a document, by default the present one. Raises NotFoundError."""
        return await self._items.get(name.item, version, group=self.group_of(name))

    async def explain(
        self,
        service: str,
        request: PlainRequest,
        now_s: float,
        *,
        instead: Iterable[RuleDocument] = (),
    ) -> Explanation:
        """Explain a call under the current rules, or as if `instead` had been published."""
        rules = await self.in_force(service, now_s, instead)
        instances = await self._registry.get(service, group=self._group)
        return explain(rules, service, request, instances)

    async def in_force(
        self, service: str, now_s: float, instead: Iterable[RuleDocument] = ()
    ) -> RuleSet:
        """Return a service's rules, as they would be if `instead` had been published."""
        try:
            listed = await self.listed(service, EVERY_SERVICE, whole=True)
        except PermissionDeniedError as error:
            advice = f"The right `read` on the service {service} is enough to read its rules"
            raise PermissionDeniedError(
                f"{error.message.rstrip('.')}. {advice}", **error.fields
            ) from None
        documents = {document.name: document.document for document in await self.read(listed)}
        documents |= {DocumentName.of(document): document for document in instead}
        return rules_for(service, filter(None, documents.values()), now_s)

    async def review(
        self, changes: Mapping[DocumentName, int | CheckedDocument | None]
    ) -> tuple[ChangeWarning, ...]:
        """Return the node's warnings about stored versions, new documents, and deletions (None)."""
        asked = [
            reviewed(
                self.group_of(name),
                name.item,
                document.text.encode() if isinstance(document, tuple) else document,
            )
            for name, document in changes.items()
        ]
        is_published = len(asked) == 1 and bool(asked[0].version.version)
        return await self._items.review_versions(asked, is_published=is_published)

    # --- writing ---------------------------------------------------------------------------

    async def check(self, text: str) -> CheckedDocument:
        """Check a document by itself. Raises InvalidArgumentError."""
        return await self._compute(check_text, text.removeprefix("\ufeff"))

    async def try_publish(self, checked: CheckedDocument, *, force: bool = False) -> None:
        """Raise if `publish` would."""
        name = checked.name
        await self._items.check(name.item, checked.text, group=self.group_of(name), force=force)

    async def publish(
        self,
        checked: CheckedDocument,
        *,
        comment: str = "",
        if_version: int | None = None,
        audience: Audience | None = None,
        force: bool = False,
        is_edit: bool = False,
    ) -> ConfigVersion:
        """Publish a document, as `Configuration.publish` does.

        A service's rules of one kind may be split over several documents, called parts. `force`
        skips the check for conflicts with the other parts, for a caller that will change them too.
        With `is_edit`, the author's pending proposal causes a conflict instead of being replaced.
        """
        version = pb.ConfigVersion(
            type="yaml",
            content=checked.text.encode(),
            audience=None if audience is None else audience_to_wire(audience),
            keep=pb.ConfigKeep(proposal=is_edit),
        )
        return await self._write(checked.name, version, comment, if_version, force=force)

    async def delete(
        self, name: DocumentName, *, comment: str = "", if_version: int | None = None
    ) -> ConfigVersion:
        """Delete a document. Its history stays."""
        version = pb.ConfigVersion(deleted=True)
        return await self._write(name, version, comment, if_version, force=False)

    async def release(
        self, name: str, changes: Sequence[ReleasedDocument], *, comment: str = ""
    ) -> dict[DocumentName, int]:
        """Publish or delete all of the documents or none, and return their new version numbers.

        This does not check the changed documents for conflicts with each other. The caller must do
        that.
        """
        groups = {
            self.group_of(released_document.name): released_document.name
            for released_document in changes
        }
        if len(groups) > 1:
            raise InvalidArgumentError(
                f"a release holds documents of one group, but {groups[DEFAULT_GROUP].title} is "
                "shared by all groups: apply it separately",
                field="release",
            )
        wanted, parts = {}, Counter(change.name[:2] for change in changes)
        for document, checked, if_version in changes:
            version = pb.ConfigVersion(deleted=True, comment=comment)
            if checked is not None:
                content = checked.text.encode()
                version = pb.ConfigVersion(type="yaml", content=content, comment=comment)
            has_sibling = parts[document[:2]] > 1
            wanted[document.item] = ToRelease(version, if_version, force=has_sibling)
        [group] = groups
        made = await self._items.release_versions(
            name, wanted, group=group, author=self._author, accept=self._accept
        )
        numbers = {member.item: member.version for member in made.members}
        return {
            released_document.name: numbers[released_document.name.item]
            for released_document in changes
        }

    async def restore(
        self, name: DocumentName, version: int, *, comment: str = "", if_version: int | None = None
    ) -> ConfigVersion:
        """Publish an earlier version again."""
        wanted = pb.ConfigVersion(restores=version)
        return await self._write(name, wanted, comment, if_version, force=False)

    async def _find_switch(self, service: str, switch: str) -> tuple[StoredDocument, Rule]:
        switches = [
            (stored, rule)
            for stored in await self.stored(service)
            if stored.document and stored.name.kind == "switch"
            for rule in stored.document.rules
        ]
        found = [(stored, rule) for stored, rule in switches if switch in (rule.name, rule.id)]
        if not found:
            if not switches:
                # The listing hides documents for which the right is missing; a read reports that.
                with suppress(NotFoundError):
                    await self.get(DocumentName(service, "switch"))
            names = [rule.name for _, rule in switches]
            hint = suggestion(switch, names) if names else "publish a document of kind switch"
            raise NotFoundError(f"{service} has no switch {switch!r}: {hint}", name=switch)
        if len(found) > 1:
            ids = " or ".join(repr(rule.id) for _, rule in found)
            raise InvalidArgumentError(f"several parts have that switch: name {ids}", field="name")
        return found[0]

    async def set_switch(
        self, service: str, switch: str, *, on: bool, comment: str = ""
    ) -> SwitchChange:
        """Turn a switch on or off for all clients, keeping the rest of its document's text.

        `switch` is its name, or `DOCUMENT#NAME`. This ends any trial of that document.
        """
        switched = GeneratedComment.SWITCHED_ON if on else GeneratedComment.SWITCHED_OFF
        for tries_left in reversed(range(_SWITCH_TRIES)):
            stored, before = await self._find_switch(service, switch)
            after = await self._compute(with_switch, stored.text, before.position, on)
            rule = after.document.rules[before.position - 1]
            if rule == before and not stored.trial:
                return SwitchChange(after, rule, stored.version, is_changed=False)
            try:
                version = await self.publish(
                    after,
                    comment=comment or switched(name=rule.name),
                    if_version=stored.newest,
                    force=True,
                    is_edit=True,
                )
            except RevisionConflictError as error:
                if not tries_left or "proposal" in error.fields:
                    raise
            else:
                return SwitchChange(after, rule, version, is_changed=True)
        raise AssertionError("the last try returns or raises")

    async def _compute(
        self, function: Callable[[str, *Ts], CheckedDocument], text: str, *more: *Ts
    ) -> CheckedDocument:
        if self._worker_queue is None or not FORMAT.is_long(text.encode(errors="replace"), ()):
            return function(text, *more)
        return await self._worker_queue.do(self._author, function, text, *more)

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
        version.accepted.extend(self._accept)
        return await self._items.publish_version(
            name.item, version, group=self.group_of(name), if_version=if_version, force=force
        )

    # --- clients ---------------------------------------------------------------------------

    async def wait_applied(self, name: DocumentName, timeout_s: float) -> Delivery:
        """Wait until every live follower has applied a document's newest version or deletion."""
        return await self._items.wait_applied(
            name.item, group=self.group_of(name), timeout=timeout_s, deleted_too=True
        )

    async def following(self, name: DocumentName) -> Sequence[Subscriber]:
        """List the clients that follow a document."""
        return (await self._items.followers(name.item, group=self.group_of(name))).subscribers


def audited_change(name: DocumentName, made: ConfigVersion) -> tuple[str, str, str]:
    """Return a document's title, and its state before and after a change, for the audit log."""
    before = f"version {made.version - 1}" if made.version > 1 else ""
    after = f"version {made.version}" if made.version else f"proposal {made.proposal}"
    return name.title, before, after


def rules_for(service: str, documents: Iterable[RuleDocument], now_s: float) -> RuleSet:
    """Select the rules in force for one service from the documents of many services."""
    return RuleSet.of((d for d in documents if d.service in (service, EVERY_SERVICE)), now_s)
