"""The grammar of a gateway's rules: entries and consumers.

`parsing.py` passes in the readers that all kinds share.
"""

from __future__ import annotations

import json
import re
from contextlib import suppress
from dataclasses import replace
from typing import Any
from urllib.parse import quote

from ssgovern.bilingual import Text
from ssgovern.input_problems import InputProblem
from ssgovern.sdk.rules.language import model
from ssgovern.sdk.rules.language.matching import WILDCARD, parse_address
from ssgovern.sdk.rules.language.values import (
    Field,
    Fields,
    Read,
    Reader,
    RuleSyntaxError,
    by_name,
    duration,
    expected,
    flag,
    pause,
    read_fields,
    record,
    several,
    shaped,
    size,
    text,
    whole,
)

NO_TARGET = "an entry needs exactly one of 'forward', 'answer' and 'redirect'"
FIRST = -1_000_001
"""An `order` that comes before that of every valid rule."""
_SIDES_MAX = 16
_OWN_HEADERS = ("ssg-", "x-envoy-", "service-lane")
_FRAMING = ("content-length", "transfer-encoding", "connection", "upgrade", "te")
_LABEL = "[a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9_])?"
_SEGMENTS = r"(/[A-Za-z0-9._~!$&'()+,=:@%-]+)+"
_TEMPLATE = r"/([A-Za-z0-9._~!$&'()+,=:@%/*-]|\{\w+(:path)?\})*"
_QUERY = r"(\?([A-Za-z0-9._~!$&'()+,=:@%/*-]|\{\w+(:path)?\})+)?"
_FRAGMENT = r"(#[A-Za-z0-9._~!$&'()+,=:@%/?-]+)?"
_ORIGIN = r"[a-z][a-z0-9+.-]*://(\*\.)?([a-z0-9._-]+|\[[0-9a-f:]+\])(:[0-9]{1,5})?"
_SECRET_PARTS = {"k", "d", "p", "q", "dp", "dq", "qi"}

consumer_name = shaped("[A-Za-z0-9][A-Za-z0-9_.@-]{0,63}", InputProblem.A_NAME("_.@-"))
hosts = several(
    shaped(
        rf"(\*\.)?{_LABEL}(\.{_LABEL})*",
        InputProblem.A_HOST("shop.example.com", "*.example.com"),
        lambda host: host.lower().removesuffix("."),
    )
)
_header = shaped(r"[!#$%&'+.^_`|~0-9a-z-]+", "the name of a header", str.lower)
_key_set_url = shaped(
    r"https://[!-~]+|http://[!-~]+|file:[A-Za-z0-9][\w.-]*\.jwks",
    "a URL, file:NAME.jwks, or a key set such as {keys: [...]}",
)


def _free_header(value: object) -> str:
    name = _header(value)
    if name.startswith(_OWN_HEADERS) or name in _FRAMING:
        raise RuleSyntaxError(f"the gateway alone decides on {name}: remove it")
    return name


def _place(*sources: str) -> Read[str]:
    def read(value: object) -> str:
        source, _, name = (part.strip() for part in text(value).partition(":"))
        if source.lower() not in sources or not re.fullmatch("[A-Za-z0-9_.-]+", name):
            raise expected(" or ".join(f"{prefix}:NAME" for prefix in sources), value)
        source = source.lower()
        return f"{source}:{_free_header(name) if source == 'header' else name}"

    return read


def _key_set(value: object) -> str:
    if not isinstance(value, dict):
        return _key_set_url(value)
    keys = value.get("keys")
    if not (isinstance(keys, list) and keys and all(isinstance(key, dict) for key in keys)):
        raise RuleSyntaxError("a key set has a list 'keys' of JSON Web Keys")
    if any(_SECRET_PARTS & key.keys() for key in keys):
        raise RuleSyntaxError(
            "rules are no place for a secret key: put the key set into the gateway's "
            "--certificates folder, and write file:NAME.jwks"
        )
    return json.dumps(value, sort_keys=True)


def _jwt(**given: Any) -> model.JwtCheck:
    check = model.JwtCheck(**given)
    if not (check.jwks or re.fullmatch("https?://[!-~]+", check.issuer)):
        raise RuleSyntaxError("write 'jwks', or an 'issuer' that is the URL of an OpenID provider")
    return check


