"""Native protocol operations for notes: their handlers and the rights they require."""

from __future__ import annotations

from typing import Any

from google.protobuf.struct_pb2 import Struct

from ssgovern.api.native.capabilities import NativeOperation, NativeRequest
from ssgovern.model import Outcome, ServiceKey, valid_key
from ssgovern.replication.primary import Proposal
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import model_pb2


def _service(request: Struct) -> ServiceKey:
    names = (str(dict(request).get(name, "")) for name in ("namespace", "group", "service"))
    return valid_key(*names)


def _about(request: Struct) -> model_pb2.ServiceKey:
    return key_to_wire(_service(request))


def _write(call: NativeRequest[Struct]) -> None:
    service = _service(call.request)
    target = "/".join(service)
    text = str(dict(call.request).get("text", ""))

    def answer(_proposal: Proposal, outcome: Outcome) -> model_pb2.Document:
        call.note(target)
        return model_pb2.Document.FromString(outcome.encoded)

    call.propose(
        lambda waiter: call.service.write(service, text, call.name, waiter), answer, target
    )


def _read(call: NativeRequest[Struct]) -> None:
    found = call.service.read(_service(call.request))
    call.reply(model_pb2.Document.FromString(found))


OPERATIONS: dict[str, NativeOperation[Any]] = {
    "write": NativeOperation(Struct, _write, "notes-write", _about),
    "read": NativeOperation(Struct, _read, "notes-read", _about),
}
