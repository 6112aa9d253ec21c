"""Where a token comes from, and how its file may be written."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import cast

import pytest

from ssgovern.client.connecting.credentials import ChallengeResponder, Credential, read_token
from ssgovern.errors import (
    HelloRequiredError,
    InvalidArgumentError,
    SsGovernError,
    UnavailableError,
)
from ssgovern.transport.channel import Channel
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2

TOKEN = "ssg_a1_0123456789abcdef"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("end", ["", "\n", "\r\n", " \n\n"])
def test_a_file_holds_a_token_however_it_was_saved(encoding: str, end: str, tmp_path: Path) -> None:
    """Editors add marks and newlines, which belong to the file."""
    file = tmp_path / "token"
    file.write_bytes((TOKEN + end).encode(encoding))
    assert read_token(str(file)) == TOKEN


@pytest.mark.parametrize("content", [b"", b"\n", b"\xef\xbb\xbf", b"\xff\xff"])
def test_a_file_without_a_token_is_named(content: bytes, tmp_path: Path) -> None:
    """It does not mean that none is to be shown."""
    file = tmp_path / "token"
    file.write_bytes(content)
    with pytest.raises(InvalidArgumentError, match=str(file)):
        read_token(str(file))


# --- a node's own ---------------------------------------------------------------------------------


class Far:
    """The channel to a node that asks for an answer, or knows no challenges."""

    peer = "n2:7420"

    def __init__(self, node_id: int = 2, refusal: SsGovernError | None = None) -> None:
        self._challenge = native_pb2.ChallengeResponse(nonce=b"n", node_id=node_id)
        self._refusal = refusal

    async def send_request(self, type_: int, _body: bytes, _deadline: float) -> bytes:
        assert type_ == MessageType.CHALLENGE
        if self._refusal is not None:
            raise self._refusal
        return self._challenge.SerializeToString()


def shown_to(far: Far, meant_for: int) -> str:
    """Return what a node shows as the client of another."""
    said = ChallengeResponder(
        lambda session_id, nonce, node: f"{session_id!r} {nonce!r} {node}",
        lambda session_id: f"older {session_id!r}",
    )
    credential = Credential(said, b"s")
    return asyncio.run(credential.show(cast("Channel", far), meant_for, 1.0))


def test_a_node_answers_the_one_it_dialled() -> None:
    """A challenge that comes from elsewhere may be that of a third node, passed on."""
    assert shown_to(Far(), 2) == shown_to(Far(), 0) == "b's' b'n' 2"
    with pytest.raises(UnavailableError, match="expected node 2 at n2:7420, but node 3 answered"):
        shown_to(Far(3), 2)


def test_a_node_of_the_first_version_is_shown_what_it_knows() -> None:
    """It refuses a challenge as whatever comes before a hello."""
    assert shown_to(Far(refusal=HelloRequiredError("say hello")), 2) == "older b's'"
