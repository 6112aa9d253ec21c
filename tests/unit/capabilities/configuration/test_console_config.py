"""Configuration in the console: buttons by role, and form submissions."""

from __future__ import annotations

import io
import os
import re
import zipfile
from base64 import b64encode
from collections.abc import Mapping
from typing import Any

import httpx
import pytest
from support.access_site import Guarded, bearer
from support.streams import serving
from support.web import in_loop

from ssgovern.capabilities.configuration.secrets import Keys
from ssgovern.model import ServiceKey
from ssgovern.sdk.configuration import limits
from ssgovern.server.api.http.console.console import Console
from ssgovern.server.api.http.port.app import HttpApp
from ssgovern.wire.pb import native_pb2

KEY = ServiceKey("prod", "default", "orders.yaml")
ITEM = "/config/prod/default/orders.yaml"
PUBLISHED = "/api/v1/namespaces/prod/config/default/orders.yaml"
FORM = {"x-ss-govern-console": "1", "content-type": "application/x-www-form-urlencoded"}


@pytest.fixture
def site() -> Guarded:
    site = Guarded()
    site.front = HttpApp(site, pages=Console(site, lambda: 1_000, site.gate), gate=site.gate)
    site.publish("pool: 3\n", KEY)
    site.publish("pool: 4\n", KEY)
    return site


def send(
    site: Guarded, path: str, form: Mapping[str, str], role: str = "config-publisher"
) -> httpx.Response:
    content = str(httpx.QueryParams(dict(form))).encode()
    return site.ask(path, "POST", headers={**FORM, **bearer(role)}, content=content)


def reviewed(site: Guarded, form: Mapping[str, str]) -> dict[str, str]:
    """Return a form with the fields that its review step adds."""
    page = send(site, f"/review{ITEM}", form)
    assert page.status_code == 200, page.text
    return {**form, **dict(re.findall(r'type="hidden" name="(\w+)" value="(\w+)"', page.text))}


def test_readers_see_no_buttons(site: Guarded) -> None:
    """Publishers get the buttons and the edit form; readers get neither."""
    for role, may in (("config-reader", False), ("config-publisher", True)):
        headers = {"accept": "text/html", **bearer(role)}
        page = site.ask(ITEM, headers=headers)
        assert "pool: 4" in page.text
        assert ('id="edit"' in page.text) is may
        assert ("/do/config" in page.text) is may
        assert ('id="new-item"' in site.ask("/config?ns=prod", headers=headers).text) is may
        form = site.ask("/config/edit?ns=prod&item=orders.yaml", headers=headers)
        assert form.status_code == (200 if may else 403)


def test_items_are_found_by_what_is_in_them(site: Guarded) -> None:
    """A content search shows the matching line, and the list marks items on trial."""
    headers = {"accept": "text/html", **bearer("config-reader")}
    assert "<code>1: pool: 4</code>" in site.ask("/config?ns=prod&text=POOL", headers=headers).text
    assert "orders.yaml" not in site.ask("/config?ns=prod&text=none", headers=headers).text


def test_a_missing_item_has_a_page(site: Guarded) -> None:
    """A missing item has a normal item page, which shows the item once it exists."""
    page = site.ask(
        "/config/prod/default/other", headers={"accept": "text/html", **bearer("admin")}
    )
    assert page.status_code == 200
    assert "This item does not exist" in page.text
    assert 'id="config-trial"' in page.text


def test_an_edit_keeps_windows_line_endings(site: Guarded) -> None:
    """One changed line of an item with CRLF is one changed line in the diff."""
    site.publish("a: 1\r\nb: 2\r\n", KEY)
    headers = {"accept": "text/html", **bearer("config-publisher")}
    page = site.ask(f"/config/edit?ns={KEY.namespace}&item={KEY.service}", headers=headers).text
    form = dict(re.findall(r'type="hidden" name="(version|crlf)" value="(\w+)"', page))
    form |= {"content": "a: 1\nb: 3\n", "type": "text"}
    assert send(site, f"/review{ITEM}", form).text.count("<ins") == 1
    send(site, f"/do{ITEM}/publish", reviewed(site, form))
    assert site.ask(PUBLISHED, headers=bearer("admin")).json()["content"] == "a: 1\r\nb: 3\r\n"


