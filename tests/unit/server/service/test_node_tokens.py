"""The tokens that a node presents to another node, each valid for one connection."""

from __future__ import annotations

import pytest

from ssgovern.errors import UnauthenticatedError
from ssgovern.server.service.access import INTERNAL, Access, Principal
from ssgovern.server.service.node_tokens import NodeTokens

MINE, OTHER = bytes(16), bytes(range(16))
NONCE, LATER = b"1" * 32, b"2" * 32


class Keys:
    """A node's accepted keys, which a test can change."""

    def __init__(self, *keys: bytes) -> None:
        self.keys = keys

    def __call__(self) -> tuple[bytes, ...]:
        return self.keys


def of_node(number: int, *keys: bytes) -> tuple[Access, NodeTokens, Keys]:
    held = Keys(*(keys or (b"key",)))
    nodes = NodeTokens(number, held, lambda count: b"r" * count)
    return Access(lambda: 0, nodes, required=True), nodes, held


def test_a_node_is_known_by_its_answer() -> None:
    """A node that answers the challenge gets admin rights under its own name."""
    access, _, _ = of_node(2)
    _, one, _ = of_node(1)
    principal = access.authenticate(one.answer(MINE, NONCE, 2), MINE, NONCE)
    access.check_everywhere(principal, "admin")
    assert principal is not None
    assert (principal.name, principal.credential) == ("node 1", INTERNAL)


def test_a_replayed_token_is_rejected() -> None:
    """A token is rejected on another node, connection or session, and over HTTP."""
    _, one, _ = of_node(1)
    recorded = one.answer(MINE, NONCE, 2)
    for number, session_id, nonce in (
        (3, MINE, NONCE),
        (2, MINE, LATER),
        (2, OTHER, NONCE),
        (2, MINE, b""),
        (2, b"", b""),
    ):
        access, _, _ = of_node(number)
        with pytest.raises(UnauthenticatedError):
            access.authenticate(recorded, session_id, nonce)


@pytest.mark.parametrize("text", ["", "_", "1_", "x_y", "1_x", "99999999999_x", "\u0661_x", "-1_x"])
def test_malformed_node_tokens_are_rejected(text: str) -> None:
    """A malformed node token is rejected."""
    access, _, _ = of_node(2)
    with pytest.raises(UnauthenticatedError):
        access.authenticate(f"ssg_node_{text}", MINE, NONCE)


def test_another_node_may_not_be_named() -> None:
    """A token is rejected if its node id is altered."""
    access, _, _ = of_node(2)
    _, one, _ = of_node(1)
    answer = one.answer(MINE, NONCE, 2).replace("ssg_node_1_", "ssg_node_3_")
    with pytest.raises(UnauthenticatedError):
        access.authenticate(answer, MINE, NONCE)


@pytest.mark.parametrize(
    ("mine", "theirs"),
    [
        ((b"a", b"b"), (b"a",)),
        ((b"a",), (b"a", b"b")),
        ((b"b",), (b"a", b"b")),
        ((b"a", b"b"),) * 2,
    ],
)
def test_one_key_in_common_is_enough(mine: tuple[bytes, ...], theirs: tuple[bytes, ...]) -> None:
    """One shared key authenticates a node, so requests continue during a rotation."""
    access, _, _ = of_node(2, *theirs)
    _, one, _ = of_node(1, *mine)
    assert access.authenticate(one.answer(MINE, NONCE, 2), MINE, NONCE) is not None


def test_removing_a_key_revokes_its_connections() -> None:
    """Removing a key revokes and rejects the nodes that have only that key."""
    access, _, held = of_node(2, b"a", b"b")
    told: list[Principal] = []
    access.listeners.append(told.extend)
    _, old, _ = of_node(1, b"a")
    _, new, _ = of_node(3, b"a", b"b")
    principals = [
        access.authenticate(tokens.answer(MINE, NONCE, 2), MINE, NONCE) for tokens in (old, new)
    ]
    held.keys = (b"b",)
    access.expire_tokens()
    assert told == principals[:1]
    with pytest.raises(UnauthenticatedError):
        access.authenticate(old.answer(MINE, NONCE, 2), MINE, NONCE)
