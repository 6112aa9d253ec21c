"""Every operation that changes something or reveals a secret, at each interface that has it.

The rights are those that the manual names, and are not taken from the source.
"""

from __future__ import annotations

import base64
import io
import json
import zipfile
from collections.abc import Awaitable, Callable
from functools import partial
from typing import NamedTuple

import ssgovern
from ssgovern.capabilities.rollouts.model import RolloutPlan
from ssgovern.capabilities.rollouts.record import RolloutRecord, state_of
from ssgovern.capabilities.transactions.admin_client import TransactionOperator
from ssgovern.sdk.client.admin.access import AccessAdministration as Access
from ssgovern.sdk.client.capability import in_namespace
from ssgovern.wire.pb import model_pb2, rollouts_pb2, telemetry_pb2
from support.foreign import ADMIN
from support.interfaces import Scene, Way, api, console, nacos_grpc, port, previewed, sdk, zookeeper
from support.transacting import coordinator_of, stuck_transfer

PROTECTED = "protected"
"""Items with this word in their names need approval."""
PASSWORD = "correct horse battery"
_LAST = "?accept=last-instance"
_ADMIN = {"authorization": f"Bearer {ADMIN.text}"}


class Case(NamedTuple):
    operation: str
    rights: str
    """The least rights, with the operation's own first."""
    prepare: Callable[[Scene], Awaitable[object]] | None
    ways: list[Way]
    outcome: str = "ok"
    """`failed` if the guard admits the request, but this node alone cannot carry it out."""


nacos, consul, eureka = (partial(port, protocol) for protocol in ("nacos", "consul", "eureka"))

# --- instances ----------------------------------------------------------------------------

_INSTANCES = "/namespaces/default/services/default/NAME/instances"
_ONE, _PAGE = f"{_INSTANCES}/NAME", "/services/default/default/NAME"
_ADDRESS = "serviceName=NAME&ip=127.0.0.1&port=9"


async def _instance(scene: Scene, *, is_own: bool = False, **more: object) -> None:
    fields = {"host": "127.0.0.1", "port": 9, "ephemeral": is_own, **more}
    made = await scene.api.put(scene.filled(f"/api/v1{_ONE}"), json=fields, headers=_ADMIN)
    if lease := made.raise_for_status().json()["lease"]:
        scene.facts["LEASE"] = lease["token"]


async def _consul_service(scene: Scene) -> None:
    fields = {"Name": scene.name, "Port": 9}
    http = scene.served.http["consul"]
    (await http.put("/v1/agent/service/register", json=fields, headers=_ADMIN)).raise_for_status()


