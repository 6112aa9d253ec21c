"""The handlers of the console's list, panel, tab and actions for rollouts."""

from __future__ import annotations

import re
from functools import partial

from markupsafe import Markup
from starlette.responses import Response

from ssgovern.bilingual import Text
from ssgovern.capabilities.rollouts import bodies, summary, wording
from ssgovern.capabilities.rollouts.console import charts, deployments
from ssgovern.capabilities.rollouts.http import operations_for
from ssgovern.capabilities.rollouts.ledger import RolloutLedger, item_of
from ssgovern.capabilities.rollouts.model import AWAITING_ROLLOUT, Rollout
from ssgovern.capabilities.rollouts.operations import awaits_approval_by, changed_item
from ssgovern.capabilities.rollouts.step_parser import read_steps
from ssgovern.capabilities.rollouts.steps import LAST
from ssgovern.errors import InvalidArgumentError, SsGovernError
from ssgovern.model import ServiceKey
from ssgovern.model.instance import version_of
from ssgovern.sdk.rules.language.parsing import parse_document
from ssgovern.sdk.rules.language.values import RuleSyntaxError, duration
from ssgovern.server.api.http.console.calls import (
    ConsoleCall,
    form_of,
    is_granted,
    key_of,
    number_of,
)
from ssgovern.server.api.http.console.rendering import View, wrapped
from ssgovern.server.api.http.console.site import (
    ItemRollout,
    OverviewPart,
    Page,
    SearchHit,
    ServicePanel,
    Site,
    action_response,
    html,
    place_of,
    reasons,
)
from ssgovern.server.api.http.console.views import UNSTEERED, ServiceFlag, Steered
from ssgovern.server.api.http.request import note_changed

_SERVICE = "/rollouts/{namespace}/{group}/{service}"
_SHOWN_MS = 3_600_000
"""The panel shows an ended rollout for this long."""
_LISTED_MS = 7 * 86_400_000
_RUNNING_MAX = 6
_VERSIONS_MAX = 100
_FOR_PERSON = ("approval", "instances", "cohort", "counts", "winner")
_FIELDS = ("to", "config", "steps", "sticky", "fail_on", "ignore", "by", "step_s", "cookie")


def add(site: Site) -> None:
    """Add the pages to a console."""
    site.service_panels["rollout"] = ServicePanel(partial(_panel, site))
    site.service_panels |= {
        "verdict": ServicePanel(partial(deployments.verdict_panel, site)),
        "worker": ServicePanel(
            partial(deployments.worker_panel, site), replaces=("facts", "empty")
        ),
        "no-verdict": ServicePanel(partial(deployments.gap_panel, site), "instances"),
    }
    site.overview_parts["rollouts-running"] = partial(_running, site)
    site.overview_parts["deployments-worse"] = partial(deployments.overview_part, site)
    site.item_rollout = ItemRollout(AWAITING_ROLLOUT, partial(_start_of_item, site))
    site.service_flags.append(partial(_flags, site))
    site.inbox_sources.append(partial(_to_approve, site))
    site.steered = partial(_steered, site)
    site.page(
        "/rollouts",
        Page("rollouts_list", partial(_listing, site), menu="rollouts", namespaces="any"),
    )
    site.page(_SERVICE, Page("rollouts", partial(_history, site), _of_history, tab="rollouts"))
    site.on("GET", f"{_SERVICE}/versions", partial(_versions, site))
    site.on("POST", f"/do{_SERVICE}/start", partial(_start, site))
    site.on("POST", f"/do{_SERVICE}/admit", partial(_admit, site))
    site.on("POST", f"/do{_SERVICE}/{{n}}/{{step}}/{{do}}", partial(_steer, site))


async def _newest(
    site: Site, call: ConsoleCall, namespace: str = "", within_ms: int = 0
) -> list[Rollout] | SsGovernError:
    """Return the rollouts that the caller may see, if they run or have changed that recently."""
    reach = None if site.access is None else site.access.reach(call.who, "read")
    ledger = RolloutLedger(site.backend.cluster_client)
    ask = partial(ledger.changed_since, namespace, site.backend.runtime.wall_ms() - within_ms)
    found = await call.queries.briefly(("newest rollouts", namespace, within_ms), ask)
    if isinstance(found, SsGovernError):
        return found
    may_read = partial(site.allows, call, "read")
    return [
        rollout.seen_by(may_read)
        for rollout in found
        if reach is None or reach.matches(rollout.key)
    ]


def _needs_person(rollout: Rollout) -> bool:
    if rollout.is_over:
        return False
    is_stopped = rollout.state in ("proposed", "held") or rollout.is_on_hold
    # After any other withdrawal, the rollout tries again by itself.
    is_stopped |= rollout.state == "withdrawn" and rollout.events[-1].cause == "unjudged"
    is_stopped |= rollout.awaits_alarm
    return is_stopped or bool(rollout.report.problem) or rollout.wait.kind.category in _FOR_PERSON


