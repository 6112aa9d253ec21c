"""The console's summary of services held by other nodes."""

from __future__ import annotations

import asyncio
from typing import Any, cast
from unittest.mock import AsyncMock, Mock, patch

import pytest
from support.builders import BILLING, ORDERS
from support.web import FarNodes, Site, in_loop

from ssgovern import limits
from ssgovern.capabilities.rules.console.queries import RuleQueries
from ssgovern.errors import SsGovernError, UnavailableError
from ssgovern.model import NodeId, ServiceKey, shard_of
from ssgovern.sdk.client.admin.audit import AuditPage
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.server.api.http.console.query_cache import Instances, QueryCache
from ssgovern.server.api.http.console.rendering import renderers
from ssgovern.server.api.http.console.summary import ClusterSummary
from ssgovern.server.api.http.console.views import TableQuery, services
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2

ALONE = ServiceKey("staging", "default", "alone")
"""The only service of its namespace."""


class Nodes(FarNodes):
    """Other nodes that may refuse to list services."""

    refuses: SsGovernError | None = None

    def _answer(self, type_: MessageType, request: Any, answer: Any) -> Any:
        if type_ is MessageType.STATUS:
            return native_pb2.StatusResponse(node_id=2)
        if type_ is MessageType.LIST_SERVICES and self.refuses is not None:
            raise self.refuses
        return super()._answer(type_, request, answer)


class Part(Site):
    """One of two nodes, holding some of the shards."""

    def __init__(self) -> None:
        super().__init__()
        self.nodes = self.cluster_client = Nodes(self.rig)
        self.primary = 2

    def cluster_status(self, *, shards: bool) -> native_pb2.ClusterStatusResponse:
        status = super().cluster_status(shards=shards)
        status.nodes.add(node_id=2, name="other", live=True)
        for row in status.shards:
            if not self.rig.places.holds(row.shard):
                row.primary = self.primary
        return status


@pytest.fixture
def site() -> Part:
    site = Part()
    for key in (ORDERS, BILLING, ALONE):
        site.register("a", key=key)
    for key in (BILLING, ALONE):
        site.rig.places.set(shard_of(*key), "elsewhere")
    return site


def shown(site: Part, summary: ClusterSummary) -> list[ServiceKey]:
    """Refresh the summary and return its content."""

    async def collect() -> None:
        summary._fetched_s = summary._counted_s = float("-inf")
        await summary.collect(limits.CONSOLE_PERIOD_MS)

    in_loop(collect)
    return [line.key for line in summary.lines]


def test_services_are_shown_wherever_they_are(site: Part) -> None:
    """The summary includes remote services, even in namespaces absent from this node."""
    assert shown(site, ClusterSummary(site)) == [BILLING, ORDERS, ALONE]


def test_a_failed_refresh_keeps_the_last_summary(site: Part) -> None:
    """Services stay listed, without duplicates, while nodes reject listings or there is no
    primary."""
    site.register("a", key=ALONE._replace(service="here"))
    summary = ClusterSummary(site)
    before = shown(site, summary)
    site.nodes.refuses = UnavailableError("not now")
    for _ in range(3):
        assert shown(site, summary) == before
    site.primary = 0
    assert shown(site, summary) == before


def test_concurrent_pages_share_one_query() -> None:
    """Pages that need the same data concurrently share one query to the nodes."""

    class Slow(FarNodes):
        async def audit(
            self, who: str, after: str, limit: int, before_ms: int = 0, **_filters: object
        ) -> AuditPage:
            self.asked.append(MessageType.AUDIT)
            await asyncio.sleep(0.01)
            return await super().audit(who, after, limit)

    nodes = Slow(Site().rig)

    async def ask() -> None:
        queries = QueryCache(cast("ClusterClient", nodes))
        async with asyncio.TaskGroup() as pages:
            for _ in range(10):
                pages.create_task(queries.audit("", "", 0))

    in_loop(ask)
    assert nodes.asked == [MessageType.AUDIT]


def test_a_costly_query_outlasts_the_page_that_stopped_waiting() -> None:
    """The page's live update gets its result, and does not start it again."""
    started: list[int] = []

    async def ask() -> None:
        queries, done = QueryCache(cast("ClusterClient", None)), asyncio.Event()

        async def costly() -> bool:
            started.append(1)
            return await done.wait()

        waited = await queries.within(0.01).fetch(("costly",), costly, rests=True)
        assert isinstance(waited, UnavailableError)
        done.set()
        assert await queries.fetch(("costly",), costly, rests=True) is True

    in_loop(ask)
    assert len(started) == 1


def test_the_listing_of_rules_outlasts_the_page_that_stopped_waiting() -> None:
    """Regression: with 10,000 documents, an open page restarted the listing every second."""

    async def ask() -> None:
        queries, done = QueryCache(cast("ClusterClient", None)), asyncio.Event()

        async def slowly() -> list[object]:
            await done.wait()
            return []

        scope = {"type": "http", "headers": [], "query_string": b""}
        store = Mock(listed=AsyncMock(side_effect=slowly))
        with patch.object(RuleQueries, "_shared_store", return_value=store):
            page = RuleQueries(Mock(), Mock(scope=scope, queries=queries.within(0.01)), ORDERS)
            assert isinstance(await page.listed(), UnavailableError)
            done.set()
            stream = RuleQueries(Mock(), Mock(scope=scope, queries=queries), ORDERS)
            assert await stream.listed() == []
        assert store.listed.await_count == 1

    in_loop(ask)


def test_a_search_names_nodes_that_did_not_answer_and_counts_shards_without_one(
    site: Part,
) -> None:
    """A search names unresponsive nodes and counts leaderless shards instead of naming node 0."""
    summary = ClusterSummary(site)
    shown(site, summary)
    summary.cluster.shards_unavailable = 3
    found = Instances([], more=False, failed=[NodeId(0), NodeId(2)])
    page = services(renderers()["en"], summary, TableQuery(q="a"), found).pieces["found"]
    assert "3 of 256 shards have no primary" in page
    assert "; other did not answer" in page
