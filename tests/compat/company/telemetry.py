"""Counts, traces, logs and a metric, from the starter, the SDK and two other products' agents."""

from __future__ import annotations

import itertools
from collections import defaultdict
from functools import partial

from install_telemetry import TOOLS

from company.applications import PORTS, status_of
from company.site import NODES, PROGRAMS, Part, eventually, expect

_PORTS = {**PORTS, "skywalking": 8007}
_OURS = ("spring", "fastapi", "flask")
_AGENTS = ("legacy", "skywalking")
_NO_ROOM = (("spans", "storage"), ("logs", "storage"))


class Telemetry(Part):
    """Our reporters lose nothing in a fault. Agents drop their data, and must resume after it.

    While its disk is nearly full, the collector keeps counts, but drops spans and lines.
    """

    def start(self) -> None:
        site, self._numbers = self.site, itertools.count(700_001)
        self._sent: dict[str, list[str]] = defaultdict(list)
        self._unseen: dict[str, list[str]] = defaultdict(list)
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
        for service in _OURS:
            self._unseen[service].append(self._fail(service))

    prepare = change = check_in_fault = _fail_all

    def _counted(self, service: str) -> int:
        groups = self.site.query("telemetry/breakdown", service=service, since="2h")["groups"]
        return sum(each["errors"] for each in groups if "/fail/" in each["name"])

    def _check_records(self, service: str, *marks: str) -> None:
        """One of the requests has its log line and its failed span, and no line is there twice."""
        query = partial(self.site.query, since="2h")
        lines = query("telemetry/logs", service=service, text="declined", limit="1000")["logs"]
        traces = {each["body"].split()[-1]: each["trace_id"] for each in lines}
        assert len(traces) == len(lines), lines
        found = [traces[each] for each in marks if each in traces]
        assert found, f"{service} has lost the log line {marks}"
        spans = query(f"telemetry/traces/{found[0]}")["spans"]
        assert [(each["service"], each["failed"]) for each in spans] == [(service, True)], spans

    def _dropped(self, service: str) -> int:
        """Return how many spans and lines the collector says that it had no room for."""
        [state] = self.site.query("telemetry/status")["collectors"]
        own = (each for each in state["losses"] if each["service"] == service)
        return sum(each["count"] for each in own if (each["what"], each["why"]) in _NO_ROOM)

    def _check_ours(self, service: str, marks: list[str]) -> None:
        """The disk is nearly full for a moment, both when it fills up and when it is emptied."""
        errors = []
        for mark in marks:
            try:
                self._check_records(service, mark)
            except AssertionError as error:
                errors.append(error)
        admitted = self._dropped(service) if self.site.fault == "full_disk" else 0
        assert len(errors) <= admitted, errors

    def _check_agents(self, marks: dict[str, list[str]], before: dict[str, int]) -> None:
        for service in _AGENTS:
            marks[service].append(self._fail(service))
        for service in _AGENTS:
            self._check_records(service, *marks[service])
            assert before[service] < self._counted(service) <= len(self._sent[service]), service

    def _metric(self) -> float:
        found = self.site.query("telemetry/app-metrics", name="cards.declined", since="2h")
        return round(sum(each["lines"][0]["total"]["count"] for each in found["metrics"]), 3)

    def check_repaired(self) -> None:
        for service in _OURS:
            expect(partial(self._counted, service), len(self._sent[service]))
        before = {service: self._counted(service) for service in _AGENTS}
        eventually(partial(self._check_agents, defaultdict(list), before))
        unseen, self._unseen = self._unseen, defaultdict(list)
        for service, marks in unseen.items():
            eventually(partial(self._check_ours, service, marks))
        expect(self._metric, len(self._sent["spring"]))
