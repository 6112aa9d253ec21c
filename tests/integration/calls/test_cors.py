"""Browsers can read a limit's refusal, and only a preflight that reaches no handler is free."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from support.callees import publish_rules

import ssgovern

_HERE = Path(__file__).parent


@pytest.fixture
def browse(
    rules_node: Any, registry: ssgovern.blocking.Registry, service: str
) -> Callable[[str], Any]:
    def run(site: str) -> Any:
        publish_rules(registry, f"kind: limit\nservice: {service}\nrules: [{{rate: 1/d}}]")
        command = [
            sys.executable,
            _HERE / "served/cors_sites.py",
            site,
            service,
            rules_node.address,
        ]
        env = os.environ | {"PYTHONPATH": str(_HERE.parents[1])}
        return json.loads(subprocess.check_output(command, env=env))

    return run


@pytest.mark.parametrize(
    "site",
    [
        *("fastapi-added", "fastapi-wrapped", "flask-extension", "flask-decorated"),
        *("django-asgi", "django-wsgi"),
    ],
)
def test_a_refusal_follows_the_applications_policy(browse: Any, site: str) -> None:
    """Regression: refusals had no CORS headers, and preflights used up the limit."""
    assert browse(site) == {
        "preflights": [200, 200, 200],
        "first": 200,
        "page": [429, "https://shop.example.com", "true", "retry-after"],
        "other": [429, None, None, None],
        "disguised": 429,
        "calls": 1,
    }


@pytest.mark.parametrize("site", ["fastapi-none", "flask-none", "django-none"])
def test_a_preflight_that_reaches_a_handler_is_limited(browse: Any, site: str) -> None:
    """Nor does a refused request run that handler by way of its preflight."""
    seen = browse(site)
    assert (seen["preflights"], seen["page"]) == ([200, 429, 429], [429, None, None, None])
    assert seen["calls"] == 1
