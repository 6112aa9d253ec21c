"""Finds a service's new versions, and the changes of its rules, in a range of time."""

from __future__ import annotations

from ssgovern.capabilities.configuration.http.items import page_of_items, versions_of
from ssgovern.capabilities.configuration.items_for import ItemsFor
from ssgovern.capabilities.rules.language.items import DocumentName, item_group, item_prefix
from ssgovern.capabilities.rules.language.model import EVERY_SERVICE
from ssgovern.capabilities.telemetry.console.addresses import TimeWindow
from ssgovern.capabilities.telemetry.console.charts import ChartMark
from ssgovern.capabilities.telemetry.console.formats import cut
from ssgovern.capabilities.telemetry.console.frame import PageVisit
from ssgovern.capabilities.telemetry.queries import BreakdownQuery, CallSeriesQuery
from ssgovern.errors import NotFoundError
from ssgovern.model import ServiceKey
from ssgovern.wire.pb import configuration_pb2 as pb

_VERSIONS_MAX = 20
_DOCUMENTS_MAX = 20
_LOOKED_BACK_MS = 3_600_000


async def deployments(visit: PageVisit, service: str, window: TimeWindow) -> list[ChartMark]:
    """Return a chart mark for each version of the service that was deployed within `window`.

    A version counts as deployed at its first call, if it had no calls shortly before `window`.
    """
    query = CallSeriesQuery(**visit.scope(window), service=service, by="version", top=_VERSIONS_MAX)
    found = await visit.ask(query)
    starts = {each.name: each.points[0].time_ms for each in found.series if each.name}
    late = {name: time_ms for name, time_ms in starts.items() if time_ms > found.since_ms}
    if not late or found.since_ms <= 0:
        return []
    length_ms = max(window.until_ms - window.since_ms, _LOOKED_BACK_MS)
    before = TimeWindow(found.since_ms - length_ms, found.since_ms)
    earlier = await visit.ask(BreakdownQuery(**visit.scope(before), service=service, by="version"))
    known = {each.name for each in earlier.groups}
    return [ChartMark(ms, "deployment", name) for name, ms in late.items() if name not in known]


async def rule_changes(visit: PageVisit, key: ServiceKey, window: TimeWindow) -> list[ChartMark]:
    """Return a chart mark for each change of the rules that apply to a service.

    This includes the rules for all services. The right to read the service includes its rules.
    """
    stored, marks = ItemsFor.request(visit.site, visit.call.scope), []
    for service in (key.service, EVERY_SERVICE):
        group = item_group(service, key.group)
        request = pb.ListConfigRequest(
            namespace=key.namespace,
            group=group,
            prefix=item_prefix(service),
            page_size=_DOCUMENTS_MAX,
        )
        for item in (await page_of_items(stored, request)).items:
            if (document := DocumentName.from_item(item.name)) is None:
                continue
            try:
                history = await versions_of(stored, ServiceKey(key.namespace, group, item.name))
            except NotFoundError:
                continue
            marks += [
                ChartMark(each.published_at_ms, "rule", _text_of(document, each))
                for each in history.versions
                if window.since_ms <= each.published_at_ms <= window.until_ms
            ]
    return marks


def _text_of(document: DocumentName, version: pb.ConfigVersion) -> str:
    parts = f"{document.title} #{version.version}", version.author, cut(version.comment, 80)
    return " · ".join(filter(None, parts))
