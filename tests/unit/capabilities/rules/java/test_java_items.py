"""The items for Sentinel and Dubbo on a node's Nacos port."""

from __future__ import annotations

import asyncio
import hashlib
import json
from datetime import UTC, datetime, timedelta
from pathlib import Path
from unittest.mock import ANY

import httpx
import pytest
from support.foreign import GUARDED, Served
from support.nacos_clients import with_nacos

import ssgovern
from ssgovern.capabilities.rules.doctor import withheld
from ssgovern.capabilities.rules.enforcement.followers import (
    followers_of,
)
from ssgovern.capabilities.rules.enforcement.survey import RuleSurvey
from ssgovern.capabilities.rules.store import RuleStore
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.sdk.configuration import limits

CONFIGS = "/nacos/v1/cs/configs"
LIMITS, ROUTES = "@orders/ssg-rules.limit.yaml", "@orders/ssg-rules.route.yaml"


def limit(calls: int, more: str = "") -> str:
    return f"{{kind: limit, service: orders, rules: [{{rate: {calls}/s, {more}}}]}}"


class Listener:
    """A Nacos client of one item."""

    def __init__(self, served: Served, name: str, group: str) -> None:
        self._http = served.http["nacos"]
        self._item = {"dataId": name, "group": group}
        self.text = ""

    async def get(self, **more: str) -> httpx.Response:
        return await self._http.get(CONFIGS, params=self._item | more)

    async def changed(self) -> object:
        """Wait until the node reports a change; return the new content, or None if it is gone."""
        md5 = self.text and hashlib.md5(self.text.encode(), usedforsecurity=False).hexdigest()
        listened = {"Listening-Configs": "\x02".join((*self._item.values(), md5)) + "\x01"}
        # Longer than the test may take, so that only a notification ends the wait.
        headers = {"Long-Pulling-Timeout": "600000"}
        assert (await self._http.post(f"{CONFIGS}/listener", data=listened, headers=headers)).text
        response = await self.get()
        assert response.status_code in (200, 404), response.text
        self.text = response.text if response.is_success else ""
        return json.loads(self.text) if self.text else None


def test_listeners_follow_the_rules_unless_an_item_is_stored(tmp_path: Path) -> None:
    """Publishing, long documents and the end of a rule reach a listener; trials do not."""

    async def body(served: Served) -> None:
        centre = served.registry.configuration
        sentinel = Listener(served, "orders-system-rules", "SENTINEL_GROUP")
        assert (await sentinel.get()).status_code == 404
        waiting = asyncio.create_task(sentinel.changed())
        await centre.publish(LIMITS, limit(1))
        assert await waiting == [{"qps": 1, "ssgRule": ANY}]
        assert (await sentinel.get(tenant="other")).status_code == 404

        await centre.publish("orders-system-rules", "[]", group="SENTINEL_GROUP")
        assert await sentinel.changed() == []
        await centre.delete("orders-system-rules", group="SENTINEL_GROUP")
        assert await sentinel.changed() == [{"qps": 1, "ssgRule": ANY}]

        await centre.publish(LIMITS, limit(2), audience=ssgovern.Audience(percent=99))
        await centre.publish(LIMITS, limit(3) + "\n#" + "x" * limits.CONFIG_PUSH_BYTES_MAX)
        assert await sentinel.changed() == [{"qps": 3, "ssgRule": ANY}]

        soon = (datetime.now(UTC) + timedelta(seconds=1)).isoformat()
        await centre.publish(LIMITS, limit(3, f"until: '{soon}'"))
        assert await sentinel.changed() is None

    with_nacos(tmp_path, body)


def test_an_interface_gets_the_rules_of_its_only_application(tmp_path: Path) -> None:
    """The item follows Dubbo's mapping, and needs the right to read its own name."""

    async def body(served: Served) -> None:
        centre = served.registry.configuration
        access = AccessAdministration(served.registry)
        await access.set_role("java", [("default", "dubbo/*", ["config-read"])])
        token = (await access.create_token(roles=["java"])).token
        served.http["nacos"].headers["accessToken"] = token
        await centre.publish(ROUTES, "{kind: route, service: orders, rules: [{to: {zone: a}}]}")
        dubbo = Listener(served, "a.B::.condition-router", "dubbo")
        assert (await dubbo.get()).status_code == 404
        await centre.publish("a.B", "orders", group="mapping")
        assert "true => zone = a" in str(await dubbo.changed())
        await centre.publish("a.B", "orders,payments", group="mapping")
        assert await dubbo.changed() is None
        denied = await Listener(served, "orders-flow-rules", "SENTINEL_GROUP").get()
        assert denied.status_code == 403

    with_nacos(tmp_path, body, GUARDED)


def test_without_a_mapping_the_providers_name_the_application(tmp_path: Path) -> None:
    """Rules reach interfaces that Dubbo registers without their application; a mapping wins."""

    async def body(served: Served) -> None:
        async def provide(port: int, application: str) -> ssgovern.Registration:
            return await served.registry.register(
                "providers:a.B___C:1:",
                host="10.0.0.1",
                port=port,
                metadata={"application": application},
            )

        centre = served.registry.configuration
        await centre.publish(ROUTES, "{kind: route, service: orders, rules: [{to: {zone: a}}]}")
        dubbo = Listener(served, "a.B$C:1:.condition-router", "dubbo")
        assert (await dubbo.get()).status_code == 404
        await provide(1, "orders")
        assert "true => zone = a" in str(await dubbo.changed())
        await provide(2, "payments")
        assert await dubbo.changed() is None
        await centre.publish("a.B___C", "orders", group="mapping")
        assert "true => zone = a" in str(await dubbo.changed())
        overlong = Listener(served, f"{'$' * 200}::.condition-router", "dubbo")
        assert (await overlong.get()).status_code == 404

    with_nacos(tmp_path, body)


