"""Decides what one xDS stream is sent next, so that it makes before it breaks.

Pure: changes and the client's requests come in, pushes leave. Invariants:
- Filters, listeners and routes are pushed only while the client has answered for every earlier
  kind. Envoy answers for clusters once they have their endpoints.
- A cluster loses its last endpoint only after the client has answered for the routes.
- A removed cluster stays until the client has accepted the routes, and `LINGER_S` longer.
- At most one push of each kind is unanswered, and a rejected push is not repeated.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from ssgovern.gateway.xds.resources import ResourceKey, ResourceKind

LINGER_S = 10.0
"""How long an unused cluster stays, for requests that chose their route before it changed."""
_WHOLE = (ResourceKind.CLUSTER, ResourceKind.LISTENER)
"""The kinds of which each push holds all resources, so that leaving one out removes it."""
_GATED = (ResourceKind.FILTER, ResourceKind.LISTENER, ResourceKind.ROUTES)


class EncodedResource(NamedTuple):
    """A resource as it is sent."""

    value: bytes
    is_empty: bool = False
    """Whether these are a cluster's endpoints, and there are none."""


type Catalogue = Mapping[ResourceKind, Mapping[str, EncodedResource]]


class XdsPush(NamedTuple):
    """One response. Its nonce is also its version."""

    kind: ResourceKind
    nonce: str
    resources: Mapping[str, EncodedResource]


@dataclass(slots=True)
class _Subscription:
    names: Sequence[str] = ()
    """The names as the client last listed them."""
    wanted: frozenset[str] | None = frozenset()
    """None for all resources of the kind."""
    due: dict[str, None] = field(default_factory=dict)
    """The names whose change the client has not been sent."""
    suspects: dict[str, None] = field(default_factory=dict)
    """Names that were rejected together. Each is sent again alone, to find the faulty one."""
    nonce: str = ""
    """Of the unanswered push, if there is one."""
    unanswered: Sequence[str] = ()
    rejected: dict[str, str] = field(default_factory=dict)


