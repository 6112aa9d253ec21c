"""Configuration rights do not reach the items of `ssg-system`, by any route."""

from __future__ import annotations

from pathlib import Path

import pytest
from support.access_site import Guarded, bearer
from support.foreign import GUARDED, Served
from support.nacos_clients import with_nacos
from support.native_access import command, new_token, set_up, who
from support.nodes import RefusedError, config_of, run_world, serving

import ssgovern
from ssgovern.capabilities.telemetry.alarms import LEDGER, SILENCES
from ssgovern.errors import PermissionDeniedError
from ssgovern.model.topics import topic_of
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.server.api.http.console.console import Console
from ssgovern.server.api.http.port.app import HttpApp
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import access_pb2, native_pb2
from ssgovern_sim.world.runtime import SimRuntime

NAME = SILENCES.service
RIGHTS = ["read", "config-read", "config-read-secret", "config-publish", "config-approve"]
REASON = "open only to admins"


@pytest.mark.parametrize("pattern", ["*", "ssg-*", "ssg-system"])
def test_no_grant_opens_the_native_port(pattern: str) -> None:
    """Every request is denied, while admins and collectors keep what they need."""

    async def life(runtime: SimRuntime) -> None:
        async with serving(config_of(), runtime) as stage:

            def client(token: str) -> ssgovern.Registry:
                address = f"127.0.0.1:{stage.ready.port}"
                return ssgovern.connect(
                    address, runtime=runtime, token=token, namespace="ssg-system"
                )

            raw, admin = await set_up(stage)
            grant = access_pb2.AccessGrant(namespace=pattern, service="*", actions=RIGHTS)
            await command(raw, role=access_pb2.AccessRole(name="wide", grants=[grant]))
            token = await new_token(raw, "wide")
            async with client(admin) as registry:
                await registry.configuration.publish(NAME, "silent")
                assert len(await registry.configuration.items()) == 1
            async with client(token) as registry:
                store = registry.configuration
                for call in (
                    store.get(NAME),
                    store.history(NAME),
                    store.items(),
                    store.items("ssg-", search="silent"),
                    store.groups(),
                    store.proposals(),
                    store.followers(NAME),
                    store.publish(NAME, "mine"),
                    store.publish(f"{NAME}.schema.json", "false"),
                    store.check(NAME, "mine"),
                    store.restore(NAME, 1),
                    store.delete(NAME),
                    store.release("r", {NAME: None}),
                    registry.config(NAME, str),
                    registry.config_prefix("", str),
                ):
                    with pytest.raises(PermissionDeniedError, match=REASON):
                        await call
            topic = topic_of("config", SILENCES)
            place = {"namespace": topic.namespace, "group": topic.group}
            other = await who(stage, token, "other")
            for type_, request in (
                (MessageType.GET, native_pb2.GetRequest(service=key_to_wire(topic))),
                (MessageType.LIST_SERVICES, native_pb2.ListServicesRequest(**place)),
                (MessageType.CHANGES, native_pb2.ChangesRequest(pattern=place)),
            ):
                with pytest.raises(RefusedError, match=REASON):
                    await other.ask(type_, request)
            async with client(await new_token(raw, "telemetry-collector")) as registry:
                assert (await registry.configuration.get(NAME)).text == "silent"
                assert (await registry.configuration.publish(LEDGER.service, "kept")).version == 1
                with pytest.raises(PermissionDeniedError):
                    await registry.configuration.publish(NAME, "mine")

    run_world(0, life)


def test_http_and_the_console_are_closed() -> None:
    """A publisher is denied where an admin is served."""
    site = Guarded()
    site.front = HttpApp(site, pages=Console(site, lambda: 1_000, site.gate), gate=site.gate)
    site.publish("silent", SILENCES)
    root, name = "/api/v1/namespaces/ssg-system", NAME.replace("/", "%2F")
    item = f"{root}/config/default/{name}"
    for path, method, body in (
        (item, "GET", None),
        (f"{item}/versions", "GET", None),
        (f"{root}/config/default?search=silent", "GET", None),
        (f"{root}/config-changes", "GET", None),
        (f"{root}/config-proposals/default", "GET", None),
        ("/config?ns=ssg-system", "GET", None),
        ("/config/export?ns=ssg-system", "GET", None),
        (f"/config/ssg-system/default/{name}", "GET", None),
        (item, "PUT", {"content": "mine"}),
        (f"{item}/restore", "POST", {"version": 1}),
        (f"{root}/config-releases/default/r", "PUT", {"items": [{"name": NAME, "content": "r"}]}),
        (item, "DELETE", None),
    ):
        denied = site.ask(path, method, headers=bearer("config-publisher"), json=body)
        assert denied.status_code == 403, path
        assert site.ask(path, method, headers=bearer("admin"), json=body).is_success, path


def test_the_nacos_port_is_closed(tmp_path: Path) -> None:
    """A Nacos client that names the namespace can neither read, list nor write its items."""

    async def body(served: Served) -> None:
        made = await AccessAdministration(served.registry).create_token(roles=["config-publisher"])
        item = {"dataId": "x", "group": "DEFAULT_GROUP", "accessToken": made.token}
        for tenant, status in (("prod", 200), ("ssg-system", 403)):
            for method, more in (
                ("POST", {"content": "mine"}),
                ("GET", {}),
                ("GET", {"search": "blur", "pageNo": "1", "pageSize": "9"}),
                ("DELETE", {}),
            ):
                response = await served.http["nacos"].request(
                    method, "/nacos/v1/cs/configs", params={**item, **more, "tenant": tenant}
                )
                assert response.status_code == status, (tenant, method, more)

    with_nacos(tmp_path, body, GUARDED)
