"""What one program follows of the node's shared items, and what it has done with their versions.

Invariants: the versions of a release are sent together, and so are a program's first versions. An
item that exists is never shown as absent: if the program may not have it, it comes with a problem.
"""

from __future__ import annotations

import posixpath
from collections.abc import Collection
from typing import NamedTuple

from ssgovern.capabilities.configuration.items_for import READ, READ_SECRET, ItemsFor
from ssgovern.capabilities.polling.items.bodies import ItemsState, PolledItem
from ssgovern.capabilities.polling.items.shared_item import SharedItem, item_json, tag_of
from ssgovern.capabilities.polling.polled_topics import PolledTopics
from ssgovern.capabilities.polling.subscriber import PollingSubscriber, Wakeups
from ssgovern.errors import PermissionDeniedError
from ssgovern.model import ServiceKey, valid_key
from ssgovern.model.topics import Usage
from ssgovern.sdk.configuration.atomicity import ItemState, usable
from ssgovern.sdk.configuration.audience import AudienceIdentity
from ssgovern.sdk.configuration.values import ConfigVersion
from ssgovern.server.service.receiver import SubscriberIdentity
from ssgovern.server.service.relayed import UNCONFIRMED, Confirmation

_DENIED = " denied"
"""Ends the tag of an item that the program may not have, so it is sent again once it may."""


class Secret(NamedTuple):
    """A version whose content must still be read with the program's own rights."""

    key: ServiceKey
    version: ConfigVersion

    async def read(self, items: ItemsFor) -> bytes:
        """Return it as JSON. The read is audited."""
        whole = await items.whole(self.key, self.version.version, self.version.revision)
        return item_json(self.key, self.version, whole.content)


class _Use:
    """One item of one program."""

    __slots__ = ("brought_s", "confirmed", "copy", "received", "sent", "version")

    def __init__(self, copy: SharedItem) -> None:
        self.copy = copy
        self.received, self.version = "", 0
        """What the program's last poll has named."""
        self.sent: ItemState | None = None
        """What the last answer had. The program may apply it at any moment until its next poll."""
        self.brought_s: float | None = None
        """When the program named a tag from another node, until this one is known to be newer."""
        self.confirmed = UNCONFIRMED


