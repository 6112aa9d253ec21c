"""Rollouts with real nodes, a collector, services and a caller.

The rollouts of all tests run side by side, since each takes a minute or more.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import os
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import httpx
import pytest
from support.alarm_receivers import receiving
from support.clusters import Cluster
from support.forked import ForkedCommand, run_forked
from support.ports import free_port
from support.telemetry import CollectorProcess
from support.waiting import wait_until

import ssgovern.blocking
from ssgovern.capabilities.rollouts.ledger import item_of
from ssgovern.model import ServiceKey, shard_of
from ssgovern.model.topics import topic_of
from ssgovern.sdk.rules.language.items import DocumentName

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

PROGRAMS = str(Path(__file__).with_name("rolled_programs.py"))
SERVICES = ("good", "failing", "slow", "tuned", "mistuned", "driven")
QUICKLY = ("--step-time", "20s", "--calls", "20", "--watch", "10s", "--grace", "1s")
WAIT_S = 400.0
# A retry would hide a call that reached a stopped instance.
RULES = """\
{kind: call, service: '*', rules: [{retry: {attempts: 1}}]}
---
{kind: alarm, service: '*', rules: [{name: idle, when: {metric: rate, above: 9999}, tell: [ops]}]}
"""


class Shop:
    """A cluster with a collector, the services and their caller."""

    def __init__(self, stack: ExitStack, folder: Path) -> None:
        self.folder, self._stack = folder, stack
        self.cluster = Cluster(folder, 3)
        self._ports = [free_port() for _ in self.cluster.nodes]
        for port, node in zip(self._ports, self.cluster.nodes.values(), strict=True):
            node.arguments = (*node.arguments, "--http-port", str(port))
        self._env = {**os.environ, "SS_GOVERN_SERVER": ",".join(self.cluster.addresses)}
        self._env["SS_GOVERN_TIMEOUT"] = "60"
        del self._env["SS_GOVERN_REPORT"]
        self.script = shlex.join([sys.executable, PROGRAMS, "scale", str(folder)])
        self.http = stack.enter_context(httpx.Client(trust_env=False, timeout=60))
        self.receiver = stack.enter_context(receiving())
        self.waiting: dict[str, ForkedCommand] = {}
        stack.callback(self.cluster.kill)
        stack.callback(self._stop_services)
        self.cluster.start()

        receivers = folder / "receivers.toml"
        receivers.write_text(f'[ops]\ntype = "webhook"\nurl = "http://{self.receiver.address}/"\n')
        options = "--receivers-file", str(receivers)
        log = folder / "collector.log"
        collector = CollectorProcess(folder / "t", self._env["SS_GOVERN_SERVER"], *options, log=log)
        collector.start()
        stack.callback(collector.kill)
        self.run("rules", "apply", "-", typed=RULES)
        for service in SERVICES:
            if service.endswith("tuned"):
                (file := folder / f"{service}.json").write_text('{"mode": "well"}')
                self.run("config", "publish", str(file))
            self.scale(service, "v1", 2 if "tuned" in service else 1)
        until(lambda: sum(len(self.instances(name)) for name in SERVICES) == 8)
        command = [sys.executable, PROGRAMS, "call", str(folder), *SERVICES]
        pipes: Any = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self.caller = stack.enter_context(subprocess.Popen(command, env=self._env, **pipes))
        stack.callback(self.caller.kill)
        until(self._has_baselines)

    def _has_baselines(self) -> bool:
        """A baseline needs 20 calls, and the first interval may end just after the first call."""
        counted = self.get("telemetry/services").get("services", ())
        return {service["service"] for service in counted if service["calls"] >= 40} >= {*SERVICES}

    def _stop_services(self) -> None:
        for path in self.folder.glob("*.pid"):
            with suppress(ProcessLookupError):
                os.kill(int(path.suffixes[-2][1:]), signal.SIGKILL)

    def scale(self, service: str, version: str, instances: int) -> None:
        wanted = {"SERVICE": service, "VERSION": version, "INSTANCES": str(instances)}
        env = self._env | {f"ROLLOUT_{name}": value for name, value in wanted.items()}
        subprocess.run(shlex.split(self.script), env=env, check=True)

    def run(self, *arguments: str, typed: str = "") -> str:
        done = run_forked(*arguments, typed=typed, env=self._env)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def start(self, service: str, *arguments: str) -> None:
        """Start a rollout, and leave its command waiting."""
        number = self.rollout(service).get("number")
        with (self.folder / f"{service}.log").open("w") as log:
            command = ("rollout", "start", service, *QUICKLY, *arguments)
            started = ForkedCommand(command, stdout=log, stderr=log, env=self._env)
        self._stack.callback(started.kill)
        self.waiting[service] = started
        until(lambda: self.rollout(service).get("number", number) != number or started.poll())

    def ended(self, service: str) -> tuple[int, str]:
        log = self.folder / f"{service}.log"
        try:
            return self.waiting[service].wait(WAIT_S), log.read_text()
        except subprocess.TimeoutExpired as error:
            error.add_note(log.read_text())
            raise

    def get(self, path: str) -> Any:
        """Ask any node that answers."""
        for port in self._ports:
            with suppress(httpx.TransportError):
                response = self.http.get(f"http://127.0.0.1:{port}/api/v1/{path}")
                if response.is_success:
                    return response.json()
        return {}

    def page(self, path: str) -> str:
        for port in self._ports:
            with suppress(httpx.TransportError):
                return self.http.get(f"http://127.0.0.1:{port}/{path}").text
        return ""

    def rollout(self, service: str) -> Any:
        return self.get(f"namespaces/default/services/default/{service}/rollout")

    def instances(self, service: str) -> Any:
        found = self.get(f"namespaces/default/services/default/{service}")
        return found.get("instances", [])

    def causes(self, service: str) -> list[str]:
        return [event["cause"] for event in self.rollout(service)["events"] if event["cause"]]

    def told(self) -> bytes:
        return b"".join(post.body for post in self.receiver.posts)

    def reach(self, service: str, state: str) -> None:
        until(lambda: self.rollout(service).get("state") == state)


def ledger_of(service: str) -> Any:
    item = item_of(ServiceKey("default", "default", service))
    return topic_of("config", ServiceKey("ssg-system", "default", item))


def driven_with(service: str, prefix: str) -> str:
    """Return the name of a service whose rollouts have the same driver as those of `service`."""
    names = (f"{prefix}-{number}" for number in itertools.count())
    return next(
        name for name in names if shard_of(*ledger_of(name)) == shard_of(*ledger_of(service))
    )


def objecting_to(text: str) -> type[Any]:
    """Return a model of a route document that rejects one with this text in its rules."""

    @dataclass
    class Route:
        rules: list[Any] = field(default_factory=list)

        def __post_init__(self) -> None:
            if text in str(self.rules):
                raise ValueError("not yet")

    return Route


def until(condition: Callable[[], object]) -> None:
    def slowly() -> bool:
        time.sleep(0.15)
        return bool(condition())

    wait_until(slowly, seconds=WAIT_S)


@pytest.fixture(autouse=True)
def _no_thread_left() -> None:
    """Disable the per-test check: the receiver's thread lives as long as the module."""


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    with ExitStack() as stack:
        shop = Shop(stack, tmp_path_factory.mktemp("rollouts"))
        for service, how in (("failing", "fails"), ("slow", "slow")):
            (shop.folder / f"{service}.v2").write_text(how)
        for service in ("good", "failing", "slow"):
            shop.start(service, "--to", "v2", "--steps", "50%", "--exec", shop.script)
        for service, how in (("tuned", "better"), ("mistuned", "fails")):
            (file := shop.folder / f"{service}.json").write_text(json.dumps({"mode": how}))
            shop.start(
                service, "--config", file.name, "--file", str(file), "--steps", "50%", "--wait"
            )
        yield shop


