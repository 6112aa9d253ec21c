"""Queues, databases, environments, machines and sampling, as OpenTelemetry describes them."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from support.telemetry import CLIENT, Stores, edges_in, span, spans_of

from ssgovern.capabilities.telemetry import queries as q
from ssgovern.model import Reach, ServiceKey

PRODUCER, CONSUMER = 4, 5


@pytest.fixture
def stores(tmp_path: Path) -> Iterator[Stores]:
    with closing(Stores(tmp_path)) as opened:
        yield opened


def _routes(stores: Stores, service: str, **fields: Any) -> dict[str, int]:
    groups = stores.ask(q.BreakdownQuery(service=service, **fields)).groups
    return {group.name: group.calls for group in groups}


def test_a_queue_joins_producers_and_consumers(stores: Stores) -> None:
    """Celery names no broker, and Kafka's clients each know another address of theirs."""
    for task in ("mail", "bill"):
        celery = {"messaging.destination": "celery", "celery.task_name": task}
        stores.send("traces", spans_of("web", span(PRODUCER, celery)))
        stores.send("traces", spans_of("worker", span(CONSUMER, celery)))
    kafka = {"messaging.system": "kafka", "messaging.destination.name": "paid"}
    stores.send("traces", spans_of("web", span(PRODUCER, kafka | {"server.address": "k1"})))
    stores.send("traces", spans_of("audit", span(CONSUMER, kafka), span(CONSUMER, name="recv")))
    assert edges_in(stores.ask(q.TopologyQuery())) == {
        ("web", "celery"): 2,
        ("celery", "worker"): 2,
        ("web", "kafka"): 1,
        ("kafka", "audit"): 1,
    }
    assert _routes(stores, "worker") == {"mail": 1, "bill": 1}


@pytest.mark.parametrize(
    ("kind", "key"), [(CONSUMER, "messaging.operation"), (CLIENT, "messaging.operation.type")]
)
def test_waiting_for_a_message_is_no_latency(stores: Stores, kind: int, key: str) -> None:
    """A poll is counted only where no other span shows the messages, and never with its time."""
    kafka = {"messaging.system": "kafka"}
    poll = span(kind, kafka | {key: "receive"}, ms=900)
    stores.send("traces", spans_of("a", poll, span(CONSUMER, kafka | {key: "process"}, ms=10)))
    stores.send("traces", spans_of("b", poll))
    edges = stores.ask(q.TopologyQuery()).edges
    assert {(edge.caller, edge.callee, edge.calls, round(edge.max_ms)) for edge in edges} == {
        ("kafka", "a", 1, 10),
        ("kafka", "b", 1, 0),
    }


def test_databases_have_operations_and_embedded_ones_an_owner(stores: Stores) -> None:
    """The operation is the first word of the span's name if no attribute gives it."""
    for service in ("a", "b"):
        names = ("SELECT shop", "SELECT * FROM t", "UPDATE")
        made = [span(CLIENT, {"db.system": "sqlite"}, name=name) for name in names]
        stores.send("traces", spans_of(service, *made))
    assert edges_in(stores.ask(q.TopologyQuery())) == {("a", "sqlite@a"): 3, ("b", "sqlite@b"): 3}
    assert _routes(stores, "sqlite@a") == {"SELECT": 2, "UPDATE": 1}


def test_environments_are_not_merged(stores: Stores) -> None:
    """Each but production is a namespace, unless the sender names one or may not write there."""

    def send(environment: str, resource: Any = (), **options: Any) -> None:
        resource = {"deployment.environment.name": environment, **dict(resource)}
        stores.send("traces", spans_of("a", span(), resource=resource), **options)

    send("Production")
    send("staging")
    send("load test")
    send("staging", {"ssg.namespace": "own"})
    send("staging", namespace="own")
    send("staging", writable=Reach([ServiceKey("default", "*", "*")]))
    wanted = {"default": 2, "staging": 1, "load-test": 1, "own": 2}
    assert {name: _routes(stores, "a", namespace=name)[""] for name in wanted} == wanted


def test_processes_of_one_host_are_one_machine(stores: Stores) -> None:
    """Without a name, it is the one that other processes at the address give, or the address."""
    sent = [
        ("127.0.0.1", "", socket.gethostname()),
        ("::1", "", socket.gethostname()),
        ("10.0.0.1", "", "10.0.0.1"),
        ("10.0.0.2", "box", "box"),
        ("10.0.0.2", "", "box"),
        ("10.0.0.2", "another", "another"),
        ("10.0.0.2", "", "10.0.0.2"),
    ]
    for number, (sender, named, machine) in enumerate(sent):
        resource = {"host.name": named, "service.instance.id": f"i{number}"}
        stores.send("traces", spans_of("a", span(), resource=resource), sender=sender)
        [found] = stores.ask(q.TracesQuery(instance=f"i{number}")).traces
        assert found.machine == machine


def test_sampled_spans_stand_for_the_calls_that_their_sampler_dropped(stores: Stores) -> None:
    """A threshold in `tracestate` scales the counts, and all figures say that they are of spans."""
    thirds = [span(ms=n + 1, trace_state="x=1,ot=rv:1;th:aaab") for n in range(30)]
    stores.send("traces", spans_of("a", *thirds, span(trace_state="not=th:8"), span()))
    [service] = stores.ask(q.ServiceCallsQuery()).services
    assert (service.calls, service.from_spans) == (92, True)
