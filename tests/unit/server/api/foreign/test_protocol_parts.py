"""A small protocol, built only from the parts that a node hands to one."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest
from support.foreign import ADMIN, GUARDED, Served, with_protocols
from support.ports import free_port

from ssgovern.capabilities.configuration.cached_items import CachedItems
from ssgovern.capabilities.configuration.items_for import PUBLISH, ItemsFor
from ssgovern.core.registry.silence import Silence
from ssgovern.errors import (
    InvalidArgumentError,
    OverloadedError,
    PermissionDeniedError,
    ShuttingDownError,
    SsGovernError,
    UnavailableError,
)
from ssgovern.model import ServiceKey
from ssgovern.runtime.real import RealRuntime
from ssgovern.runtime.tasks import cancelled
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.sdk.client.registrations.registrar import LeaseRegistrar
from ssgovern.sdk.configuration.audience import AudienceIdentity
from ssgovern.sdk.configuration.release_publisher import ToRelease
from ssgovern.sdk.configuration.syntax import is_syntax_error
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.foreign.connection_leases import ConnectionLeases, Write
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.server.api.foreign.instance_writer import InstanceWriter, LeaseName, Lifetime
from ssgovern.server.api.foreign.tcp import TcpConnection, TcpPort
from ssgovern.server.node import protocols
from ssgovern.server.node.config.load import load_config
from ssgovern.wire.pb import configuration_pb2 as pb
from ssgovern.wire.pb import model_pb2, native_pb2

ORDERS = ServiceKey("default", "default", "orders")
ANYBODY = AudienceIdentity("host", (), "", {})
KEYS = {**GUARDED, "config.keys": "0a" * 32}


@asynccontextmanager
async def protocol(served: Served) -> AsyncIterator[ProtocolContext]:
    """Yield what the node hands to a protocol; no port of that protocol is opened."""
    flags = {"data_dir": "unused", "eureka.port": "1"}
    config = load_config(None, {}, flags)
    async with protocols.serving(served.node, config, RealRuntime()) as contexts:
        yield contexts["eureka"]


async def token_with(served: Served, role: str, service: str, *actions: str) -> str:
    access = AccessAdministration(served.registry)
    await access.set_role(role, [("default", service, actions)])
    return (await access.create_token(roles=[role])).token


async def until(holds: Callable[[], object]) -> None:
    while not holds():
        await asyncio.sleep(0.01)


def text(content: str) -> pb.ConfigVersion:
    return pb.ConfigVersion(type="text", content=content.encode())


class Presence(TcpConnection):
    """A client sends its token, and is an instance of `orders` while it stays connected."""

    def __init__(self, context: ProtocolContext, leases: ConnectionLeases, port: TcpPort) -> None:
        super().__init__(port)
        self._context, self._leases = context, leases
        self._caller: Caller | None = None
        self._name = LeaseName(ORDERS, "a", str(id(self)))

    def on_opened(self, transport: asyncio.Transport) -> None:
        self._leases.add(self)
        transport.write(b"hello\n")

    def data_received(self, data: bytes) -> None:
        self._caller = self._context.callers.by_token(data.decode(), self.address)
        self.port.start(self.on_lease_ended(self._name))

    def on_closed(self) -> None:
        self._leases.on_closed(self, 0.0)

    def check_rights(self) -> None:
        if self._caller is not None:
            self._context.access.check(self._caller.principal, "register", *ORDERS)

    def close(self, reason: str = "") -> None:
        if self.transport is not None:
            self.transport.write(reason.encode())
        self.disconnect()

    origin = None

    def silence(self, now_s: float) -> Silence:
        return Silence(0, 1, 1)

    def leases(self) -> list[LeaseName]:
        return [] if self._caller is None else [self._name]

    async def on_lease_ended(self, name: LeaseName) -> None:
        assert self._caller is not None
        instance = model_pb2.Instance(id=name.id, host="h", port=1, weight=1)
        await self._context.instance_writer.register(
            self._caller, name.key, instance, Lifetime(0, 600_000), holder=name.holder
        )

    def on_write_failed(self) -> None:
        self.close()

    def removals(self) -> list[Write]:
        return [self._remove] if self.leases() else []

    async def _remove(self) -> None:
        assert self._caller is not None
        await self._context.instance_writer.deregister(self._caller, self._name)


def test_instances_live_as_long_as_their_connection(tmp_path: Path) -> None:
    """A lost lease returns; a lost connection or right ends it; a full port refuses."""

    async def body(served: Served) -> None:
        port, token = free_port(), await token_with(served, "app", "orders", "register")

        async def connect() -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            assert await reader.readline() == b"hello\n"
            writer.write(token.encode())
            await until(lambda: orders.instances)
            return reader, writer

        async with protocol(served) as context, served.registry.subscribe("orders") as orders:
            context.connections_max = 1
            leases = ConnectionLeases(context.instance_writer)
            make = partial(Presence, context, leases)
            async with context.serving_tcp("127.0.0.1", port, make) as tcp:
                tcp.start(leases.renew(0.02))
                tcp.start(leases.remove_lost(0.02))
                _, writer = await connect()
                first = orders.instances[0].revision
                await served.registry.deregister("orders", "a", any_owner=True)
                await until(lambda: orders.instances and orders.instances[0].revision > first)

                _, refused = await asyncio.open_connection("127.0.0.1", port)
                await until(lambda: context.responses["refused"])
                refused.close()
                writer.close()
                await until(lambda: not orders.instances)

                reader, writer = await connect()
                await token_with(served, "app", "other", "register")
                assert b"lacks the right 'register'" in await reader.read()
                writer.close()

    with_protocols(tmp_path, "", body, GUARDED)


@pytest.mark.parametrize(
    ("error", "is_reported"),
    [(ShuttingDownError("stopping"), False), (UnavailableError("starting"), True)],
)
def test_a_failed_local_renewal_does_not_end_the_port(
    error: SsGovernError, is_reported: bool
) -> None:
    """Regression: the error ended the port's task, and so a clean stop became a crash."""

    async def main() -> None:
        renew_locally, name = Mock(side_effect=error), LeaseName(ORDERS, "a")
        registrar = LeaseRegistrar(Mock(), renew_locally=renew_locally)
        writer = InstanceWriter("test", registrar, Mock(), Mock(), Mock())
        assert await writer.renew_held([name]) == [error]
        leases, holder = ConnectionLeases(writer), Mock(leases=lambda: [name])
        leases.add(holder)
        renewing = asyncio.create_task(leases.renew(0.001))
        await until(lambda: renewing.done() or renew_locally.call_count > 2)
        assert not renewing.done()
        await cancelled(renewing)
        assert holder.on_write_failed.called == is_reported

    asyncio.run(main())


