"""What travels with a request: its trace, lane and deadline.

The context lives in one `ContextVar`, so tasks and `asyncio.to_thread` inherit it; threads and
executors need `carry`. Headers are claims from another process: each is checked against a bound
and a syntax, and ignored if it fails. A bad header never fails a request.
"""

from __future__ import annotations

import contextvars
import functools
import re
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from copy import copy
from types import MappingProxyType
from typing import ParamSpec, TypeVar
from urllib.parse import quote, unquote

from ssgovern import limits
from ssgovern.client import arguments
from ssgovern.errors import InvalidArgumentError

P = ParamSpec("P")
T = TypeVar("T")

CARRIED = frozenset(
    {
        "traceparent",
        "tracestate",
        "baggage",
        "service-lane",
        "ssg-caller",
        "ssg-labels",
        "ssg-timeout",
        "ssg-attempt",
    }
)
"""The request headers that make up the context. `service-lane` is Polaris' header."""
CARRIED_RAW = {name.encode(): name for name in sorted(CARRIED)}
NO_LABELS: Mapping[str, str] = MappingProxyType({})

monotonic_s = time.monotonic  # noqa: TID251 - calls are also made in threads without a loop

_LANE_MEMBER = "ssg.lane"
_is_lane = re.compile(r"[A-Za-z0-9._-]{1,64}").fullmatch
# W3C Trace Context, section 3.2: later versions may append fields, and version ff is invalid.
_traceparent = re.compile(
    r"(?:00(?=.{53}\Z)|(?!00|ff)[0-9a-f]{2})-([0-9a-f]{32})-([0-9a-f]{16})-[0-9a-f]{2}(?:-|\Z)",
    re.DOTALL,
).match
_INVALID_TRACE_ID, _INVALID_SPAN_ID = "0" * 32, "0" * 16
_SAMPLED_AT = 54
_ODD_DIGITS = "13579bdf"


class CallerIdentity:
    """The service and instance on whose behalf calls are made."""

    __slots__ = ("header", "labels", "name", "raw_header")

    def __init__(self, name: str, labels: Mapping[str, str] = NO_LABELS) -> None:
        self.name = name
        self.labels = labels
        self.header = ("ssg-caller", quote(name, safe=":@/", errors="replace"))
        self.raw_header = (b"ssg-caller", self.header[1].encode())


ANONYMOUS = CallerIdentity("")


class CallContext:
    """The context of the request that is being served. Treat it as immutable once it is current."""

    __slots__ = (
        "attempt",
        "baggage",
        "deadline",
        "identity",
        "is_sampled",
        "lane",
        "parent_id",
        "span_id",
        "trace_id",
        "tracestate",
    )

    def __init__(self, identity: CallerIdentity | None = None) -> None:
        self.identity = identity
        """The service that serves the request; None outside a request."""
        self.trace_id = ""
        self.parent_id = ""
        self.span_id = 0
        self.is_sampled = False
        self.tracestate = ""
        self.baggage = ""
        """All members except the lane."""
        self.lane = ""
        self.attempt = 1
        self.deadline: list[float] | None = None
        """One monotonic time. Copies share the list, which is emptied when the response has been
        sent, so that background work is not bound by the deadline of a caller that has left.
        """

    def __repr__(self) -> str:
        return f"<CallContext trace={self.trace_id or '-'} lane={self.lane or '-'}>"

    def read(self, carried: Mapping[str, str], now_s: float) -> None:
        """Fill a new context from the `CARRIED` headers of a request."""
        if "traceparent" in carried and (found := _traceparent(carried["traceparent"])):
            trace_id, parent_id = found.groups()
            if trace_id != _INVALID_TRACE_ID and parent_id != _INVALID_SPAN_ID:
                self.trace_id, self.parent_id = trace_id, parent_id
                self.is_sampled = carried["traceparent"][_SAMPLED_AT] in _ODD_DIGITS
                if "tracestate" in carried:
                    self.tracestate = _passable(carried["tracestate"], limits.TRACESTATE_CHARS_MAX)
        if "baggage" in carried:
            self.lane, self.baggage = split_baggage(carried["baggage"])
        if "service-lane" in carried and not self.lane:
            # Polaris writes `group/lane`.
            name = carried["service-lane"].rpartition("/")[2]
            self.lane = name if _is_lane(name) else ""
        if "ssg-timeout" in carried and (left_ms := _number(carried["ssg-timeout"])) >= 0:
            self.deadline = [now_s + left_ms / 1000.0]
        if "ssg-attempt" in carried:
            self.attempt = max(1, _number(carried["ssg-attempt"]))


