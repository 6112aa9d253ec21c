"""Every enforcer is said to obey a field exactly where real calls show the field's effect.

`PROBES=call.retry make compat` limits the run to the fields that match a regular expression.
"""

from __future__ import annotations

import asyncio
import gc
import json
import os
import re
import signal
import time
from contextlib import AsyncExitStack
from functools import partial, reduce
from typing import Any

import pytest
import yaml
from harness.programs import HAS_JAVA, ISOLATED
from harness.spring_programs import SpringSite, spring_site
from probes import probing_callers
from probes.probed_services import Reply, Trial, instances
from probes.rule_probes import NEEDS, OUT_OF_REACH, PROBES, VARIANTS, WITHOUT_EFFECT, Probe
from support.nacos_clients import nacos_port
from support.ports import free_port

import ssgovern
from ssgovern.capabilities.rules.checking.documents import CheckedDocument, check_text
from ssgovern.capabilities.rules.enforcement.followers import unable_clients
from ssgovern.capabilities.rules.java.coverage import left_out
from ssgovern.capabilities.rules.store import RuleStore
from ssgovern.sdk.rules.enforcers.reports import ENFORCERS
from ssgovern.sdk.rules.enforcers.support import Enforcer
from ssgovern.sdk.rules.language.fields import declared_fields

pytestmark = pytest.mark.timeout(1_200)

_AT_ONCE = 6
_WITH_ZONES = ("call.balance.near", "call.balance.spill-at")
_ALONE, _WITHOUT_NODE = ("call.connections.idle", "limit.adaptive.loop-lag"), "limit.alone"
"""These would disturb the other probes or be disturbed by them, so they come last."""


def merged(one: Any, other: Any) -> Any:
    if not (isinstance(one, dict) and isinstance(other, dict)):
        return other
    return one | {name: merged(one.get(name), value) for name, value in other.items()}


def document(probe: Probe, service: str, *layers: str) -> CheckedDocument:
    def rule(*texts: str) -> Any:
        parts = (yaml.safe_load_all(f"{{{text}}}".replace("NAME", service)) for text in texts)
        return reduce(merged, (element for some in parts for element in some))

    rules = [rule(probe.earlier), rule(*layers)] if probe.earlier else [rule(*layers)]
    own = (
        {"name": service, **rules[0]}
        if probe.kind == "lane"
        else {"service": service, "rules": rules}
    )
    return check_text(json.dumps({"kind": probe.kind, **own}))


class Run:
    """The probes of one enforcer. Each has two services: one with its change, and one without."""

    def __init__(self, enforcer: Enforcer, store: RuleStore) -> None:
        self.enforcer, self.store = enforcer, store
        self.probes = {
            path: VARIANTS.get((enforcer.title, path), probe)
            for path, probe in PROBES.items()
            if re.search(os.environ.get("PROBES", ""), path)
            and path not in OUT_OF_REACH[enforcer.title].split()
        }
        self.pairs = {
            probe: (Trial(f"with{n}"), Trial(f"plain{n}")) for n, probe in enumerate(self.probes)
        }
        self.trials = {trial.service: trial for pair in self.pairs.values() for trial in pair}
        self.documents: dict[str, CheckedDocument] = {}
        self.seen: dict[str, list[bool]] = {}
        self._turns = asyncio.Semaphore(_AT_ONCE)

    async def set_up(self, ports: dict[str, int]) -> None:
        for path, probe in self.probes.items():
            title = self.enforcer.title
            needs = [
                need
                for (of, start), need in NEEDS.items()
                if of == title and path.startswith(start)
            ]
            for trial, change in zip(self.pairs[path], (probe.change, ""), strict=True):
                checked = document(probe, trial.service, *needs, probe.rule, change)
                self.documents.setdefault(path, checked)
                await self.store.publish(checked)
                trial.add_instance = partial(self._register, trial, ports, path in _WITH_ZONES)
                for name in "abc" if path in _WITH_ZONES else "ab":
                    await trial.add_instance(name)

    async def _register(
        self, trial: Trial, ports: dict[str, int], has_zones: bool, name: str
    ) -> None:
        service, zone = trial.service, ("far" if name == "b" else "near") if has_zones else ""
        # Dubbo's tag router fails on loopback addresses, so it gets the network namespace's own.
        host = "10.99.0.1" if self.enforcer.title == "Dubbo" else "127.0.0.1"
        register = partial(self.store.registry.register, host=host, port=ports[name], zone=zone)
        await register(service, version=name, metadata={"of": service})
        trial.instances.append(name)
        if self.enforcer.title == "Dubbo":
            url = {
                "protocol": "dubbo",
                "path": f"p.{service}",
                "interface": f"p.{service}",
                "side": "provider",
            }
            url |= {"application": service, "application.version": name, "of": service}
            await register(f"providers:p.{service}::", metadata=url | {"generic": "true"})

    async def warm_up(self, trial: Trial) -> Reply:
        """A caller fetches a service's rules and instances at its first call."""
        async with self._turns:
            return await trial.call()

    async def is_claimed(self, path: str) -> bool:
        """Ask the node about a caller that it knows. Sentinel and Dubbo tell it nothing."""
        changed, title = self.documents[path].document, self.enforcer.title
        if title in ("Sentinel", "Dubbo"):
            is_left_out = any(
                omission.library == title for omission in left_out([changed], time.time())
            )
            return not (is_left_out or any(map(self.enforcer.gaps_in, changed.rules)))
        return not await unable_clients(self.store, changed)

    async def probe(self, path: str) -> None:
        async with self._turns:
            for trial in self.pairs[path]:
                trial.arrivals.clear()
            results = await asyncio.gather(*map(self.probes[path].check, self.pairs[path]))
            self.seen[path] = [*map(bool, results)]


