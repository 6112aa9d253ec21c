"""Detect and log file descriptor exhaustion.

Event loops hide this condition: uvloop accepts and immediately closes connections, and asyncio
stops accepting for a second. The OS assigns the lowest free descriptor, so a descriptor number near
the limit means that few are left. Listeners check the descriptor number of each new connection. If
it is near the limit, they reject the connection and send the reason.

The error is logged at most once per `DESCRIPTORS_LOG_MS`.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import math

from ssgovern import limits
from ssgovern.transport.overload import OverloadReport, Shortage

log = logging.getLogger("ssgovern.node")

_EXHAUSTED = (errno.EMFILE, errno.ENFILE)


class Descriptors:
    """Monitors the process's file descriptor limit."""

    def __init__(self, most: int = 0, report: OverloadReport | None = None) -> None:
        """`most` is the OS limit on open file descriptors, or 0 to disable the check."""
        self.most = most
        self._report = report
        self._logged_s = -math.inf
        self.turned_away = 0
        """Connections refused for lack of descriptors."""

    def connections_max(self, configured: int) -> int:
        """Return a port's connection limit: the configured one, but at most half the descriptors.

        Idle HTTP connections must not starve native clients of descriptors.
        """
        return min(configured, self.most // 2) if self.most else configured

    def are_short(self, transport: asyncio.BaseTransport | None) -> bool:
        """Whether the process is about to run out of file descriptors.

        The OS hands out the lowest free number, so a high number on this connection shows that.
        """
        sock = None if transport is None or not self.most else transport.get_extra_info("socket")
        if sock is None:
            return False
        return bool(sock.fileno() >= self.most - limits.DESCRIPTORS_LAST)

    def on_turned_away(self, what: str) -> None:
        """Count a refused client; `what` names the port for the log."""
        self.turned_away += 1
        if self._report is not None:
            self._report.on_turned_away(what, Shortage.DESCRIPTORS, is_logged=True)
        self._log_exhaustion(f"{what} turns clients away")

    def on_error(self, error: OSError) -> bool:
        """Log and return True if an event loop error means that descriptors are exhausted."""
        if error.errno not in _EXHAUSTED:
            return False
        self._log_exhaustion("connections cannot be accepted")
        return True

    def _log_exhaustion(self, what: str) -> None:
        now_s = asyncio.get_running_loop().time()
        if now_s - self._logged_s < limits.DESCRIPTORS_LOG_MS / 1000.0:
            return
        self._logged_s = now_s
        log.error(
            "%s: all %d file descriptors of this process are in use. Raise the limit: LimitNOFILE="
            " of the systemd unit, --ulimit nofile= of the container, or `ulimit -Hn` of the shell",
            what,
            self.most,
        )
