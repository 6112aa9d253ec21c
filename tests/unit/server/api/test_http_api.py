"""The HTTP API over ASGI: documents, paging, ETags and machine-readable errors."""

from __future__ import annotations

import base64
import hashlib
import json
import logging
import re
from typing import Any
from urllib.parse import quote

import httpx
import pytest
from support.builders import ORDERS
from support.node_cores import Rig
from support.web import FarNodes, Site

from ssgovern import limits
from ssgovern.capabilities.rollouts.ledger import item_of
from ssgovern.capabilities.rollouts.model import RolloutPlan
from ssgovern.capabilities.rollouts.record import RolloutRecord
from ssgovern.errors import DeadlineExceededError, ErrorCode
from ssgovern.model import NodeId, ServiceKey, shard_of
from ssgovern.server.api.http import bodies
from ssgovern.server.api.http.endpoints.listing import glob_matches
from ssgovern.server.api.http.openapi import openapi_document
from ssgovern.server.api.http.operation import Operation
from ssgovern.server.api.http.operations import DOCUMENT_PATH, OPERATIONS
from ssgovern.server.api.http.port.app import HttpApp
from ssgovern.server.api.http.port.proxies import ProxySettings
from ssgovern.server.api.http.problems import STATUSES
from ssgovern.server.health.findings import found as finding_of
from ssgovern.wire.frames import MessageType

SERVICE = "/api/v1/namespaces/prod/services/default/orders"
SERVICES = "/api/v1/namespaces/prod/services"


@pytest.fixture
def site() -> Site:
    return Site()


def problem(response: httpx.Response, status: int, code: ErrorCode) -> dict[str, object]:
    """Check that a response is a problem document of this kind, and return it."""
    assert (response.status_code, response.headers["content-type"]) == (
        status,
        "application/problem+json",
    )
    found = bodies.Problem.model_validate_json(response.content)
    assert (found.status, found.code) == (status, int(code))
    return found.model_dump()


# --- instances ----------------------------------------------------------------------------


def test_a_service_is_returned_with_all_its_instances(site: Site) -> None:
    """Reading a service returns its instances as registered."""
    site.register("a", "b", metadata={"lane": "gray"}, zone="east")
    body = bodies.InstancePage.model_validate_json(site.ask(SERVICE).content)
    assert [instance["id"] for instance in body.instances] == ["a", "b"]
    assert body.total == 2
    assert body.next_page_token is None
    first = body.instances[0]
    assert (first["host"], first["port"], first["zone"], first["metadata"]) == (
        "10.0.0.1",
        8080,
        "east",
        {"lane": "gray"},
    )
    assert first["available"]
    assert first["ephemeral"]
    assert body.revision == site.rig.registry.state_of(ORDERS).services[ORDERS].revision


def test_a_service_nobody_registered_is_empty(site: Site) -> None:
    """Reading an unknown service returns an empty list, not an error."""
    body = site.ask("/api/v1/namespaces/prod/services/default/nobody").json()
    assert (body["total"], body["instances"], body["revision"]) == (0, [], 0)


def test_a_tag_holds_until_the_service_changes(site: Site) -> None:
    """If-None-Match, including weak tags and lists, returns 304 until the service changes."""
    site.register("a")
    tag = site.ask(SERVICE).headers["etag"]
    for header in (tag, f'W/{tag}, "x"', f'"x",{tag}', "*"):
        again = site.ask(SERVICE, headers={"if-none-match": header})
        assert (again.status_code, again.content, again.headers["etag"]) == (304, b"", tag)
    site.register("b")
    news = site.ask(SERVICE, headers={"if-none-match": tag})
    assert news.status_code == 200
    assert news.headers["etag"] != tag


def test_pages_of_a_service_are_all_of_one_revision(site: Site) -> None:
    """Paging returns every instance once, or reports that the service has changed."""
    site.register(*(f"i{number}" for number in range(7)))
    seen: list[str] = []
    token = ""
    tags = []
    while True:
        answer = site.ask(f"{SERVICE}?page_size=3&page_token={token}")
        seen += [instance["id"] for instance in answer.json()["instances"]]
        tags.append(answer.headers["etag"])
        if answer.json()["next_page_token"] is None:
            break
        token = answer.json()["next_page_token"]
    assert seen == [f"i{number}" for number in range(7)]
    assert len(set(tags)) == 3
    site.register("late")
    found = problem(site.ask(f"{SERVICE}?page_token={token}"), 409, ErrorCode.REVISION_CONFLICT)
    assert found["fields"] == {"field": "page_token"}


