"""Access control on the native port: authentication, required rights and changes of rights."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

import pytest
from google.protobuf.message import Message
from support.builders import ORDERS
from support.native_access import SHOP, command, new_token, set_up, who
from support.nodes import (
    ClosedByNodeError,
    RefusedError,
    Stage,
    config_of,
    run_world,
    serving,
    simulate,
)

from ssgovern.core.controller.access import AccessState
from ssgovern.errors import ErrorCode
from ssgovern.model import ServiceKey
from ssgovern.sdk.client.admin.access import TokenUses, merged_uses
from ssgovern.server.api.native.access import GUARDS, guarded
from ssgovern.server.api.native.server import NativeServer
from ssgovern.server.service.access import token_hash
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import access_pb2, model_pb2, native_pb2
from ssgovern_sim.world.runtime import SimRuntime

CART = ServiceKey("prod", "default", "shop-cart")


async def refused(what: Any) -> ErrorCode:
    with pytest.raises(RefusedError) as caught:
        await what
    return caught.value.code


def test_the_first_token_enables_access_control() -> None:
    """Creating the first token disconnects anonymous clients and rejects new ones."""

    async def body(stage: Stage) -> None:
        stranger = await stage.client("stranger")
        await stranger.register("a")
        await set_up(stage)
        assert await stranger.closed() is ErrorCode.UNAUTHENTICATED
        late = await stage.connect("late")
        assert await refused(late.hello()) is ErrorCode.UNAUTHENTICATED
        assert await refused(late.get()) is ErrorCode.HELLO_REQUIRED

    simulate(body)


def test_an_early_token_counts_as_soon_as_access_control_starts() -> None:
    """A client that reached a joining node before the cluster's tokens did is never rejected."""
    issued: list[tuple[AccessState, str, str]] = []

    async def issue(stage: Stage) -> None:
        admin, token = await set_up(stage)
        await command(admin, role=SHOP)
        shop_token = await new_token(admin, "shop")
        issued.append((stage.node.server.access.state, token, shop_token))

    async def join(stage: Stage) -> None:
        [(state, token, shop_token)] = issued
        admin = await who(stage, token, "admin")
        shop = await who(stage, shop_token, "shop")
        stranger = await who(stage, token[:-4], "stranger")
        await shop.subscribe()
        stage.node.server.access.replace(state)
        await admin.get()
        assert await refused(stranger.get()) is ErrorCode.UNAUTHENTICATED
        assert await shop.closed() is ErrorCode.PERMISSION_DENIED

    simulate(issue)
    simulate(join)


def test_the_hello_reply_names_the_principal() -> None:
    """The hello reply names the principal only if access control is enabled."""

    async def body(stage: Stage) -> None:
        raw = await stage.connect("a")
        assert (await raw.hello()).principal == ""
        _, token = await set_up(stage)
        raw = await stage.connect("b")
        assert (await raw.hello(token=token)).principal == f"token {token.split('_')[1]}"

    simulate(body)


@pytest.mark.parametrize("change", ["tampered", "cut", "unknown"])
def test_an_invalid_token_is_rejected(change: str) -> None:
    """An altered, truncated or unknown token is rejected."""

    async def body(stage: Stage) -> None:
        _, token = await set_up(stage)
        last = "0" if token[-1] != "0" else "1"
        wrong = {
            "tampered": token[:-1] + last,
            "cut": token[:-1],
            "unknown": "ssg_0000000000_" + token.split("_")[2],
        }[change]
        raw = await stage.connect("b")
        assert await refused(raw.hello(token=wrong)) is ErrorCode.UNAUTHENTICATED

    simulate(body)


def test_a_revoked_token_ends_its_connections_within_a_second() -> None:
    """Revoking a token disconnects its clients, and they cannot reconnect."""

    async def body(stage: Stage) -> None:
        admin, _ = await set_up(stage)
        token = await new_token(admin, "registrar")
        client = await who(stage, token, "c")
        await client.register("a")
        await command(admin, revoke_token=token.split("_")[1])
        assert await client.closed() is ErrorCode.UNAUTHENTICATED
        again = await stage.connect("c")
        assert await refused(again.hello(token=token)) is ErrorCode.UNAUTHENTICATED

    simulate(body)


