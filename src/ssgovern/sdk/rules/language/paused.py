"""The record that stands for a lane's paused member in a list of instances (ADR 123). Pure.

While a service lists one, its callers reject that lane's requests unless another member is
available. The record is `DOWN`, so no client of any age or protocol calls it.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import TypedDict

from ssgovern.model import Instance, Status, instance_id
from ssgovern.sdk.rules.language.model import LaneRule, document_title

PAUSED_LABEL = "ssg-paused"


class Placeholder(TypedDict):
    """Arguments of `Registry.register`."""

    instance_id: str
    host: str
    port: int
    status: Status
    metadata: dict[str, str]


def placeholder_for(host: str, port: int, lane: str) -> Placeholder:
    """Return the record to register in place of a paused member."""
    return Placeholder(
        instance_id=f"{instance_id(host, port)}-paused",
        host=host,
        port=port,
        status=Status.DOWN,
        metadata={"lane": lane, PAUSED_LABEL: "true"},
    )


def with_paused(lanes: Sequence[LaneRule], instances: Iterable[Instance]) -> Sequence[LaneRule]:
    """Return the lanes as they apply to one service: those with a paused member there must fail."""
    paused = {
        listed.metadata.get("lane") for listed in instances if PAUSED_LABEL in listed.metadata
    }
    if not paused:
        return lanes
    by_name = {lane.name: lane for lane in lanes}
    for name in sorted(filter(None, paused)):
        lane = by_name.get(name) or LaneRule(
            name=name, members=(("lane", (name,)),), document=document_title("", "lane", name)
        )
        if not lane.draws_share:
            by_name[name] = replace(lane, otherwise="fail")
    return tuple(by_name.values())
