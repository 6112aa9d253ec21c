"""Passes a request's lane, trace and caller through a queue, in the headers of a message.

The deadline stays behind, because nobody waits for a message. As with HTTP, headers are claims: a
bad one is ignored, and never fails the consumer.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from random import SystemRandom
from typing import Any

from ssgovern.model import check_name
from ssgovern.sdk.calls.context import (
    CURRENT,
    CallContext,
    CallerIdentity,
    join_baggage,
    opentelemetry_parent,
)
from ssgovern.sdk.calls.governor import governor_of

type MessageHeaders = Mapping[Any, Any] | Iterable[tuple[Any, Any]]

TRAVELLING = ("traceparent", "tracestate", "baggage", "service-lane", "ssg-caller")

_random = SystemRandom()


def message_headers() -> dict[str, str]:
    """Return the headers to send with a message, so that its consumer continues this request.

    Outside a request, they start a new trace.
    """
    context = CURRENT.get()
    identity = context.identity or governor_of().identity()
    span = opentelemetry_parent()
    if span is None:
        span = (context if context.identity else _context_of(identity, {})).span()
    headers = {
        "traceparent": span.header(span.span_id),
        "tracestate": span.tracestate,
        "baggage": join_baggage(context.lane, context.baggage, None),
        # Tracing libraries replace `baggage` with their own.
        "service-lane": context.lane,
        "ssg-caller": identity.header[1],
    }
    return {name: value for name, value in headers.items() if value}


@contextmanager
def message_context(headers: MessageHeaders | None, *, service: str = "") -> Iterator[None]:
    """Handle a message in a `with` block, in the lane and trace that `message_headers` gave it.

    `headers` is a mapping or a list of pairs, of text or bytes, as the queue's library has them.
    `service` names the consumer in its own calls; the default is the service of this process.
    """
    if service:
        check_name("service", service)
    identity = governor_of().identity(service)
    if service and identity.name != service:
        identity = CallerIdentity(service)
    context = _context_of(identity, carried_by(headers))
    context.continue_sender()
    token = CURRENT.set(context)
    try:
        yield
    finally:
        CURRENT.reset(token)


def carried_by(headers: MessageHeaders | None) -> dict[str, str]:
    """Return those headers of a message from which its context is built."""
    pairs = headers.items() if isinstance(headers, Mapping) else headers or ()
    found = {_text(name).lower(): _text(value) for name, value in pairs}
    return {name: found[name] for name in TRAVELLING if found.get(name)}


def _context_of(identity: CallerIdentity, carried: Mapping[str, str]) -> CallContext:
    context = CallContext(identity, carried, 0.0, _random.getrandbits(192))
    if "traceparent" not in carried:
        context.is_sampled = _random.random() < governor_of().counts.sample_share
    return context


def _text(value: object) -> str:
    if isinstance(value, Mapping):
        # A message attribute of Amazon SQS or SNS.
        value = value.get("StringValue") or value.get("stringValue") or value.get("Value")
    if isinstance(value, bytes | bytearray):
        return value.decode("latin-1")
    return value if isinstance(value, str) else ""
