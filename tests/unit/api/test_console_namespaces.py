"""The chosen namespace: where a user starts, and what holds across pages."""

from __future__ import annotations

import re

import pytest
from test_http_console import HTML, ask
from web import Site

from ssgovern.api.http.console.namespaces import has_right_in
from ssgovern.model import Reach, ServiceKey
from ssgovern.service.access import Principal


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
