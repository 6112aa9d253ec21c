"""The comments that the console and the commands give a version if its author gives none. Pure."""

from __future__ import annotations

from ssgovern.bilingual import Catalog, Text


class GeneratedComment(Catalog):
    """It is stored in English, and each reader sees it in their own language."""

    COPIED = Text("copied from {}", "复制自 {}")
    PROMOTED_KEYS = Text("promoted from {}", "同步自 {}")
    IMPORTED = Text("imported in the console", "在控制台导入")
    REPLACED = Text("text replaced in the console", "在控制台替换文本")
    PROMOTED = Text("promoted version {n}", "全量发布版本 {n}")
    SWITCHED_ON = Text("switch {name} on", "开启开关 {name}")
    SWITCHED_OFF = Text("switch {name} off", "关闭开关 {name}")
    ABANDONED = Text("abandoned version {n}", "放弃版本 {n}")
