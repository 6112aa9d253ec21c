"""`cluster secret --rotate` derives the next step from the secrets that nodes accept."""

from __future__ import annotations

import pytest

from ssgovern.cli.cluster.secret import NodeSecrets, next_step

FILE = "/etc/ss-govern/cluster.secret"


def nodes_of(*accepts: str) -> list[NodeSecrets]:
    """Return nodes by the secrets they accept, "?" for one that does not answer."""
    return [
        NodeSecrets(number, f"n{number}", answered=False)
        if accept == "?"
        else NodeSecrets(number, f"n{number}", tuple(accept), FILE)
        for number, accept in enumerate(accepts, 1)
    ]


@pytest.mark.parametrize(
    ("accepts", "word", "todo"),
    [
        (("a", "a", "a"), "begin", (1, 2, 3)),
        (("ab", "a", "a"), "add", (2, 3)),
        (("ab", "a", "b"), "add", (2,)),
        (("ab", "ab", "a", "?"), "add", (3,)),
        (("ab", "ab", "ab"), "remove", (1, 2, 3)),
        (("b", "ab", "ab"), "remove", (2, 3)),
        (("b", "b", "b"), "begin", (1, 2, 3)),
        (("a", "b", "b"), "disagree", (1, 2, 3)),
        (("ab", "ba", "a"), "disagree", (1, 2, 3)),
        (("ab", "ac", "a"), "disagree", (1, 2, 3)),
        (("", "", ""), "none", ()),
    ],
)
def test_the_next_step_follows_from_what_nodes_accept(
    accepts: tuple[str, ...], word: str, todo: tuple[int, ...]
) -> None:
    """The old secret may be removed only after every node has the new one."""
    step = next_step(nodes_of(*accepts))
    assert (step.word, step.nodes) == (word, todo)


def test_instructions_are_given_per_node() -> None:
    """The instructions name each node's secret file, or the setting for a node without one."""
    one, two = nodes_of("ab", "a")
    three = NodeSecrets(3, "n3", ("a",))
    text = "\n".join(next_step([one, two, three]).lines)
    assert "nodes 2, 3 lack the new secret, b. Keep the old one everywhere." in text
    assert f"(echo; cat new.secret) >> {FILE}    # node 2\n" in text
    assert 'secret = "OLD NEW"    # in the configuration of node 3; restart it' in text
    text = "\n".join(next_step(nodes_of("ab", "ab")).lines)
    assert f"cat new.secret > {FILE}    # nodes 1, 2" in text
    assert "Remove the old one, a, from" in text


def test_an_unreachable_node_is_named() -> None:
    """An unreachable node is named, because it would return with an outdated secret."""
    for accepts in (("a", "?"), ("ab", "a", "?"), ("ab", "ab", "?")):
        text = "\n".join(next_step(nodes_of(*accepts)).lines)
        assert f"No answer from node {len(accepts)}: do the same there before it starts" in text
