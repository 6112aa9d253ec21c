"""Where an entry forwards to: its callees, the draw among its sides, and affinity. Pure.

Envoy decides by a request's first route which filters it passes, and those include the limits of
the callee. So the first routing pass draws the side, and the script only follows.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from ssgovern.gateway.compiling.compiler import RuleCompiler
from ssgovern.gateway.compiling.model import CompiledService, Resource, digest, extension
from ssgovern.model import Instance
from ssgovern.sdk.calls.plans import DEFAULT_CALL
from ssgovern.sdk.rules.language.model import NO_RULES, EntryRule

NOWHERE = {"cluster": "ssg-closed"}
"""Envoy answers 503 for a cluster that does not exist. It would skip CORS for a fixed answer."""
_WEIGHT_SCALE = 10_000


def callee_of(branch: EntryRule) -> str:
    """Return the name of the compiled service that an entry without sides leads to, or ""."""
    is_timed = branch.address and branch.timeout_s
    return f"{branch.target} within {branch.timeout_s}" if is_timed else branch.target


def compile_server(
    compiler: RuleCompiler, branch: EntryRule, instances: Sequence[Instance]
) -> CompiledService:
    """Compile the server at an entry's URL. Entries with other time-outs share its cluster."""
    calls = (replace(DEFAULT_CALL, timeout_s=branch.timeout_s),) if branch.timeout_s else ()
    server = compiler.service(branch.target, replace(NO_RULES, calls=calls), instances)
    if not calls:
        return server
    return replace(server, host={**server.host, "name": f"url-{digest(callee_of(branch))}"})


def drawing(sides: Sequence[tuple[int, Resource]]) -> Resource:
    """Return the action that draws one `typed_per_filter_config` by weight, and leads nowhere."""
    clusters: list[Resource] = [
        {
            "name": NOWHERE["cluster"],
            "weight": weight * _WEIGHT_SCALE,
            "typed_per_filter_config": filters,
        }
        for weight, filters in sides
    ]
    # Envoy has one random number for a request, which a service's split takes modulo a power of
    # ten. Its remainder by a sum that ends with 1 is independent of that.
    clusters[0]["weight"] += 1
    return {"weighted_clusters": {"clusters": clusters}}


def affinity_settings(branch: EntryRule) -> Resource:
    """Return the settings of the filter that keeps a client at its instance."""
    # Not named after the entry, so that all entries of a service lead a client to one instance.
    cookie = {"name": f"ssg-{_name_of(branch)}", "path": "/"}
    state = extension("http.stateful_session.cookie.v3.CookieBasedSessionState", cookie=cookie)
    return extension(
        "filters.http.stateful_session.v3.StatefulSessionPerRoute",
        stateful_session={
            "session_state": {"name": "envoy.http.stateful_session.cookie", "typed_config": state}
        },
    )


def noting_side(entry: EntryRule, branch: EntryRule) -> EntryRule:
    """Return the branch whose responses tell a client the side that it has drawn."""
    edits = branch.response_headers
    cookie = ("set-cookie", f"{_side_cookie(entry, branch)}; Path=/; HttpOnly")
    return replace(branch, response_headers=replace(edits, add=(*edits.add, cookie)))


def has_drawn(entry: EntryRule, branch: EntryRule) -> Resource:
    """Return the test of a route for the clients that have drawn a side before."""
    expression = f"(.*[; ])?{_side_cookie(entry, branch)}(;.*)?"
    return {"name": "cookie", "string_match": {"safe_regex": {"regex": expression}}}


def _side_cookie(entry: EntryRule, branch: EntryRule) -> str:
    # The cookie of the instance cannot tell the side: other entries of its service set it too.
    return f"ssg-side-{digest(sorted(map(_name_of, entry.branches)))}={_name_of(branch)}"


def _name_of(branch: EntryRule) -> str:
    return digest(branch.target, branch.address.base if branch.address else "")