def test_token_usage_is_reported() -> None:
    """Token usage lists the current sessions, or the time the last connection ended."""

    async def body(stage: Stage) -> None:
        admin, admin_token = await set_up(stage)
        used, unused = [await new_token(admin, "reader") for _ in range(2)]
        id_, idle_id = (token.split("_")[1] for token in (used, unused))

        async def uses(name: str) -> TokenUses:
            asking = await who(stage, admin_token, name)
            answer = await command(asking, question=native_pb2.AccessQuestion(uses=True))
            assert not answer.state.tokens
            return merged_uses([answer], is_whole=True)

        client = await who(stage, used, "c")
        assert (await uses("first")).by_token[id_] == (0, 1)
        client.close()
        await asyncio.sleep(305.0)
        found = await uses("second")
        assert found.by_token[id_] in ((5, 0), (6, 0))
        assert idle_id not in found.by_token
        assert found.minutes in (6, 7)

    simulate(body)


def test_a_session_at_several_nodes_is_one() -> None:
    """Token usage is merged across nodes, assuming nothing about old or unresponsive ones."""

    def told(ago: int, count: int, *ids: bytes) -> native_pb2.AccessResponse:
        use = native_pb2.TokenUse(token_id="t", minutes_ago=ago, sessions=count, session_ids=ids)
        return native_pb2.AccessResponse(uses=[use], uses_minutes=90)

    answers = [told(0, 2, b"a", b"b"), told(0, 2, b"b", b"c"), told(7, 0)]
    assert merged_uses(answers, is_whole=True) == ({"t": (0, 3)}, 90)
    assert merged_uses([*answers, told(0, 500)], is_whole=True).by_token["t"].sessions == 500
    older = native_pb2.AccessResponse()
    assert merged_uses([*answers, older], is_whole=True).minutes == 0
    assert merged_uses(answers, is_whole=False).minutes == 0


def test_an_expired_token_ends_its_connections() -> None:
    """A connection is closed when its token expires."""

    async def body(stage: Stage) -> None:
        admin, _ = await set_up(stage)
        state = (await command(admin, question=native_pb2.AccessQuestion())).state
        soon = state.tokens[0].created_at_ms + 5_000
        client = await who(stage, await new_token(admin, "reader", expires_at_ms=soon), "c")
        assert await client.closed() is ErrorCode.UNAUTHENTICATED

    simulate(body, session={"ttl_ms": 60_000})


def test_a_role_change_applies_to_open_connections() -> None:
    """Losing a right fails the next request and disconnects subscribers that needed it."""

    async def body(stage: Stage) -> None:
        admin, _ = await set_up(stage)
        await command(admin, role=SHOP)
        token = await new_token(admin, "shop")
        writer, reader = await who(stage, token, "w"), await who(stage, token, "r")
        await writer.register("a", key=CART)
        await reader.subscribe(CART)
        only_register = access_pb2.AccessRole()
        only_register.CopyFrom(SHOP)
        only_register.grants[0].actions[:] = ["register"]
        await command(admin, role=only_register)
        assert await reader.closed() is ErrorCode.PERMISSION_DENIED
        await writer.register("b", key=CART)
        assert await refused(writer.get(CART)) is ErrorCode.PERMISSION_DENIED

    simulate(body)


def test_a_right_is_for_its_services() -> None:
    """Reads and registrations outside a right's scope fail with an error naming the missing
    right."""

    async def body(stage: Stage) -> None:
        admin, _ = await set_up(stage)
        await command(admin, role=SHOP)
        client = await who(stage, await new_token(admin, "shop"), "c")
        await client.register("a", key=CART)
        assert await client.ids(CART) == ["a"]
        for key in (ORDERS, CART._replace(namespace="test"), CART._replace(group="other")):
            assert await refused(client.register("a", key=key)) is ErrorCode.PERMISSION_DENIED
            assert await refused(client.subscribe(key)) is ErrorCode.PERMISSION_DENIED
            with pytest.raises(RefusedError, match="lacks the right 'read'") as caught:
                await client.get(key)
            assert caught.value.fields["namespace"] == key.namespace
            assert caught.value.fields["action"] == "read"

    simulate(body)


