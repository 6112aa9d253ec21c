"""Which Envoy an agent runs."""

from __future__ import annotations

from pathlib import Path

import pytest

from ssgovern.errors import ConfigError
from ssgovern.gateway.envoy.binary import find_envoy


def envoy_in(folder: Path, version: str) -> Path:
    program = folder / "envoy"
    program.write_text(f"#!/bin/sh\necho 'envoy  version: 0a1b/{version}/Clean/RELEASE/BoringSSL'")
    program.chmod(0o755)
    return program


def test_an_old_envoy_is_passed_over_or_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Envoy 1.36 on PATH once answered 503 to every forwarded request, without a word."""
    monkeypatch.setenv("PATH", str(tmp_path))
    program = envoy_in(tmp_path, "1.36.4")
    chosen = find_envoy()
    assert chosen.path != program
    assert "1.36.4, which is too old" in chosen.origin
    with pytest.raises(ConfigError, match=r"1\.36\.4, which is too old: 1\.37 or later"):
        find_envoy(str(program))
    assert envoy_in(tmp_path, "1.37.0-dev") == find_envoy().path
