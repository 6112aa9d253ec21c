"""Who takes no part in a rollout: a lane's members, the node itself, and ports without callers."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import httpx
import pytest
from support.forked import run_forked
from support.nacos_clients import nacos_port
from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import wait_until

import ssgovern.blocking

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]


class Place:
    """A node with its collector, and with the ports of Eureka, Consul and Nacos."""

    def __init__(self, stack: ExitStack, folder: Path) -> None:
        self.http_port, self.consul_port = free_port(), free_port()
        ports = f"--http-port {self.http_port} --consul-port {self.consul_port}"
        options = f"{ports} --telemetry-start always --telemetry-free-bytes 0"
        self.eureka_port, self.nacos_port = free_port(), nacos_port()
        options += f" --eureka-port {self.eureka_port} --nacos-port {self.nacos_port}"
        node = NodeProcess(folder, *options.split())
        node.start()
        stack.callback(node.kill, signal.SIGTERM)
        self._env = {**os.environ, "SS_GOVERN_SERVER": node.address, "SS_GOVERN_TIMEOUT": "60"}
        self.registry = stack.enter_context(ssgovern.blocking.connect(node.address, timeout=60))
        self.http = stack.enter_context(httpx.Client(trust_env=False, timeout=60))
        asking = "telemetry", "services"
        wait_until(lambda: not run_forked(*asking, env=self._env).returncode, node.said, 120)

    def run(self, words: str, typed: str = "") -> str:
        done = run_forked(*words.split(), env=self._env, typed=typed)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout + done.stderr

    def read_at_nacos(self, name: str) -> None:
        """Poll until the port lists an instance; a client with an empty list is no caller yet."""
        url = f"http://127.0.0.1:{self.nacos_port}/nacos/v1/ns/instance/list?serviceName={name}"
        wait_until(lambda: self.http.get(url).raise_for_status().json()["hosts"])

    def rollout(self, service: str, group: str = "default") -> Any:
        path = f"api/v1/namespaces/default/services/{group}/{service}/rollout"
        return self.http.get(f"http://127.0.0.1:{self.http_port}/{path}").raise_for_status().json()


@pytest.fixture(scope="module")
def place(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Place]:
    with ExitStack() as stack:
        yield Place(stack, tmp_path_factory.mktemp("node"))


def test_a_warning_names_only_the_ports_at_which_the_service_was_read(place: Place) -> None:
    for service in ("read", "unread"):
        place.registry.register(service, host="127.0.0.1", port=1, version="v1")
    consul = f"http://127.0.0.1:{place.consul_port}"
    place.http.get(f"{consul}/v1/health/service/read").raise_for_status()
    named = {}
    for service in ("read", "unread"):
        place.run(f"rollout start {service} --to v2")
        warnings = place.rollout(service)["warnings"]
        named[service] = [warning["detail"] for warning in warnings if warning["kind"] == "callers"]
    assert named == {"read": ["port consul"], "unread": []}


@pytest.mark.parametrize(("service", "options"), [("dubbo", ""), ("sticky", "--sticky header:u")])
def test_dubbo_is_said_to_ignore_only_the_rules_that_it_cannot_receive(
    place: Place, service: str, options: str
) -> None:
    """Regression: the warning said that Dubbo ignores the percentages, which 3.3 obeys."""
    metadata = {"dubbo.metadata.revision": "1"}
    place.registry.register(service, host="127.0.0.1", port=1, version="v1", metadata=metadata)
    place.registry.configuration.publish(f"com.shop.{service}", service, group="mapping")
    place.read_at_nacos(service)
    said = place.run(f"rollout start {service} --to v2 {options}")
    assert ("Dubbo consumers (port nacos) follow the steps" in said) == (not options), said
    assert ("these callers ignore" in said) == bool(options), said


@pytest.mark.parametrize(("service", "version"), [("labelled", "v1"), ("unlabelled", "")])
def test_spring_cloud_and_dubbo_in_one_process_are_one_instance(
    place: Place, service: str, version: str
) -> None:
    """Regression: outside the default group, Dubbo was said to ignore the percentages."""
    register = partial(place.registry.register, service, group="shop", host="127.0.0.1")
    register(port=1, version="v1")
    register(port=2, metadata={"dubbo.endpoints": "[]", "application.version": version})
    place.registry.configuration.publish(f"com.shop.{service}", service, group="mapping")
    place.read_at_nacos(f"shop@@{service}")
    said = place.run(f"rollout start {service} --to v2 -g shop")
    assert "Dubbo consumers (port nacos) follow the steps" in said
    rollout = place.rollout(service, "shop")
    assert (rollout["old_instances"], rollout["old_versions"]) == (1, ["v1"])


def test_a_eureka_service_is_rolled_out_by_the_version_in_its_metadata(place: Place) -> None:
    """Regression: its instances had no version. A later change of the metadata counts too."""
    app = f"http://127.0.0.1:{place.eureka_port}/eureka/apps/LEGACY"
    for port in (1, 2):
        info = {"instanceId": f"i{port}", "app": "LEGACY", "hostName": "h", "ipAddr": "127.0.0.1"}
        more = {"port": {"$": port}, "dataCenterInfo": {"name": "MyOwn"}}
        body = {"instance": {**info, **more, "metadata": {"version": "v1"}}}
        place.http.post(app, json=body).raise_for_status()
    place.http.put(f"{app}/i2/metadata?version=v2").raise_for_status()
    place.run("rollout start legacy --to v2")
    assert place.rollout("legacy")["old_versions"] == ["v1"]
    place.run("rollout abort legacy")
    wait_until(
        lambda: (
            [instance.port for instance in place.registry.get("legacy") if not instance.enabled]
            == [2]
        )
    )


def test_a_dubbo_application_is_rolled_out_by_its_application_version(place: Place) -> None:
    """Regression: the rollout saw no versions, so the new one kept its calls after a rollback."""
    for port in (1, 2):
        metadata = {"dubbo.metadata.revision": "1", "application.version": f"v{port}"}
        place.registry.register("greeter", host="127.0.0.1", port=port, metadata=metadata)
    place.run("rollout start greeter --to v2")
    assert place.rollout("greeter")["old_versions"] == ["v1"]
    place.run("rollout abort greeter")
    wait_until(
        lambda: (
            [instance.port for instance in place.registry.get("greeter") if not instance.enabled]
            == [2]
        )
    )


@pytest.mark.parametrize(("other", "ports"), [("DUBBO_GROUP", [2, 12]), ("other-team", [2])])
def test_a_rollback_disables_dubbo_in_a_group_of_its_own(
    place: Place, other: str, ports: list[int]
) -> None:
    """Regression: Dubbo kept calling the loser. A namesake's instances are left alone."""
    service = f"stock-{len(ports)}"
    register, get = partial(place.registry.register, service), partial(place.registry.get, service)
    for port, version in ((1, "v1"), (2, "v2")):
        register(group="shop", host="10.0.0.1", port=port, version=version)
        metadata = {"dubbo.endpoints": "[]", "application.version": version}
        register(group=other, host="10.1.0.1", port=10 + port, metadata=metadata)
    place.run(f"rollout start {service} --to v2 -g shop --grace 1s")
    place.run(f"rollout abort {service} -g shop")
    rollout = partial(place.rollout, service, "shop")
    wait_until(lambda: rollout()["state"] == "rolled-back", rollout, 120)
    assert [
        instance.port
        for group in ("shop", other)
        for instance in get(group=group)
        if not instance.enabled
    ] == ports


