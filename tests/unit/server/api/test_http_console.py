"""The console without a browser: headers, methods, languages, sizes and live updates."""

from __future__ import annotations

import asyncio
import re
import string
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from unittest.mock import Mock, PropertyMock, patch

import httpx
import pytest
from starlette.types import Message
from support.builders import ORDERS
from support.node_cores import Answer, Wire
from support.nodes import Stage, for_real
from support.ports import free_port
from support.web import Site

from ssgovern import limits
from ssgovern.bilingual import LANGUAGES
from ssgovern.errors import ShuttingDownError, UnavailableError
from ssgovern.model import NodeId, Reach, ServiceKey, ShardId
from ssgovern.sdk.client.admin.observed import EventKind, FieldChange
from ssgovern.sdk.client.registry import Registry
from ssgovern.server.api.http.console import live, views
from ssgovern.server.api.http.console.console import Console
from ssgovern.server.api.http.console.event_views import item_of
from ssgovern.server.api.http.console.extensions import extensions
from ssgovern.server.api.http.console.live import difference
from ssgovern.server.api.http.console.rendering import View, count, dom_id, renderers, size, span
from ssgovern.server.api.http.console.summary import ClusterSummary
from ssgovern.server.api.http.console.texts import OWN_TEXTS, TEXTS, language_of
from ssgovern.server.api.http.port.app import HttpApp
from ssgovern.server.health.findings import Level, found
from ssgovern.server.node.config.keys import HttpConfig
from ssgovern.server.node.http import NodeBackend
from ssgovern.server.service.access import Access, Principal
from ssgovern.server.service.roles import BUILT_IN
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import native_pb2

BASE = "http://127.0.0.1:7421"
HTML = {"accept": "text/html"}
OURS = {"x-ss-govern-console": "1", "host": "127.0.0.1:7421"}


class Unreachable:
    """A cluster client that cannot reach any node."""

    async def registry(self, namespace: str = "", reach: Reach | None = None) -> Registry:
        raise UnavailableError("no node answers")

    async def applications(self, *_question: object) -> None:
        await self.registry()

    async def primaries_of(self, shards: Iterable[ShardId]) -> dict[NodeId, list[ShardId]]:
        raise UnavailableError("no node answers")

    async def call(self, *_question: object, **_how: object) -> object:
        raise UnavailableError("no node answers")


class Silent:
    """A cluster client whose nodes are reachable but never respond."""

    async def registry(self, namespace: str = "", reach: Reach | None = None) -> Registry:
        await asyncio.Event().wait()
        raise AssertionError("it is never set")

    async def applications(self, *_question: object) -> None:
        await self.registry()

    async def primaries_of(self, *_arguments: object, **_options: object) -> None:
        await asyncio.Event().wait()

    events_of = call = primaries_of


def console_of(site: Site) -> Console:
    site.cluster_client = Unreachable()  # type: ignore[assignment]
    return Console(site, lambda: 1_000)


def ask(
    site: Site,
    target: str,
    method: str = "GET",
    headers: dict[str, str] | None = None,
    console: Console | None = None,
) -> httpx.Response:
    async def asking() -> httpx.Response:
        pages = console or console_of(site)
        transport = httpx.ASGITransport(app=HttpApp(site, ("site.example",), pages))
        async with httpx.AsyncClient(transport=transport, base_url=BASE) as client:
            answer = await client.request(method, target, headers=headers)
        await pages.close()
        return answer

    return asyncio.run(asking())


PAGES = (
    "/",
    "/services",
    "/services/prod/default/orders",
    "/config",
    "/config/prod/default/orders",
    "/rules",
    "/rules/prod/default/orders",
    "/rules/prod/default/%2A",
    "/gateway",
    "/cluster",
)


@pytest.mark.parametrize("page", PAGES)
def test_pages_run_nothing_that_is_not_ours(page: str) -> None:
    """Every page has no inline script and a policy that allows only the console's own files."""
    site = Site()
    site.register("a")
    answer = ask(site, page, headers=HTML)
    assert answer.status_code == 200
    policy = answer.headers["content-security-policy"]
    assert "default-src 'none'" in policy
    assert "script-src 'self';" in policy
    assert "unsafe" not in policy
    assert answer.headers["x-content-type-options"] == "nosniff"
    assert "frame-ancestors 'none'" in policy
    assert re.findall(r"<script(?![^>]*\ssrc=)", answer.text) == []
    assert re.findall(r"\s(?:style|on\w+)=", answer.text) == []
    assert re.findall(r"""(?:src|href)=["']?(?:https?:)?//""", answer.text) == []


