"""Prometheus's HTTP service discovery."""

from __future__ import annotations

import pytest
from support.builders import ORDERS
from support.web import Site

from ssgovern import limits
from ssgovern.model import shard_of

TARGETS = "/api/v1/namespaces/prod/targets"


@pytest.mark.parametrize("where", ["primary", "elsewhere"])
def test_all_instances_are_targets(where: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Instances of all pages and nodes are listed with valid labels, or the request fails."""
    monkeypatch.setattr(limits, "HTTP_PAGE_MAX", 2)
    site = Site()
    site.register("a", host="::1", port=80, zone="z", metadata={"a.b-c": 'x"y'})
    for number in range(4):
        site.register("b", key=ORDERS._replace(service=f"shop-{number}"))
    site.rig.places.set(shard_of(*ORDERS), where)
    assert len(site.ask(TARGETS).json()) == 5
    assert len(site.ask(f"{TARGETS}?name=*-?").json()) == 4
    assert site.ask(f"{TARGETS}?group=other").json() == []
    [found] = site.ask(f'{TARGETS}?metadata=a.b-c=x"y').json()
    assert found["targets"] == ["[::1]:80"]
    wanted = {"service": "orders", "__meta_ssg_zone": "z", "__meta_ssg_metadata_a_b_c": 'x"y'}
    assert wanted.items() <= found["labels"].items()
    monkeypatch.setattr(limits, "HTTP_TARGETS_BYTES_MAX", 300)
    assert "divide them" in site.ask(TARGETS).json()["detail"]
