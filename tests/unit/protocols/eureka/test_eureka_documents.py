"""Eureka's documents and deltas, for arbitrary input."""

from __future__ import annotations

import json
import sys
from collections import Counter
from contextlib import suppress
from typing import Any
from xml.etree import ElementTree

from hypothesis import given, settings
from hypothesis import strategies as st
from support.marks import sampled

from ssgovern.errors import InvalidArgumentError
from ssgovern.protocols.eureka.applications import (
    Applications,
    Format,
    ListedInstance,
    hash_of,
    render_applications,
)
from ssgovern.protocols.eureka.document import STATUSES, read_registration
from ssgovern.protocols.eureka.xml import read_xml
from ssgovern.wire.pb import model_pb2

TEXTS = (
    *("instanceId", "hostName", "app", "ipAddr", "status", "overriddenStatus", "actionType"),
    *("appGroupName", "asgName", "homePageUrl", "statusPageUrl", "healthCheckUrl", "vipAddress"),
    *("secureHealthCheckUrl", "secureVipAddress", "isCoordinatingDiscoveryServer"),
    *("lastDirtyTimestamp", "lastUpdatedTimestamp"),
)
OBJECTS = ("port", "securePort", "countryId", "dataCenterInfo", "leaseInfo", "metadata")
KEYS = (
    st.sampled_from(["$", "@enabled", "@class", "name", "metadata", "durationInSecs"]) | st.text()
)
VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text() | st.sampled_from(["Amazon", *STATUSES]),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(KEYS, inner, max_size=3),
    max_leaves=6,
)
FIELDS = st.dictionaries(st.sampled_from([*TEXTS, *OBJECTS, "surprise"]), VALUES, max_size=5)
MINIMAL = {"hostName": "h", "ipAddr": "h", "app": "A", "dataCenterInfo": {"name": "MyOwn"}}


def assert_readable(instance: model_pb2.Instance) -> None:
    """Assert what Spring's mapper and py-eureka-client demand of every instance."""
    listed = ListedInstance("a", instance, "ADDED")
    info = json.loads(listed.encoded(Format.JSON))
    assert all(isinstance(info[name], str) for name in info.keys() - set(OBJECTS))
    assert info.keys() <= {*TEXTS, *OBJECTS}
    assert info["status"] in STATUSES
    assert all(isinstance(value, str) for value in info["metadata"].values())
    assert "@class" not in info["metadata"]
    center = info["dataCenterInfo"]
    assert ("metadata" in center) == center["@class"].endswith("AmazonInfo")
    root = ElementTree.fromstring(render_applications([listed], 1, "", Format.XML))
    element = root.find("application/instance")
    for name in ("port", "securePort"):
        assert element.find(name).attrib["enabled"] in ("true", "false")
    for path in ("port", "securePort", "countryId", "leaseInfo/durationInSecs"):
        assert 0 <= int(element.findtext(path)) < 2**31
    assert 0 <= int(element.findtext("lastDirtyTimestamp")) < 2**63


@settings(max_examples=sampled(200))
@given(FIELDS)
def test_no_registration_poisons_the_readers(fields: dict[str, Any]) -> None:
    """Any registration is rejected, or exported in a form that strict readers accept."""
    try:
        instance = read_registration("a", MINIMAL | fields).instance
    except InvalidArgumentError:
        return
    assert_readable(instance)


@given(FIELDS.map(json.dumps).map(str.encode) | st.binary(), st.dictionaries(KEYS, st.text()))
def test_no_stored_document_poisons_the_readers(document: bytes, metadata: dict[str, str]) -> None:
    """A foreign document that a native client made up is exported safely, too."""
    foreign = model_pb2.Foreign(protocol="eureka", document=document)
    assert_readable(
        model_pb2.Instance(id="i", host="h", port=1, foreign=foreign, metadata=metadata)
    )


def test_a_wildcard_address_is_replaced_by_the_host_name() -> None:
    """Callers of every protocol get a host that they can call."""
    for address, host in (("0.0.0.0", "h"), ("::", "h"), ("10.0.0.1", "10.0.0.1")):
        assert read_registration("a", MINIMAL | {"ipAddr": address}).instance.host == host


PIECES = st.sampled_from(
    [
        *(b"<a>", b"</a>", b"<b c='d'/>", b"&e;", b"<!DOCTYPE a>"),
        *(b"<?xml version='1.0' encoding='", b"'?>", b"gbk", b"none", b"idna", b"utf-16"),
    ]
)


@settings(max_examples=sampled(500))
@given(st.lists(PIECES | st.binary(max_size=4), max_size=30).map(b"".join))
def test_any_bytes_are_xml_or_rejected(body: bytes) -> None:
    """The XML reader raises nothing but InvalidArgumentError."""
    with suppress(InvalidArgumentError):
        assert len(read_xml(body)) == 1


STEPS = st.tuples(
    st.sampled_from(["web", "Web", "WEB", "pay"]),
    st.sampled_from("ab"),
    st.sampled_from([None, "fetch", model_pb2.STATUS_UP, model_pb2.STATUS_DOWN]),
    st.integers(0, 5_000),
)


@settings(max_examples=sampled(200))
@given(st.lists(STEPS, max_size=30))
def test_deltas_lead_every_client_to_the_full_list(steps: list[tuple[str, str, Any, int]]) -> None:
    """A client that applies deltas has the full list and its hash, also if spellings collide."""
    applications, now_ms = Applications(), 0
    stored: set[tuple[str, str]] = set()
    client: dict[tuple[str, str], str] = {}
    for service, name, what, pause_ms in [*steps, ("", "", "fetch", 0)]:
        now_ms += pause_ms
        if what == "fetch":
            for listed in applications.recent(now_ms):
                client[listed.app, listed.instance.id] = listed.status
                if listed.action == "DELETED":
                    del client[listed.app, listed.instance.id]
            assert client == {
                (instance.app, instance.instance.id): instance.status
                for instance in applications.all()
            }
            assert client.keys() == {(app.upper(), name) for app, name in stored}
            assert hash_of(Counter(client.values())) == applications.hash
        elif what is not None:
            stored.add((service, name))
            applications.put(service, model_pb2.Instance(id=name, status=what, weight=1), now_ms)
        elif (service, name) in stored:
            stored.remove((service, name))
            applications.remove(service, name, now_ms)
    assert not applications.recent(now_ms + 180_001)


def test_the_zone_default_is_no_zone() -> None:
    """A client without a zone stays visible to Nacos clients that follow the default cluster."""
    for sent, zone in (("default", ""), ("eu-1", "eu-1")):
        instance = read_registration("a", MINIMAL | {"metadata": {"zone": sent}}).instance
        assert (instance.zone, instance.metadata["zone"]) == (zone, sent)


def test_a_deeply_nested_document_never_raises() -> None:
    """A value that can just be parsed, but not encoded again, does not fail the view's listener."""
    for depth in range(sys.getrecursionlimit() - 200, sys.getrecursionlimit()):
        nested = b"[" * depth + b"]" * depth
        instance = model_pb2.Instance(id="a")
        instance.foreign.protocol = "eureka"
        instance.foreign.document = (
            b'{"dataCenterInfo":{"name":"Amazon","metadata":{"a":%b}}}' % nested
        )
        assert ListedInstance("web", instance, "ADDED").status == "OUT_OF_SERVICE"
