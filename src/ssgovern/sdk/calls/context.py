"""The context of a request: its trace, lane, deadline and transaction.

The context lives in one `ContextVar`, so tasks and `asyncio.to_thread` inherit it; threads and
executors need `carry`. Headers are claims from another process: each is checked against a bound
and a syntax, and ignored if it fails. A bad header never fails a request.
"""

from __future__ import annotations

import contextvars
import functools
import re
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from copy import copy
from types import MappingProxyType
from typing import NamedTuple
from urllib.parse import quote, unquote

from ssgovern import limits
from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.calls.records.spans import EndedCall
from ssgovern.sdk.calls.records.statements import RequestStatements
from ssgovern.sdk.client import arguments
from ssgovern.sdk.rules import limits as rule_limits

XID_HEADERS = ("tx_xid", "tx-xid")
"""Seata's header `TX_XID`, and a spelling that survives servers which drop underscores."""
CARRIED = frozenset(
    {
        "traceparent",
        "tracestate",
        "baggage",
        "service-lane",
        "ssg-caller",
        "ssg-labels",
        "ssg-member",
        "ssg-timeout",
        "ssg-attempt",
        *XID_HEADERS,
    }
)
"""The names of the request headers from which the context is built.

`service-lane` is the header in which Polaris, another service governance system, sends the lane.
"""
CARRIED_RAW = {name.encode(): name for name in sorted(CARRIED)}
NO_LABELS: Mapping[str, str] = MappingProxyType({})

monotonic_s = time.monotonic  # noqa: TID251 - calls are also made in threads without a loop

_LANE_MEMBER = "ssg.lane"
_is_lane = re.compile(r"[A-Za-z0-9._-]{1,64}").fullmatch
_is_xid = re.compile(r"[!-~]{1,100}:[0-9]{1,5}:[0-9]{16,19}").fullmatch
# W3C Trace Context, section 3.2: later versions may append fields, and version ff is invalid.
_traceparent = re.compile(
    r"(?:00(?=.{53}\Z)|(?!00|ff)[0-9a-f]{2})-([0-9a-f]{32})-([0-9a-f]{16})-[0-9a-f]{2}(?:-|\Z)",
    re.DOTALL,
).match
_INVALID_TRACE_ID, _INVALID_SPAN_ID = "0" * 32, "0" * 16
_SAMPLED_AT = slice(54, 55)
_ODD_DIGITS = frozenset("13579bdf")
_SAMPLED, _RANDOM = 1, 2
_DIGITS_MAX = 9
_RAISED_IN = "_ssgovern_request"


class CallerIdentity:
    """The service and instance on whose behalf calls are made."""

    __slots__ = ("header", "labels", "name")

    def __init__(self, name: str, labels: Mapping[str, str] = NO_LABELS) -> None:
        self.name = name
        self.labels = labels
        self.header = ("ssg-caller", quote(name, safe=":@/", errors="replace"))


ANONYMOUS = CallerIdentity("")
PROCESS_IDENTITY: list[Callable[[], CallerIdentity]] = [lambda: ANONYMOUS]
"""Its only item returns the service of this process. The default governor puts itself here."""


class TraceParent(NamedTuple):
    """The span under which calls are made. Ids are hex digits."""

    trace_id: str
    span_id: str
    parent_id: str
    is_sampled: bool
    tracestate: str
    is_random: bool = False
    """The flag of Trace Context level 2 by which the trace's id is random; it must travel on."""

    def header(self, span_id: str) -> str:
        """Return the `traceparent` header of a span in this trace."""
        return f"00-{self.trace_id}-{span_id}-0{self.is_sampled + 2 * self.is_random}"


class CallOutcome(NamedTuple):
    """The result of a call to a service. `error` is an attempt's error, or `unsent`."""

    service: str
    method: str
    route: str
    status: int
    error: str
    is_marked: bool


