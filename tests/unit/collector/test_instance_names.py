"""A Java process counts under the id that its spans state, not under the agent's random one."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest
from support.telemetry import NOW_MS, SERVER, Stores, key_values, span, spans_of

from ssgovern.capabilities.telemetry import queries as q

_ONE, _OTHER = "0b9f2c1e-5d47-4c0a-9e55-3f1a2b3c4d5e", "7c1d9a20-11aa-4bbb-8ccc-0123456789ab"


@pytest.fixture
def stores(tmp_path: Path) -> Iterator[Stores]:
    with closing(Stores(tmp_path)) as opened:
        yield opened


def _serve(stores: Stores, own_id: str, *stated: str, service: str = "cart") -> None:
    spans = [span(SERVER, {"ssg.instance": each} if each else {}) for each in stated]
    stores.send("traces", spans_of(service, *spans, resource={"service.instance.id": own_id}))


def _calls(stores: Stores, service: str = "cart") -> dict[str, int]:
    found = stores.ask(q.BreakdownQuery(service=service, by="instance"))
    return {each.name: each.calls for each in found.groups}


def test_later_spans_and_logs_count_at_the_address(stores: Stores) -> None:
    """One span names the whole process, and no other process."""
    _serve(stores, _ONE, "", "10.0.0.1:80")
    _serve(stores, _ONE, "")
    _serve(stores, _OTHER, "")
    assert _calls(stores) == {"10.0.0.1:80": 3, _OTHER: 1}
    resource = {"attributes": key_values({"service.name": "cart", "service.instance.id": _ONE})}
    line = {"body": {"string_value": "paid"}, "time_unix_nano": (NOW_MS - 1000) * 10**6}
    logs = [{"resource": resource, "scope_logs": [{"log_records": [line]}]}]
    stores.send("logs", ExportLogsServiceRequest(resource_logs=logs).SerializeToString())
    assert [each.instance for each in stores.ask(q.LogsQuery()).logs] == ["10.0.0.1:80"]


def test_a_chosen_id_and_other_services_keep_their_names(stores: Stores) -> None:
    """A sender that may write for one service cannot rename the instances of another."""
    _serve(stores, "pod-1", "10.0.0.1:80")
    _serve(stores, _ONE, "10.0.0.2:80", service="pay")
    _serve(stores, _ONE, "")
    assert _calls(stores) == {"pod-1": 1, _ONE: 1}
