"""One namespace as Eureka clients see it: applications, their hash, and recent changes. Pure.

Clients fetch the full list once, and then only a delta of the recent changes. They check the result
against a hash that comes with the delta.

Invariant: a client that applies the delta to any list fetched within `DELTA_WINDOW_MS` computes
that same hash. This holds because every response is rendered from one state.
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Iterable, Sequence
from enum import Enum

from ssgovern.protocols.eureka import xml
from ssgovern.protocols.eureka.document import (
    ADDED,
    DELETED,
    MODIFIED,
    Extras,
    extras_of,
    info_of,
    our_name,
    status_of,
    their_name,
)
from ssgovern.server.api.foreign.http import json_bytes
from ssgovern.wire.pb import model_pb2

DELTA_WINDOW_MS = 180_000


class Format(Enum):
    """The two encodings, by media type."""

    JSON = "application/json"
    XML = "application/xml"


class ListedInstance:
    """One version of an instance. It is encoded when first needed, and then only once."""

    __slots__ = ("_encoded", "_extras", "action", "app", "instance", "service", "status")

    def __init__(self, service: str, instance: model_pb2.Instance, action: str) -> None:
        self.service = service
        self.app = service.upper()
        self.instance = instance
        self.action = action
        self._extras: Extras | None = None
        is_up = instance.status == model_pb2.STATUS_UP
        self.status = status_of(instance, None if is_up else self.extras)
        self._encoded: dict[Format, bytes] = {}

    @property
    def extras(self) -> Extras | None:
        """The instance's Eureka fields, if it has any. They are parsed on first use."""
        if self._extras is None:
            self._extras = extras_of(self.instance)
        return self._extras

    def has_vip(self, field: str, vip: str) -> bool:
        """Whether the instance has the virtual address `vip`.

        `field` names the comma-separated list to search: `vipAddress` or `secureVipAddress`.
        """
        vips = self.service if self.extras is None else self.extras.texts.get(field, "")
        return vip.upper() in vips.upper().split(",")

    def encoded(self, form: Format) -> bytes:
        """Return the InstanceInfo."""
        found = self._encoded.get(form)
        if found is None:
            info = info_of(self.service, self.instance, self.extras) | {"actionType": self.action}
            if form is Format.JSON:
                found = json_bytes(info)
            else:
                spelt = {_XML_NAMES.get(name, name): value for name, value in info.items()}
                found = xml.element("instance", spelt).encode()
            self._encoded[form] = found
        return found


_XML_NAMES = {"overriddenStatus": "overriddenstatus"}


