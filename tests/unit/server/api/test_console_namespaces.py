"""What each user is shown: the chosen namespace, the menu, the guide, and no bookkeeping."""

from __future__ import annotations

import re

import pytest
from support.web import Site
from test_http_console import HTML, ask

from ssgovern.model import NodeId, Reach, ServiceKey
from ssgovern.server.api.http.console.connection_guide import NodePorts
from ssgovern.server.api.http.console.menu import menu_of, pages_of
from ssgovern.server.api.http.console.namespaces import has_right_in
from ssgovern.server.service.access import Principal
from ssgovern.server.service.events import EventReads
from ssgovern.wire.pb import native_pb2


def chosen_on(site: Site, target: str, cookie: str = "") -> tuple[str, str]:
    """Return the namespace that a page's picker shows, and the cookie that the page sets."""
    answer = ask(site, target, headers={**HTML, "cookie": f"ssgovern-namespace={cookie}"})
    assert answer.status_code == 200
    picker = re.search(r'<select id="namespace".*?</select>', answer.text)
    selected = picker and re.search(r" selected>([^<]*)", picker[0])
    kept = answer.cookies.get("ssgovern-namespace", cookie) or ""
    return selected[1] if selected else "*" if picker else "", kept


@pytest.mark.parametrize(
    ("target", "cookie", "expected"),
    [
        ("/services", "", ("*", "*default")),
        ("/rules", "", ("default", "*default")),
        ("/services?ns=prod", "*default", ("prod", "prod")),
        ("/rules", "prod", ("prod", "prod")),
        ("/gateway", "prod", ("prod", "prod")),
        ("/events", "prod", ("prod", "prod")),
        ("/services?ns=*", "prod", ("*", "*prod")),
        ("/rules", "*prod", ("prod", "*prod")),
        ("/services/prod/default/orders", "*default", ("", "*prod")),
        ("/services/prod/default/orders", "test", ("", "prod")),
        ("/gateway?service=edge", "prod", ("default", "default")),
        ("/rules?ns=%E7%94%9F%E4%BA%A7", "", ("生产", "%E7%94%9F%E4%BA%A7")),
    ],
)
def test_the_namespace_holds_across_pages(
    target: str, cookie: str, expected: tuple[str, str]
) -> None:
    """A page shows the namespace of its address, else the remembered one."""
    site = Site()
    site.register("a")
    assert chosen_on(site, target, cookie) == expected


def test_a_right_counts_only_in_the_namespaces_that_it_names() -> None:
    """A right to one service is a right in its namespace, and patterns match."""
    who = Principal("ann", "user:ann")
    who.somewhere = {"read": Reach([ServiceKey("team-*", "*", "orders")])}
    assert has_right_in(who, "team-a")
    assert not has_right_in(who, "default")
    assert not has_right_in(who, "team-a", "config-read")


SECTIONS = "what_happened who_is_connected administration"


@pytest.mark.parametrize(
    ("action", "service", "expected"),
    [
        ("config-read", "*", "config approvals rules gateway"),
        ("read", "orders", f"overview services rules rollouts telemetry {SECTIONS}"),
        (
            "read",
            "*",
            f"overview services rules gateway rollouts telemetry {SECTIONS}",
        ),
    ],
)
def test_the_menu_shows_what_a_user_may_open(action: str, service: str, expected: str) -> None:
    """A right in one namespace opens no page about the whole cluster."""
    who = Principal("ann", "user:ann")
    who.somewhere = {action: Reach([ServiceKey("prod", "*", service)])}
    names = [
        entry.name for entry in menu_of(who).entries if not entry.name.startswith("telemetry_")
    ]
    assert names == expected.split()
    tabs = [tab.name for page in ("cluster", "sessions") for tab in menu_of(who, page).tabs]
    assert {*tabs} <= {"namespaces", "sites", "uses"}


def test_an_administrator_reaches_every_page_from_14_entries() -> None:
    """A page is an entry of the menu, or a tab of one."""
    entries = [entry.name for entry in menu_of(None).entries]
    assert len(entries) <= 14
    for page in pages_of(None):
        menu = menu_of(None, page.name)
        assert menu.current in entries
        assert menu.current == page.name or page in menu.tabs


def test_bookkeeping_is_no_service_and_no_event() -> None:
    """A link's reports and the platform's own services leave a node empty, and its events too."""
    site = Site()
    site.register("collector", key=ServiceKey("ssg-system", "default", "ssg-telemetry"))
    for port in (1, 2, 3):
        site.register("link", key=ServiceKey("default", "ssg-sites", "site-east"), port=port)
    events = site.rig.registry.events
    assert len(events) == 2
    reads = EventReads(events, b"", NodeId(1))
    assert not reads.read(native_pb2.EventsRequest(), None).events
    assert len(reads.read(native_pb2.EventsRequest(namespace="ssg-system"), None).events) == 1
    assert "Waiting for the first service" in ask(site, "/", headers=HTML).text


def test_a_copy_from_another_site_has_no_buttons() -> None:
    """The link would undo them, so the row names the site instead."""
    site = Site()
    site.register("own")
    site.register("far", metadata={"ssg-origin": "site/east"})
    page = ask(site, "/services/prod/default/orders", headers=HTML).text
    assert "/orders/own/disable" in page
    assert "/orders/far/" not in page
    assert "change it in site east" in page


def test_the_guide_gives_addresses_that_programs_can_reach() -> None:
    """A port on all interfaces is named by the advertised host, or else as the browser names it."""
    listening = {"native": ("::", 1), "nacos": ("127.0.0.1", 2)}
    assert NodePorts(listening, "n1").addresses("x:9") == {"native": "n1:1", "nacos": "127.0.0.1:2"}
    assert NodePorts(listening, "::").addresses("[fd00::1]:9")["native"] == "[fd00::1]:1"
    assert NodePorts(listening).local_addresses() == ["127.0.0.1:2"]