@pytest.mark.parametrize("token", ["x", "1", "1.2", "1.2.x", "1.2.-3", "1.2.３", "9" * 1025])
def test_a_token_that_was_not_given_out_is_refused(token: str, site: Site) -> None:
    """A page token that the node did not issue is rejected."""
    site.register("a")
    problem(site.ask(f"{SERVICE}?page_token={token}"), 400, ErrorCode.INVALID_ARGUMENT)


@pytest.mark.parametrize("name", ["a/b", "..", "订单", "a%2Fb", "a+b", "x;y", "<script>"])
def test_any_name_is_one_path_segment(name: str, site: Site) -> None:
    """Slashes, dots and non-ASCII letters in a name are decoded once and have no special
    meaning."""
    key = ServiceKey("prod", name, name)
    site.register("a", key=key)
    target = f"{SERVICES}/{quote(name, safe='')}/{quote(name, safe='')}".replace("..", "%2E%2E")
    body = site.ask(target).json()
    assert (body["group"], body["service"], body["total"]) == (name, name, 1)


@pytest.mark.parametrize("name", ["", "a b", "a*", "a@@b", "%FF", "a%00", "x" * 513])
def test_an_invalid_name_is_rejected(name: str, site: Site) -> None:
    """HTTP validates names by the same rules as the other interfaces."""
    target = f"{SERVICES}/default/{name if '%' in name else quote(name, safe='')}"
    response = site.ask(target)
    assert response.status_code in (400, 404)
    assert response.headers["content-type"] == "application/problem+json"


# --- filters ------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("query", "ids"),
    [
        ("zone=east", ["a"]),
        ("available=true", ["a", "b"]),
        ("available=false", ["c"]),
        ("healthy=true&zone=west", ["b", "c"]),
        ("metadata=lane=gray", ["a", "c"]),
        ("metadata=lane=gray&metadata=v%3D1=", ["c"]),
        ("metadata=lane=", []),
        ("version=2", ["b"]),
        ("enabled=false", []),
    ],
)
def test_instances_are_filtered(query: str, ids: list[str], site: Site) -> None:
    """Instance filters work individually, and combined filters must all match."""
    site.register("a", zone="east", metadata={"lane": "gray"})
    site.register("b", zone="west", version="2")
    site.register("c", zone="west", weight=0.0, metadata={"lane": "gray", "v": "1="})
    if "v%3D1" in query:
        query = query.replace("v%3D1=", "v=1%3D")
    assert [page_id["id"] for page_id in page_ids(site, f"?{query}")] == ids


def test_a_filter_scans_a_bounded_number_per_page(site: Site) -> None:
    """A filtered page may be short, and its token continues the scan to the end."""
    site.register(*(f"i{number}" for number in range(1000)))
    site.register("late", zone="east")
    seen, token, pages = [], "", 0
    while token is not None:
        page = site.ask(f"{SERVICE}?zone=east&page_size=1&page_token={token}").json()
        seen += [instance["id"] for instance in page["instances"]]
        token, pages = page["next_page_token"], pages + 1
    assert (seen, pages) == (["late"], 1)


@pytest.mark.parametrize(
    ("query", "names"),
    [
        ("name=*", ["orders", "pay", "payout"]),
        ("name=pay*", ["pay", "payout"]),
        ("name=*ou*t", ["payout"]),
        ("name=p?y", ["pay"]),
        ("name=pay", ["pay"]),
        ("name=*y*&prefix=payo", ["payout"]),
        ("name=o*&prefix=p", []),
        ("health=all", ["orders", "payout"]),
        ("health=some", ["pay"]),
        ("health=none", []),
    ],
)
def test_services_are_filtered(query: str, names: list[str], site: Site) -> None:
    """Services are filtered by pattern and by available instance count, also across pages."""
    for name in ("orders", "pay", "payout"):
        site.register("a", key=ServiceKey("prod", "default", name))
    site.register("b", key=ServiceKey("prod", "default", "pay"), weight=0.0)
    for size in (1, 100):
        seen: list[str] = []
        token: str | None = ""
        while token is not None:
            page = site.ask(f"{SERVICES}?{query}&page_size={size}&page_token={quote(token)}").json()
            seen += [service["service"] for service in page["services"]]
            token = page["next_page_token"]
        assert seen == names


