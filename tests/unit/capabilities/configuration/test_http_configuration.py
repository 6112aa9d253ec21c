"""Configuration items over HTTP: versions, conditions, rights and limits."""

from __future__ import annotations

import os
from typing import Any

import httpx
import pytest
from support.access_site import Guarded, bearer
from support.streams import serving
from support.web import Site, in_loop

from ssgovern import limits
from ssgovern.capabilities.configuration.secrets import Keys
from ssgovern.errors import ErrorCode
from ssgovern.model import ServiceKey
from ssgovern.sdk.configuration import limits as config_limits
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2

GROUP = "/api/v1/namespaces/prod/config/default"
ITEM = f"{GROUP}/orders.yaml"


@pytest.fixture
def site() -> Site:
    return Site()


def put(site: Site, content: str, **fields: Any) -> httpx.Response:
    headers = fields.pop("headers", None)
    return site.ask(ITEM, "PUT", headers=headers, json={"content": content, **fields})


def test_an_item_has_versions(site: Site) -> None:
    """An item reads back as published, has a history with reasons, and can be restored."""
    first = put(site, "pool: 3\n", comment="begin", description="pools", labels={"team": "x"})
    assert (first.status_code, first.headers["etag"]) == (201, '"1"')
    second = put(site, "pool: 4\n")
    assert (second.status_code, second.json()["version"], second.json()["changed"]) == (
        200,
        2,
        True,
    )
    again = put(site, "pool: 4\n", comment="again")
    assert (again.json()["version"], again.json()["changed"]) == (2, False)

    present = site.ask(ITEM)
    assert present.headers["etag"] == '"2"'
    assert (present.json()["content"], present.json()["type"]) == ("pool: 4\n", "yaml")
    assert site.ask(ITEM, headers={"if-none-match": '"2"'}).status_code == 304
    before = site.ask(f"{ITEM}?version=1").json()
    assert (before["content"], before["comment"], before["labels"]) == (
        "pool: 3\n",
        "begin",
        {"team": "x"},
    )

    restored = site.ask(f"{ITEM}/restore", "POST", json={"version": 1, "comment": "back"})
    assert restored.json()["version"] == 3
    assert site.ask(ITEM).json()["description"] == "pools"
    gone = site.ask(f"{ITEM}?comment=over", "DELETE")
    assert (gone.json()["version"], gone.json()["changed"]) == (4, True)
    assert site.ask(ITEM).status_code == 404
    page = site.ask(f"{ITEM}/versions?page_size=3").json()
    assert [
        (version["version"], version["comment"], version["restores"])
        for version in page["versions"]
    ] == [
        (4, "over", None),
        (3, "back", 1),
        (2, "", None),
    ]
    last = site.ask(f"{ITEM}/versions?page_token={page['next_page_token']}").json()
    assert [version["version"] for version in last["versions"]] == [1]
    assert last["next_page_token"] is None


def test_a_conflicting_edit_is_rejected(site: Site) -> None:
    """A conflicting conditional edit fails with the same error as for instances."""
    assert put(site, "a", headers={"if-match": "*"}).status_code == 412
    assert put(site, "a", headers={"if-none-match": "*"}).status_code == 201
    assert put(site, "b", headers={"if-none-match": "*"}).status_code == 412
    assert put(site, "b", headers={"if-match": '"1"'}).status_code == 200
    lost = put(site, "c", headers={"if-match": '"1"'})
    assert (lost.status_code, lost.json()["code"]) == (412, ErrorCode.REVISION_CONFLICT)
    assert lost.json()["fields"]["version"] == "2"
    assert put(site, "c", headers={"if-match": "*"}).json()["version"] == 3
    assert site.ask(ITEM, "DELETE", headers={"if-match": '"2"'}).status_code == 412
    assert site.ask(ITEM, "DELETE", headers={"if-match": '"3"'}).status_code == 200
    both = {"if-match": "*", "if-none-match": "*"}
    assert put(site, "d", headers=both).status_code == 400


