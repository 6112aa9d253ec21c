"""Rollouts with the least rights that their guide names, beside another team."""

from __future__ import annotations

import json
import os
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest
from support.forked import run_forked
from support.processes import NodeProcess
from support.roles import token_with
from support.waiting import wait_until

import ssgovern.blocking

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

_ALARM = "{kind: alarm, service: ledger, rules: [{name: few, when: {metric: instances, above: 9}}]}"


@pytest.mark.stage("smoke")
def test_a_team_steers_only_its_own_rollouts(tmp_path: Path) -> None:
    """A caller's rollout of its own item cannot block the service, nor follow a hidden alarm."""
    made = run_forked("access", "init", "-d", str(tmp_path / "data"), "--json")
    token = json.loads(made.stdout)["token"]
    options = "--telemetry-start", "always", "--telemetry-free-bytes", "0"
    node = NodeProcess(tmp_path / "data", *options)
    admin = {**os.environ, "SS_GOVERN_SERVER": node.address, "SS_GOVERN_TOKEN": token}

    def run(token: str, words: str, code: int = 0, typed: str = "") -> str:
        done = run_forked(*words.split(), "--token", token, env=admin, typed=typed)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    with ExitStack() as stack:
        node.start()
        stack.callback(node.kill, signal.SIGTERM)
        registry = stack.enter_context(
            ssgovern.blocking.connect(node.address, token=token, timeout=60)
        )
        for port in (1, 2):
            registry.register("orders", host="127.0.0.1", port=port, version="v1")
        registry.configuration.publish("cart.json", "1")
        run(token, "rules apply -", typed=_ALARM)
        asking = "telemetry", "services"
        wait_until(lambda: not run_forked(*asking, env=admin).returncode, node.said, 120)
        steering = "default default/orders read,write", "default default/@orders/* config-publish"
        owner = token_with(admin, "orders", *steering)
        own = "default default/cart.json config-read,config-publish"
        caller = token_with(admin, "cart", "default default/orders read", own)

        (file := tmp_path / "cart.json").write_text("2")
        run(caller, f"rollout start orders --config cart.json --file {file} --grace 1s")
        assert "cart.json" in run(owner, "rollout promote orders", 1)
        run(owner, "rollout abort orders")
        assert "aborted" in run(owner, "rollout status orders --wait", 1)
        assert registry.configuration.trial("cart.json") is None

        assert "@orders/" in run(caller, "rollout start orders --to v2", 1)
        hidden = run(owner, "rollout start orders --to v2 --fail-on ledger/few", 1)
        assert "'read' for default/default/ledger" in hidden
        run(owner, "rollout start orders --to v2 --steps confirm --grace 1s")
        registry.register("orders", host="127.0.0.1", port=3, version="v2")
        status = partial(run, caller, "rollout status orders")
        wait_until(lambda: "promote" in status(), status)
        for command in ("hold", "resume", "promote", "abort"):
            assert "lacks the right" in run(caller, f"rollout {command} orders", 1)
        run(owner, "rollout hold orders")
        wait_until(lambda: "put on hold" in status(), status)
        with ThreadPoolExecutor() as pool:
            waiting = pool.submit(run, owner, "rollout resume orders --wait", 1)
            wait_until(lambda: "resumed by" in status(), status)
            run(owner, "rollout abort orders")
            assert "aborted" in waiting.result()


def test_a_wait_for_an_approval_that_never_comes_fails(tmp_path: Path) -> None:
    """Regression: a pipeline waited for ever. The proposal stays, and nothing has started."""
    made = run_forked("access", "init", "-d", str(tmp_path / "data"), "--json")
    token = json.loads(made.stdout)["token"]
    options = "--telemetry-start", "always", "--telemetry-free-bytes", "0"
    node = NodeProcess(tmp_path / "data", *options)
    admin = {**os.environ, "SS_GOVERN_SERVER": node.address, "SS_GOVERN_TOKEN": token}

    def fails(words: str) -> str:
        done = run_forked(*words.split(), "--wait", "--approval-time", "1s", env=admin)
        assert done.returncode == 1, done.stdout + done.stderr
        return done.stderr

    with ExitStack() as stack:
        node.start()
        stack.callback(node.kill, signal.SIGTERM)
        registry = stack.enter_context(
            ssgovern.blocking.connect(node.address, token=token, timeout=60)
        )
        registry.register("orders", host="127.0.0.1", port=1, version="v1")
        registry.configuration.publish("cart.json", "1")
        token_with(admin, "approvers", "default * config-approve")
        wait_until(
            lambda: not run_forked("telemetry", "services", env=admin).returncode, node.said, 120
        )
        (file := tmp_path / "cart.json").write_text("2")
        said = fails(f"rollout start orders --config cart.json --file {file}")
        assert "still waiting for approval" in said
        assert len(registry.configuration.proposals()) == 1
        for words in ("rollout start orders --to v2", "rollout status orders"):
            assert "nobody has approved" in fails(words)
        assert run_forked("rollout", "abort", "orders", env=admin).returncode == 0
        # Admitting the aborted version would give it calls without any approval.
        admitted = run_forked("rollout", "admit", "orders", "v2", env=admin)
        assert (admitted.returncode, "need approval" in admitted.stderr) == (1, True), admitted