_claim = shaped(r"[^\x00-\x20]+", "the name of a claim")
_JWT: Fields = {
    "issuer": Field(
        "issuer",
        text,
        Text("Token issuer", "令牌签发方"),
        Text(
            "Instead of an API key, require a JSON Web Token from this OpenID provider.",
            "要求此 OpenID 提供方签发的 JWT，与 API 密钥二选一。",
        ),
    ),
    "audience": Field(
        "audiences",
        several(text),
        Text("Token audience", "令牌受众"),
        Text(
            "Without it, tokens for any application pass.", "不填时，签发给任何应用的令牌都能通过。"
        ),
    ),
    "jwks": Field("jwks", _key_set),
    "from": Field("places", several(_place("header", "query", "cookie"))),
    "consumer": Field("consumer", _claim),
    "claims": Field("claims", by_name(_free_header, _claim)),
}
_KEYS: Fields = {
    "consumers": Field("consumers", several(consumer_name)),
    "from": Field("places", several(_place("header", "query"))),
}


def _edits(*forbidden: str) -> Read[model.HeaderEdits]:
    def removable(value: object) -> str:
        if (name := _free_header(value)) in forbidden:
            raise RuleSyntaxError(f"a request needs its {name}")
        return name

    def repeatable(value: object) -> str:
        if (name := _free_header(value)) == "host":
            raise RuleSyntaxError("there is only one host: use 'set'")
        return name

    fields: Fields = {
        "set": Field("set", by_name(_free_header, shaped("[ -~]+", "printable ASCII"))),
        "remove": Field("remove", several(removable)),
        "add": Field("add", by_name(repeatable, shaped("[ -~]+", "printable ASCII"))),
    }
    return record(model.HeaderEdits, fields)


def _cors(**given: Any) -> model.CorsPolicy:
    policy = model.CorsPolicy(**given)
    if policy.credentials and "*" in policy.origins:
        raise RuleSyntaxError(
            "with 'credentials', any site could act as your users: list the origins", "origins"
        )
    return policy


_header_or_any = shaped(r"\*|[!#$%&'+.^_`|~0-9a-z-]+", "the name of a header, or *", str.lower)
_origin = shaped(rf"\*|{_ORIGIN}", "an origin such as https://app.example.com, or *", str.lower)
_CORS: Fields = {
    "origins": Field(
        "origins",
        several(_origin),
        Text("CORS origins", "CORS 来源"),
        Text("The sites whose pages may call this route.", "允许哪些站点的页面调用此路由。"),
    ),
    "methods": Field(
        "methods", several(shaped(r"\*|[A-Z][A-Z-]*", InputProblem.A_METHOD(), str.upper))
    ),
    "headers": Field("headers", several(_header_or_any)),
    "expose": Field("expose", several(_header_or_any)),
    "credentials": Field("credentials", flag),
    "max-age": Field("max_age_s", pause),
}


def _redirect_status(value: object) -> int:
    if (status := whole(200, 599)(value)) not in (301, 302, 303, 307, 308):
        raise expected("301, 302, 303, 307 or 308", value)
    return status


def _encoded(text: str) -> str:
    return re.sub(r"[^\x00-\x7f]+", lambda match: quote(match[0], errors="replace"), text)


def _redirection(to: str = "", **given: Any) -> model.Redirection:
    if not (to or given.keys() & {"scheme", "port"}):
        raise RuleSyntaxError("a redirect needs 'to', 'scheme' or 'port'")
    if "://" in to.partition("?")[0] and given.keys() & {"scheme", "port"}:
        raise RuleSyntaxError("'to' is a URL: write the scheme and the port there")
    rest, _, fragment = to.partition("#")
    path, _, query = rest.partition("?")
    return model.Redirection(to=path, query=query, fragment=fragment, **given)


_REDIRECT: Fields = {
    "to": Field(
        "to",
        shaped(
            rf"(https?://[A-Za-z0-9._-]+(:[0-9]+)?|(?=/(?!/)))({_TEMPLATE})?{_QUERY}{_FRAGMENT}",
            "a path or a URL, such as https://example.com/new/*",
            _encoded,
        ),
    ),
    "status": Field("status", _redirect_status),
    "keep-query": Field("keeps_query", flag),
    "scheme": Field("scheme", shaped("https?", "http or https", str.lower)),
    "port": Field("port", whole(1, 65535)),
}


