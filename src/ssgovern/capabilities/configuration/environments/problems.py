"""Why items cannot be compared, or keys cannot be promoted. Pure."""

from __future__ import annotations

from ssgovern.bilingual import Catalog, Text


class KeyProblem(Catalog):
    """A message of the command, which the console translates. None quotes a value."""

    DENIED = Text("you lack the right {} on one side", "你在其中一侧没有 {} 权限")
    INVALID_SOURCE = Text(
        "the source is not valid {syntax} (line {line}), so its keys are unknown",
        "来源不是有效的 {syntax}（第 {line} 行），因此无法得知它有哪些键",
    )
    INVALID_TARGET = Text(
        "the destination is not valid {syntax} (line {line}), so its keys are unknown",
        "目标不是有效的 {syntax}（第 {line} 行），因此无法得知它有哪些键",
    )
    NOTHING = Text("there is no such item on either side", "两侧都没有这样的配置项")
    SAME_PLACE = Text("both sides are the same: choose another one", "两侧相同，请选择另一个位置")
    TOO_LARGE = Text(
        "the items that differ exceed {mib} MiB: use `ss-govern config compare`",
        "有差异的配置项超过 {mib} MiB，请使用 `ss-govern config compare`",
    )
    NO_TARGET = Text(
        "the destination has no item {}: copy the whole item",
        "目标中没有配置项 {}，请复制整个配置项",
    )
    ON_TRIAL = Text(
        "{} has a version on trial: promote or abandon it first",
        "{} 正在灰度，请先全量发布或放弃灰度",
    )
    NOT_SECRET = Text(
        "the source is secret, but the destination is not: make that secret first",
        "来源是密文，而目标不是。请先将目标设为密文",
    )
    OTHER_SYNTAX = Text(
        "both items must be YAML, both properties or both JSON, with keys at the top",
        "两个配置项必须同为 YAML、properties 或 JSON，且顶层由键组成",
    )
    NO_KEY = Text("the source has no key {}", "来源中没有键 {}")
    TOO_MANY = Text("choose 1 to {most} keys", "请选择 1 到 {most} 个键")
    NO_DOCUMENT = Text(
        "the destination has no document for the profile of {}: edit it by hand",
        "目标中没有与 {} 的 profile 对应的文档，请手动编辑",
    )
    SHARED = Text(
        "{} comes from a YAML anchor: edit the item by hand", "{} 来自 YAML 锚点，请手动编辑"
    )
    COMMENTS = Text(
        "replacing {} would drop the comments in its value: edit the item by hand",
        "替换 {} 会丢失其值中的注释，请手动编辑",
    )
    ORDER = Text(
        "{} and a pattern with * would be in another order than in the source, and the first match"
        " may win: edit the item by hand",
        "{} 与带 * 的模式的先后顺序将与来源不同，而先匹配的可能优先生效，请手动编辑",
    )
    UNSAFE = Text(
        "{} cannot be written without changing other keys: edit the item by hand",
        "无法在不影响其他键的情况下写入 {}，请手动编辑",
    )
