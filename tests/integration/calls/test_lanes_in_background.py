"""Work that belongs to no request does not end up in a lane unnoticed."""

from __future__ import annotations

import os
import subprocess
import sys
import uuid
from pathlib import Path

import pytest
from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import wait_until

import ssgovern
from ssgovern.blocking import Registry

GRAY_WALLET = """
import sys, wsgiref.simple_server, ssgovern

service, how, port = sys.argv[1], sys.argv[2], int(sys.argv[3])
labels = {"label": {"metadata": {"lane": "gray"}}, "members": {"version": "2.0"}}
app = lambda environ, start: ()
if how in labels:
    app = ssgovern.wsgi.govern(app, service=service, port=port, **labels[how])
with ssgovern.blocking.connect() as registry:
    registry.resource("money").do(lambda _: f"gray in {ssgovern.current_lane()}")
    wsgiref.simple_server.make_server("127.0.0.1", port, app).serve_forever()
"""


def test_a_client_does_not_keep_the_request_that_opened_it(
    rules_node: NodeProcess, registry: Registry
) -> None:
    """A server connects in its first request, whose lane and trace must not reach a listener."""
    seen: list[tuple[str, str]] = []
    registry.configuration.publish("fees.yaml", "fee: 1")
    with ssgovern.message_context({"baggage": "ssg.lane=gray"}):
        lazy = ssgovern.blocking.connect(rules_node.address)
        lazy.open()
        fees = lazy.config("fees.yaml")
        fees.on_change(
            lambda *_: seen.append((ssgovern.current_lane(), ssgovern.current_trace_id()))
        )
    try:
        registry.configuration.publish("fees.yaml", "fee: 2")
        wait_until(lambda: bool(seen))
    finally:
        lazy.close()
    assert seen == [("", "")]


@pytest.mark.parametrize("how", ["label", "members", "run"])
def test_an_instance_in_a_lane_runs_only_the_steps_of_its_lane(
    rules_node: NodeProcess, registry: Registry, tmp_path: Path, service: str, how: str
) -> None:
    """It may be in the lane by its label, by the lane's `members`, or by `ss-govern run`."""
    environ, port = {**os.environ, "SS_GOVERN_SERVER": rules_node.address}, str(free_port())
    cli, command = (
        [sys.executable, "-m", "ssgovern.cli.main"],
        [sys.executable, "-c", GRAY_WALLET, service, how, port],
    )
    if how == "run":
        command = [*cli, "run", service, "-p", port, "--meta", "lane=gray", "--", *command]
    if how == "members":
        (tmp_path / "lane.yaml").write_text('{kind: lane, name: gray, members: {version: "2.*"}}')
        subprocess.run([*cli, "rules", "apply", tmp_path / "lane.yaml"], env=environ, check=True)
    registry.resource("money").do(lambda _: "baseline")

    def worker_in(lane: str) -> str:
        with ssgovern.lane(lane):
            return str(registry.saga(uuid.uuid4().hex, [("money", {})]).results["money"])

    with subprocess.Popen(command, env=environ) as gray:
        try:
            wait_until(lambda: bool(registry.get(service)))
            wait_until(lambda: worker_in("gray") == "gray in gray")
            assert {worker_in("") for _ in range(10)} == {"baseline"}
        finally:
            gray.terminate()
