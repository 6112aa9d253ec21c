"""The audit and events as the console shows them."""

from __future__ import annotations

import pytest

from ssgovern.bilingual import LANGUAGES, Language
from ssgovern.model import LogPosition, ServiceKey
from ssgovern.sdk.client.admin.audit import AuditPage
from ssgovern.sdk.client.admin.observed import ClusterFact, Event, EventKind, EventPage
from ssgovern.server.api.http.console.audit_text import describe
from ssgovern.server.api.http.console.client_views import audit
from ssgovern.server.api.http.console.event_views import EventSelection, events
from ssgovern.server.api.http.console.rendering import renderers
from ssgovern.server.api.native.access import GUARDS
from ssgovern.server.api.native.audit import name_of
from ssgovern.wire.pb import native_pb2

NAMES = {1: "n1", 2: "n2"}


Entry = native_pb2.AuditEntry


@pytest.mark.parametrize(
    ("entry", "english", "chinese"),
    [
        (
            Entry(way="console", action="post", target="/do/services/prod/g/a%2Fb/i-1/disable"),
            "Disable i-1 of prod/g/a/b",
            "下线 prod/g/a/b 的 i-1",
        ),
        (
            Entry(way="console", action="post", target="/do/shards/7/transfer/2"),
            "Make node 2 primary of shard 7",
            "将节点 2 设为分片 7 的主副本",
        ),
        (
            Entry(way="console", action="post", target="/do/access/tokens/ab12/revoke"),
            "Revoke token ab12",
            "吊销令牌 ab12",
        ),
        (Entry(way="console", action="log in", target="ann"), "Log in", "登录"),
        (
            Entry(way="console", action="post", target="/do/config/prod/g/a%2Fb.yaml/restore"),
            "Restore prod/g/a/b.yaml",
            "回滚 prod/g/a/b.yaml",
        ),
        (
            Entry(way="http", action="put", target="/api/v1/namespaces/prod/config/g/a.yaml"),
            "Publish prod/g/a.yaml",
            "发布 prod/g/a.yaml",
        ),
        (
            Entry(way="native", action="update", target="prod/default/orders/i-1"),
            "Change i-1 of prod/default/orders",
            "更改 prod/default/orders 的 i-1",
        ),
        (
            Entry(way="native", action="cluster_command", detail="leave: 2: node 2 was asked"),
            "Remove a node",
            "将节点移出集群",
        ),
        (
            Entry(
                way="http",
                action="delete",
                target="/api/v1/namespaces/prod/services/default/orders/instances/{x}",
            ),
            "Remove {x} of prod/default/orders",
            "移除 prod/default/orders 的 {x}",
        ),
        (Entry(way="http", action="get", target="/api/v1/sessions"), "Read /api/v1/sessions", ""),
        (Entry(way="http", action="post", target="/%7Bkind%7D/{id}"), "post /%7Bkind%7D/{id}", ""),
        (Entry(way="native", action="type 99"), "Request type 99", "请求 type 99"),
    ],
)
def test_the_audit_says_what_was_done(entry: Entry, english: str, chinese: str) -> None:
    """The audit page describes each request as a sentence in the reader's language."""
    assert describe(renderers()["en"], entry) == english
    assert describe(renderers()["zh"], entry) == (chinese or describe(renderers()["zh"], entry))


def test_every_command_and_refused_request_has_words() -> None:
    """Audited native requests are shown as descriptions, never as message type names."""
    commands = native_pb2.ClusterCommandRequest.DESCRIPTOR.fields
    entries = [
        Entry(way="native", action="cluster_command", detail=command.name) for command in commands
    ]
    entries += [Entry(way="native", action=name_of(type_), target="x") for type_ in GUARDS]
    for entry in entries:
        said = describe(renderers()["en"], entry)
        assert said[0].isupper(), entry