def test_every_use_of_an_item_needs_its_right(tmp_path: Path) -> None:
    """A caller with all rights to other items gets nothing from `ItemsFor` or the cache."""

    async def body(served: Served) -> None:
        await served.registry.configuration.publish("orders", "a")
        await served.registry.configuration.publish("mine", "a")
        rights = "config-read", "config-read-secret", "config-publish"
        token = await token_with(served, "app", "mine*", *rights)
        async with protocol(served) as context:
            caller = context.callers.by_token(token, "10.0.0.1")
            items = ItemsFor.client(context, caller)
            sdk, mine = await items.configuration("default"), ORDERS._replace(service="mine-1")
            system = await items.configuration("ssg-system")
            for use in (
                partial(items.read, ORDERS),
                partial(items.latest, ORDERS),
                partial(items.reading_with(PUBLISH).latest, ORDERS),
                partial(items.proposal, ORDERS, 1),
                partial(items.released, ORDERS),
                partial(items.publish, ORDERS, text("b")),
                partial(items.validate, ORDERS, text("b")),
                partial(items.decide, mine, 1, approve=True),
                partial(items.decide, ORDERS, 1, approve=False),
                partial(items.purge, mine, 0),
                partial(items.release, mine, {"orders": ToRelease(text("b"), None)}),
                partial(items.release, ORDERS, {"mine": ToRelease(text("b"), None)}),
                partial(items.roll_back, ORDERS, "mine-1", ""),
                partial(sdk.get, "orders"),
                partial(sdk.history, "orders"),
                partial(sdk.followers, "orders"),
                partial(sdk.publish, "orders", "b"),
                partial(sdk.delete, "orders"),
                system.items,
                system.groups,
                partial(CachedItems(context).read, caller, ORDERS, ANYBODY),
            ):
                with pytest.raises(PermissionDeniedError):
                    await use()
            assert [item.name for item in await sdk.items()] == ["mine"]
        assert (await served.registry.configuration.get("orders")).version == 1

    with_protocols(tmp_path, "", body, GUARDED)


