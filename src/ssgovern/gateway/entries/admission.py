"""The settings by which an entry admits a request: those of `entry.lua`, and of Envoy's filters.

Pure. Raises `ClosedEntryError` for an entry that must answer 503, since it cannot be obeyed.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import replace
from functools import cache
from importlib.resources import files
from ipaddress import IPv6Network
from urllib.parse import unquote_plus

from ssgovern.gateway.compiling.browsers import COOKIES_AGAIN, PRIVATE_WITH_COOKIE
from ssgovern.gateway.compiling.conditions import header_option
from ssgovern.gateway.compiling.model import (
    ENABLED,
    CompiledService,
    Resource,
    digest,
    extension,
)
from ssgovern.gateway.entries.credentials import Credentials, key_set_of
from ssgovern.gateway.entries.forwarding import affinity_settings, callee_of
from ssgovern.model.hosts import MAPPED, network_in
from ssgovern.sdk.rules.language import model
from ssgovern.sdk.rules.language.entries import (
    captures_of,
    encoded_path,
    header_value_of,
    withheld_credentials,
)
from ssgovern.sdk.rules.language.matching import WILDCARD, spans_segments

SCRIPT, TOKENS, ADDRESSES = "ssg-entry", "ssg-jwt", "ssg-addresses"
HEADERS, CORS, ORIGIN, GZIP = "ssg-headers", "ssg-cors", "ssg-origin", "ssg-gzip"
BACK, AFFINITY, HOLD, LENGTH = "ssg-back", "ssg-affinity", "ssg-hold", "ssg-length"
PAUSE = "ssg-pause"
"""The names of the filters."""
_UNSHARED = re.compile(r"(^|,)\s*(private|no-cache|no-store)\s*(,|$)", re.IGNORECASE)


class ClosedEntryError(ValueError):
    """An entry cannot be obeyed."""


def domain_of(service: str) -> str:
    """Return the domain of a service's virtual host. No request can have such a host."""
    return f"/{digest(service)}"


def ranges_of(networks: Iterable[str]) -> list[Resource]:
    """Return networks in Envoy's form, which takes `::ffff:A.B.C.D` for an IPv6 address."""
    ranges = []
    for text in networks:
        network = network_in(text, strict=False)
        ranges.append(_range(str(network.network_address), network.prefixlen))
        if network.version == 4:
            bits = MAPPED.prefixlen + network.prefixlen
            ranges.append(_range(f"::ffff:{network.network_address}", bits))
        elif network.overlaps(MAPPED):
            # A network such as ::/0 holds no IPv4 client, however that client is spelled.
            others = IPv6Network(network).address_exclude(MAPPED)
            ranges[-1:] = [
                _range(str(other_network.network_address), other_network.prefixlen)
                for other_network in others
            ]
    return ranges


def _range(address: str, bits: int) -> Resource:
    return {"address_prefix": address, "prefix_len": bits}


@cache
def _source(*names: str) -> str:
    folder = files("ssgovern.gateway.entries")
    return "".join(folder.joinpath(name).read_text("utf-8") for name in names)


def back_script() -> Resource:
    """Return the script of `rewrite-back`."""
    return {"inline_string": _source("back.lua")}


def script_settings(consumers: Iterable[model.ConsumerRule]) -> Resource:
    """Return the settings of the script's filter."""
    # The grammar allows neither quotes nor spaces in digests and names.
    keys = " ".join(
        f"{k.removeprefix('sha256:')}={consumer.name}"
        for consumer in consumers
        for k in consumer.keys
    )
    source = {"inline_string": f'local KEYS = "{keys}"\n{_source("claims.lua", "entry.lua")}'}
    return extension("filters.http.lua.v3.Lua", default_source_code=source)


def token_settings(entries: Iterable[model.EntryRule], credentials: Credentials) -> Resource:
    """Return the settings of the filter that checks tokens."""
    providers = {}
    for check in dict.fromkeys(entry.auth.jwt for entry in entries if entry.auth.jwt):
        if key_set := key_set_of(check, credentials).text:
            providers[digest(check)] = _provider(check, key_set)
    return extension(
        "filters.http.jwt_authn.v3.JwtAuthentication",
        providers=providers,
        requirement_map={name: {"provider_name": name} for name in providers},
    )


def _provider(check: model.JwtCheck, key_set: str) -> Resource:
    places = [place.partition(":")[::2] for place in check.places]
    return {
        "issuer": check.issuer,
        "audiences": list(check.audiences),
        "local_jwks": {"inline_string": key_set},
        "forward": True,
        "jwt_cache_config": {"jwt_cache_size": 1_000},
        "from_headers": [
            {"name": name, "value_prefix": prefix}
            for source, name in places
            if source == "header"
            for prefix in (("Bearer ", "bearer ") if name == "authorization" else ("",))
        ],
        "from_params": [name for source, name in places if source == "query"],
        "from_cookies": [name for source, name in places if source == "cookie"],
        "forward_payload_header": "ssg-payload",
    }


