"""The tests of every `RecordStore`. A test class inherits `RecordStoreContract` for each store."""

from __future__ import annotations

import secrets
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from ssgovern.capabilities.telemetry import queries as q
from ssgovern.capabilities.telemetry.search import SearchTerm
from ssgovern.errors import NotFoundError
from support.telemetry import CLIENT, Stores, key_values, now_ms, report, span, spans_of

ODD_TEXTS = (
    *(
        '" OR *',
        "' or 1=1 --",
        "` | drop _msg",
        "a|b",
        "*",
        ".*",
        "(?i)x",
        "%_",
        "[a-",
        "\\",
        '\\"',
    ),
    *("} {", "# c", "x\ny\tz", "\x00\x7f", "\u2028", "订单 🙂", "ÄÖü", "007", "1e3", " pad ", "-"),
    *("10.0.0.1", "2026-01-02T03:04:05.000Z", "in(a)", "$x^"),
)


class StoreUnderTest:
    """Stores at the real time, with a namespace that no other test uses."""

    def __init__(self, stores: Stores) -> None:
        self.stores = stores
        stores.now_ms = now_ms()
        self.at_ms = stores.now_ms - 1000
        self.namespace = f"n{secrets.token_hex(4)}"

    def span(self, *arguments: Any, **fields: Any) -> dict[str, Any]:
        return span(*arguments, **{"at_ms": self.at_ms, **fields})

    def send_spans(self, service: str, *spans: dict[str, Any], **resource: str) -> None:
        body = spans_of(service, *spans, resource=resource)
        assert not self.stores.send("traces", body, namespace=self.namespace).dropped

    def send_logs(self, service: str, *logs: dict[str, Any], **fields: Any) -> None:
        timed = [{"time_us": self.at_ms * 1000 + i, **log} for i, log in enumerate(logs)]
        body = report(service, namespace=self.namespace, logs=timed, **fields)
        assert not self.stores.send("report", body).dropped

    def ask(self, kind: Any, visible: Any = None, **fields: Any) -> Any:
        return self.stores.ask(kind(**{"namespace": self.namespace, **fields}), visible=visible)

    def traces(self, **fields: Any) -> list[bytes]:
        return [bytes.fromhex(trace.trace_id) for trace in self.ask(q.TracesQuery, **fields).traces]

    def bodies(self, **fields: Any) -> list[str]:
        return [log.body for log in self.ask(q.LogsQuery, **fields).logs]