class CallContext:
    """The context of the request that is being served. Treat it as immutable once it is current."""

    __slots__ = (
        "_carried",
        "_seed",
        "_span",
        "attempt",
        "baggage",
        "began",
        "calls",
        "deadline",
        "identity",
        "is_sampled",
        "lane",
        "marks",
        "on_call_outcome",
        "statements",
        "thread",
        "xid",
    )

    def __init__(
        self, identity: CallerIdentity | None, carried: Mapping[str, str], now_s: float, seed: int
    ) -> None:
        """Create the context of a request.

        `carried` holds those headers of the request whose names are listed in `CARRIED`. `seed` is
        192 random bits, from which the trace and span ids are made.
        """
        self.identity = identity
        """The service that serves the request; None outside a request."""
        self._carried = carried
        self._seed = seed
        self._span: TraceParent | None = None
        self.is_sampled = False
        self.lane = self.baggage = ""
        """`baggage` holds the entries of the request's `baggage` header, except for the lane."""
        self.attempt = 1
        self.calls: list[EndedCall] = []
        """The request's first outgoing calls, kept to be reported if the request is slow or fails.

        The first call whose span is reported immediately is inserted at the front of the list. So
        the first entry is enough to tell whether any call has been reported. Copies of the context
        share the list.
        """
        self.statements: list[RequestStatements] = []
        """Has one item once the request has called a database. Copies share the list."""
        self.marks: list[str] = []
        """Why the request has failed, whatever its status. Copies of the context share the list."""
        self.deadline: list[float] | None = None
        """The request's deadline in monotonic time, wrapped in a list.

        Copies of the context share the list. It is emptied when the response has been sent, so that
        background work is not bound by the deadline of a caller that has left.
        """
        self.thread = 0
        """The thread that received the request, if that has a deadline."""
        self.xid = self.began = ""
        """The transaction that branches join, and the last one that the request began."""
        self.on_call_outcome: Callable[[CallOutcome], None] | None = None
        """Set by a transaction's block. A streamed call reports at its start and at its end."""
        if "tx_xid" in carried or "tx-xid" in carried:
            # A WSGI server may join the two spellings with a comma.
            text = (carried.get("tx_xid") or carried.get("tx-xid", "")).partition(",")[0].strip()
            self.xid = text if _is_xid(text) else ""
        if "traceparent" in carried:
            self.is_sampled = carried["traceparent"][_SAMPLED_AT] in _ODD_DIGITS
        if "ssg-timeout" in carried:
            text = carried["ssg-timeout"]
            if len(text) <= _DIGITS_MAX and text.isdecimal():
                self.deadline = [now_s + int(text) / 1000.0]
                self.thread = threading.get_ident()
        if "baggage" in carried:
            self.lane, self.baggage = split_baggage(carried["baggage"])
        if "service-lane" in carried and not self.lane:
            # Polaris writes `group/lane`.
            name = carried["service-lane"].rpartition("/")[2]
            self.lane = name if _is_lane(name) else ""
        if "ssg-attempt" in carried:
            text = carried["ssg-attempt"]
            self.attempt = int(text) if len(text) <= _DIGITS_MAX and text.isdecimal() else 1

    def __repr__(self) -> str:
        return f"<CallContext lane={self.lane or '-'} {self._span}>"

    def came_with(self, traceparent: str) -> bool:
        """Whether the request has this `traceparent` header."""
        return self._carried.get("traceparent") == traceparent

    @property
    def caller(self) -> str:
        """The service that claims to have sent the request."""
        return read_caller(self._carried.get("ssg-caller", ""))

    def continue_sender(self) -> None:
        """Make calls the children of the sender's span, for work that reports no span itself."""
        span = self.span()
        self._span = span._replace(span_id=span.parent_id or span.span_id)

    def end_deadline(self) -> None:
        """Free the work that outlives the request's response from the request's deadline."""
        if self.deadline:
            self.deadline.clear()

    def span(self) -> TraceParent:
        """Return the request's own span.

        The span is built on first use, because many requests make no call and are not sampled. Its
        random ids come from the seed, so that all threads and all copies of the context build the
        same span.
        """
        if self._span is None:
            ids = self._seed.to_bytes(24).hex()
            trace_id, parent_id, tracestate, is_random = ids[:32], "", "", False
            if (sent := explicit_parent(self._carried.get("traceparent", ""))) is not None:
                trace_id, parent_id, is_random = sent.trace_id, sent.span_id, sent.is_random
                tracestate = self._carried.get("tracestate", "")
                tracestate = tracestate and _passable(tracestate, rule_limits.TRACESTATE_CHARS_MAX)
            self._span = TraceParent(
                trace_id, ids[32:], parent_id, self.is_sampled, tracestate, is_random
            )
        return self._span


NO_CONTEXT = CallContext(None, {}, 0.0, 0)
CURRENT = contextvars.ContextVar("ssgovern", default=NO_CONTEXT)


# --- for applications ----------------------------------------------------------------------


def carry[**P, T](function: Callable[P, T]) -> Callable[P, T]:
    """Bind a function to the present trace, lane and deadline, to run it in another thread.

    Use it with `pool.submit`, `pool.map`, `loop.run_in_executor` and `threading.Thread`. All other
    context variables are carried too. The result may be called many times, also concurrently.
    """
    captured = contextvars.copy_context()

    @functools.wraps(function)
    def carried(*args: P.args, **kwargs: P.kwargs) -> T:
        # Run in a fresh copy each time, because only one thread at a time can enter a context.
        return captured.copy().run(function, *args, **kwargs)

    return carried


@contextmanager
def lane(name: str) -> Iterator[None]:
    """Send the calls made in a `with` block, and any calls that they cause, through a lane.

    With an empty name, the calls are in no lane.
    """
    if arguments.text("lane", name) and not _is_lane(name):
        raise InvalidArgumentError(
            f"lane {name!r}: use up to 64 letters, digits, '.', '_' and '-'", field="lane"
        )
    context = copy(CURRENT.get())
    context.lane = name
    token = CURRENT.set(context)
    try:
        yield
    finally:
        CURRENT.reset(token)


def current_lane() -> str:
    """Return the lane of the request that is being served; "" if it has none."""
    return CURRENT.get().lane


def current_caller() -> str:
    """Return the service that sent the present request or message, by its own claim; else ""."""
    return CURRENT.get().caller


