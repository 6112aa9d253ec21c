"""The page of linked sites in the console."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.bilingual import Text
from ssgovern.capability import LazyModule
from ssgovern.model.names import LINK_REPORTS_GROUP
from ssgovern.server.api.http.console.extensions import ConsoleExtension

if TYPE_CHECKING:
    import ssgovern.bridges.sites.console.pages

    here = ssgovern.bridges.sites.console
else:
    here = LazyModule(__name__)

_OWN = {
    "text": Text(
        "Other clusters whose instances stand by here. The age counts from the last complete copy.",
        "实例在本站点待命的其他集群。“距上次同步”是同步任务上次完整读取并复制之后经过的时间。",
    ),
    "none": Text("No site is linked", "没有连接其他站点"),
    "none_text": Text(
        "To fail over to a cluster in another region, run this in each site:",
        "要故障转移到其他地域的集群，请在每个站点运行：",
    ),
    "why_stale": Text(
        "Site {site} has not been copied to {namespace} for {time}: failover to it may not work",
        "站点 {site} 已有 {time} 未同步到 {namespace}：可能无法故障转移",
    ),
    "link": Text("Link", "同步任务"),
    "state": Text("State", "状态"),
    "age": Text("Age", "距上次同步"),
    "copies": Text("Copied instances", "复制的实例"),
    "unreachable": Text("Unreachable", "不可达"),
    "serving": Text("Enabled for", "已启用的服务"),
    "standby": Text("None: calls stay here", "无，调用留在本站点"),
    "current": Text("Current", "已同步"),
    "starting": Text("Starting", "启动中"),
    "stale": Text("Stale", "已过期"),
    "silent": Text("Not reporting", "未上报"),
    "never": Text("Never in step", "从未同步"),
    "seconds": Text("{n} s", "{n} 秒"),
    "minutes": Text("{n} min", "{n} 分钟"),
    "hours": Text("{n} h", "{n} 小时"),
}

CONSOLE = ConsoleExtension(
    "sites",
    pages=lambda: here.pages.add,
    texts={"sites": Text("Sites", "站点"), **{f"sites_{key}": text for key, text in _OWN.items()}},
    package=__name__,
    menu_rights=(("read", LINK_REPORTS_GROUP, "*"),),
)
