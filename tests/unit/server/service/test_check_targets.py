"""The validation of checks, and the addresses that they may probe. Nothing here connects."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.builders import instance

from ssgovern.errors import InvalidArgumentError, LimitExceededError
from ssgovern.model.health import parse_target
from ssgovern.server.service.health import TargetPolicy, admit_checks
from ssgovern.wire.pb import model_pb2

POLICY = TargetPolicy(["192.0.2.0/24", "*.svc.test", "db.test"])


def check(kind: int = model_pb2.CHECK_KIND_HTTP, **fields: Any) -> model_pb2.Check:
    return model_pb2.Check(**{"id": "c", "kind": kind, "interval_ms": 1_000, **fields})


def admitted(*checks: model_pb2.Check) -> model_pb2.Check:
    wanted = instance(host="10.0.0.1", checks=checks)
    admit_checks(wanted, "::ffff:10.0.0.1", POLICY)
    return wanted.checks[0]


@pytest.mark.parametrize(
    ("host", "address", "origin", "allowed"),
    [
        ("any.test", "10.0.0.1", "10.0.0.1", True),
        ("any.test", "::ffff:10.0.0.1", "10.0.0.1", True),
        ("any.test", "10.0.0.2", "10.0.0.1", False),
        ("any.test", "127.0.0.1", "10.0.0.1", False),
        ("any.test", "::1", "127.0.0.1", True),
        ("any.test", "10.0.0.1", "", False),
        ("any.test", "192.0.2.9", "", True),
        ("a.SVC.test.", "10.0.0.2", "", True),
        ("evilsvc.test", "10.0.0.2", "", False),
        ("db.test", "10.0.0.2", "", True),
        ("a.db.test", "10.0.0.2", "", False),
    ],
)
def test_a_target_must_be_the_origin_or_allowed(
    host: str, address: str, origin: str, allowed: bool
) -> None:
    """A name is judged by its addresses, unless the name itself is allowed."""
    assert bool(POLICY.permitted(host, [address], origin)) == allowed


def test_a_loopback_origin_allows_nothing_across_machines() -> None:
    """In a cluster of several machines, the primary's loopback address is not the client's."""
    assert not TargetPolicy(is_one_machine=False).permitted("localhost", ["127.0.0.1"], "127.0.0.1")


def test_a_target_defaults_to_the_instance() -> None:
    """A path or an empty target is completed, and the origin is recorded."""
    assert admitted(check(target="/up")).target == "http://10.0.0.1:8080/up"
    found = admitted(check(model_pb2.CHECK_KIND_GRPC, target="/db", origin="192.0.2.1"))
    assert (found.target, found.origin) == ("10.0.0.1:8080/db", "10.0.0.1")


@pytest.mark.parametrize(
    "checks",
    [
        [check(id="")],
        [check(), check()],
        [check(id=str(number)) for number in range(9)],
        [check(9)],
        [check(state=7)],
        [check(interval_ms=999)],
        [check(timeout_ms=60_001)],
        [check(target="ftp://10.0.0.1:21")],
        [check(target="http://user:word@10.0.0.1/")],
        [check(target="http://0.0.0.0/")],
        [check(target="/a b")],
        [check(target="http://10.0.0.2/")],
        [check(method="GET /x")],
        [check(headers={"a": "b\r\nc: d"})],
        [check(headers={"Content-Length": "1"})],
        [check(body="x" * 5_000)],
        [check(model_pb2.CHECK_KIND_TCP, target="10.0.0.1")],
        [check(model_pb2.CHECK_KIND_TCP, body="x")],
        [check(model_pb2.CHECK_KIND_TTL, target="10.0.0.1:80")],
        [check(model_pb2.CHECK_KIND_GRPC, tls=True, tls_skip_verify=True)],
    ],
)
def test_invalid_checks_are_rejected(checks: list[model_pb2.Check]) -> None:
    """Checks are bounded in number, size and frequency, and cannot alter the request's framing."""
    with pytest.raises((InvalidArgumentError, LimitExceededError)):
        admitted(*checks)


_PIECES = ["http://", "//", "10.0.0.1", "[::1]", "[", "]", ":", "80", "/", "?", "#", "@", "%", "."]


@given(st.integers(1, 3), st.lists(st.sampled_from(_PIECES) | st.text(max_size=3)).map("".join))
def test_any_target_is_parsed_or_rejected(kind: int, target: str) -> None:
    """An accepted target has a port, and a host that can be looked up."""
    with suppress(InvalidArgumentError):
        address = parse_target(kind, target).address
        assert 0 < address.port < 65_536
        assert address.host.encode("idna")


@pytest.mark.parametrize(("is_one_machine", "origin"), [(True, "127.0.0.1"), (False, "10.0.0.1")])
def test_a_local_client_may_probe_its_machine(is_one_machine: bool, origin: str) -> None:
    """Only a client on loopback gains the node's addresses, and any primary then permits them."""
    policy = TargetPolicy(is_one_machine=is_one_machine, is_own=lambda at: str(at) == "10.0.0.1")
    wanted = instance(host="10.0.0.1", checks=[check()])
    admit_checks(wanted, "127.0.0.1", policy)
    assert wanted.checks[0].origin == origin
    primary = policy if is_one_machine else TargetPolicy(is_one_machine=False)
    admit_checks(wanted, None, primary)
    for host, client in (("10.0.0.2", "127.0.0.1"), ("10.0.0.1", "10.0.0.2")):
        with pytest.raises(InvalidArgumentError, match="allowed_networks"):
            admit_checks(instance(host=host, checks=[check()]), client, policy)
