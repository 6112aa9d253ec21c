"""The lane, trace and caller of a request travel through Celery and other queues."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from support.callees import HttpCallee
from support.processes import NodeProcess
from support.waiting import wait_until

import ssgovern
from ssgovern.blocking import Registry
from ssgovern.sdk.calls.context import CURRENT, CallContext, CallerIdentity

TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"
PAGE = (Path(__file__).parents[3] / "docs" / "en/guides/traffic/queues.md").read_text()
TASKS = """
import os, threading
from kombu.transport.filesystem import Channel

folder = {"data_folder_in": "queue", "polling_interval": 0.05}
app.conf.update(broker_url="filesystem://", broker_transport_options=folder)

# This broker lets the worker read a message before it is written, which loses the message.
def put_whole(self, *arguments, put=Channel._put, lock=threading.Lock(), **options):
    with lock:
        self.data_folder_out = written = f"written-{os.getpid()}"
        os.makedirs(written, exist_ok=True)
        put(self, *arguments, **options)
        for name in os.listdir(written):
            os.rename(f"{written}/{name}", f"queue/{name}")

Channel._put = put_whole

@app.task(bind=True)
def prepare(self):
    if not self.request.retries:
        raise self.retry(countdown=0)
    return f"from-{ssgovern.current_caller()}"
"""
SENDER = f"""
import ssgovern
from shop import pay, prepare

request = {{"traceparent": "00-{TRACE}-00f067aa0ba902b7-01", "baggage": "ssg.lane=gray"}}
with ssgovern.message_context(request, service="web"):
    (prepare.s() | pay.s()).delay()
pay.delay("plain")
"""


@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_a_task_continues_the_request_that_queued_it(
    rules_node: NodeProcess, registry: Registry, tmp_path: Path, pool: str
) -> None:
    """The manual's task stays in the lane through a retry and a chain; the next task does not."""
    (tmp_path / "queue").mkdir()
    (tmp_path / "shop.py").write_text(re.findall(r"```python\n(.*?)```", PAGE, re.S)[0] + TASKS)
    environ = {**os.environ, "SS_GOVERN_SERVER": rules_node.address}
    baseline, gray = HttpCallee("baseline", 200), HttpCallee("gray", 200)
    registry.register("payments", host="127.0.0.1", port=baseline.port)
    registry.register("payments", host="127.0.0.1", port=gray.port, metadata={"lane": "gray"})
    command = [sys.executable, "-m", "celery", "-A", "shop", "worker", "-c", "1", "--pool", pool]
    # The sender goes first, because the broker's table of queues is not safe to create twice.
    subprocess.run([sys.executable, "-c", SENDER], cwd=tmp_path, env=environ, check=True)
    with subprocess.Popen(command, cwd=tmp_path, env=environ) as worker:
        try:
            wait_until(lambda: len(baseline.seen + gray.seen) == 2)
        finally:
            worker.terminate()
            baseline.stop()
            gray.stop()
    [in_lane], [plain] = gray.seen, baseline.seen
    assert (in_lane.path, plain.path) == ("/pay/from-web", "/pay/plain")
    assert (TRACE in in_lane.headers["traceparent"], TRACE in plain.headers["traceparent"]) == (
        True,
        False,
    )
    assert in_lane.headers["ssg-caller"] == plain.headers["ssg-caller"] == "shop-worker"


@pytest.mark.parametrize(
    "as_received",
    [
        dict,
        lambda sent: [(name, value.encode()) for name, value in sent.items()] + [("key", None)],
        lambda sent: {name.upper().encode(): value for name, value in sent.items()},
        lambda sent: {name: {"StringValue": value} for name, value in sent.items()},
    ],
)
def test_headers_carry_a_request_without_its_deadline(as_received: Callable[..., Any]) -> None:
    """The consumer sees the context in each form in which libraries deliver headers."""
    carried = {
        "traceparent": f"00-{TRACE}-00f067aa0ba902b7-03",
        "baggage": "ssg.lane=gray,tenant=7",
        "ssg-timeout": "500",
    }
    token = CURRENT.set(CallContext(CallerIdentity("web"), carried, 0.0, 1))
    sent = ssgovern.message_headers()
    CURRENT.reset(token)
    with ssgovern.message_context(as_received(sent), service="billing"):
        assert (ssgovern.current_lane(), ssgovern.current_trace_id()) == ("gray", TRACE)
        assert (ssgovern.current_caller(), ssgovern.time_left()) == ("web", None)
        assert ssgovern.message_headers() == {**sent, "ssg-caller": "billing"}
    assert (ssgovern.current_lane(), ssgovern.current_caller()) == ("", "")


@pytest.mark.parametrize("headers", [None, {"traceparent": b"\xff", "baggage": 7, 3: []}])
def test_a_message_without_usable_headers_starts_a_trace(headers: Any) -> None:
    """A consumer never fails for its headers."""
    with ssgovern.message_context(headers):
        assert (len(ssgovern.current_trace_id()), ssgovern.current_lane()) == (32, "")
