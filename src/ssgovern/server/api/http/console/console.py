"""The console's ASGI application: routes URLs to pages, streams, files and actions.

`views` builds page content and `actions` performs changes. Path parameters are decoded exactly
once, so any service name works. Invariants: every response has a content security policy that keeps
user-supplied text from running as script; GET changes nothing; every change must carry a custom
header that other origins cannot send.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Protocol
from urllib.parse import urlencode

from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from ssgovern import limits
from ssgovern.bilingual import LANGUAGES
from ssgovern.core.controller.access import EMPTY_ACCESS, SIGNED_ON, AccessState
from ssgovern.errors import (
    ErrorCode,
    NotFoundError,
    PermissionDeniedError,
    SsGovernError,
    UnsupportedTypeError,
)
from ssgovern.model import SHARDS, Reach, ServiceKey
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.server.api.http import request as reading
from ssgovern.server.api.http.backend import Backend
from ssgovern.server.api.http.console import (
    access_forms,
    actions,
    assets,
    client_views,
    convert_form,
    event_views,
    grant_form,
    metadata_form,
    namespaces,
    search,
    service_frame,
    views,
)
from ssgovern.server.api.http.console.authors import CURRENT_ACCESS, shown_author
from ssgovern.server.api.http.console.calls import (
    LANGUAGE_COOKIE,
    ConsoleCall,
    form_of,
    is_granted,
    is_hex,
    key_of,
    language_wanted,
    named,
    number_of,
    query_of,
    table_query_of,
    user_of,
)
from ssgovern.server.api.http.console.connection_guide import NodePorts
from ssgovern.server.api.http.console.extensions import extensions
from ssgovern.server.api.http.console.live import Streams
from ssgovern.server.api.http.console.menu import menu_of
from ssgovern.server.api.http.console.presets import PRESETS
from ssgovern.server.api.http.console.query_cache import QueryCache
from ssgovern.server.api.http.console.rendering import (
    View,
    compile_templates,
    points_json,
    renderers,
    with_needed_templates,
    wrapped,
)
from ssgovern.server.api.http.console.site import OverviewPart, Page, Site, action_response, html
from ssgovern.server.api.http.console.summary import ClusterSummary
from ssgovern.server.api.http.port.proxies import ProxySettings
from ssgovern.server.api.http.problems import RefusedError, refusal
from ssgovern.server.health.findings import Health
from ssgovern.server.service.access import Access, Principal
from ssgovern.server.service.access_audit import NEW_PASSWORD
from ssgovern.server.service.guards import Permit, forwarding
from ssgovern.server.service.roles import ACTIONS, BUILT_IN
from ssgovern.version import __version__

log = logging.getLogger("ssgovern.http")

POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
    "connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
)
_HEADERS = {
    "content-security-policy": POLICY,
    "x-content-type-options": "nosniff",
    "referrer-policy": "same-origin",
    "cross-origin-opener-policy": "same-origin",
    "permissions-policy": "camera=(), geolocation=(), microphone=()",
    "cache-control": "no-store",
}
_HEADLINES = {ErrorCode.NOT_FOUND: "not_found", ErrorCode.PERMISSION_DENIED: "forbidden"}
_HEALTH_AGE_S_MAX = 5.0
_HEALTH_WAIT_S = 0.5
"""A later result of the health checks comes with the next live update."""
_CONSOLE_HEADER = "x-ss-govern-console"
_KEPT_BY_PICKER = ("q", "text", "sort", "attention", "kind", "range", "until", "from", "to", "zone")
"""The parameters that still make sense in another namespace."""
_RECENT = 8
_OVERVIEW_WAIT_MS = 1_000
"""Longer than for other pages, because the headline depends on the capabilities' queries."""
_TIMELINE = 8
_HOME = "/overview"
"""The page at `/`."""
_READING = ("GET", "HEAD")
_OPEN = ("/static/", "/favicon.ico")
"""Paths open to everybody, because the log-in page needs them."""


class ConsoleGate(Protocol):
    """Identifies the caller and checks rights."""

    access: Access
    stylesheet: str
    listeners: list[Callable[[], None]]

    def who(self, headers: Mapping[str, str]) -> Principal | None:
        """Return the caller, or None while access control is off. Raises UnauthenticatedError."""

    def csrf(self, headers: Mapping[str, str]) -> str:
        """Return the logged-in user's CSRF token, or an empty string."""

    def check_csrf(self, headers: Mapping[str, str]) -> None:
        """Raise PermissionDeniedError if the CSRF token is missing or wrong."""

    async def confirm(self, user: str, password: str, scope: Scope) -> str:
        """Return the user's password hash if the password is correct, else an empty string."""


