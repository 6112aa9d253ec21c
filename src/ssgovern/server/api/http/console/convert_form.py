"""The form that turns users from Nacos into ordinary ones, as `access users convert` does."""

from __future__ import annotations

from functools import partial

from starlette.responses import Response

from ssgovern import limits
from ssgovern.core.controller.access import ADMIN
from ssgovern.errors import InvalidArgumentError
from ssgovern.server.api.http.console.access_forms import AccessFor
from ssgovern.server.api.http.console.calls import ConsoleCall, form_of
from ssgovern.server.api.http.console.preconditions import check_seen, fingerprint
from ssgovern.server.api.http.console.site import Site, action_response, html
from ssgovern.server.service.access_audit import SET_USER

_PATH = "/convert/users"


def add(site: Site) -> None:
    """Add the form and its action."""
    site.on("GET", _PATH, partial(_form, site))
    site.on("POST", f"/do{_PATH}", partial(_convert, site))


async def _form(site: Site, call: ConsoleCall) -> Response:
    site.actor(call).check(ADMIN, None)
    names = _imported(site)
    return html(call.renderer.page("convert", names=names, seen=fingerprint(names)))


def _imported(site: Site) -> list[str]:
    users = () if site.access is None else site.access.state.users.values()
    return sorted(user.name for user in users if user.is_imported)


async def _convert(site: Site, call: ConsoleCall) -> Response:
    actor, say = site.actor(call), call.renderer.say
    SET_USER.check(actor)
    form = await form_of(call, limits.ACCESS_USERS_MAX + 1)
    check_seen(call.renderer, form.get("seen", [""])[0], fingerprint(_imported(site)))
    if not (names := form.get("user")):
        raise InvalidArgumentError(say("users_convert_none"), field="user")
    administration = AccessFor(await site.backend.cluster_client.registry(), actor)
    try:
        for name in names:
            await administration.convert_user(name)
    finally:
        call.queries.forget_access()
    return action_response(say("did_users_convert", n=len(names)))
