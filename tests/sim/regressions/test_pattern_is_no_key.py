"""Found by seed 2: a subscriber of the prefix `orders` got updates meant for that service."""

from __future__ import annotations

from ssgovern.model import Pattern, ServiceKey


def test_a_pattern_equals_no_service_key() -> None:
    """The service `orders` and the prefix `orders` are distinct subscription keys."""
    key, pattern = ServiceKey("a", "b", "orders"), Pattern("a", "b", "orders")

    by_target: dict[ServiceKey | Pattern, str] = {key: "service", pattern: "prefix"}

    assert by_target == {key: "service", Pattern("a", "b", "orders"): "prefix"}
    assert len(by_target) == 2
