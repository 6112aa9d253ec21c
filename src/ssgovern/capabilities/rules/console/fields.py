"""The fields of each kind of rule's form, in the order and the groups in which they are shown."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal, NamedTuple

from ssgovern.sdk.rules.language.alarm_conditions import STATS
from ssgovern.sdk.rules.language.fields import declared_fields, field_at
from ssgovern.sdk.rules.language.values import DataPath

FieldType = Literal[
    "text", "list", "pairs", "weights", "json", "retries", "split", "flag", "section", "choice"
]


class RuleField(NamedTuple):
    """One field of a rule's form. Its label, help and choices are those of its declaration."""

    name: str
    path: DataPath
    type: FieldType = "text"
    """A section is a mapping that may be empty. The form shows only whether it is there.

    Weights are one name, or `name=weight` for each of several. Retries are one less than the
    attempts that the rule holds. The three fields of the type `split` make `to` or `split`.
    """
    example: str = ""
    """The placeholder text of the input. For a flag or a choice, it is the default value instead.
    """
    choices: tuple[str, ...] = ()
    """The values of a choice. For other types, values that the form suggests."""
    existing: Literal["", "services", "versions", "routes", "receivers", "hosts"] = ""
    """The things in the cluster that the form suggests."""
    group: str = ""
    """The group that opens on demand; empty for the fields that come first."""
    required: bool = False
    only: str = ""
    """`FIELD:VALUE,VALUE`, if the field applies only with those values of another field."""


def _group(name: str, *fields: RuleField) -> tuple[RuleField, ...]:
    return tuple(field._replace(group=name) for field in fields)


_KEYS = ("header:x-user", "cookie:uid")
_RETRY_CAUSES = ("connect", "reset", "timeout", "5xx", "marked")
_OWN_METRIC = f"metric:{','.join(STATS)}"
STICKY = RuleField("sticky", ("sticky",), choices=_KEYS)
HOSTS = RuleField("hosts", ("hosts",), "list", "shop.example.com", existing="hosts")
"""A field of the document. The editor lends it to an entry while the form is read."""
_NAME = RuleField("name", ("name",))
_ON = RuleField("on", ("on",), "flag", "true")
_NOTE = RuleField("note", ("note",))
_ORDER = RuleField("order", ("order",), example="0")
_UNTIL = RuleField("until", ("until",), example="2027-01-15")
_ABOUT = _group("about", _NAME, _NOTE, _ORDER, _UNTIL, _ON)
_PATH = RuleField("path", ("match", "path"), "list", "/orders/{id}", existing="routes")
_METHOD = RuleField("method", ("match", "method"), "list", "GET, POST")
_HEADERS = RuleField("headers", ("match", "headers"), "pairs", "x-tenant=acme")
_CALLER = RuleField("caller", ("match", "caller"), "list", existing="services")
_RPC = RuleField("rpc", ("match", "rpc"), "list", "shop.Orders/Place")
_REQUESTS = _group("requests", _PATH, _METHOD, _HEADERS, _CALLER, _RPC)
_FALLBACK = RuleField("fallback", ("fallback",))
_STATUS = RuleField("status", ("answer", "status"), example="503")
_JSON = RuleField("json", ("answer", "json"), "json", '{"items": []}')