def test_a_node_is_named_for_the_callers_on_its_ports(tmp_path: Path) -> None:
    """The reason does not claim that Dubbo's consumers follow no rules."""

    async def body(served: Served) -> None:
        await served.http["nacos"].get("/nacos/v1/ns/instance/list?serviceName=orders")
        [node] = await followers_of(RuleStore(served.registry), "orders")
        assert "only Sentinel and Dubbo obey rules" in node.problem

    with_nacos(tmp_path, body)


def test_a_service_gets_the_rules_of_its_only_group_and_of_the_default_one(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """Another team's rules never apply, and the status reports a name that is in two groups."""

    async def body(served: Served) -> None:
        registry = served.registry
        for calls, group in enumerate(("default", "shop", "other"), 1):
            await registry.configuration.publish(LIMITS, limit(calls), group=group)
        await registry.register("unrelated", group="other", host="127.0.0.1", port=1)
        sentinel = Listener(served, "orders-system-rules", "SENTINEL_GROUP")
        assert await sentinel.changed() == [{"qps": 1, "ssgRule": ANY}]
        await registry.register("orders", group="shop", host="127.0.0.1", port=1)
        assert await sentinel.changed() == [{"qps": 2, "ssgRule": ANY}, {"qps": 1, "ssgRule": ANY}]
        flows = (await Listener(served, "orders-gw-flow", "SENTINEL_GROUP").get()).json()
        assert len({flow["resource"] for flow in flows}) == 2

        await registry.register("orders", group="other", host="127.0.0.1", port=2)
        assert await sentinel.changed() == [{"qps": 1, "ssgRule": ANY}]
        [status] = await RuleSurvey(RuleStore(registry, "shop"), 0).of_service("orders")
        assert "also registers in other" in str(status.shortfalls[0])
        notices = {finding.subject: finding.detail async for finding in withheld(registry, 0)}
        assert notices["orders in default/shop"] == "orders.limit#1"
        assert "no longer get the rules of default/orders" in caplog.text

    with_nacos(tmp_path, body)


@pytest.mark.parametrize(
    ("service", "group", "host", "is_same"),
    [
        ("orders", "DUBBO_GROUP", "10.0.0.2", True),
        ("orders", "default", "10.0.0.1", True),
        ("providers:a.B::", "default", "10.0.0.1", True),
        ("orders", "other", "10.0.0.2", False),
        ("providers:a.B::", "other", "10.0.0.2", False),
    ],
)
def test_a_dubbo_registration_of_the_same_process_is_no_namesake(
    tmp_path: Path, service: str, group: str, host: str, *, is_same: bool
) -> None:
    """Regression: a limit vanished when its service also registered in `DUBBO_GROUP`."""

    async def body(served: Served) -> None:
        registry = served.registry
        await registry.configuration.publish(LIMITS, limit(2), group="shop")
        await registry.register("orders", group="shop", host="10.0.0.1", port=8080)
        metadata = {"dubbo.metadata.revision": "1f0c", "application": "orders"}
        await registry.register(service, group=group, host=host, port=20880, metadata=metadata)
        response = await Listener(served, "orders-system-rules", "SENTINEL_GROUP").get()
        assert (response.is_success and response.json()) == (
            is_same and [{"qps": 2, "ssgRule": ANY}]
        )
        if is_same:
            [status] = await RuleSurvey(RuleStore(registry, "shop"), 0).of_service("orders")
            assert "several-groups" not in {shortfall.cause for shortfall in status.shortfalls}

    with_nacos(tmp_path, body)


def test_a_provider_that_is_seen_before_the_next_listing_ends_no_rule(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """Regression: providers are pushed, and the hosts of their application were not read yet."""

    async def body(served: Served) -> None:
        registry, application = served.registry, {"application": "orders"}
        await registry.configuration.publish(LIMITS, limit(2), group="shop")
        await registry.register("orders", group="shop", host="10.0.0.1", port=8080)
        sentinel = Listener(served, "orders-system-rules", "SENTINEL_GROUP")
        assert await sentinel.changed() == [{"qps": 2, "ssgRule": ANY}]
        await registry.register("providers:a.B::", host="10.0.0.1", port=1, metadata=application)
        await registry.configuration.publish(LIMITS, limit(3), group="shop")
        assert await sentinel.changed() == [{"qps": 3, "ssgRule": ANY}]
        assert "no longer get the rules" not in caplog.text

    with_nacos(tmp_path, body)


def test_an_interface_gets_the_rules_of_its_providers_group(tmp_path: Path) -> None:
    """The application itself need not register."""

    async def body(served: Served) -> None:
        route = "{kind: route, service: orders, rules: [{to: {zone: a}}]}"
        await served.registry.configuration.publish(ROUTES, route, group="shop")
        await served.registry.register(
            "providers:a.B::",
            group="shop",
            host="127.0.0.1",
            port=1,
            metadata={"application": "orders"},
        )
        assert "zone = a" in str(
            await Listener(served, "a.B::.condition-router", "dubbo").changed()
        )

    with_nacos(tmp_path, body)
