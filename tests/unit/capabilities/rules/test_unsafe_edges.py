"""`doctor` names the entries that an upgrade of their gateway changes."""

from __future__ import annotations

import pytest

from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.capabilities.rules.doctor import unsafe_edges
from ssgovern.sdk.client.admin.subscribers import Subscriber
from ssgovern.sdk.rules.language.items import GATEWAY_ID, KNOWS_ITS_FRONT, WITHHOLDS_CREDENTIALS

_ENTRIES = """
kind: entry
service: gateway
rules:
- {name: leaks, match: {path: /a}, forward: 'https://pay.example.com'}
- {name: noted, match: {path: /b}, forward: 'https://pay.example.com', note: cookies-leave}
- {name: inside, match: {path: /c}, forward: 'http://10.0.0.1'}
- {name: listed, match: {path: /d}, forward: web, deny: 192.0.2.1}
"""


@pytest.mark.parametrize(
    ("features", "named"),
    [
        ((f"{GATEWAY_ID}a",), {"credentials-leave": "leaks", "undeclared-balancer": "listed"}),
        ((f"{GATEWAY_ID}a", WITHHOLDS_CREDENTIALS), {"undeclared-balancer": "listed"}),
        ((f"{GATEWAY_ID}a", WITHHOLDS_CREDENTIALS, KNOWS_ITS_FRONT), {}),
        ((), {}),
    ],
)
def test_only_affected_entries_are_named(features: tuple[str, ...], named: dict[str, str]) -> None:
    follower = Subscriber("s", "a", "10.0.0.2", 1, True, None, 0.0, features=features)
    findings = list(unsafe_edges("here", check_text(_ENTRIES).document, [follower]))
    details = [(finding.check, finding.detail.partition(":")[0]) for finding in findings]
    assert details == [(check, f"gateway.entry#{name}") for check, name in named.items()]
