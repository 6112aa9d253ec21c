"""What a name means: a service, an outside host, or nothing that the registry knows."""

from __future__ import annotations

import pytest
from support.call_cores import WALL_S, Ruled, text_of

from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.errors import InvalidArgumentError
from ssgovern.model import DEFAULT_GROUP, ServiceKey
from ssgovern.sdk.calls.names import parse_name, services_by_host
from ssgovern.sdk.calls.target import CallTarget
from ssgovern.sdk.calls.unknown import unknown_text
from ssgovern.sdk.rules.language.model import NO_RULES, RuleSet

HOST = "api.pay.example"


def outside(host: str = HOST, everywhere: str = "", **rules: str) -> Ruled:
    """Return a rig whose target is a host with these rules. `everywhere` is a `call` rule."""
    ruled, name = Ruled([]), parse_name(host)
    ruled.target = CallTarget(name.shown, ruled.runtime, name.form)
    texts = [text_of(kind, rule, name.service) for kind, rule in rules.items()]
    texts += [text_of("call", everywhere, '"*"')] if everywhere else []
    ruled.target.set_rules(RuleSet.of([check_text(text).document for text in texts], WALL_S))
    ruled.list([])
    return ruled


def test_an_outside_host_obeys_only_its_own_rules() -> None:
    """It gets no time-out of `*`, no retry that nobody asked for, and none of our headers."""
    assert outside(everywhere="{timeout: 1s}").target.is_passthrough
    ruled = outside(everywhere="{timeout: 1s}", limit="{rate: 1/s}")
    call = ruled.begin()
    assert (call.upstream.is_outside, call.timeout_s, call.headers()) == (True, None, [])
    assert call.answered(503) is None
    assert ruled.call() == "!limit"
    assert outside(call="{timeout: 1s}").begin().failed("connect") is None
    assert outside(call="{retry: {attempts: 2}}").begin().answered(503) is not None

    ruled.target.set_rules(NO_RULES)
    assert ruled.target.is_passthrough


def test_a_breaker_of_the_default_level_opens_for_an_outside_host() -> None:
    """The host has no instances to eject, and no address for an HTTP probe."""
    ruled = outside(breaker="{open-when: {in-a-row: 2}, probe: {http: /health}}")
    assert [ruled.call({"*": 500}) for _ in range(3)] == ["", "", "!breaker"]
    ruled.now_s += 6.0
    assert [ruled.call() for _ in range(2)] == ["", ""]


def test_a_name_with_instances_is_no_outside_host() -> None:
    """A dotted name becomes a service, and a URL with a port passes untouched."""
    dotted, ported = outside(limit="{rate: 1/s}"), outside("orders:8000", limit="{rate: 1/s}")
    assert not ported.target.is_passthrough
    for ruled in (dotted, ported):
        ruled.list("a")
    assert [dotted.call() for _ in range(3)] == ["a"] * 3
    assert ported.target.is_passthrough
    dotted.list([])
    assert dotted.call() == "!empty"


def test_existing_urls_can_be_named_as_services() -> None:
    """Keys may be URLs in any case; the argument wins over the environment."""
    environ = {"SS_GOVERN_SERVICES": "orders:8000, stock.shop.svc=stock pay:80=old"}
    given = {"HTTP://Users:8080/": "SHOP@@Users", "pay:80": "payments"}
    assert services_by_host(given, environ) == {
        "orders:8000": "orders",
        "stock.shop.svc": "stock",
        "pay:80": "payments",
        "pay": "payments",
        "users:8080": "SHOP@@Users",
    }
    with pytest.raises(InvalidArgumentError, match="no path"):
        services_by_host({"http://gateway/orders": "orders"}, {})


@pytest.mark.parametrize(
    ("host", "said"),
    [
        ("stokc", "did you mean 'stock'?"),
        ("orders", "pass services={'orders': 'ORDERS'}"),
        ("users", "pass services={'users': 'SHOP@@users'}"),
        ("stock.shop.svc.cluster.local", "did you mean 'stock'?"),
        ("billing", "`ss-govern services` lists"),
        (HOST, ""),
        ("stock", ""),
    ],
)
def test_an_unknown_name_is_explained_with_similar_ones(host: str, said: str) -> None:
    """A typing error, another case and another group are named; a public host needs no remark."""
    known = [(DEFAULT_GROUP, "stock"), (DEFAULT_GROUP, "ORDERS"), ("SHOP", "users")]
    text = unknown_text(parse_name(host), "prod", [ServiceKey("prod", *names) for names in known])
    assert said in text
    assert ("the registry has no instance" in text) == bool(said)