def test_names_are_text() -> None:
    """Names of services and instances are escaped wherever they are shown."""
    site = Site()
    evil = ServiceKey("default", "default", "<script>x</script>&\"'")
    site.register("<img/src=x>", key=evil)
    for page in ("/", "/services", "/services/default/default/%3Cscript%3Ex%3C%2Fscript%3E&%22'"):
        text = ask(site, page, headers=HTML).text
        assert "<script>x" not in text
        assert "<img/src" not in text
    assert "&lt;script&gt;x" in text


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({}, 403),
        ({"origin": "http://127.0.0.1:7421"}, 403),
        ({**OURS, "origin": "http://evil.example"}, 403),
        ({**OURS, "sec-fetch-site": "cross-site"}, 403),
        ({**OURS, "origin": "null"}, 403),
    ],
)
def test_cross_site_actions_are_rejected(headers: dict[str, str], status: int) -> None:
    """An action that does not come from a console page is rejected before it is processed."""
    site = Site()
    site.register("a")
    target = "/do/services/default/default/orders/a/disable"
    assert ask(site, target, "POST", headers).status_code == status


def test_an_operator_override_can_be_undone() -> None:
    """The undo button is shown as long as an operator override exists."""
    site = Site()
    site.register("a")
    site.register("b")
    request = native_pb2.UpdateRequest(service=key_to_wire(ORDERS), instance_id="b", any_owner=True)
    request.change.weight = 7.0
    operator, _, _ = site.rig.hello("operator", Wire("operator"))
    site.rig.registry.update(operator, request, Answer())
    site.rig.commit()
    page = ask(site, "/services/prod/default/orders", headers=HTML).text
    assert "/do/services/prod/default/orders/a/reset" not in page
    assert "/do/services/prod/default/orders/b/reset" in page


def test_nothing_changes_by_reading() -> None:
    """An action cannot be triggered by GET."""
    answer = ask(Site(), "/do/services/default/default/orders/a/disable", headers=OURS)
    assert answer.status_code == 400


def test_assets_are_cached_by_hash() -> None:
    """Asset URLs contain a hash and are cacheable forever; another hash is not found."""
    site = Site()
    page = ask(site, "/", headers=HTML).text
    addresses = re.findall(r'(?:src|href)="(/static/[^"#]+)', page)
    assert len(addresses) >= 6
    for address in addresses:
        answer = ask(site, address)
        assert answer.status_code == 200
        assert "immutable" in answer.headers["cache-control"]
    assert ask(site, "/static/0000000000000000/console.css").status_code == 404
    assert ask(site, "/static/..%2F..%2Fconsole.py/x").status_code == 404


@pytest.mark.parametrize("page", ["/", "/services/default/default/orders", "/events"])
def test_a_page_does_not_wait_for_nodes_that_hang(page: str) -> None:
    """A page renders from local data without waiting for unresponsive nodes."""
    site = Site()
    site.cluster_client = Silent()  # type: ignore[assignment]
    answer = ask(site, page, headers=HTML, console=Console(site, lambda: 1_000))
    assert answer.status_code == 200
    assert "still waiting for the nodes" in answer.text


def test_a_page_that_is_not_there() -> None:
    """A missing page returns HTML to browsers and a problem document to other clients."""
    assert "<h1>Page not found</h1>" in ask(Site(), "/nothing", headers=HTML).text
    answer = ask(Site(), "/nothing")
    assert answer.status_code == 404
    assert answer.headers["content-type"] == "application/problem+json"


def test_unwritable_shards_are_reported() -> None:
    """Shards with too few in-sync replicas to accept writes are shown as more than a warning."""

    class TooFew(Site):
        def cluster_status(self, *, shards: bool) -> native_pb2.ClusterStatusResponse:
            status = super().cluster_status(shards=shards)
            status.min_in_sync, status.term, status.controller_heard = 2, 1, True
            return status

    page = ask(TooFew(), "/", headers=HTML).text
    assert "Something is broken" in page
    assert "below the 2 copies writes need" in page