_own_instance = partial(_instance, is_own=True, ttl_ms=600_000)
_OF_INSTANCES = [
    Case(
        "instance.register",
        "register",
        None,
        [
            api(f"PUT {_ONE}", host="127.0.0.1", port=9, ephemeral=False),
            api(f"POST {_INSTANCES}", host="127.0.0.1", port=9, ephemeral=False),
        ],
    ),
    Case(
        "instance.update",
        "write",
        _instance,
        [
            sdk("UPDATE", lambda s: s.sdk.update(s.name, s.name, weight=5, any_owner=True)),
            api(f"PATCH {_ONE}", weight=5),
            console(f"{_PAGE}/NAME/weight", weight=5),
            console(f"{_PAGE}/NAME/metadata", metadata='{"a": "b"}'),
            console(f"{_PAGE}/NAME/disable{_LAST}"),
            console(f"{_PAGE}/disable{_LAST}", id="NAME"),
            nacos(f"PUT /nacos/v1/ns/instance?{_ADDRESS}&weight=5"),
            nacos(f"PUT /nacos/v1/ns/instance/metadata/batch?{_ADDRESS}&metadata=a=b"),
            eureka("PUT /eureka/apps/NAME/NAME/status?value=OUT_OF_SERVICE"),
            eureka("PUT /eureka/apps/NAME/NAME/metadata?a=b"),
            consul("PUT /v1/agent/service/maintenance/NAME?enable=true"),
        ],
    ),
    Case("instance.update", "register", _own_instance, [api(f"PATCH {_ONE}", weight=5)]),
    Case("instance.update", "write", _own_instance, [api(f"PATCH {_ONE}", enabled=False)]),
    Case(
        "instance.deregister",
        "write",
        _instance,
        [
            sdk("DEREGISTER", lambda s: s.sdk.deregister(s.name, s.name, any_owner=True)),
            api(f"DELETE {_ONE}"),
        ],
    ),
    Case("instance.deregister", "register", _own_instance, [api(f"DELETE {_ONE}")]),
    # These protocols have one request for owners and operators, so a refusal names `register`.
    Case(
        "instance.deregister",
        "write|register",
        _instance,
        [
            nacos(f"DELETE /nacos/v1/ns/instance?{_ADDRESS}"),
            eureka("DELETE /eureka/apps/NAME/NAME"),
        ],
    ),
    Case(
        "instance.deregister",
        "write|register",
        _consul_service,
        [consul("PUT /v1/agent/service/deregister/NAME")],
    ),
    Case(
        "instance.drain",
        "write",
        _instance,
        [api(f"POST {_ONE}/drain", deregister=True), console(f"{_PAGE}/NAME/drain{_LAST}")],
    ),
    Case(
        "nacos.set_service",
        "register",
        _instance,
        [
            nacos("PUT /nacos/v1/ns/service?serviceName=NAME&protectThreshold=0.5"),
            nacos(
                "PUT /nacos/v1/ns/cluster?serviceName=NAME&clusterName=a",
                data={"healthChecker": '{"type":"NONE"}'},
            ),
        ],
    ),
]

# --- configuration and rules --------------------------------------------------------------

_ITEM, _EDITOR = "/namespaces/default/config/default/NAME", "/config/default/default/NAME"
_CONFIGS = "/nacos/v1/cs/configs?dataId=NAME&group=DEFAULT_GROUP"
_NAMESPACE = "/nacos/v1/console/namespaces?customNamespaceId=default-NAME"
_NAMED = {"dataId": "NAME", "group": "DEFAULT_GROUP"}
_TICKED, _ZNODE = "default/default/NAME", "/dubbo/config/dubbo/NAME"
_SWITCH = "{kind: switch, service: NAME, rules: [{name: a, on: false}]}"
_LIMIT = "{kind: limit, service: NAME, rules: [{rate: 1/s}]}"
_RULES = "/rules/default/default/NAME"


async def _item(scene: Scene, *, secret: bool = False) -> None:
    for content, group in (("1", "default"), ("2", "default"), ("1", "dubbo")):
        await scene.admin.configuration.publish(scene.name, content, group=group, secret=secret)
    with zipfile.ZipFile(packed := io.BytesIO(), "w") as archive:
        archive.writestr(f"default/{scene.name}.txt", "3")
    scene.facts["ARCHIVE"] = base64.b64encode(packed.getvalue()).decode()


async def _two_environments(scene: Scene) -> None:
    for namespace, content in (("default", "a: 1"), ("default-test", "b: 1")):
        items = in_namespace(scene.admin, namespace).configuration
        await items.publish(f"{scene.name}.yaml", content)


async def _name_namespace(scene: Scene) -> None:
    await scene.sdk.configuration.publish(scene.name, '{"name": "a"}', group="nacos-namespaces")


async def _secret_yaml(scene: Scene) -> None:
    await scene.admin.configuration.publish(f"{scene.name}.yaml", "a: 1", secret=True)


async def _switch(scene: Scene) -> None:
    name = f"@{scene.name}/ssg-rules.switch.yaml"
    await scene.admin.configuration.publish(name, scene.filled(_SWITCH))


async def _protected(scene: Scene) -> None:
    scene.facts["NAME"] += PROTECTED


async def _proposal(scene: Scene, *, is_own: bool = False, secret: bool = False) -> None:
    await _protected(scene)
    author = scene.sdk if is_own else scene.admin
    made = await author.configuration.publish(scene.name, "1", secret=secret)
    scene.facts["NUMBER"] = made.proposal


