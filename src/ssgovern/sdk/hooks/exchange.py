"""The interface between the code that runs a call (`attempts`) and an HTTP or gRPC library.

Each library's hook implements it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, TypeVar

from ssgovern.sdk.hooks.declared.encoding import as_json
from ssgovern.sdk.hooks.facts import LazyFacts
from ssgovern.sdk.rules.language.model import CannedAnswer

if TYPE_CHECKING:
    from ssgovern import blocking
    from ssgovern.errors import SsGovernError
    from ssgovern.sdk.calls.call import AttemptError, GovernedCall
    from ssgovern.sdk.calls.selection.balancing import Upstream
    from ssgovern.sdk.calls.target import CallTarget
    from ssgovern.sdk.client.registry import Registry

type AnyRegistry = Registry | blocking.Registry
type HeaderPairs = Sequence[tuple[str, str]]
Response = TypeVar("Response")

SMALL_BODY_BYTES = 64 << 10
"""A response whose Content-Length is at most this is read completely as part of the attempt.

The call can then be retried if the callee dies after the headers but before the end of the body.
"""
MIRROR_TIMEOUT_S = 5.0


class Exchange[Response](LazyFacts):
    """One outgoing request, wrapped so that it looks the same for every HTTP or gRPC library.

    It also provides the facts about the request that rules can match.
    """

    route = ""
    """The path's template, if the caller knows it."""
    timeout_s: float | None = None
    """The time-out that the caller's code has set."""
    idempotent: bool | None = None
    replayable = True
    """Whether the body can be sent again. If not, only a failure to connect is retried."""
    is_out_of_time = False
    """Set by `failure` if the library's own total time-out has ended the request."""
    status: int | None = None
    """The HTTP status of the last response; None if it is known only when a stream ends."""
    retry_after: str | None = None
    """The header `Retry-After` of the last response. Set with `status`."""
    failure_mark = ""
    """The header by which the callee has marked the last response as failed. Set with `status`."""
    may_stream = True
    """Whether the body of the last response may still be arriving.

    If False, there is no need to call `hand_over`, which keeps a call open until its body ends.
    """
    target: CallTarget
    """The service or external host that is called. Set before the first attempt."""

    def failure(self, error: Exception) -> AttemptError | None:
        """Classify an error of `send`; None if the callee is not to blame."""
        raise NotImplementedError

    def canned(self, answer: CannedAnswer) -> Response:
        """Build a response of the HTTP or gRPC library from the fixed answer in a rule."""
        raise NotImplementedError

    def substitute(self, value: object) -> Response:
        """Return a fallback's result as the library's response."""
        return self.canned(
            CannedAnswer(
                status=200, headers=(("content-type", "application/json"),), body=as_json(value)
            )
        )

    def translate(self, error: SsGovernError) -> Exception:
        """Convert an ss-govern error into an exception of the HTTP or gRPC library."""
        raise NotImplementedError

    def hand_over(self, response: Response, call: GovernedCall) -> bool:
        """Keep `call` open until the response's body ends, if that body is still arriving.

        Return whether the body was still arriving.
        """
        raise NotImplementedError


class AsyncExchange(Exchange[Response]):
    """An `Exchange` for a library that sends its requests with asyncio."""

    async def send(self, call: GovernedCall) -> Response:
        """Make one attempt, within the call's time-out, and set `status`.

        If `call.upstream.is_outside`, the attempt goes the way of `send_untouched`.
        """
        raise NotImplementedError

    async def discard(self, response: Response) -> None:
        """Close a response that is no longer needed, because the call will be retried."""
        raise NotImplementedError

    async def send_copy(self, upstream: Upstream, headers: HeaderPairs) -> None:
        """Send the request to a mirror and discard the response. Runs beside `send`."""
        raise NotImplementedError

    async def send_untouched(self) -> Response:
        """Send the request as the library would without the hook, and set `status`."""
        raise NotImplementedError


class BlockingExchange(Exchange[Response]):
    """An `Exchange` for a blocking library. Its methods match those of `AsyncExchange`."""

    def send(self, call: GovernedCall) -> Response:
        """Make one attempt, within the call's time-out, and set `status`."""
        raise NotImplementedError

    def discard(self, response: Response) -> None:
        """Close a response that is no longer needed, because the call will be retried."""
        raise NotImplementedError

    def send_copy(self, upstream: Upstream, headers: HeaderPairs) -> None:
        """Send the request to a mirror and discard the response. Runs in another thread."""
        raise NotImplementedError

    def send_untouched(self) -> Response:
        """Send the request as the library would without the hook, and set `status`."""
        raise NotImplementedError


def sooner(first_s: float | None, second_s: float | None) -> float | None:
    """Return the shorter of two time-outs, where None is no limit."""
    if first_s is None or second_s is None:
        return second_s if first_s is None else first_s
    return min(first_s, second_s)
