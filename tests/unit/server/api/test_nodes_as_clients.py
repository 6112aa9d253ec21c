"""A node as the client of another, at the native port."""

from __future__ import annotations

import pytest
from support.access_site import HASH, SECRET
from support.nodes import RefusedError, Stage, simulate

from ssgovern.core.controller.access import AccessState, Token
from ssgovern.errors import ErrorCode
from ssgovern.model import ServiceKey
from ssgovern.wire.capability import request_to
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import configuration_pb2, native_pb2

CART = ServiceKey("prod", "default", "cart")
CHANGE = native_pb2.UpdateRequest(
    service=key_to_wire(CART),
    instance_id="a",
    change=native_pb2.InstanceChange(out_of_service=True),
    any_owner=True,
)


def test_node_changes_are_audited_and_tokens_are_single_use() -> None:
    """A node's token cannot be replayed on another connection, and its changes are audited."""

    async def body(stage: Stage) -> None:
        access = stage.node.access
        access.replace(AccessState({}, {"t": Token("t", HASH, roles=("admin",))}, {}))
        assert access.nodes is not None
        admin, node = await stage.connect("admin"), await stage.connect("node")
        await admin.hello(token=f"ssg_t_{SECRET}")
        await admin.register("a", key=CART)
        recorded = await node.answer_as_node(access.nodes)
        assert (await node.hello(token=recorded)).principal == "node 1"
        await node.ask(MessageType.UPDATE, CHANGE)
        entries = stage.node.audit.page(native_pb2.AuditRequest(who="node 1")).entries
        assert [(entry.action, entry.outcome) for entry in entries] == [("update", "ok")]
        node.close()
        for asks_first in (False, True):
            again = await stage.connect("node")
            if asks_first:
                await again.ask(MessageType.CHALLENGE)
            with pytest.raises(RefusedError) as refused:
                await again.hello(token=recorded)
            assert refused.value.code is ErrorCode.UNAUTHENTICATED

    simulate(body)


def test_only_nodes_act_on_behalf_of_others() -> None:
    """Only a node may publish or list items on behalf of another principal."""

    async def body(stage: Stage) -> None:
        access = stage.node.access
        access.replace(AccessState({}, {"t": Token("t", HASH, roles=("admin",))}, {}))
        assert access.nodes is not None
        admin, node = await stage.connect("admin"), await stage.connect("node")
        await admin.hello(token=f"ssg_t_{SECRET}")
        await node.hello(token=await node.answer_as_node(access.nodes))
        authors = []
        for number, client in enumerate((admin, node)):
            version = configuration_pb2.ConfigVersion(
                type="text", content=b"%d" % number, author="ann"
            )
            request = configuration_pb2.PublishConfigRequest(
                item=key_to_wire(CART._replace(service=f"item-{number}")), version=version
            )
            said = await client.ask(
                MessageType.CAPABILITY, request_to("config", "publish", request)
            )
            authors.append(configuration_pb2.PublishConfigResponse.FromString(said).version.author)
        assert authors == ["token t", "ann"]
        reach = key_to_wire(ServiceKey("prod", "config@@default", "item-1"))
        asked = configuration_pb2.ListConfigRequest(
            namespace="prod", group="default", reach=[reach]
        )
        seen = []
        for client in (admin, node):
            said = await client.ask(MessageType.CAPABILITY, request_to("config", "list", asked))
            found = configuration_pb2.ListConfigResponse.FromString(said).items
            seen.append([line.item.service for line in found])
        assert seen == [["item-0", "item-1"], ["item-1"]]

    simulate(body)
