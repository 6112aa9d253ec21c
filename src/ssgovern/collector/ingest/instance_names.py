"""Replaces the random ids that OpenTelemetry's Java agent gives its processes. Pure.

The agent starts before the application knows its address. So the Spring starter adds the
registered id to the span of each request, and from then on all of that process's telemetry counts
under it. An id that a user has chosen is kept.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

from opentelemetry.proto.trace.v1.trace_pb2 import Span

from ssgovern.collector.ingest.addresses import AddressBook
from ssgovern.collector.ingest.batch import Emitter, short

_KEY = "ssg.instance"
_ENCODED_KEY = _KEY.encode()
_is_random = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}").fullmatch


def under_registered_id(
    emitter: Emitter, book: AddressBook, spans: Iterable[bytes] = ()
) -> Emitter:
    """Return a process under its registered id, if these or earlier spans of it state one.

    Pass encoded spans only if their sender may write for the service.
    """
    if not _is_random(emitter.instance):
        return emitter
    key = emitter.namespace, emitter.service, emitter.instance
    stating = next((each for each in spans if _ENCODED_KEY in each), None)
    for pair in () if stating is None else Span.FromString(stating).attributes:
        if pair.key == _KEY:
            book.instance_ids.put(key, short(pair.value.string_value))
    return emitter._replace(instance=book.instance_ids.get(key) or emitter.instance)