def _address(value: object) -> model.ForwardAddress:
    host = rf"{_LABEL}(\.{_LABEL})*|\[[0-9a-f:]+\]"
    url = rf"(?ai:(?P<scheme>https?)://(?P<host>{host}))(:(?P<port>[0-9]{{1,5}}))?"
    # The error does not quote the value, which may hold a password or a key.
    fault = RuleSyntaxError("expected a URL such as https://example.com/v1, with no user or query")
    if (found := re.fullmatch(rf"{url}(?P<base>{_SEGMENTS})?/?", text(value))) is None:
        raise fault
    is_secure, name = found["scheme"].lower() == "https", found["host"].lower().strip("[]")
    port, base = int(found["port"] or (443 if is_secure else 80)), found["base"] or ""
    is_numeric = found["host"][0] == "[" or name.replace(".", "").isdigit()
    if not 0 < port < 65536 or len(name) > 253 or (is_numeric and not parse_address(name)):
        raise fault
    if {".", ".."} & {*base.split("/")}:
        raise RuleSyntaxError("a path has no segment '.' or '..'")
    return model.ForwardAddress(is_secure=is_secure, host=name, port=port, base=base)


def _short(read: Read[Any], field: str) -> Read[Any]:
    """Return a reader that accepts, in place of a mapping, the value of its main field."""
    return lambda value: read(value if isinstance(value, dict) else {field: value})


def _sides(read_target: Read[str | model.ForwardAddress]) -> Read[tuple[model.ForwardSide, ...]]:
    def side(to: str | model.ForwardAddress, weight: int) -> model.ForwardSide:
        if isinstance(to, str):
            return model.ForwardSide(forward=to, weight=weight)
        return model.ForwardSide(address=to, weight=weight)

    def read(value: object) -> tuple[model.ForwardSide, ...]:
        fields: Fields = {
            "to": Field("to", read_target),
            "weight": Field("weight", whole(0, 10_000)),
        }
        sides = several(record(side, fields, "to", "weight"))(value)
        if len(sides) > _SIDES_MAX:
            raise RuleSyntaxError(f"at most {_SIDES_MAX} services or URLs are allowed")
        if len({(forward_side.forward, forward_side.address) for forward_side in sides}) < len(
            sides
        ):
            raise RuleSyntaxError("a service or URL is listed twice")
        if not any(forward_side.weight for forward_side in sides):
            raise RuleSyntaxError("all weights are 0")
        return sides

    return read


def _body_size(value: object) -> int:
    # In nginx, 0 means no limit.
    if not (found := size(value)):
        raise RuleSyntaxError("expected a size above zero; for no limit, remove the field")
    return found


def _check_forwarding(rule: model.EntryRule) -> None:
    """Reject the fields that have no effect where an entry leads."""
    only_forwarded = {
        "strip": rule.strip,
        "rewrite": rule.rewrite,
        "sticky": rule.sticky,
        "max-body": rule.body_bytes_max,
        "timeout": rule.timeout_s,
    }
    is_forwarded = bool(rule.target or rule.sides)
    for name, value in only_forwarded.items():
        if value and not is_forwarded:
            raise RuleSyntaxError("only an entry with 'forward' can have it", name, is_name=True)
    if rule.rewrites_back and not (is_forwarded and model.swapped_prefixes(rule)):
        raise RuleSyntaxError(
            "it needs 'forward', and can undo a 'rewrite' only of the form /a/* to /b/*",
            "rewrite-back",
        )
    if rule.timeout_s and not any(entry.address for entry in rule.branches):
        raise RuleSyntaxError(
            "it is only for a URL: a service's time-out is in its 'call' rule",
            "timeout",
            is_name=True,
        )