def _cases() -> dict[str, tuple[MessageType, Message, str]]:
    key = key_to_wire(CART)
    change, out = (
        native_pb2.InstanceChange(weight=2.0),
        native_pb2.InstanceChange(out_of_service=True),
    )
    return {
        "register": (
            MessageType.REGISTER,
            native_pb2.RegisterRequest(registrations=[native_pb2.Registration(service=key)]),
            "register",
        ),
        "own": (
            MessageType.UPDATE,
            native_pb2.UpdateRequest(service=key, instance_id="a", change=change),
            "register",
        ),
        "any-owner": (
            MessageType.UPDATE,
            native_pb2.UpdateRequest(service=key, instance_id="a", change=change, any_owner=True),
            "write",
        ),
        "out-of-service": (
            MessageType.UPDATE,
            native_pb2.UpdateRequest(service=key, instance_id="a", change=out),
            "write",
        ),
        "deregister": (
            MessageType.DEREGISTER,
            native_pb2.DeregisterRequest(service=key, instance_id="a"),
            "register",
        ),
        "deregister-any": (
            MessageType.DEREGISTER,
            native_pb2.DeregisterRequest(service=key, instance_id="a", any_owner=True),
            "write",
        ),
        "get": (MessageType.GET, native_pb2.GetRequest(service=key), "read"),
        "list": (
            MessageType.LIST_SERVICES,
            native_pb2.ListServicesRequest(namespace="prod"),
            "read",
        ),
        "changes": (
            MessageType.CHANGES,
            native_pb2.ChangesRequest(
                pattern=native_pb2.Pattern(namespace="prod", group="default")
            ),
            "read",
        ),
        "subscribe": (MessageType.SUBSCRIBE, native_pb2.SubscribeRequest(service=key), "read"),
        "subscribe-prefix": (
            MessageType.SUBSCRIBE,
            native_pb2.SubscribeRequest(
                pattern=native_pb2.Pattern(namespace="prod", group="default")
            ),
            "read",
        ),
        "status": (MessageType.STATUS, native_pb2.StatusRequest(), "read"),
        "namespaces": (MessageType.NAMESPACES, native_pb2.NamespacesRequest(), "read"),
        "find": (
            MessageType.FIND_INSTANCES,
            native_pb2.FindInstancesRequest(text="a"),
            "read",
        ),
        "events": (MessageType.EVENTS, native_pb2.EventsRequest(), "read"),
        "sessions": (MessageType.SESSIONS, native_pb2.SessionsRequest(), "read"),
        "read-shard": (MessageType.READ_SHARD, native_pb2.ReadShardRequest(shard=1), "read"),
        "claim": (MessageType.CLAIM, native_pb2.ClaimRequest(), "register"),
        "command": (MessageType.CLUSTER_COMMAND, native_pb2.ClusterCommandRequest(stay=1), "admin"),
        "access": (
            MessageType.ACCESS,
            native_pb2.AccessRequest(question=native_pb2.AccessQuestion()),
            "admin",
        ),
    }


CASES = _cases()
ROLES = {
    "reader": {"read"},
    "registrar": {"read", "register"},
    "operator": {"read", "register", "write"},
    "admin": {"read", "register", "write", "admin"},
    "shop": {"read", "register"},
}
EVERYWHERE = {"sessions", "read-shard"}
"""What takes a right for all services, which the role `shop` has not."""


@pytest.mark.parametrize("role", ROLES)
def test_each_role_may_do_what_it_is_for(role: str) -> None:
    """For every request type and role, access is denied exactly if the role lacks the right."""

    async def body(stage: Stage) -> None:
        admin, _ = await set_up(stage)
        await command(admin, role=SHOP)
        client = await who(stage, await new_token(admin, role), "c")
        for name, (type_, request, action) in CASES.items():
            denied = False
            try:
                await client.ask(type_, request)
            except RefusedError as error:
                denied = error.code is ErrorCode.PERMISSION_DENIED
            lacks = action not in ROLES[role] or (role == "shop" and name in EVERYWHERE)
            assert denied is lacks, name

    simulate(body)


def test_every_request_type_declares_its_right() -> None:
    """Every request type declares the right it requires."""
    assert set(NativeServer.handlers) == set(GUARDS)


def test_an_undeclared_request_type_requires_admin() -> None:
    """A request type without a declared right is allowed for admins only."""

    async def body(stage: Stage) -> None:
        admin, _ = await set_up(stage)
        operator = await who(stage, await new_token(admin, "operator"), "o")
        answered: list[str] = []
        handlers = {9_999: lambda connection, *_: answered.append(connection.principal.name)}
        stage.node.server.handlers = guarded(handlers)
        assert await refused(operator.ask(9_999)) is ErrorCode.PERMISSION_DENIED
        assert answered == []

    simulate(body)


def test_a_backup_has_the_hashes_if_an_admin_takes_it() -> None:
    """Only admins can back up credential hashes, only from an up-to-date node, and it is
    audited."""

    async def body(stage: Stage) -> None:
        admin, token = await set_up(stage)
        for_backup = native_pb2.AccessQuestion(for_backup=True)
        answer = await command(admin, question=for_backup)
        assert answer.for_backup
        assert answer.state.tokens[0].hash == token_hash(token.split("_")[2])
        audit = await admin.ask(MessageType.AUDIT, native_pb2.AuditRequest(limit=1))
        assert native_pb2.AuditResponse.FromString(audit).entries[0].action == "back_up_access"
        reader = await who(stage, await new_token(admin, "reader"), "r")
        code = await refused(command(reader, question=for_backup))
        assert code is ErrorCode.PERMISSION_DENIED
        stage.node.access.is_behind = lambda: True
        assert await refused(command(admin, question=for_backup)) is ErrorCode.UNAVAILABLE

    simulate(body)