def test_a_version_is_tried_promoted_and_abandoned(site: Site) -> None:
    """Trial operations are conditional on the item's ETag, which names the version on trial."""
    put(site, "pool: 3\n")
    some = {"names": ["web-1"], "labels": {"lane": "gray"}, "percent": 10}
    assert put(site, "pool: 4\n", audience=some).headers["etag"] == '"2"'
    during = site.ask(ITEM)
    said = during.json()
    assert (said["version"], said["content"], said["trial"]) == (1, "pool: 3\n", 2)
    assert (during.headers["etag"], site.ask(f"{ITEM}?raw=true").headers["etag"]) == ('"2"', '"2"')
    tried = site.ask(f"{ITEM}?version=2")
    assert (tried.headers["etag"], tried.json()["trial"]) == ('"2"', None)
    assert tried.json()["audience"] == {**some, "zones": []}

    def restore(version: int, condition: str, **fields: object) -> httpx.Response:
        headers = {"if-match": condition}
        return site.ask(f"{ITEM}/restore", "POST", headers, json={"version": version, **fields})

    late = restore(1, '"1"')
    assert (late.status_code, late.json()["fields"]["version"]) == (412, "2")
    assert "version 2 is on trial" in late.json()["detail"]
    # An audience from a response is valid in a request.
    more = {**tried.json()["audience"], "percent": 50}
    assert restore(2, during.headers["etag"], audience=more).json()["version"] == 3
    assert site.ask(ITEM).json()["trial"] == 3
    assert restore(3, site.ask(ITEM).headers["etag"]).json()["version"] == 4
    promoted = site.ask(ITEM)
    assert promoted.headers["etag"] == '"4"'
    assert (promoted.json()["content"], promoted.json()["trial"]) == ("pool: 4\n", None)

    put(site, "pool: 5\n", audience={"percent": 1})
    present = site.ask(ITEM)
    assert restore(present.json()["version"], present.headers["etag"]).json()["version"] == 6
    abandoned = site.ask(ITEM).json()
    assert (abandoned["content"], abandoned["trial"]) == ("pool: 4\n", None)
    page = site.ask(f"{ITEM}/versions").json()
    shares = [
        version["audience"] and version["audience"]["percent"] for version in page["versions"]
    ]
    assert shares == [None, 1, None, 50, 10, None]


def test_an_audience_is_some_of_the_programs(site: Site) -> None:
    """A trial cannot target all clients or none, and cannot be an item's first version."""
    assert put(site, "a", audience={"percent": 10}).status_code == 404
    put(site, "a")
    for audience in ({}, {"percent": 100}, {"percent": 0}, {"percent": 101}, {"host": "a"}):
        assert put(site, "b", audience=audience).status_code == 400, audience
    assert put(site, "b", audience=None).json()["version"] == 2


def test_a_content_comes_raw(site: Site) -> None:
    """Raw content is returned as published, never with a type that a browser would execute."""
    for content, told in (("<script>é\r\n", "text/plain; charset=utf-8"), ("", "text/plain")):
        put(site, content)
        raw = site.ask(f"{ITEM}?raw=true")
        assert raw.content == content.encode()
        assert raw.headers["content-type"].startswith(told)
        assert raw.headers["x-content-type-options"] == "nosniff"
    site.ask(ITEM, "DELETE")
    assert site.ask(f"{ITEM}?raw=true&version=3").status_code == 404


def test_items_are_listed_in_pages_from_all_primaries(site: Site) -> None:
    """Items from all shards are listed once each, in name order."""
    names = [f"app-{number:03}" for number in range(25)]
    for name in (*names, "other"):
        site.publish(name, key=ServiceKey("prod", "default", name))
    site.publish("x", key=ServiceKey("prod", "special", "app-000"))
    found: list[str] = []
    token = ""
    while token is not None:
        page = site.ask(f"{GROUP}?prefix=app-&page_size=10&page_token={token}").json()
        assert len(page["items"]) <= 10
        found += [item["name"] for item in page["items"]]
        token = page["next_page_token"]
    assert found == names


