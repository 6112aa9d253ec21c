"""`cluster secret --rotate`: what is to be done next, by what nodes accept."""

from __future__ import annotations

import pytest

from ssgovern.cli.cluster.secret import NodeSecrets, next_step

FILE = "/etc/ss-govern/cluster.secret"


def nodes_of(*accepts: str) -> list[NodeSecrets]:
    """Return nodes by the secrets they accept, "?" for one that does not answer."""
    return [
        NodeSecrets(number, f"n{number}", answered=False)
        if each == "?"
        else NodeSecrets(number, f"n{number}", tuple(each), FILE)
        for number, each in enumerate(accepts, 1)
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
    """The old secret may go when every node has the new one, and not before."""
    step = next_step(nodes_of(*accepts))
    assert (step.word, step.nodes) == (word, todo)


def test_it_says_what_to_type_where() -> None:
    """The command names the file of each node; who has none is told what to write."""
    one, two = nodes_of("ab", "a")
    three = NodeSecrets(3, "n3", ("a",))
    text = "\n".join(next_step([one, two, three]).lines)
    assert "nodes 2, 3 lack the new secret, b. Keep the old one everywhere." in text
    assert f"(echo; cat new.secret) >> {FILE}    # node 2\n" in text
    assert 'secret = "OLD NEW"    # in the configuration of node 3; restart it' in text
    text = "\n".join(next_step(nodes_of("ab", "ab")).lines)
    assert f"cat new.secret > {FILE}    # nodes 1, 2" in text
    assert "Remove the old one, a, from" in text


def test_a_node_that_is_away_is_named() -> None:
    """It would come back with a secret that nobody accepts."""
    for accepts in (("a", "?"), ("ab", "a", "?"), ("ab", "ab", "?")):
        text = "\n".join(next_step(nodes_of(*accepts)).lines)
        assert f"No answer from node {len(accepts)}: do the same there before it starts" in text


def test_nodes_of_the_first_version_come_first() -> None:
    """They cannot read a file with two secrets."""
    nodes = [node._replace(accepts_older=True) for node in nodes_of("a", "a")]
    step = next_step(nodes)
    assert step.word == "upgrade"
    assert "--file new.secret" not in "\n".join(step.lines)