@pytest.mark.parametrize(
    ("level", "headline"),
    [
        ("bad", "出现故障"),
        ("degraded", "需要关注"),
        ("warning", "需要关注"),
        ("advice", "一切正常"),
    ],
)
def test_health_checks_are_shown_with_their_remedies(level: Level, headline: str) -> None:
    """The Overview and the Cluster page show the findings of `cluster status`, as text."""
    site = Site()
    site.findings = (found("settings-differ", level, key="<b>"),)
    health = asyncio.run(site.health())
    alone = views.overview(renderers()["zh"], ClusterSummary(site), health)
    assert f"<h2>{headline}</h2>" in alone.pieces["health"]
    overview, cluster = (
        ask(site, f"{path}?lang=zh", headers=HTML).text for path in ("/", "/cluster")
    )
    for page in (overview, cluster):
        assert "各节点的 &lt;b&gt; 不一致" in page
        assert "请在每个节点上设置相同的值" in page
    assert '<span class="version">1.0</span>' in cluster


def test_a_team_learns_only_the_health_rating() -> None:
    """A user who may not open the Cluster page sees no finding on the Overview either."""
    site = Site()
    site.findings = (found("settings-differ", "bad", key="tls.ca"),)
    site.cluster_client = Unreachable()  # type: ignore[assignment]
    console = Console(site, lambda: 1_000, Watchman(ORDERS))
    page = ask(site, "/", headers=HTML, console=console).text
    assert "tell its operators" in page
    assert "tls.ca" not in page


def test_many_services_make_a_small_page() -> None:
    """A page stays within 300 KB however many services exist."""
    site = Site()
    for number in range(2_000):
        site.register("a", key=ServiceKey("default", "default", f"service-{number:05}"))
    for page in ("/", "/services", "/services?first=1950", "/services?q=service-0199"):
        answer = ask(site, page, headers=HTML)
        assert answer.status_code == 200
        assert len(answer.content) < 300_000
    assert "1–10 of 10" in answer.text


def test_language_follows_the_browser_and_the_choice() -> None:
    """The user's language choice is remembered and overrides the browser's preference."""
    site = Site()
    chinese = {**HTML, "accept-language": "fr, zh-CN;q=0.9, en;q=0.8"}
    assert "总览" in ask(site, "/", headers=chinese).text
    answer = ask(site, "/?lang=en", headers=chinese)
    assert "Overview" in answer.text
    assert "ssgovern-language=en" in answer.headers["set-cookie"]
    kept = {**chinese, "cookie": "ssgovern-language=en"}
    assert "Overview" in ask(site, "/", headers=kept).text
    assert language_of("zh;q=x, en;q=0.1", "") == "en"


def test_words_are_there_in_both_languages() -> None:
    """Every text has the same placeholders in both languages."""

    def gaps(text: str) -> set[str]:
        return {name for _, name, _, _ in string.Formatter().parse(text) if name}

    for name, texts in TEXTS.items():
        assert len(texts) == len(LANGUAGES), name
        assert all(texts), name
        assert gaps(texts[0]) == gaps(texts[1]), name


def test_every_built_in_role_is_described() -> None:
    """The access page has a text for each built-in role, including those of capabilities."""
    assert {f"role_is_{name.replace('-', '_')}" for name in BUILT_IN} <= TEXTS.keys()


def test_only_changed_parts_are_sent() -> None:
    """A page known to the node receives only changes; an unknown page receives everything."""
    before = View({"a": "1", "b": "2"}, {"list": ["a"]}, {"rate": [(1, 1.0)]})
    after = View({"a": "1", "b": "3"}, {"list": ["a"]}, {"rate": [(1, 1.0), (2, 2.0)]})
    assert difference(before, before) == {}
    assert difference(before, after) == {"pieces": {"b": "3"}, "points": {"rate": [(2, 2.0)]}}
    assert difference(None, after)["all"] is True


def test_a_long_query_is_cut() -> None:
    """An overlong query does not make a page fail."""
    site = Site()
    for query in ("first=x", "first=-1", "first=999999999", "q=" + "x" * 5000, "sort=evil", "%FF"):
        assert ask(site, f"/services?{query}", headers=HTML).status_code == 200


def test_numbers_are_written_for_people() -> None:
    """Counts, sizes and times are formatted compactly."""
    assert count(1234567) == "1,234,567"
    sizes = [size(n) for n in (5, 2048, 5 << 20, 3 << 40)]
    assert sizes == ["5 B", "2.0 KiB", "5.0 MiB", "3.0 TiB"]
    assert [span(ms) for ms in (5, 61_000, 7_260_000, 90_000_000)] == [
        "5 ms",
        "1 min 1 s",
        "2 h 1 min",
        "1 d 1 h",
    ]
    assert dom_id("s", "a/b", "..") == "s-a_2Fb-.."
    assert not re.search(r"[\s\"'<>&%/]", dom_id("i", "a b\"'<>&/%"))