def test_a_pattern_of_many_stars_is_no_trouble() -> None:
    """A pattern with many wildcards causes no catastrophic backtracking."""
    assert not glob_matches("*a" * 100 + "b", "a" * 256)
    assert glob_matches("*a" * 100, "a" * 256)


def test_namespaces_are_listed_wherever_they_are(site: Site) -> None:
    """Namespaces from all nodes are listed in pages, sorted and without duplicates."""
    for namespace in ("prod", "dev", "prod-2", "测试"):
        for name in ("a", "b"):
            site.register("a", key=ServiceKey(namespace, "default", name))
    for where in ("primary", "elsewhere"):
        site.rig.places.set(shard_of(*ORDERS), where)
        seen: list[str] = []
        token: str | None = ""
        while token is not None:
            page = site.ask(f"/api/v1/namespaces?page_size=2&page_token={quote(token)}").json()
            seen += [entry["namespace"] for entry in page["namespaces"]]
            token = page["next_page_token"]
        assert seen == ["dev", "prod", "prod-2", "测试"]
    assert len(site.ask("/api/v1/namespaces?prefix=prod").json()["namespaces"]) == 2


class OneSilent(FarNodes):
    """Two nodes, one of which does not respond."""

    def __init__(self, rig: Rig, silent: int) -> None:
        super().__init__(rig)
        self._silent = silent

    async def ask_all(self, *asked: Any, timeout_ms: int = 0) -> dict[NodeId, Any]:
        [found] = (await super().ask_all(*asked)).values()
        silence = DeadlineExceededError("it says nothing")
        return {NodeId(number): silence if number == self._silent else found for number in (1, 2)}


@pytest.mark.parametrize(("silent", "status"), [(1, 504), (2, 200)])
def test_namespaces_that_only_a_silent_node_has_are_not_left_out(
    silent: int, status: int, site: Site
) -> None:
    """Listing namespaces fails if the only node that holds the shards does not respond."""
    site.register("a")
    site.rig.places.set(shard_of(*ORDERS), "elsewhere")
    site.cluster_client = OneSilent(site.rig, silent)
    assert site.ask("/api/v1/namespaces").status_code == status


# --- services -----------------------------------------------------------------------------


def test_services_come_in_pages_in_the_order_of_their_names(site: Site) -> None:
    """Services are paged in name order, each once, filtered by group and prefix."""
    for group, name in (("g1", "pay"), ("g1", "payout"), ("g2", "pay"), ("g1", "orders")):
        site.register("a", key=ServiceKey("prod", group, name))
    site.register("a", key=ServiceKey("test", "g1", "pay"))
    seen = []
    token: str | None = ""
    while token is not None:
        page = site.ask(f"{SERVICES}?page_size=1&page_token={quote(token)}").json()
        seen += [(service["group"], service["service"]) for service in page["services"]]
        token = page["next_page_token"]
    assert seen == [("g1", "orders"), ("g1", "pay"), ("g1", "payout"), ("g2", "pay")]
    found = site.ask(f"{SERVICES}?group=g1&prefix=pay").json()
    assert [service["service"] for service in found["services"]] == ["pay", "payout"]
    assert found["complete"]


@pytest.mark.parametrize(
    ("query", "field"),
    [
        ("page_size=0", "page_size"),
        (f"page_size={limits.HTTP_PAGE_MAX + 1}", "page_size"),
        ("page_size=x", "page_size"),
        ("prefx=a", "prefx"),
        ("prefix=a&prefix=b", "query"),
        ("prefix=%FF", "query"),
        ("scope=all", "scope"),
        ("group=a b", "group"),
        (f"page_token={'x' * (limits.NAME_BYTES_MAX + 1)}", "page_token"),
        ("&".join(f"a{n}=1" for n in range(40)), "query"),
    ],
)
def test_a_parameter_that_is_not_understood_is_refused(query: str, field: str, site: Site) -> None:
    """An invalid query parameter is rejected, so a misspelt filter cannot match everything."""
    response = site.ask(f"{SERVICES}?{query}")
    assert response.status_code == 400
    assert response.json()["fields"]["field"] == field


