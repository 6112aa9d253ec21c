"""Describes audit log entries in the reader's language.

The operation `AREA.VERB` has the phrase `done_AREA_VERB`. For an entry from before
0.7, or of an installed package, the phrase follows from the request's name or path. An unknown
request is shown as recorded. This module does no I/O.
"""

from __future__ import annotations

from collections.abc import Iterator
from urllib.parse import unquote

from ssgovern.server.api.http.console.extensions import extensions
from ssgovern.server.api.http.console.namespace_labels import with_namespace_labels
from ssgovern.server.api.http.console.rendering import Renderer
from ssgovern.server.api.http.console.texts import TEXTS
from ssgovern.server.api.http.port.routing import Routes
from ssgovern.wire.audit_meaning import meaning_of
from ssgovern.wire.pb import native_pb2

_SERVICE = "/{namespace}/{group}/{service}"
_INSTANCES = "/api/v1/namespaces/{namespace}/services/{group}/{service}/instances"
_SWITCHES = {
    ("instance.update", "enabled", "yes"): ("instance", "enable"),
    ("instance.update", "enabled", "no"): ("instance", "disable"),
    ("access.set_user", "disabled", "false"): ("users", "enable"),
    ("access.set_user", "disabled", "true"): ("users", "disable"),
}
"""The phrases of changes to only one field, by operation, field and new value."""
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
    ("patch", f"{_INSTANCES}/{{id}}", "instance_update"),
    ("delete", f"{_INSTANCES}/{{id}}", "instance_deregister"),
    ("post", f"{_INSTANCES}/{{id}}/drain", "instance_drain"),
    ("post", "/api/v1/cluster/{action}", "cluster_{action}"),
    *(route for extension in extensions() for route in extension.audit_routes),
):
    _ROUTES.add(_method, _path, _word)


def describe(renderer: Renderer, entry: native_pb2.AuditEntry) -> str:
    """Describe an entry's request, without its outcome."""
    if entry.action in ("get", "head") and entry.operation == "http.request":
        return renderer.say("done_read", target=unquote(entry.target))
    for word, names in _readings(entry):
        if (key := f"done_{word}".replace("-", "_")) in TEXTS:
            return renderer.say(key, **{k: with_namespace_labels(v) for k, v in names.items()})
    if entry.way == "native":
        return renderer.say("done_ask", what=entry.action.replace("_", " "))
    return f"{entry.action} {entry.target}"


def _readings(entry: native_pb2.AuditEntry) -> Iterator[tuple[str, dict[str, str]]]:
    """Yield the words that may have a phrase for an entry, with the values of its placeholders."""
    action, target = entry.action, entry.target
    if entry.operation:
        operation, subject = meaning_of(entry)
        area, _, verb = operation.partition(".")
        if operation == "access.log_in" and subject and entry.outcome != "ok":
            yield "log_in_as", {"name": subject}
        if len(entry.changes) == 1 and (
            switched := _SWITCHES.get((operation, entry.changes[0].name, entry.changes[0].after))
        ):
            yield _phrase(*switched, subject)
        yield _phrase(area, verb, subject)
        if area == "access":
            yield verb, {"name": entry.subject}
    if entry.way != "native" and target.startswith("/"):
        if action in ("get", "head"):
            yield "read", {"target": unquote(target)}
        elif (found := _ROUTES.find(target)) is not None and action in found.by_method:
            names = {name: unquote(part) for name, part in found.names.items()}
            word = found.by_method[action].format(**names)
            if names.keys() >= {"namespace", "group", "service"}:
                names["service"] = f"{names['namespace']}/{names['group']}/{names['service']}"
            yield word, names
    elif action == "cluster_command":
        # The entry's detail begins with the name of the command.
        yield f"cluster_{entry.detail.partition(':')[0].partition(' ')[0]}", {}
    elif action in ("update", "deregister") and target:
        yield _phrase("instance", action, target)
    else:
        yield action.replace(" ", "_"), {"name": target}
        verb, _, area = action.rpartition("_")
        yield _phrase(area, verb, target)


def _phrase(area: str, verb: str, subject: str) -> tuple[str, dict[str, str]]:
    service, id_ = subject, "*"
    if area == "instance" and subject.count("/") > 2:
        service, _, id_ = subject.rpartition("/")
    return f"{area}_{verb}", {"name": subject, "service": service, "id": id_}
