"""The HTTP operations for notes; they also appear in the OpenAPI document and reference page."""

from __future__ import annotations

import json

from google.protobuf.struct_pb2 import Struct

from ssgovern.api.http.answers import Answer
from ssgovern.api.http.bodies import Body
from ssgovern.api.http.context import ApiContext
from ssgovern.api.http.operation import FORWARDED, SERVICE, Operation
from ssgovern.api.http.request import ApiRequest
from ssgovern.errors import ErrorCode
from ssgovern.model import valid_key
from ssgovern.model.topics import topic_of
from ssgovern.wire.capability import request_to
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import model_pb2


class NoteBody(Body):
    """A note on a service."""

    text: str
    by: str
    at_ms: int


async def _read(context: ApiContext, call: ApiRequest) -> Answer:
    key = valid_key(call.path["namespace"], call.path["group"], call.path["service"])
    request = Struct()
    request.update(key._asdict())
    found = await context.backend.gateway.call(
        MessageType.CAPABILITY,
        request_to("notes", "read", request),
        model_pb2.Document,
        repeatable=True,
        key=topic_of("notes", key),
    )
    return Answer(NoteBody(**json.loads(found.body)))


OPERATIONS = (
    Operation(
        "getNote",
        f"{SERVICE}/note",
        "The note on a service",
        NoteBody,
        _read,
        errors=(*FORWARDED, ErrorCode.NOT_FOUND),
        action="notes-read",
    ),
)
