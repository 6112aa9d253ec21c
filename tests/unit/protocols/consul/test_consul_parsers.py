"""Consul's parsers accept or reject any input, and filters mean what they mean in Consul."""

from __future__ import annotations

import json
from contextlib import suppress

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from ssgovern.errors import InvalidArgumentError
from ssgovern.protocols.consul import definitions, names
from ssgovern.protocols.consul.definitions import AgentNode, ConsulExtras
from ssgovern.protocols.consul.entries import SAMPLE, ConsulEntry
from ssgovern.protocols.consul.fields import parse_duration_ms
from ssgovern.protocols.consul.filters import compile_filter
from ssgovern.server.api.foreign.http import json_bytes
from ssgovern.wire.pb import model_pb2

NODE = AgentNode("agent-127.0.0.1", "127.0.0.1")
FEW = settings(max_examples=60, deadline=None)
SCALARS = (
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats()
    | st.text(max_size=4)
    | st.sampled_from(["1s", "passing", "localhost:1", 1])
)
VALUES = SCALARS | st.lists(SCALARS, max_size=4) | st.dictionaries(st.text(max_size=2), SCALARS)


def objects(known: object, values: st.SearchStrategy[object]) -> st.SearchStrategy[object]:
    assert isinstance(known, frozenset | tuple)
    return st.dictionaries(st.sampled_from(sorted(known)), values, max_size=3)


def entry_of(body: object) -> ConsulEntry:
    wanted = definitions.read_agent_service(json.dumps(body).encode(), NODE)
    instance = wanted.finished()
    instance.foreign.protocol = "consul"
    return ConsulEntry(wanted.service, instance, "dc1")


@FEW
@given(objects(definitions.SERVICE_FIELDS, VALUES), objects(definitions.CHECK_FIELDS, VALUES))
def test_any_registration(service: dict[str, object], check: dict[str, object]) -> None:
    """A registration is either rejected, or can be read back as a Consul service."""
    for body in ({"name": "a"} | service, {"name": "a", "check": {"ttl": "1s"} | check}):
        with suppress(InvalidArgumentError):
            entry = entry_of(body)
            assert entry.is_of_consul
            assert json.loads(entry.of_health_encoded)["Service"]["Service"] == body["name"]


@FEW
@given(objects(ConsulExtras.__slots__, VALUES))
def test_any_foreign_document(document: dict[str, object]) -> None:
    """No foreign document, which any client can write, breaks the readers of a service."""
    encoded = json_bytes({"id": "a", "node": NODE.name} | document)
    instance = model_pb2.Instance(id="a@127.0.0.1", host="h", port=1, weight=1)
    instance.foreign.protocol, instance.foreign.document = "consul", encoded
    assert json.loads(ConsulEntry("a", instance, "dc1").of_health_encoded)["Service"]["ID"]


WORDS = '( ) [ ] == != in not is empty and or contains ID Tags Meta Meta.a Port "a" `b` 1 " . .a'


@FEW
@given(st.text() | st.lists(st.sampled_from(WORDS.split())).map(" ".join))
def test_any_filter(text: str) -> None:
    """A filter is either rejected or gives an answer, and a duration is never negative."""
    assert (parse_duration_ms(text) or 0) >= 0
    with suppress(InvalidArgumentError):
        assert compile_filter(text, SAMPLE.of_agent)(SAMPLE.of_agent) in (True, False)


@FEW
@given(st.text(" *?%025A3Fx"))
def test_names_round_trip(text: str) -> None:
    """Escaping removes the characters that our names forbid, and loses nothing."""
    assert not set(names.escaped(text)) & set(" *?")
    assert names.unescaped(names.escaped(text)) == text


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('Service.Meta.env == prod and "a" in Service.Tags', True),
        ('Service.Meta["env"] != "prod" or Service.Port == 81', False),
        ("not (Service.Tags is empty) and env in Service.Meta", True),
        ("Service.Meta.absent != x and Service.Meta.absent is empty", True),
        ("b not in Service.Tags and Service.Service contains `we`", True),
        ("Checks.Status == critical and Checks.Status == passing", True),
        ("Service.Port == 80 or Service.Port == 1 and Service.Port == 2", True),
        ("Service.EnableTagOverride == true", False),
        ("Service.Nothing == 1", None),
        ("Service.Port == high", None),
        ("Service.Service matches web", None),
        ("(" * 100, None),
    ],
)
def test_filters(text: str, expected: bool | None) -> None:
    """Expressions have Consul's meaning, and unsupported ones are rejected."""
    sent = {
        "Name": "web",
        "Port": 80,
        "Tags": ["a"],
        "Meta": {"env": "prod"},
        "Check": {"TTL": "1s"},
    }
    if expected is None:
        with pytest.raises(InvalidArgumentError):
            compile_filter(text, SAMPLE.of_health())
    else:
        assert compile_filter(text, SAMPLE.of_health())(entry_of(sent).of_health()) is expected


@pytest.mark.parametrize(
    ("target", "expected"),
    [
        ("http://localhost:8080/health", "http://10.0.0.1:8080/health"),
        ("127.0.0.1:50051/service", "10.0.0.1:50051/service"),
        (":80", "10.0.0.1:80"),
        ("http://localhost.example:80", "http://localhost.example:80"),
        ("https://10.0.0.2/", "https://10.0.0.2/"),
    ],
)
def test_localhost_is_the_agent(target: str, expected: str) -> None:
    """`localhost` in a check means the registering host, never the node that runs the check."""
    assert definitions.seen_from_agent(target, "10.0.0.1") == expected
