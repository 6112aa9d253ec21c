"""The handlers of the console's panel, tab and actions for rollouts."""

from __future__ import annotations

from functools import partial

from markupsafe import Markup
from starlette.responses import Response

from ssgovern.api.http.console.calls import ConsoleCall, form_of, is_granted, key_of, number_of
from ssgovern.api.http.console.rendering import View
from ssgovern.api.http.console.site import Page, ServicePanel, Site, action_response
from ssgovern.api.http.request import note_changed
from ssgovern.capabilities.rollouts import bodies, wording
from ssgovern.capabilities.rollouts.http import operations_for
from ssgovern.capabilities.rollouts.ledger import RolloutLedger, item_of
from ssgovern.capabilities.rollouts.model import Rollout
from ssgovern.capabilities.rollouts.spelling import read_steps
from ssgovern.errors import SsGovernError
from ssgovern.model import ServiceKey

_SERVICE = "/rollouts/{namespace}/{group}/{service}"
_SHOWN_MS = 3_600_000
"""The panel shows an ended rollout for this long."""
_FIELDS = ("to", "config", "steps", "sticky", "fail_on", "ignore", "by")


def add(site: Site) -> None:
    """Add the pages to a console."""
    site.service_panels["rollout"] = ServicePanel(partial(_panel, site))
    site.page(_SERVICE, Page("rollouts", partial(_history, site), _of_history, tab="rollouts"))
    site.on("POST", f"/do{_SERVICE}/start", partial(_start, site))
    site.on("POST", f"/do{_SERVICE}/admit", partial(_admit, site))
    site.on("POST", f"/do{_SERVICE}/{{n}}/{{step}}/{{do}}", partial(_steer, site))


def _language(call: ConsoleCall) -> int:
    return int(call.renderer.language == "zh")


async def _panel(site: Site, call: ConsoleCall, key: ServiceKey) -> Markup:
    ledger = RolloutLedger(site.backend.cluster_client)
    found = await call.queries.fetch(("rollout", key), partial(ledger.read, item_of(key)))
    if isinstance(found, SsGovernError):
        return call.renderer.piece("rollout_fault", call.renderer.fault(found))
    if found is None:
        return Markup()
    rollout = found.rollout
    is_past = rollout.is_tidy and site.backend.runtime.wall_ms() - rollout.since_ms > _SHOWN_MS
    rights = {each: is_granted(call, f"config-{each}") for each in ("publish", "approve")}
    piece = "rollout_kept_out" if is_past else "rollout_panel"
    return call.renderer.piece(piece, rollout, wording, _language(call), rights)


async def _history(site: Site, call: ConsoleCall) -> View:
    key, operations = key_of(call), operations_for(site, call.scope)
    if site.access is not None:
        site.access.check(call.who, "read", *key)
    found = await call.queries.fetch(("rollouts", key), partial(operations.history, key))
    if isinstance(found, SsGovernError):
        piece = call.renderer.piece("rollout_fault", call.renderer.fault(found))
    else:
        piece = call.renderer.piece("rollout_history", found.rollouts, wording, _language(call))
    return View({"rollouts": Markup('<div id="rollouts">{}</div>').format(piece)})


def _of_history(call: ConsoleCall) -> dict[str, object]:
    return {"here_url": wording.page_of(key_of(call)), "may": is_granted(call, "config-publish")}


async def _start(site: Site, call: ConsoleCall) -> Response:
    form = await form_of(call, len(_FIELDS))
    given = {name: text for name in _FIELDS if (text := form.get(name, [""])[0].strip())}
    fields: dict[str, object] = dict(given)
    if "steps" in given:
        fields["steps"] = read_steps(given["steps"])
    for name in ("fail_on", "ignore"):
        if name in given:
            fields[name] = [each.strip() for each in given[name].split(",")]
    asked = bodies.parsed(bodies.RolloutAsk, fields)
    return _told(call, await operations_for(site, call.scope).start(key_of(call), asked))


async def _steer(site: Site, call: ConsoleCall) -> Response:
    command = call.names["do"]
    # A page that is a moment old must not promote the next step, but must be able to abort.
    step = number_of(call, "step") if command == "promote" else None
    fields = {"command": command, "number": number_of(call, "n"), "step": step}
    asked = bodies.parsed(bodies.RolloutCommandAsk, fields)
    return _told(call, await operations_for(site, call.scope).command(key_of(call), asked))


async def _admit(site: Site, call: ConsoleCall) -> Response:
    version = (await form_of(call, 1)).get("version", [""])[0]
    asked = bodies.parsed(bodies.RolloutCommandAsk, {"command": "admit", "version": version})
    rollout = await operations_for(site, call.scope).command(key_of(call), asked)
    call.queries.forget(("rollout", rollout.key))
    note_changed(call.scope, [(version, "kept out", "admitted")])
    return action_response((f"{version} is let in", f"已放行 {version}")[_language(call)])


def _told(call: ConsoleCall, rollout: Rollout) -> Response:
    for kind in ("rollout", "rollouts"):
        call.queries.forget((kind, rollout.key))
    note_changed(call.scope, [(wording.title(rollout), "", rollout.state)])
    language = _language(call)
    return action_response(
        f"{wording.title(rollout, language)} · {wording.state(rollout, language)}"
    )