def test_a_form_publishes_what_was_reviewed(site: Guarded) -> None:
    """A form publishes as its sender, keeps the item's line endings, and fails if the version or
    the reviewed text has changed."""
    form = {"content": "pool: 5\r\n", "type": "yaml", "version": "2", "labels": "team=shop\r\n"}
    assert send(site, f"/do{ITEM}/publish", form).status_code == 400
    ready = reviewed(site, form)
    assert send(site, f"/do{ITEM}/publish", {**ready, "content": "x"}).status_code == 400
    assert (
        send(site, f"/do{ITEM}/publish", ready).json()["told"]
        == "Published orders.yaml as version 3"
    )
    said = site.ask(PUBLISHED, headers=bearer("admin"))
    assert said.json()["content"] == "pool: 5\n"
    assert said.json()["labels"] == {"team": "shop"}
    assert said.json()["author"] == "token config-publisher"
    late = reviewed(site, {**form, "content": "pool: 6\n"})
    site.publish("pool: 7\n", KEY)
    assert send(site, f"/do{ITEM}/publish", late).status_code == 409
    page = site.audit.page(native_pb2.AuditRequest())
    entries = [(entry.outcome, entry.target) for entry in page.entries]
    assert entries.count(("ok", f"/do{ITEM}/publish")) == 1
    assert not any("/review" in target for _, target in entries)


def test_invalid_syntax_cannot_be_published(site: Guarded) -> None:
    """The review shows a syntax error instead of offering to publish."""
    page = send(site, f"/review{ITEM}", {"content": "a: [", "type": "yaml", "version": "2"})
    assert "not valid yaml" in page.text
    assert "publish" not in page.text


def test_a_schema_violation_cannot_be_published(site: Guarded) -> None:
    schema = KEY._replace(service="orders.yaml.schema.json")
    site.publish('{"properties": {"pool": {"type": "integer"}}}', schema, type_="json")
    form = {"type": "yaml", "content": "pool: many\n"}
    page = send(site, f"/review{ITEM}", form)
    assert "pool (line 1, column 1): &#39;many&#39; is not of type" in page.text
    assert 'name="seen"' not in page.text


def test_a_trial_is_shown_and_ended(site: Guarded) -> None:
    """Readers see a trial's audience, publishers get its buttons, and no edit ends it silently."""
    form = {"content": "pool: 5\n", "type": "yaml", "version": "2"}
    ready = {**reviewed(site, form), "to": "some", "percent": "10 %", "zones": "east， west,"}
    for wrong in ({"percent": "0"}, {"percent": "few"}, {"percent": "100", "zones": ""}):
        assert send(site, f"/do{ITEM}/publish", {**ready, **wrong}).status_code == 400
    told = send(site, f"/do{ITEM}/publish", ready).json()["told"]
    assert told == (
        "Version 3 of orders.yaml is on trial with 10 % of the programs in zone east, west"
    )
    for role, may in (("config-reader", False), ("config-publisher", True)):
        page = site.ask(ITEM, headers={"accept": "text/html", **bearer(role)}).text
        assert "On trial with 10 % of the programs in zone east, west" in page
        assert "pool: 4" in page
        assert ('id="promote"' in page) is may
    refused = site.ask(
        "/config/edit?ns=prod&item=orders.yaml",
        headers={"accept": "text/html", **bearer("config-publisher")},
    )
    assert refused.status_code == 409
    assert "Version 3 of orders.yaml is on trial" in refused.text
    assert send(site, f"/review{ITEM}", form).status_code == 409

    assert send(site, f"/do{ITEM}/share?at=3", {"percent": "50"}).status_code == 200
    said = site.ask(f"{PUBLISHED}?version=4", headers=bearer("admin")).json()["audience"]
    assert (said["zones"], said["percent"]) == (["east", "west"], 50)
    assert send(site, f"/do{ITEM}/promote?at=3", {}).status_code == 409
    assert send(site, f"/do{ITEM}/abandon?version=2&at=4", {}).status_code == 200
    present = site.ask(PUBLISHED, headers=bearer("admin")).json()
    assert (present["content"], present["trial"]) == ("pool: 4\n", None)
    assert present["comment"] == "abandoned version 4"


