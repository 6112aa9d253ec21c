"""Reads the running totals of Envoy's admin interface, and how they have grown. Pure."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection
from dataclasses import dataclass, field
from math import floor, log2
from typing import NamedTuple
from urllib.parse import unquote, urlencode

from ssgovern.sdk.calls.records.counts import CELLS_PER_DOUBLING

_WANTED = (
    r"^(vhost\.|http\.(gateway|inbound)\.).*stream_rq_([1-5]xx|304|retry|time|total)$"
    # `rule_statistics` reads the others.
    r"|\.http_local_rate_limit\.(enabled|ok|enforced)$|\.gradient_controller\.rq_blocked$"
    r"|\.ratelimit\.[^.]*\.(ok|over_limit|error|failure_mode_allowed)$"
)
STATISTICS_PATH = f"/stats?usedonly&histogram_buckets=detailed&{urlencode({'filter': _WANTED})}"
MERGE_PATH = "/stats?type=TextReadouts&usedonly&filter=^$"
"""Any request for statistics makes Envoy merge its workers' histograms, but after answering."""
_NAMED_CLUSTERS_MAX = 200
"""Beyond this, reading all clusters is cheaper than matching each against a list."""

Totals = dict[tuple[str, str], str]
Hosts = dict[str, Counter[tuple[str, bool]]]

_STATISTIC = re.compile(r"^(\S+)\.(?:up|down)stream_rq_(\w+):\s+(?:totals=)?(.*)", re.MULTILINE)
_BUCKET = re.compile(r"([\d.e+]+),([\d.e+-]+):(\d+)")
_EJECTED = re.compile(r"^([^:\n]+)::(\S+)::health_flags::\S*failed_outlier_check", re.MULTILINE)
_HOST = re.compile(r"::rq_(error|success)::([1-9]\d*)$", re.MULTILINE)


@dataclass(slots=True)
class Responses:
    """The requests that one group of statistics has counted."""

    classes: Counter[int] = field(default_factory=Counter)
    not_modified: int = 0
    """The 304s among the class 3. Listeners have no such statistic."""
    retried: int = 0
    sent: int = 0
    """The attempts that began."""
    cells: Counter[int] = field(default_factory=Counter)
    """The durations of all classes together, without the requests that got no whole response."""


class Abandoned(NamedTuple):
    """A kind of request whose caller left before the answer began, or whose answer broke off."""

    listener: str
    cell: int
    cluster: str
    address: str
    entry: str
    is_broken: bool
    """Whether the instance broke off an answer that the statistics have counted as a 2xx."""


def read_abandoned(line: str) -> Abandoned | None:
    """Read a line of the log that `envoy_config` defines; None if nothing is to be counted."""
    listener, status, details, took_ms, cluster, address, entry = line.split(" ", 6)
    is_broken = status[0] == "2" and details.startswith("upstream_reset_after_response_started")
    if address == "-" or not took_ms.isdecimal() or not (is_broken or status == "0"):
        return None
    cell = cell_of(int(took_ms) + 0.5)
    return Abandoned(listener, cell, cluster, address, unquote(entry), is_broken)


def read_ejected(text: str) -> list[tuple[str, str]]:
    """Return the cluster and the address of each ejected host, from the text of `read_hosts`."""
    return _EJECTED.findall(text) if "failed_outlier_check" in text else []


def cell_of(milliseconds: float) -> int:
    """Return the cell of the SDK's histograms for a duration."""
    return floor(log2(milliseconds / 1000.0) * CELLS_PER_DOUBLING)


def hosts_path(clusters: Collection[str]) -> str:
    """Return the path that lists at least these clusters' hosts. Their names need no escaping."""
    if len(clusters) > _NAMED_CLUSTERS_MAX:
        return "/clusters"
    return f"/clusters?filter=^({'|'.join(clusters)})$"


def read_hosts(text: str) -> Hosts:
    """Return each cluster's attempts so far, by the host's address and whether they failed."""
    found: Hosts = {}
    for match in _HOST.finditer(text):
        start = text.rfind("\n", 0, match.start()) + 1
        cluster, _, address = text[start : match.start()].partition("::")
        found.setdefault(cluster, Counter())[address, match[1] == "error"] = int(match[2])
    return found


def read_totals(text: str) -> Totals:
    """Return the statistics in the answer to `STATISTICS_PATH`, still as text."""
    return {(group, name): value for group, name, value in _STATISTIC.findall(text)}


def growth(last: Totals, totals: Totals) -> dict[str, Responses]:
    """Return the groups, such as `http.gateway`, that grew. A total that fell has begun again."""
    grown: dict[str, Responses] = {}
    for (group, name), value in totals.items():
        if value == (before := last.get((group, name), "0")):
            continue
        responses = grown.setdefault(group, Responses())
        if name == "time":
            now, earlier = _cells(value), _cells(before)
            responses.cells = now - earlier if now >= earlier else now
            continue
        more = int(value) - int(before) if int(value) > int(before) else int(value)
        if name == "retry":
            responses.retried = more
        elif name == "total":
            responses.sent = more
        elif name == "304":
            responses.not_modified = more
        else:
            responses.classes[int(name[0])] = more
    return grown


def _cells(text: str) -> Counter[int]:
    cells: Counter[int] = Counter()
    for lowest, width, count in _BUCKET.findall(text):
        # Envoy cuts durations to whole milliseconds.
        cells[cell_of(float(lowest) + max(float(width), 1.0) / 2.0)] += int(count)
    return cells
