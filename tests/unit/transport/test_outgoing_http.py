"""Requests to the URLs that operators configure, such as webhooks and key sets."""

import ssl

import pytest
from support.receivers import recording

from ssgovern.transport.outgoing_http import send_request


def post(url, bytes_max=100):
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    return send_request(url, {}, b"{}", tls=tls, timeout_s=60, bytes_max=bytes_max)


def test_a_long_response_is_cut_and_its_url_is_not_logged(caplog):
    """A webhook's URL is its secret."""
    caplog.set_level("DEBUG")
    with recording() as server:
        server.replies.append((302, b"x" * 100_000))
        reply = post(f"{server.url}/hooks/secret-key", bytes_max=3)
    assert (reply.status, reply.body) == (302, b"xxx")
    assert "secret-key" not in caplog.text


def test_only_other_machines_are_reached_through_the_proxy(monkeypatch):
    with recording() as proxy, recording() as local:
        for name in ("no_proxy", "NO_PROXY"):
            monkeypatch.delenv(name, raising=False)
        monkeypatch.setenv("http_proxy", proxy.url.removeprefix("http://"))
        post("http://hooks.invalid/a")
        post(f"{local.url}/b")
    assert [request.path for request in proxy.received] == ["http://hooks.invalid/a"]
    assert [request.path for request in local.received] == ["/b"]


@pytest.mark.parametrize("url", ["ftp://127.0.0.1/a", "http://127.0.0.1:port/", "hooks"])
def test_an_unusable_url_is_a_value_error(url):
    with pytest.raises(ValueError, match=r"(?i)protocol|port"):
        post(url)