async def _listing(site: Site, call: ConsoleCall) -> View:
    found = await _newest(site, call, call.query.get("ns", ""), _LISTED_MS)
    if isinstance(found, SsGovernError):
        piece = call.renderer.piece("rollout_fault", call.renderer.fault(found))
    else:
        found.sort(key=lambda rollout: (rollout.is_over, not _needs_person(rollout)))
        piece = call.renderer.piece("rollout_list", found, wording, call.renderer.language, "")
    return View({"rollouts": wrapped("rollouts", piece)})


async def _running(site: Site, call: ConsoleCall) -> OverviewPart:
    found, say = await _newest(site, call), call.renderer.say
    if isinstance(found, SsGovernError):
        why = call.renderer.fault(found)
        return OverviewPart(notes=[say("why_unchecked", what=say("rollouts"), why=why)])
    running = [rollout for rollout in found if not rollout.is_over]
    if not running:
        return OverviewPart()
    waiting = [
        (say("rollouts_why_waiting", service=rollout.service), wording.page_of(rollout.key))
        for rollout in filter(_needs_person, running)
    ]
    running.sort(key=lambda rollout: not _needs_person(rollout))
    values = running[:_RUNNING_MAX], wording, call.renderer.language, "/rollouts?ns=*"
    return OverviewPart(call.renderer.piece("rollout_list", *values), notes=reasons(waiting))


async def _flags(site: Site, call: ConsoleCall) -> list[ServiceFlag]:
    found, word = await _newest(site, call), call.renderer.say("rollouts_waits")
    return [
        ServiceFlag(rollout.namespace, rollout.service, word, group=rollout.group)
        for rollout in (() if isinstance(found, SsGovernError) else found)
        if _needs_person(rollout)
    ]


async def _to_approve(site: Site, call: ConsoleCall) -> list[SearchHit]:
    found = await _newest(site, call) if is_granted(call, "read") else []
    me = "" if call.who is None else call.who.name
    return [
        SearchHit(
            call.renderer.say("rollouts_to_approve", service=rollout.service),
            wording.page_of(rollout.key),
            place_of(rollout.key),
        )
        for rollout in (() if isinstance(found, SsGovernError) else found)
        if awaits_approval_by(rollout, me, partial(site.allows, call))
    ]


async def _of_service(
    site: Site, call: ConsoleCall, key: ServiceKey
) -> Rollout | SsGovernError | None:
    ledger = RolloutLedger(site.backend.cluster_client)
    found = await call.queries.fetch(("rollout", key), partial(ledger.read, item_of(key)))
    if found is None or isinstance(found, SsGovernError):
        return found
    return found.rollout.seen_by(partial(site.allows, call, "read"))


async def _steered(site: Site, call: ConsoleCall, key: ServiceKey) -> Steered:
    rollout = await _of_service(site, call, key)
    if not isinstance(rollout, Rollout):
        return UNSTEERED  # The panel shows an error.
    disabled = {
        id_
        for id_, version in rollout.marks.disabled.items()
        if not rollout.marks.is_tidy or version in rollout.marks.kept_out
    }
    return Steered(disabled, () if rollout.marks.is_tidy else rollout.marks.weights)


async def _panel(site: Site, call: ConsoleCall, key: ServiceKey) -> Markup:
    rollout = await _of_service(site, call, key)
    if isinstance(rollout, SsGovernError):
        return call.renderer.piece("rollout_fault", call.renderer.fault(rollout))
    if rollout is None:
        return Markup()
    age_ms = site.backend.runtime.wall_ms() - rollout.since_ms
    rights = {right: is_granted(call, f"config-{right}") for right in ("publish", "approve")}
    values = rollout, wording, call.renderer.language, rights
    if rollout.marks.is_tidy and age_ms > _SHOWN_MS:
        return call.renderer.piece("rollout_kept_out", *values)
    return call.renderer.piece("rollout_panel", *values, summary)


async def _history(site: Site, call: ConsoleCall) -> View:
    key, operations = key_of(call), operations_for(site, call.scope)
    if site.access is not None:
        site.access.check(call.who, "read", *key)
    found = await call.queries.fetch(_history_key(call, key), partial(operations.history, key))
    drawn = Markup()
    if isinstance(found, SsGovernError):
        piece = call.renderer.piece("rollout_fault", call.renderer.fault(found))
    else:
        piece = call.renderer.piece("rollout_history", found, wording, call.renderer.language)
        if found:
            drawn = await _charts(site, call, found[0])
    pieces = {"rollouts": piece, "rollout-charts": drawn}
    return View({id_: wrapped(id_, markup) for id_, markup in pieces.items()})


