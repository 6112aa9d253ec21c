"""A release and its caller in another team, and a worker: real processes, with access control."""

from __future__ import annotations

import itertools
import json
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import httpx
import pytest
from support.alarm_receivers import receiving
from support.forked import ForkedCommand, run_forked
from support.ports import free_port
from support.processes import NodeProcess
from support.roles import token_with
from support.waiting import wait_until

import ssgovern.blocking

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(900)]

_ALARM = """{kind: alarm, service: plans-caller, rules: [
    {name: crowded, level: critical, for: 10s, when: {metric: instances, above: 1}}]}"""


class Teams:
    """A node with its collector and a receiver. `owner` has rights only on the service `plans`."""

    def __init__(self, stack: ExitStack, folder: Path) -> None:
        self.stack, self.folder, self._port = stack, folder, free_port()
        made = run_forked("access", "init", "-d", str(folder / "data"), "--json")
        self.admin = json.loads(made.stdout)["token"]
        self.receiver = stack.enter_context(receiving())
        (file := folder / "receivers.toml").write_text(
            f'[ops]\ntype = "webhook"\nurl = "http://{self.receiver.address}/"\n'
            'notices = ["rollouts", "deployments"]\n'
        )
        options = f"--http-port {self._port} --telemetry-start always --telemetry-free-bytes 0"
        node = NodeProcess(
            folder / "data", *options.split(), "--telemetry-receivers-file", str(file)
        )
        node.start()
        stack.callback(node.kill, signal.SIGTERM)
        self.env = {**os.environ, "SS_GOVERN_SERVER": node.address, "SS_GOVERN_TOKEN": self.admin}
        del self.env["SS_GOVERN_REPORT"]
        self.registry = stack.enter_context(
            ssgovern.blocking.connect(node.address, token=self.admin, timeout=60)
        )
        self.http = stack.enter_context(httpx.Client(trust_env=False, timeout=60))
        rights = "default default/plans read,write", "default default/@plans/* config-publish"
        self.owner = token_with(self.env, "plans", *rights)

    def start(self, program: str, *arguments: object) -> subprocess.Popen[bytes]:
        command = [sys.executable, "-m", f"benchmarks.zoo.{program}", *map(str, arguments)]
        env = self.env | {"PYTHONPATH": str(Path(__file__).parents[3])}
        with (self.folder / "programs.log").open("ab") as log:
            process = subprocess.Popen(command, cwd=self.folder, env=env, stdout=log, stderr=log)
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        return process

    def keep_calling(self, port: int) -> None:
        def call() -> None:
            while not is_over.wait(0.05):
                self.http.get(
                    f"http://127.0.0.1:{port}/items/{next(items)}", headers={"connection": "close"}
                )

        is_over, items = threading.Event(), itertools.count()
        for thread in (threading.Thread(target=call), threading.Thread(target=call)):
            thread.start()
            self.stack.callback(thread.join)
        self.stack.callback(is_over.set)

    def see(self, where: str, token: str = "") -> str:
        """Return a page, an answer of the API, or a command's output."""
        token = token or self.admin
        if not where.startswith("/"):
            done = run_forked(*where.split(), "--token", token, env=self.env)
            return done.stdout + done.stderr
        headers = {"authorization": f"Bearer {token}", "connection": "close"}
        return self.http.get(f"http://127.0.0.1:{self._port}{where}", headers=headers).text

    def until(self, text: str, where: str) -> None:
        wait_until(lambda: text in self.see(where), partial(self.see, where), 500)

    def await_calls(self, service: str, calls: int) -> None:
        def is_counted() -> bool:
            listed = json.loads(self.see("/api/v1/telemetry/services")).get("services", ())
            return any(row["service"] == service and row["calls"] >= calls for row in listed)

        wait_until(is_counted, (self.folder / "programs.log").read_text, 200)


@pytest.fixture
def teams(tmp_path: Path) -> Iterator[Teams]:
    with ExitStack() as stack:
        yield Teams(stack, tmp_path)


def test_a_callers_alarm_and_failures_stop_a_release_and_are_shown_by_rights(teams: Teams) -> None:
    api = "/api/v1/namespaces/default/services/default/plans/rollout"
    page = "/rollouts/default/default/plans"

    def assert_hidden() -> None:
        commands = (
            f"rollout {command} --json" for command in ("status plans", "history plans", "list")
        )
        for where in (api, page, "/rollouts", "changes plans", *commands):
            teams.see(where)  # An administrator's answer must not be reused.
            shown = teams.see(where, teams.owner)
            assert "v2" in shown, shown
            assert "plans-caller" not in shown
            assert "crowded" not in shown, where

    assert not run_forked("rules", "apply", "-", env=teams.env, typed=_ALARM).returncode
    for service in ("plans", "plans-caller"):
        teams.start("service", service, "caller-broken", "v1", port := free_port())
        wait_until(
            lambda name=service: any(instance.available for instance in teams.registry.get(name)),
            str,
            120,
        )
    teams.keep_calling(port)
    teams.await_calls("plans", 50)
    words = (
        "rollout start plans --to v2 --steps 50% --step-time 20s --grace 1s --ignore slow --wait"
    )
    with (log := teams.folder / "wait.log").open("w") as file:
        pipeline = ForkedCommand(words.split(), stdout=file, stderr=file, env=teams.env)
    teams.stack.callback(pipeline.kill)
    teams.until('"preparing"', api)
    teams.registry.register("plans-caller", host="127.0.0.1", port=free_port())
    teams.until("crowded", api)
    teams.start("service", "plans", "caller-broken", "v2", free_port())
    teams.until("plans-caller/crowded", page)
    wait_until(lambda: "plans-caller/crowded" in str(teams.receiver.posts), str, 120)
    assert json.loads(teams.see(api))["percent"] == 0
    assert_hidden()
    assert "plans-caller" not in teams.see("rollout promote plans --json", teams.owner)

    assert pipeline.wait(600) == 1, log.read_text()
    for text in (
        "plans-caller/crowded",
        "left in this step",
        "plans-caller repeatedly",
        "on the route GET /items/",
    ):
        assert text in log.read_text()
    assert "a caller repeatedly got worse" in teams.see(page, teams.owner)
    assert_hidden()


def test_a_worker_gets_a_verdict_or_is_told_why_not(teams: Teams) -> None:
    old = teams.start("worker", "worker-bad", "v1")
    for arguments in (("worker-bad", "sender"), ("bare", ""), ("bare", "sender")):
        teams.start("worker", *arguments)
    teams.registry.register("idle", host="127.0.0.1", port=free_port(), version="v1")
    teams.await_calls("worker-bad", 100)
    old.terminate()
    teams.start("worker", "worker-bad", "v2")
    teams.until("v2 started", "changes worker-bad")
    changes = json.loads(teams.see("/api/v1/system-changes?service=worker-bad"))["changes"]
    assert changes[0]["verdict"] in ("", "judging")
    for service, why in (
        ("bare", "calls are counted without a version"),
        ("idle", "no calls were"),
    ):
        teams.until(f"no verdict, because {why}", f"/services/default/default/{service}")
        teams.until(f"1 service in default get no verdict, because {why}", "doctor --json")

    wait_until(lambda: "worse since v2 started" in str(teams.receiver.posts), str, 500)
    teams.until("Verdict on the running version v2", page := "/services/default/default/worker-bad")
    shown = teams.see(page)
    assert "runs tasks from a queue" in shown
    assert "TASK report" in shown
    assert "No instances" not in shown
    assert "0 / 0" not in shown
    assert "worse" in teams.see("changes worker-bad")
    teams.until("worker-bad has been worse", "/")
