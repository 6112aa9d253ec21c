"""Which collectors a node admits."""

from __future__ import annotations

import os
from types import SimpleNamespace
from typing import Any

from ssgovern.capabilities.telemetry.service import TelemetryService
from ssgovern.server.service.node_tokens import NodeTokens
from ssgovern.wire.pb import telemetry_pb2 as pb


def test_an_admission_from_before_access_control_is_void() -> None:
    """Any client is admitted at first, so its proof and keys must not open anything later."""
    access: Any = SimpleNamespace(enforced=False, nodes=NodeTokens(1, lambda: [b"k"], os.urandom))
    service = TelemetryService(access)
    service.access = access
    request = pb.AdmitCollectorRequest(id="c", host="127.0.0.2", port=4318)
    before = service.admit(request)
    access.enforced = True
    after = service.admit(request)

    def is_admitted(proof: str, port: int = request.port) -> bool:
        shown: Any = SimpleNamespace(
            id="c", host=request.host, port=port, metadata={"proof": proof}
        )
        return service._is_admitted(shown, port)

    assert is_admitted(after.proof)
    assert not is_admitted(after.proof, port=1)
    assert not is_admitted(before.proof)
    assert set(before.query_keys).isdisjoint(after.query_keys)