def test_items_are_found_by_what_is_in_them(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    """A content search finds items even if the first pages have no match."""
    monkeypatch.setattr(config_limits, "CONFIG_SEARCH_BYTES_MAX", 2_000)
    for number in range(12):
        site.publish(f"a\nnumber {number}", key=ServiceKey("prod", "default", f"app-{number:02}"))
    page = site.ask(f"{GROUP}?search=Number%2011").json()
    [found] = page["items"]
    assert (found["name"], found["line"], found["found"]) == ("app-11", 2, "number 11")
    assert found["trial"] is None
    assert site.ask(f"{GROUP}?search={'x' * 201}").status_code == 400


def test_the_caller_is_the_author_and_is_audited() -> None:
    """The audit records the author, item, version and changed lines."""
    site = Guarded()
    for role, status in (("config-publisher", 201), ("config-reader", 403), ("operator", 403)):
        assert put(site, "hush", headers=bearer(role)).status_code == status
    said = site.ask(ITEM, headers=bearer("config-reader")).json()
    assert said["author"] == "token config-publisher"
    again = put(site, "hush", headers=bearer("config-publisher"))
    assert again.json()["changed"] is False
    page = site.audit.page(native_pb2.AuditRequest())
    entry = page.entries[-1]
    assert (entry.who, entry.action, entry.target) == ("token config-publisher", "put", ITEM)
    assert [(field.name, field.after) for field in entry.changes] == [
        ("version", "1"),
        ("line 1", "hush"),
    ]


def test_a_syntax_error_is_rejected_with_its_location(site: Site) -> None:
    refused = put(site, "a: 1\npool: size: 3\n")
    assert refused.status_code == 400
    assert refused.json()["fields"] == {
        "field": "content",
        "syntax": "yaml",
        "line": "2",
        "column": "11",
        "as_text": "allowed",
    }
    assert refused.json()["detail"].endswith(": pool: size: 3")
    assert site.ask(ITEM).status_code == 404


def test_a_secret_is_shown_on_request_alone() -> None:
    """A secret is revealed only on an authorized, audited request, and is encrypted between
    nodes."""
    site = Guarded()
    site.rig.configuration.keys = Keys("0a" * 32, random_bytes=os.urandom)
    told: list[bytes] = []
    call = site.cluster_client.call

    async def listen(type_: MessageType, request: Any, answer: Any, **options: Any) -> Any:
        found = await call(type_, request, answer, **options)
        told.extend((request.SerializeToString(), found.SerializeToString()))
        return found

    site.cluster_client.call = listen  # type: ignore[method-assign]
    publisher, admin = bearer("config-publisher"), bearer("admin")
    assert put(site, "hush-1", secret=True, headers=publisher).status_code == 201
    assert put(site, "hush-2", headers=publisher).json()["version"] == 2
    assert put(site, "hush-2", headers=publisher).json()["changed"] is False
    present = site.ask(ITEM, headers=admin).json()
    assert (present["secret"], present["content"], present["checksum"]) == (True, None, "")
    assert site.ask(f"{ITEM}?raw=true", headers=admin).status_code == 400
    for path in (f"{ITEM}/versions", GROUP):
        assert "hush" not in site.ask(path, headers=admin).text

    refused = site.ask(f"{ITEM}/secret", "POST", headers=publisher, json={})
    assert (refused.status_code, refused.json()["fields"]["action"]) == (403, "config-read-secret")
    shown = site.ask(f"{ITEM}/secret", "POST", headers=admin, json={"version": 1})
    assert (shown.json()["content"], len(shown.json()["checksum"])) == ("hush-1", 64)
    page = site.audit.page(native_pb2.AuditRequest())
    entry = page.entries[0]
    assert (entry.who, entry.action, entry.target) == ("token admin", "post", f"{ITEM}/secret")
    assert b"hush" not in b"".join((*told, page.SerializeToString()))


def test_somebody_else_approves() -> None:
    """A second user sees the diff and approves, and the audit records both users' actions."""
    site = Guarded()
    site.rig.configuration.is_protected = lambda _: True
    publisher, admin = bearer("config-publisher"), bearer("admin")
    proposed = put(site, "a: 1\n", comment="begin", headers=publisher).json()
    number = proposed["proposal"]
    assert (proposed["version"], proposed["changed"], number > 0) == (0, False, True)
    assert site.ask(ITEM, headers=admin).status_code == 404
    waiting = "/api/v1/namespaces/prod/config-proposals/default"
    [listed] = site.ask(waiting, headers=admin).json()["proposals"]
    assert (listed["name"], listed["proposal"], listed["base"]) == ("orders.yaml", number, 0)
    whole = site.ask(f"{ITEM}/proposal?number={number}", headers=admin).json()
    assert whole["content"] == "a: 1\n"

    decision = {"proposal": number, "approve": True}
    for role, status in (("config-publisher", 403), ("admin", 200)):
        answer = site.ask(f"{ITEM}/proposal", "POST", headers=bearer(role), json=decision)
        assert answer.status_code == status
    assert answer.json()["version"] == 1
    present = site.ask(ITEM, headers=admin).json()
    assert (present["author"], present["approved_by"]) == ("token config-publisher", "token admin")

    other = put(site, "a: 2\n", headers=admin).json()["proposal"]
    own = {"proposal": other, "approve": True}
    assert site.ask(f"{ITEM}/proposal", "POST", headers=admin, json=own).status_code == 403
    refused = {"proposal": other, "approve": False}
    assert site.ask(f"{ITEM}/proposal", "POST", headers=admin, json=refused).status_code == 200
    assert site.ask(waiting, headers=admin).json()["proposals"] == []


def test_several_items_are_published_as_one(site: Site) -> None:
    """A named release publishes several items together, conditionally, and rolls back the same
    way."""
    put(site, "pool: 3\n")
    release = "/api/v1/namespaces/prod/config-releases/default"
    items = [
        {"name": "orders.yaml", "content": "pool: 4\n", "if_version": 1},
        {"name": "limits.json", "content": "{}"},
    ]
    made = site.ask(f"{release}/one", "PUT", json={"items": items, "comment": "both"})
    assert made.status_code == 201, made.text
    assert made.json() == {
        "name": "one",
        "review": [],
        "items": [
            {"name": "limits.json", "version": 1, "before": None, "deleted": False},
            {"name": "orders.yaml", "version": 2, "before": 1, "deleted": False},
        ],
    }
    assert site.ask(f"{release}/one").json() == made.json()
    said = site.ask(ITEM).json()
    assert (said["content"], said["release"], said["comment"]) == ("pool: 4\n", "one", "both")
    assert site.ask(f"{release}/one", "PUT", json={"items": items}).status_code == 409
    back = site.ask(f"{release}/two", "PUT", json={"roll_back": "one"})
    assert [item["deleted"] for item in back.json()["items"]] == [True, False]
    assert site.ask(ITEM).json()["content"] == "pool: 3\n"
    for body in ({}, {"items": items, "roll_back": "one"}, {"items": [*items, *items]}):
        assert site.ask(f"{release}/three", "PUT", json=body).status_code == 400
    assert site.ask(f"{release}/none").status_code == 404


def test_a_release_encrypts_secrets_and_cannot_bypass_approval() -> None:
    """A release encrypts secrets in transit and rejects items that need approval."""
    site = Guarded()
    site.rig.configuration.keys = Keys("0a" * 32, random_bytes=os.urandom)
    publisher, admin = bearer("config-publisher"), bearer("admin")
    assert put(site, "hush-1", secret=True, headers=publisher).status_code == 201
    told: list[bytes] = []
    call = site.cluster_client.call

    async def listen(type_: MessageType, request: Any, answer: Any, **options: Any) -> Any:
        told.append(request.SerializeToString())
        return await call(type_, request, answer, **options)

    site.cluster_client.call = listen  # type: ignore[method-assign]
    release = "/api/v1/namespaces/prod/config-releases/default"
    items = {"items": [{"name": "orders.yaml", "content": "hush-2"}]}
    assert site.ask(f"{release}/1", "PUT", headers=publisher, json=items).status_code == 201
    shown = site.ask(f"{ITEM}/secret", "POST", headers=admin, json={})
    assert (shown.json()["content"], shown.json()["version"]) == ("hush-2", 2)
    assert b"hush" not in b"".join(told)

    site.rig.configuration.is_protected = lambda _: True
    refused = site.ask(f"{release}/2", "PUT", headers=admin, json=items)
    assert (refused.status_code, refused.json()["fields"]["action"]) == (403, "config-approve")


def test_a_release_requires_the_right_to_each_item() -> None:
    """A release requires the publish right for every item in it."""
    site = Guarded()
    release = "/api/v1/namespaces/prod/config-releases/default"

    def publish(name: str, *items: str) -> httpx.Response:
        body = {"items": [{"name": item, "content": "1"} for item in items]}
        return site.ask(f"{release}/{name}", "PUT", headers=bearer("shop"), json=body)

    assert publish("shop-1", "shop-a", "shop-b").status_code == 201
    assert publish("shop-2", "shop-a", "orders").status_code == 403
    assert publish("other", "shop-a").status_code == 403
    said = site.ask(f"{GROUP}/shop-a", headers=bearer("shop")).json()
    assert (said["author"], said["version"]) == ("token shop", 1)


def test_only_publishing_accepts_large_bodies() -> None:
    """The largest content is accepted however it is escaped, and a larger body gets 413."""

    async def body() -> None:
        site = Site()
        async with serving(site) as port:
            base = f"http://127.0.0.1:{port.port}"
            async with httpx.AsyncClient(base_url=base) as client:
                longest = "\x01" * config_limits.CONFIG_CONTENT_BYTES_MAX
                taken = await client.put(ITEM, json={"content": longest, "type": "text"})
                assert taken.status_code == 201, taken.text
                assert (await client.get(f"{ITEM}?raw=true")).text == longest
                longer = await client.put(ITEM, json={"content": "é" * len(longest)})
                assert (longer.status_code, longer.json()["fields"]["field"]) == (400, "content")
                most = config_limits.HTTP_CONFIG_BODY_BYTES_MAX
                for path, size in ((ITEM, most), (f"{ITEM}/restore", limits.HTTP_BODY_BYTES_MAX)):
                    method = "PUT" if path == ITEM else "POST"
                    refused = await client.request(method, path, content=b" " * (size + 1))
                    assert (refused.status_code, refused.json()["fields"]["limit"]) == (
                        413,
                        str(size),
                    )

    in_loop(body)
