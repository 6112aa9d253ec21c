"""The leader on a service's page."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.bilingual import Text
from ssgovern.capability import LazyModule
from ssgovern.server.api.http.console.extensions import ConsoleExtension

if TYPE_CHECKING:
    import ssgovern.capabilities.election.console.panel

    here = ssgovern.capabilities.election.console
else:
    here = LazyModule(__name__)

CONSOLE = ConsoleExtension(
    pages=lambda: here.panel.add,
    texts={
        "election_leader": Text("Leader", "领导者"),
        "election_process": Text("Instance or process", "实例或进程"),
        "election_since": Text("Elected", "当选时间"),
        "election_token": Text("Fencing token", "隔离令牌"),
        "election_vacant": Text(
            "No process leads this service now. The last leader was {leader}.",
            "当前没有进程领导此服务。上一任领导者是 {leader}。",
        ),
    },
    package=__name__,
)