def test_services_with_similar_names_are_all_shown() -> None:
    """Services with similar namespaces, groups and names get distinct row ids."""
    site = Site()
    site.register("a", key=ServiceKey("prod", "eu-default", "orders"))
    site.register("a", "b", key=ServiceKey("prod-eu", "default", "orders"))
    page = ask(site, "/services", headers=HTML).text
    for path in ("prod/eu-default/orders", "prod-eu/default/orders"):
        assert page.count(f'href="/services/{path}"') == 1
    assert dom_id("i", "a b") != dom_id("i", "a_20b")


def test_streams_are_limited() -> None:
    """A page over the stream limit is notified, and the page cache is bounded."""
    console = console_of(Site())
    for _ in range(3 * limits.CONSOLE_STREAMS_MAX):
        console.streams.remember(View())
    assert len(console.streams._shown) == limits.CONSOLE_STREAMS_MAX
    assert ORDERS.service


def test_a_page_from_another_node_gets_a_full_update() -> None:
    """A page rendered by another node, as behind a load balancer, receives a full update."""
    here, there = console_of(Site()), console_of(Site())
    view = View({"a": "1", "b": "2"})
    there.streams.remember(view)
    told: list[bytes] = []

    async def make() -> View:
        return view

    async def receive() -> Message:
        await asyncio.Event().wait()
        raise AssertionError("it is never set")

    async def send(message: Message) -> None:
        told.append(message.get("body", b""))

    async def listen() -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(0.05):
                await there.streams.run(make, here.streams.remember(View()), receive, send)

    asyncio.run(listen())
    assert b'"all":true' in told[1]


def test_a_stream_stays_alive_while_other_nodes_hang(monkeypatch: pytest.MonkeyPatch) -> None:
    """A page's stream keeps sending while other nodes hang, so it does not appear disconnected."""
    monkeypatch.setattr(live, "_QUIET_S", 0.01, raising=False)
    streams = console_of(Site()).streams
    events: list[bytes] = []
    answered, left = asyncio.Event(), asyncio.Event()

    async def make() -> View:
        """The other nodes answer only after three keep-alives."""
        await answered.wait()
        answered.clear()
        return View({"a": str(len(events))})

    async def receive() -> Message:
        await left.wait()
        return {"type": "http.disconnect"}

    async def send(message: Message) -> None:
        if body := message.get("body"):
            events.append(body.split(b"\n")[0].removeprefix(b"event: "))
        if events[-3:] == [b"tick"] * 3:
            answered.set()
        if events.count(b"set") == 2:
            left.set()

    asyncio.run(asyncio.wait_for(streams.run(make, "", receive, send), 60.0))
    assert re.match(rb"((tick ){3,}set ){2}", b" ".join([*events, b""]))


class Watchman:
    """A gate that authenticates every caller and allows only reading the given services."""

    def __init__(self, *readable: ServiceKey) -> None:
        self._readable = readable
        self.access = Access(lambda: 1_000, required=True)
        self.stylesheet = ""
        self.listeners: list[Callable[[], None]] = []

    def who(self, headers: object) -> Principal:
        somebody = Principal("somebody", "token:somebody")
        if self._readable:
            somebody.somewhere = {"read": Reach(self._readable)}
        return somebody

    def csrf(self, headers: object) -> str:
        return "shown-once"

    def check_csrf(self, headers: object) -> None:
        """Accept the request: these tests check only rights."""


