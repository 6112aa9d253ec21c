"""Cluster secrets: strength checks, and reloading the secret file."""

from __future__ import annotations

import logging
from pathlib import Path

import pytest

from ssgovern.cli.new_secret import new_secret
from ssgovern.errors import ConfigError
from ssgovern.server.node.config.keys import ServerConfig
from ssgovern.server.node.config.load import load_config
from ssgovern.server.node.membership.cluster_secrets import (
    ClusterSecrets,
    check_strength,
    is_weak,
    mark_of,
)

OLD, NEW, OTHER = (f"the-{word}-secret-of-a-cluster" for word in ("old", "new", "other"))


def of_file(file: Path, text: str) -> ClusterSecrets:
    file.write_text(text, encoding="utf-8")
    return ClusterSecrets(load_config(None, {}, {"cluster.secret_file": str(file)}))


def after(secrets: ClusterSecrets, text: str | bytes) -> tuple[str, ...]:
    """Change the file and return the accepted secrets after two polls."""
    file = Path(secrets.file)
    file.write_bytes(text if isinstance(text, bytes) else text.encode())
    before = secrets.accepted
    secrets.poll()
    assert secrets.accepted == before, "a file may be half written"
    secrets.poll()
    return tuple(map(bytes.decode, secrets.accepted))


def test_a_secret_is_changed_without_a_restart(tmp_path: Path) -> None:
    """Secrets added to or removed from the file take effect, and the listener is notified."""
    secrets = of_file(tmp_path / "secret", OLD + "\n")
    told: list[tuple[bytes, ...]] = []
    secrets.on_change = told.append
    assert after(secrets, f"{OLD}\n\n{NEW}\n") == (OLD, NEW)
    assert secrets.marks == [mark_of(OLD.encode()), mark_of(NEW.encode())]
    assert after(secrets, f"{NEW}\n") == (NEW,)
    assert after(secrets, f"{NEW}\n\n") == (NEW,)
    assert told == [(OLD.encode(), NEW.encode()), (NEW.encode(),)]
    assert secrets.fault == ""


@pytest.mark.parametrize(
    ("text", "why"),
    [
        (NEW, "no secret in common"),
        # The old secret had no trailing newline.
        (f"{OLD}{NEW}", "no secret in common"),
        (f"{OLD}\n{NEW}\n{OTHER}", "must contain"),
        ("", "must contain"),
        (b"\xff" * 40, "must contain"),
        (f"{OLD}\nsecret-secret-secret", "easily guessed"),
    ],
)
def test_a_file_that_would_cut_the_node_off_changes_nothing(
    text: str | bytes, why: str, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """An invalid secret file is ignored, logged once, and reported as a fault until fixed."""
    secrets = of_file(tmp_path / "secret", OLD)
    with caplog.at_level(logging.INFO, "ssgovern.node"):
        assert after(secrets, text) == (OLD,)
        secrets.poll()
        assert why in secrets.fault
        assert [why in record.getMessage() for record in caplog.records] == [True]
        assert OLD not in caplog.text
        assert NEW not in caplog.text
    assert after(secrets, f"{OLD}\n{NEW}") == (OLD, NEW)
    assert secrets.fault == ""


def test_a_file_that_is_gone_changes_nothing(tmp_path: Path) -> None:
    """A missing secret file is reported as a fault, and the current secret stays valid."""
    secrets = of_file(tmp_path / "secret", OLD)
    (tmp_path / "secret").unlink()
    for _ in range(2):
        secrets.poll()
    assert "cannot be read" in secrets.fault
    assert secrets.accepted == (OLD.encode(),)


def test_two_secrets_in_a_configuration() -> None:
    """`cluster.secret` accepts two secrets separated by a space, but not three."""
    config = load_config(None, {"SS_GOVERN_CLUSTER_SECRET": f"{OLD} {NEW}"}, {})
    assert config.cluster_secrets == (OLD.encode(), NEW.encode())
    with pytest.raises(ConfigError):
        load_config(None, {}, {"cluster.secret": f"{OLD} {NEW} {OTHER}"})


# --- weak secrets ---------------------------------------------------------------------------------


@pytest.mark.parametrize("secret", ["0123456789abcdef", "a" * 40, "changeme" * 4, "secret12" * 3])
def test_a_weak_secret_founds_no_cluster(secret: str, caplog: pytest.LogCaptureFixture) -> None:
    """A weak secret is an error for a new cluster and a warning for an existing one."""
    config = config_of(secret)
    with pytest.raises(ConfigError, match=r"cluster\.secret is easily guessed"):
        check_strength(config, founds=True)
    check_strength(config, founds=False)
    assert "ss-govern cluster secret --rotate" in caplog.text
    assert secret not in caplog.text


def test_random_secrets_are_strong(caplog: pytest.LogCaptureFixture) -> None:
    """Generated secrets and 16 random bytes in hex pass the strength check."""
    assert not is_weak(b"9f86d081884c7d659a2feaa0c55ad015")
    for _ in range(100):
        check_strength(config_of(new_secret()), founds=True)
    check_strength(ServerConfig(), founds=True)
    assert not caplog.records


def config_of(secret: str) -> ServerConfig:
    return load_config(None, {}, {"cluster.secret": secret})