_LAYOUTS: Mapping[str, tuple[RuleField, ...]] = {
    "route": (
        RuleField("version", ("to",), "split", existing="versions"),
        RuleField("percent", ("split",), "split", "100"),
        RuleField("rest", ("split",), "split", existing="versions"),
        _HEADERS,
        *_group("requests", _PATH, _METHOD, _CALLER, _RPC),
        *_group(
            "routing",
            STICKY,
            RuleField("missing", ("otherwise",), "choice", "any"),
        ),
        *_ABOUT,
    ),
    "call": (
        RuleField("timeout", ("timeout",), example="1s"),
        RuleField("retries", ("retry", "attempts"), "retries"),
        RuleField("causes", ("retry", "on"), "list", "", _RETRY_CAUSES),
        *_REQUESTS,
        *_group(
            "retrying",
            RuleField("attempt", ("attempt-timeout",), example="300ms"),
            RuleField("repeatable", ("retry", "methods"), "list", "GET, POST"),
            RuleField("backoff", ("retry", "backoff"), example="25ms"),
            RuleField("budget", ("retry", "budget"), example="20%"),
        ),
        *_group(
            "balancing",
            RuleField("strategy", ("balance", "by"), "choice", "least-loaded"),
            RuleField("key", ("balance", "key"), choices=_KEYS, only="strategy:hash"),
            RuleField("warmup", ("balance", "warmup"), example="0s"),
        ),
        *_ABOUT,
    ),
    "limit": (
        RuleField("rate", ("rate",), example="100/s"),
        _PATH,
        RuleField("by", ("by",), "list", "", (*_KEYS, "header:ssg-consumer", "ip", "caller")),
        RuleField("at", ("at",), "choice", "callee"),
        RuleField("shared", ("shared",), "flag", "false"),
        *_group("requests", _METHOD, _HEADERS, _CALLER, _RPC),
        *_group(
            "bursts",
            RuleField("burst", ("burst",)),
            RuleField("concurrency", ("concurrency",)),
            RuleField("queue", ("wait",), example="0s"),
        ),
        *_ABOUT,
    ),
    "breaker": (
        RuleField("opens", ("level",), "choice", "instance"),
        RuleField("ratio", ("open-when", "ratio"), example="50%"),
        RuleField("pause", ("open-for",), example="5s"),
        RuleField("marked", ("failure", "marked"), "flag", "true"),
        *_REQUESTS,
        *_group(
            "failures",
            RuleField("slower", ("failure", "slower-than"), example="2s"),
            RuleField("least", ("open-when", "of-at-least"), example="20"),
            RuleField("over", ("open-when", "within"), example="10s"),
            RuleField("row", ("open-when", "in-a-row")),
            RuleField("longest", ("longest",), example="1m"),
        ),
        *_group("instead", _FALLBACK, _STATUS, _JSON),
        *_ABOUT,
    ),
    "switch": (
        _NAME._replace(required=True),
        _STATUS,
        _JSON,
        *_REQUESTS,
        *_group("automatic", _FALLBACK, RuleField("alarm", ("auto", "alarm"))),
        *_group("about", _NOTE, _UNTIL),
    ),
    "lane": (
        _NAME._replace(example="gray", required=True),
        RuleField("enter", ("enter", 0, "at"), "list", existing="services"),
        _HEADERS._replace(path=("enter", 0, "match", "headers")),
        RuleField("share", ("enter", 0, "share"), example="100%"),
        *_group(
            "members",
            RuleField("members", ("members",), "pairs", "version=v2"),
            RuleField("otherwise", ("otherwise",), "choice", "baseline"),
            STICKY._replace(path=("enter", 0, "sticky")),
        ),
        *_group("about", _NOTE, _UNTIL, _ON),
    ),
    "alarm": (
        _NAME._replace(required=True),
        RuleField("metric", ("when", "metric"), "choice", ""),
        RuleField("own", ("when", "name"), example="orders.placed", only=_OWN_METRIC),
        RuleField("stat", ("when", "stat"), example="per-call, max, p99", only=_OWN_METRIC),
        RuleField("attribute", ("when", "where"), example="payment=card", only=_OWN_METRIC),
        RuleField("above", ("when", "above"), example="5%"),
        RuleField("below", ("when", "below")),
        RuleField("for", ("for",), example="1m"),
        RuleField("tell", ("tell",), "list", existing="receivers"),
        *_group(
            "condition",
            RuleField("subject", ("when", "on"), "choice", "service"),
            RuleField("only", ("when", "only"), "list", "/checkout"),
            RuleField("lane", ("when", "lane")),
            RuleField("least", ("when", "of-at-least"), example="1"),
            RuleField("over", ("when", "over"), example="1m"),
        ),
        *_group(
            "messages",
            RuleField("level", ("level",), "choice", "warning"),
            RuleField("remind", ("remind",), example="1h"),
            RuleField("hint", ("hint",)),
        ),
        *_group("about", _NOTE, _UNTIL, _ON),
    ),
    "entry": (
        RuleField("forward", ("forward",), "weights", existing="services"),
        _PATH._replace(example="/orders/*", existing=""),
        RuleField("strip", ("strip",), example="/api"),
        HOSTS,
        RuleField("size", ("max-body",), example="10MB"),
        RuleField("keys", ("auth", "keys"), "section", "false"),
        *_group("requests", _METHOD, _HEADERS),
        *_group(
            "access",
            RuleField("allow", ("allow",), "list", "10.0.0.0/8"),
            RuleField("issuer", ("auth", "jwt", "issuer"), example="https://id.example.com"),
            RuleField("audience", ("auth", "jwt", "audience"), "list"),
            RuleField("origins", ("cors", "origins"), "list", "https://app.example.com"),
            RuleField("https", ("https-only",), "flag", "false"),
        ),
        *_group(
            "forwarding",
            RuleField("wait", ("timeout",), example="30s"),
            RuleField("back", ("rewrite-back",), "flag", "false"),
            RuleField("affinity", ("sticky",), "flag", "false"),
            RuleField("compress", ("compress",), "flag", "false"),
        ),
        *_ABOUT,
    ),
}


def _form_of(kind: str) -> tuple[RuleField, ...]:
    """Complete a layout. A declared field with a single value is shown even if it has no place."""
    form = [
        rule_field._replace(choices=field_at(kind, rule_field.path).reader.words)
        if rule_field.type == "choice"
        else rule_field
        for rule_field in _LAYOUTS[kind]
    ]
    for name, field in declared_fields().items():
        its_kind, *path = name.split(".")
        if (
            its_kind != kind
            or any(rule_field.path == tuple(path) for rule_field in form)
            or field.fields
        ):
            continue
        outer = field_at(kind, (path[0],))
        # A mirror needs its labels, which have no place in a line of text.
        if not (field.reader.is_many or outer.reader.is_many or "to" in outer.fields):
            form.append(
                RuleField("-".join(path), tuple(path), choices=field.reader.words, group="more")
            )
    return tuple(form)


FORMS = {kind: _form_of(kind) for kind in _LAYOUTS}