def current_trace_id() -> str:
    """Return the trace id of the request that is being served, as 32 hex digits; else ""."""
    if (foreign := opentelemetry_parent()) is not None:
        return foreign.trace_id
    context = CURRENT.get()
    return "" if context.identity is None else context.span().trace_id


def current_xid() -> str:
    """Return the xid of the distributed transaction that governed calls carry; else ""."""
    return CURRENT.get().xid


def time_left() -> float | None:
    """Return the seconds until the caller of this request times out; None if it set no limit."""
    for deadline_s in CURRENT.get().deadline or ():
        return max(0.0, deadline_s - monotonic_s())
    return None


def note_raised(error: BaseException) -> None:
    """Record on an exception which request raised it.

    This is needed because the server logs the exception only after the request has ended.
    """
    context = CURRENT.get()
    if context.identity is not None:
        span = opentelemetry_parent() or context.span()
        vars(error)[_RAISED_IN] = context.identity.name, span.trace_id, span.span_id, context.lane


def request_that_raised(error: BaseException) -> tuple[str, str, str, str] | None:
    """Return the service, trace, span and lane that `note_raised` recorded."""
    return vars(error).get(_RAISED_IN)


# --- headers -------------------------------------------------------------------------------


def opentelemetry_parent() -> TraceParent | None:
    """Return the trace of OpenTelemetry's current span, if the application uses that library."""
    # Use `getattr` with a default: another thread may be importing the module, and the function may
    # not be defined yet.
    current_span = getattr(sys.modules.get("opentelemetry.trace"), "get_current_span", None)
    if current_span is None or not (span := current_span().get_span_context()).is_valid:
        return None
    ids = f"{span.trace_id:032x}", f"{span.span_id:016x}"
    flags = span.trace_flags
    return TraceParent(*ids, "", flags.sampled, span.trace_state.to_header(), bool(flags & _RANDOM))


def explicit_parent(traceparent: str) -> TraceParent | None:
    """Return the span that a `traceparent` header names; None if the header is invalid."""
    found = _traceparent(traceparent)
    if found is None or found[1] == _INVALID_TRACE_ID or found[2] == _INVALID_SPAN_ID:
        return None
    flags = int(traceparent[_SAMPLED_AT], 16)
    return TraceParent(found[1], found[2], "", bool(flags & _SAMPLED), "", bool(flags & _RANDOM))


def split_baggage(header: str) -> tuple[str, str]:
    """Return the lane that a `baggage` header names, and its other members."""
    header = _passable(header, rule_limits.BAGGAGE_CHARS_MAX)
    if _LANE_MEMBER not in header:
        return "", header
    name, others = "", []
    for member in header.split(","):
        key, _, value = member.partition("=")
        if key.strip() != _LANE_MEMBER:
            others.append(member.strip())
        elif not name and _is_lane(value := value.partition(";")[0].strip()):
            name = value
    return name, ",".join(filter(None, others))


def join_baggage(lane_name: str, inherited: str, own: str | None) -> str:
    """Build a `baggage` header. Members that the application set replace inherited ones."""
    if own:
        members = f"{split_baggage(own)[1]},{inherited}".split(",")
        by_key: dict[str, str] = {}
        for member in filter(None, map(str.strip, members)):
            by_key.setdefault(member.partition("=")[0].strip(), member)
        inherited = ",".join(by_key.values())
    if not lane_name:
        return inherited
    joined = f"{_LANE_MEMBER}={lane_name},{inherited}"
    if len(joined) > rule_limits.BAGGAGE_CHARS_MAX:
        # The callee ignores a header that is too long, so drop the members that do not fit.
        return joined[: joined.rindex(",", 0, rule_limits.BAGGAGE_CHARS_MAX + 1)]
    return joined.removesuffix(",")


def read_caller(header: str) -> str:
    """Return the service that an `ssg-caller` header names; "" if it is unusable."""
    if len(header) > rule_limits.CALLER_HEADER_CHARS_MAX:
        return ""
    return _decoded_caller(header)


@functools.lru_cache(maxsize=256)
def _decoded_caller(header: str) -> str:
    name = unquote(header)
    return name if len(name) <= limits.NAME_CHARS_MAX and name.isprintable() else ""


def read_labels(header: str) -> Mapping[str, str]:
    """Return the labels in an `ssg-labels` header."""
    pairs = _passable(header, rule_limits.CALLER_HEADER_CHARS_MAX).split(",")
    return {unquote(k): unquote(v) for k, _, v in (pair.partition("=") for pair in pairs) if k}


def write_labels(labels: Mapping[str, str], names: tuple[str, ...]) -> str:
    """Build an `ssg-labels` header from the labels with these names."""
    return ",".join(
        f"{quote(name, safe='')}={quote(labels[name], safe='')}" for name in names if name in labels
    )


def _passable(header: str, chars_max: int) -> str:
    """Return the header's value if every HTTP and gRPC library can forward it; else ""."""
    if len(header) > chars_max or not header.isascii():
        return ""
    header = header.replace("\t", " ").strip(" ")
    return header if header.isprintable() else ""
