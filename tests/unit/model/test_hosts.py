"""Hosts and addresses: equivalent spellings, and hosts that clients cannot connect to."""

from __future__ import annotations

import pytest

from ssgovern.errors import InvalidArgumentError
from ssgovern.model import check_instance, instance_id
from ssgovern.model.hosts import counted_as, parse_address, why_uncallable

CALLABLE = [
    "10.0.0.5",
    "web-1",
    "orders_api.internal.",
    "2001:db8::1",
    "[2001:db8::1]",
    "fe80::1%eth0",
    "127.0.0.1",
    "köln.example",
    "0x7f.example",
]
UNCALLABLE = [
    ("0.0.0.0", "every address of a machine"),
    ("::", "every address of a machine"),
    ("[::]", "every address of a machine"),
    ("::ffff:0.0.0.0", "every address of a machine"),
    ("*", "every address of a machine"),
    ("http://web-1:8080/", "is a URL"),
    ("web-1/orders", "is a URL"),
    ("web-1:8080", "give 'web-1' as host and 8080 as port"),
    ("[2001:db8::1]:8080", "give '2001:db8::1' as host and 8080 as port"),
]


@pytest.mark.parametrize("host", CALLABLE)
def test_callable_hosts_are_accepted(host: str) -> None:
    """Names, addresses and their usual spellings pass."""
    assert why_uncallable(host) == ""
    check_instance("a", host, 80, 1.0, "", "")


@pytest.mark.parametrize(("host", "cause"), UNCALLABLE)
def test_uncallable_hosts_are_rejected(host: str, cause: str) -> None:
    """An uncallable host is rejected with the reason, unless `any_host` is set."""
    with pytest.raises(InvalidArgumentError, match=cause) as caught:
        check_instance("a", host, 80, 1.0, "", "")
    assert caught.value.fields["field"] == "host"
    check_instance("a", host, 80, 1.0, "", "", any_host=True)


def test_an_id_has_one_pair_of_brackets() -> None:
    """An IPv6 instance id is the same whether or not the host was given in brackets."""
    assert instance_id("[::1]", 80) == instance_id("::1", 80) == "[::1]:80"


@pytest.mark.parametrize(
    ("text", "write"),
    [
        ("http://registry:7420", "registry:7420"),
        ("https://registry/console", "registry"),
        ("tcp://[::1]:7420/", "[::1]:7420"),
    ],
)
def test_a_url_is_no_address(text: str, write: str) -> None:
    """A URL given as an address is rejected with the correct spelling."""
    with pytest.raises(ValueError, match="it is a URL") as caught:
        parse_address(text)
    assert str(caught.value).endswith(f"write {write}")


@pytest.mark.parametrize(
    ("origin", "counted"),
    [
        ("10.0.0.1", "10.0.0.1"),
        ("10.0.0.1:4711", "10.0.0.1"),
        ("::ffff:10.0.0.1", "10.0.0.1"),
        ("[::ffff:10.0.0.1]:4711", "10.0.0.1"),
        ("2001:db8:1:2:3:4:5:6", "2001:db8:1:2::/64"),
        ("[2001:db8:1:2::9]:4711", "2001:db8:1:2::/64"),
        ("::1", "::1"),
        ("[::1]:4711", "::1"),
        ("fe80::1%eth0", "fe80::1%eth0"),
        ("?", "?"),
        ("a:b:c", "a:b:c"),
    ],
)
def test_origins_are_counted_by_network(origin: str, counted: str) -> None:
    """An origin is counted without its port, and a global IPv6 origin by its /64."""
    assert counted_as(origin) == counted