def filter_settings(entry: model.EntryRule, credentials: Credentials) -> Resource:
    """Return the `typed_per_filter_config` of an entry's routes."""
    found: Resource = {}
    if check := entry.auth.jwt:
        if not (key_set := key_set_of(check, credentials)).text:
            raise ClosedEntryError(key_set.problem)
        per_route = "filters.http.jwt_authn.v3.PerRouteConfig"
        found[TOKENS] = extension(per_route, requirement_name=digest(check))
    if entry.allow or entry.deny:
        found[ADDRESSES] = _addresses(entry)
    if entry.cors:
        found[CORS] = cors_settings(entry.cors)
        found[ORIGIN] = ENABLED
    if entry.rewrites_back:
        found[BACK] = ENABLED
    if entry.sticky and entry.target:
        found[AFFINITY] = affinity_settings(entry)
    if entry.compress:
        found[GZIP] = ENABLED
    if changes := _response_changes(entry):
        found[HEADERS] = extension(
            "filters.http.header_mutation.v3.HeaderMutationPerRoute",
            mutations={"response_mutations": changes},
        )
    return found


def _response_changes(entry: model.EntryRule) -> list[Resource]:
    edits = entry.response_headers
    changes: list[Resource] = [{"remove": name} for name in edits.remove]
    if entry.cors and not entry.cors.credentials:
        # Envoy echoes the origin even for `*`, so a service's header would trust every site.
        changes.append({"remove": "access-control-allow-credentials"})
    changes += ({"append": _response_header(*header)} for header in edits.set)
    beside = {"append_action": "APPEND_IF_EXISTS_OR_ADD"}
    changes += ({"append": _response_header(*header) | beside} for header in edits.add)
    replaced = *edits.remove, *dict(edits.set)
    if "set-cookie" in replaced:
        changes += ({"append": header} for header in COOKIES_AGAIN)
    if "cache-control" in replaced:
        changes.append({"append": PRIVATE_WITH_COOKIE})
    if entry.cors:
        # Otherwise a cache gives one origin's answer to another.
        changes.append({"append": {"header": {"key": "vary", "value": "Origin"}}})
    return changes


def _response_header(name: str, value: str) -> Resource:
    """Return the setting of a header. One that lets caches keep a response is left off errors."""
    option = header_option(name, value)
    if not value or name not in ("cache-control", "expires") or _UNSHARED.search(value):
        return option
    # Escapes keep the user's text from being read as part of the expression.
    text = "".join(f"\\u{ord(character):04x}" for character in value)
    header = {"key": name, "value": f"%CEL(response.code < 400 ? '{text}' : '')%"}
    return option | {"header": header, "keep_empty_value": False}


def _addresses(entry: model.EntryRule) -> Resource:
    def within(networks: Iterable[str]) -> Resource:
        return {"or_ids": {"ids": [{"remote_ip": cidr} for cidr in ranges_of(networks)]}}

    tests = [within(entry.allow)] if entry.allow else []
    tests += [{"not_id": within(entry.deny)}] if entry.deny else []
    policy = {"permissions": [{"any": True}], "principals": [{"and_ids": {"ids": tests}}]}
    return extension(
        "filters.http.rbac.v3.RBACPerRoute", rbac={"rules": {"policies": {"entry": policy}}}
    )


def cors_settings(policy: model.CorsPolicy) -> Resource:
    """Return the settings of the filter that answers preflights."""

    def origin(text: str) -> Resource:
        if "*" not in text:
            return {"exact": text}
        expression = ".+" if text == "*" else "[a-z0-9.-]+".join(map(re.escape, text.split("*")))
        return {"safe_regex": {"regex": expression}}

    return extension(
        "filters.http.cors.v3.CorsPolicy",
        allow_origin_string_match=[origin(allowed) for allowed in policy.origins],
        allow_methods="*" if "*" in policy.methods else ",".join(policy.methods),
        allow_headers="*" if "*" in policy.headers else ",".join(policy.headers),
        expose_headers=",".join(policy.expose),
        allow_credentials=policy.credentials,
        max_age=str(int(policy.max_age_s)),
        forward_not_matching_preflights=False,
    )