def test_hashes_and_tokens_are_never_listed() -> None:
    """Listings contain no hashes, and a token appears in only one response."""

    async def body(stage: Stage) -> None:
        admin, token = await set_up(stage)
        answer = await command(admin, question=native_pb2.AccessQuestion())
        assert answer.enforced
        assert [access_token.id for access_token in answer.state.tokens] == [token.split("_")[1]]
        assert answer.state.tokens[0].hash == b""
        assert token.split("_")[2].encode() not in answer.SerializeToString()
        with_hash = native_pb2.AccessUserChange(name="ann", create=True, password_hash="x")
        assert await refused(command(admin, user=with_hash)) is ErrorCode.INVALID_ARGUMENT

    simulate(body)


def test_access_control_survives_a_restart() -> None:
    """A restarted node restores its principals before it accepts connections."""
    tokens: list[str] = []

    def life(body: Callable[[Stage], Any]) -> Callable[[SimRuntime], Any]:
        async def run(runtime: SimRuntime) -> None:
            async with serving(config_of("/srv/node"), runtime) as stage:
                await body(stage)

        return run

    async def first(stage: Stage) -> None:
        admin, token = await set_up(stage)
        revoked = await new_token(admin, "reader")
        await command(admin, revoke_token=revoked.split("_")[1])
        tokens.extend([token, revoked])

    async def second(stage: Stage) -> None:
        late = await stage.connect("late")
        assert await refused(late.hello()) is ErrorCode.UNAUTHENTICATED
        late = await stage.connect("late")
        assert await refused(late.hello(token=tokens[1])) is ErrorCode.UNAUTHENTICATED
        admin = await who(stage, tokens[0], "admin")
        assert await admin.ids() == []

    run_world(3, life(first), life(second))


def test_the_last_admin_stays() -> None:
    """The last admin cannot be removed."""

    async def body(stage: Stage) -> None:
        admin, token = await set_up(stage)
        mine = token.split("_")[1]
        assert await refused(command(admin, revoke_token=mine)) is ErrorCode.INVALID_ARGUMENT
        await new_token(admin, "admin")
        await command(admin, revoke_token=mine)
        with pytest.raises(ClosedByNodeError):
            await admin.receive()

    simulate(body)


def test_operator_changes_and_denials_are_audited() -> None:
    """Operator changes and denials are audited without secrets; a client's own writes are not."""

    async def body(stage: Stage) -> None:
        admin, _ = await set_up(stage)
        token = await new_token(admin, "reader")
        owner = await who(stage, await new_token(admin, "registrar"), "owner")
        await owner.register("a")
        await owner.ask(
            MessageType.UPDATE,
            native_pb2.UpdateRequest(
                service=key_to_wire(ORDERS),
                instance_id="a",
                change=native_pb2.InstanceChange(weight=3.0),
            ),
        )
        reader = await who(stage, token, "r")
        assert await refused(reader.register("b")) is ErrorCode.PERMISSION_DENIED
        await admin.deregister("a", any_owner=True)
        late = await stage.connect("late")
        assert await refused(late.hello(token=token[:-1])) is ErrorCode.UNAUTHENTICATED
        assert await refused(reader.ask(MessageType.AUDIT)) is ErrorCode.PERMISSION_DENIED
        answer = native_pb2.AuditResponse.FromString(await admin.ask(MessageType.AUDIT))
        seen = [(entry.action, entry.outcome) for entry in reversed(answer.entries)]
        assert seen == [
            ("create_token", "ok"),
            ("create_token", "ok"),
            ("create_token", "ok"),
            ("register", "permission_denied"),
            ("deregister", "ok"),
            ("hello", "unauthenticated"),
            ("audit", "permission_denied"),
        ]
        assert all(entry.origin and entry.time_ms for entry in answer.entries)
        assert [entry.number for entry in answer.entries] == list(range(7, 0, -1))
        assert token.split("_")[2].encode() not in answer.SerializeToString()
        page = native_pb2.AuditRequest(limit=2, before=4)
        answer = native_pb2.AuditResponse.FromString(await admin.ask(MessageType.AUDIT, page))
        assert [entry.number for entry in answer.entries] == [3, 2]

    simulate(body)


