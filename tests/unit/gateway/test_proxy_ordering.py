"""The order of pushes on one xDS stream."""

from __future__ import annotations

from ssgovern.gateway.xds.ordering import LINGER_S, EncodedResource, PushOrder, XdsPush
from ssgovern.gateway.xds.resources import ResourceKey, ResourceKind

CLUSTER, ENDPOINTS, SECRET, FILTER, LISTENER, ROUTES = ResourceKind


class Client:
    """A stream whose client has settled on the cluster `a` and the route table `table`."""

    def __init__(self) -> None:
        self.catalogue: dict[ResourceKind, dict[str, EncodedResource]] = {
            kind: {} for kind in ResourceKind
        }
        self.order = PushOrder(self.catalogue, is_envoy=True)
        self.names = {CLUSTER: [], ENDPOINTS: ["a"], LISTENER: [], ROUTES: ["table"]}
        self.last: dict[ResourceKind, XdsPush] = {}
        self.put((CLUSTER, "a"), (ENDPOINTS, "a"), (LISTENER, "port"), (ROUTES, "table"))

    def settled(self) -> Client:
        for kind, names in self.names.items():
            self.order.on_request(kind, names, "", None)
        while sent := self.sent():
            self.answer(*sent)
        assert self.order.is_settled
        return self

    def put(self, *keys: tuple[ResourceKind, str], is_empty: bool = False) -> None:
        for kind, name in keys:
            self.catalogue[kind][name] = EncodedResource(b"", is_empty)
        self.order.on_changed(ResourceKey(*key) for key in keys)

    def remove(self, kind: ResourceKind, name: str) -> None:
        del self.catalogue[kind][name]
        self.order.on_changed([ResourceKey(kind, name)])

    def ask(self, kind: ResourceKind, *names: str) -> None:
        self.names[kind] = list(names)
        self.order.on_request(kind, list(names), "", None)

    def sent(self, now_s: float = 1.0) -> dict[ResourceKind, list[str]]:
        pushes = self.order.pushes(now_s)
        self.last.update({push.kind: push for push in pushes})
        return {push.kind: sorted(push.resources) for push in pushes}

    def answer(self, *kinds: ResourceKind, rejection: str | None = None) -> None:
        for kind in kinds:
            self.order.on_request(kind, self.names[kind], self.last[kind].nonce, rejection)


def test_a_move_makes_before_it_breaks() -> None:
    """Clusters, endpoints, routes, then the emptied endpoints, and the removal much later."""
    client = Client().settled()
    client.put((CLUSTER, "b"), (ENDPOINTS, "b"), (ROUTES, "table"))
    client.put((ENDPOINTS, "a"), is_empty=True)
    client.remove(CLUSTER, "a")
    assert client.sent() == {CLUSTER: ["a", "b"]}
    client.ask(ENDPOINTS, "a", "b")
    assert client.sent() == {ENDPOINTS: ["b"]}
    client.answer(ENDPOINTS)
    assert client.sent() == {}
    client.answer(CLUSTER)
    assert client.sent() == {ROUTES: ["table"]}
    client.answer(ROUTES)
    assert not client.order.is_settled
    assert client.sent() == {ENDPOINTS: ["a"]}
    client.answer(ENDPOINTS)
    assert client.sent() == {}
    assert client.order.is_settled
    assert client.order.wake_s == 1.0 + LINGER_S
    assert client.sent(1.0 + LINGER_S) == {CLUSTER: ["b"]}


def test_a_change_of_endpoints_sends_only_those() -> None:
    """Other clusters' endpoints are not repeated."""
    client = Client()
    client.put((CLUSTER, "b"), (ENDPOINTS, "b"))
    client.names[ENDPOINTS] = ["a", "b"]
    client.settled().put((ENDPOINTS, "b"))
    assert client.sent() == {ENDPOINTS: ["b"]}


def test_rejected_routes_keep_their_clusters_until_they_are_mended() -> None:
    """Envoy still uses the earlier routes, and the rejected ones are not sent again."""
    client = Client().settled()
    client.put((ROUTES, "table"))
    client.remove(CLUSTER, "a")
    assert client.sent() == {ROUTES: ["table"]}
    client.answer(ROUTES, rejection="bad")
    assert client.sent() == client.sent(1e6) == {}
    assert client.order.rejections() == {(ROUTES, "table"): "bad"}
    client.put((ROUTES, "table"))
    client.answer(*client.sent())
    assert client.order.rejections() == {}
    assert (client.sent(), client.sent(1e6)) == ({}, {CLUSTER: []})


def test_one_faulty_resource_does_not_block_those_sent_with_it() -> None:
    """After a rejection, each is sent alone, and only the faulty one stays rejected."""
    client = Client()
    client.names[FILTER] = ["bad", "good"]
    client.settled().put((FILTER, "bad"), (FILTER, "good"))
    while sent := client.sent():
        client.answer(FILTER, rejection="no" if "bad" in sent[FILTER] else None)
    assert client.order.rejections() == {(FILTER, "bad"): "no"}
    assert client.order.is_settled


def test_an_adopted_envoy_keeps_its_clusters_until_its_routes_are_new() -> None:
    """It asks for everything at once, and its routes name clusters that no longer exist."""
    client = Client()
    client.order.inherit({"old": EncodedResource(b"")})
    client.ask(ROUTES, "table")
    assert client.sent() == {}
    client.ask(CLUSTER)
    assert client.sent() == {CLUSTER: ["a", "old"]}


def test_grpc_is_not_told_that_a_listener_is_missing_before_that_is_known() -> None:
    """The answer waits for the listener."""
    client = Client()
    client.order = PushOrder(client.catalogue, is_envoy=False)
    client.ask(LISTENER, "orders")
    assert client.sent() == {}
    client.put((LISTENER, "orders"))
    assert client.sent() == {LISTENER: ["orders"]}
