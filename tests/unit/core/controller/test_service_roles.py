"""The least role of a service."""

from __future__ import annotations

from typing import Any

import pytest

from ssgovern import limits
from ssgovern.core.controller.access import AccessState, Role, SetRole, Token, decide_access
from ssgovern.core.controller.access_codec import change_to_wire
from ssgovern.core.controller.service_roles import USES, ServiceNeeds, least_role
from ssgovern.errors import InvalidArgumentError, LimitExceededError
from ssgovern.model import ServiceKey
from ssgovern.server.service.access import Access
from ssgovern.server.service.roles import BUILT_IN

KEY = ServiceKey("prod", "shop", "cart")
EVERYTHING = ServiceNeeds(KEY, ["pay"], USES, ["db.yaml"], ["eu"], ["com.cart"], ["com.pay"])
ADMIN = {"a": Token("a", b"", roles=("admin",))}


@pytest.mark.parametrize(
    ("action", "allowed", "refused"),
    [
        ("register", "shop/cart", "shop/pay"),
        ("read", "shop/pay", "shop/cart-admin"),
        ("config-read", "shop/cart-eu.yaml", "shop/cart-admin.yaml"),
        ("config-read", "consul/config/cart,eu/a", "consul/config/cart-admin/a"),
        ("config-read-secret", "shop/db.yaml", "dubbo/dubbo.properties"),
        ("register", "default/providers:com.cart.Api::", "default/providers:com.pay.Api::"),
        ("config-publish", "mapping/com.cart.Api", "mapping/com.pay.Api"),
        ("config-publish", "dubbo/com.pay.Api:::consumer:cart", "dubbo/com.pay.Api:::provider:pay"),
        ("config-publish", "dubbo-metadata/cart/1", "shop/cart.yaml"),
        ("transactions-begin", "default/pay.charge", "default/bank"),
        ("transactions-serve", "default/cart.empty", "default/pay"),
        ("telemetry-write", "default/cart", "default/pay"),
    ],
)
def test_a_role_stops_at_the_services_needs(action: str, allowed: str, refused: str) -> None:
    """Even with every feature, it covers no neighbour's name and no other namespace."""
    role, access = least_role(EVERYTHING), Access(lambda: 0)
    access.replace(AccessState(tokens=ADMIN, roles={role.name: role}))
    who = access.anonymous(role.name)
    assert access.allows(who, action, ServiceKey("prod", *allowed.split("/", 1)))
    assert not access.allows(who, action, ServiceKey("test", *allowed.split("/", 1)))
    assert not access.allows(who, action, ServiceKey("prod", *refused.split("/", 1)))


@pytest.mark.parametrize(
    "change",
    [
        *({"key": KEY._replace(service=name)} for name in ("*", "@pay", "a/b", "")),
        {"dubbo_group": "*"},
        {"uses": ["dubbo", "sentinal"]},
        {"uses": []},
        {"provides": [], "consumes": []},
        {"calls": [f"s{index}" for index in range(limits.ACCESS_GRANTS_MAX)]},
    ],
)
def test_unclear_needs_are_refused(change: dict[str, Any]) -> None:
    """No role is wider or narrower than its options suggest."""
    with pytest.raises(InvalidArgumentError):
        least_role(EVERYTHING._replace(**change))


def test_each_service_has_a_valid_role_of_its_own() -> None:
    """Dots, other characters and long names lead to no shared or refused name."""
    names = [("a.b", "c"), ("a", "b.c"), ("a", "b:c"), ("a", "订单"), ("a", "订单" * 40)]
    roles = [least_role(EVERYTHING._replace(key=ServiceKey("prod", *name))) for name in names]
    assert len({role.name for role in roles}) == len(names)
    for role in roles:
        assert decide_access(AccessState(tokens=ADMIN), SetRole(role), 0, BUILT_IN).change


def test_a_thousand_services_have_roles_that_fit_into_one_response() -> None:
    """Roles that would not fit are refused, but an existing role can always shrink."""

    def state_of(needs: ServiceNeeds) -> AccessState:
        keys = (KEY._replace(service=f"service-{index}") for index in range(1000))
        roles = (least_role(needs._replace(key=key)) for key in keys)
        return AccessState(tokens=ADMIN, roles={role.name: role for role in roles})

    calls = [f"service-{index}" for index in range(5)]
    usual = state_of(ServiceNeeds(KEY, calls, ["config", "sentinel", "telemetry"]))
    another = SetRole(least_role(EVERYTHING))
    assert decide_access(usual, another, 0, BUILT_IN).change
    assert change_to_wire(usual.whole()).ByteSize() < sum(
        role.size_bytes for role in usual.roles.values()
    )
    full = state_of(EVERYTHING)
    with pytest.raises(LimitExceededError, match="all roles together"):
        decide_access(full, another, 0, BUILT_IN)
    smaller = Role(next(iter(full.roles)), another.role.grants[:1])
    assert decide_access(full, SetRole(smaller), 0, BUILT_IN).change