def _entry(**given: Any) -> model.EntryRule:
    if len(given.keys() & {"forward", "answer", "redirect"}) != 1:
        raise RuleSyntaxError(NO_TARGET)
    fields = dict(given)
    if not isinstance(to := given.get("forward", ""), str):
        fields["sides" if isinstance(to, tuple) else "address"] = fields.pop("forward")
    fields["rewrite"], _, fields["rewrite_query"] = given.get("rewrite", "").partition("?")
    rule = model.EntryRule(**fields.pop("headers", {}), **fields)
    if rule.strip and rule.rewrite:
        raise RuleSyntaxError(InputProblem.EXCLUSIVE(a="strip", b="rewrite"))
    _check_forwarding(rule)
    for match in model.matches_of(rule):
        if match.caller or match.caller_labels or match.lane:
            raise RuleSyntaxError("a request from outside has no caller and no lane", "match")
        if match.ip:
            raise RuleSyntaxError("for addresses, an entry has 'allow' and 'deny'", "match")
        negated = [
            p for _, patterns in (*match.query, *match.cookies) for p in patterns if p[:1] == "!"
        ]
        inner = model.matches_of(model.Rule(match=match.not_ or model.ALWAYS))
        if negated or any(alternative.query or alternative.cookies for alternative in inner):
            raise RuleSyntaxError(
                "an entry cannot negate 'query' or 'cookies': let an earlier entry match them",
                "match",
            )
        if own := [name for name, _ in match.headers if name.startswith(_OWN_HEADERS)]:
            raise RuleSyntaxError(f"the gateway removes {own[0]} from outside requests", "match")
    if rule.odd_paths and not model.path_prefixes(rule.match):
        raise RuleSyntaxError(
            "it needs a 'match.path' such as /files/*, without '!', 'any', 'not' and 'rpc'",
            "odd-paths",
        )
    _check_template(rule.rewrite, rule.rewrite_query, rule.match, "rewrite")
    if rule.redirect:
        _check_template(rule.redirect.to, rule.redirect.query, rule.match, "redirect")
    return rule


def _check_template(template: str, query: str, match: model.Match, field: str) -> None:
    if {".", ".."} & {*template.split("/")}:
        raise RuleSyntaxError("a path has no segment '.' or '..'", field)
    if any(WILDCARD.search(part.partition("=")[0]) for part in query.split("&")):
        raise RuleSyntaxError("a wildcard may stand in a parameter's value, not its name", field)
    if not (used := WILDCARD.findall(template + query)):
        return
    source = model.captured_path(match)
    known = WILDCARD.findall(source)
    if missing := [name for name in used if known.count(name) != 1]:
        raise RuleSyntaxError(
            f"{missing[0]} must stand once in 'match.path', which must then be one pattern such "
            'as "/users/{id}/*"',
            field,
        )


