"""The form on a service's page that does what `access grant` does."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import astuple
from functools import partial

from starlette.responses import Response

from ssgovern.core.controller import service_roles
from ssgovern.core.controller.access import ADMIN, Role
from ssgovern.errors import InvalidArgumentError
from ssgovern.model import ServiceKey
from ssgovern.server.api.http.console.access_forms import LIFETIMES_DAYS, AccessFor, expiry_ms
from ssgovern.server.api.http.console.calls import ConsoleCall, form_of, key_of
from ssgovern.server.api.http.console.preconditions import check_seen, fingerprint
from ssgovern.server.api.http.console.site import Site, action_response, html
from ssgovern.server.service.access_audit import SET_ROLE

_PATH = "/grant/services/{namespace}/{group}/{service}"
_LISTS = ("calls", "reads", "profiles", "provides", "consumes")
_FIELDS_MAX = 32


def add(site: Site) -> None:
    """Add the form, which also previews the grants, and its action."""
    site.on("GET", _PATH, partial(_form, site))
    site.on("POST", f"/do{_PATH}", partial(_grant, site))


def _roles(site: Site, call: ConsoleCall, form: Mapping[str, str]) -> tuple[Role, Role | None]:
    """Return the role that a form describes, and the stored role of that name."""
    lists = {name: service_roles.words_in([form.get(name, "")]) for name in _LISTS}
    lists["uses"] = [use for use in service_roles.USES if form.get(use)]
    group = form.get("dubbo_group", "").strip()
    role = service_roles.least_role(
        service_roles.ServiceNeeds(key_of(call), dubbo_group=group, **lists)
    )
    return role, None if site.access is None else site.access.state.roles.get(role.name)


async def _form(site: Site, call: ConsoleCall) -> Response:
    site.actor(call).check(ADMIN, None)
    _, stored = _roles(site, call, {})
    shown = _fields_of(key_of(call), stored)
    form = call.query if call.query.keys() - {"lang"} else shown
    try:
        lines = service_roles.grant_lines(*_roles(site, call, form))
    except InvalidArgumentError as error:
        lines = [error.message]
    choices = {"uses": service_roles.USES, "lifetimes": LIFETIMES_DAYS}
    values = {"key": key_of(call), "lines": lines, "form": shown, "seen": fingerprint(stored)}
    return html(call.renderer.page("grant", **values, **choices))


def _fields_of(key: ServiceKey, role: Role | None) -> dict[str, str]:
    """Return the values with which the form describes a stored role."""
    needs = service_roles.ServiceNeeds(key) if role is None else service_roles.needs_of(key, role)
    lists = {name: ", ".join(getattr(needs, name)) for name in _LISTS}
    return lists | dict.fromkeys(needs.uses, "on")


async def _grant(site: Site, call: ConsoleCall) -> Response:
    actor, say, token = site.actor(call), call.renderer.say, ""
    SET_ROLE.check(actor)
    form = {name: values[0] for name, values in (await form_of(call, _FIELDS_MAX)).items()}
    role, before = _roles(site, call, form)
    check_seen(call.renderer, form.get("seen", ""), fingerprint(before))
    if service_roles.grants_differ(role, before) and not form.get("replace"):
        raise InvalidArgumentError(say("grant_differs", name=role.name), field="replace")
    expires_at_ms = expiry_ms(form.get("days", "0"), call.renderer, site.backend.runtime.wall_ms())
    administration = AccessFor(await site.backend.cluster_client.registry(), actor)
    await administration.set_role(role.name, map(astuple, role.grants))
    if form.get("token"):
        note = key_of(call).service[: service_roles.NOTE_CHARS_MAX]
        made = await administration.create_token(
            roles=[role.name], note=note, expires_at_ms=expires_at_ms
        )
        token = made.token
    call.queries.forget_access()
    return action_response(say("did_role_set", name=role.name), token)
