"""Describes audit log entries in the reader's language.

An entry records the name of a native request, or the method and path of an HTTP request. This
module turns each known request into a phrase, and shows an unknown one as recorded. It does no I/O.
"""

from __future__ import annotations

from urllib.parse import unquote

from ssgovern.server.api.http.console.extensions import extensions
from ssgovern.server.api.http.console.rendering import Renderer
from ssgovern.server.api.http.console.texts import TEXTS
from ssgovern.server.api.http.port.routing import Routes
from ssgovern.wire.pb import native_pb2

_SERVICE = "/{namespace}/{group}/{service}"
_INSTANCES = "/api/v1/namespaces/{namespace}/services/{group}/{service}/instances"
_ROUTES: Routes[str] = Routes()
for _method, _path, _word in (
    ("post", f"/do/services{_SERVICE}/{{action}}", "instances_{action}"),
    ("post", f"/do/services{_SERVICE}/{{id}}/{{action}}", "instance_{action}"),
    ("post", "/do/nodes/{node}/{action}", "node_{action}"),
    ("post", "/do/shards/{shard}/transfer/{node}", "shard_transfer"),
    ("post", "/do/access/{kind}/{action}", "{kind}_{action}"),
    ("post", "/do/access/{kind}/{name}/{action}", "{kind}_{action}"),
    ("post", "/do/me/password", "own_password"),
    ("post", "/logout", "log_out"),
    ("post", _INSTANCES, "instances_register"),
    ("put", f"{_INSTANCES}/{{id}}", "instance_register"),
    ("patch", f"{_INSTANCES}/{{id}}", "instance_change"),
    ("delete", f"{_INSTANCES}/{{id}}", "instance_remove"),
    ("post", f"{_INSTANCES}/{{id}}/drain", "instance_drain"),
    ("post", "/api/v1/cluster/{action}", "cluster_{action}"),
    *(route for each in extensions() for route in each.audit_routes),
):
    _ROUTES.add(_method, _path, _word)


def describe(renderer: Renderer, entry: native_pb2.AuditEntry) -> str:
    """Describe an entry's request, without its outcome."""
    word, names = _read(entry)
    key = f"done_{word}".replace("-", "_")
    if key in TEXTS:
        return renderer.say(key, **names)
    if entry.way == "native":
        return renderer.say("done_ask", what=entry.action.replace("_", " "))
    return f"{entry.action} {entry.target}"


def _read(entry: native_pb2.AuditEntry) -> tuple[str, dict[str, str]]:
    """Return the text key for an entry, and the values for its placeholders."""
    action, target = entry.action, entry.target
    if entry.way != "native" and target.startswith("/"):
        if action in ("get", "head"):
            return "read", {"target": unquote(target)}
        found = _ROUTES.find(target)
        if found is None or action not in found.by_method:
            return "", {}
        names = {name: unquote(part) for name, part in found.names.items()}
        word = found.by_method[action].format(**names)
        if names.keys() >= {"namespace", "group", "service"}:
            names["service"] = f"{names['namespace']}/{names['group']}/{names['service']}"
        return word, names
    if action == "cluster_command":
        # The entry's detail begins with the name of the command.
        return f"cluster_{entry.detail.partition(':')[0].partition(' ')[0]}", {}
    if action in ("update", "deregister") and target:
        service, _, id_ = target.rpartition("/")
        word = "instance_change" if action == "update" else "instance_remove"
        return word, {"service": service, "id": id_}
    return action.replace(" ", "_"), {"name": target}
