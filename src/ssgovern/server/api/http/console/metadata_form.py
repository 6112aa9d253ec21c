"""The form that edits an instance's metadata, as one JSON object.

Invariant: only the keys that the user changed become overrides, so the program keeps the others.
"""

from __future__ import annotations

import json
from functools import partial

from starlette.responses import Response

from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.client.registrations.registrar import LeaseRegistrar
from ssgovern.server.api.http.console.calls import ConsoleCall, key_of
from ssgovern.server.api.http.console.rendering import Renderer
from ssgovern.server.api.http.console.site import Site, html
from ssgovern.server.api.http.endpoints.reads import no_such_instance
from ssgovern.wire.pb import native_pb2


def add(site: Site) -> None:
    """Add the form. It posts to the instance's action `metadata`."""
    path = "/services/{namespace}/{group}/{service}/{instance}/metadata"
    site.on("GET", path, partial(_form, site))


async def _form(site: Site, call: ConsoleCall) -> Response:
    key, id_ = key_of(call), call.names["instance"]
    site.actor(call).check("read", key)
    found = await LeaseRegistrar(site.backend.cluster_client).find(key, id_)
    if found is None:
        raise no_such_instance(key, id_)
    text = json.dumps(dict(found.metadata), ensure_ascii=False, indent=2, sort_keys=True)
    return html(call.renderer.page("metadata", key=key, id=id_, text=text))


def change_between(renderer: Renderer, shown: str, edited: str) -> native_pb2.InstanceChange:
    """Return the user's edits of the text that the form showed. Raises InvalidArgumentError."""
    before, after = _pairs(renderer, shown), _pairs(renderer, edited)
    if before == after:
        raise InvalidArgumentError(renderer.say("metadata_same"), field="metadata")
    return native_pb2.InstanceChange(
        metadata_set={name: value for name, value in after.items() if before.get(name) != value},
        metadata_remove=sorted(before.keys() - after.keys()),
    )


def _pairs(renderer: Renderer, text: str) -> dict[str, str]:
    try:
        # Numbers keep their spelling, so that the version 1.10 does not become 1.1.
        found = json.loads(text.strip() or "{}", parse_int=str, parse_float=str, parse_constant=str)
        json.dumps(found, ensure_ascii=False).encode()
    except ValueError, RecursionError:
        found = None
    if not isinstance(found, dict) or not all(
        isinstance(value, str | bool) for value in found.values()
    ):
        raise InvalidArgumentError(renderer.say("metadata_malformed"), field="metadata")
    return {
        name: value if isinstance(value, str) else json.dumps(value)
        for name, value in found.items()
    }
