"""A node's TLS files: validation, and reloading at run time."""

from __future__ import annotations

import asyncio
import datetime
import logging
from collections.abc import Callable
from pathlib import Path

import pytest
from support.certificates import HERE, Papers, ca, client_certificate, node_certificate, now

from ssgovern.collector.as_child import collector_of
from ssgovern.errors import ConfigError, InvalidArgumentError
from ssgovern.server.node.config.keys import ServerConfig, TlsConfig
from ssgovern.server.node.metrics.tls import TlsMetrics
from ssgovern.server.node.tls.certificates import (
    issue,
    make_ca,
    parse_certificates,
    read_certificates,
)
from ssgovern.server.node.tls.ports import NodeTls

DAY_MS = 86_400_000


class Clock:
    def __init__(self) -> None:
        self.ms = int(now().timestamp() * 1000)

    def __call__(self) -> int:
        return self.ms


@pytest.fixture
def papers(tmp_path: Path) -> Papers:
    return Papers(tmp_path)


def config_of(papers: Papers, client_auth: str = "none") -> TlsConfig:
    said = {"cert": str(papers.cert), "key": str(papers.key), "ca": str(papers.ca)}
    return TlsConfig.model_validate({**said, "client_auth": client_auth})


def opened(papers: Papers, client_auth: str = "none", clock: Callable[[], int] | None = None):
    return NodeTls(config_of(papers, client_auth), clock or Clock())


def another() -> object:
    return issue(ca(), "renewed", HERE, now(), server=True, days=90)


# --- startup -------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("made", "client_auth", "words"),
    [
        (
            node_certificate(expired=True),
            "none",
            r"tls\.cert: .*node\.pem: the certificate expired",
        ),
        (client_certificate(), "none", "may not be used by a server"),
    ],
)
def test_a_certificate_that_cannot_serve_is_refused(
    made, client_auth: str, words: str, papers: Papers
) -> None:
    """An expired or client-only certificate is rejected with the reason."""
    papers.replace(made)
    with pytest.raises(ConfigError, match=words):
        opened(papers, client_auth)


def test_a_certificate_of_the_future_is_refused(papers: Papers) -> None:
    """A certificate that is not valid yet is rejected with a hint about the clock."""
    clock = Clock()
    clock.ms -= 2 * DAY_MS
    with pytest.raises(ConfigError, match=r"is not valid before .* clock right"):
        opened(papers, clock=clock)


def test_a_node_knows_itself_by_its_key_and_others_by_their_names(papers: Papers) -> None:
    """A node verifies host names except when it connects to its own listen address."""
    tls = opened(papers)
    tls.set_here(7420, ["0.0.0.0"])
    mine = tls.material.myself
    assert tls.trust("127.0.0.1", 7420).context is mine
    assert tls.trust("0.0.0.0", 7420).context is mine
    for host, port in (("127.0.0.1", 7421), ("10.0.0.2", 7420)):
        trust = tls.trust(host, port)
        assert trust == (tls.material.dialling, host)
        assert trust.context.check_hostname


def test_another_loopback_address_with_the_same_port_is_a_peer(papers: Papers) -> None:
    """Regression: three nodes on 127.0.0.21 to 127.0.0.23 took each other for themselves."""
    tls = opened(papers)
    for own, same in (("127.0.0.21", "127.0.0.21"), ("127.0.0.1", "localhost")):
        tls.set_here(7420, [own])
        assert tls.trust(same, 7420).context is tls.material.myself
        assert tls.trust("127.0.0.22", 7420).context is tls.material.dialling


@pytest.mark.parametrize(("client_auth", "shown"), [("none", False), ("optional", True)])
def test_nodes_show_certificates_where_clients_may(
    client_auth: str, shown: bool, papers: Papers
) -> None:
    """With `client_auth` set to `optional`, peers must still present certificates."""
    assert opened(papers, client_auth).listener.peers_show_certificates is shown


# --- replaced files ------------------------------------------------------------------------


def test_replaced_files_are_loaded_once_stable(papers: Papers) -> None:
    """New files load only once two polls agree, as certificate and key change separately."""
    tls = opened(papers)
    first = tls.material
    made = another()
    papers.cert.write_bytes(made.cert)
    tls.poll()
    papers.key.write_bytes(made.key)
    tls.poll()
    assert tls.material is first
    assert tls.reloads_failed == 0
    tls.poll()
    assert tls.reloads == 1
    assert tls.material.facts.subject == "CN=renewed"
    assert tls.listener._context() is tls.material.listening
    tls.poll()
    assert tls.reloads == 1


def test_unusable_files_are_ignored_and_logged(
    papers: Papers, caplog: pytest.LogCaptureFixture
) -> None:
    """A mismatched key is logged once, and the old pair stays in use until it is fixed."""
    tls = opened(papers)
    first = tls.material
    made = another()
    papers.cert.write_bytes(made.cert)
    with caplog.at_level(logging.ERROR, "ssgovern.tls"):
        for _ in range(4):
            tls.poll()
    assert tls.material is first
    assert (tls.reloads, tls.reloads_failed) == (0, 1)
    (told,) = caplog.messages
    assert "this is not the key of the certificate" in told
    papers.key.write_bytes(made.key)
    tls.poll()
    tls.poll()
    assert (tls.reloads, tls.reloads_failed) == (1, 1)


