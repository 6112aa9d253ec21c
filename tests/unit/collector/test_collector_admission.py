"""Which collectors a node admits."""

from __future__ import annotations

import os
from types import SimpleNamespace
from typing import Any

import pytest

from ssgovern.capabilities.telemetry.service import TelemetryService
from ssgovern.core.controller.access import AccessState, Token
from ssgovern.server.service.access import Access
from ssgovern.server.service.node_tokens import NodeTokens
from ssgovern.wire.pb import telemetry_pb2 as pb
from ssgovern.wire.records import APPLY_VERSION

HOST, PORT, ROLES = "127.0.0.2", 4318, ("telemetry-collector",)


class AdmittingNode:
    """A node's telemetry service, with a clock and a cluster's version that the test sets."""

    def __init__(self) -> None:
        self.minutes, self.apply_version = 0, APPLY_VERSION
        parts: Any = SimpleNamespace(placement=self, wall_ms=lambda: self.minutes * 60_000)
        self.access = Access(parts.wall_ms, NodeTokens(1, lambda: [b"k"], os.urandom))
        self.service = TelemetryService(parts)
        self.service.access, self.service.runtime = self.access, parts

    def set_token(self, **fields: Any) -> None:
        own = Token("own", b"", **{"roles": ROLES, **fields})
        self.access.replace(AccessState(tokens={"own": own, "b": Token("b", b"", roles=ROLES)}))

    def admit(self) -> pb.AdmitCollectorResponse:
        caller = self.access.principal_of("token:own") if self.access.enforced else None
        return self.service.admit(pb.AdmitCollectorRequest(id="c", host=HOST, port=PORT), caller)

    def accepts(self, proof: str, port: int = PORT) -> bool:
        shown: Any = SimpleNamespace(id="c", host=HOST, port=port, metadata={"proof": proof})
        return self.service._is_admitted(shown, port)


def test_an_admission_from_before_access_control_is_void() -> None:
    """Any client is admitted at first, so its proof and keys must not open anything later."""
    node = AdmittingNode()
    before = node.admit()
    node.set_token()
    after = node.admit()
    assert node.accepts(after.proof)
    assert not node.accepts(after.proof, port=1)
    assert not node.accepts(before.proof)
    assert set(before.query_keys).isdisjoint(after.query_keys)


@pytest.mark.parametrize("change", [{"revoked": True}, {"roles": ("registrar",)}])
def test_a_proof_ends_with_its_token(change: dict[str, Any]) -> None:
    """The proof is also void under the name of another token, or of none."""
    node = AdmittingNode()
    node.set_token()
    proof = node.admit().proof
    node.set_token(**change)
    for holder in ("own/", "b/", "/", "", " /", "b/,own/"):
        assert not node.accepts(proof.replace("own/", holder))


def test_query_keys_expire_and_allow_for_other_clocks() -> None:
    """A key works across ten minutes in both directions, and none is left after thirty."""
    node, keys = AdmittingNode(), {}
    node.set_token()
    for node.minutes in (100, 110, 130):
        keys[node.minutes] = list(node.admit().query_keys)
    assert keys[100][0] in keys[110]
    assert keys[110][0] in keys[100]
    assert set(keys[100]).isdisjoint(keys[130])