class PushOrder:
    """The state of one stream. The owner changes `catalogue`, and then calls `on_changed`."""

    def __init__(self, catalogue: Catalogue, *, is_envoy: bool) -> None:
        self.clusters: Mapping[str, EncodedResource] = {}
        """The clusters that the client was last sent."""
        self._catalogue = catalogue
        self._needed = _WHOLE if is_envoy else ()
        """The kinds for which the client is certain to ask."""
        self._subscriptions: dict[ResourceKind, _Subscription] = {}
        self._leaving: dict[str, float | None] = {}
        """Removed clusters that the client still has, and when each goes, once that is known."""
        self._nonces = 0

    def __repr__(self) -> str:
        busy = [
            kind.name
            for kind, subscription in self._subscriptions.items()
            if subscription.due or subscription.nonce
        ]
        return f"<PushOrder busy={busy} leaving={len(self._leaving)}>"

    @property
    def is_settled(self) -> bool:
        """Whether the client has answered for every change, apart from removals of clusters."""
        asked = self._subscriptions
        return all(kind in asked for kind in self._needed) and not any(
            subscription.due or subscription.suspects or subscription.unanswered
            for subscription in asked.values()
        )

    @property
    def wake_s(self) -> float | None:
        """When to call `pushes` again if nothing happens meanwhile."""
        if not self._may_remove():
            return None
        return min(filter(None, self._leaving.values()), default=None)

    def rejections(self) -> dict[ResourceKey, str]:
        """Return the resources whose newest version the client has rejected, with its reasons."""
        return {
            ResourceKey(kind, name): reason
            for kind, subscription in self._subscriptions.items()
            for name, reason in subscription.rejected.items()
        }

    def inherit(self, clusters: Mapping[str, EncodedResource]) -> None:
        """Note the clusters that the client has from an earlier stream: its routes may use them."""
        self.clusters = clusters
        present = self._catalogue[ResourceKind.CLUSTER]
        self._leaving = {name: None for name in clusters if name not in present}

    def on_changed(self, keys: Iterable[ResourceKey]) -> None:
        """Handle resources that were added, changed or removed."""
        for kind, name in keys:
            asked = self._subscriptions.get(kind)
            if asked is None or not (asked.wanted is None or name in asked.wanted):
                continue
            is_present = name in self._catalogue[kind]
            if kind is ResourceKind.CLUSTER and not is_present and name in self.clusters:
                self._leaving[name] = None
            elif is_present or kind in _WHOLE:
                asked.due[name] = None
                if kind is ResourceKind.CLUSTER:
                    self._leaving.pop(name, None)
            if not is_present:
                asked.rejected.pop(name, None)

    def on_request(
        self, kind: ResourceKind, names: Sequence[str], nonce: str, rejection: str | None
    ) -> list[str]:
        """Handle a request, which may also answer a push. Return the names that are new in it."""
        is_first = kind not in self._subscriptions
        asked = self._subscriptions.setdefault(kind, _Subscription())
        if nonce and nonce == asked.nonce:
            self._on_answer(kind, asked, rejection)
        if is_first and not names and kind in _WHOLE:
            # The empty name makes the push due even if there are no resources.
            asked.wanted, asked.due = None, dict.fromkeys(["", *self._catalogue[kind]])
        if asked.wanted is None or names == asked.names:
            return []
        added = [name for name in names if name not in asked.wanted]
        asked.names, asked.wanted = names, frozenset(names)
        # A push without a listener that is not known yet would tell gRPC that there is none.
        known = (name for name in added if name in self._catalogue[kind] or name in self._leaving)
        asked.due = {name: None for name in (*asked.due, *known) if name in asked.wanted}
        asked.rejected = {name: why for name, why in asked.rejected.items() if name in asked.wanted}
        return added

    def _on_answer(self, kind: ResourceKind, asked: _Subscription, rejection: str | None) -> None:
        names, asked.nonce, asked.unanswered = asked.unanswered, "", ()
        if rejection is None:
            for name in list(asked.rejected) if kind in _WHOLE else names:
                asked.rejected.pop(name, None)
        elif kind in _WHOLE:
            # Envoy applies the others, and names the faulty ones in every answer.
            named = [name for name in (*names, *asked.rejected) if name and f"{name}:" in rejection]
            asked.rejected.update(dict.fromkeys(named or names, rejection))
        elif len(names) == 1:
            asked.rejected[names[0]] = rejection
        else:
            asked.suspects.update(dict.fromkeys(names))

    def pushes(self, now_s: float) -> list[XdsPush]:
        """Return what is to be sent now, in order."""
        pushes: list[XdsPush | None] = []
        is_clear = all(kind in self._subscriptions for kind in self._needed[:1])
        for kind in ResourceKind:
            if (asked := self._subscriptions.get(kind)) is None:
                continue
            if is_clear or kind not in _GATED:
                pushes.append(self._maybe_push(kind, asked, may_empty=False))
            is_clear = is_clear and not asked.unanswered and not asked.suspects
            # Clusters are due but unsent while a push that only removes some is unanswered.
            is_clear = is_clear and (kind is ResourceKind.ENDPOINTS or not asked.due)
        if is_clear and (asked := self._subscriptions.get(ResourceKind.ENDPOINTS)) is not None:
            pushes.append(self._maybe_push(ResourceKind.ENDPOINTS, asked, may_empty=True))
        pushes.append(self._maybe_remove(now_s))
        return [push for push in pushes if push is not None]

    def _maybe_push(
        self, kind: ResourceKind, asked: _Subscription, *, may_empty: bool
    ) -> XdsPush | None:
        if asked.nonce or not (asked.due or asked.suspects):
            return None
        if kind in _WHOLE:
            return self._push_whole(kind, asked)
        present = self._catalogue[kind]
        asked.suspects = {name: None for name in asked.suspects if name in present}
        if asked.suspects:
            names = [asked.suspects.popitem()[0]]
        else:
            due = [name for name in asked.due if name in present]
            empty = [name for name in due if present[name].is_empty and not may_empty]
            # A new cluster waits for its endpoints, even if there are none.
            clusters = self._subscriptions.get(ResourceKind.CLUSTER, _Subscription())
            asked.due = {name: None for name in empty if name not in clusters.unanswered}
            names = [name for name in due if name not in asked.due]
        return self._push(kind, asked, names, {name: present[name] for name in names})

    def _push_whole(self, kind: ResourceKind, asked: _Subscription) -> XdsPush | None:
        resources = dict(self._catalogue[kind])
        names, asked.due = list(asked.due), {}
        if kind is ResourceKind.CLUSTER:
            resources.update({name: self.clusters[name] for name in self._leaving})
            # Envoy uses a changed cluster only after it has received the endpoints again.
            self.on_changed(ResourceKey(ResourceKind.ENDPOINTS, name) for name in names)
        if asked.wanted is not None:
            resources = {
                name: resource for name, resource in resources.items() if name in asked.wanted
            }
        if kind is ResourceKind.CLUSTER:
            self.clusters = resources
            self._leaving = {
                name: at_s for name, at_s in self._leaving.items() if name in resources
            }
        return self._push(kind, asked, names, resources)

    def _push(
        self,
        kind: ResourceKind,
        asked: _Subscription,
        names: Sequence[str],
        resources: Mapping[str, EncodedResource],
    ) -> XdsPush | None:
        if not resources and kind not in _WHOLE:
            return None
        self._nonces += 1
        asked.nonce, asked.unanswered = str(self._nonces), names
        return XdsPush(kind, asked.nonce, resources)

    def _may_remove(self) -> bool:
        if not self._leaving or not self.is_settled:
            return False
        asked = self._subscriptions
        # A client that rejected routes still uses the earlier ones.
        is_stale = any(asked[kind].rejected for kind in _GATED if kind in asked)
        return not is_stale and not asked[ResourceKind.CLUSTER].nonce

    def _maybe_remove(self, now_s: float) -> XdsPush | None:
        if not self._may_remove():
            return None
        ends = {name: at_s or now_s + LINGER_S for name, at_s in self._leaving.items()}
        self._leaving = {name: at_s for name, at_s in ends.items() if at_s > now_s}
        if len(self._leaving) == len(ends):
            return None
        return self._push_whole(ResourceKind.CLUSTER, self._subscriptions[ResourceKind.CLUSTER])
