"""Native operations: report a TTL check's result, and validate checks before registering."""

from __future__ import annotations

from functools import partial
from typing import Any

from ssgovern.capabilities.checks.service import CheckService
from ssgovern.errors import PermissionDeniedError
from ssgovern.server.api.native.capabilities import NativeOperation, NativeRequest
from ssgovern.server.service import validation
from ssgovern.wire.pb import model_pb2, native_pb2


def _report(call: NativeRequest[native_pb2.ReportCheckRequest]) -> None:
    service: CheckService = call.service
    key = validation.service_key(call.request.service)
    try:
        call.check("read", key)
    except PermissionDeniedError:
        may_read = False
    else:
        may_read = True

    def response(encoded: bytes) -> model_pb2.Instance:
        found = model_pb2.Instance.FromString(encoded)
        return found if may_read else model_pb2.Instance(id=found.id, revision=found.revision)

    encoded, change = service.report(key, call.request)
    if change is None:
        call.reply(response(encoded))
        return
    call.propose(
        partial(service.propose, change),
        lambda _, outcome: response(outcome.encoded),
        f"{key}/{call.request.instance_id}",
    )


def _admit(call: NativeRequest[native_pb2.Registration]) -> None:
    service: CheckService = call.service
    service.check_primary(validation.service_key(call.request.service))
    call.wait(
        lambda: service.admit(call.request.instance, call.address),
        then=lambda _: call.reply(native_pb2.RegisterResponse()),
    )


OPERATIONS: dict[str, NativeOperation[Any]] = {
    "report": NativeOperation(
        native_pb2.ReportCheckRequest, _report, "register", lambda request: request.service
    ),
    "admit": NativeOperation(
        native_pb2.Registration, _admit, "register", lambda request: request.service
    ),
}