async def disagreements(enforcer: Enforcer, spring: SpringSite, nacos: int) -> list[str]:
    async with AsyncExitStack() as stack:
        enter, node = stack.enter_async_context, spring.site.node
        registry = await enter(ssgovern.connect(node.address, timeout=60, cache_dir=None))
        run = Run(enforcer, RuleStore(registry))
        served = await enter(instances(run.trials, is_grpc=enforcer.title == "gRPC"))
        listed = {name: free_port() for name in served} if enforcer.title == "Dubbo" else served
        await run.set_up(listed)
        stage = probing_callers.Stage(spring, nacos, [*run.trials], served, listed)
        send = await enter(probing_callers.CALLERS[enforcer.title](stage))
        elsewhere = await enter(probing_callers.sdk(stage))
        for trial in run.trials.values():
            trial.send, trial.call_elsewhere = (
                send,
                partial(elsewhere, trial, {"x-trial": trial.service}),
            )
        for _ in range(2):
            replies = await asyncio.gather(*map(run.warm_up, run.trials.values()))
            await asyncio.sleep(3)
        assert any(reply.status == 200 for reply in replies), replies[-1].text
        claimed = {path: await run.is_claimed(path) for path in run.probes}
        await asyncio.gather(
            *(run.probe(probe) for probe in run.probes if probe not in (*_ALONE, _WITHOUT_NODE))
        )
        for path in (name for name in _ALONE if name in run.probes):
            await run.probe(path)
        if _WITHOUT_NODE in run.probes:
            os.kill(node.pid, signal.SIGSTOP)
            stack.callback(os.kill, node.pid, signal.SIGCONT)
            await run.probe(_WITHOUT_NODE)
    return [
        f"{path}: listed {enforcer.lists(path)}, enforced {claimed[path]}, checks {seen}"
        for path, seen in run.seen.items()
        if not enforcer.lists(path) == claimed[path] == (seen == [True, False])
    ]


def test_every_field_has_a_probe() -> None:
    assert {*PROBES, *WITHOUT_EFFECT} == {*declared_fields()}


@pytest.mark.parametrize("enforcer", ENFORCERS, ids=lambda case: case.title)
def test_an_enforcer_obeys_exactly_what_it_lists(enforcer: Enforcer) -> None:
    if enforcer.title in ("Starter", "Sentinel", "Dubbo") and not (HAS_JAVA and ISOLATED):
        pytest.skip("needs Java and a network namespace")
    with spring_site() as spring:
        spring.restart_node("--nacos-port", str(port := nacos_port()))
        wrong = asyncio.run(disagreements(enforcer, spring, port))
    gc.collect()  # gRPC's thread ends with its last object.
    assert not wrong, "\n".join(wrong)
