"""Processes that register both an HTTP port and a Dubbo port, in the namespace `dev`."""

from __future__ import annotations

import asyncio
import os
import re
import shlex
from collections.abc import Iterator

import pytest
from support.forked import run_forked
from support.nacos_clients import connected, nacos_port
from support.processes import NodeProcess
from support.waiting import until

import ssgovern
from ssgovern.collector.alarms.instance_counts import InstanceCounts

_DUBBO = {"dubbo.endpoints": "[]"}
_GROUPS = ["default", "DUBBO_GROUP"]


class Place:
    """A node with a Nacos port."""

    def __init__(self, node: NodeProcess, registry: ssgovern.blocking.Registry) -> None:
        self.node, self.registry = node, registry

    def start(self, service: str, group: str) -> None:
        """Register two processes, with Dubbo in a group."""
        for host in ("10.0.0.1", "10.0.0.2"):
            self.registry.register(service, host=host, port=80)
            self.registry.register(service, group=group, host=host, port=20880, metadata=_DUBBO)

    def run(self, words: str, typed: str = "") -> str:
        env = {**os.environ, "SS_GOVERN_SERVER": self.node.address, "SS_GOVERN_TIMEOUT": "60"}
        done = run_forked(*shlex.split(words), env=env, typed=typed)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout + done.stderr


@pytest.fixture(scope="module")
def place(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Place]:
    node = NodeProcess(tmp_path_factory.mktemp("node"), "--nacos-port", str(nacos_port()))
    node.start()
    try:
        with ssgovern.blocking.connect(node.address, namespace="dev", timeout=60) as registry:
            yield Place(node, registry)
    finally:
        node.kill()


@pytest.mark.parametrize("group", _GROUPS)
def test_an_alarm_counts_each_process_once(place: Place, service: str, group: str) -> None:
    """Regression: `instances` with `below: 2` did not fire when one of two processes died."""
    place.start(service, group)

    async def program() -> None:
        counts = InstanceCounts()
        async with ssgovern.connect(place.node.address, namespace="dev", timeout=60) as registry:
            assert await counts.read(registry, {service}) == {service: 2}
            for where, id_ in (("default", "10.0.0.1:80"), (group, "10.0.0.1:20880")):
                await registry.update(service, id_, group=where, enabled=False, any_owner=True)
            assert (await counts.read(registry, ()))[service] == 1

    asyncio.run(program())


@pytest.mark.parametrize("group", _GROUPS)
def test_a_drain_names_the_other_port_and_its_commands_work(
    place: Place, service: str, group: str
) -> None:
    """Regression: Dubbo's port stayed in traffic unnoticed, and the way back lacked `-n`."""
    place.start(service, group)

    def suggested_by(words: str) -> list[str]:
        return re.findall("`ss-govern (.+?)`", place.run(words))

    def disabled() -> set[str]:
        return {
            instance.id
            for g in _GROUPS
            for instance in place.registry.get(service, group=g)
            if not instance.enabled
        }

    disabling, enabling = suggested_by(f"drain {service} 10.0.0.1:80 -n dev")
    assert not suggested_by(disabling)
    assert disabled() == {"10.0.0.1:80", "10.0.0.1:20880"}
    [other] = suggested_by(enabling)
    assert not suggested_by(other)
    assert not disabled()


def test_a_drain_does_not_name_a_namesake(place: Place, service: str) -> None:
    """The other group has HTTP instances of its own."""
    place.start(service, "team")
    place.registry.register(service, group="team", host="10.0.0.1", port=81)
    assert "Dubbo" not in place.run(f"drain {service} 10.0.0.1:80 -n dev")


@pytest.mark.parametrize("group", _GROUPS)
def test_a_status_covers_dubbos_consumers_and_a_missing_mapping(
    place: Place, service: str, group: str
) -> None:
    """Regression: a switch was "not enforced" by Sentinel, whether or not Dubbo obeyed it."""
    place.start(service, group)
    interface = f"com.shop.Of{group}"
    switch = "switch", f"{{name: stop, on: true, match: {{rpc: {interface}/list}}}}"
    call = "call", "{attempt-timeout: 1s}"

    def status(kind: str, rule: str) -> str:
        text = f"{{kind: {kind}, service: {service}, rules: [{rule}]}}"
        return place.run("rules apply - -n dev --dry-run", text)

    def check() -> None:
        assert f"Dubbo gets no rules for {interface}" in status(*switch)
        assert "and none was found" in status(*call)
        place.registry.configuration.publish(interface, service, group="mapping")
        assert "Dubbo can read the rule" in status(*call)
        assert "Dubbo can read the rule" in (said := status(*switch))
        assert "Sentinel" not in said

    async def program() -> None:
        port = int(place.node.arguments[1])
        async with connected(port) as gateway, connected(port) as consumer:
            for client, name in ((gateway, "default"), (consumer, group)):
                await client.ask(
                    "SubscribeServiceRequest",
                    namespace="dev",
                    groupName=name.replace("default", "DEFAULT_GROUP"),
                    serviceName=service,
                    subscribe=True,
                )
            await asyncio.to_thread(check)
        # grpcio ends the tasks of its streams only after their channel has closed.
        await until(lambda: len(asyncio.all_tasks()) == 1)

    asyncio.run(program())


def test_a_forgotten_namespace_is_pointed_out(place: Place, service: str) -> None:
    """Regression: a change was "published" as a new item that no program read."""
    place.start(service, "default")
    place.registry.configuration.publish("pool.yaml", "size: 1")
    assert "Did you mean -n dev?" in place.run("services")
    assert "Did you mean -n dev?" in place.run("config publish - --as pool.yaml", "size: 2")
    assert "Did you mean" not in place.run("config publish - --as other.yaml", "size: 2")
