"""The context of a request: headers in, headers out, and its way through threads."""

from __future__ import annotations

import asyncio
import re
from concurrent.futures import ThreadPoolExecutor

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from opentelemetry import trace
from support.call_cores import Ruled
from support.marks import sampled

from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.calls.context import (
    CARRIED,
    CURRENT,
    CallerIdentity,
    carry,
    current_lane,
    current_trace_id,
    lane,
    time_left,
)
from ssgovern.sdk.calls.records.counts import CallSpan
from ssgovern.sdk.rules import limits

TRACE, SPAN = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"
PARENT = f"00-{TRACE}-{SPAN}-01"


def passed_on(own: dict[str, str] | None = None, **carried: str) -> dict[str, str]:
    """Return the headers of a call that is made while a request with these headers is served."""
    ruled = Ruled()
    token = CURRENT.set(ruled.admit(**carried).context)
    try:
        call = ruled.begin(headers=own or {})
        if call.refusal is not None:
            return {}
        return dict(call.headers())
    finally:
        CURRENT.reset(token)


@pytest.mark.parametrize(
    ("header", "flags"),
    [
        (PARENT, "01"),
        (f"00-{TRACE}-{SPAN}-00", "00"),
        (f"00-{TRACE}-{SPAN}-03", "03"),
        (f"cc-{TRACE}-{SPAN}-01-future", "01"),
        (f"{PARENT}-more", None),
        (f"{PARENT}\n", None),
        (f"{PARENT},{PARENT}", None),
        (f"ff-{TRACE}-{SPAN}-01", None),
        (f"00-{TRACE}-{'0' * 16}-01", None),
        (f"00-{'0' * 32}-{SPAN}-01", None),
        (PARENT.upper(), None),
    ],
)
def test_a_valid_trace_goes_on_and_an_invalid_one_starts_anew(header: str, flags: str) -> None:
    """`tracestate` is passed on only with its trace."""
    headers = passed_on(traceparent=header, tracestate="a=1,b=2")
    version, trace_id, span_id, sent_flags = headers["traceparent"].split("-")
    assert (version, span_id != SPAN, int(trace_id, 16) > 0) == ("00", True, True)
    if flags is None:
        assert trace_id != TRACE
        assert "tracestate" not in headers
    else:
        assert (trace_id, sent_flags, headers["tracestate"]) == (TRACE, flags, "a=1,b=2")


def test_baggage_passes_through_with_the_lane() -> None:
    """Other members survive, the application's own win, and Polaris' header works both ways."""
    headers = passed_on({"baggage": "b=new,c=3"}, baggage="a=1;p, ssg.lane = gray;q ,b=2")
    assert headers["baggage"] == "ssg.lane=gray,b=new,c=3,a=1;p"
    assert headers["service-lane"] == "gray"
    assert passed_on(service_lane="shop/gray")["baggage"] == "ssg.lane=gray"
    assert passed_on(baggage="x.ssg.lane=gray")["baggage"] == "x.ssg.lane=gray"
    full = ",".join(["k=" + "v" * 89] * 89)
    assert len(full) <= limits.BAGGAGE_CHARS_MAX
    assert len(passed_on(baggage=full, service_lane="gray")["baggage"]) <= limits.BAGGAGE_CHARS_MAX


PIECES = st.sampled_from(
    [PARENT, "ssg.lane=", "gray", ",", ";", "=", "%", "%0a", "\r\n", "\t", " ", "-1", "9", "²", "é"]
) | st.sampled_from(["\ud800", "\0", "x" * 3_000, "9" * 5_000, "/"])


@settings(max_examples=sampled(200), deadline=None)
@given(st.dictionaries(st.sampled_from(sorted(CARRIED)), st.lists(PIECES, max_size=5).map("".join)))
def test_no_header_fails_a_request_or_poisons_the_next(carried: dict[str, str]) -> None:
    """For any incoming headers, the outgoing ones are bounded and printable ASCII."""
    for value in passed_on(None, **carried).values():
        assert re.fullmatch(r"[!-~]([ -~]*[!-~])?", value)
        assert len(value) <= limits.BAGGAGE_CHARS_MAX


def test_any_service_name_survives_its_header() -> None:
    """Names outside ASCII arrive as they are."""
    ruled = Ruled()
    ruled.runtime.identity = CallerIdentity("订单%1")
    ruled.admit(ssg_caller=dict(ruled.begin().headers())["ssg-caller"]).end(200)
    assert ruled.counts.drain()[0].caller == "订单%1"


def test_the_context_reaches_tasks_and_carried_functions() -> None:
    """A carried function may run in many threads at once, and leaves nothing behind in them."""

    async def in_task() -> str:
        return current_lane()

    async def program(pool: ThreadPoolExecutor) -> list[str]:
        loop = asyncio.get_running_loop()
        with lane("gray"):
            carried = carry(lambda *_: current_lane())
            with lane(""):
                assert current_lane() == ""
            task = asyncio.create_task(in_task())
        return [
            await task,
            await loop.run_in_executor(pool, carried),
            *pool.map(carried, range(8)),
            await loop.run_in_executor(pool, current_lane),
        ]

    with ThreadPoolExecutor(4) as pool:
        assert asyncio.run(program(pool)) == ["gray"] * 10 + [""]
    with pytest.raises(InvalidArgumentError, match="letters"), lane("a,b"):
        pass


def test_background_work_outlives_the_deadline() -> None:
    """Once the response is sent, copies of the context keep the trace and lose the deadline."""
    ruled = Ruled()
    admission = ruled.admit(ssg_timeout="10", traceparent=PARENT)
    token = CURRENT.set(admission.context)
    with lane("gray"):
        ruled.now_s += 1
        assert time_left() is not None
        assert ruled.call() == "!deadline"
        admission.end(200)
        assert (time_left(), current_trace_id(), len(ruled.call())) == (None, TRACE, 1)
    CURRENT.reset(token)


def test_the_applications_own_span_is_the_parent() -> None:
    """With OpenTelemetry's span or an explicit header, calls are counted but add no span."""
    ruled, spans = Ruled(), list[CallSpan]()
    ruled.counts.span_sink = spans.append
    state = trace.TraceState([("a", "1")])
    context = trace.SpanContext(int(TRACE, 16), int(SPAN, 16), False, trace.TraceFlags(1), state)
    with trace.use_span(trace.NonRecordingSpan(context)):
        call = ruled.begin()
        assert call.headers()[::2] == [("traceparent", PARENT), ("tracestate", "a=1")]
        assert current_trace_id() == TRACE
        call.end()
    call = ruled.begin(headers={"traceparent": PARENT})
    assert dict(call.headers())["traceparent"] == PARENT
    call.end()
    assert (spans, ruled.counts.drain()[0].calls) == ([], 2)