def test_another_node_goes_on_when_the_driver_is_killed_in_every_state(shop: Shop) -> None:
    """Nine rollouts with one driver stand in nine states when it dies. All reach their end.

    A program that rejects a rule keeps a rollout in the states that wait for callers.
    """
    objections = {
        "starting": "old version",
        "shifting": "split",
        "retiring": "not the old version",
        "reverting": "not the new version",
    }
    states = (*objections, "preparing", "judging", "held", "watching")
    idle = {state: driven_with("driven", state) for state in states}
    services = {**idle, "withdrawn": "driven"}
    steps = {"held": "confirm", "watching": "all", "retiring": "all"}

    def connect() -> Any:
        return ssgovern.blocking.connect(shop.cluster.addresses, timeout=120, cache_dir=None)

    def register(service: str, version: str) -> None:
        registry.register(service, host="127.0.0.1", port=int(version[1]), version=version)

    async def primary() -> int:
        async with shop.cluster.connect() as client:
            await client.wait_connected()
            return client._session.primary_of(ledger_of("driven"))

    shop.start("driven", "--to", "v2", "--steps", "50%,confirm", "--exec", shop.script)
    with connect() as registry:
        with connect() as objector:
            held = [
                objector.config(DocumentName.of_rollout(idle[state]).item, model, default=model())
                for state, text in objections.items()
                for model in [objecting_to(text)]
            ]
            for state, service in idle.items():
                register(service, "v1")
                if state != "preparing":
                    register(service, "v2")
                shop.start(service, "--to", "v2", "--steps", steps.get(state, "50%"), "--wait")
            shop.run("rollout", "abort", idle["reverting"])
            shop.run("rollout", "promote", idle["retiring"], "--all")
            until(lambda: shop.rollout("driven").get("percent"))
            (shop.folder / "driven.v2").write_text("fails")
            # An earlier hold would turn the withdrawal into a rollback.
            shop.reach("driven", "withdrawn")
            shop.run("rollout", "hold", "driven")
            for state, service in services.items():
                shop.reach(service, state)
            until(lambda: not all(instance["enabled"] for instance in shop.instances("driven")))
            assert [shop.rollout(name)["state"] for name in services.values()] == [*services]
            shop.cluster.nodes[asyncio.run(primary())].kill()
            del held

        (shop.folder / "driven.v2").unlink()
        register(idle["preparing"], "v2")
        for state in ("starting", "preparing", "shifting"):
            shop.reach(idle[state], "judging")
        shop.run("rollout", "promote", "driven")
        for state in ("starting", "preparing", "shifting", "judging", "held", "watching"):
            shop.run("rollout", "promote", idle[state], "--all")
        shop.reach("driven", "held")
        shop.run("rollout", "promote", "driven", "--all")
        for state, service in services.items():
            code, said = shop.ended(service)
            assert code == (state == "reverting"), said
    until(lambda: all(shop.rollout(name).get("is_tidy") for name in services.values()))
    assert "rolled back: aborted" in shop.run("rollout", "history", idle["reverting"])