class Applications:
    """The instances of one group. Services whose names differ only in case are one application."""

    def __init__(self) -> None:
        self._apps: dict[str, dict[str, ListedInstance]] = {}
        self._hidden: dict[tuple[str, str], dict[str, ListedInstance]] = {}
        """Instances that clients do not see because their id is already in use in the application.

        This can happen if two services whose names differ only in case use the same instance id.
        """
        self._statuses: Counter[str] = Counter()
        self._recent: OrderedDict[tuple[str, str], tuple[int, ListedInstance]] = OrderedDict()
        """The last change of each instance and its time, oldest first."""

    def __repr__(self) -> str:
        return f"<Applications {len(self._apps)} {hash_of(self._statuses)}>"

    # --- changes ---------------------------------------------------------------------------

    def put(self, service: str, instance: model_pb2.Instance, now_ms: int | None) -> None:
        """Add or replace an instance. With `now_ms=None`, it is not listed as a recent change."""
        old = self.find(service, instance.id)
        is_new = old is None or old.instance.registered_at_ms != instance.registered_at_ms
        listed = ListedInstance(service, instance, ADDED if is_new else MODIFIED)
        if old is not None and old.service != service:
            hidden = self._hidden.setdefault((listed.app, instance.id), {})
            hidden.pop(service, None)
            hidden[old.service] = old
        self._show(listed, old, now_ms)

    def remove(self, service: str, instance_id: str, now_ms: int) -> None:
        """Remove an instance, which must exist."""
        place = service.upper(), instance_id
        old = self._apps[place[0]][instance_id]
        hidden = self._hidden.get(place, {})
        if old.service != service:
            del hidden[service]
        elif hidden:
            self._show(hidden.popitem()[1], old, now_ms)
        else:
            del self._apps[old.app][instance_id]
            if not self._apps[old.app]:
                del self._apps[old.app]
            self._statuses[old.status] -= 1
            self._note(ListedInstance(service, old.instance, DELETED), now_ms)
        if not hidden:
            self._hidden.pop(place, None)

    def _show(self, listed: ListedInstance, old: ListedInstance | None, now_ms: int | None) -> None:
        if old is not None:
            self._statuses[old.status] -= 1
        self._statuses[listed.status] += 1
        self._apps.setdefault(listed.app, {})[listed.instance.id] = listed
        if now_ms is not None:
            self._note(listed, now_ms)

    def _note(self, listed: ListedInstance, now_ms: int) -> None:
        place = listed.app, listed.instance.id
        self._recent.pop(place, None)
        self._recent[place] = now_ms, listed
        self._forget(now_ms)

    def _forget(self, now_ms: int) -> None:
        recent = self._recent
        while recent and next(iter(recent.values()))[0] < now_ms - DELTA_WINDOW_MS:
            recent.popitem(last=False)

    # --- reads -----------------------------------------------------------------------------

    def find(self, app: str, instance_id: str) -> ListedInstance | None:
        """Return an instance of an application. `app` is matched case-insensitively."""
        return self._apps.get(our_name(app).upper(), {}).get(our_name(instance_id))

    def find_anywhere(self, instance_id: str) -> list[ListedInstance]:
        """Return the instances with this id, of all applications."""
        name = our_name(instance_id)
        return [by_id[name] for by_id in self._apps.values() if name in by_id]

    def of(self, app: str) -> list[ListedInstance]:
        """Return the instances of an application."""
        return list(self._apps.get(our_name(app).upper(), {}).values())

    def all(self) -> list[ListedInstance]:
        """Return all instances."""
        return [listed for by_id in self._apps.values() for listed in by_id.values()]

    def recent(self, now_ms: int) -> list[ListedInstance]:
        """Return the instances changed or removed recently enough to be in Eureka's delta list."""
        self._forget(now_ms)
        return [listed for _, listed in self._recent.values()]

    def complete_delta(self, now_ms: int) -> list[ListedInstance]:
        """Return a delta that suits any list: the recent removals, and all instances.

        A client that has missed an older removal then counts too many instances, and fetches the
        full list.
        """
        return [
            *(instance for instance in self.recent(now_ms) if instance.action == DELETED),
            *self.all(),
        ]

    @property
    def hash(self) -> str:
        """The hash of all instances."""
        return hash_of(self._statuses)


def hash_of(statuses: Counter[str]) -> str:
    """Return `apps__hashcode`. Clients compute the same hash to verify their copy."""
    return "".join(f"{status}_{count}_" for status, count in sorted(statuses.items()) if count)


# --- rendering ----------------------------------------------------------------------------


def render_instance(listed: ListedInstance, form: Format) -> bytes:
    """Return the document of one instance."""
    encoded = listed.encoded(form)
    return encoded if form is Format.XML else b'{"instance":%b}' % encoded


def render_application(instances: Sequence[ListedInstance], form: Format) -> bytes:
    """Return the document of one application."""
    encoded = _application(instances, form)
    return encoded if form is Format.XML else b'{"application":%b}' % encoded


def render_applications(
    instances: Iterable[ListedInstance], version: int, hashed: str, form: Format
) -> bytes:
    """Return the document of a full list or a delta."""
    by_app: dict[str, list[ListedInstance]] = {}
    for listed in instances:
        by_app.setdefault(listed.app, []).append(listed)
    apps = [_application(app_instances, form) for app_instances in by_app.values()]
    if form is Format.XML:
        head = xml.children({"versions__delta": version, "apps__hashcode": hashed})
        return b"<applications>%b%b</applications>" % (head.encode(), b"".join(apps))
    return b'{"applications":{"versions__delta":"%d","apps__hashcode":"%b","application":[%b]}}' % (
        version,
        hashed.encode(),
        b",".join(apps),
    )


def _application(instances: Sequence[ListedInstance], form: Format) -> bytes:
    encoded, app = [instance.encoded(form) for instance in instances], their_name(instances[0].app)
    if form is Format.XML:
        name = xml.element("name", app).encode()
        return b"<application>%b%b</application>" % (name, b"".join(encoded))
    return b'{"name":%b,"instance":[%b]}' % (json_bytes(app), b",".join(encoded))
