"""Gathers, on a node, what the evaluator's messages tell besides alarms: notices and changes.

No rights are applied: the operator who defines a receiver decides what it is told. Invariant: no
content of an item, and no exception's message, leaves this module.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from ssgovern.bilingual import Text
from ssgovern.capabilities.configuration.console.template_globals import config_url
from ssgovern.capabilities.configuration.item import CONFIG
from ssgovern.capabilities.configuration.log import Items
from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.alarms import NOTICES, bodies, causes
from ssgovern.capabilities.telemetry.alarms.items import read_record
from ssgovern.capabilities.telemetry.alarms.ledger import (
    EVERY,
    Bilingual,
    Notice,
    RecentChange,
    StoredNotices,
)
from ssgovern.capabilities.telemetry.changes import ranking
from ssgovern.capabilities.telemetry.changes.bodies import ChangesQuery, SystemChange
from ssgovern.capabilities.telemetry.changes.items import ItemScan, changes_here
from ssgovern.capabilities.telemetry.changes.listing import ChangeRights, list_changes
from ssgovern.capabilities.telemetry.queries import TelemetryQuery
from ssgovern.capabilities.telemetry.service import TelemetryService
from ssgovern.capabilities.telemetry.time_ranges import TIME_MS_MAX
from ssgovern.errors import SsGovernError, UnavailableError
from ssgovern.model import SHARDS, NodeId, ShardId
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.sdk.client.admin.all_nodes import ask_nodes, split_errors
from ssgovern.sdk.rules.language.items import DocumentName
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.server.service.placement import check_holds, mask_of
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.capability import request_to
from ssgovern.wire.codec import key_from_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import telemetry_pb2 as pb

_logger = logging.getLogger("ssgovern.alarms")

_NODE_WAIT_MS, _EVIDENCE_WAIT_MS = 2_000, 3_000
_COMMENT_CHARS_MAX = 200
_LISTED_MAX = 50


async def notices(
    service: TelemetryService, cluster_client: ClusterClient, wanted: bodies.NoticesRequest
) -> list[Notice]:
    """Return the oldest notices that a request asks for."""
    if wanted.shards:
        found = await _of_shards(service.registry, wanted)
    else:
        registry = await cluster_client.registry(NOTICES.namespace)
        # A notice may be posted long after its time, if the first attempts to post it failed.
        since_ms = service.runtime.wall_ms() - limits.ALARMS_NOTICE_MS
        posted = (await read_record(registry, NOTICES, StoredNotices)).notices
        found = [notice for notice in posted if notice.time_ms >= since_ms]
        if {"publishes", "approvals"} & set(wanted.kinds):
            found += await _of_all_nodes(cluster_client, wanted)
    found = sorted(
        (notice for notice in found if notice.kind in wanted.kinds),
        key=lambda notice: notice.time_ms,
    )
    return found[: limits.ALARMS_NOTICES_MAX]


async def _of_all_nodes(
    cluster_client: ClusterClient, wanted: bodies.NoticesRequest
) -> list[Notice]:
    by_node = await cluster_client.primaries_of(map(ShardId, range(SHARDS)))

    async def ask(node: NodeId) -> bodies.NoticeList:
        scan = wanted.model_copy(update={"shards": by_node[node]}).model_dump_json().encode()
        answer = await cluster_client.ask(
            node,
            MessageType.CAPABILITY,
            request_to("telemetry", "alarm_notices", pb.AlarmsRequest(request_json=scan)),
            pb.TelemetryQueryResponse,
            timeout_ms=_NODE_WAIT_MS,
        )
        return bodies.NoticeList.model_validate_json(answer.answer_json)

    answers, errors = split_errors(await ask_nodes(by_node, ask))
    for error in errors.values():
        raise error
    return [notice for answer in answers.values() for notice in answer.notices]


async def _of_shards(registry: RegistryService, wanted: bodies.NoticesRequest) -> list[Notice]:
    check_holds(registry.placement, mask_of(wanted.shards))
    held = (registry.state_at(shard).parts.get(CONFIG) for shard in wanted.shards)
    parts = [part for part in held if isinstance(part, Items)]
    found = list(_proposals(parts, wanted.since_ms))
    changed = {
        item.key.namespace
        for part in (parts if "publishes" in wanted.kinds else ())
        for item in part.topics.values()
        if item.published_at_ms >= wanted.since_ms
    }
    times = {"since_ms": wanted.since_ms, "until_ms": TIME_MS_MAX}
    for namespace in sorted(changed - {SYSTEM_NAMESPACE}):
        scan = ItemScan(namespace=namespace, services=[], shards=wanted.shards, **times)
        found += map(_publish, (await changes_here(registry, scan)).changes)
    return found


def _publish(change: SystemChange) -> Notice:
    undo = change.undo_command
    return Notice(
        id=f"{change.id}@{change.time_ms}",
        kind="publishes",
        namespace=change.namespace,
        service=change.service,
        time_ms=change.time_ms,
        title=Text(f"{change.namespace}: {change.text}", f"{change.namespace}：{change.text_zh}"),
        lines=[
            *_by(change.author, change.comment),
            *[Text(f"undo: {undo}", f"撤销：{undo}")] * bool(undo),
        ],
        path=change.path,
    )


def _proposals(parts: Iterable[Items], since_ms: int) -> Iterator[Notice]:
    for publication in (
        proposal.published for part in parts for _, some in part.proposals for proposal in some
    ):
        key, version = key_from_wire(publication.item), publication.version
        if version.published_at_ms >= since_ms:
            document = DocumentName.from_item(key.service)
            what = key.service if document is None else document.title
            yield Notice(
                id=f"proposal:{key}#{version.proposal}@{version.published_at_ms}",
                kind="approvals",
                namespace=key.namespace,
                time_ms=version.published_at_ms,
                title=Text(
                    f"{key.namespace}: proposal {version.proposal} for {what} awaits approval",
                    f"{key.namespace}：{what} 的变更申请 {version.proposal} 等待审批",
                ),
                lines=_by(version.author, version.comment),
                path=f"{config_url(key)}#config-waiting",
            )


def _by(author: str, comment: str) -> list[Bilingual]:
    text = ": ".join(filter(None, (author, comment[:_COMMENT_CHARS_MAX])))
    return [(text, text)] if text else []


async def changes_before(
    service: TelemetryService, cluster_client: ClusterClient, wanted: bodies.AlarmChangesRequest
) -> bodies.ChangeList:
    """Return the changes before an alarm, ranked as on its page. Raises UnavailableError."""
    query = ChangesQuery(
        namespace=wanted.namespace,
        service=wanted.service,
        callees=True,
        since=str(wanted.at_ms - limits.ALARMS_CHANGES_MS),
        until=str(wanted.at_ms),
        limit=_LISTED_MAX,
    )
    found = await list_changes(service, cluster_client, query, ChangeRights())
    if found.missing and not found.changes:
        raise UnavailableError(found.missing[0])
    suspects = list(filter(is_suspect, found.changes))
    querier, alarm = _NodeAsker(service, cluster_client, wanted.at_ms), wanted.alarm
    involved, cleared, thrown = set[str](), set[str](), list[causes.CommonException]()
    origin: dict[str, str] = {}
    fired_ms = alarm.fired_ms if alarm else wanted.at_ms
    try:
        async with asyncio.timeout(_EVIDENCE_WAIT_MS / 1000):
            if any(wanted.service not in ranking.services_of(suspect) for suspect in suspects):
                scope = query.model_dump(include={"namespace", "since", "until"})
                graph = await querier.ask(ranking.graph_query(scope, wanted.service))
                cleared = set() if graph.missing else ranking.bystanders(graph, wanted.service)
                involved = ranking.failing_callees(graph, wanted.service)
                if alarm:
                    involved = await causes.involved_callees(
                        querier, alarm, fired_ms, may_trace=True
                    )
            if alarm and alarm.metric == "error-ratio":
                origin = await causes.origin_of_errors(querier, alarm, fired_ms)
                thrown = await causes.exceptions_behind(querier, alarm, fired_ms)
    except (TimeoutError, SsGovernError) as error:
        _logger.info("an alarm's message about %s lacks evidence: %r", wanted.service, error)
    likely = ranking.likeliest(suspects, {wanted.service, *involved}, fired_ms)
    others = [
        suspect for suspect in suspects if suspect not in likely and suspect.service not in cleared
    ]
    return bodies.ChangeList(
        changes=list(map(_recent, [*likely, *others][: limits.ALARMS_CHANGES_MAX])),
        exceptions={exception.service: exception.type[:_COMMENT_CHARS_MAX] for exception in thrown},
        origin=origin,
        is_incomplete=bool(found.missing),
    )


@dataclass
class _NodeAsker:
    service: TelemetryService
    cluster_client: ClusterClient
    now_ms: int

    async def ask(self, query: TelemetryQuery[causes.A]) -> causes.A:
        return await self.service.ask(self.cluster_client, query, None)


def is_suspect(change: SystemChange) -> bool:
    """Whether a change can have caused an incident, which a change of alarm rules cannot."""
    document = DocumentName.from_item(change.item)
    return document is None or document.kind != "alarm"


def _recent(change: SystemChange) -> RecentChange:
    note = "".join(f" ({text})" for text, _ in _by(change.author, change.comment))
    return RecentChange(
        time_ms=change.time_ms,
        service="" if change.service == EVERY else change.service,
        text=(change.text + note, change.text_zh + note),
        path=change.path,
        undo_command=change.undo_command,
    )