def test_the_pipeline_job_can_be_run_again(shop: Shop) -> None:
    """It serves a first deployment, a repeat and a hotfix, and outlasts a script's hiccup."""

    def job(version: str, script: str = shop.script) -> str:
        command = "rollout", "start", "piped", "--to", version, *QUICKLY, "--exec", script
        return shop.run(*command)

    def running() -> list[str]:
        return sorted(path.suffixes[0][1:] for path in shop.folder.glob("piped.*.pid"))

    once = shlex.quote(str(shop.folder / "failed-once"))
    flaky = f"if [ -e {once} ]; then {shop.script}; else touch {once}; exit 1; fi"
    assert "promoted: there was nothing to compare with" in job("v1", flaky)
    assert "rollout 1 to v1: promoted" in job("v1")
    assert running() == ["v1"]

    shop.run("rollout", "start", "piped", "--to", "v2", *QUICKLY)
    shop.scale("piped", "v2", 1)
    shop.reach("piped", "judging")
    shop.run("rollout", "abort", "piped")
    shop.reach("piped", "rolled-back")
    assert "ss-govern rollout admit piped v2" in shop.run("rollout", "status", "piped")
    shop.scale("piped", "v1", 0)
    shop.scale("piped", "v2", 0)
    until(lambda: not any(instance["healthy"] for instance in shop.instances("piped")))
    assert "rollout 3 to v3: promoted" in job("v3")
    assert (running(), shop.rollout("piped")["old_versions"]) == (["v3"], ["v1"])
    assert shop.rollout("piped")["kept_out"] == ["v2"], "a version that was not judged bars nobody"
    assert "piped: v2 may receive calls" in shop.run("rollout", "admit", "piped", "v2")
    until(lambda: "piped" not in shop.run("rules", "list"))


def test_a_good_version_is_promoted_without_a_failed_call(shop: Shop) -> None:
    """The script kills the old instance as soon as it may, and only the rule against it stays."""
    code, said = shop.ended("good")
    assert code == 0, said
    assert "rollout 1 to v2: promoted" in said
    assert "cannot rule out that v2 fails up to" in said
    until(lambda: shop.rollout("good").get("is_tidy"))
    assert [(instance["version"], instance["enabled"]) for instance in shop.instances("good")] == [
        ("v2", True)
    ]
    assert shop.rollout("good")["kept_out"] == ["v1"]
    # The others are judged on this caller's calls too, and an ejected instance gets few of them.
    for service in shop.waiting:
        shop.ended(service)
    output, _ = shop.caller.communicate(timeout=WAIT_S)
    outcomes = json.loads(output)
    assert [{*outcomes[name]} for name in ("good", "tuned", "slow")] == [{"200"}] * 3
    assert {*outcomes["failing"]} == {*outcomes["driven"]} == {"200", "500"}


@pytest.mark.parametrize(("service", "reason"), [("failing", "fails more"), ("slow", "is slower")])
def test_a_bad_version_is_rolled_back(shop: Shop, service: str, reason: str) -> None:
    code, said = shop.ended(service)
    assert code == 1
    assert f"rolled back: v2 {reason}" in said
    assert shop.causes(service) == [service, service]
    assert not [*shop.folder.glob(f"{service}.v2.*.pid")]
    assert f"v2 {reason}" in shop.run("changes", service)
    assert "--enable" not in shop.run("changes", service, "--json")
    until(lambda: f"{service}: rollout 1 to v2, rolled back".encode() in shop.told())
    # Both charts have it in their legend.
    until(lambda: shop.page(f"rollouts/default/default/{service}").count('title="baseline"') == 2)


@pytest.mark.parametrize(
    ("service", "code", "mode"), [("tuned", 0, "better"), ("mistuned", 1, "well")]
)
def test_configuration_is_judged_on_the_instances_that_try_it(
    shop: Shop, service: str, code: int, mode: str
) -> None:
    """Both instances have one host and one client name, so only their ports tell them apart."""
    ended, said = shop.ended(service)
    assert ended == code, said
    assert json.loads(shop.run("config", "get", f"{service}.json")) == {"mode": mode}
    assert shop.causes(service).count("failing") == 2 * code