class RecordStoreContract:
    def records(self, request: pytest.FixtureRequest) -> Any:
        """Return the store, or None for the default."""

    def settle(self) -> None:
        """Return once everything that was written can be read."""

    @pytest.fixture
    def store(self, request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[StoreUnderTest]:
        with closing(Stores(tmp_path, records=self.records(request))) as stores:
            yield StoreUnderTest(stores)

    def test_a_trace_comes_back_whole(self, store: StoreUnderTest) -> None:
        """Ids, times, attributes, events, resources and logs are returned as they were sent."""
        ids = {"trace_id": b"\xff" * 8 + b"\x00\x01" * 4, "span_id": b"\x80" + bytes(7)}
        start_ns = store.at_ms * 10**6 + 123_000
        root = store.span(2, {"http.route": "/o", "n": 7}, start_time_unix_nano=start_ns, **ids)
        child = store.span(
            CLIENT,
            {"peer.service": "db", "ssg.lane": "gray"},
            at_ms=store.at_ms + 1,
            trace_id=ids["trace_id"],
            parent_span_id=ids["span_id"],
            name="",
            status={"code": 2, "message": "no"},
            events=[{"name": "exception", "time_unix_nano": start_ns}],
        )
        store.send_spans("web", root, **{"service.version": "1.0", "host.name": "box"})
        store.send_spans("orders", child)
        store.send_logs("web", {"body": "", "severity": 17, "attributes": {"k": '"v"'}, **ids})
        self.settle()
        trace = store.ask(q.TraceQuery, trace_id=ids["trace_id"].hex().upper())
        first, second = trace.spans
        assert (first.span_id, first.parent_id) == (ids["span_id"].hex(), "")
        assert (first.start_us, first.duration_us) == (start_ns // 1000, 9_877)
        assert (first.route, first.version, first.machine) == ("/o", "1.0", "box")
        assert first.attributes == {"http.route": "/o", "n": "7"}
        assert trace.resources[first.resource]["host.name"] == "box"
        assert (second.parent_id, second.name, second.kind) == (first.span_id, "", "client")
        assert (second.failed, second.message, second.peer) == (True, "no", "db")
        assert (second.lane, second.events[0].name) == ("gray", "exception")
        [line] = trace.logs
        assert (line.body, line.level, line.attributes) == ("", "error", {"k": '"v"'})
        assert (line.span_id, line.time_us) == (first.span_id, store.at_ms * 1000)
        assert not trace.missing
        with pytest.raises(NotFoundError):
            store.ask(q.TraceQuery, trace_id="f" * 16)

    def test_a_callee_without_spans_has_its_callers(self, store: StoreUnderTest) -> None:
        """A dead service and a database have traces and statements; a poll is not slow."""
        root = store.span(2, {"http.route": "/o"}, ms=900)
        below = {"trace_id": root["trace_id"], "parent_span_id": root["span_id"]}
        dead = store.span(CLIENT, {"peer.service": "pay"}, status={"code": 2}, **below)
        statements = [
            store.span(CLIENT, {"db.system": "mysql", "db.statement": text}, ms=ms, **below)
            for text, ms in (("SELECT 1", 400), ("SELECT 2", 200), ("COMMIT", 5))
        ]
        poll = store.span(5, {"messaging.operation": "receive"}, ms=990)
        store.send_spans("web", root, dead, poll, *statements)
        self.settle()
        assert store.traces(service="pay", failed=True) == [root["trace_id"]]
        assert store.traces(service="pay", visible=["pay"]) == []
        for service in ("mysql", "web"):
            assert store.traces(service=service, order="slowest") == [root["trace_id"]]
        found = store.ask(q.StatementsQuery, service="mysql").statements
        assert [(row.statement, row.calls, row.mean_ms, row.max_ms) for row in found] == [
            ("SELECT ?", 2, 300, 400),
            ("COMMIT", 1, 5, 5),
        ]
        hops = store.ask(q.CallTreeQuery, service="web", route="GET /o").hops
        assert [(hop.service, hop.calls) for hop in hops] == [("web", 1), ("mysql", 3), ("pay", 1)]

    def test_a_large_trace_keeps_its_failures(self, store: StoreUnderTest) -> None:
        """A late and short failed span is returned with its ancestors and its links."""
        root = store.span(ms=900, at_ms=store.at_ms - 900)
        ids = {"trace_id": root["trace_id"], "parent_span_id": root["span_id"]}
        steps = [store.span(1, at_ms=store.at_ms - 800, **ids) for _ in range(2_100)]
        parent = store.span(1, ms=2, **ids)
        link = {"trace_id": b"\x07" * 16, "span_id": b"\x08" * 8}
        ids["parent_span_id"] = parent["span_id"]
        failed = store.span(1, ms=1, status={"code": 2}, links=[link], **ids)
        store.send_spans("job", root, *steps, parent, failed)
        self.settle()
        trace = store.ask(q.TraceQuery, trace_id=root["trace_id"].hex())
        assert (len(trace.spans), trace.more) == (2_000, True)
        kept = [record.span_id for record in (trace.spans[0], *trace.spans[-2:])]
        assert kept == [record["span_id"].hex() for record in (root, parent, failed)]
        assert [(link.trace_id, link.span_id) for link in trace.spans[-1].links] == [
            ("07" * 16, "08" * 8)
        ]

    def test_spans_are_found_by_each_condition(self, store: StoreUnderTest) -> None:
        """Each condition selects exactly its spans, in the order that was asked for."""
        slow = store.span(2, {"http.route": "/a"}, ms=1000, at_ms=store.at_ms - 60_000)
        failed = store.span(ms=90, status={"code": 2}, at_ms=store.at_ms - 1)
        call = store.span(CLIENT, {"peer.service": "db", "ssg.lane": "gray"}, ms=200, name="get")
        store.send_spans("a", slow, failed)
        store.send_spans("ab", call, **{"service.version": "2", "service.instance.id": "i"})
        self.settle()
        for fields, wanted in [
            ({}, [call, failed, slow]),
            ({"order": "slowest"}, [slow, call, failed]),
            ({"limit": 1}, [call]),
            ({"service": "a"}, [failed, slow]),
            ({"failed": True}, [failed]),
            ({"min_ms": 200}, [call, slow]),
            ({"max_ms": 200}, [call, failed]),
            ({"route": "GET /a"}, [slow]),
            ({"since": str(store.at_ms)}, [call]),
            ({"until": str(store.at_ms)}, [failed, slow]),
            ({"since": "", "until": "9999999999999"}, [call, failed, slow]),
            *(({k: v}, [call]) for k, v in {"name": "get", "peer": "db", "lane": "gray"}.items()),
            *(({k: v}, [call]) for k, v in {"version": "2", "instance": "i"}.items()),
        ]:
            assert store.traces(**fields) == [record["trace_id"] for record in wanted], fields
        assert store.ask(q.SpanNamesQuery).names == ["a", "ab"]
        assert store.ask(q.SpanNamesQuery, service="ab").names == ["get"]

    def test_logs_are_found_by_each_condition(self, store: StoreUnderTest) -> None:
        """Text matches inside words and in any case, and the newest lines come first."""
        store.send_logs(
            "a", {"body": "Timeouts", "severity": 17}, {"body": "ok", "lane": "gray"}, {"body": ""}
        )
        self.settle()
        assert store.bodies() == ["", "ok", "Timeouts"]
        assert store.bodies(text="MEOUT") == store.bodies(level="warning") == ["Timeouts"]
        assert store.bodies(lane="gray") == ["ok"]
        assert store.bodies(text="-") == store.bodies(service="b") == []
        assert store.ask(q.LogsQuery, limit=2).more

    def test_logs_are_searched_by_words_phrases_and_fields(self, store: StoreUnderTest) -> None:
        """All terms must match: words in bodies and values, fields whole and wherever they are."""
        thrown = {"exception.type": "KeyError", "stack": 'at "a"\nno stock left', "order": "77"}
        bodies = "Failed", "order=778 left", '{"order": 77} no stock', "paid order=77."
        first = {"attributes": thrown, "severity": 17, "trace_id": b"\xab" * 16}
        second = {"attributes": {"query": "a=1&user=bob"}, "severity": 13, "lane": "gray"}
        store.send_logs("a", {"body": bodies[0], **first}, {"body": bodies[1], **second})
        later = [{"body": bodies[n], "time_us": store.at_ms * 1000 + n} for n in (2, 3)]
        store.send_logs("b", *later, machine="box")
        self.settle()
        for text, wanted in {
            "keyerror FAILED": [0],
            "stock no": [2, 0],
            '"stock left"': [0],
            '"left stock"': [],
            "exception": [],
            "nno": [],
            "order=77": [3, 2, 0],
            "order=77 service=b": [3, 2],
            "exception.type=KeyError": [0],
            "exception.type=Key": [],
            "type=KeyError": [],
            "user=bob": [1],
            "level=WARN lane=gray": [1],
            "host.name=box machine=box paid": [3],
            "host.name=bo": [],
            "AB" * 16: [0],
            "“stock left” order＝77": [0],
            "'stock left'": [0],
            "order=77 !keyerror": [3, 2],
            '!"no stock" level!=warn': [3],
            "service!=b host.name!=box exception.type!=KeyError": [1],
        }.items():
            assert store.bodies(text=text) == [bodies[index] for index in wanted], text

    def test_spans_are_searched_by_words_and_fields(self, store: StoreUnderTest) -> None:
        """Names, attributes of any type, exceptions and the sender's resource are searched."""
        thrown = {"name": "exception", "attributes": key_values({"exception.type": "KeyError"})}
        failed = store.span(2, {"status": 500, "note": "缺货 " + "x" * 300}, events=[thrown])
        other = store.span(
            2,
            {"status": 404, "http.route": "/a", "guid:x-request-id": "a=b"},
            at_ms=store.at_ms - 1,
        )
        store.send_spans("a", failed, env="prod")
        store.send_spans("b", other)
        self.settle()
        for text, wanted in {
            "WORK": [failed, other],
            "keyerror 缺货": [failed],
            "exception.type=KeyError env=prod": [failed],
            "status=500": [failed],
            "404": [other],
            "status=50": [],
            "route=/a service=b": [other],
            "env=prod status=404": [],
            "status!=500": [other],
            "!404 env!=test": [failed],
            "guid:x-request-id=a=b": [other],
        }.items():
            assert store.traces(text=text) == [record["trace_id"] for record in wanted], text

    def test_lines_are_counted_by_time_level_and_exception(self, store: StoreUnderTest) -> None:
        """A summary counts the lines that the same search lists."""
        at_ms = store.at_ms // 5000 * 5000

        def line(ago_ms: int, kind: str = "") -> dict[str, Any]:
            thrown = {"attributes": {"exception.type": kind}, "severity": 17} if kind else {}
            return {"time_us": (at_ms - ago_ms) * 1000, "body": "x", **thrown}

        store.send_logs("a", line(5001, "Key"), line(5000), line(1, 'O"dd'), line(2), line(3, "Z"))
        store.send_logs("b", line(0, "Key"), {"body": "other"})
        self.settle()
        found = store.ask(q.LogSummaryQuery, text="x -", step_ms=5000)
        assert not found.points
        found = store.ask(q.LogSummaryQuery, text="x", step_ms=5000, limit=2)
        assert [(point.time_ms - at_ms, point.levels) for point in found.points] == [
            (-10_000, {"error": 1}),
            (-5000, {"error": 2, "info": 2}),
            (0, {"error": 1}),
        ]
        assert [
            (exception.type, exception.lines, exception.services) for exception in found.exceptions
        ] == [
            ("Key", 2, ["a", "b"]),
            ('O"dd', 1, ["a"]),
            ("(other)", 1, ["a"]),
        ]
        first = found.exceptions[0]
        assert (first.first_us, first.last_us) == ((at_ms - 5001) * 1000, at_ms * 1000)
        assert len(store.ask(q.LogSummaryQuery, ["b"]).exceptions) == 1

    def test_the_lines_around_one_are_its_neighbours(self, store: StoreUnderTest) -> None:
        """Neighbours are found within one microsecond and across minutes, whatever the range."""
        early_us = (store.at_ms - 1_800_000) * 1000
        times = [early_us + us for us in (-2, -1, *[0] * 40, 10**7, 10**8, 10**9)]
        store.send_logs("a", *({"body": str(n), "time_us": us} for n, us in enumerate(times)))
        self.settle()
        lines = store.ask(q.LogsQuery, since="1h").logs[::-1]
        assert store.bodies(since="1h", limit=6) == [str(n) for n in range(44, 38, -1)]
        for at, wanted in {1: range(4), 20: range(18, 23), 41: range(39, 44)}.items():
            place = {"around_us": lines[at].time_us, "around_id": lines[at].id}
            assert store.bodies(limit=5, **place) == [str(n) for n in reversed(wanted)]

    def test_text_stays_text(self, store: StoreUnderTest) -> None:
        """Whatever characters a text has, it is returned unchanged and matches only itself."""
        spans = {text: store.span(name=text) for text in ODD_TEXTS}
        store.send_spans("a", *spans.values())
        store.send_logs("a", *({"body": text} for text in ODD_TEXTS))
        store.send_logs("b", *({"body": text, "attributes": {"k": text}} for text in ODD_TEXTS))
        self.settle()
        assert store.ask(q.SpanNamesQuery, service="a").names == sorted(ODD_TEXTS)
        for text, sent in spans.items():
            assert store.traces(name=text) == [sent["trace_id"]], text
            holding = [other for other in reversed(ODD_TEXTS) if text.lower() in other.lower()]
            phrase = str(SearchTerm("", text.upper()))
            assert store.bodies(text=phrase, service="a") == holding, text
            assert store.bodies(text=phrase, service="b") == holding, text
            assert text in store.bodies(text=text), text
            assert store.bodies(text=str(SearchTerm("k", text))) == [text], text
            assert sent["trace_id"] in store.traces(text=phrase), text

    def test_a_reader_sees_only_its_namespace_and_services(self, store: StoreUnderTest) -> None:
        """Patterns of rights match whole names, and only their stars are special."""
        sent = {name: store.span() for name in ("shop.web", "shopXweb", "myshop.web", "bank")}
        for service, record in sent.items():
            store.send_spans(service, record)
            store.send_logs(service, {"body": service})
        self.settle()
        for visible, wanted in [
            (["shop.*"], ["shop.web"]),
            (["ban", "shop.web"], ["shop.web"]),
            (["bank", "*Xweb"], ["bank", "shopXweb"]),
            (["*"], sorted(sent)),
            ([], []),
        ]:
            assert sorted(store.bodies(visible=visible)) == wanted
            assert store.ask(q.SpanNamesQuery, visible).names == wanted
            assert set(store.traces(visible=visible)) == {sent[name]["trace_id"] for name in wanted}
        with pytest.raises(NotFoundError):
            store.ask(q.TraceQuery, ["shop.*"], trace_id=sent["bank"]["trace_id"].hex())
        assert not store.traces(namespace=store.namespace[:-1])

    def test_the_largest_records_are_kept(self, store: StoreUnderTest) -> None:
        """Records at the limits are stored, even if every character needs an escape."""
        attributes = {f"k{number}": "\x01" * 8000 for number in range(5)}
        large = store.span(2, attributes)
        store.send_spans("a", large)
        store.send_logs("a", {"body": "\x01" * 8192, "attributes": attributes})
        self.settle()
        assert store.traces() == [large["trace_id"]]
        assert store.bodies() == ["\x01" * 8192]

    def test_what_is_written_twice_is_shown_once(self, store: StoreUnderTest) -> None:
        """A span that two requests carry appears once."""
        repeated = store.span()
        store.send_spans("a", repeated)
        store.send_spans("a", repeated, store.span())
        self.settle()
        assert len(store.traces()) == 2
        assert len(store.ask(q.TraceQuery, trace_id=repeated["trace_id"].hex()).spans) == 1
