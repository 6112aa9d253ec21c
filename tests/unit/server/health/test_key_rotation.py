"""`config rotate-key` calls a key unneeded only after it has verified that."""

from __future__ import annotations

import click
import pytest

from ssgovern.capabilities.configuration.commands.keys import first_key, why_needed
from ssgovern.wire.pb.health_pb2 import KeyFacts

DONE = KeyFacts(held=["new", "old"], used={"new": 30})


def test_differing_first_keys_stop_the_rotation() -> None:
    """Regression: one node had the new key on its second line, and 12 of 30 secrets were lost."""
    assert first_key({1: DONE, 2: DONE, 3: None}) == "new"
    with pytest.raises(click.ClickException, match="nodes 1, 2: new; node 3: old"):
        first_key({1: DONE, 2: DONE, 3: KeyFacts(held=["old", "new"])})


@pytest.mark.parametrize(
    ("third", "why"),
    [
        (DONE, ""),
        (None, "node 3 cannot be verified"),
        (KeyFacts(held=["old", "new"]), "the first key changed meanwhile on node 3"),
        (
            KeyFacts(held=["new", "old"], used={"old": 1}),
            "versions on node 3 still need another key",
        ),
    ],
)
def test_every_node_must_confirm(third: KeyFacts | None, why: str) -> None:
    """A node that is away or too old confirms nothing."""
    assert why_needed({1: DONE, 2: DONE, 3: third}, "new").partition(":")[0] == why