def script_metadata(
    entry: model.EntryRule,
    callees: Mapping[str, CompiledService],
    *,
    is_behind_proxies: bool,
    doubts_client: bool,
) -> Resource:
    """Return what `entry.lua` reads of an entry without sides.

    With `doubts_client`, a peer may be a load balancer that the operator has not declared.
    """
    auth, edits = entry.auth, entry.request_headers
    if entry.address and callee_of(entry) not in callees:
        raise ClosedEntryError(f"{entry.address.host} has no address")
    for service in (entry.forward, auth.ask.service if auth.ask else ""):
        if service and service not in callees:
            raise ClosedEntryError(f"the instances and rules of {service} are not known yet")
    told: Resource = {"name": header_value_of(entry.id), "is_behind_proxies": is_behind_proxies}
    reserved = [*edits.remove, *dict(edits.set)]
    if auth.keys:
        told["keys"] = {"places": _places(auth.keys.places)}
        if auth.keys.consumers:
            told["keys"]["consumers"] = dict.fromkeys(auth.keys.consumers, True)
    if auth.ask:
        told["ask"] = {
            "cluster": callees[auth.ask.service].baseline,
            "path": auth.ask.path,
            "copy": [*auth.ask.copy, "ssg-consumer"],
            "timeout_ms": max(1, min(round(auth.ask.timeout_s * 1000), 600_000)),
        }
        reserved += auth.ask.copy
    if auth.jwt:
        told["claims"] = {"ssg-consumer": auth.jwt.consumer, **dict(auth.jwt.claims)}
        reserved += dict(auth.jwt.claims)
        if auth.jwt.audiences:
            told["audiences"] = dict.fromkeys(auth.jwt.audiences, True)
    if doubts_client and (entry.allow or entry.deny):
        told["needs_client"] = True
    if withheld := withheld_credentials(entry):
        told["withheld"] = _places(withheld)
    if reserved:
        told["reserved"] = {name.replace("_", "-"): name for name in reserved}
    if address := entry.address:
        told["base"] = address.base
        edits = replace(edits, set=(("host", address.authority), *edits.set))
    if edits != model.HeaderEdits():
        told["set"] = {":authority" if n == "host" else n: value for n, value in edits.set}
        told["remove"], told["add"] = list(edits.remove), dict(edits.add)
    if entry.rewrites_back and (prefixes := model.swapped_prefixes(entry)):
        outer, inner = map(encoded_path, prefixes)
        told["back"] = {"outer": outer, "inner": inner}
    if entry.body_bytes_max:
        told["body_bytes_max"] = entry.body_bytes_max
    told |= _action(entry)
    return {"id": digest(told), "entry": told}


def _places(places: Iterable[str]) -> list[Resource]:
    return [dict([place.partition(":")[::2]]) for place in places]


def _action(entry: model.EntryRule) -> Resource:
    if answer := entry.answer:
        body = {"body": answer.body.decode()} if answer.body else {}
        return {"answer": {":status": str(answer.status), **dict(answer.headers)}, **body}
    if redirect := entry.redirect:
        origin, path = re.findall("^(https?://[^/]*)?(.*)", redirect.to)[0]
        told = {
            "status": str(redirect.status),
            "origin": origin,
            "fragment": f"#{redirect.fragment}" * bool(redirect.fragment),
            "drops_query": not redirect.keeps_query,
        }
        changes = {"scheme": redirect.scheme, "port": str(redirect.port or "")}
        told |= {name: change for name, change in changes.items() if change}
        return told | (_template(entry, path or "/", redirect.query) if redirect.to else {})
    to = domain_of(callee_of(entry))
    if entry.rewrite:
        return {"to": to, **_template(entry, entry.rewrite, entry.rewrite_query)}
    return {"to": to, **({"strip": entry.strip} if entry.strip else {})}


def _as_pattern(text: str) -> str:
    """Return the Lua pattern of a path's text, whose escapes may be in either case."""

    def spelled(found: re.Match[str]) -> str:
        digits = "".join(f"[{character.lower()}{character.upper()}]" for character in found[0][1:])
        return f"%{found[0][0]}{digits}"

    return re.sub(r"%[0-9a-fA-F]{2}|\W", spelled, text)


def _template(entry: model.EntryRule, template: str, query: str) -> Resource:
    """Return a Lua pattern, and the new path and query as texts and numbers of its captures."""
    source = captures_of(entry)
    pattern = "".join(
        ("(.*)" if spans_segments(piece) else "([^/]+)") if at % 2 else _as_pattern(piece)
        for at, piece in enumerate(source)
    )

    def pieces(text: str) -> list[str | int]:
        split = enumerate(WILDCARD.split(text))
        return [source[1::2].index(piece) + 1 if at % 2 else piece for at, piece in split]

    told: Resource = {"pattern": f"^{pattern}$", "pieces": pieces(template)}
    if query:
        names = (unquote_plus(part.partition("=")[0]) for part in query.split("&"))
        told |= {"query": pieces(query), "parameters": dict.fromkeys(names, True)}
    return told