def _decisions(verb: str) -> list[Way]:
    def decide(scene: Scene) -> Awaitable[object]:
        return getattr(scene.sdk.configuration, verb)(scene.name, scene.facts["NUMBER"])

    return [
        sdk("config.decide", decide),
        api(f"POST {_ITEM}/proposal", proposal="NUMBER", approve=verb == "approve"),
        console(f"{_EDITOR}/{verb}?version=NUMBER"),
    ]


_publish = sdk("config.publish", lambda s: s.sdk.configuration.publish(s.name, "3"))
_OF_ITEMS = [
    Case(
        "config.publish",
        "config-publish",
        _item,
        [
            _publish,
            sdk("config.publish", lambda s: s.sdk.configuration.restore(s.name, 1)),
            api(f"PUT {_ITEM}", content="3"),
            api(f"POST {_ITEM}/restore", version=1),
            previewed(f"{_EDITOR}/publish", content="3", type="text", at=2),
            console(f"{_EDITOR}/restore?version=1&at=2"),
            nacos(f"POST {_CONFIGS}&content=3"),
            nacos(f"POST {_CONFIGS}&content=[&type=json"),
            nacos_grpc("ConfigPublishRequest", content="3", **_NAMED),
            consul("PUT /v1/kv/NAME", content="3"),
            zookeeper("set", _ZNODE, b"3"),
            zookeeper("create", f"{_ZNODE}-new", b"3"),
        ],
    ),
    Case(
        "config.publish",
        "config-publish config-read",
        _item,
        [
            previewed("/config/replace", ticked=_TICKED, old="2", new="3"),
            previewed("/config/copy", ticked=_TICKED, ns="default", group="other"),
            previewed("/config/import", file="ARCHIVE", ns="default"),
        ],
    ),
    Case(
        "config.publish",
        "config-publish",
        _switch,
        [
            api("POST /namespaces/default/rules/default", content=_LIMIT),
            api("POST /namespaces/default/switches/default", service="NAME", name="a", on=True),
            api(
                "POST /namespaces/default/consumers/default", action="add", name="a", gateway="NAME"
            ),
            console(f"{_RULES}/publish?kind=limit&version=0", text=_LIMIT),
            console(f"{_RULES}/switch?name=a&on=true"),
            console("/gateway/default/default/NAME/add", name="a"),
        ],
    ),
    Case(
        "config.propose",
        "config-publish",
        _protected,
        [
            _publish,
            api(f"PUT {_ITEM}", content="3"),
            previewed(f"{_EDITOR}/publish", content="3", type="text", at=0),
        ],
    ),
    Case(
        "config.delete",
        "config-publish",
        _item,
        [
            sdk("config.publish", lambda s: s.sdk.configuration.delete(s.name)),
            api(f"DELETE {_ITEM}"),
            console(f"{_EDITOR}/delete?at=2"),
            nacos(f"DELETE {_CONFIGS}"),
            nacos_grpc("ConfigRemoveRequest", **_NAMED),
            consul("DELETE /v1/kv/NAME"),
            zookeeper("delete", _ZNODE),
        ],
    ),
    Case(
        "config.delete",
        "config-publish config-read",
        _item,
        [previewed("/config/delete", ticked=_TICKED)],
    ),
    Case(
        "config.release",
        "config-publish",
        None,
        [
            sdk(
                "config.begin_release config.prepare_release config.decide_release"
                " config.settle_release",
                lambda s: s.sdk.configuration.release(s.name, {f"{s.name}-a": "1"}),
            ),
            api(
                "PUT /namespaces/default/config-releases/default/NAME",
                items=[{"name": "NAME-a", "content": "1"}],
            ),
        ],
    ),
    Case("config.approve", "config-approve", _proposal, _decisions("approve")),
    Case("config.refuse", "config-approve", _proposal, _decisions("refuse")),
    Case("config.refuse", "config-publish", partial(_proposal, is_own=True), _decisions("refuse")),
    Case(
        "config.purge",
        "admin",
        _item,
        [
            sdk("config.purge", lambda s: s.sdk.configuration.purge(s.name)),
            api(f"POST {_ITEM}/purge", before=2),
        ],
    ),
    Case(
        "config.rotate_key",
        "admin",
        None,
        [sdk("config.rotate_key", lambda s: s.sdk.configuration.rotate_key())],
    ),
    Case(
        "config.read_secret",
        "config-read-secret config-read",
        partial(_item, secret=True),
        [
            sdk("config.read", lambda s: s.sdk.configuration.get(s.name)),
            api(f"POST {_ITEM}/secret", version=2),
            console(f"{_EDITOR}/reveal?version=2"),
            nacos(f"GET {_CONFIGS}"),
            nacos_grpc("ConfigQueryRequest", **_NAMED),
            consul("GET /v1/kv/NAME"),
            zookeeper("get", _ZNODE),
        ],
    ),
    Case(
        "config.read_secret",
        "config-read-secret config-read",
        _secret_yaml,
        [port("spring-config", "GET /NAME/default")],
    ),
    Case(
        "config.read_secret",
        "config-read-secret config-read",
        partial(_proposal, secret=True),
        [sdk("config.proposal", lambda s: s.sdk.configuration.proposal(s.name, s.facts["NUMBER"]))],
    ),
    Case(
        "nacos.set_namespace",
        "config-publish",
        None,
        [nacos(f"POST {_NAMESPACE}&namespaceName=default-NAME")],
    ),
    Case(
        "nacos.set_namespace",
        "config-publish admin",
        None,
        [nacos(f"POST {_NAMESPACE}&namespaceName=a")],
    ),
    Case(
        "config.publish",
        "config-publish admin",
        None,
        [
            sdk("config.publish", _name_namespace),
            api("PUT /namespaces/default/config/nacos-namespaces/NAME", content='{"name": "a"}'),
            console("/config/namespace", id="NAME", name="a"),
        ],
    ),
    Case(
        "config.publish",
        "config-publish config-read",
        _two_environments,
        [
            previewed(
                "/config/keys",
                ns="default-test",
                to="default",
                group="default",
                key="b",
                item="NAME.yaml",
                to_item="NAME.yaml",
            )
        ],
    ),
]

