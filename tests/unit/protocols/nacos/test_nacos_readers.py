"""The Nacos port names its clients by their service, and reports refused readers of rules."""

from __future__ import annotations

import asyncio
import time
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from support.foreign import GUARDED, Served
from support.nacos_clients import NacosClient, connected, with_nacos

from ssgovern import Audience
from ssgovern.capabilities.rules.commands.statuses import unread_by_sentinel
from ssgovern.capabilities.rules.enforcement.survey import RuleSurvey
from ssgovern.capabilities.rules.store import RuleStore
from ssgovern.cli.doctor.visit import DoctorVisit
from ssgovern.protocols.nacos import doctor, limits
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.wire.pb.health_pb2 import HEALTH_DOCTOR, HealthRequest

ITEM = {"dataId": "orders-flow-rules", "group": "SENTINEL_GROUP"}
LIMIT = "{{kind: limit, service: orders, rules: [{{match: {{path: /a}}, rate: {}/s}}]}}"


async def listen(client: NacosClient, **item: str) -> dict[str, Any]:
    return await client.ask("ConfigBatchListenRequest", configListenContexts=[{"md5": "", **item}])


def test_a_refused_data_source_is_named(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """Regression: Sentinel without a login enforced nothing, and nothing said so."""

    async def body(served: Served) -> None:
        registry, port = served.registry, served.ports["nacos"]
        store = RuleStore(registry)

        async def causes() -> list[str]:
            [found] = await RuleSurvey(store, time.time()).of_service("orders")
            return [found.status, *(shortfall.cause for shortfall in found.shortfalls)]

        async def advice() -> list[str]:
            facts = await served.node.health.facts(HealthRequest(depth=HEALTH_DOCTOR))
            return [
                finding.detail
                async for finding in doctor.check(
                    DoctorVisit([served.registry], Mock(), {1: facts}, 0)
                )
            ]

        # Regression: a follower of a whole group counted as a refused reader.
        await registry.config_prefix("")
        assert not await advice()

        await store.publish(await store.check(LIMIT.format(2)))
        await registry.register("orders", host="127.0.0.1", port=80)
        async with connected(port) as source:
            for _ in range(3):
                assert (await listen(source, **ITEM))["errorCode"] == 403
                await listen(source, dataId="orders.yml")
            assert await causes() == ["not-enforced", "reader-refused"]
            [detail] = await advice()
            assert "orders (Nacos) at 127.0.0.1, default/SENTINEL_GROUP/orders-flow-rules" in detail
            [line] = (message for message in caplog.messages if "was refused" in message)
            assert "127.0.0.1" in line
            assert "orders-flow-rules" in line

            made = await AccessAdministration(registry).create_token(roles=["config-reader"])
            source.token = made.token
            await listen(source, **ITEM)
            await source.ok("ConfigQueryRequest", **ITEM)
            assert (await causes(), await advice()) == (["unknown", "sentinel-path"], [])

            await store.publish(await store.check(LIMIT.format(3)))
            await source.pushed()
            assert await causes() == ["unknown", "behind"]
            statuses = await RuleSurvey(store, time.time()).of_service("orders")
            assert "has not read orders-flow-rules" in unread_by_sentinel(statuses)["orders.limit"]

        async with connected(port) as source:
            await source.ask("ConfigQueryRequest", **ITEM)
            assert await advice()
        while await advice():
            await asyncio.sleep(0.02)
        assert (await served.http["nacos"].get("/nacos/v1/cs/configs", params=ITEM)).is_error
        assert await advice()

    with_nacos(tmp_path, body, GUARDED)


def test_clients_are_named_by_their_service(tmp_path: Path) -> None:
    """The name comes from a registration, or from an item named after a service on that host."""

    async def body(served: Served) -> None:
        registry, port = served.registry, served.ports["nacos"]

        async def names(item: str) -> list[str]:
            found = await registry.configuration.followers(item)
            return [subscriber.client_name for subscriber in found.subscribers if subscriber.port]

        async with (
            connected(port) as naming,
            connected(port, client_ip="127.0.0.2") as own,
            connected(port) as other,
        ):
            await naming.register("order-api", 1001)
            await naming.ok("SubscribeServiceRequest", serviceName="stock", subscribe=True)
            found = await registry.capability("rules").callers(registry._key("stock", "default"))
            assert [
                subscriber.client_name for subscriber in found.subscribers if subscriber.port
            ] == ["order-api (Nacos)"]
            for client in (own, other):
                await listen(client, dataId="shared.yml")
                await listen(client, dataId="order-api-dev.yml")
            assert sorted(await names("shared.yml")) == ["Nacos client", "order-api (Nacos)"]

    with_nacos(tmp_path, body)


def test_a_trial_by_port_warns_of_nacos_clients(tmp_path: Path) -> None:
    """Regression: `--to HOST:PORT` reached no Nacos client, and nothing said so."""

    async def body(served: Served) -> None:
        store = served.registry.configuration
        await store.publish("orders.yaml", "a: 1")
        async with connected(served.ports["nacos"]) as client:
            await listen(client, dataId="orders.yaml", group="DEFAULT_GROUP")
            for names, codes in (["127.0.0.1"], []), ([], ["trial-misses-nacos"]):
                audience = Audience(names=("10.0.0.9:80", "127.0.0.1:80", *names))
                made = await store.publish("orders.yaml", "a: 2", audience=audience)
                assert [warning.code for warning in made.warnings] == codes

    with_nacos(tmp_path, body)


def test_doctor_names_a_client_that_has_stopped_listening(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A client that only reads at its start is not named, and neither is one that reacts."""
    monkeypatch.setattr(limits, "NACOS_INATTENTIVE_MS", 0)
    monkeypatch.setattr(limits, "NACOS_PYTHON_SETTLED_MS", 0)
    python = "Nacos-Python-Client:v3.2.0"
    item = {"dataId": "a.txt", "group": "DEFAULT_GROUP"}

    async def body(served: Served) -> None:
        async def advice() -> str:
            facts = await served.node.health.facts(HealthRequest(depth=HEALTH_DOCTOR))
            return "".join(
                [
                    finding.detail
                    async for finding in doctor.check(
                        DoctorVisit([served.registry], Mock(), {1: facts}, 0)
                    )
                ]
            )

        await served.registry.configuration.publish("a.txt", "1")
        async with connected(served.ports["nacos"], python, labels={"module": "config"}) as client:
            assert "listened to no item since it connected" in await advice()
            await client.ok("ConfigQueryRequest", **item)
            assert not await advice()
            await listen(client, **item)
            await served.registry.configuration.publish("a.txt", "2")
            await client.pushed()
            assert "not reacted to a change of default/default/a.txt" in await advice()
            await listen(client, **item)
            assert not await advice()

    with_nacos(tmp_path, body)
