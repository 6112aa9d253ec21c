"""The page that lists the namespaces, and the form that names one and sets its approval."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial

from starlette.responses import Response

from ssgovern import limits
from ssgovern.capabilities.configuration import guards
from ssgovern.capabilities.configuration.approval_switch import (
    Approval,
    SwitchProblem,
    approval_of,
    may_review,
    set_approval,
)
from ssgovern.capabilities.configuration.item import CONFIG
from ssgovern.capabilities.configuration.items_for import APPROVE, ItemsFor
from ssgovern.capabilities.configuration.namespace_directory import NamespaceDirectory
from ssgovern.core.controller.access import EMPTY_ACCESS, AccessState
from ssgovern.core.controller.access_codec import state_to_show
from ssgovern.errors import InvalidArgumentError, ShuttingDownError, UnavailableError
from ssgovern.model.namespaces import NamedNamespace, NamespaceNames
from ssgovern.sdk.configuration.namespaces import store_namespace
from ssgovern.server.api.http.console.access_forms import AccessFor
from ssgovern.server.api.http.console.calls import ConsoleCall, form_of, is_granted
from ssgovern.server.api.http.console.preconditions import check_seen, fingerprint
from ssgovern.server.api.http.console.rendering import View
from ssgovern.server.api.http.console.site import Page, Site, action_response, html
from ssgovern.wire.pb import access_pb2

_DID_SWITCH = {True: "did_approval_on", False: "did_approval_off"}


def add(site: Site) -> None:
    """Add the pages to a console, and give all pages the names."""
    site.namespaces.names = partial(_names, site)
    site.page("/namespaces", Page("config_namespaces", partial(_listing, site), menu="namespaces"))
    site.on("GET", "/namespaces/form", partial(_form, site))
    site.on("POST", "/do/config/namespace", partial(_store, site))


async def _names(site: Site) -> NamespaceNames:
    try:
        directory: NamespaceDirectory = site.backend.services[CONFIG].namespaces
        cluster = site.backend.cluster_client
    except UnavailableError, ShuttingDownError:
        # The node is starting or stopping, which the page itself reports.
        return NamespaceNames()
    return await directory.recent(cluster)


async def _listing(site: Site, call: ConsoleCall) -> View:
    items = await site.namespaces.listed(call, "config")
    services = {}
    if is_granted(call, "read"):
        reach = None if site.access is None else site.access.reach(call.who, "read")
        summary = site.summary.within(reach)
        services = {item: len(summary.of_namespace(item)) for item in items}
    is_admin = site.access is None or site.access.is_admin(call.who)
    approvals = approvals_in(site, items)
    piece = call.renderer.piece("config_namespaces", items, services, approvals, is_admin)
    return View({"namespaces": piece})


def approvals_in(site: Site, namespaces: Iterable[str]) -> dict[str, Approval]:
    """Return the switch of each namespace, without its reviewers."""
    roles = _access_of(site, with_users=False)
    return {namespace: approval_of(roles, namespace) for namespace in namespaces}


def _access_of(site: Site, *, with_users: bool) -> access_pb2.AccessChanged:
    """Return this node's roles that grant approval, and if asked its users."""
    state = EMPTY_ACCESS if site.access is None else site.access.state
    roles = (
        role
        for role in state.roles.values()
        if any(APPROVE in grant.actions for grant in role.grants)
    )
    users = state.users if with_users else {}
    return state_to_show(AccessState(users, roles={role.name: role for role in roles}))


async def _form(site: Site, call: ConsoleCall) -> Response:
    guards.NAME_NAMESPACE.check(site.actor(call))
    id_, state = call.query.get("id", ""), _access_of(site, with_users=True)
    approval = approval_of(state, id_)
    users = [
        user.name for user in state.users if may_review(user) or user.name in approval.reviewers
    ]
    is_enforced = site.access is not None and site.access.enforced
    values = {"id": id_, "approval": approval, "users": sorted(users), "is_enforced": is_enforced}
    values["seen"] = _seen(site, await _names(site), id_) if id_ else ""
    return html(call.renderer.page("config_namespace_form", **values))


def _seen(site: Site, names: NamespaceNames, id_: str) -> str:
    approval = approval_of(_access_of(site, with_users=True), id_)
    return fingerprint(names.of(id_), approval.is_on, sorted(approval.reviewers))


async def _store(site: Site, call: ConsoleCall) -> Response:
    guards.NAME_NAMESPACE.check(site.actor(call))
    lists = await form_of(call, 10 + limits.ACCESS_USERS_MAX)
    form = {name: values[0].strip() for name, values in lists.items()}
    id_, name, description = (form.get(field, "") for field in ("id", "name", "description"))
    wanted = NamedNamespace(id_, name, description, "production" in form)
    stored = ItemsFor.request(site, call.scope)
    names = await stored.namespaces.read(site.backend.cluster_client)
    if "is_new" in form and wanted.id in names:
        raise InvalidArgumentError(call.renderer.say("namespace_exists", id=wanted.id), field="id")
    check_seen(call.renderer, form.get("seen", ""), _seen(site, names, id_))
    if "had_approval" in form and "approval" not in form and "confirm_off" not in form:
        problem = call.renderer.say("approval_off_unconfirmed")
        raise InvalidArgumentError(problem, field="confirm_off")
    await store_namespace(stored.configuration, names, wanted)
    told = call.renderer.say("did_namespace", name=wanted.name or wanted.id)
    if twins := [other_id for other_id in names.ids_named(name) if other_id != id_]:
        told = call.renderer.say("namespace_twin", told=told, id=twins[0])
    if "approval" not in form and "had_approval" not in form:
        return action_response(told, warns=bool(twins))
    approval = await _switch(site, call, id_, lists.get("reviewer", []), on="approval" in form)
    if approval.is_on or not approval.other_roles:
        return action_response(call.renderer.say(_DID_SWITCH[approval.is_on], told=told))
    roles = ", ".join(approval.other_roles)
    return action_response(call.renderer.say("approval_kept", roles=roles), warns=True)


async def _switch(
    site: Site, call: ConsoleCall, namespace: str, reviewers: list[str], *, on: bool
) -> Approval:
    administration = AccessFor(await site.backend.cluster_client.registry(), site.actor(call))
    now_ms = site.backend.runtime.wall_ms()
    try:
        return await set_approval(administration, namespace, now_ms, on=on, reviewers=reviewers)
    except InvalidArgumentError as error:
        message = SwitchProblem.translate(error.message, call.renderer.language)
        raise InvalidArgumentError(message, **error.fields) from error
    finally:
        call.queries.forget_access()
