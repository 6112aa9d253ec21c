"""The state of the bridge to a whole Nacos, on the console's first page."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.bilingual import Text
from ssgovern.capability import LazyModule
from ssgovern.server.api.http.console.extensions import ConsoleExtension

if TYPE_CHECKING:
    import ssgovern.bridges.migrate.console.overview

    here = ssgovern.bridges.migrate.console
else:
    here = LazyModule(__name__)

_OWN = {
    "title": Text("Bridge to Nacos", "到 Nacos 的桥"),
    "state": Text("State", "状态"),
    "here": Text("Instances from Nacos", "来自 Nacos 的实例"),
    "there": Text("Instances copied to Nacos", "复制到 Nacos 的实例"),
    "items": Text("Items", "配置项"),
    "current": Text("Current", "已同步"),
    "starting": Text("Starting", "启动中"),
    "stale": Text("Behind", "已落后"),
    "stopped": Text("Stopped", "已停止"),
}

CONSOLE = ConsoleExtension(
    pages=lambda: here.overview.add,
    texts={f"migrate_{key}": text for key, text in _OWN.items()},
    package=__name__,
)