def test_a_split_in_the_way_is_named(place: Place) -> None:
    """Regression: the error told the user to reorder a document that only rollouts write."""
    place.registry.register("split", host="127.0.0.1", port=1, version="v1")
    place.run("rules apply -", "{kind: route, service: split, rules: [{to: {zone: a}}]}")
    with pytest.raises(AssertionError, match=r"split\.route#1 already decides where"):
        place.run("rollout start split --to v2")


def test_the_members_of_a_lane_are_neither_old_nor_disabled(place: Place) -> None:
    """The lane selects them by a label of the user's own."""
    place.run("rules apply -", "{kind: lane, name: qa, members: {team: qa}}")
    for port, version in ((1, "v1"), (2, "v2"), (3, "dev"), (4, "v2")):
        metadata = {"team": "qa"} if port > 2 else {}
        place.registry.register(
            "orders", host="127.0.0.1", port=port, version=version, metadata=metadata
        )
    place.run("rollout start orders --to v2")
    assert place.rollout("orders")["old_versions"] == ["v1"]
    place.run("rollout abort orders")

    def disabled() -> list[int]:
        return [instance.port for instance in place.registry.get("orders") if not instance.enabled]

    wait_until(lambda: bool(disabled()), disabled, 120)
    assert disabled() == [2]