def _history_key(call: ConsoleCall, key: ServiceKey) -> tuple[object, ...]:
    """Users do not share a cached history, because it names the callers that they may read."""
    return "rollouts", key, call.who and call.who.credential


async def _charts(site: Site, call: ConsoleCall, rollout: Rollout) -> Markup:
    # All users share the charts, so their marks name no caller.
    ask = partial(charts.charts_of, site, rollout.seen_by(lambda _: False), call.renderer.language)
    drawn = await call.queries.briefly(("rollout charts", rollout.key, call.renderer.language), ask)
    if isinstance(drawn, SsGovernError):
        return call.renderer.piece("rollout_fault", call.renderer.fault(drawn))
    return call.renderer.piece("rollout_charts", drawn)


def _of_history(call: ConsoleCall) -> dict[str, object]:
    key, may = key_of(call), is_granted(call, "config-publish")
    return {"here_url": wording.page_of(key), "may": may, "item": changed_item(key)}


async def _versions(site: Site, call: ConsoleCall) -> Response:
    """Return the versions of a service's instances, as the choices of the form."""
    key = key_of(call)
    if site.access is not None:
        site.access.check(call.who, "read", *key)
    registry = await site.backend.cluster_client.registry(key.namespace)
    found = {
        version_of(instance) for instance in await registry.get(key.service, group=key.group)
    } - {""}
    return html(call.renderer.piece("form_choices", "rollout-to", sorted(found)[:_VERSIONS_MAX]))


async def _start(site: Site, call: ConsoleCall) -> Response:
    form = await form_of(call, len(_FIELDS))
    given = {name: text for name in _FIELDS if (text := form.get(name, [""])[0].strip())}
    fields: dict[str, object] = dict(given)
    if "steps" in given:
        fields["steps"] = read_steps(given["steps"])
    for name in ("fail_on", "ignore"):
        if name in given:
            fields[name] = [
                part.strip() for part in re.split("[,，、]", given[name]) if part.strip()
            ]
    try:
        if (name := "step_s") in given:
            fields[name] = round(duration(given[name]))
        if (name := "sticky") in given:
            parse_document({"kind": "route", "service": "*", "rules": [{name: given[name]}]})
    except RuleSyntaxError as error:
        raise InvalidArgumentError(error.problem, field=name) from None
    try:
        request = bodies.parsed(bodies.StartRolloutRequest, fields)
    except InvalidArgumentError as error:
        # The field's label stands above the message.
        raise InvalidArgumentError(error.message.partition(": ")[2], **error.fields) from None
    return _told(call, await operations_for(site, call.scope).start(key_of(call), request))


async def _start_of_item(site: Site, call: ConsoleCall, key: ServiceKey, item: str) -> Response:
    fields: dict[str, object] = {"config": item}
    registry = await site.backend.cluster_client.registry(key.namespace)
    if (
        sum(instance.available for instance in await registry.get(key.service, group=key.group))
        == 1
    ):
        fields["steps"] = [LAST]
    request = bodies.parsed(bodies.StartRolloutRequest, fields)
    return _told(call, await operations_for(site, call.scope).start(key, request))


async def _steer(site: Site, call: ConsoleCall) -> Response:
    command = call.names["do"]
    # A page that is a moment old must not promote the next step, but must be able to abort.
    fields: dict[str, object] = {"command": command, "number": number_of(call, "n")}
    if command in ("promote", "resume"):
        fields |= {"step": number_of(call, "step"), "stopped": command == "resume"}
    request = bodies.parsed(bodies.RolloutCommandRequest, fields)
    return _told(call, await operations_for(site, call.scope).command(key_of(call), request))


async def _admit(site: Site, call: ConsoleCall) -> Response:
    version = call.query.get("version", "")
    request = bodies.parsed(bodies.RolloutCommandRequest, {"command": "admit", "version": version})
    rollout = await operations_for(site, call.scope).command(key_of(call), request)
    call.queries.forget(("rollout", rollout.key))
    note_changed(call.scope, [(version, "kept out", "admitted")])
    return action_response(
        Text(f"{version} is let in", f"已放行 {version}").of(call.renderer.language)
    )


def _told(call: ConsoleCall, rollout: Rollout) -> Response:
    call.queries.forget(("rollout", rollout.key))
    call.queries.forget(_history_key(call, rollout.key))
    call.queries.forget(("newest rollouts", "", 0))
    note_changed(call.scope, [(wording.title(rollout), "", rollout.state)])
    language = call.renderer.language
    return action_response(
        f"{wording.title(rollout, language)} · {wording.state(rollout, language)}"
    )
