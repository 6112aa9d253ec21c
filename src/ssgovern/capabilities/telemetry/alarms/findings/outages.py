"""Finds out afterwards how long the cluster had no majority, when no node could send a notice.

Each node notes when it last had a controller, also in a file, for the case that all nodes stop.
The outage is the period that a majority of the candidates have in common.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Collection, Iterator
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

from ssgovern.runtime.file_reader import in_thread
from ssgovern.server.health.findings import Finding, found, span
from ssgovern.server.health.nodes import Facts

log = logging.getLogger("ssgovern.alarms")

_STORE_EVERY_MS = 5_000
_OUTAGE_MS_MIN = 15_000
"""An election, or the age of the stored time, must not count as an outage."""


class ControllerContact:
    """One node's last long period without a controller, in Unix milliseconds."""

    def __init__(self, data_dir: str) -> None:
        self._file = Path(data_dir, "last-controller")
        self.lost_ms = self.found_ms = self._heard_ms = self._stored_ms = 0
        try:
            self._heard_ms = int(self._file.read_bytes())
        except (OSError, ValueError) as error:
            log.debug("it is unknown when this node last had a controller: %s", error)

    async def on_heard(self, now_ms: int) -> None:
        """Record that the node has a controller."""
        if self._heard_ms and now_ms - self._heard_ms >= _OUTAGE_MS_MIN:
            self.lost_ms, self.found_ms = self._heard_ms, now_ms
        self._heard_ms = now_ms
        if abs(now_ms - self._stored_ms) >= _STORE_EVERY_MS:
            self._stored_ms = now_ms
            try:
                await asyncio.wrap_future(in_thread(lambda: self._store(now_ms), "contact"))
            except OSError as error:
                log.debug("a restart will forget when this node had a controller: %s", error)

    def _store(self, now_ms: int) -> None:
        self._file.touch(0o640)
        # Overwrite in place, because a power cut can leave a truncated file empty.
        with self._file.open("r+b") as file:
            file.write(b"%19d\n" % now_ms)


def check_outage(facts: Facts, candidates: Collection[int], since_ms: int) -> Iterator[Finding]:
    """Report an outage that has ended after `since_ms`."""
    known = (node_facts.notices for node, node_facts in facts.items() if node in candidates)
    recent = [notice for notice in known if notice.controller_found_ms > since_ms]
    if 2 * len(recent) <= len(candidates):
        return
    ended_ms = min(notice.controller_found_ms for notice in recent)
    lasted_ms = ended_ms - max(notice.controller_lost_ms for notice in recent)
    if lasted_ms >= _OUTAGE_MS_MIN:
        until = f"{datetime.fromtimestamp(ended_ms / 1000, UTC):%Y-%m-%d %H:%M:%S} UTC"
        outage = found("majority-lost", "warning", lasted=span(lasted_ms), until=until)
        yield replace(outage, subject=until)