def test_a_long_content_fits_into_the_form(site: Guarded) -> None:
    """The edit form accepts the largest content fully percent-encoded; other forms stay limited."""

    async def body() -> None:
        async with serving(site) as port:
            base = f"http://127.0.0.1:{port.port}"
            headers = {**FORM, **bearer("admin")}
            async with httpx.AsyncClient(base_url=base, headers=headers, timeout=60.0) as client:
                longest = "é\n" * (limits.CONFIG_CONTENT_BYTES_MAX // 3)
                form = {"content": longest, "type": "text"}
                answer = await client.post(f"/review{ITEM}", data=form)
                assert answer.status_code == 200, answer.text
                assert "more lines" in answer.text
                other = await client.post("/do/access/users/add", data=form)
                assert other.status_code == 413

    in_loop(body)


def test_a_group_is_exported_and_imported(site: Guarded) -> None:
    """Importing an exported group publishes the previewed items and requires the publish right."""
    headers = {"accept": "text/html", **bearer("config-publisher")}
    exported = site.ask("/config/export?ns=prod", headers=headers)
    assert exported.headers["content-type"] == "application/zip"
    assert "attachment" in exported.headers["content-disposition"]
    assert 'id="zip"' in site.ask("/config/import?ns=prod", headers=headers).text
    file = b64encode(exported.content).decode()
    review, do = "/review/config/import", "/do/config/import"
    assert (
        "All items are already up to date" in send(site, review, {"file": file, "ns": "prod"}).text
    )
    site.publish("pool: 5\n", KEY)
    page = send(site, review, {"file": file, "ns": "prod"})
    assert "<ins>pool: 4</ins>" in page.text
    form = {"file": file, "ns": "prod"}
    form |= dict(re.findall(r'type="hidden" name="(seen)" value="(\w+)"', page.text))
    assert send(site, do, form, "config-reader").status_code == 403
    assert send(site, do, form).json() == {"told": "Items published: 1"}
    assert "pool: 4" in site.ask(ITEM, headers=headers).text
    assert send(site, do, form).status_code == 400
    for wrong in ("", "!", b64encode(b"no zip file").decode()):
        assert send(site, review, {"file": wrong, "ns": "prod"}).status_code == 400


def test_items_are_copied_to_another_namespace(site: Guarded) -> None:
    """A copy publishes the previewed versions, leaves secrets out and needs the publish right."""
    site.rig.configuration.keys = Keys("0a" * 32, random_bytes=os.urandom)
    secret = reviewed(site, {"content": "hush\n", "type": "yaml", "version": "2", "secret": "yes"})
    hidden = secret | {"at": "0"}
    assert send(site, "/do/config/prod/default/db.yaml/publish", hidden).status_code == 200
    site.publish("pool: 1\n", KEY._replace(namespace="test"))
    site.publish("a: 1\n", KEY._replace(service="other.yaml"))
    review, do = "/review/config/copy", "/do/config/copy"
    form = {"from_ns": "prod", "from_group": "default", "ns": "test", "group": "default"}

    def previewed(form: dict[str, str]) -> tuple[str, dict[str, str]]:
        page = send(site, review, form).text
        return page, form | dict(re.findall(r'name="(seen)" value="(\w+)"', page))

    page, stale = previewed(form)
    assert re.findall(r"<(?:ins|del)>(.*?)<", page) == ["pool: 1", "pool: 4"]
    assert "<code>default/db.yaml</code>: secret" in page
    site.publish("pool: 5\n", KEY)
    assert send(site, do, stale).status_code == 400
    _, one = previewed(form | {"item": "orders.yaml"})
    assert send(site, do, one, "config-reader").status_code == 403
    assert send(site, do, one).json() == {"told": "Items published: 1"}
    copied = site.ask(PUBLISHED.replace("prod", "test"), headers=bearer("admin")).json()
    assert (copied["content"], copied["comment"]) == ("pool: 5\n", "copied from prod/default")
    assert send(site, do, previewed(form)[1]).json() == {"told": "Items published: 1; left out: 1"}
    assert send(site, review, form | {"ns": "prod"}).status_code == 400
    assert send(site, review, form | {"item": "missing"}).status_code == 404


def test_all_groups_are_exported_and_copied(site: Guarded) -> None:
    """The export page counts what the file will hold, and names what it leaves out."""
    headers = {"accept": "text/html", **bearer("config-publisher")}
    site.publish("a: 1\n", KEY._replace(group="shop"))
    site.publish("a: 1\n", KEY._replace(service="folder/"))
    page = site.ask("/config/exporting?ns=prod&all_groups=yes", headers=headers).text
    assert "Items: 2; groups: 2" in page
    assert "<code>default/folder/</code>: its name" in page
    file = site.ask("/config/export?ns=prod&all_groups=yes", headers=headers).content
    names = zipfile.ZipFile(io.BytesIO(file)).namelist()
    assert names == ["default/orders.yaml", "shop/orders.yaml", ".metadata.yml"]
    merged = {"file": b64encode(file).decode(), "ns": "test", "group": "one"}
    assert "twice" in send(site, "/review/config/import", merged).text
    form = {"from_ns": "prod", "from_group": "default", "ns": "test", "all_groups": "yes"}
    assert "Publish all (3)" in send(site, "/review/config/copy", form).text
    system = site.ask("/config/export?ns=ssg-system&all_groups=yes", headers=headers)
    assert system.status_code == 403


def test_an_import_keeps_what_the_file_does_not_state(site: Guarded) -> None:
    """A folder that was zipped again updates the content only, and its empty file is noted."""
    item, admin = "/api/v1/namespaces/prod/config/G/orders", bearer("admin")
    described = {"type": "yaml", "description": "d", "labels": {"team": "x"}}
    site.ask(item, "PUT", headers=admin, json={"content": "a: 1", **described})
    file = io.BytesIO()
    with zipfile.ZipFile(file, "w") as archive:
        for name, text in (("x/G/orders", "a: 2"), ("x/G/empty.json", ""), ("x/.meta.yml", "")):
            archive.writestr(name, text)
    form = {"file": b64encode(file.getvalue()).decode(), "ns": "prod"}
    page = send(site, "/review/config/import", form).text
    assert "<code>x/G/empty.json</code>: the file is empty" in page
    form |= dict(re.findall(r'name="(seen)" value="(\w+)"', page))
    told = send(site, "/do/config/import", form).json()["told"]
    assert told == "Items published: 1; left out: 1"
    assert {"content": "a: 2", **described}.items() <= site.ask(item, headers=admin).json().items()


def test_a_secret_is_shown_on_a_click(site: Guarded) -> None:
    """A secret is revealed only by an authorized, audited click, never in a page, form or diff."""
    site.rig.configuration.keys = Keys("0a" * 32, random_bytes=os.urandom)
    form = {"content": "hush-1\n", "type": "yaml", "version": "2", "secret": "yes"}
    assert send(site, f"/do{ITEM}/publish", reviewed(site, form)).status_code == 200
    again = {"content": "hush-2\n", "type": "yaml", "version": "3"}
    assert send(site, f"/do{ITEM}/publish", reviewed(site, again)).status_code == 200
    for role, may in (("config-publisher", False), ("admin", True)):
        headers = {"accept": "text/html", **bearer(role)}
        for address in (
            ITEM,
            f"{ITEM}?version=3",
            f"{ITEM}?version=4&against=3",
            f"{ITEM}?version=4&against=2",
            "/config?ns=prod",
            "/config/edit?ns=prod&item=orders.yaml",
        ):
            page = site.ask(address, headers=headers)
            assert page.status_code == 200
            assert "hush" not in page.text
        assert ('id="reveal"' in site.ask(ITEM, headers=headers).text) is may
        shown = send(site, f"/do{ITEM}/reveal?version=3", {}, role)
        assert (shown.status_code, "hush-1" in shown.text) == ((200, True) if may else (403, False))
    page = site.audit.page(native_pb2.AuditRequest())
    assert (page.entries[0].who, page.entries[0].target) == ("token admin", f"/do{ITEM}/reveal")
    assert b"hush" not in page.SerializeToString()


def test_a_secret_leaves_its_node_encrypted(site: Guarded, monkeypatch: pytest.MonkeyPatch) -> None:
    """A secret is encrypted before it is sent to the primary, even for a review."""
    site.rig.configuration.keys = Keys("0a" * 32, random_bytes=os.urandom)
    asked: list[bytes] = []
    call = site.cluster_client.call

    async def noted(type_: int, request: Any, *args: Any, **options: Any) -> Any:
        asked.append(request.SerializeToString())
        return await call(type_, request, *args, **options)

    monkeypatch.setattr(site.cluster_client, "call", noted)
    form = {"content": "hush-1\n", "type": "yaml", "version": "2", "secret": "yes"}
    assert send(site, f"/do{ITEM}/publish", reviewed(site, form)).status_code == 200
    reviewed(site, {"content": "hush-2\n", "type": "yaml", "version": "3"})
    assert sum(b"check" in request for request in asked) == 2
    assert b"hush" not in b"".join(asked)


def test_a_change_waits_for_approval(site: Guarded) -> None:
    """Pages show a proposal's diff, even for a new item, and approvers get the buttons."""
    site.rig.configuration.is_protected = lambda _: True
    form = {"content": "pool: 5\n", "type": "yaml", "version": "2"}
    told = send(site, f"/do{ITEM}/publish", reviewed(site, form)).json()["told"]
    assert told == "Submitted for approval: orders.yaml changes once a reviewer approves"
    new = "/config/prod/default/new.yaml"
    made = {"content": "a: 1\n", "type": "yaml", "version": "0"}
    page = send(site, f"/review{new}", made).text
    ready = {**made, **dict(re.findall(r'type="hidden" name="(\w+)" value="(\w+)"', page))}
    assert send(site, f"/do{new}/publish", ready).status_code == 200

    for role, may in (("config-publisher", False), ("admin", True)):
        headers = {"accept": "text/html", **bearer(role)}
        listed = site.ask("/config?ns=prod", headers=headers).text
        assert "Awaiting approval" in listed
        assert new in listed
        for address, text in ((ITEM, "pool: 5"), (new, "a: 1")):
            page = site.ask(address, headers=headers).text
            assert text in page.partition('id="config-proposals"')[2]
            assert ("/approve?" in page) is may
    [number] = re.findall(r"approve\?version=(\d+)", site.ask(ITEM, headers=headers).text)
    approve = f"/do{ITEM}/approve?version={number}"
    assert send(site, approve, {}).status_code == 403
    assert send(site, approve, {}, "admin").json()["told"] == "Published orders.yaml as version 3"
    assert "/approve?" not in site.ask(ITEM, headers=headers).text


def test_a_deletion_does_not_promise_that_programs_keep_their_values(site: Guarded) -> None:
    """Nacos's clients pass the deletion on to their listeners."""
    page = site.ask(ITEM, headers={"accept": "text/html", **bearer("admin")}).text
    assert "such as Nacos clients may lose its values" in page


def test_bytes_in_another_encoding_are_shown_as_text(site: Guarded) -> None:
    """Text that a program published as GBK is readable, and labelled with its encoding."""
    site.publish("订单服务".encode("gbk"), KEY._replace(service="notes"), type_="text")
    page = site.ask(
        "/config/prod/default/notes", headers={"accept": "text/html", **bearer("admin")}
    )
    assert "订单服务" in page.text
    assert '<span class="tag">GBK</span>' in page.text
