"""Requests the pages of a running application, and counts what its users would notice."""

from __future__ import annotations

import http.client
import json
import threading
import time
import urllib.error
import urllib.request
from collections import Counter, defaultdict
from collections.abc import Callable
from contextlib import ExitStack

from faults.fault_table import Cell

CALLS = ("call", "dubbo")
"""The pages that call an instance of the application's own service, and show its host."""
_KINDS = {"transaction": "transactions", "health": "down", **dict.fromkeys(CALLS, "calls")}
"""The kind of failure for each subject that is no lookup."""
_OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def fetch(
    url: str, method: str = "GET", timeout_s: float = 90, headers: dict[str, str] | None = None
) -> tuple[int, str]:
    """Return the status and the body of a response. The status is 0 if there is no response."""
    request = urllib.request.Request(url, headers=headers or {}, method=method)
    try:
        try:
            response = _OPENER.open(request, timeout=timeout_s)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            return response.status, response.read().decode(errors="replace")
    except (OSError, http.client.HTTPException) as error:
        return 0, repr(error)


def repeat(stack: ExitStack, step: Callable[[], None], pause_s: float) -> None:
    """Run a step again and again in its own thread, until the stack is closed."""

    def run() -> None:
        while not stop.wait(pause_s):
            step()

    stop, thread = threading.Event(), threading.Thread(target=run)
    thread.start()
    stack.callback(thread.join)
    stack.callback(stop.set)


class Watch:
    """One row of the table: what a client shows now, and the harm since `reset`.

    Its subjects are `title`, `catalog`, `own` (list), `health`, `transaction`, and the `CALLS`.
    """

    def __init__(self) -> None:
        self.shown: dict[str, str | None] = {}
        """The latest response about each subject, or None after a failure."""
        self.errors: dict[str, str] = {}
        """The latest failure of each subject."""
        self.wanted: dict[str, str] = {}
        self._changed_s: dict[str, float] = {}
        """When each change that has not arrived yet was acknowledged."""
        self.reset()

    def reset(self) -> None:
        self.delay_s = 0.0
        self.failures_s: dict[str, list[float]] = defaultdict(list)
        """When each kind of failure was seen, for `support.admissions`."""
        self.answers: dict[str, list[tuple[float, str | None]]] = defaultdict(list)
        self.errors.clear()
        self._health_s = 0.0

    def expect(self, subject: str, value: str) -> None:
        """Note a change that the cluster has just acknowledged."""
        self.wanted[subject], self._changed_s[subject] = value, time.monotonic()

    def observe(self, subject: str, request: Callable[[], tuple[int, str]]) -> None:
        began_s = time.monotonic()
        status, body = request()
        now_s = time.monotonic()
        value = body if status == 200 else None
        if value is None:
            self.failures_s[_KINDS.get(subject, "lookups")].append(now_s)
            self.errors[subject] = f"{time.strftime('%T')} {status} {body[:2000]}"
        elif subject in ("catalog", "own"):
            value = " ".join(sorted(json.loads(body)))
            if not value:
                self.failures_s["unlisted"].append(now_s)
        if subject == "health":
            self._health_s = max(self._health_s, now_s - began_s)
        elif subject in CALLS:
            self.answers[subject].append((now_s, value))
        if subject in self._changed_s and value == self.wanted[subject]:
            self.delay_s = max(self.delay_s, now_s - self._changed_s.pop(subject))
        self.shown[subject] = value

    def behind(self) -> dict[str, str | None]:
        """Return the subjects that do not show the latest change."""
        shown = {subject: self.shown.get(subject) for subject in self.wanted}
        return {subject: value for subject, value in shown.items() if value != self.wanted[subject]}

    def failing(self) -> dict[str, str]:
        """Return the subjects whose latest request failed, or showed an empty list."""
        shown = dict(self.shown)
        return {subject: self.errors.get(subject, "") for subject in shown if not shown[subject]}

    def cell(self) -> Cell:
        failed = Counter(
            {kind: len(failure_s) for kind, failure_s in self.failures_s.copy().items()}
        )
        return Cell(
            delay_s=round(self.delay_s),
            calls=failed["calls"],
            transactions=failed["transactions"],
            lookups=failed["lookups"],
            unlisted=bool(failed["unlisted"]),
            down=bool(failed["down"]),
            health_s=round(self._health_s, 1) if "health" in self.shown else None,
        )
