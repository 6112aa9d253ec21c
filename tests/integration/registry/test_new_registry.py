"""A registry that restarts with an empty disk at the same address."""

from __future__ import annotations

import http.client
import json
import shutil
import time
from contextlib import closing
from pathlib import Path
from typing import Any

from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import wait_until

import ssgovern.blocking
from ssgovern.core.controller.rows import first_epoch

SERVICES = "/api/v1/namespaces/default"
SHOP = f"{SERVICES}/services/default/shop"


def ask(port: int, target: str, method: str = "GET", body: object = None) -> tuple[int, Any]:
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=20)) as connection:
        headers = {"content-type": "application/json"}
        connection.request(method, target, json.dumps(body) if body else None, headers)
        answer = connection.getresponse()
        return answer.status, json.loads(answer.read() or b"null")


def is_ready(port: int) -> bool:
    return ask(port, "/healthz/ready")[0] == 200


def register(port: int, *ids: str) -> None:
    for name in ids:
        instance = {"host": "10.0.0.1", "port": 80, "ephemeral": False}
        assert ask(port, f"{SHOP}/instances/{name}", "PUT", instance)[0] == 201


def first_event(port: int, target: str, last_id: str = "") -> dict[str, Any]:
    """Return the first event of a stream that has an id: its name, id and data."""
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=20)) as connection:
        connection.request(
            "GET", target, headers={"accept": "text/event-stream", "last-event-id": last_id}
        )
        stream = connection.getresponse()
        event: dict[str, Any] = {}
        while "id" not in event or "data" not in event:
            name, _, value = stream.readline().decode().rstrip().partition(": ")
            event[name] = value
        return event | json.loads(event["data"])


def test_subscribers_of_an_earlier_registry_get_a_snapshot(tmp_path: Path) -> None:
    """Long polls, streams and subscriptions all drop the previous registry's instances."""
    port = free_port()
    node = NodeProcess(tmp_path / "node", "--http-port", str(port))
    node.start()
    try:
        wait_until(lambda: is_ready(port))
        register(port, *(f"old-{number}" for number in range(5)))
        page = ask(port, SHOP)[1]
        position = f"{page['epoch']}.{page['revision']}"
        assert page["epoch"] < 1 << 53, "JavaScript holds it exactly"
        streamed = first_event(port, SHOP)["id"]
        changes = f"{SERVICES}/changes?prefix=sh"
        of_many = ask(port, changes)[1]["position"]
        with (
            ssgovern.blocking.connect(node.address) as registry,
            registry.subscribe("shop") as subscription,
        ):
            assert len(subscription.instances) == 5
            node.kill()
            shutil.rmtree(node.data_dir)
            # A forked node starts within the half second in which two new logs share an epoch.
            wait_until(lambda: first_epoch(time.time_ns() // 1_000_000) > page["epoch"])
            node.start()
            wait_until(lambda: is_ready(port))
            # Write as many entries as before, so that the old revision numbers recur.
            register(port, *(f"new-{number}" for number in range(5)))

            status, waited = ask(port, f"{SHOP}?after={position}&wait=20s")
            assert status == 200
            assert waited["epoch"] > page["epoch"]
            new = [f"new-{number}" for number in range(5)]
            assert [instance["id"] for instance in waited["instances"]] == new
            told = first_event(port, SHOP, streamed)
            assert told["event"] == "snapshot"
            assert [instance["id"] for instance in told["instances"]] == new
            found = ask(port, f"{changes}&after={of_many}&wait=20s")[1]
            assert len(found["reset"]) == 256
            assert [document["id"] for document in found["services"][0]["upserted"]] == new
            wait_until(lambda: [instance.id for instance in subscription.instances] == new)
    finally:
        node.kill()