# --- a node that does not hold everything -------------------------------------------------


def test_reads_of_remote_shards_are_forwarded(site: Site) -> None:
    """Every node returns the same response, including the ETag and paging."""
    site.register("a", "b", "c")
    here = site.ask(SERVICE)
    assert site.cluster_client.asked == []
    site.rig.places.set(shard_of(*ORDERS), "elsewhere")
    there = site.ask(SERVICE)
    assert site.cluster_client.asked == [MessageType.GET]
    assert (there.json(), there.headers["etag"]) == (here.json(), here.headers["etag"])
    token = site.ask(f"{SERVICE}?page_size=2").json()["next_page_token"]
    assert [page_id["id"] for page_id in page_ids(site, f"?page_size=2&page_token={token}")] == [
        "c"
    ]
    assert site.ask(f"{SERVICE}/instances/b").json()["instance"]["id"] == "b"


def test_only_the_requested_page_of_a_remote_list_is_decoded(site: Site) -> None:
    """Only the requested page of a remote list is decoded, so a large list does not block the
    node."""
    site.register("a", "b", "unreadable")
    site.rig.registry.state_of(ORDERS).services[ORDERS].instances["unreadable"].encoded = b"\xff"
    site.rig.places.set(shard_of(*ORDERS), "elsewhere")
    assert [page_id["id"] for page_id in page_ids(site, "?page_size=2")] == ["a", "b"]
    assert site.ask(f"{SERVICE}/instances/b").status_code == 200


def page_ids(site: Site, query: str) -> list[dict[str, object]]:
    found: list[dict[str, object]] = site.ask(SERVICE + query).json()["instances"]
    return found


def test_a_fresh_read_bypasses_replicas(site: Site) -> None:
    """A read with `fresh` is answered by the primary."""
    site.register("a")
    site.rig.places.set(shard_of(*ORDERS), "replica")
    assert site.ask(f"{SERVICE}?fresh=true").json()["total"] == 1
    assert site.ask(f"{SERVICE}/instances/a?fresh=true").status_code == 200
    assert site.cluster_client.asked == [MessageType.GET, MessageType.GET]


def test_services_of_all_nodes_come_in_one_order(site: Site) -> None:
    """Pages merged from all primaries contain each service exactly once, in order."""
    names = [f"s{number:02}" for number in range(25)]
    for name in names:
        site.register("a", key=ServiceKey("prod", "default", name))
    site.rig.places.set(shard_of(*ORDERS), "elsewhere")
    seen: list[str] = []
    token: str | None = ""
    while token is not None:
        page = site.ask(f"{SERVICES}?page_size=4&page_token={quote(token)}").json()
        assert page["complete"]
        seen += [service["service"] for service in page["services"]]
        token = page["next_page_token"]
    assert seen == names


def test_a_node_that_cannot_be_reached_fails_the_page(site: Site) -> None:
    """A listing fails instead of omitting the services of an unreachable node."""
    site.rig.places.set(shard_of(*ORDERS), "elsewhere")
    site.cluster_client.fails = DeadlineExceededError("node 2 did not answer")
    problem(site.ask(SERVICES), 504, ErrorCode.DEADLINE_EXCEEDED)
    problem(site.ask(SERVICE), 504, ErrorCode.DEADLINE_EXCEEDED)


def test_a_local_listing_is_marked_partial(site: Site) -> None:
    """On request a node lists only its own services and marks the result as partial."""
    other = ServiceKey("prod", "default", "other")
    site.register("a")
    site.register("a", key=other)
    site.rig.places.set(shard_of(*ORDERS), "elsewhere")
    page = site.ask(f"{SERVICES}?scope=node").json()
    assert [service["service"] for service in page["services"]] == ["other"]
    assert not page["complete"]


def test_a_replica_serves_reads(site: Site) -> None:
    """A replica serves reads from its own copy."""
    site.register("a")
    site.rig.places.set(shard_of(*ORDERS), "replica")
    assert site.ask(SERVICE).json()["total"] == 1


# --- other operations ---------------------------------------------------------------------


