"""The console's list of items: counts, search across namespaces, and actions on ticked items."""

from __future__ import annotations

import io
import os
import re
import zipfile
from base64 import b64encode
from typing import Any

import pytest
from support.access_site import Guarded, bearer
from test_console_config import reviewed, send

from ssgovern import limits
from ssgovern.capabilities.configuration.secrets import Keys
from ssgovern.model import ServiceKey
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.server.api.http.console.console import Console
from ssgovern.server.api.http.port.app import HttpApp

ITEMS = ("prod/default/shop-db.yaml", "prod/pay/db.yaml", "test/default/Shop-DB.yaml")


@pytest.fixture
def site() -> Guarded:
    site = Guarded()
    site.front = HttpApp(site, pages=Console(site, lambda: 1_000, site.gate), gate=site.gate)
    for item in (*ITEMS, f"{SYSTEM_NAMESPACE}/default/db.yaml"):
        site.publish("host: redis-1\n", ServiceKey(*item.split("/")))
    site.publish("a: 1\n", ServiceKey("test", "default", "other.yaml"), "yaml")
    return site


def page(site: Guarded, query: str, role: str = "config-reader", cookie: str = "") -> str:
    headers = {"accept": "text/html", "cookie": cookie, **bearer(role)}
    return site.ask(f"/config?{query}", headers=headers).text


def listed(html: str) -> tuple[str, ...]:
    return tuple(re.findall(r'data-tick="([^"]+)"', html))


def done(site: Guarded, action: str, form: dict[str, str]) -> Any:
    """Preview an action and confirm it."""
    preview = send(site, f"/review/config/{action}", form).text
    seen = dict(re.findall(r'name="(seen)" value="(\w+)"', preview))
    return send(site, f"/do/config/{action}", form | seen).json()


@pytest.mark.parametrize("scan_max", [1, limits.LIST_SCAN_MAX])
def test_search_and_counts_cover_all_namespaces_but_the_systems(
    site: Guarded, monkeypatch: pytest.MonkeyPatch, scan_max: int
) -> None:
    """The results are the same, however many requests a node needs for its scan."""
    monkeypatch.setattr(limits, "LIST_SCAN_MAX", scan_max)
    assert listed(page(site, "q=Db.y")) == listed(page(site, "text=REDIS")) == ITEMS
    assert listed(page(site, "ns=*&group=default&q=db")) == ITEMS[::2]
    assert listed(page(site, "ns=prod&group=default")) == ITEMS[:1]
    assert listed(page(site, "ns=prod", cookie="ssgovern-config-group=prod/pay")) == ITEMS[1:2]
    counts = re.findall(r">([\w ]+) \((\d)\)<", page(site, "ns=prod"))
    assert counts == [
        ("prod", "2"),
        ("test", "2"),
        ("All groups", "2"),
        ("default", "1"),
        ("pay", "1"),
    ]


def test_an_empty_list_says_where_the_items_are(site: Guarded) -> None:
    """It links to the groups that have items, or to the matches in them."""
    assert ">prod / pay</a>" in page(site, "ns=default")
    assert "other namespaces or groups: 1" in page(site, "ns=prod&q=other")


def test_a_restricted_user_finds_and_counts_only_its_items(site: Guarded) -> None:
    """Nothing of another user's cached results shows, and the system's namespace stays closed."""
    assert listed(page(site, "ns=*&text=redis")) == ITEMS
    html = page(site, "ns=*&text=redis", "shop")
    assert listed(html) == ITEMS[:1]
    assert re.findall(r">([\w ]+) \((\d)\)<", html) == [
        ("prod", "1"),
        ("All groups", "1"),
        ("default", "1"),
    ]
    assert not listed(page(site, f"ns={SYSTEM_NAMESPACE}"))
    for action in ("export", "delete"):
        form = {"ticked": " ".join(ITEMS), "download": "yes"}
        assert send(site, f"/review/config/{action}", form, "shop").status_code == 403


def test_actions_on_ticked_items_name_what_they_leave_out(site: Guarded) -> None:
    """Secrets are not searched, replaced or copied, but can be deleted."""
    site.rig.configuration.keys = Keys("0a" * 32, random_bytes=os.urandom)
    secret = {"content": "host: redis-1\n", "secret": True}
    path = "/api/v1/namespaces/test/config/default/key.yaml"
    assert site.ask(path, "PUT", headers=bearer("admin"), json=secret).status_code == 201
    names = ("Shop-DB.yaml", "key.yaml", "other.yaml", "gone")
    form = {"ticked": " ".join(f"test/default/{name}" for name in names)}
    replaced = done(site, "replace", form | {"old": "redis-1", "new": "redis-2"})
    assert replaced == {"told": "Items published: 1; left out: 3"}
    html = page(site, "text=redis-1")
    assert listed(html) == ITEMS[:2]
    assert "test/key.yaml" in html.partition("Not searched")[2]
    assert done(site, "replace", form | {"old": "a:", "new": "a: ["})["status"] == 400
    assert done(site, "copy", form | {"ns": "uat"}) == {"told": "Items published: 2; left out: 2"}
    assert send(site, "/review/config/delete", form, "config-reader").status_code == 403
    assert done(site, "delete", form) == {"told": "Items deleted: 3; left out: 1"}
    assert not listed(page(site, "ns=test"))
    assert send(site, "/review/config/export", {"ticked": " ".join(ITEMS[:2])}).status_code == 200
    for wrong in ("", "a/b", "prod/pay/db.yaml uat/default/other.yaml"):
        assert send(site, "/review/config/export", {"ticked": wrong}).status_code == 400


