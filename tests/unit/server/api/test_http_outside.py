"""An HTTP port behind proxies: allowed origins and the effective client address."""

from __future__ import annotations

import pytest

from ssgovern.errors import PermissionDeniedError
from ssgovern.model.origins import origin_of
from ssgovern.server.api.http.port.proxies import ProxySettings
from ssgovern.server.node.config.values import networks


@pytest.mark.parametrize(
    ("text", "is_named"),
    [
        ("https://Console.Example", "https://console.example"),
        ("https://console.example:443/", "https://console.example"),
        ("http://console.example:8080", "http://console.example:8080"),
        ("https://[2001:db8::1]:8443", "https://[2001:db8::1]:8443"),
    ],
)
def test_the_public_address_is_compared_as_browsers_name_it(text: str, is_named: str) -> None:
    """The public address is compared without the scheme's default port, as browsers send it."""
    outside = ProxySettings(origin_of(text))
    outside.check_origin({"origin": is_named, "host": "127.0.0.1:7421"})
    with pytest.raises(PermissionDeniedError):
        outside.check_origin({"origin": "https://evil.example", "host": "127.0.0.1:7421"})


@pytest.mark.parametrize(
    "text",
    ["console.example", "https://", "ftp://a", "https://a/console", "https://u@a", "http://a:x"],
)
def test_an_invalid_public_address_is_rejected(text: str) -> None:
    """A public address that is malformed or has a path is rejected."""
    with pytest.raises(ValueError, match=r".*"):
        origin_of(text)


def test_a_refusal_names_the_key_to_set() -> None:
    """When a proxy rewrites the Host header, the rejection names the setting that fixes it."""
    headers = {"origin": "https://console.example", "host": "127.0.0.1:7421"}
    with pytest.raises(PermissionDeniedError, match=r"http\.public_url"):
        ProxySettings().check_origin(headers)
    ProxySettings().check_origin(headers | {"host": "console.example"})
    ProxySettings().check_origin({"host": "127.0.0.1:7421"})
    with pytest.raises(PermissionDeniedError):
        # An HTTP/1.0 request from a page with an opaque origin.
        ProxySettings().check_origin({"origin": "null"})


PEER = ("10.0.0.1", 5000)


@pytest.mark.parametrize(
    ("trusted", "forwarded_for", "client"),
    [
        ("", "1.2.3.4", PEER),
        ("10.9.0.0/16", "1.2.3.4", PEER),
        ("10.0.0.1", "", PEER),
        ("10.0.0.1", "1.2.3.4", ("1.2.3.4", 0)),
        ("10.0.0.1", "6.6.6.6, 1.2.3.4", ("1.2.3.4", 0)),
        ("10.0.0.0/24", "6.6.6.6, 1.2.3.4, 10.0.0.7", ("1.2.3.4", 0)),
        ("10.0.0.1", "1.2.3.4:40112", ("1.2.3.4", 0)),
        ("10.0.0.1", "[2001:db8::1]:40112", ("2001:db8::1", 0)),
        ("10.0.0.1", "1.2.3.4, unknown", PEER),
        ("10.0.0.0/8", "10.0.0.9", ("10.0.0.9", 0)),
    ],
)
def test_only_what_trusted_proxies_wrote_counts(
    trusted: str, forwarded_for: str, client: tuple[str, int]
) -> None:
    """Only forwarded addresses appended by trusted proxies are used."""
    assert ProxySettings("", networks(trusted)).client(PEER, forwarded_for) == client
