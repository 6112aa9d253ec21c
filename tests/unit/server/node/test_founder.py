"""The initial state of a cluster, including large state inherited from its first node."""

from __future__ import annotations

import pytest
from support.nodes import run_world

from ssgovern import limits
from ssgovern.core.controller.access import TOKEN_HASH_BYTES, AccessState, Grant, Role, Token
from ssgovern.core.controller.nodes import NodeRegistration
from ssgovern.core.controller.standalone import decide_shard_map
from ssgovern.core.controller.state import ClusterSettings
from ssgovern.errors import LimitExceededError
from ssgovern.model import SHARDS, LogPosition, NodeId
from ssgovern.server.node.candidate.candidate import settings_at_founding
from ssgovern.server.node.candidate.founder import Founder
from ssgovern.server.node.candidate.founding import Claim
from ssgovern.server.node.config.keys import ServerConfig
from ssgovern.server.node.membership.metadata import Metadata
from ssgovern.wire.records import APPLY_VERSION
from ssgovern_sim.world.runtime import SimRuntime

ME = NodeId(1)


class FakeLog:
    """A single-voter log that enforces the entry size limit."""

    candidates = (ME,)

    def __init__(self, metadata: Metadata) -> None:
        self._metadata = metadata

    async def append(self, body: bytes, *, after: int) -> int:
        if len(body) > limits.METADATA_ENTRY_BYTES_MAX:
            raise LimitExceededError(f"an entry of {len(body)} bytes")
        assert self._metadata.apply(after + 1, body)
        return after + 1


TOKENS = {
    f"t{number}": Token(f"t{number}", b"h" * TOKEN_HASH_BYTES, roles=("reader",), note="n" * 99)
    for number in range(limits.ACCESS_TOKENS_MAX)
}


def roles_of(count: int, name_chars: int) -> dict[str, Role]:
    """Return roles with the maximum number of grants, for names of the given length."""
    actions = ("read", "register", "write", "admin")
    return {
        f"r{number}": Role(
            f"r{number}",
            tuple(
                Grant("prod", f"{grant:0{name_chars}}", actions)
                for grant in range(limits.ACCESS_GRANTS_MAX)
            ),
        )
        for number in range(count)
    }


@pytest.mark.parametrize(
    "access",
    [
        AccessState(tokens=TOKENS),
        AccessState(tokens=TOKENS, roles=roles_of(limits.ACCESS_ROLES_MAX, 10)),
        AccessState(tokens=TOKENS, roles=roles_of(20, 4000)),
    ],
    ids=["tokens", "many roles", "long roles"],
)
def test_all_access_comes_along_before_there_is_a_cluster(access: AccessState) -> None:
    """Access state too large for one entry is fully imported before the cluster is founded."""
    metadata = Metadata()
    known_when_founded: list[int] = []

    def look(_change: object) -> None:
        if metadata.state.cluster_id:
            known_when_founded.append(len(metadata.state.access.tokens))

    metadata.listeners.append(look)
    brings = NodeRegistration(ME, "n1", "n1:1", "", b"directory", b"boot", access=access)
    shard_map = decide_shard_map(ME, [LogPosition(1, 1)] * SHARDS, {})

    async def main(runtime: SimRuntime) -> None:
        founder = Founder(
            ME,
            FakeLog(metadata),  # type: ignore[arg-type]
            metadata,
            runtime,
            settings=ClusterSettings(),
            claims=lambda: {ME: Claim(single_node_cluster_id=b"a single node...")},
            inherited=lambda: (brings, shard_map),
        )
        await founder.maybe_found()
        assert founder.trouble == ""

    run_world(0, main)
    assert known_when_founded == [limits.ACCESS_TOKENS_MAX]
    assert metadata.state.access.tokens == TOKENS
    assert metadata.state.access.roles == access.roles


def test_a_new_cluster_starts_with_all_features() -> None:
    """A new cluster starts with the latest apply version and the `config` capability enabled."""
    settings = settings_at_founding(ServerConfig(), 3, {})
    assert settings.apply_version == APPLY_VERSION
    assert settings.capabilities == ("config", "transactions")


def test_restored_copies_apply_only_to_a_cluster_of_the_same_size(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """The single copy of one machine's processes does not become that of three servers."""
    saved = {"copies": 1, "min_in_sync": 1, "moves_max": 5, "candidates": [1]}
    same = settings_at_founding(ServerConfig(), 1, saved)
    assert (same.copies, same.moves_max, caplog.text) == (1, 5, "")
    larger = settings_at_founding(ServerConfig(), 3, saved)
    assert (larger.copies, larger.moves_max) == (ServerConfig().copies_at_founding, 5)
    assert "ss-govern cluster settings --copies 1 --min-in-sync 1" in caplog.text