def test_a_nacos_export_lands_where_nacos_clients_read(site: Guarded) -> None:
    """DEFAULT_GROUP becomes default, unless the user keeps it or two items would become one."""

    def zipped(*paths: str) -> dict[str, str]:
        file = io.BytesIO()
        with zipfile.ZipFile(file, "w") as archive:
            for path in paths:
                archive.writestr(path, path)
        return {"file": b64encode(file.getvalue()).decode(), "ns": "dev"}

    twice = zipped("DEFAULT_GROUP/a", "default/a")
    assert "both have a" in done(site, "import", twice)["detail"]
    typed = zipped("G/a") | {"group": "DEFAULT_GROUP"}
    assert "dev / default / a" in send(site, "/review/config/import", typed).text
    done(site, "import", zipped("DEFAULT_GROUP/a", "G/b"))
    done(site, "import", zipped("DEFAULT_GROUP/c") | {"keep_groups": "yes"})
    assert listed(page(site, "ns=dev")) == ("dev/DEFAULT_GROUP/c", "dev/G/b", "dev/default/a")


def importing(files: dict[str, str | bytes]) -> dict[str, str]:
    file = io.BytesIO()
    with zipfile.ZipFile(file, "w") as archive:
        for path, content in files.items():
            archive.writestr(path, content)
    return {"file": b64encode(file.getvalue()).decode(), "ns": "dev"}


@pytest.mark.parametrize(("encoding", "is_a_guess"), [("gbk", True), ("utf-16", False)])
def test_an_import_says_how_to_choose_another_encoding(
    site: Guarded, encoding: str, is_a_guess: bool
) -> None:
    form = importing({"G/a.yaml": "note: 订单服务的配置文件\n".encode(encoding)})
    page = send(site, "/review/config/import", form).text
    assert f"converted from {encoding.upper()}" in page
    assert ("--encoding" in page) == is_a_guess


def test_the_namespace_public_is_pointed_out(site: Guarded) -> None:
    """Nacos's clients do not read it, whether an item is created, copied or imported there."""
    headers = {"accept": "text/html", **bearer("config-publisher")}
    for answer in (
        site.ask("/config/edit?ns=public&item=a", headers=headers),
        send(site, "/review/config/copy", {"ticked": ITEMS[0], "ns": "public"}),
        send(site, "/review/config/import", importing({"G/a": "a"}) | {"ns": "public"}),
    ):
        assert answer.text.count("For them, choose default") == 1


def test_an_import_keeps_app_name_beside_other_labels(site: Guarded) -> None:
    """It becomes a label of a new item and of an existing one."""
    path, admin = "/api/v1/namespaces/dev/config/G", bearer("admin")
    site.ask(f"{path}/a", "PUT", headers=admin, json={"content": "a", "labels": {"team": "x"}})
    about = "".join(f"- {{dataId: {name}, group: G, appName: shop}}\n" for name in "ab")
    done(
        site, "import", importing({"G/a": "a", "G/b": "b", ".metadata.yml": f"metadata:\n{about}"})
    )
    labels = [site.ask(f"{path}/{name}", headers=admin).json()["labels"] for name in "ab"]
    assert labels == [{"team": "x", "appName": "shop"}, {"appName": "shop"}]


def test_a_refused_import_names_the_command(site: Guarded) -> None:
    """The options are those that the file needs."""
    form = importing({"G/a.json": "{", "G/b": "b"})
    assert "--invalid-as-text" in send(site, "/review/config/import", form).text
    form = importing({f"G/{n}": "a" for n in range(501)})
    assert done(site, "import", form)["detail"].endswith("config import FILE -n dev")


def test_a_star_in_a_name_stands_for_any_text(site: Guarded) -> None:
    """The parts around it must come in order."""
    assert listed(page(site, "q=shop*")) == listed(page(site, "q=*sh*db*")) == ITEMS[::2]
    assert not listed(page(site, "q=db*shop"))


def test_an_empty_later_page_does_not_deny_earlier_matches(site: Guarded) -> None:
    """Its items may have been replaced or deleted since."""
    html = page(site, "text=redis&after_ns=test&after_group=default&after=z")
    assert "No further items" in html
    assert "No item here matches" not in html


def test_a_search_names_the_trials_that_it_skips(site: Guarded) -> None:
    """Programs already use their text."""
    site.publish("a: 1\n", ServiceKey("prod", "default", "orders.yaml"))
    form = reviewed(site, {"content": "h: new\n", "type": "yaml", "version": "1"})
    trial = form | {"to": "some", "percent": "10"}
    assert send(site, "/do/config/prod/default/orders.yaml/publish", trial).is_success
    assert "prod/orders.yaml" in page(site, "text=new").partition("Not searched")[2]


def test_a_namespace_without_rights_offers_no_action(site: Guarded) -> None:
    """A right in another namespace does not count."""
    assert 'id="export"' in page(site, "ns=prod", "shop")
    assert not re.search('id="(new-item|import|export|copy)"', page(site, "ns=test", "shop"))