def test_cluster_status_has_three_views(site: Site) -> None:
    """Cluster status is available as a summary, by node and by shard."""
    assert site.ask("/api/v1/cluster").json()["nodes_live"] == 1
    assert site.ask("/api/v1/cluster/nodes").json()["nodes"][0]["version"] == "1.0"
    site.findings = (finding_of("disk-full", "bad", [1]),)
    summary = site.ask("/api/v1/cluster").json()
    assert (summary["health"], summary["sentence"]) == ("bad", "the disk of node 1 is full")
    assert summary["findings"][0]["check"] == "disk-full"
    assert site.ask("/api/v1/cluster/nodes").json()["nodes"][0]["name"] == "site"
    shards = site.ask("/api/v1/cluster/shards").json()["shards"]
    assert [shard["shard"] for shard in shards] == list(range(256))
    assert site.ask("/api/v1/status").json()["ready"]


def test_a_node_is_live_before_it_is_ready(site: Site) -> None:
    """A recovering node passes the liveness check but fails the readiness check."""
    site.is_starting, site.why_not = True, "still starting"
    assert site.ask("/healthz/live").status_code == 200
    ready = site.ask("/healthz/ready")
    assert (ready.status_code, ready.json()["detail"]) == (503, "still starting")
    refused = site.ask(SERVICE)
    problem(refused, 503, ErrorCode.UNAVAILABLE)
    assert refused.headers["retry-after"] == "1"
    site.is_starting, site.why_not = False, ""
    assert site.ask("/healthz/ready").status_code == 200


@pytest.mark.parametrize("method", ["POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE", "BREW"])
def test_an_unsupported_method_is_rejected(method: str, site: Site) -> None:
    """An unsupported method gets the list of allowed methods and no CORS headers."""
    response = site.ask(SERVICE, method, {"origin": "http://evil.example"})
    problem(response, 405, ErrorCode.UNSUPPORTED_TYPE)
    assert response.headers["allow"] == "GET, HEAD"
    assert not [name for name in response.headers if name.startswith("access-control")]


@pytest.mark.parametrize(
    "target", ["/none", "/api", "/api/v1/", "/API/v1/status", "/api/v1/status/", "//evil.example/"]
)
def test_an_unknown_path_is_not_redirected(target: str, site: Site) -> None:
    """An unknown path returns a problem document, never a redirect."""
    response = site.ask(f"http://127.0.0.1:7421{target}")
    problem(response, 404, ErrorCode.NOT_FOUND)
    assert "location" not in response.headers


def test_head_has_the_headers_and_no_body(site: Site) -> None:
    """HEAD returns the headers of GET without a body."""
    response = site.ask(SERVICE, "HEAD")
    assert (response.status_code, response.content) == (200, b"")
    assert response.headers["etag"]


@pytest.mark.parametrize(
    ("host", "status"),
    [
        ("127.0.0.1:7421", 200),
        ("[::1]:7421", 200),
        ("localhost", 200),
        ("site.example:80", 200),
        ("evil.example", 400),
        ("127.0.0.1.evil.example", 400),
        ("[evil.example]", 400),
    ],
)
def test_on_loopback_a_foreign_name_is_refused(host: str, status: int, site: Site) -> None:
    """A loopback port rejects a foreign Host header, which prevents DNS rebinding."""
    assert site.ask("/api/v1/status", headers={"host": host}).status_code == status


BROWSERS = (
    {"accept-language": "en"},
    {"origin": "http://evil.example"},
    {"accept-language": "*", "sec-fetch-mode": "cors", "sec-fetch-site": "same-origin"},
)
PROGRAMS: tuple[dict[str, str], ...] = (
    {"user-agent": "curl/8"},
    {"accept-language": "*", "sec-fetch-mode": "cors", "user-agent": "node"},
)


@pytest.mark.parametrize(
    ("host", "status"),
    [
        ("evil.example:7421", 400),
        ("10.0.0.1.evil.example", 400),
        ("Site.Example.:7421", 200),
        ("public.example", 200),
        ("10.0.0.1:7421", 200),
        ("[fd00::1]:7421", 200),
        ("registry:7421", 200),
    ],
)
def test_without_access_control_browsers_name_the_node(host: str, status: int, site: Site) -> None:
    """Without access control, browsers must use a known host name, while other clients may use
    any."""
    outside = ProxySettings("https://public.example")
    site.front = HttpApp(site, ("site.example",), outside=outside, reached=True)
    for headers in BROWSERS:
        answer = site.ask("/api/v1/status", headers={**headers, "host": host})
        assert answer.status_code == status, headers
    for headers in PROGRAMS:
        assert site.ask("/api/v1/status", headers={**headers, "host": host}).status_code == 200