# --- rollouts and alarms ------------------------------------------------------------------

_ROLLOUTS, _ROLLOUT = "/namespaces/default/rollouts/default", "/rollouts/default/default/NAME"


async def _rollout(
    scene: Scene, state: str = "judging", is_on_hold: bool = False, **plan: str
) -> None:
    record = RolloutRecord(
        namespace="default",
        group="default",
        service=scene.name,
        number=1,
        plan=RolloutPlan(**(scene.filled(plan) or {"to": "v2"}), steps=[5, 50]),
        author="somebody",
        started_ms=1,
        state=state,
        since_ms=1,
        is_on_hold=is_on_hold,
        kept_out=["v2"] if state == "rolled-back" else [],
    )
    await scene.served.node.server.services["rollouts"].ledger.write(state_of(record), 0)


def _steer(operation: str, **fields: object) -> Way:
    def call(scene: Scene) -> Awaitable[object]:
        key = model_pb2.ServiceKey(namespace="default", group="default", service=scene.name)
        request = rollouts_pb2.RolloutRequest(service=key, body_json=json.dumps(fields).encode())
        return scene.sdk.capability("rollouts").ask(
            operation, request, rollouts_pb2.RolloutResponse
        )

    return sdk(f"rollouts.{operation}", call)


def _commands(command: str) -> list[Way]:
    return [
        _steer("command", command=command),
        api(f"POST {_ROLLOUTS}/commands", service="NAME", command=command),
        console(f"{_ROLLOUT}/admit" if command == "admit" else f"{_ROLLOUT}/1/0/{command}"),
    ]


def _ask_telemetry(operation: str, name: str = "", **fields: object) -> Way:
    def call(scene: Scene) -> Awaitable[object]:
        body = json.dumps(scene.filled(fields)).encode()
        request = telemetry_pb2.AlarmsRequest(name=scene.filled(name), request_json=body)
        telemetry = scene.sdk.capability("telemetry")
        return telemetry.ask(operation, request, telemetry_pb2.TelemetryQueryResponse)

    return sdk(f"telemetry.{operation}", call)


