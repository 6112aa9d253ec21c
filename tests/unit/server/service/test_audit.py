"""Rate limits on the audit entries that unauthenticated clients can cause, and searches."""

from __future__ import annotations

from typing import Any

import pytest

from ssgovern import limits
from ssgovern.core.controller.access import Token
from ssgovern.errors import (
    NotFoundError,
    SsGovernError,
    TooManyAttemptsError,
    UnauthenticatedError,
)
from ssgovern.server.service.access import Principal
from ssgovern.server.service.audit import Audit
from ssgovern.wire.pb import native_pb2

ANN = Principal("ann", "user ann")


class Noted:
    """An audit that collects its entries."""

    def __init__(self) -> None:
        self.now_ms = 0
        self.entries: list[native_pb2.AuditEntry] = []
        self.audit = Audit(lambda: self.now_ms)
        self.audit.on_entry = self.entries.append

    def note(self, who: Principal | None, origin: str, error: SsGovernError | None = None) -> None:
        self.audit.note(who, origin, "http", "post", "/x", error=error)


@pytest.mark.parametrize(
    "error",
    [NotFoundError("none"), TooManyAttemptsError("wait"), UnauthenticatedError("who?"), None],
)
def test_anonymous_entries_are_limited_by_address(error: SsGovernError | None) -> None:
    """Anonymous entries are rate-limited per address, regardless of port or error."""
    noted = Noted()
    most = limits.AUDIT_LIMITED_PER_ADDRESS_PER_MINUTE
    for port in range(most + 7):
        noted.note(None, f"10.0.0.1:{port}", error)
        noted.note(None, f"[::1]:{port}", error)
    assert len(noted.entries) == 2 * most
    noted.note(None, "10.0.0.2", error)
    assert "and 14 more before it, not written" in noted.entries[-1].detail
    noted.now_ms += 60_000
    noted.note(None, "10.0.0.1", error)
    assert noted.entries[-1].origin == "10.0.0.1"


def test_all_addresses_of_a_network_are_one() -> None:
    """All IPv6 addresses in one /64 share a rate limit."""
    noted = Noted()
    for number in range(2 * limits.AUDIT_LIMITED_PER_ADDRESS_PER_MINUTE):
        noted.note(None, f"[2001:db8::{number:x}]:80")
    assert len(noted.entries) == limits.AUDIT_LIMITED_PER_ADDRESS_PER_MINUTE
    noted.note(None, "[2001:db8:0:1::1]:80")
    assert len(noted.entries) == limits.AUDIT_LIMITED_PER_ADDRESS_PER_MINUTE + 1


def test_anonymous_entries_do_not_limit_known_users() -> None:
    """The global limit on anonymous entries does not affect authenticated users."""
    noted = Noted()
    for number in range(2 * limits.AUDIT_LIMITED_PER_MINUTE):
        noted.note(None, f"10.0.{number % 200}.1", NotFoundError("none"))
    assert len(noted.entries) == limits.AUDIT_LIMITED_PER_MINUTE
    noted.note(ANN, "10.0.0.1", NotFoundError("none"))
    for _ in range(2 * limits.AUDIT_LIMITED_PER_MINUTE):
        noted.note(ANN, "10.0.0.1")
    assert len(noted.entries) == 3 * limits.AUDIT_LIMITED_PER_MINUTE + 1


def test_a_program_that_is_refused_again_and_again_gets_few_entries() -> None:
    """Its first refusal is recorded, and a later entry counts the others."""
    noted = Noted()
    for noted.now_ms in range(0, 600_001, 2_000):
        noted.audit.note(None, "10.0.0.1:9", "native", "hello", error=UnauthenticatedError("gone"))
    assert [entry.detail for entry in noted.entries] == [
        "gone",
        "and 299 more before it, not written gone",
    ]


@pytest.mark.parametrize(
    ("wanted", "subjects"),
    [
        ({"who": "Harness"}, ["shop/default/orders/a"]),
        ({"who": "9B04"}, ["shop/default/orders/a"]),
        ({"who": "harness (token 9b04)"}, ["shop/default/orders/a"]),
        ({"who": "harn"}, []),
        ({"who": "*harn*"}, ["shop/default/orders/a"]),
        ({"service": "ORDERS"}, ["service.shop.default.orders", "shop/default/orders/a"]),
        ({"service": "order"}, []),
        ({"service": "*order*", "who": "ANN"}, ["service.shop.default.orders"]),
        ({"namespace": "x2"}, ["default/nacos-namespaces/x2"]),
        ({"item": "X2"}, ["default/nacos-namespaces/x2"]),
    ],
)
def test_a_search_finds_what_pages_show(wanted: dict[str, Any], subjects: list[str]) -> None:
    """Names match in any letter case, and a token also by its note or its bare id."""
    audit = Noted().audit
    audit.tokens = lambda: [Token("9b04", b"", note="harness")]
    for who, operation, subject in (
        (Principal("token 9b04", "token:9b04"), "instance.update", "shop/default/orders/a"),
        (ANN, "access.set_role", "service.shop.default.orders"),
        (ANN, "config.publish", "default/nacos-namespaces/x2"),
    ):
        audit.note(who, "::1", "http", "post", operation=operation, subject=subject)
    found = audit.page(native_pb2.AuditRequest(**wanted)).entries
    assert [entry.subject for entry in found] == subjects