@pytest.mark.parametrize(
    ("method", "target"),
    [
        ("GET", "/"),
        ("GET", "/services"),
        ("GET", "/services/prod/default/orders"),
        ("GET", "/cluster"),
        ("GET", "/cluster/shard/1"),
        ("GET", "/sessions"),
        ("GET", "/events"),
        ("GET", "/audit"),
        ("GET", "/access"),
        ("GET", "/config"),
        ("GET", "/config/prod/default/orders"),
        ("GET", "/config/edit?ns=prod&item=orders"),
        ("GET", "/live/config"),
        ("GET", "/live/config/prod/default/orders"),
        ("POST", "/review/config/prod/default/orders"),
        ("POST", "/do/config/prod/default/orders/publish"),
        ("POST", "/do/config/prod/default/orders/restore?version=1&at=2"),
        ("POST", "/do/config/prod/default/orders/delete?at=2"),
        ("GET", "/gateway"),
        ("GET", "/live/gateway"),
        ("GET", "/gateway/prod/default/gateway/add"),
        ("POST", "/do/gateway/prod/default/gateway/remove?name=ann"),
        ("GET", "/rules"),
        ("GET", "/rules/prod/default/orders"),
        ("GET", "/rules/prod/default/%2A"),
        ("GET", "/rules/new"),
        ("GET", "/rollouts/prod/default/orders/versions"),
        ("GET", "/telemetry/choices/prod/orders/receivers"),
        ("GET", "/telemetry/receivers/new"),
        ("POST", "/do/telemetry/receivers"),
        ("POST", "/do/telemetry/receivers/ops/remove"),
        ("GET", "/rules/prod/default/orders/edit?kind=lane&rule=0"),
        ("GET", "/live/rules/prod/default/orders"),
        ("POST", "/review/rules/prod/default/orders"),
        ("POST", "/review/rules/prod/default/orders/explanation"),
        ("POST", "/do/rules/prod/default/orders/publish"),
        ("POST", "/do/rules/prod/default/orders/switch"),
        ("GET", "/live/overview"),
        ("GET", "/live/services/prod/default/orders"),
        ("POST", "/do/services/prod/default/orders/a/disable"),
        ("POST", "/do/nodes/1/leave"),
        ("POST", "/do/shards/1/transfer/1"),
        ("GET", "/access/users/add"),
        ("GET", "/access/roles/shop/set"),
        ("POST", "/do/access/users/add"),
        ("POST", "/do/access/tokens/abc/revoke"),
        ("POST", "/do/me/password"),
    ],
)
def test_every_console_route_requires_a_right(method: str, target: str) -> None:
    """Every page, stream and action requires a right."""
    site = Site()
    site.register("a")
    site.cluster_client = Unreachable()  # type: ignore[assignment]
    console = Console(site, lambda: 1_000, Watchman())
    for headers in (OURS, {**OURS, **HTML}):
        answer = ask(site, target, method, headers, console)
        assert answer.status_code == 403


@pytest.mark.parametrize("page", ["/", "/services", "/events"])
def test_overview_pages_show_only_readable_services(page: str) -> None:
    """Overview pages cover only readable services and hide cluster-wide totals."""
    site = Site()
    cart = ServiceKey("prod", "default", "cart")
    site.register("a", key=cart, weight=0.0)
    for number in range(41):
        site.register("a", key=ServiceKey("secret", "default", f"secret-{number}"), weight=0.0)
    answer = ask(site, page, headers=HTML, console=Console(site, lambda: 1_000, Watchman(cart)))
    assert answer.status_code == 200
    assert "secret" not in answer.text
    assert "prod" in answer.text
    assert not re.search(r"\b4[12]\b", re.sub(r"<(svg|pre|script).*?</\1>", "", answer.text))
    if page != "/services":
        assert site.cluster_client.reach == Reach([cart])
    if page != "/events":
        assert "/services/prod/default/cart" in answer.text
    assert ('class="card" href="/cluster"' in ask(site, page, headers=HTML).text) is (page == "/")
    assert 'class="card" href="/cluster"' not in answer.text


def test_capabilities_replace_no_text() -> None:
    """Capabilities reuse no text key, since all pages share one table."""
    keys = [*OWN_TEXTS, *(key for extension in extensions() for key in extension.texts)]
    assert sorted(keys) == sorted(TEXTS)


def test_no_page_crashes_while_its_node_stops(tmp_path: Path) -> None:
    """The refusal of a stopping node must not escape from a task group as an internal error."""
    port = free_port()

    async def body(stage: Stage) -> None:
        async with httpx.AsyncClient(base_url=f"http://127.0.0.1:{port}", timeout=60.0) as http:
            menu = re.findall(r'<a[^>]* href="(/[a-z/]*)"', (await http.get("/events")).text)
            assert {"/", "/rules"} <= {*menu}
            stopping = PropertyMock(side_effect=ShuttingDownError("this node is stopping"))
            with patch.object(NodeBackend, "_serving", stopping):
                assert [path for path in menu if (await http.get(path)).status_code == 500] == []

    for_real(body, tmp_path, http=HttpConfig(port=port))


def test_events_omit_the_private_record_of_a_port() -> None:
    """It changes whenever a Nacos client reconnects."""
    changes = (FieldChange("foreign", "holder: 1", "holder: 2"), FieldChange("zone", "a", "b"))
    event = Mock(kind=EventKind.UPDATED, key=None, is_cluster=False, instance_id="a", author="")
    event.changes = changes
    assert item_of(renderers()["en"], event, {}).detail == "zone: a → b"
