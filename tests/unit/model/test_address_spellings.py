"""Each place in the nodes and the SDK that compares or keys by an address, with each spelling."""

from __future__ import annotations

from collections.abc import Callable
from ipaddress import ip_network
from itertools import product

import pytest

from ssgovern.model.hosts import Address, address_in, counted_as, is_loopback
from ssgovern.sdk.hooks.forwarded import TrustedProxies
from ssgovern.sdk.rules.language.matching import compile_key, compile_match
from ssgovern.sdk.rules.language.model import Match
from ssgovern.sdk.rules.language.request import PlainRequest
from ssgovern.server.api.http.port.proxies import ProxySettings
from ssgovern.server.node.config.values import networks
from ssgovern.server.service.health import TargetPolicy
from ssgovern.server.service.search import SearchText
from ssgovern.wire.pb import model_pb2

_SPELLINGS = (
    ("192.0.2.7", "::ffff:192.0.2.7", "0:0:0:0:0:FFFF:192.0.2.7"),
    ("192.0.2.8",),
    ("2001:db8::7", "2001:DB8:0:0:0:0:0:0007"),
)


def _finds(text: str, host: str) -> bool:
    search, instance = SearchText(text), model_pb2.Instance(id="a", host=host, port=80)
    return search.bytes in instance.SerializeToString().lower() and search.matches(instance)


def _key(ip: str) -> str | None:
    return compile_key("ip")(PlainRequest(ip=ip))


_PLACES: dict[str, Callable[[str, str], object]] = {
    "match.ip": lambda a, b: compile_match(Match(ip=(a,)))(PlainRequest(ip=b)),
    "by, sticky and hash": lambda a, b: _key(a) == _key(b),
    "govern's proxies": lambda a, b: TrustedProxies([a]).client(b, "10.0.0.1") == "10.0.0.1",
    "a node's proxies": lambda a, b: ProxySettings("", a).is_proxy(b),
    "a node's networks": lambda a, b: address_in(b) in ip_network(networks(a)),
    "a node's limits": lambda a, b: counted_as(a) == counted_as(b),
    "seeds and peers": lambda a, b: Address(a, 1).folded == Address(b, 1).folded,
    "allowed probes": lambda a, b: TargetPolicy([a]).permitted(b, [b], ""),
    "probes of the origin": lambda a, b: TargetPolicy().permitted(b, [b], a),
    "search": _finds,
}


@pytest.mark.parametrize("place", _PLACES)
def test_an_address_is_compared_by_its_meaning(place: str) -> None:
    """Two texts match exactly if they spell one address."""
    for ones, others in product(_SPELLINGS, repeat=2):
        for address, other in product(ones, others):
            assert bool(_PLACES[place](address, other)) == (ones is others), (address, other)


def test_a_mapped_loopback_address_is_one() -> None:
    """Older versions of Python say that it is not."""
    assert is_loopback("::ffff:127.0.0.1")
    assert not is_loopback("::ffff:192.0.2.7")