def entry_reader(
    common: Fields, answer: Read[model.CannedAnswer], service: Read[str], network: Read[str]
) -> Read[model.EntryRule]:
    """Return the reader of an entry."""

    def one_service(value: object) -> str:
        if (name := service(value)) == model.EVERY_SERVICE or "://" in name:
            raise expected("the name of a registered service", value)
        return name

    def target(value: object) -> str | model.ForwardAddress:
        return _address(value) if "://" in str(value) else one_service(value)

    ask: Fields = {
        "service": Field("service", one_service),
        "path": Field("path", shaped("/[!-~]*", "a path, such as /check")),
        "copy": Field("copy", several(_free_header)),
        "timeout": Field("timeout_s", duration),
    }
    ways: Fields = {
        "keys": Field(
            "keys",
            _short(record(model.KeyCheck, _KEYS), "consumers"),
            Text("API key required", "需要 API 密钥"),
            Text(
                "Clients send their key in the header x-api-key. Without one, they get status 401.",
                "客户端在请求头 x-api-key 中发送密钥，否则得到状态码 401。",
            ),
        ),
        "jwt": Field("jwt", record(_jwt, _JWT)),
        "ask": Field("ask", _short(record(model.AskCheck, ask, "service"), "service")),
    }

    def auth(value: object) -> model.Authentication:
        if value == "keys":
            return model.Authentication(keys=model.KeyCheck())
        if not (isinstance(value, dict) and value):
            raise expected("the word keys, or a mapping with 'keys', 'jwt' or 'ask'", value)
        found = model.Authentication(**read_fields(value, ways))
        if found.keys and found.jwt:
            raise RuleSyntaxError(InputProblem.KEYS_AND_JWT())
        return found

    headers: Fields = {
        "request": Field("request_headers", _edits("host")),
        "response": Field("response_headers", _edits()),
    }
    strip = shaped(
        _SEGMENTS, InputProblem.A_PREFIX("/api"), lambda p: _encoded(p).removesuffix("/")
    )
    rewrite = shaped(_TEMPLATE + _QUERY, 'a path such as "/v2/{id}/*" or "/find?id={id}"', _encoded)
    fields: Fields = {
        **common,
        "forward": Field(
            "forward",
            lambda to: (_sides(target) if isinstance(to, list) else target)(to),
            Text("Service", "目标服务"),
            Text(
                "A registered service or a URL. To divide the requests, give weights: a=90, b=10.",
                "已注册的服务或 URL。要分流，请写权重：a=90, b=10。",
            ),
        ),
        "answer": Field("answer", answer),
        "redirect": Field("redirect", _short(record(_redirection, _REDIRECT), "to")),
        "strip": Field(
            "strip",
            strip,
            Text("Prefix to remove", "去除的前缀"),
            Text(
                "With /api, the service receives /api/orders as /orders. Empty: the path stays.",
                "填 /api 时，/api/orders 到达服务时变为 /orders。留空则路径不变。",
            ),
        ),
        "rewrite": Field("rewrite", rewrite),
        "rewrite-back": Field(
            "rewrites_back",
            flag,
            Text("Prefix in responses", "在响应中加回前缀"),
            Text(
                "Adds the removed prefix to redirects and cookies.",
                "给重定向和 Cookie 加回去除的前缀。",
            ),
        ),
        "auth": Field("auth", Reader(auth, ways)),
        "allow": Field(
            "allow",
            several(network),
            Text("Allowed addresses", "IP 白名单"),
            Text("Empty: all addresses.", "留空表示全部地址。"),
        ),
        "deny": Field("deny", several(network)),
        "https-only": Field("https_only", flag, Text("HTTPS only", "仅限 HTTPS")),
        "headers": Field("headers", lambda value: read_fields(value, headers)),
        "cors": Field("cors", record(_cors, _CORS, "origins")),
        "compress": Field("compress", flag, Text("Compression of responses", "压缩响应")),
        "odd-paths": Field("odd_paths", flag),
        "sticky": Field(
            "sticky",
            flag,
            Text("Session affinity", "会话保持"),
            Text(
                "A cookie keeps each client at one instance.",
                "用 Cookie 让每个客户端固定在一个实例。",
            ),
        ),
        "max-body": Field(
            "body_bytes_max",
            _body_size,
            Text("Largest request body", "请求体上限"),
            Text("Empty: no limit.", "留空表示不限。"),
        ),
        "timeout": Field(
            "timeout_s",
            duration,
            Text("Time-out", "超时时间"),
            Text(
                "Only for a URL. A service's time-out is one of its own rules.",
                "仅用于 URL。服务的超时在该服务的规则中设置。",
            ),
        ),
    }
    return record(_entry, fields)


def consumer_reader(common: Fields) -> Read[model.ConsumerRule]:
    """Return the reader of a consumer."""

    def digest(value: object) -> str:
        # The error does not quote the value, which may be a key in clear.
        if not (isinstance(value, str) and re.fullmatch("sha256:[0-9a-f]{64}", value)):
            raise RuleSyntaxError("expected a key's digest: sha256: and 64 hexadecimal digits")
        return value

    fields: Fields = {
        **common,
        "name": Field("name", consumer_name),
        "keys": Field("keys", several(digest, may_be_empty=True)),
    }
    return record(model.ConsumerRule, fields, "name", "keys")


def closed_entry(data: object, reason: str, common: Fields) -> model.EntryRule:
    """Return a stand-in that rejects the requests of an entry that cannot be read.

    Skipping the entry would pass its requests to a later one, which may be open. A field that
    cannot be read keeps its widest meaning.
    """
    rule = model.EntryRule(fault=reason)
    for name, value in data.items() if isinstance(data, dict) else ():
        with suppress(RuleSyntaxError):
            rule = replace(rule, **read_fields({name: value}, common))
    if any(m.caller or m.caller_labels or m.lane or m.ip for m in model.matches_of(rule)):
        rule = replace(rule, match=model.ALWAYS)
    return rule