@pytest.mark.parametrize(("authority", "hosts"), [("other CA", HERE), ("test CA", ("elsewhere",))])
def test_a_certificate_that_clients_would_reject_is_not_loaded(
    papers: Papers, authority: str, hosts: tuple[str, ...]
) -> None:
    """Regression: a certificate of a new CA was loaded, and no client could connect."""
    tls = NodeTls(config_of(papers), Clock(), "127.0.0.1")
    first = tls.material
    papers.replace(issue(ca(authority), "renewed", hosts, now(), server=True))
    tls.poll()
    tls.poll()
    assert tls.material is first
    assert "would reject this certificate" in tls.fault


def test_a_ca_that_is_only_for_clients_does_not_judge_a_renewal(papers: Papers) -> None:
    """A single node may have a public certificate, and a private CA for its clients."""
    papers.ca.write_bytes(ca("other CA").cert)
    tls = opened(papers, "required")
    papers.replace(another())
    tls.poll()
    tls.poll()
    assert tls.reloads == 1


def test_a_future_certificate_is_loaded_once_valid(
    papers: Papers, caplog: pytest.LogCaptureFixture
) -> None:
    """A new certificate that is not valid yet is loaded automatically once it is."""
    clock = Clock()
    tls = opened(papers, clock=clock)
    later = now() + datetime.timedelta(hours=12)
    papers.replace(issue(ca(), "renewed", HERE, later, server=True, days=90))
    for _ in range(5):
        tls.poll()
    assert (tls.reloads, tls.reloads_failed) == (0, 1)
    assert caplog.text.count("not valid before") == 1
    clock.ms += DAY_MS * 3 // 4
    tls.poll()
    assert (tls.reloads, tls.reloads_failed) == (1, 1)
    assert "renewed" in tls.material.facts.subject


def test_certificate_expiry_is_logged_daily(
    papers: Papers, caplog: pytest.LogCaptureFixture
) -> None:
    """Expiry is logged once a day, starting two weeks before the certificate expires."""
    papers.replace(issue(ca(), "long", HERE, now(), server=True, days=100))
    clock = Clock()
    tls = opened(papers, clock=clock)
    for days, told in ((0, 0), (85, 0), (2, 1), (0.5, 1), (0.6, 2), (20, 3)):
        clock.ms += int(days * DAY_MS)
        tls.poll()
        tls.poll()
        assert len(caplog.messages) == told, days
    assert " ends at " in caplog.messages[0]
    assert " ended at " in caplog.messages[2]


def test_tls_metrics(papers: Papers) -> None:
    """Metrics report the certificate's expiry time, reloads and failed handshakes."""
    tls = opened(papers)
    samples = {s.name: s.value for family in TlsMetrics(tls)() for s in family.samples}
    assert samples["ssgovern_tls_certificate_expiry_timestamp_seconds"] == pytest.approx(
        (now() + datetime.timedelta(days=1)).timestamp(), abs=3_600
    )
    assert samples["ssgovern_tls_reloads_total"] == 0
    assert samples["ssgovern_tls_handshakes_failed_total"] == 0


# --- certificates --------------------------------------------------------------------------


def test_issued_certificates_have_the_right_usages() -> None:
    """A node certificate has its hosts and both usages; a client's has only client usage."""
    authority = make_ca("a CA", now(), days=10)
    node = issue(authority, "n", ["a.example", "10.0.0.1", "[::1]"], now(), server=True)
    (facts,) = parse_certificates(node.cert, "n")
    assert facts.names == ("a.example", "10.0.0.1", "::1")
    assert facts.usages == ("server", "client")
    assert (facts.subject, facts.issuer, facts.is_ca) == ("CN=n", "CN=a CA", False)
    # A certificate never outlives its CA.
    (signer,) = parse_certificates(authority.cert, "ca")
    assert signer.is_ca
    assert facts.not_after == signer.not_after
    client = issue(authority, "c", (), now(), server=False, days=3)
    (facts,) = parse_certificates(client.cert, "c")
    assert (facts.names, facts.usages) == ((), ("client",))


@pytest.mark.parametrize("host", ["", "a b", "a..b", "é.example", "*", "x" * 64, "a/b"])
def test_an_invalid_host_gets_no_certificate(host: str) -> None:
    """Issuing a certificate for an invalid host name fails."""
    with pytest.raises(InvalidArgumentError, match="expected the name or the address of a host"):
        issue(ca(), "n", [host], now(), server=True)


def test_files_without_certificates_are_named(tmp_path: Path) -> None:
    """The error for a missing or invalid certificate file names the file."""
    file = tmp_path / "x.pem"
    with pytest.raises(InvalidArgumentError, match=r"x\.pem: cannot be read"):
        read_certificates(str(file))
    file.write_text("nothing")
    with pytest.raises(InvalidArgumentError, match=r"x\.pem: contains no valid PEM"):
        read_certificates(str(file))


@pytest.mark.parametrize(("host", "is_rejected"), [("127.0.0.1", False), ("127.0.0.9", True)])
def test_a_collector_judges_a_certificate_by_its_nodes_host(
    papers: Papers, tmp_path: Path, host: str, is_rejected: bool
) -> None:
    """Regression: it changed to another host's certificate, which its node had rejected."""
    config = ServerConfig(tls=config_of(papers), data_dir=str(tmp_path))
    node = {"is_clustered": True, "address": (host, 1), "advertised": f"{host}:1", "keys": ["00"]}

    async def rejection() -> str:
        return collector_of(config, node)._tls.material.rejection

    assert bool(asyncio.run(rejection())) == is_rejected
