"""Counts, traces, logs and a metric, from the starter, the SDK and two other products' agents."""

from __future__ import annotations

import itertools
import time
from collections import Counter, defaultdict
from functools import partial

from installers.telemetry import TOOLS
from support.admissions import unadmitted

from company.applications import PORTS, status_of
from company.site import NODES, PROGRAMS, Part, eventually, expect

_PORTS = {**PORTS, "skywalking": 8007}
_OURS = ("spring", "fastapi", "flask")
_AGENTS = ("legacy", "skywalking")


class Telemetry(Part):
    """Our reporters lose nothing in a fault. Agents drop their data, and must resume after it.

    While its disk is nearly full, the collector keeps counts, but drops spans and lines.
    """

    def start(self) -> None:
        site, self._numbers = self.site, itertools.count(700_001)
        self._sent: dict[str, list[str]] = defaultdict(list)
        self._unseen: dict[str, dict[str, float]] = defaultdict(dict)
        site.start(
            "skywalking",
            f"sw-python run python {PROGRAMS}/with_skywalking.py",
            PATH=f"{TOOLS}/skywalking-python/bin:/usr/bin:/bin",
            SW_AGENT_NAME="skywalking",
            SW_AGENT_COLLECTOR_BACKEND_SERVICES=f"{NODES[0]}:11800",
            SW_AGENT_AUTHENTICATION=site.grant("skywalking"),
            SW_AGENT_FORCE_TLS="true",
            GRPC_DEFAULT_SSL_ROOTS_FILE_PATH=str(site.ca),
        )
        expect(partial(status_of, _PORTS["skywalking"], ""), 404)

    def _fail(self, service: str) -> str:
        """Make a request fail, and return the number in the line that it logs."""
        mark = str(next(self._numbers))
        assert status_of(_PORTS[service], f"fail/{mark}") == 500, service
        self._sent[service].append(mark)
        return mark

    def _fail_all(self) -> None:
        for service in _AGENTS:
            self._fail(service)
        self._fail_ours()

    def _fail_ours(self) -> None:
        for service in _OURS:
            self._unseen[service][self._fail(service)] = time.monotonic()

    prepare = change = check_in_fault = _fail_all

    def _counted(self, service: str) -> int:
        # By default, the gateway's failed calls during the start could outnumber these.
        own = {"service": service, "side": "callee"}
        groups = self.site.query("telemetry/breakdown", since="2h", **own)["groups"]
        return sum(group["errors"] for group in groups if "/fail/" in group["name"])

    def _lacks(self, service: str, mark: str) -> str:
        """Return `logs` or `spans` if a request lacks its record. Nothing may be there twice."""
        query = partial(self.site.query, since="2h")
        lines = query("telemetry/logs", service=service, text="declined", limit="1000")["logs"]
        traces = {line["body"].split()[-1]: line["trace_id"] for line in lines}
        assert len(traces) == len(lines), lines
        if mark not in traces:
            return "logs"
        failed = query("telemetry/traces", service=service, failed="true", limit="1000")["traces"]
        if traces[mark] not in {trace["trace_id"] for trace in failed}:
            return "spans"
        spans = query(f"telemetry/traces/{traces[mark]}")["spans"]
        assert [(span["service"], span["failed"]) for span in spans] == [(service, True)], spans
        return ""

    def _dropped(self, service: str) -> Counter[str]:
        """Return how many spans and lines the collector says that it had no room for."""
        [state] = self.site.query("telemetry/status")["collectors"]
        own = (
            loss
            for loss in state["losses"]
            if (loss["service"], loss["why"]) == (service, "storage")
        )
        return sum((Counter({loss["what"]: loss["count"]}) for loss in own), Counter())

    def _check_ours(self, service: str, sent_s: dict[str, float], repaired_s: float) -> None:
        """The disk is nearly full for a moment, both when it fills up and when it is emptied."""
        lost_s = defaultdict(list)
        for mark, at_s in sent_s.items():
            if kind := self._lacks(service, mark):
                lost_s[kind].append(at_s)
        assert not unadmitted("reporters", self.site.fault, lost_s, {"repair": [repaired_s]})
        dropped = self._dropped(service) if lost_s else Counter()
        assert all(len(times_s) <= dropped[kind] for kind, times_s in lost_s.items()), (
            lost_s,
            dropped,
        )

    def _check_agents(self, marks: dict[str, list[str]], before: dict[str, int]) -> None:
        for service in _AGENTS:
            marks[service].append(self._fail(service))
        for service in _AGENTS:
            assert not all(self._lacks(service, mark) for mark in marks[service]), service
            assert before[service] < self._counted(service) <= len(self._sent[service]), service

    def _metric(self) -> float:
        found = self.site.query("telemetry/app-metrics", name="cards.declined", since="2h")
        return round(sum(metric["lines"][0]["total"]["count"] for metric in found["metrics"]), 3)

    def check_repaired(self) -> None:
        repaired_s = time.monotonic()
        for service in _OURS:
            expect(partial(self._counted, service), len(self._sent[service]))
        before = {service: self._counted(service) for service in _AGENTS}
        eventually(partial(self._check_agents, defaultdict(list), before))
        self._fail_ours()
        unseen, self._unseen = self._unseen, defaultdict(dict)
        for service, sent_s in unseen.items():
            eventually(partial(self._check_ours, service, sent_s, repaired_s))
        expect(self._metric, len(self._sent["spring"]))
