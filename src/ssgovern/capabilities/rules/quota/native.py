"""The native operations of shared limits. They change no log, so they are not audited.

To get a share of a limit that the called service enforces, a client needs the right to register
that service. For a limit that callers enforce, it needs only the right to read the service, which
every caller has.
"""

from __future__ import annotations

from functools import partial
from typing import Any

from ssgovern.capabilities.rules.quota.service import LimitSide, QuotaService
from ssgovern.server.api.native.capabilities import NativeOperation, NativeRequest
from ssgovern.wire.pb import quota_pb2

_RIGHTS: dict[LimitSide, str] = {"callee": "register", "caller": "read"}


def _holder_of(call: NativeRequest[quota_pb2.SharesRequest]) -> bytes:
    """Only a node may name a holder, or a client could take another one's share."""
    return call.request.holder if call.is_node else b""


def _share(side: LimitSide, call: NativeRequest[quota_pb2.SharesRequest]) -> None:
    service: QuotaService = call.service
    holder = _holder_of(call)
    response = service.share(side, holder or call.session_id, call.request, call.now_ms / 1000.0)
    response.is_by_holder = bool(holder)
    call.reply(response)


def _take(side: LimitSide, call: NativeRequest[quota_pb2.TakeRequest]) -> None:
    # The client's call waits for this answer, and gives up sooner than a parked socket is read.
    call.keep_unparked()
    service: QuotaService = call.service
    call.reply(service.take(side, call.request, call.now_ms / 1000.0))


OPERATIONS: dict[str, NativeOperation[Any]] = {
    f"{verb}-at-{side}": NativeOperation(
        request, partial(answer, side), right, lambda request: request.service
    )
    for side, right in _RIGHTS.items()
    for verb, request, answer in (
        ("share", quota_pb2.SharesRequest, _share),
        ("take", quota_pb2.TakeRequest, _take),
    )
}