_SILENCE = {"service": "NAME", "duration_ms": 3_600_000}


async def _silence(scene: Scene) -> None:
    fields = scene.filled(_SILENCE)
    made = await scene.api.post("/api/v1/alarms/silences", json=fields, headers=_ADMIN)
    scene.facts["SILENCE"] = made.json()["id"]


_OF_RELEASES = [
    Case(
        "rollouts.start",
        "config-publish write read",
        partial(_instance, version="v1"),
        [
            _steer("start", to="v2", steps=[5, "confirm"]),
            api(f"POST {_ROLLOUTS}", service="NAME", to="v2", steps=[5, "confirm"]),
            console(f"{_ROLLOUT}/start", to="v2", steps="5%,confirm"),
        ],
    ),
    *(
        Case(f"rollouts.{verb}", "config-publish read", _rollout, _commands(verb))
        for verb in ("promote", "hold", "abort")
    ),
    Case(
        "rollouts.resume",
        "config-publish read",
        partial(_rollout, is_on_hold=True),
        _commands("resume"),
    ),
    Case(
        "rollouts.abort",
        "write|config-publish read",
        partial(_rollout, config="NAME.yaml"),
        _commands("abort"),
    ),
    Case(
        "rollouts.approve",
        "config-approve read",
        partial(_rollout, state="proposed"),
        [*_commands("approve"), api(f"POST {_ROLLOUTS}/approvals", service="NAME", number=1)],
    ),
    Case(
        "rollouts.admit",
        "config-publish write read",
        partial(_rollout, state="rolled-back"),
        _commands("admit"),
    ),
    Case(
        "alarms.silence",
        "write",
        None,
        [
            _ask_telemetry("silence", **_SILENCE),
            api("POST /alarms/silences", **_SILENCE),
            console("/telemetry/silences/default?for=1h", service="NAME", name="*"),
        ],
    ),
    Case(
        "alarms.end_silence",
        "write",
        _silence,
        [
            _ask_telemetry("end_silence", "SILENCE"),
            api("DELETE /alarms/silences/SILENCE"),
            console("/telemetry/silence/SILENCE/end"),
        ],
    ),
    Case(
        "alarms.test_receiver",
        "admin",
        None,
        [
            _ask_telemetry("test_receiver", "NAME"),
            api("POST /alarms/receivers/NAME/test"),
            console("/telemetry/receivers/NAME/test"),
        ],
        "failed",
    ),
    Case(
        "alarms.add_receiver",
        "admin",
        None,
        [console("/telemetry/receivers", name="NAME", type="webhook", url="http://ops.test/")],
        "failed",
    ),
    Case(
        "alarms.remove_receiver",
        "admin",
        None,
        [console("/telemetry/receivers/NAME/remove")],
        "failed",
    ),
]

# --- transactions -------------------------------------------------------------------------


async def _open_transaction(scene: Scene) -> None:
    scene.facts["XID"] = await coordinator_of(scene.admin).begin("transfer", 3_600)


async def _stuck_transaction(scene: Scene) -> None:
    operator = TransactionOperator(scene.admin)
    # An earlier one would hold the same rows.
    for transaction in (await operator.unfinished("", 10, only_stuck=False)).transactions:
        if transaction.branch_count:
            await operator.intervene(transaction.id, "settle", "all")
    scene.facts["XID"] = await stuck_transfer(scene.admin)


def _intervention(verb: str, prepare: Callable[[Scene], Awaitable[None]], **fields: str) -> Case:
    def call(scene: Scene) -> Awaitable[object]:
        return TransactionOperator(scene.sdk).intervene(scene.facts["XID"], verb, **fields)

    ways = [
        sdk("transactions.intervene", call),
        api(f"POST /namespaces/default/transactions/XID/{verb}", **fields),
        console(f"/transactions/default/XID/{verb}?branch=all"),
    ]
    return Case(f"transactions.{verb}", "transactions-settle", prepare, ways)