def test_a_callers_change_is_signed_audited_and_read_back(tmp_path: Path) -> None:
    """The caller is the author; a secret stays one, and only a permitted read reveals it."""

    async def body(served: Served) -> None:
        await served.registry.configuration.publish("orders", "old", secret=True)
        token = await token_with(served, "app", "orders", "config-read", "config-publish")
        async with protocol(served) as context:
            caller, admin = (
                context.callers.by_token(text, "10.0.0.1") for text in (token, ADMIN.text)
            )
            items, cached = ItemsFor.client(context, caller), CachedItems(context)
            with pytest.raises(PermissionDeniedError, match="config-read-secret"):
                await cached.read(caller, ORDERS, ANYBODY)
            await items.publish(ORDERS, pb.ConfigVersion(type="text", content=b"new", author="x"))
            assert (await items.version(ORDERS)).content == b""
            found = await cached.read(admin, ORDERS, ANYBODY)
            assert found is not None
            assert caller.principal is not None
            assert (found.content, found.secret) == (b"new", True)
            assert found.author == caller.principal.name
        entries = served.node.audit.page(native_pb2.AuditRequest()).entries
        noted = sorted((entry.action, entry.origin) for entry in entries if entry.way == "eureka")
        assert noted == [("publish", "10.0.0.1"), ("read-secret", "10.0.0.1")]

    with_protocols(tmp_path, "", body, KEYS)


def test_single_items_leave_room_for_groups(tmp_path: Path) -> None:
    """A cache full of observed items refuses another item, but still follows a group."""

    async def body(served: Served) -> None:
        await served.registry.configuration.publish("other", "a")
        async with protocol(served) as context:
            cache, other = context.item_cache, ORDERS._replace(service="other")
            dropped: list[ServiceKey] = []
            (await cache.follow(other)).on_dropped.append(partial(dropped.append, other))
            (await cache.follow(ORDERS)).observers[print] = None
            assert dropped == [other]
            with pytest.raises(OverloadedError, match="1 items"):
                await cache.open(other)
            group = await cache.group("default", "default")
            assert [version.content for version in group.copy_of(other).messages()] == [b"a"]

    with_protocols(tmp_path, "", body, {"limits.followed_max": "1"})


def test_the_right_to_publish_a_switch_suffices_to_set_it(tmp_path: Path) -> None:
    """The node reads the document for such a caller, and for no caller without that right."""
    port = free_port()

    async def body(served: Served) -> None:
        for service in ("orders", "other"):
            rules = f"kind: switch\nservice: {service}\nrules:\n- name: closed\n  on: false\n"
            await served.registry.configuration.publish(f"@{service}/ssg-rules.switch.yaml", rules)
        token = await token_with(served, "call", "default/@orders/*", "config-publish")
        for service, status in (("orders", 200), ("other", 403)):
            answer = await served.http["eureka"].post(
                f"http://127.0.0.1:{port}/api/v1/namespaces/default/switches/default",
                json={"service": service, "name": "closed", "on": True},
                headers={"authorization": f"Bearer {token}"},
            )
            assert answer.status_code == status, answer.text

    with_protocols(tmp_path, "eureka", body, {**GUARDED, "http.port": str(port)})


def test_a_syntax_error_is_known_by_its_field(tmp_path: Path) -> None:
    """A node names the malformed type."""

    async def body(served: Served) -> None:
        with pytest.raises(InvalidArgumentError) as caught:
            await served.registry.configuration.publish("a.json", "{")
        assert caught.value.fields["syntax"] == "json"
        assert is_syntax_error(InvalidArgumentError("reworded", **caught.value.fields))
        assert not is_syntax_error(InvalidArgumentError("a.json: too deep", field="content"))

    with_protocols(tmp_path, "", body)
