"""The console's texts, in English and Chinese.

Invariant (tested): every text exists in both languages, with the same placeholders. Texts use the
terms of the glossary.
"""

from __future__ import annotations

from typing import Literal

from ssgovern.api.http.console.brought import brought
from ssgovern.api.http.console.words_people import PEOPLE

Language = Literal["en", "zh"]

LANGUAGES: tuple[Language, ...] = ("en", "zh")


def language_of(accept_language: str, chosen: str) -> Language:
    """Return the user's chosen language, else the browser's preferred one."""
    if chosen in LANGUAGES:
        return "zh" if chosen == "zh" else "en"
    best: tuple[float, Language] = (0.0, "en")
    for part in accept_language[:200].split(","):
        name, _, rest = part.strip().partition(";")
        weight = 1.0
        if rest.strip().startswith("q="):
            try:
                weight = float(rest.strip()[2:])
            except ValueError:
                continue
        primary = name.lower().partition("-")[0]
        if weight > best[0]:
            if primary == "zh":
                best = (weight, "zh")
            elif primary == "en":
                best = (weight, "en")
    return best[1]


def say(language: Language, key: str, **gaps: object) -> str:
    """Return a text with its placeholders filled."""
    text = WORDS[key][LANGUAGES.index(language)]
    return text.format(**gaps) if gaps else text