def test_an_internal_error_is_a_logged_opaque_500(
    site: Site, caplog: pytest.LogCaptureFixture
) -> None:
    """An internal error is logged, returns 500 without details, and does not affect the next
    request."""
    del site.rig.states[:]
    with caplog.at_level(logging.ERROR, "ssgovern.http"):
        response = site.ask(SERVICE)
    assert response.status_code == 500
    assert "IndexError" not in response.text
    assert "IndexError" in caplog.text
    assert site.ask("/healthz/live").status_code == 200
    assert site.front.answers[5] == 1


def test_every_code_has_a_status() -> None:
    """Every error code is mapped to an HTTP status."""
    assert list(STATUSES) == list(ErrorCode)


# --- the OpenAPI description --------------------------------------------------------------


def test_the_description_is_served_and_complete(site: Site) -> None:
    """The OpenAPI description has every operation, no dangling reference and no untyped
    response."""
    served = site.ask(DOCUMENT_PATH).json()
    assert served == json.loads(json.dumps(openapi_document(OPERATIONS)))
    assert served["openapi"] == "3.1.0"
    described = [(path, method) for path, found in served["paths"].items() for method in found]
    assert sorted(described) == sorted(
        (operation.path, operation.method.lower()) for operation in OPERATIONS
    )
    text = json.dumps(served)
    for model in re.findall(r"#/components/schemas/(\w+)", text):
        assert model in served["components"]["schemas"]
    ids = [
        operation["operationId"] for path in served["paths"].values() for operation in path.values()
    ]
    assert len(set(ids)) == len(ids)


@pytest.mark.parametrize(
    "operation",
    # `test_http_fuzz.py` checks `getReporting`, which needs a whole node.
    # `openStream` answers with a WebSocket, whose messages `support.streamers` checks.
    [
        operation
        for operation in OPERATIONS
        if operation.method == "GET" and operation.id not in ("getReporting", "openStream")
    ],
    ids=lambda operation: operation.id,
)
def test_responses_match_their_schemas(operation: Operation, site: Site) -> None:
    """A response matches its documented type, with no extra or missing fields."""
    site.register("a", metadata={"k": "v"})
    site.publish("x")
    release = "/api/v1/namespaces/prod/config-releases/default/orders"
    items = [{"name": "a.txt", "content": "1"}]
    assert site.ask(release, "PUT", json={"items": items}).status_code == 201
    plan = RolloutPlan(to="v2")
    rollout = RolloutRecord(
        **ORDERS._asdict(), number=1, plan=plan, started_ms=1, since_ms=1, state="proposed"
    )
    site.publish(rollout.model_dump_json(), ServiceKey("ssg-system", "default", item_of(ORDERS)))
    site.rig.configuration.is_protected = lambda _: True
    site.publish("y")
    names = {"namespace": "prod", "group": "default", "service": "orders", "item": "orders"}
    target = operation.path.format(**names, id="a", trace="1" * 32)
    operation.answer.model_validate_json(site.ask(target).content, strict=True)


def test_the_reference_page_is_complete(site: Site) -> None:
    """The API reference page lists every operation and needs no script, image or other host."""
    page = site.ask("/docs")
    assert page.headers["content-type"].startswith("text/html")
    policy = page.headers["content-security-policy"]
    assert policy.startswith("default-src 'none'; style-src 'sha256-")
    assert "unsafe" not in policy
    for operation in OPERATIONS:
        assert f"<article id={operation.id}>" in page.text
        assert operation.path in page.text
    for nested in re.findall(r"<td class=quiet>(?:list of |map of )?([A-Z]\w+)", page.text):
        assert f"<h2>{nested}</h2>" in page.text
    assert not re.search(r"<script|<img|<link|https?://|style=|\son\w+=", page.text)
    style = re.search(r"<style>(.*?)</style>", page.text, re.S)
    assert style is not None
    digest = base64.b64encode(hashlib.sha256(style[1].encode()).digest()).decode()
    assert f"'sha256-{digest}'" in policy
