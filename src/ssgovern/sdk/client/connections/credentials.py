"""The token that a client presents, from an argument, the environment or a file.

Tokens are opaque here. Invariant: no token appears in a `repr`, a log line or an error.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from ssgovern import limits
from ssgovern.errors import InvalidArgumentError, UnavailableError
from ssgovern.runtime.hourly_warnings import HourlyWarnings
from ssgovern.sdk.client import arguments
from ssgovern.text import decode_text
from ssgovern.transport.channel import Channel
from ssgovern.wire.codec import decode, encode
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2

_logger = logging.getLogger("ssgovern.client")

VARIABLE = "SS_GOVERN_TOKEN"
FILE_VARIABLE = "SS_GOVERN_TOKEN_FILE"
FILE_CHECK_S = 2.0
"""How often a connection looks for a replaced token file."""


class FileToken(str):
    """A token that remembers its file, so that a client can follow the file's replacement."""

    __slots__ = ("file",)
    file: str


class ChallengeResponder(NamedTuple):
    """Creates a token for each connection by responding to the node's challenge."""

    answer: Callable[[bytes, bytes, int], str]
    """Called with the session id, the challenge and the id of the challenging node."""


TokenSource = str | Callable[[bytes], str] | ChallengeResponder
"""A token, or a factory that creates one from the session id."""


class Credential:
    """Supplies a session's token. The token is obtained anew for each connection's hello."""

    def __init__(self, source: TokenSource | None, session_id: bytes) -> None:
        """Raises InvalidArgumentError if the token is malformed."""
        self._source = source
        self._session_id = session_id
        self._last = "" if isinstance(source, ChallengeResponder) else token_of(source, session_id)
        if source is None and (warning := ignored_file_warning()):
            _logger.warning("%s", warning)
        self.file = _file_of(source)
        """The file that may be replaced while the client runs; empty if there is none."""
        self.accepted = asyncio.Event()
        """Set whenever a connection begins to use a token from `file`. Its one waiter clears it."""
        self.faults = HourlyWarnings(_logger)

    @property
    def token(self) -> str:
        """The token of the latest hello; empty if the source is a `ChallengeResponder`."""
        return self._last

    def adopt(self, token: str) -> None:
        """Use a token from `reload` from now on."""
        self._last = token
        self.accepted.set()

    def reload(self) -> str:
        """Return the source's present token, or the previous one if the source is unusable."""
        assert not isinstance(self._source, ChallengeResponder), "it has no token of its own"
        try:
            return token_of(read_token(self.file) if self.file else self._source, self._session_id)
        except InvalidArgumentError as error:
            text = "cannot reload the token, using the previous one: %s"
            self.faults.fault(error.message, text, error)
            return self._last

    async def show(self, channel: Channel, expected_node: int, deadline: float) -> str:
        """Return the token to send in the hello of a new connection.

        `expected_node` is the id of the node that was dialled, or 0 if it is unknown. Raises
        UnavailableError if the challenge names a different node. That check stops an attacker from
        passing on another node's challenge and then logging in there with this client's response.
        """
        if isinstance(self._source, ChallengeResponder):
            return await self._answer(self._source, channel, expected_node, deadline)
        self._last = self.reload()
        return self._last

    async def _answer(
        self, source: ChallengeResponder, channel: Channel, expected_node: int, deadline: float
    ) -> str:
        request = encode(native_pb2.ChallengeRequest())
        body = await channel.send_request(MessageType.CHALLENGE, request, deadline)
        challenge = decode(native_pb2.ChallengeResponse, body)
        if expected_node not in (0, challenge.node_id):
            raise UnavailableError(
                f"expected node {expected_node} at {channel.peer}, but node {challenge.node_id} "
                "answered"
            )
        return source.answer(self._session_id, challenge.nonce, challenge.node_id)


def token_of(source: str | Callable[[bytes], str] | None, session_id: bytes) -> str:
    """Return the token, or an empty string if there is none. Raises InvalidArgumentError.

    If `source` is None, read `SS_GOVERN_TOKEN`, or else the file named by `SS_GOVERN_TOKEN_FILE`.
    """
    if callable(source):
        source = _call_factory(source, session_id)
    elif source is None:
        source = os.environ.get(VARIABLE, "").strip()
        file = os.environ.get(FILE_VARIABLE, "")
        if not source and file:
            source = read_token(file)
    # Tokens read from a file or a command often end with a newline.
    source = arguments.text("token", source).strip()
    if len(source) > limits.ACCESS_TOKEN_BYTES_MAX or not source.isprintable() or " " in source:
        raise InvalidArgumentError(
            "malformed token: a token is one word, exactly as it was printed", field="token"
        )
    return source


def _file_of(source: TokenSource | None) -> str:
    file = source.file if isinstance(source, FileToken) else ""
    if source is None and not os.environ.get(VARIABLE, "").strip():
        file = os.environ.get(FILE_VARIABLE, "")
    # A pipe can be read only once.
    return os.path.abspath(file) if os.path.isfile(file) else ""


def ignored_file_warning() -> str:
    """Return a warning if `SS_GOVERN_TOKEN` hides another token in `SS_GOVERN_TOKEN_FILE`.

    The file must not win: in a container, it holds the admin's token.
    """
    token, file = os.environ.get(VARIABLE, "").strip(), os.environ.get(FILE_VARIABLE, "")
    if not (token and file):
        return ""
    with suppress(InvalidArgumentError):
        # Reading a pipe could block.
        if os.path.isfile(file) and read_token(file) == token:
            return ""
    return (
        f"{FILE_VARIABLE}={file} is ignored, because {VARIABLE} is set too: this process has the"
        f" rights of that token. To use the file, unset {VARIABLE}"
    )


def _call_factory(make: Callable[[bytes], str], session_id: bytes) -> str:
    try:
        token: object = make(session_id)
    except Exception as error:
        # The caller's code may raise anything, and that must not end the client.
        raise InvalidArgumentError(
            f"the token function raised {type(error).__name__}", field="token"
        ) from error
    if not isinstance(token, str):
        raise InvalidArgumentError(
            f"the token function returned a {type(token).__name__}, not a string", field="token"
        )
    return token


def read_token(file: str) -> FileToken:
    """Return the token in a file, which holds nothing else. Raises InvalidArgumentError."""
    try:
        text = decode_text(Path(file).read_bytes()).strip()
    except (OSError, UnicodeDecodeError) as error:
        why = error.strerror if isinstance(error, OSError) else "not UTF-8"
        if isinstance(error, FileNotFoundError):
            why = f"{why}; save a token in that file, or name another file"
        raise InvalidArgumentError(
            f"cannot read a token from {file}: {why}", field="token"
        ) from error
    if not text:
        raise InvalidArgumentError(f"there is no token in {file}", field="token")
    token = FileToken(text)
    token.file = file
    return token