WORDS: dict[str, tuple[str, str]] = {
    # --- frame
    "overview": ("Overview", "总览"),
    "services": ("Services", "服务"),
    "service": ("Service", "服务"),
    "cluster": ("Cluster", "集群"),
    "sessions": ("Sessions", "会话"),
    "events": ("Events", "事件"),
    "audit": ("Audit", "审计"),
    "access": ("Access", "访问控制"),
    "api": ("API", "API"),
    "skip": ("Skip to the content", "跳到内容"),
    "menu": ("Pages", "页面"),
    "language": ("中文", "English"),
    "language_label": ("用中文显示", "Show in English"),
    "theme": ("Light or dark", "浅色或深色"),
    "log_out": ("Log out", "退出"),
    "password": ("Password", "密码"),
    "change_password": ("Change password", "修改密码"),
    "current_password": ("Current password", "当前密码"),
    "current_wrong": ("this is not your current password", "当前密码不正确"),
    "own_password_text": (
        "You will have to log in again everywhere, with the new password.",
        "修改后，所有已登录的地方都需要用新密码重新登录。",
    ),
    "open_access": (
        "No log-in: this node listens on this machine only",
        "无需登录：本节点只监听本机",
    ),
    "live": ("Live", "实时"),
    "connecting": ("Connecting", "正在连接"),
    "lost": ("Connection lost", "连接已断开"),
    "lost_text": (
        "Showing data from {time}. Trying to reconnect…",
        "您看到的是旧数据（{time}）。正在重连……",
    ),
    "try_now": ("Try now", "立即重试"),
    "no_script": (
        "This page is not live: scripts are turned off.",
        "脚本已关闭，本页不会实时更新。",
    ),
    "not_found": ("Page not found", "这里什么也没有"),
    "not_found_text": (
        "There is no page at this address.",
        "该地址没有页面。",
    ),
    "back": ("Back to the overview", "回到总览"),
    "failed": ("This page could not be loaded", "无法显示"),
    "cancel": ("Cancel", "取消"),
    "refused": ("Refused", "被拒绝"),
    "all": ("all", "全部"),
    "none": ("none", "无"),
    "yes": ("yes", "是"),
    "no": ("no", "否"),
    "never": ("never", "从未"),
    "previous": ("Previous", "上一页"),
    "next": ("Next", "下一页"),
    "range": ("{first}–{last} of {total}", "第 {first}–{last} 项，共 {total} 项"),
    "ago": ("{time} ago", "{time}前"),
    # --- health
    "health_good": ("All is well", "一切正常"),
    "health_attention": ("Needs attention", "需要关注"),
    "health_bad": ("Something is broken", "出现故障"),
    "good_alone": (
        "One node serves everything. A second node would keep a copy.",
        "一个节点承担全部服务。再加一个节点即可保留副本。",
    ),
    "good_cluster": (
        "{nodes} nodes serve all shards, with {copies} copies of each.",
        "{nodes} 个节点服务全部分片，每个分片有 {copies} 份。",
    ),
    "why_unavailable": (
        "{n} of {of} shards have no primary: their services cannot be changed",
        "{of} 个分片中有 {n} 个没有主副本：其中的服务无法更改",
    ),
    "why_too_few": (
        "{n} shards reject writes: fewer than {least} copies are in sync",
        "{n} 个分片拒绝写入：同步副本少于 {least} 份",
    ),
    "why_below": (
        "{n} shards have fewer copies in sync than configured",
        "{n} 个分片的同步副本少于要求",
    ),
    "why_dead": ("Node {node} is down", "节点 {node} 已失联"),
    "why_silent": ("Node {node} does not answer: {why}", "节点 {node} 无响应：{why}"),
    "why_controller": (
        "No controller is reachable: failures will not be repaired",
        "没有控制器：故障不会被修复",
    ),
    "why_refused": ("Node {node} rejects writes: {why}", "节点 {node} 拒绝写入：{why}"),
    "why_protected": (
        "Protection is keeping {n} overdue sessions from expiring",
        "{n} 个会话本应过期，现被保护机制保留",
    ),
    "why_moves": ("{n} shards are being moved", "{n} 个分片正在迁移"),
    "why_no_instances": (
        "{n} services have no available instance",
        "{n} 个服务没有可用实例",
    ),
    # --- overview
    "nodes": ("Nodes", "节点"),
    "nodes_alive": ("Nodes alive", "存活节点"),
    "instances": ("Instances", "实例"),
    "available": ("available", "可用"),
    "connections": ("Connections", "连接"),
    "subscriptions": ("Subscriptions", "订阅"),
    "n_subscriptions": ("{n} subscriptions", "{n} 个订阅"),
    "changes_rate": ("Changes per second", "每秒变更"),
    "changes_help": (
        "Entries committed by all nodes: registrations, updates, removals.",
        "所有节点提交的条目：注册、更新、移除。",
    ),
    "push_delay": ("Push delay", "推送延迟"),
    "push_help": (
        "Time from the commit of a change until it is sent to subscribers, across all nodes.",
        "从变更提交到写入各节点订阅者连接的时间。",
    ),
    "chart_waits": ("No data in the last few minutes.", "最近几分钟没有数据。"),
    "chart_now": ("now", "现在"),
    "minutes_ago": ("{n} min ago", "{n} 分钟前"),
    "attention": ("Services that need attention", "需要关注的服务"),
    "attention_none": (
        "All instances of all services are available.",
        "所有服务的全部实例均可用。",
    ),
    "attention_more": ("All {n} of them", "查看全部 {n} 个"),
    "no_services": ("No services yet", "还没有服务"),
    "no_services_text": (
        "Register one from a shell on this machine, and it will appear here:",
        "在本机终端注册一个，它会自动出现在这里：",
    ),
    "or_http": ("or from any language, over HTTP:", "或者用任何语言通过 HTTP："),
    "namespaces": ("Namespaces", "命名空间"),
    "namespace": ("Namespace", "命名空间"),
    "group": ("Group", "分组"),
    "recent_events": ("Recent changes", "最近变更"),
    "see_all": ("See all", "查看全部"),
    # --- nodes
    "node": ("Node", "节点"),
    "address": ("Address", "地址"),
    "zone": ("Zone", "可用区"),
    "state": ("State", "状态"),
    "role": ("Role", "角色"),
    "role_controller": ("controller", "控制器"),
    "role_candidate": ("candidate", "候选"),
    "role_alone": ("alone", "单机"),
    "role_member": ("member", "成员"),
    "here": ("this node", "本节点"),
    "alive": ("alive", "存活"),
    "silent": ("does not answer", "无响应"),
    "dead": ("down", "失联"),
    "leaving": ("leaving", "正在离开"),
    "node_lost": ("lost", "丢失"),
    "primaries": ("Primaries", "主副本"),
    "copies_kept": ("Shards held", "持有分片"),
    "not_in_sync": ("behind", "落后"),
    "memory": ("Memory", "内存"),
    "uptime": ("Uptime", "运行时间"),
    "version": ("Version", "版本"),
    "wal": ("Log (WAL)", "日志（WAL）"),
    "last_write": ("last write {ms} ms", "最近写入 {ms} ms"),
    "snapshots": ("Snapshots", "快照"),
    "lag": ("Lag", "复制延迟"),
    "lag_text": (
        "Log entries that this node has not acknowledged yet, across the shards it holds.",
        "本节点持有副本的分片中，尚未确认已持有的条目数。",
    ),
    "ever": ("{time} since start", "历来 {time}"),
    "of_kept": ("of {n} held", "共持有 {n}"),
    "n_behind": ("{n} behind", "{n} 个落后"),
    "loop_stall": ("Longest stall", "最长停顿"),
    "loop_stall_text": (
        "The longest delay of the node's event loop in the last five minutes.",
        "最近五分钟内，节点事件循环最多延迟了多久。",
    ),
    "pushes": ("Pushes", "推送"),
    # --- services
    "search": ("Search services and instances", "搜索服务和实例"),
    "search_hint": (
        "service, address or instance id — press /",
        "服务名、地址或实例 id，按 / 聚焦",
    ),
    "found": ("Instances found", "找到的实例"),
    "found_more": (
        "The first {n}: type more of the id or address to see others.",
        "仅显示前 {n} 个：请输入更完整的 id 或地址。",
    ),
    "all_namespaces": ("All namespaces", "全部命名空间"),
    "only_attention": ("Only those that need attention", "仅需要关注的"),
    "name": ("Name", "名称"),
    "traffic": ("In traffic", "可用情况"),
    "revision": ("Revision", "修订"),
    "no_match": ("No service or instance matches", "没有匹配的服务或实例"),
    "no_match_text": (
        (
            "Search matches part of a service name, instance id or host, or an address such as "
            "10.0.0.5:8080, in the selected namespace."
        ),
        "在所选命名空间中，按服务名、实例 id 或主机的一部分，或按地址（如 10.0.0.5:8080）搜索。",
    ),
    # --- service
    "shard": ("Shard", "分片"),
    "slot": ("Slot", "槽位"),
    "primary": ("Primary", "主副本"),
    "replicas": ("Replicas", "副本"),
    "instance": ("Instance", "实例"),
    "weight": ("Weight", "权重"),
    "decided": ("set by an operator", "由运维人员设置"),
    "reset": ("Reset", "恢复"),
    "reset_ask": (
        "Reset {id} to the weight and metadata that it registered with?",
        "让 {id} 恢复注册时的权重和元数据？",
    ),
    "weight_of": ("Weight of {id}", "{id} 的权重"),
    "metadata": ("Metadata", "元数据"),
    "since": ("Registered", "注册时间"),
    "actions": ("Actions", "操作"),
    "enable": ("Enable", "启用"),
    "disable": ("Disable", "停用"),
    "drain": ("Drain", "排空"),
    "in_traffic": ("in traffic", "可用"),
    "out_of_service": ("out of service", "已停用"),
    "unhealthy": ("unhealthy", "不健康"),
    "weight_zero": ("weight 0", "权重为 0"),
    "status_starting": ("starting", "启动中"),
    "status_stopping": ("stopping", "停止中"),
    "status_down": ("down", "已停止"),
    "persistent": ("persistent", "持久"),
    "ephemeral": ("ephemeral", "临时"),
    "find_instance": ("Filter instances: id, zone, metadata…", "筛选实例：id、可用区、元数据……"),
    "no_instances": ("No instances", "没有实例"),
    "no_instances_text": (
        "No instance is currently registered for this service.",
        "没有实例注册该服务，或者均已离开。",
    ),
    "subscribers": ("Subscribers", "订阅者"),
    "subscribers_none": (
        "This service has no subscribers.",
        "没有订阅者关注该服务。",
    ),
    "subscribers_text": (
        "Clients subscribed to this service, and the revision each has applied.",
        "谁在关注该服务，以及他们应用到了哪个修订。",
    ),
    "has_it": ("up to date", "最新"),
    "is_behind": ("behind for {time}", "落后 {time}"),
    "does_not_say": ("not reported", "未报告"),
    "client": ("Client", "客户端"),
    "applied": ("Applied", "已应用"),
    "timeline": ("Recent changes", "最近变更"),
    "timeline_none": ("Nothing changed recently.", "最近没有变更。"),
    "disable_ask": (
        (
            "Take {id} out of service? Subscribers are notified immediately and stop sending it "
            "traffic. It stays disabled until it is enabled, even if it registers again."
        ),
        "停用 {id}？订阅者会立即得知并不再向它发送流量。即使它重新注册也保持停用，直到有人启用。",
    ),
    "enable_ask": (
        "Put {id} back in service?",
        "重新启用 {id}？",
    ),
    "drain_ask": (
        (
            "Drain {id}? It is taken out of service, then deregistered once every live subscriber"
            " has confirmed."
        ),
        "排空 {id}？先停用，待所有在线订阅者得知后再注销。",
    ),
    "pick": ("Select {id}", "选择 {id}"),
    "pick_all": ("Select all shown", "选择所有显示的实例"),
    "n_picked": ("{n} selected", "已选择 {n} 个"),
    "unpick": ("Clear selection", "取消选择"),
    "none_left": (
        "{service} will have no instance left in traffic: callers will find none.",
        "{service} 将没有任何可用实例：调用方将找不到实例。",
    ),
    "disable_n_ask": (
        (
            "Take {n} instances out of service: {ids}? They stay disabled until they are enabled,"
            " even if they register again."
        ),
        "停用 {n} 个实例：{ids}？即使重新注册也保持停用，直到有人启用。",
    ),
    "enable_n_ask": (
        "Put {n} instances back in service: {ids}?",
        "重新启用 {n} 个实例：{ids}？",
    ),
    "drain_n_ask": (
        (
            "Drain {n} instances: {ids}? Each is taken out of service, then deregistered once "
            "every live subscriber has confirmed."
        ),
        "排空 {n} 个实例：{ids}？先停用，待所有在线订阅者得知后再注销。",
    ),
    "did_disable_n": ("{n} out of service", "已停用 {n} 个"),
    "did_enable_n": ("{n} back in service", "已启用 {n} 个"),
    "did_drain_n": ("{n} drained", "已排空 {n} 个"),
    "did_reset": ("{id} was reset to its own weight and metadata", "{id} 已恢复自身的权重和元数据"),
    "did_weight": ("{id} has weight {weight}", "{id} 的权重为 {weight}"),
    "did_enable": ("{id} is back in service", "{id} 已启用"),
    "did_disable": ("{id} is out of service", "{id} 已停用"),
    "did_drain": ("{id} is drained", "{id} 已排空"),
    "did_drain_changed": (
        "{id} was disabled but not removed: it has registered again or is already gone",
        "{id} 已停用但未注销：期间它已重新注册，或已不存在",
    ),
    "did_drain_not_all": (
        "{id} is out of service and still registered: {n} subscribers have not confirmed",
        "{id} 已停用但仍注册：{n} 个订阅者尚未确认",
    ),
    # --- cluster
    "controller": ("Controller", "控制器"),
    "candidates": ("Candidates", "候选节点"),
    "term": ("Term", "任期"),
    "map_version": ("Map version", "映射版本"),
    "copies": ("Copies", "副本数"),
    "min_in_sync": ("Minimum in sync", "最少同步数"),
    "moves": ("Moves", "迁移"),
    "shards": ("Shards", "分片"),
    "shards_all": ("all {n} served", "{n} 个全部可用"),
    "shards_some": ("{n} of {of} without a primary", "{of} 个中 {n} 个没有主副本"),
    "placement": ("Shard placement", "分片分布"),
    "placement_text": (
        (
            "Services are spread over {n} shards. Each row is a node, each square a shard; the "
            "primary accepts writes, replicas keep copies. Click one for details."
        ),
        (
            "服务分散在 {n} 个分片上。每行一个节点，每格一个分片；"
            "主副本接受写入，其他副本保留拷贝。点击查看详情。"
        ),
    ),
    "lane_primary": ("primary", "主副本"),
    "lane_in_sync": ("replica in sync", "同步副本"),
    "lane_behind": ("replica behind", "落后副本"),
    "lane_incoming": ("being copied here", "正在迁入"),
    "lane_none": ("not here", "不在此"),
    "lane_nobody": ("no primary", "没有主副本"),
    "lane_text": (
        "{node}: {primaries} primaries, {replicas} replicas",
        "{node}：{primaries} 个主副本，{replicas} 个副本",
    ),
    "epoch": ("Epoch", "纪元"),
    "holders": ("Held by", "持有者"),
    "in_sync": ("In sync", "同步中"),
    "moving": ("Moving", "迁移中"),
    "moving_text": ("to {incoming}, from {outgoing}", "迁往 {incoming}，自 {outgoing}"),
    "transfer": ("Make primary", "设为主副本"),
    "transfer_ask": (
        "Make {node} the primary of shard {shard}? Writes to it pause for a moment.",
        "将 {node} 设为分片 {shard} 的主副本？写入会短暂暂停。",
    ),
    "leave": ("Leave", "移出"),
    "leave_ask": (
        "Move all shards off {node} and remove it from the cluster permanently?",
        "将 {node} 上的数据全部迁走，并将其永久移出集群？",
    ),
    "stay": ("Stay", "保留"),
    "stay_ask": ("Cancel the removal of {node}?", "撤销移出 {node}？"),
    "hand_over": ("Make controller", "设为控制器"),
    "hand_over_ask": (
        "Make {node} the controller?",
        "将控制器职责移交给 {node}？",
    ),
    "did_node_leave": ("Node {node} is leaving", "节点 {node} 正在移出：其数据将先迁走"),
    "did_node_stay": ("Node {node} stays", "节点 {node} 继续保留"),
    "did_node_controller": ("Node {node} becomes controller", "控制器职责正在移交给节点 {node}"),
    "did_transfer": (
        "Node {node} becomes primary of shard {shard}",
        "节点 {node} 将成为分片 {shard} 的主副本",
    ),
    "alone_text": (
        (
            "This single node holds all shards. Start more nodes with a cluster configuration to "
            "share them."
        ),
        "本节点单独运行并持有全部分片。以集群配置启动更多节点即可分担。",
    ),
    "no_shard": (
        "Select a square to see which nodes hold that shard.",
        "点击方格查看分片由谁持有。",
    ),
    "nobody": ("nobody", "无"),
    **PEOPLE,
    **{key: texts for _, each in brought() for key, texts in each.words.items()},
}
