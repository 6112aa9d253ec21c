"""The original Consul gives the answers that the unit tests demand for a caller without a token."""

from __future__ import annotations

from pathlib import Path

import httpx
import pytest
from installers.registries import has_registry
from servers.originals import original_consul
from support.consul_lists import TOKENLESS_READS


@pytest.mark.skipif(not has_registry("consul"), reason="Consul is not installed")
def test_consul_answers_lists_with_success_and_without_entries(tmp_path: Path) -> None:
    with (
        original_consul(tmp_path, "management") as port,
        httpx.Client(base_url=f"http://127.0.0.1:{port}/v1/", trust_env=False) as http,
    ):
        token = {"x-consul-token": "management"}
        http.put("agent/service/register", json={"Name": "web"}, headers=token).raise_for_status()
        http.put("kv/a/b", content="x", headers=token).raise_for_status()
        answers = {path: http.get(path) for path in TOKENLESS_READS}
    found = {
        path: (response.status_code, response.text.strip().split(":")[0])
        for path, response in answers.items()
    }
    assert found == TOKENLESS_READS
