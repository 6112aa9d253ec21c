"""The default host of an instance, on a machine whose address changes."""

from __future__ import annotations

import asyncio

import pytest
from fake_cluster import ClusterStage, led_by
from stage import Stage, connect, key
from support.waiting import until

from ssgovern.errors import OverloadedError
from ssgovern.model.hosts import is_loopback
from ssgovern.transport.channel import Channel
from ssgovern.wire.frames import MessageType
from ssgovern_sim.world.runtime import SimRuntime

ORDERS = key("orders")


class Machine:
    """A machine whose address is the local address reported by its connections."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, address: str) -> None:
        self.address = address
        monkeypatch.setattr(Channel, "local_host", property(lambda _: self.address))


@pytest.mark.parametrize("lossy", [False, True])
def test_an_instance_follows_its_machine(monkeypatch: pytest.MonkeyPatch, lossy: bool) -> None:
    """An instance moves to the machine's new address, unless its host was given explicitly."""
    machine = Machine(monkeypatch, "10.0.0.3")
    stage = Stage()

    def hosts() -> dict[str, str]:
        listed = stage.node.services.get(ORDERS, {})
        return {name: instance.host for name, instance in sorted(listed.items())}

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            mine = await registry.register("orders", port=80)
            later = await registry.register("orders", port=81, wait=False)
            await registry.register("orders", port=82, instance_id="named")
            await registry.register("orders", port=83, host="10.0.0.3")
            gone = await registry.register("orders", port=84)
            await gone.deregister()
            await mine.update(weight=7)
            for address in ("10.0.0.4", "10.0.0.5", "10.0.0.3"):
                machine.address = address
                stage.restart_node(lossy=lossy)
                wanted = {
                    f"{address}:80": address,
                    f"{address}:81": address,
                    "10.0.0.3:83": "10.0.0.3",
                    "named": address,
                }
                await until(lambda wanted=wanted: hosts() == dict(sorted(wanted.items())), 20.0)
                await until(lambda address=address: mine.instance.id == f"{address}:80", 1.0)
            assert mine.instance.weight == 7
            for registration in (mine, later):
                await registration.deregister()
            assert sorted(hosts()) == ["10.0.0.3:83", "named"]

    stage.play(program)


def test_a_machine_that_comes_back_to_an_address_stays_registered_there(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Returning to an old address keeps the instance there, even if its removal was pending."""
    machine = Machine(monkeypatch, "10.0.0.3")
    stage = Stage()

    def listed() -> list[str]:
        return sorted(stage.node.services.get(ORDERS, {}))

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime, timeout=1.0) as registry:
            await registry.register("orders", port=80)
            stage.node.refusals[MessageType.DEREGISTER] = [OverloadedError("try later")] * 1000
            for address in ("10.0.0.4", "10.0.0.3"):
                machine.address = address
                stage.restart_node()
                await asyncio.sleep(10.0)
                assert f"{address}:80" in listed()
            stage.node.refusals.clear()
            await until(lambda: listed() == ["10.0.0.3:80"], 20.0)
            await asyncio.sleep(10.0)
            assert listed() == ["10.0.0.3:80"]

    stage.play(program)


@pytest.mark.parametrize("last", ["10.0.0.3", "10.0.0.5"])
@pytest.mark.parametrize("fault", ["late", "unanswered"])
def test_a_machine_may_move_again_before_its_instances_have(
    monkeypatch: pytest.MonkeyPatch, last: str, fault: str
) -> None:
    """After rapid address changes, each instance is registered only at the current address."""
    machine = Machine(monkeypatch, "10.0.0.3")
    stage = Stage()

    def hosts() -> dict[str, str]:
        return {name: service.host for name, service in stage.node.services.get(ORDERS, {}).items()}

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime, timeout=3.0) as registry:
            mine = [await registry.register("orders", port=port) for port in (80, 81)]
            await registry.register("orders", port=82, instance_id="named")
            if fault == "late":
                stage.node.late_s[MessageType.REGISTER] = 2.0
            else:
                stage.node.mute[MessageType.REGISTER] = 1
            machine.address = "10.0.0.4"
            stage.restart_node()
            await until(lambda: "10.0.0.4:80" in hosts(), 10.0)
            machine.address = last
            stage.restart_node()
            stage.node.late_s.clear()
            await asyncio.sleep(60.0)
            assert hosts() == {f"{last}:80": last, f"{last}:81": last, "named": last}
            assert [registration.instance.id for registration in mine] == [
                f"{last}:80",
                f"{last}:81",
            ]

    stage.play(program)


def test_a_loopback_address_in_a_cluster_warns(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """Registering a loopback address in a cluster logs one warning that names the setting."""
    Machine(monkeypatch, "127.0.0.1")
    stage = ClusterStage()

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime) as registry:
            for service in led_by(stage, 1, 2):
                await registry.register(service.service, port=80, host="10.0.0.3")
                assert "host=" not in caplog.text
            for service in led_by(stage, 1, 2):
                await registry.register(service.service, port=80)
            await asyncio.sleep(1.0)
            assert caplog.text.count("cannot reach 127.0.0.1: register with host=") == 1

    stage.play(program)


def test_a_loopback_address_is_known_by_any_spelling() -> None:
    """A loopback address is recognized in any spelling, including by name."""
    assert all(map(is_loopback, ("127.0.0.1", "127.1.2.3", "::1", "localhost", "LocalHost.")))
    assert not any(map(is_loopback, ("10.0.0.1", "::", "example.org", "")))
