"""Ties transactions to the context of a request: its xid, its lane and its trace.

This is the only module of transactions that knows the rules' SDK, which carries that context.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from copy import copy

from ssgovern.sdk.calls.context import (
    CURRENT,
    PROCESS_IDENTITY,
    CallContext,
    opentelemetry_parent,
)
from ssgovern.sdk.calls.context import CallOutcome as CallOutcome
from ssgovern.sdk.calls.selection.own_lanes import own_lanes, wait_for_lane_rules
from ssgovern.sdk.client.capability import CapabilityClient


def present_xid() -> str:
    """Return the xid of the transaction that branches would join here; else ""."""
    return CURRENT.get().xid


def present_lane() -> str:
    """Return the lane of the request that is being served; else ""."""
    return CURRENT.get().lane


async def lanes_of_process(client: CapabilityClient) -> list[str] | None:
    """Return the lanes that a client's process is in; None if it has no instance now."""
    if not client.is_simulated:
        await wait_for_lane_rules()
    return own_lanes(client.registered, is_simulated=client.is_simulated)


def inside(xid: str) -> AbstractContextManager[None]:
    """Make the governed calls of a block carry an xid."""
    context = copy(CURRENT.get())
    context.xid = xid
    return _current(context)


def reporting_calls(
    report: Callable[[CallOutcome], None], *, overrides: bool
) -> AbstractContextManager[None]:
    """Report the governed calls of a block. An outer block keeps them unless this one overrides."""
    context = copy(CURRENT.get())
    if overrides or context.on_call_outcome is None:
        context.on_call_outcome = report
    return _current(context)


@contextmanager
def _current(context: CallContext) -> Iterator[None]:
    token = CURRENT.set(context)
    try:
        yield
    finally:
        CURRENT.reset(token)


def traceparent() -> str:
    """Return the trace context of the request that is being served; else ""."""
    context = CURRENT.get()
    span = opentelemetry_parent() or (context.span() if context.identity else None)
    return "" if span is None else span.header(span.span_id)


def mark_span(transaction_id: str) -> None:
    """Name a transaction in the request's span, so that the console links the two."""
    if (context := CURRENT.get()).identity is not None:
        context.began = transaction_id
    if opentelemetry_parent() is not None:
        span = sys.modules["opentelemetry.trace"].get_current_span()
        span.set_attribute("transaction.id", transaction_id)


def continuing(parent: str, lane: str) -> AbstractContextManager[None]:
    """Put the calls and logs of a block into the trace and the lane of a transaction."""
    if parent:
        context = CallContext(PROCESS_IDENTITY[0](), {"traceparent": parent}, 0.0, 1)
        context.continue_sender()
    else:
        context = copy(CURRENT.get())
    context.lane = lane
    return _current(context)
