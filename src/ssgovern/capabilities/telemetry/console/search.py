"""Finds traces, and services that only telemetry knows, for the console's search box."""

from __future__ import annotations

from functools import partial

from ssgovern.capabilities.telemetry.console.addresses import HOME, service_path, url
from ssgovern.capabilities.telemetry.console.frame import TABS
from ssgovern.capabilities.telemetry.console.overview import called_services
from ssgovern.capabilities.telemetry.console.record_pages.records import trace_id_in
from ssgovern.capabilities.telemetry.http import ask
from ssgovern.capabilities.telemetry.queries import TraceQuery
from ssgovern.errors import SsGovernError, UnavailableError
from ssgovern.server.api.http.console.calls import ConsoleCall, is_granted
from ssgovern.server.api.http.console.namespace_labels import namespace_label
from ssgovern.server.api.http.console.namespaces import has_right_in
from ssgovern.server.api.http.console.site import SearchHit, SearchSource, Site

_RECORDS = "telemetry-read"


def add(site: Site) -> None:
    """Add the sources and the tabs to a console's search box."""
    site.search_sources += [
        SearchSource("services", partial(_unregistered, site)),
        SearchSource("telemetry_traces", partial(_trace, site)),
    ]
    site.inner_pages += [
        (f"telemetry_{name}", HOME + path, _RECORDS if name in ("traces", "logs") else "read")
        for name, path in TABS
    ]


async def _unregistered(site: Site, call: ConsoleCall, text: str) -> list[SearchHit]:
    if not is_granted(call, "read"):
        return []
    wanted, summary = text.casefold(), site.summary
    found = [
        service for service in await called_services(site, call) if wanted in service[1].casefold()
    ]
    namespaces = {namespace for namespace, _ in found}
    registered = {
        (name, counts.key.service) for name in namespaces for counts in summary.of_namespace(name)
    }
    unregistered = (key for key in found if key not in registered)
    return [SearchHit(key[1], service_path(*key), namespace_label(key[0])) for key in unregistered]


async def _trace(site: Site, call: ConsoleCall, text: str) -> list[SearchHit]:
    trace_id = trace_id_in(text)
    if not (trace_id and is_granted(call, _RECORDS)):
        return []
    listed = await site.namespaces.listed(call)
    chosen = (await site.namespaces.remembered(call)).name
    namespaces = [
        namespace
        for namespace in dict.fromkeys((chosen, *listed))
        if has_right_in(call.who, namespace, _RECORDS)
    ]

    async def look() -> list[SearchHit]:
        missing = ""
        for namespace in namespaces:
            query = TraceQuery(namespace=namespace, trace_id=trace_id)
            trace = await ask(site.backend, call.who, query)
            if trace.spans or trace.logs:
                first = min(trace.spans, key=lambda span: span.start_us, default=None)
                label = namespace_label(namespace)
                place = f"{first.name} · {label}" if first else label
                return [SearchHit(trace_id, url(f"{HOME}/traces/{trace_id}", ns=namespace), place)]
            missing = next(
                (f"{collector.id}: {collector.reason}" for collector in trace.missing), missing
            )
        if missing:
            raise UnavailableError(missing)
        return []

    found = await call.queries.briefly(("trace", trace_id, call.who and call.who.credential), look)
    if isinstance(found, SsGovernError):
        raise found
    return found
