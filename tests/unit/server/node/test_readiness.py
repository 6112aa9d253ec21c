"""A node's readiness while it starts."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest
from support.foreign import Served, with_protocols

from ssgovern.server.node.config.topology import Address
from ssgovern.server.node.lifecycle import Lifecycle


def test_a_node_is_not_ready_until_its_ports_listen(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Having joined the cluster is not enough, because other protocols' ports open after that."""
    serve, reasons = Lifecycle.serve, []

    async def observed(self: Lifecycle, address: Address, protocols: Mapping[str, Any]) -> None:
        reasons.append(protocols["eureka"].backend.not_ready())
        await serve(self, address, protocols)

    async def body(served: Served) -> None:
        assert (reasons, served.node.not_ready()) == (["opening its ports"], "")

    monkeypatch.setattr(Lifecycle, "serve", observed)
    with_protocols(tmp_path, "eureka", body)