def test_a_write_only_client_sees_only_its_own_instances() -> None:
    """A write-only client sees its own instances in full, but only id, revision and lease of
    others."""

    async def body(stage: Stage) -> None:
        admin, _ = await set_up(stage)
        grant = access_pb2.AccessGrant(
            namespace=ORDERS.namespace, service="*", actions=["register", "write"]
        )
        await command(admin, role=access_pb2.AccessRole(name="blind", grants=[grant]))
        blind = await who(stage, await new_token(admin, "blind"), "blind")
        await admin.register("a")
        await blind.register("b")

        async def changed(name: str, **more: bool) -> model_pb2.Instance:
            request = native_pb2.UpdateRequest(
                service=key_to_wire(ORDERS),
                instance_id=name,
                any_owner=True,
                change=native_pb2.InstanceChange(out_of_service=True),
                **more,
            )
            answer = await blind.ask(MessageType.UPDATE, request)
            return native_pb2.UpdateResponse.FromString(answer).instance

        others = await changed("a")
        assert {field.name for field, _ in others.ListFields()} == {"id", "revision"}
        assert (await changed("b")).host
        assert await refused(changed("a", return_previous=True)) is ErrorCode.PERMISSION_DENIED

    simulate(body)


def test_a_token_is_revoked_by_its_whole_text_too() -> None:
    """Revoking by the full token, even an unknown one, leaks its secret to neither reply nor
    audit."""

    async def body(stage: Stage) -> None:
        admin, _ = await set_up(stage)
        token = await new_token(admin, "reader")
        reader = await who(stage, token, "r")
        await command(admin, revoke_token=token)
        with pytest.raises(ClosedByNodeError):
            await reader.receive()
        with pytest.raises(RefusedError) as caught:
            await command(admin, revoke_token=token.replace("ssg_", "ssg_f"))
        secret = token.split("_")[2]
        assert secret not in str(caught.value)
        answer = await admin.ask(MessageType.AUDIT)
        assert b"revoke_token" in answer
        assert secret.encode() not in answer

    simulate(body)


def test_the_audit_records_previous_values() -> None:
    """The audit has the old values of a committed change, and the request and error of a failed
    one."""

    async def body(stage: Stage) -> None:
        admin, _ = await set_up(stage)
        owner = await who(stage, await new_token(admin, "registrar"), "owner")
        await owner.register("a")

        async def update(instance_id: str, **fields: Any) -> None:
            wanted = native_pb2.InstanceChange(**fields)
            request = native_pb2.UpdateRequest(
                service=key_to_wire(ORDERS),
                instance_id=instance_id,
                any_owner=True,
                change=wanted,
            )
            await admin.ask(MessageType.UPDATE, request)

        await update("a", weight=3.0, out_of_service=True, metadata_set={"note": "x"})
        assert await refused(update("b", weight=4.0)) is ErrorCode.NOT_FOUND
        await admin.deregister("a", any_owner=True)
        await admin.deregister("a", any_owner=True)
        answer = native_pb2.AuditResponse.FromString(await admin.ask(MessageType.AUDIT))
        gone, nothing, wanted, changed = [answer.entries[at] for at in (1, 0, 2, 3)]
        assert changed.target == "prod/default/orders/a"
        assert {field.name: (field.before, field.after) for field in changed.changes} == {
            "weight": ("100", "3"),
            "enabled": ("yes", "no"),
            "metadata.note": ("", "x"),
        }
        assert (wanted.outcome, list(wanted.changes)) == ("not_found", [])
        assert "weight: 4" in wanted.detail
        [address] = gone.changes
        assert (address.name, address.before, address.after) == ("address", "10.0.0.1:8080", "")
        assert (nothing.action, list(nothing.changes)) == ("deregister", [])

    simulate(body)


def test_the_audit_is_there_after_a_restart() -> None:
    """Audit entries survive a restart, and their numbering continues."""
    tokens: list[str] = []

    async def first(runtime: SimRuntime) -> None:
        async with serving(config_of("/srv/node"), runtime) as stage:
            _, token = await set_up(stage)
            tokens.append(token)

    async def second(runtime: SimRuntime) -> None:
        async with serving(config_of("/srv/node"), runtime) as stage:
            admin = await who(stage, tokens[0], "admin")
            await new_token(admin, "reader")
            answer = native_pb2.AuditResponse.FromString(await admin.ask(MessageType.AUDIT))
            assert [entry.number for entry in answer.entries] == [2, 1]

    run_world(5, first, second)