NO_CONTEXT = CallContext()
CURRENT = contextvars.ContextVar("ssgovern", default=NO_CONTEXT)


# --- for applications ----------------------------------------------------------------------


def carry(function: Callable[P, T]) -> Callable[P, T]:
    """Bind a function to the present trace, lane and deadline, to run it in another thread.

    Use it with `pool.submit`, `pool.map`, `loop.run_in_executor` and `threading.Thread`. All other
    context variables are carried too. The result may be called many times, also concurrently.
    """
    captured = contextvars.copy_context()

    @functools.wraps(function)
    def carried(*args: P.args, **kwargs: P.kwargs) -> T:
        # A context can be entered by only one thread at a time.
        return captured.copy().run(function, *args, **kwargs)

    return carried


@contextmanager
def lane(name: str) -> Iterator[None]:
    """Put the calls of a `with` block, and all that they cause, in a lane; "" leaves the lane."""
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


def current_trace_id() -> str:
    """Return the trace id of the request that is being served, as 32 hex digits; else ""."""
    foreign = opentelemetry_parent()
    return CURRENT.get().trace_id if foreign is None else foreign.trace_id


def time_left() -> float | None:
    """Return the seconds that the caller of this request still waits; None if it set no limit."""
    for deadline_s in CURRENT.get().deadline or ():
        return max(0.0, deadline_s - monotonic_s())
    return None


# --- headers -------------------------------------------------------------------------------


def opentelemetry_parent() -> CallContext | None:
    """Return the trace of OpenTelemetry's current span, if the application uses that library."""
    # Another thread may be in the middle of importing the module.
    current_span = getattr(sys.modules.get("opentelemetry.trace"), "get_current_span", None)
    if current_span is None or not (span := current_span().get_span_context()).is_valid:
        return None
    context = CallContext()
    context.trace_id = f"{span.trace_id:032x}"
    context.span_id = span.span_id
    context.is_sampled = span.trace_flags.sampled
    context.tracestate = span.trace_state.to_header()
    return context


def explicit_parent(traceparent: str) -> CallContext | None:
    """Return the trace of a `traceparent` that the application put on its own request."""
    context = CallContext()
    context.read({"traceparent": traceparent}, 0.0)
    if not context.trace_id:
        return None
    context.span_id = int(context.parent_id, 16)
    return context


def split_baggage(header: str) -> tuple[str, str]:
    """Return the lane that a `baggage` header names, and its other members."""
    header = _passable(header, limits.BAGGAGE_CHARS_MAX)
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
    if len(joined) > limits.BAGGAGE_CHARS_MAX:
        # The callee would ignore the whole header, so drop the members that do not fit.
        return joined[: joined.rindex(",", 0, limits.BAGGAGE_CHARS_MAX + 1)]
    return joined.removesuffix(",")


def read_caller(header: str) -> str:
    """Return the service that an `ssg-caller` header names; "" if it is unusable."""
    if len(header) > limits.CALLER_HEADER_CHARS_MAX:
        return ""
    return _decoded_caller(header)


@functools.lru_cache(maxsize=256)
def _decoded_caller(header: str) -> str:
    name = unquote(header)
    return name if len(name) <= limits.NAME_CHARS_MAX and name.isprintable() else ""


def read_labels(header: str) -> Mapping[str, str]:
    """Return the labels in an `ssg-labels` header."""
    pairs = _passable(header, limits.CALLER_HEADER_CHARS_MAX).split(",")
    return {unquote(k): unquote(v) for k, _, v in (each.partition("=") for each in pairs) if k}


def write_labels(labels: Mapping[str, str], names: tuple[str, ...]) -> str:
    """Build an `ssg-labels` header from the labels with these names."""
    return ",".join(
        f"{quote(name, safe='')}={quote(labels[name], safe='')}" for name in names if name in labels
    )


def _passable(header: str, chars_max: int) -> str:
    """Return a header if every HTTP and gRPC library can send it on; else ""."""
    if len(header) > chars_max or not header.isascii():
        return ""
    header = header.replace("\t", " ").strip(" ")
    return header if header.isprintable() else ""


def _number(header: str) -> int:
    return int(header) if len(header) <= 9 and header.isascii() and header.isdigit() else -1
