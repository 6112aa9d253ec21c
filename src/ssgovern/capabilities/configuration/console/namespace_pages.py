"""The page that lists the namespaces, and the form that names one."""

from __future__ import annotations

from functools import partial

from starlette.responses import Response

from ssgovern.capabilities.configuration import guards
from ssgovern.capabilities.configuration.item import CONFIG
from ssgovern.capabilities.configuration.items_for import ItemsFor
from ssgovern.capabilities.configuration.namespace_directory import NamespaceDirectory
from ssgovern.errors import InvalidArgumentError, ShuttingDownError, UnavailableError
from ssgovern.model.namespaces import NamedNamespace, NamespaceNames
from ssgovern.sdk.configuration.namespaces import store_namespace
from ssgovern.server.api.http.console.calls import ConsoleCall, form_of, is_granted
from ssgovern.server.api.http.console.rendering import View
from ssgovern.server.api.http.console.site import Page, Site, action_response, html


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
    except (UnavailableError, ShuttingDownError):
        # The node is starting or stopping, which the page itself reports.
        return NamespaceNames()
    return await directory.recent(cluster)


async def _listing(site: Site, call: ConsoleCall) -> View:
    items = await site.namespaces.listed(call, "config")
    services = {}
    if is_granted(call, "read"):
        reach = None if site.access is None else site.access.reach(call.who, "read")
        summary = site.summary.within(reach)
        services = {each: len(summary.of_namespace(each)) for each in items}
    is_admin = site.access is None or site.access.is_admin(call.who)
    return View({"namespaces": call.renderer.piece("config_namespaces", items, services, is_admin)})


async def _form(site: Site, call: ConsoleCall) -> Response:
    guards.NAME_NAMESPACE.check(site.actor(call))
    return html(call.renderer.page("config_namespace_form", id=call.query.get("id", "")))


async def _store(site: Site, call: ConsoleCall) -> Response:
    guards.NAME_NAMESPACE.check(site.actor(call))
    form = {name: values[0].strip() for name, values in (await form_of(call, 5)).items()}
    id_, name, description = (form.get(each, "") for each in ("id", "name", "description"))
    wanted = NamedNamespace(id_, name, description, "production" in form)
    stored = ItemsFor.request(site, call.scope)
    names = await stored.namespaces.read(site.backend.cluster_client)
    if "is_new" in form and wanted.id in names:
        raise InvalidArgumentError(call.renderer.say("namespace_exists", id=wanted.id), field="id")
    await store_namespace(stored.configuration, names, wanted)
    return action_response(call.renderer.say("did_namespace", name=wanted.name or wanted.id))