_OF_TRANSACTIONS = [
    _intervention("retry", _stuck_transaction),
    _intervention("abort", _open_transaction),
    _intervention("settle", _stuck_transaction, branch="all"),
]

# --- the cluster and access ---------------------------------------------------------------


def _of_cluster(
    verb: str, call: Callable[[ssgovern.Registry], Awaitable[object]], *ways: Way
) -> Case:
    native = sdk("CLUSTER_COMMAND", lambda scene: call(scene.sdk))
    outcome = "ok" if verb == "settings" else "failed"
    return Case(f"cluster.{verb}", "admin", None, [native, *ways], outcome)


async def _user_role_and_token(scene: Scene) -> None:
    access = Access(scene.admin)
    await access.set_user(scene.name, create=True, roles=["reader"])
    await access.set_role(scene.name, [("dev", "*", ["read"])])
    scene.facts["TOKEN"] = (await access.create_token(roles=["reader"])).token.split("_")[1]


def _of_access(verb: str, call: Callable[[Access, Scene], Awaitable[object]], *ways: Way) -> Case:
    native = sdk("ACCESS", lambda scene: call(Access(scene.sdk), scene))
    return Case(f"access.{verb}", "admin", _user_role_and_token, [native, *ways])


_OF_ADMINS = [
    _of_cluster(
        "leave",
        lambda registry: registry.cluster_leave(9),
        api("POST /cluster/leave", node=9),
        console("/nodes/9/leave"),
    ),
    _of_cluster(
        "stay",
        lambda registry: registry.cluster_stay(9),
        api("POST /cluster/stay", node=9),
        console("/nodes/9/stay"),
    ),
    _of_cluster(
        "transfer",
        lambda registry: registry.cluster_transfer(0, 9),
        api("POST /cluster/transfer", shard=0, to=9),
        console("/shards/0/transfer/9"),
    ),
    _of_cluster(
        "transfer_controller",
        lambda registry: registry.cluster_transfer_controller(9),
        api("POST /cluster/transfer-controller", node=9),
        console("/nodes/9/controller"),
    ),
    _of_cluster(
        "settings",
        lambda registry: registry.cluster_settings(moves_max=3),
        api("POST /cluster/settings", moves_max=4),
    ),
    _of_cluster("candidates", lambda registry: registry.cluster_candidates(add=9)),
    _of_cluster("unclean", lambda registry: registry.cluster_unclean(0, 9)),
    _of_access(
        "set_user",
        lambda access, s: access.set_user(s.name, disabled=True),
        console("/access/users/NAME/disable"),
        console("/convert/users", user="NAME"),
        console("/access/users/add", name="NAME-new", password=PASSWORD, roles="reader"),
    ),
    _of_access(
        "remove_user",
        lambda access, s: access.remove_user(s.name),
        console("/access/users/NAME/remove"),
    ),
    _of_access(
        "set_role",
        lambda access, s: access.set_role(s.name, [("*", "*", ["read"])]),
        console(
            "/access/roles/NAME/set", **{"namespace.0": "*", "service.0": "*", "actions.0": "read"}
        ),
        console(f"/grant{_PAGE}", calls="stock"),
    ),
    _of_access(
        "remove_role",
        lambda access, s: access.remove_role(s.name),
        console("/access/roles/NAME/remove"),
    ),
    _of_access(
        "create_token",
        lambda access, _: access.create_token(roles=["reader"]),
        console("/access/tokens/add", roles="reader", days=7),
    ),
    _of_access(
        "revoke_token",
        lambda access, s: access.revoke_token(s.facts["TOKEN"]),
        console("/access/tokens/TOKEN/revoke"),
    ),
    _of_access("back_up_access", lambda access, _: access.for_backup()),
]

AREAS = {
    "instances": _OF_INSTANCES,
    "items": _OF_ITEMS,
    "releases": _OF_RELEASES,
    "transactions": _OF_TRANSACTIONS,
    "admins": _OF_ADMINS,
}