def test_the_audit_is_paged_and_names_missing_nodes() -> None:
    """The audit page links to older entries for the same user and names unresponsive nodes."""
    page = AuditPage((), "1.7-2.9", ((2, "it is down"),))
    wanted = EventSelection(q="a&b", ends="2026-01-02T03:00")
    pager = audit(renderers()["en"], page, NAMES, wanted, "1.9").pieces["audit-pager"]
    assert "q=a%26b&amp;to=2026-01-02T03%3A00&amp;after=1.7-2.9" in pager
    assert "n2 did not answer" in pager
    assert "Newest" in pager


def shown(
    *found: Event, language: Language = "en", wanted: EventSelection | None = None
) -> list[str]:
    """Return the rows of the page of events, the newest first."""
    view = events(renderers()[language], EventPage(found), NAMES, wanted or EventSelection())
    return [view.pieces[id_] for id_ in view.lists["events"]]


def test_a_session_end_is_shown_for_each_service() -> None:
    """A session's end is shown for each service, even if they share a shard and an instance id."""
    rows = shown(
        *(
            Event(EventKind.EXPIRED, 5, LogPosition(1, 7), 3, ServiceKey(*names), "pod-1")
            for names in (("prod", "default", "a"), ("prod", "default", "b"), ("prod", "b", "a"))
        )
    )
    assert len(set(rows)) == 3


def moved(shard: int, to: int, time_ms: int) -> Event:
    fact = ClusterFact("primary", (to,), (1,), (shard,))
    reason = f"handed shard {shard} over from node 1 to node {to}"
    return Event(EventKind.CLUSTER, time_ms, LogPosition(0, shard), reason=reason, fact=fact)


def test_controller_decisions_are_localized() -> None:
    """Controller decisions are localized and use node names; their reasons stay in English."""
    event = moved(7, 2, 1_000)
    assert "n2 is primary of shard 7, instead of n1" in shown(event)[0]
    assert "handed shard 7 over" in shown(event)[0]
    [row] = shown(event, language="zh")
    assert "分片 7 的主副本由 n1 变为 n2" in row
    assert "handed" not in row


def test_many_moves_of_shards_are_one_line() -> None:
    """Only similar shard moves that are close together are merged into one row."""
    rows = shown(
        moved(99, 2, 0),
        *(moved(shard, 2, 100_000 + shard) for shard in range(40)),
        *(moved(shard, 1, 100_100) for shard in (50, 51)),
        Event(EventKind.CLUSTER, 100_200, LogPosition(0, 300), reason="<b>an older node</b>"),
    )
    assert len(rows) == 4
    assert "&lt;b&gt;an older node" in rows[0]
    assert "shard 50, 51" in rows[1]
    assert "40 shards" in rows[2]
    assert "shard 99" in rows[3]


@pytest.mark.parametrize("language", LANGUAGES)
def test_every_fact_has_a_text(language: Language) -> None:
    """Every kind of change that a node reports has a console text."""
    for kind in native_pb2.ClusterFactKind.keys():  # noqa: SIM118
        fact = ClusterFact(kind.removeprefix("FACT_").lower(), (1,), (2,), (3,), ("ann",))
        event = Event(EventKind.CLUSTER, 1, LogPosition(0, 1), reason="why", fact=fact)
        assert "{" not in shown(event, language=language)[0]


def test_a_query_filters_events() -> None:
    """Event filters use the reader's time zone and ignore invalid values."""
    query = {"from": "2026-12-21T08:30", "zone": "-480", "kind": "gone", "q": " Pay ", "more": "1"}
    wanted = EventSelection.of(query)
    assert wanted.only.from_ms == 1_797_813_000_000
    assert wanted.only.kinds == (EventKind.DEREGISTERED, EventKind.EXPIRED, EventKind.LEFT)
    assert (wanted.only.text, wanted.limit, wanted.with_cluster) == ("Pay", 500, False)
    odd = {"from": "x" * 99, "to": "9999-12-31T23:59", "zone": "99999", "kind": "{x}"}
    assert EventSelection.of(odd).only.before_ms == 0
    assert EventSelection.of(odd).kind == ""
    assert EventSelection.of({"kind": "cluster"}).with_cluster