class ItemsFollower(PollingSubscriber):
    """The items of one program."""

    __slots__ = ("_copies", "_group", "_identity", "_report", "_uses", "is_loaded")

    def __init__(
        self, who: SubscriberIdentity, wakeups: Wakeups, copies: PolledTopics, group: ServiceKey
    ) -> None:
        """`group` has the namespace of the items, and their default group."""
        super().__init__(who, wakeups)
        self.is_loaded = False
        """Whether the node has had the versions of all the items."""
        self._copies = copies
        self._group = group
        self._uses: dict[tuple[str, str], _Use] = {}
        """By group and name."""
        self._identity: AudienceIdentity | None = None
        self._report = False, "", ""
        """Whether the program is still applying its versions, its rejection, and its warning."""

    @property
    def is_behind(self) -> bool:
        """Whether the program lacks a version, or is still busy with one that it has received."""
        return self.is_due or self._report[0]

    def update(self, state: ItemsState, program_id: str, items: ItemsFor) -> None:
        """Follow what a poll names, and note what the program uses. Raises as `check_rights`."""
        asked = {(item.group or self._group.group, item.name): item for item in state.items}
        if asked.keys() != self._uses.keys():
            self._follow(asked, items)
        names, labels = (state.name, *state.aliases), state.labels
        identity = AudienceIdentity(state.host or program_id, names, labels.get("zone", ""), labels)
        if identity != self._identity:
            self._identity, self.is_due = identity, True
            self.introduce(state.name, state.host)
        if (report := (state.applying, state.rejection, state.warning)) != self._report:
            self._report, self.is_due = report, True
        for name, item in asked.items():
            use = self._uses[name]
            if use.received != item.received:
                tag = item.received.removesuffix(_DENIED)
                is_ours = not tag or (use.sent is not None and tag_of(use.sent.version) == tag)
                use.brought_s = None if is_ours else self._wakeups.loop.time()
            if use.received != item.received or use.version != item.version:
                use.received, use.version, self.is_due = item.received, item.version, True

    def check_rights(self, items: ItemsFor) -> None:
        """Raise PermissionDeniedError unless the program may follow all its items."""
        self.is_due = True
        _check_names(items, [use.copy.key for use in self._uses.values()])

    def on_poll(self) -> None:
        for use in self._uses.values() if self.is_due else ():
            sent, use.sent = use.sent, None
            if sent is not None:
                self._maybe_confirm(use, sent)

    def changes(self, items: ItemsFor) -> list[bytes | Secret]:
        """Return the items that the program lacks, and confirm the others."""
        states = self._step()
        found: list[bytes | Secret] = []
        for use, state in states.items():
            key, version = use.copy.key, state.version
            problem = _problem(items, key, version)
            if (tag := tag_of(version) + (_DENIED if problem else "")) == use.received:
                continue
            use.sent = state
            if problem:
                body = PolledItem(name=key.service, group=key.group, tag=tag, problem=problem)
                found.append(body.model_dump_json().encode())
            elif version is not None and version.secret:
                found.append(Secret(key, version))
            else:
                found.append(use.copy.encoded(version))
        self.is_due = bool(found) or len(states) < len(self._uses)
        return found

    # --- PollingSubscriber -----------------------------------------------------------------

    def topics(self) -> Collection[ServiceKey]:
        return [use.copy.topic for use in self._uses.values()]

    def confirmation(self, topic: ServiceKey) -> Confirmation | None:
        self._step()
        return next((use.confirmed for use in self._uses.values() if use.copy.topic == topic), None)

    def close(self) -> None:
        for use in self._uses.values():
            del use.copy.users[self]
        self._uses = {}

    # --- versions --------------------------------------------------------------------------

    def _follow(self, asked: Collection[tuple[str, str]], items: ItemsFor) -> None:
        keys = [valid_key(self._group.namespace, *names) for names in asked]
        _check_names(items, keys)
        self.close()
        for name, key in zip(asked, keys, strict=True):
            self._copies.check_item(key)
            self._uses[name] = _Use(self._use(key))
        self.is_loaded, self.is_due = False, True

    def _use(self, key: ServiceKey) -> SharedItem:
        copy = self._copies.item(key)
        copy.users[self] = None
        return copy

    def _step(self) -> dict[_Use, ItemState]:
        """Return the versions that the program should have now, and confirm those that it has."""
        states: dict[_Use, ItemState] = {}
        for use in self._uses.values():
            if use.copy.is_closed:
                use.copy = self._use(use.copy.key)
            if (state := use.copy.state_for(self._identity)) is not None:
                states[use] = state
        if any(item_state.version and item_state.version.release for item_state in states.values()):
            states = self._of_whole_releases(states)
        self.is_loaded |= len(states) == len(self._uses)
        if not (self.is_loaded and all(self._is_no_older(*entry) for entry in states.items())):
            return {}
        for use, state in states.items():
            if use.sent is None:
                self._maybe_confirm(use, state)
        return states

    def _is_no_older(self, use: _Use, state: ItemState) -> bool:
        """Whether a version is known to be at least as new as the one that the program has."""
        if use.brought_s is not None and (
            use.received.removesuffix(_DENIED) == tag_of(state.version)
            or self._copies.freshness.includes(use.copy, use.brought_s, self)
        ):
            use.brought_s = None
        return use.brought_s is None

    def _of_whole_releases(self, states: dict[_Use, ItemState]) -> dict[_Use, ItemState]:
        found: dict[_Use, ItemState] = {}
        for group in dict.fromkeys(group for group, _ in self._uses):
            uses = {name: use for (of, name), use in self._uses.items() if of == group}
            arrived = {name: states[use] for name, use in uses.items() if use in states}
            found |= {uses[n]: state for n, state in usable({}, arrived, uses.__contains__).items()}
        return found

    def _maybe_confirm(self, use: _Use, state: ItemState) -> None:
        version, (is_applying, rejection, warning) = state.version, self._report
        if use.received.removesuffix(_DENIED) != tag_of(version):
            return
        if use.version == (0 if version is None else version.version):
            use.confirmed = Confirmation(state.at, Usage(use.version, warning=warning))
        # A deletion has no version to reject, so it stays unconfirmed.
        elif not is_applying and version is not None:
            if version.secret or not rejection:
                # The reason may quote the secret, and needs no right to be seen.
                rejection = f"version {version.version} does not fit. The program's log says why"
            use.confirmed = Confirmation(state.at, Usage(use.version, rejection, version.revision))


def _check_names(items: ItemsFor, keys: Collection[ServiceKey]) -> None:
    """Raise unless each item is readable, or is a readable one's variant for a profile.

    A role need not cover `cart-prod.yaml` beside `cart.yaml`, as long as no such item exists.
    """
    unreadable = [service_key for service_key in keys if not items.allows(READ, service_key)]
    general = [
        (service_key.group, *posixpath.splitext(service_key.service))
        for service_key in keys
        if service_key not in unreadable
    ]
    for key in unreadable:
        if not any(
            key.group == group and key.service.startswith(f"{stem}-") and key.service.endswith(end)
            for group, stem, end in general
        ):
            items.check_read(key)


def _problem(items: ItemsFor, key: ServiceKey, version: ConfigVersion | None) -> str:
    """Return why the program may not have a version; empty if it may."""
    try:
        if version is not None:
            items.check_read(key)
            if version.secret:
                items.check(READ_SECRET, key)
    except PermissionDeniedError as error:
        return error.message
    return ""