class Console:
    """The console's ASGI application. Without a `gate` (tests only), everything is allowed."""

    def __init__(
        self,
        backend: Backend,
        wall_ms: Callable[[], int],
        gate: ConsoleGate | None = None,
        outside: ProxySettings | None = None,
        ports: NodePorts | None = None,
    ) -> None:
        self._ports = ports or NodePorts()
        self._backend = backend
        self._outside = outside or ProxySettings()
        self._gate = gate
        self._queries = QueryCache(backend.cluster_client)
        self._wall_ms = wall_ms
        self._renderers = renderers()
        self._compiling = asyncio.Lock()
        self._assets = self._renderers["en"].assets
        self._summary = ClusterSummary(backend)
        self.streams = Streams(
            lambda: 0 if backend.not_ready() else backend.registry.events.last,
            backend.runtime.random_bytes(8).hex(),
        )
        if gate is not None:
            gate.stylesheet = self._assets.address("console.css")
            gate.listeners.append(self.streams.refresh)
        access = None if gate is None else gate.access
        self._site = Site(backend, access, self._summary, self._whole)
        self._add_pages(self._site)
        self._add_handlers(self._site)
        search.add(self._site)
        convert_form.add(self._site)
        grant_form.add(self._site)
        metadata_form.add(self._site)
        self._packages = [
            extension.menu
            for extension in extensions()
            if not extension.package.startswith("ssgovern.")
        ]
        for extension in extensions():
            if extension.pages:
                extension.pages()(self._site)

    async def close(self) -> None:
        """End the work that goes on between requests. Call this after the last request."""
        await self._queries.close()

    def _add_handlers(self, site: Site) -> None:
        site.on("GET", assets.PATH, self._asset)
        site.on("GET", "/favicon.ico", self._icon)
        site.on("GET", "/cluster/shard/{shard}", self._shard)
        site.on(
            "POST",
            "/do/services/{namespace}/{group}/{service}/{instance}/{action}",
            self._on_instance,
        )
        site.on("POST", "/do/services/{namespace}/{group}/{service}/{action}", self._on_instances)
        site.on("POST", "/do/nodes/{node}/{action}", partial(actions.on_node, site))
        site.on("POST", "/do/shards/{shard}/transfer/{node}", partial(actions.on_node, site))
        for path in ("/{kind}/{action}", "/{kind}/{name}/{action}"):
            site.on("GET", f"/access{path}", self._access_form)
            site.on("POST", f"/do/access{path}", self._change_access)
        site.on("POST", "/review/access/users/{name}/roles", self._review_roles)
        site.on("GET", "/me/password", self._password_form)
        site.on("POST", "/do/me/password", self._change_password)

    def _add_pages(self, site: Site) -> None:
        def filters(call: ConsoleCall) -> dict[str, object]:
            return {"filters": table_query_of(call)}

        site.page(
            _HOME, Page("overview", self._overview, self._of_overview, wait_ms=_OVERVIEW_WAIT_MS)
        )
        guide = Page("connect", self._connect, self._of_connect, menu="services", namespaces="one")
        site.page("/connect", guide)
        site.page("/services", Page("services", self._services, filters, namespaces="any"))
        site.page(
            "/services/{namespace}/{group}/{service}",
            Page("service", self._service, self._of_service, tab="instances"),
        )
        site.page("/cluster", Page("cluster", self._cluster, self._of_cluster))
        site.page("/sessions", Page("sessions", self._sessions, filters))
        site.page("/events", Page("events", self._events, self._of_events, namespaces="any"))
        site.page("/audit", Page("audit", self._audit, self._of_audit))
        site.page("/access", Page("access", self._access, filters))

    # --- requests --------------------------------------------------------------------------

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve one request.

        An error is shown as a page if the client expects HTML, and raised as RefusedError if not.
        """
        raw_path = scope["raw_path"].decode("ascii")
        headers = reading.headers_of(scope["headers"])
        if raw_path == "/":
            raw_path = _HOME
        query = query_of(scope["query_string"].decode("latin-1"))
        renderer = self._renderers[language_wanted(headers, query)]
        CURRENT_ACCESS.set(None if self._gate is None else self._gate.access)
        call = ConsoleCall(
            scope["method"], raw_path, {}, query, headers, renderer, receive, scope, self._queries
        )
        is_live = raw_path.startswith("/live/")
        # A starting node could only show an error, so it uses the time to compile.
        is_prompt = self._site.pages.find(raw_path) is not None and not self._backend.not_ready()
        if not (is_prompt or raw_path.startswith(_OPEN)):
            await compile_templates(self._site.worker_queue, self._compiling)
        try:
            if self._gate is not None and not raw_path.startswith(_OPEN):
                call = call._replace(who=self._gate.who(headers))
                scope[reading.WHO] = call.who
            if not raw_path.startswith(_OPEN):
                await self._site.namespaces.show_names(call.who)
            if is_live:
                await self._stream(call, send)
                return
            response = await self._answer(call)
        except SsGovernError as error:
            if not _wants_page(call):
                # Only translate the message here. `HttpApp` sends the error and writes the audit
                # entry.
                raise RefusedError(error, detail=renderer.fault(error)) from error
            await compile_templates(self._site.worker_queue, self._compiling)
            response = self._failed(call, error)
        if call.query.get("lang") in LANGUAGES and not is_live:
            _remember(response, LANGUAGE_COOKIE, call.query["lang"])
        for name, value in _HEADERS.items():
            response.headers.setdefault(name, value)
        await response(scope, receive, send)

    async def _answer(self, call: ConsoleCall) -> Response:
        page = self._site.pages.find(call.path)
        if page is not None:
            _check_method(call, page.by_method)
            is_closed = call.path == _HOME and not is_granted(call, "read")
            if is_closed and (menu := menu_of(call.who).entries):
                return Response(status_code=303, headers={"location": menu[0].url})
            render = partial(self._page, page.by_method["GET"], named(call, page.names))
            return await with_needed_templates(render)
        found = self._site.handlers.find(call.path)
        if found is None:
            raise NotFoundError(call.renderer.say("not_found_text"))
        _check_method(call, found.by_method)
        if call.method not in _READING:
            self._outside.check_origin(call.headers)
            _check_ours(call)
            if self._gate is not None:
                self._gate.check_csrf(call.headers)
        handler = found.by_method["GET" if call.method == "HEAD" else call.method]
        # An installed package's action checks its own right, and has its phrase in `audit_routes`.
        package = next(
            (name for name in self._packages if call.path.startswith(f"/do/{name}/")), ""
        )
        if package:
            call.scope[reading.OPERATION] = f"{package}.console", call.path
        with forwarding(is_guarded=bool(package)):
            return await handler(named(call, found.names))

    def _failed(self, call: ConsoleCall, error: SsGovernError, picker: str = "") -> Response:
        """Return an error page."""
        problem, _ = refusal(error)
        headline = call.renderer.say(_HEADLINES.get(error.code, "failed"))
        text = call.renderer.page(
            "notice",
            headline=headline,
            text=call.renderer.fault(error),
            live="",
            picker=picker,
            **self._frame(call, ""),
        )
        return html(text, problem.status)

    async def _page(self, page: Page, call: ConsoleCall) -> Response:
        await self._summary.collect(self._wall_ms(), limits.CONSOLE_RENDER_WAIT_MS / 1000.0)
        call = call._replace(queries=self._queries.within(page.wait_ms / 1000.0))
        is_named = "ns" in call.query
        call, chosen = await self._in_namespace(page, call)
        of_service = service_frame.frame_of(self._site, page, call)
        is_list = bool(chosen) and not (of_service or call.names)
        picker = await self._picker(page, call, chosen) if is_list else ""
        try:
            view = await service_frame.view_of(self._site, page, call)
        except PermissionDeniedError as error:
            if not (picker and _wants_page(call)):
                raise
            # The user may have the right in another namespace.
            return self._failed(call, error, picker)
        # Another tab can change the cookies, so the stream names the language and the namespace.
        query = {**call.query, "lang": call.renderer.language} | ({"ns": chosen} if chosen else {})
        address = f"/live{call.path}?"
        token = self.streams.remember(view)
        text = call.renderer.page(
            page.template,
            view=view,
            points=points_json(view.points),
            live=address + urlencode({**query, "token": token}),
            **self._frame(call, page.template, "services" if of_service else page.menu),
            of_service=of_service,
            chosen=chosen,
            picker=picker,
            namespace=(await self._site.namespaces.chosen(call)).name,
            **page.also(call),
        )
        response = html(text)
        name = call.names.get("namespace") or chosen
        if name == namespaces.ALL or (name and namespaces.has_right_in(call.who, name)):
            kept = await self._site.namespaces.remembered(call)
            kept = kept.after_visit(name, is_choice=is_list and is_named)
            _remember(response, namespaces.COOKIE, kept.cookie)
        return response

    async def _in_namespace(self, page: Page, call: ConsoleCall) -> tuple[ConsoleCall, str]:
        """Put the chosen namespace into a call's parameters; also return it, or `ALL`."""
        if not page.namespaces or "namespace" in call.names:
            return call, ""
        query = {name: value for name, value in call.query.items() if name != "ns"}
        choice = await self._site.namespaces.chosen(call)
        if choice.is_all and page.namespaces == "any":
            return call._replace(query=query), namespaces.ALL
        return call._replace(query={**query, "ns": choice.name}), choice.name

    async def _picker(self, page: Page, call: ConsoleCall, chosen: str) -> str:
        listed = await self._site.namespaces.listed(call, page.menu or page.template)
        kept = {name: value for name, value in call.query.items() if name in _KEPT_BY_PICKER}
        has_right = chosen == namespaces.ALL or namespaces.has_right_in(call.who, chosen)
        return call.renderer.piece(
            "namespace_picker", listed, chosen, page.namespaces == "any", kept, has_right
        )

    def _whole(
        self, call: ConsoleCall, template: str, menu: str, values: dict[str, object]
    ) -> Response:
        return html(
            call.renderer.page(template, live="", **self._frame(call, template, menu), **values)
        )

    def _frame(self, call: ConsoleCall, page: str, menu: str = "") -> dict[str, object]:
        other = "en" if call.renderer.language == "zh" else "zh"
        query = {name: value for name, value in call.query.items() if name != "lang"}
        status = self._backend.status() if not self._backend.not_ready() else None
        hashed = "" if self._gate is None else self._gate.access.password_hash(user_of(call))
        return {
            "page": page,
            "here": menu or page,
            "page_namespace": call.names.get("namespace") or call.query.get("ns", ""),
            "nav": menu_of(call.who, menu or page),
            "who": call.renderer.say("open_access")
            if call.who is None
            else shown_author(call.who.name),
            "can_log_out": call.who is not None,
            "has_password": not hashed.startswith(SIGNED_ON),
            "csrf": "" if self._gate is None else self._gate.csrf(call.headers),
            "switch_query": urlencode({**query, "lang": other}),
            "node_name": status.node_name if status else "",
            "version": __version__,
        }

    async def _stream(self, call: ConsoleCall, send: Send) -> None:
        path = call.path.removeprefix("/live")
        found = self._site.pages.find(path)
        if found is None or call.method != "GET":
            raise NotFoundError(call.renderer.say("not_found_text"))
        page = found.by_method["GET"]
        wanted, _ = await self._in_namespace(page, named(call._replace(path=path), found.names))

        async def make() -> View:
            reading.give_time(call.scope, limits.HTTP_REQUEST_MS)
            await self._summary.collect(self._wall_ms())
            # Authenticate on every refresh: the user may have logged out or lost rights.
            who = None if self._gate is None else self._gate.who(call.headers)
            await self._site.namespaces.show_names(who)
            return await service_frame.view_of(self._site, page, wanted._replace(who=who))

        token, asker = call.query.get("token", ""), reading.caller_of(call.scope)
        await self.streams.run(make, token, call.receive, send, asker)

    # --- pages -----------------------------------------------------------------------------

    async def _overview(self, call: ConsoleCall) -> View:
        renderer, reach = call.renderer, self._reach(call)
        async with asyncio.TaskGroup() as tasks:
            making = {
                id_: tasks.create_task(_part_or_fault(make, call))
                for id_, make in self._site.overview_parts.items()
            }
        health = await self._health(call)
        parts = {id_: task.result() for id_, task in making.items()}
        bad = [reason for part in parts.values() for reason in part.bad]
        notes = [reason for part in parts.values() for reason in part.notes]
        view = views.overview(renderer, self._summary.within(reach), health, bad, notes)
        view.pieces |= {id_: wrapped(id_, part.html) for id_, part in parts.items()}
        recent = await call.queries.events(_RECENT, reach=reach)
        view.pieces["recent"] = event_views.timeline(
            renderer, "recent", recent, renderer.say("events_none_text")
        )
        return view

    async def _health(self, call: ConsoleCall) -> Health:
        is_admin = self._gate is None or self._gate.access.is_admin(call.who)
        return await self._backend.health(
            is_admin=is_admin, age_s_max=_HEALTH_AGE_S_MAX, wait_s=_HEALTH_WAIT_S
        )

    def _of_overview(self, call: ConsoleCall) -> dict[str, object]:
        is_empty = not self._summary.within(self._reach(call)).lines
        parts, files = list(self._site.overview_parts), self._site.overview_assets
        return {"parts": parts, "files": files, "is_empty": is_empty, **self._of_connect(call)}

    async def _connect(self, call: ConsoleCall) -> View:
        lines = self._summary.within(self._reach(call)).of_namespace(call.query["ns"])
        return View({"arrived": views.arrived(call.renderer, lines)})

    def _of_connect(self, call: ConsoleCall) -> dict[str, object]:
        return {"ports": self._ports, "asked_host": call.headers.get("host", "")}

    async def _services(self, call: ConsoleCall) -> View:
        reach, filters = self._reach(call), table_query_of(call)
        wanted = filters.q.strip()
        found = await call.queries.instances(wanted, filters.ns, reach) if wanted else None
        flags = [flag for find in self._site.service_flags for flag in await find(call)]
        return views.services(call.renderer, self._summary.within(reach), filters, found, flags)

    async def _sessions(self, call: ConsoleCall) -> View:
        self._check_everywhere(call, "read")
        filters = table_query_of(call)
        wanted = filters.q.strip()
        is_id = len(wanted) >= 6 and len(wanted) % 2 == 0 and is_hex(wanted)
        found = await call.queries.sessions(
            wanted if is_id else "", "" if is_id else wanted[: limits.CLIENT_NAME_BYTES_MAX // 4]
        )
        return client_views.sessions(call.renderer, found, views.node_names(self._summary))

    async def _events(self, call: ConsoleCall) -> View:
        wanted, reach = event_views.EventSelection.of(call.query), self._reach(call)
        found = await call.queries.events(
            wanted.limit, None, wanted.ns, reach, wanted.only, with_cluster=wanted.with_cluster
        )
        return event_views.events(call.renderer, found, views.node_names(self._summary), wanted)

    def _of_events(self, call: ConsoleCall) -> dict[str, object]:
        return {"filters": event_views.EventSelection.of(call.query)}

    async def _audit(self, call: ConsoleCall) -> View:
        self._check_everywhere(call, "admin")
        wanted, after = event_views.EventSelection.of(call.query), call.query.get("after", "")
        before_ms = max(wanted.only.before_ms, 0)
        search = partial(
            call.queries.audit, after=after, before_ms=before_ms, bookkeeping=wanted.bookkeeping
        )
        who, service = wanted.q.strip(), wanted.about.service
        found = await search(who, about=wanted.about)
        if (who or service) and not isinstance(found, SsGovernError) and not found.entries:
            # No name is the whole text, so look for it as a part of names.
            about = wanted.about._replace(service=service and f"*{service}*")
            found = await search(who and f"*{who}*", about=about)
        names = views.node_names(self._summary)
        view = client_views.audit(call.renderer, found, names, wanted, after)
        listed = [*await self._site.namespaces.listed(call), wanted.about.namespace]
        view.pieces["audit-namespace"] = call.renderer.piece("audit_namespace", listed, wanted)
        return view

    def _of_audit(self, call: ConsoleCall) -> dict[str, object]:
        return {"filters": event_views.EventSelection.of(call.query)}

    async def _access(self, call: ConsoleCall) -> View:
        self._check_everywhere(call, "admin")
        found, uses = await call.queries.access(), await call.queries.token_uses()
        wanted, me = table_query_of(call).q, user_of(call)
        warnings = await self._site.user_warnings(call)
        return client_views.access(
            call.renderer, found, uses, self._wall_ms(), wanted, me, warnings
        )

    async def _service(self, call: ConsoleCall) -> View:
        key = key_of(call)
        self._check(call, "read", key)
        filters, renderer = table_query_of(call), call.renderer
        found = await views.read_service(self._backend, key, filters)
        summary = self._summary.within(self._reach(call))
        may_write = self._site.allows(call, "write", key)
        steered = await self._site.steered(call, key)
        view = views.service(
            renderer, summary, key, found, filters, may_write=may_write, steered=steered
        )
        recent = await call.queries.events(_TIMELINE, key)
        nothing = renderer.say("timeline_none")
        view.pieces["timeline"] = event_views.timeline(renderer, "timeline", recent, nothing)
        followers = await call.queries.subscribers(key)
        names = views.node_names(self._summary)
        view.pieces["subscribers"] = client_views.subscribers(renderer, followers, names)
        return view

    def _of_service(self, call: ConsoleCall) -> dict[str, object]:
        key = key_of(call)
        may_write = self._site.allows(call, "write", key)
        may = {"may_write": may_write, "may_grant": call.who and "admin" in call.who.everywhere}
        return {"key": key, "filters": table_query_of(call), **may}

    async def _cluster(self, call: ConsoleCall) -> View:
        self._check_everywhere(call, "read")
        return views.cluster(call.renderer, self._summary, await self._health(call))

    def _of_cluster(self, _call: ConsoleCall) -> dict[str, object]:
        return {"shards_total": SHARDS}

    # --- pieces, files, actions ------------------------------------------------------------

    async def _shard(self, call: ConsoleCall) -> Response:
        self._check_everywhere(call, "read")
        await self._summary.collect(self._wall_ms(), limits.CONSOLE_RENDER_WAIT_MS / 1000.0)
        number = number_of(call, "shard")
        if number >= SHARDS:
            raise NotFoundError(call.renderer.say("not_found_text"))
        return html(views.shard(call.renderer, self._summary, number))

    async def _asset(self, call: ConsoleCall) -> Response:
        encoding = call.headers.get("accept-encoding", "")
        return self._assets.answer(call.names["hash"], call.names["name"], encoding)

    async def _icon(self, _call: ConsoleCall) -> Response:
        return Response(status_code=303, headers={"location": self._assets.address("icon.svg")})

    async def _on_instance(self, call: ConsoleCall) -> Response:
        form = {name: values[0] for name, values in (await form_of(call)).items()}
        if call.names["action"] == "weight":
            call.scope[reading.WANTED] = [("weight", "", form.get("weight", ""))]
        did = await actions.on_instance(self._site, call, call.names["instance"], form)
        told = f"{did.text}; {did.warning}" if did.warning else did.text
        return action_response(told, failed=not did.is_complete, warns=bool(did.warning))

    async def _on_instances(self, call: ConsoleCall) -> Response:
        key, action, renderer = key_of(call), call.names["action"], call.renderer
        actions.guard_of(action).check(self._site.actor(call), key)
        if action not in ("enable", "disable", "drain"):
            raise NotFoundError(renderer.say("not_found_text"))
        ids = (await form_of(call, limits.CONSOLE_PAGE)).get("id", [])
        outcomes = await actions.on_instances(self._site, call, ids)
        failed = [report.text for report in outcomes if not report.is_complete]
        warnings = sorted({report.warning for report in outcomes} - {""})
        did = renderer.say(f"did_{action}_n", n=len(outcomes) - len(failed))
        return action_response(
            "; ".join([did, *failed, *warnings]), failed=bool(failed), warns=bool(warnings)
        )

    async def _access_form(self, call: ConsoleCall) -> Response:
        self._check_everywhere(call, "admin")
        names = call.names
        sheet = access_forms.sheet_of(
            self._access_state(), names["kind"], names.get("name", ""), names["action"]
        )
        most = limits.ACCESS_GRANTS_MAX
        days = access_forms.LIFETIMES_DAYS
        page = call.renderer.page(
            "sheet",
            s=sheet,
            lifetimes=days,
            grants_max=most,
            built_in=BUILT_IN,
            actions=ACTIONS,
            presets=PRESETS,
            namespaces=await self._site.namespaces.listed(call),
        )
        return html(page)

    async def _review_roles(self, call: ConsoleCall) -> Response:
        self._check_everywhere(call, "admin")
        form = await form_of(call, access_forms.FIELDS_MAX)
        wanted = access_forms.AccessForm("users", call.names["name"], "roles", form, "")
        id_of = partial(self._site.namespaces.typed, call, field="namespace")
        wanted = await access_forms.with_ids(wanted, id_of)
        changes = access_forms.rights_changes(wanted, self._access_state())
        return html(call.renderer.piece("rights_changes", changes))

    async def _change_access(self, call: ConsoleCall) -> Response:
        names, actor = call.names, self._site.actor(call)
        # The form's own messages tell about users and roles, so the guard comes before them.
        access_forms.guard_of(names["kind"], names["action"]).check(actor)
        form = await form_of(call, access_forms.FIELDS_MAX)
        name = names.get("name", "")
        wanted = access_forms.AccessForm(names["kind"], name, names["action"], form, user_of(call))
        id_of = partial(self._site.namespaces.typed, call, field="namespace")
        wanted = await access_forms.with_ids(wanted, id_of)
        if wanted.value("preset"):
            known = await self._site.namespaces.listed(call)
            access_forms.check_namespaces(wanted, known, call.renderer)
        done = await access_forms.change(
            wanted,
            access_forms.AccessFor(await self._backend.cluster_client.registry(), actor),
            call.renderer,
            self._wall_ms(),
            self._backend.runtime.random_bytes,
            self._access_state(),
        )
        call.queries.forget_access()
        told, granted = done.message, access_forms.granted_namespaces(wanted)
        for namespace in await self._site.namespaces.empty(call, granted):
            told = call.renderer.say("namespace_empty", told=told, ns=namespace)
        is_doubtful = told != done.message and not wanted.value("new_namespace")
        return action_response(told, done.secret, failed=is_doubtful)

    async def _password_form(self, call: ConsoleCall) -> Response:
        return html(call.renderer.page("password", user=user_of(call)))

    async def _change_password(self, call: ConsoleCall) -> Response:
        user, gate = user_of(call), self._gate
        if gate is None or not user:
            raise PermissionDeniedError("only a user who logged in with a password can change it")
        wanted = access_forms.AccessForm("users", user, "password", await form_of(call), user)
        # The present password takes the place of a right.
        with Permit(self._site.actor(call), "access.own_password", user, changes=[NEW_PASSWORD]):
            await access_forms.change_own_password(
                wanted,
                lambda password: gate.confirm(user, password, call.scope),
                AccessAdministration(await self._backend.cluster_client.registry()),
                call.renderer,
            )
        return Response(status_code=204)

    def _access_state(self) -> AccessState:
        return EMPTY_ACCESS if self._gate is None else self._gate.access.state

    # --- rights ----------------------------------------------------------------------------

    def _check(self, call: ConsoleCall, action: str, key: ServiceKey) -> None:
        if self._gate is not None:
            self._gate.access.check(call.who, action, *key)

    def _check_everywhere(self, call: ConsoleCall, action: str) -> None:
        if self._gate is not None:
            self._gate.access.check_everywhere(call.who, action)

    def _reach(self, call: ConsoleCall) -> Reach | None:
        """Return the services the caller may read (None means all). Raises if it may read none."""
        return None if self._gate is None else self._gate.access.reach(call.who, "read")


# --- checks -------------------------------------------------------------------------------


async def _part_or_fault(
    make: Callable[[ConsoleCall], Awaitable[OverviewPart]], call: ConsoleCall
) -> OverviewPart:
    """Build a part of the Overview. A part that fails must not hide the others."""
    try:
        return await make(call)
    except SsGovernError as error:
        return OverviewPart(notes=[call.renderer.fault(error)])


def _remember(response: Response, cookie: str, value: str) -> None:
    response.set_cookie(cookie, value, max_age=31_536_000, path="/", samesite="lax")


def _check_method(call: ConsoleCall, by_method: Mapping[str, object]) -> None:
    if ("GET" if call.method == "HEAD" else call.method) not in by_method:
        raise UnsupportedTypeError(f"method {call.method[:20]} is not allowed here")


def _check_ours(call: ConsoleCall) -> None:
    """Refuse a request that does not come from a page of this console.

    The console's pages send a custom header, which is required here. A page of another origin can
    make a browser post a form to the console, but it cannot add that header: the browser would
    first send a CORS preflight request, and that request fails.
    """
    site = call.headers.get("sec-fetch-site", "same-origin")
    if site not in ("same-origin", "none") or _CONSOLE_HEADER not in call.headers:
        raise PermissionDeniedError(
            "the request does not come from a page of this console", field="origin"
        )


def _wants_page(call: ConsoleCall) -> bool:
    wants = "text/html" in call.headers.get("accept", "")
    return wants and call.method in _READING and "hx-request" not in call.headers
