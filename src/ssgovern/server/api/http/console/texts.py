"""The console's texts, in English and Chinese.

Invariant (tested): every text exists in both languages, with the same placeholders. Texts use the
terms of the glossary.
"""

from __future__ import annotations

from typing import Literal

from ssgovern.server.api.http.console.extensions import extensions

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


def say(language: Language, key: str, **values: object) -> str:
    """Return a text with its placeholders filled. If `n` is 1, the text `KEY_one` is preferred."""
    if values.get("n") in (1, "1") and f"{key}_one" in TEXTS:
        key = f"{key}_one"
    text = TEXTS[key][LANGUAGES.index(language)]
    return text.format(**values) if values else text


OWN_TEXTS: dict[str, tuple[str, str]] = {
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
    "menu_open": ("Menu", "菜单"),
    "menu_applications": ("Applications", "应用"),
    "menu_traffic": ("Traffic", "流量"),
    "menu_monitoring": ("Monitoring", "监控"),
    "menu_platform": ("Platform", "平台"),
    "menu_security": ("Security", "安全"),
    "menu_more": ("More", "更多"),
    "finder": ("Search", "搜索"),
    "finder_hint": ("Service, item, rule, trace id or page", "服务、配置项、规则、链路 ID 或页面"),
    "finder_close": ("Close", "关闭"),
    "finder_more": ("There are more. Keep typing.", "还有更多结果，请继续输入。"),
    "finder_none": ("Nothing that you may see matches.", "在你有权查看的内容中没有匹配项。"),
    "keywords_services": ("instances registry discovery", "实例 注册中心 服务发现"),
    "keywords_config": ("items settings secrets", "配置项 配置中心 密钥"),
    "keywords_rules": (
        "rate limits timeouts time-outs retry retries circuit breakers switches lanes routing",
        "限流 超时 重试 熔断 开关 泳道 路由",
    ),
    "keywords_gateway": ("routes hosts API keys consumers", "路由 域名 密钥 消费者"),
    "keywords_rollouts": ("canary releases deployments", "灰度 金丝雀"),
    "keywords_telemetry_alarms": ("alerts receivers silences", "报警 通知 静默"),
    "keywords_telemetry_changes": ("history undo rollback roll back", "历史 撤销 回滚"),
    "keywords_cluster": ("nodes shards health", "节点 分片 健康"),
    "keywords_access": ("users roles tokens permissions rights", "用户 角色 令牌 权限"),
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
    "last_backup": ("Last backup: {time}", "最近一次备份：{time}"),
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
    "why_cluster_bad": (
        "Some requests to ss-govern itself fail: tell its operators",
        "ss-govern 自身的部分请求失败：请通知其运维人员",
    ),
    "why_cluster_degraded": (
        "ss-govern itself works, but has a fault that its operators should see",
        "ss-govern 自身仍可使用，但有故障需要其运维人员处理",
    ),
    "checks": ("Health checks", "健康检查"),
    "checks_good": ("good", "正常"),
    "checks_bad": ("bad", "故障"),
    "checks_degraded": ("degraded", "有隐患"),
    "checks_warning": ("warning", "警告"),
    "checks_advice": ("advice", "建议"),
    "why_protected": (
        "Protection is keeping {n} overdue sessions from expiring",
        "{n} 个会话本应过期，现被保护机制保留",
    ),
    "why_unchecked": ("{what} could not be checked: {why}", "无法检查{what}：{why}"),
    "why_moves_one": ("{n} shard is being moved", "{n} 个分片正在迁移"),
    "why_moves": ("{n} shards are being moved", "{n} 个分片正在迁移"),
    "why_no_instances_one": ("{n} service has no available instance", "{n} 个服务没有可用实例"),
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
    "n_subscriptions_one": ("{n} subscription", "{n} 个订阅"),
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
    "attention": ("Unavailable instances", "不可用的实例"),
    "attention_none": (
        "All registered instances are available.",
        "已注册的实例均可用。",
    ),
    "attention_more": ("All {n} of them", "查看全部 {n} 个"),
    "no_services": ("No services yet", "还没有服务"),
    "connect": ("Connect a service", "接入服务"),
    "connect_waiting": (
        "Waiting for the first service. It appears here as soon as it registers.",
        "正在等待第一个服务，它注册后会立即显示在这里。",
    ),
    "connect_arrived": ("Registered:", "已注册："),
    "connect_spring": (
        "Spring Cloud, with ss-govern-spring-boot-starter",
        "Spring Cloud，使用 ss-govern-spring-boot-starter",
    ),
    "connect_nacos": (
        "Nacos clients, unchanged: Spring Cloud Alibaba, Dubbo",
        "Nacos 客户端，无需改代码：Spring Cloud Alibaba、Dubbo",
    ),
    "connect_nacos_off": (
        "This node's Nacos port is off. Restart the node with:",
        "本节点未开启 Nacos 端口。请这样重启节点：",
    ),
    "connect_python": ("Python", "Python"),
    "connect_other": ("Any other program", "其他任何程序"),
    "connect_http": ("or over HTTP:", "或者通过 HTTP："),
    "connect_local": (
        (
            "Only this machine can reach {addresses}."
            " To open a port, see docs/en/operate/production.md."
        ),
        "只有本机能访问 {addresses}。开放端口的方法见 docs/zh/operate/production.md。",
    ),
    "connect_token": (
        "Programs need a token, which an admin makes under Access: put it in place of TOKEN.",
        "程序需要令牌，由管理员在“访问控制”中创建：请用它替换 TOKEN。",
    ),
    "namespaces": ("Namespaces", "命名空间"),
    "namespace": ("Namespace", "命名空间"),
    "group": ("Group", "分组"),
    "recent_events": ("Recent events", "最近事件"),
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
    "no_right_here": ("You have no rights in this namespace", "你在此命名空间没有任何权限"),
    "all_namespaces": ("All namespaces", "全部命名空间"),
    "only_attention": ("Only those that need attention", "仅需要关注的"),
    "name": ("Name", "名称"),
    "traffic": ("In traffic", "可用情况"),
    "revision": ("Revision", "修订"),
    "none_need_attention": ("No service needs attention", "没有需要关注的服务"),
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
    "reset": ("Reset", "重置"),
    "reset_ask": (
        "Reset {id} to the weight and metadata that it registered with?",
        "让 {id} 恢复注册时的权重和元数据？",
    ),
    "set_weight": ("Set", "设置"),
    "set_by_rollout": ("Set by the rollout", "由灰度发布设置"),
    "change_at_home": ("A copy: change it in site {site}", "副本：请在站点 {site} 更改"),
    "weight_in_nacos": ("Weight in Nacos:", "Nacos 中的权重："),
    "weight_of": ("Weight of {id}", "{id} 的权重"),
    "metadata": ("Metadata", "元数据"),
    "since": ("Registered", "注册时间"),
    "actions": ("Actions", "操作"),
    "enable": ("Enable", "上线"),
    "disable": ("Disable", "下线"),
    "drain": ("Drain", "摘流下线"),
    "in_traffic": ("in traffic", "可用"),
    "out_of_service": ("out of service", "已下线"),
    "unhealthy": ("unhealthy", "不健康"),
    "check_critical": ("check {id} is critical", "检查 {id} 未通过"),
    "check_warning": ("check {id} warns", "检查 {id} 告警"),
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
    "timeline": ("Recent events", "最近事件"),
    "stored_where": ("Where it is stored", "存储位置"),
    "timeline_none": ("Nothing changed recently.", "最近没有变更。"),
    "disable_ask": (
        (
            "Take {id} out of service? Subscribers are notified immediately and stop sending it "
            "traffic. It stays disabled until it is enabled, even if it registers again."
        ),
        "下线 {id}？订阅者会立即得知并不再向它发送流量。即使它重新注册也保持下线，直到有人上线。",
    ),
    "enable_ask": (
        "Put {id} back in service?",
        "重新上线 {id}？",
    ),
    "drain_ask": (
        (
            "Drain {id}? It is taken out of service, then deregistered once every live subscriber"
            " has confirmed."
        ),
        "摘流下线 {id}？先下线，待所有在线订阅者得知后再注销。",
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
        "下线 {n} 个实例：{ids}？即使重新注册也保持下线，直到有人上线。",
    ),
    "enable_n_ask": (
        "Put {n} instances back in service: {ids}?",
        "重新上线 {n} 个实例：{ids}？",
    ),
    "drain_n_ask": (
        (
            "Drain {n} instances: {ids}? Each is taken out of service, then deregistered once "
            "every live subscriber has confirmed."
        ),
        "摘流下线 {n} 个实例：{ids}？先下线，待所有在线订阅者得知后再注销。",
    ),
    "did_disable_n": ("{n} out of service", "已下线 {n} 个"),
    "did_enable_n": ("{n} back in service", "已上线 {n} 个"),
    "did_drain_n": ("{n} drained", "已摘流下线 {n} 个"),
    "did_reset": ("{id} was reset to its own weight and metadata", "{id} 已恢复自身的权重和元数据"),
    "did_weight": ("{id} has weight {weight}", "{id} 的权重为 {weight}"),
    "did_enable": ("{id} is back in service", "{id} 已上线"),
    "did_disable": ("{id} is out of service", "{id} 已下线"),
    "did_drain": ("{id} is drained", "{id} 已摘流下线"),
    "did_drain_changed": (
        "{id} was disabled but not removed: it has registered again or is already gone",
        "{id} 已下线但未注销：期间它已重新注册，或已不存在",
    ),
    "did_drain_ports": (
        (
            "callers that use the port for {ports} cannot confirm, and may call until their next"
            " refresh: wait that long before you stop an instance"
        ),
        "使用 {ports} 端口的调用方无法确认，在下次刷新前仍可能调用：请等待这段时间再停止实例",
    ),
    "did_drain_not_all": (
        "{id} is out of service and still registered: {n} subscribers have not confirmed",
        "{id} 已下线但仍注册：{n} 个订阅者尚未确认",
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
    # --- sessions
    "sessions_text": (
        (
            "A session is a client's identity across reconnects. It owns the client's instances "
            "and expires when heartbeats stop."
        ),
        "会话是客户端跨重连的身份，拥有其注册的实例；长时间没有消息即结束。",
    ),
    "sessions_none": ("No sessions", "没有会话"),
    "sessions_none_text": (
        "Clients open one when they connect.",
        "客户端连接时会打开会话。",
    ),
    "connected": ("Connected", "已连接"),
    "last_heard": ("Last seen", "最近消息"),
    "kind": ("Kind", "类型"),
    "kind_lease": ("HTTP lease", "HTTP 租约"),
    "protected": ("protected", "受保护"),
    "closing": ("connection closed", "连接已关闭"),
    "find_session": ("Filter: client or session id", "筛选：客户端或会话 id"),
    # --- events
    "events_text": (
        "Recent events, newest first. Nodes keep them in memory until they restart.",
        "各节点启动以来记录的事件，最新在前。",
    ),
    "find_event": ("Filter: service or instance", "筛选：服务或实例"),
    "events_kind": ("Event type", "事件类型"),
    "events_": ("All services", "全部服务事件"),
    "events_came": ("Registered", "注册"),
    "events_gone": ("Gone", "离开"),
    "events_expired": ("Expired", "过期"),
    "events_changed": ("Changed", "变更"),
    "events_cluster": ("Nodes and shards", "节点与分片"),
    "events_all": ("Everything", "全部"),
    "from": ("From", "从"),
    "to": ("To", "到"),
    "show_more": ("Show up to {n}", "最多显示 {n} 条"),
    "shards_many": ("{n} shards", "{n} 个分片"),
    "shards_named": ("shard {names}", "分片 {names}"),
    "fact_other": ("{shards} changed", "{shards}有变更"),
    "fact_founded": ("The cluster was founded", "集群已建立"),
    "fact_settings": ("The cluster settings changed", "集群设置已更改"),
    "fact_node_came": ("{nodes} is up", "{nodes} 已启动"),
    "fact_node_gone": ("{nodes} is down", "{nodes} 已失联"),
    "fact_node_lost": (
        "{nodes} has been down too long: its shards are being copied elsewhere",
        "{nodes} 长时间失联：其分片将复制到其他节点",
    ),
    "fact_node_leaves": ("{nodes} was asked to leave", "已要求 {nodes} 移出集群"),
    "fact_node_stays": ("The removal of {nodes} was cancelled", "{nodes} 继续保留"),
    "fact_node_removed": ("{nodes} has left the cluster", "{nodes} 已移出集群"),
    "fact_access": ("Access was changed: {names}", "访问控制已更改：{names}"),
    "fact_placed": ("{shards} placed on {nodes}", "{shards} 已放置到 {nodes}"),
    "fact_primary": (
        "{nodes} is primary of {shards}, instead of {before}",
        "{shards} 的主副本由 {before} 变为 {nodes}",
    ),
    "fact_no_primary": ("{shards} lost its primary {before}", "{shards} 失去主副本 {before}"),
    "fact_handing_over": ("Handing over {shards} to {nodes}", "{shards} 正在移交给 {nodes}"),
    "fact_in_sync": ("{nodes} caught up in {shards}", "{nodes} 已追上 {shards}"),
    "fact_behind": ("{nodes} fell behind in {shards}", "{nodes} 在 {shards} 上落后"),
    "fact_copying": ("Copying {shards} to {nodes}", "{shards} 正在复制到 {nodes}"),
    "fact_copy_added": ("{nodes} has a copy of {shards}", "{nodes} 已持有 {shards} 的副本"),
    "fact_copy_dropped": ("{nodes} dropped its copy of {shards}", "{nodes} 已删除 {shards} 的副本"),
    "events_none": ("Nothing has happened yet", "还没有事件"),
    "events_none_text": (
        "Registrations, changes and expiries appear here as they happen.",
        "注册、变更与过期会实时出现在这里。",
    ),
    "what": ("What", "内容"),
    "when": ("When", "时间"),
    "who": ("Who", "谁"),
    "audit_text": (
        "Who changed what, and who was refused.",
        "谁更改了什么，谁被拒绝。",
    ),
    "audit_until": ("Up to", "截至"),
    "audit_bookkeeping": ("Include ss-govern's own bookkeeping", "包含 ss-govern 的内部记录"),
    "audit_show": ("Show", "显示"),
    "audit_none": ("No operator has changed anything yet", "还没有操作记录"),
    "of_everybody": ("show all users", "显示所有人的"),
    "without": ("{nodes} did not answer", "{nodes} 没有应答"),
    "older": ("Older", "更早"),
    "newest": ("Newest", "最新"),
    "outcome": ("Outcome", "结果"),
    "event_registered": ("{id} registered at {address}", "{id} 注册于 {address}"),
    "event_registered_itself": ("{id} registered", "{id} 已注册"),
    "event_replaced_itself": ("{id} registered again", "{id} 已重新注册"),
    "event_replaced": ("{id} registered again at {address}", "{id} 重新注册于 {address}"),
    "event_deregistered": ("{id} was deregistered", "{id} 已注销"),
    "event_updated": ("{id} changed", "{id} 已变更"),
    "event_expired": (
        "{id} expired: its heartbeats stopped, or it stayed unhealthy",
        "{id} 已过期",
    ),
    "event_left": ("{id} left with its session", "{id} 随会话离开"),
    "event_unhealthy": ("{id} became unhealthy", "{id} 变为不健康"),
    "event_out_of_service": ("{id} was taken out of service", "{id} 已下线"),
    "event_in_service": ("{id} is in service again", "{id} 已重新上线"),
    "event_missed": (
        "Some events are no longer available",
        "发生了一些节点已不记得的事件",
    ),
    "sessions_more": ("the first {n}; filter to see others", "前 {n} 个；请筛选查看其他"),
    "sessions_shown_one": ("{n} session", "{n} 个会话"),
    "sessions_shown": ("{n} sessions", "{n} 个会话"),
    # --- access
    "users": ("Users", "用户"),
    "users_text": ("People who log in to this console.", "登录本控制台的人。"),
    "user_sso": ("single sign-on", "单点登录"),
    "users_none": ("No users.", "没有用户。"),
    "tokens": ("Tokens", "令牌"),
    "tokens_text": (
        "Credentials for programs: services, scripts, Prometheus.",
        "程序使用的凭证：服务、脚本、Prometheus。",
    ),
    "tokens_none": ("No tokens.", "没有令牌。"),
    "roles": ("Roles", "角色"),
    "roles_text": (
        "Roles allow actions on services. Assign them to users and tokens.",
        "可以对哪些服务做什么。将角色授予用户和令牌。",
    ),
    "add_users": ("Add user", "添加用户"),
    "add_tokens": ("New token", "新建令牌"),
    "add_roles": ("New role", "新建角色"),
    "preset": ("Job", "身份"),
    "preset_developer": ("Developer", "开发者"),
    "preset_developer_text": (
        "sees everything but secrets; publishes configuration and rules; registers services",
        "可查看（密文配置除外）、发布配置和规则、注册服务",
    ),
    "preset_operator": ("Operator", "运维"),
    "preset_operator_text": (
        "also changes instances, starts rollouts, settles transactions, reads secrets",
        "另可上下线实例、发起灰度发布、处理事务、查看密文配置",
    ),
    "preset_viewer": ("Viewer", "只读"),
    "preset_viewer_text": (
        "sees everything but secrets, changes nothing",
        "可查看（密文配置除外），不能更改",
    ),
    "preset_none": ("Other", "其他"),
    "preset_none_text": ("choose roles, such as admin", "自选角色，例如 admin"),
    "preset_namespaces": ("Namespaces", "所在命名空间"),
    "preset_namespaces_hint": (
        "Required. Separate several by commas, or enter * for all.",
        "必填。多个用逗号分隔，* 表示全部。",
    ),
    "name_namespaces": ("name 1 to {n} namespaces", "请填写 1 到 {n} 个命名空间"),
    "preset_new": ("The namespace is new", "这是新的命名空间"),
    "preset_meant": (
        "{name} does not exist yet. Did you mean {meant}? If not, tick that the namespace is new",
        "{name} 尚不存在。你是指 {meant} 吗？如果不是，请勾选“这是新的命名空间”",
    ),
    "preset_differs": (
        "role {name} exists with other rights: choose Other and tick it, or remove it",
        "角色 {name} 已存在且权限不同：请选择“其他”并勾选它，或先删除它",
    ),
    "grants": ("Allows", "允许"),
    "grants_text": (
        (
            "read: view services. register: manage own instances. write: change any instance. "
            "config-…: configuration; enter an item name in the service field. Items covered by a"
            " role with config-approve need a second person's approval to publish. "
            "telemetry-…: read traces and logs, send telemetry, run a collector. admin: manage "
            "the cluster and access. In patterns, * matches anything."
        ),
        (
            "read：查看服务。register：注册自己的实例。write：更改他人的实例。"
            "config-…：配置，配置项的名称写在服务名的位置。"
            "某个角色拥有 config-approve 之处，发布须经他人批准。"
            "telemetry-…：读取链路和日志、发送遥测数据、运行采集器。"
            "admin：管理集群与访问控制。模式中的 * 匹配任意内容。"
        ),
    ),
    "group_service": ("Service, or group/service", "服务，或 分组/服务"),
    "add_grant": ("Add row", "再加一行"),
    "role_is_reader": ("sees everything, changes nothing", "查看全部，不能更改"),
    "role_is_registrar": (
        "for services: registers its own instances",
        "供服务使用：注册自己的实例",
    ),
    "role_is_operator": ("can also change any instance", "还可更改他人的实例"),
    "role_is_admin": (
        "everything, including the cluster and access",
        "全部权限，包括集群与访问控制",
    ),
    "owner": ("Owner", "所有者"),
    "owner_nobody": ("none (service token)", "无：程序自用"),
    "owner_text": (
        "An owned token stops working with its user, and has at most that user's rights.",
        "指定所有者后，令牌随该用户失效，权限也不会超过该用户。",
    ),
    "roles_of_owner": ("same as the owner", "与所有者相同"),
    "token_note": ("Purpose", "用途"),
    "made_at": ("Created", "创建时间"),
    "expires": ("Expires", "过期"),
    "in_days": ("after {n} days", "{n} 天后"),
    "disabled": ("disabled", "已禁用"),
    "expired": ("expired", "已过期"),
    "revoked": ("revoked", "已吊销"),
    "active": ("active", "有效"),
    "built_in": ("built in", "内置"),
    "you": ("you", "您"),
    "remove": ("Remove", "删除"),
    "change": ("Change", "更改"),
    "save": ("Save", "保存"),
    "make": ("Create", "创建"),
    "reveal": ("Show", "显示"),
    "copy": ("Copy", "复制"),
    "copied": ("Copied", "已复制"),
    "kept_it": ("I have saved it", "我已保存"),
    "shown_once": (
        "Save this now: it is shown only once and cannot be retrieved later.",
        "请立即保存：仅显示这一次，之后无法再查看。",
    ),
    "secret_text": (
        "Programs pass a token as SS_GOVERN_TOKEN, --token, or Authorization: Bearer.",
        "程序通过 SS_GOVERN_TOKEN、--token 或 Authorization: Bearer 出示令牌。",
    ),
    "new_password": ("New password", "新密码"),
    "password_made": (
        "At least 10 characters. Empty: one is generated, and shown once.",
        "至少 10 个字符。留空则自动生成，且只显示一次。",
    ),
    "user_name_help": ("The user logs in with this name.", "用户使用此名称登录。"),
    "role_name_help": ("Users and tokens get the role by this name.", "按此名称分配给用户和令牌。"),
    "role_rights": ("Rights", "权限"),
    "token_note_help": ("Shown in lists and in the audit log.", "显示在列表和审计日志中。"),
    "token_expiry": ("Expiry", "过期时间"),
    "password_text": (
        "All logins made with the old password will end.",
        "使用旧密码登录的人需要重新登录。",
    ),
    "find_access": ("Filter: name, note, owner", "筛选：名称、用途、所有者"),
    "more_filter": ("and {n} more: filter to see them", "另有 {n} 项：请筛选查看"),
    "choose_days": ("choose when it expires", "请选择过期时间"),
    "choose_roles": (
        "choose a role, or an owner to inherit roles from",
        "请选择角色，或指定所有者",
    ),
    "not_yourself": (
        "this would lock you out: have another admin do it",
        "这会使您无法再管理：请由其他管理员操作",
    ),
    "sheet_users_add": ("Add a user", "添加用户"),
    "sheet_users_roles": ("Roles of {name}", "{name} 的角色"),
    "sheet_users_password": ("New password for {name}", "{name} 的新密码"),
    "sheet_tokens_add": ("New token", "新建令牌"),
    "sheet_roles_add": ("New role", "新建角色"),
    "sheet_roles_set": ("Role {name}", "角色 {name}"),
    "first_user_text": (
        (
            "This is the first user: an admin. Afterwards everybody has to log in, and programs "
            "need a token: connections without one are closed."
        ),
        "这是第一个用户，即管理员。此后所有人都必须登录，程序必须使用令牌：没有令牌的连接会被断开。",
    ),
    "user_enable": ("Enable", "启用"),
    "user_disable": ("Disable", "禁用"),
    "user_disable_ask": (
        "Disable {name}? The user cannot log in any more, and their tokens are rejected.",
        "禁用 {name}？该用户将无法登录，其令牌也会被拒绝。",
    ),
    "user_enable_ask": ("Let {name} log in again?", "重新启用 {name}？"),
    "user_remove_ask": (
        "Remove {name} and all their tokens? Programs that use them are rejected within a second.",
        "删除 {name} 及其全部令牌？使用这些令牌的程序将在一秒内被拒绝。",
    ),
    "role_remove_ask": ("Remove role {name}?", "删除角色 {name}？"),
    "revoke": ("Revoke", "吊销"),
    "revoke_ask": (
        "Revoke token {id}? Clients that use it are rejected within a second.",
        "吊销令牌 {id}？使用者将在一秒内被拒绝。",
    ),
    "revoke_ends": ("{sessions} will end now.", "{sessions}将立即结束。"),
    "revoke_used": ("It was used {time}.", "最近使用：{time}。"),
    "revoke_idle": ("It was not used in the last {time}.", "最近 {time} 内未使用。"),
    "last_used": ("Last used", "最近使用"),
    "used_by": ("now: {sessions}", "正在使用：{sessions}"),
    "not_used": ("not in the last {time}", "最近 {time} 内未使用"),
    "session_shown": ("{n} session", "{n} 个会话"),
    "did_user_add": ("{name} can log in", "{name} 可以登录了"),
    "did_user_password": ("{name} has a new password", "{name} 的密码已更换"),
    "did_user_roles": ("Roles of {name} changed", "{name} 的角色已更改"),
    "did_user_disable": ("{name} is disabled", "{name} 已禁用"),
    "did_user_enable": ("{name} can log in again", "{name} 已启用"),
    "did_user_remove": ("{name} is removed", "{name} 已删除"),
    "did_token_add": ("Token created; it expires: {until}", "令牌已创建，过期时间：{until}"),
    "did_token_revoke": ("Token {name} is revoked", "令牌 {name} 已吊销"),
    "did_role_add": ("Role {name} created", "角色 {name} 已创建"),
    "did_role_set": ("Role {name} changed", "角色 {name} 已更改"),
    "did_role_remove": ("Role {name} is removed", "角色 {name} 已删除"),
    "access_off": ("Access control is off", "访问控制已关闭"),
    "access_off_text": (
        (
            "This node listens on this machine only, and every local user has full access. Add an"
            " admin user to require a log-in."
        ),
        "本节点只监听本机，本机上的任何人都可以执行任何操作。添加一个管理员用户后，所有人都必须登录。",
    ),
    "access_text": (
        "Users and tokens have roles; roles allow actions on services.",
        "谁可以做什么：用户与令牌拥有角色，角色允许对服务的操作。",
    ),
    # --- the audit
    "outcome_ok": ("done", "完成"),
    "outcome_permission_denied": ("permission denied", "无权限"),
    "outcome_unauthenticated": ("not authenticated", "未认证"),
    "outcome_too_many_attempts": ("too many attempts", "尝试过多"),
    "outcome_invalid_argument": ("invalid request", "请求无效"),
    "outcome_not_found": ("not found", "不存在"),
    "done_read": ("Read {target}", "读取 {target}"),
    "done_ask": ("Request {what}", "请求 {what}"),
    "done_log_in": ("Log in", "登录"),
    "done_log_out": ("Log out", "退出"),
    "done_hello": ("Connect", "连接"),
    "done_register": ("Register instances", "注册实例"),
    "done_subscribe": ("Subscribe to services", "订阅服务"),
    "done_get": ("Read a service", "读取服务"),
    "done_list_services": ("List services", "列出服务"),
    "done_find_instances": ("Search instances", "搜索实例"),
    "done_sessions": ("List sessions", "列出会话"),
    "done_events": ("Read events", "读取事件"),
    "done_audit": ("Read the audit log", "读取审计"),
    "done_access": ("Read users, tokens and roles", "读取用户、令牌与角色"),
    "done_back_up_access": ("Back up users, tokens and roles", "备份用户、令牌与角色"),
    "done_set_user": ("Create or change user {name}", "创建或更改用户 {name}"),
    "done_remove_user": ("Remove user {name}", "删除用户 {name}"),
    "done_create_token": ("Create token {name}", "创建令牌 {name}"),
    "done_revoke_token": ("Revoke token {name}", "吊销令牌 {name}"),
    "done_set_role": ("Create or change role {name}", "创建或更改角色 {name}"),
    "done_remove_role": ("Remove role {name}", "删除角色 {name}"),
    "done_users_add": ("Add a user", "添加用户"),
    "done_users_roles": ("Change the roles of {name}", "更改 {name} 的角色"),
    "done_users_password": ("Give {name} a new password", "更换 {name} 的密码"),
    "done_users_disable": ("Disable user {name}", "禁用用户 {name}"),
    "done_users_enable": ("Enable user {name}", "启用用户 {name}"),
    "done_users_remove": ("Remove user {name}", "删除用户 {name}"),
    "done_tokens_add": ("Create a token", "创建令牌"),
    "done_tokens_revoke": ("Revoke token {name}", "吊销令牌 {name}"),
    "done_roles_add": ("Create a role", "创建角色"),
    "done_roles_set": ("Change role {name}", "更改角色 {name}"),
    "done_roles_remove": ("Remove role {name}", "删除角色 {name}"),
    "done_own_password": ("Change own password", "修改自己的密码"),
    "done_instance_register": ("Register {id} of {service}", "注册 {service} 的 {id}"),
    "done_instances_register": ("Register an instance of {service}", "注册 {service} 的实例"),
    "done_instance_change": ("Change {id} of {service}", "更改 {service} 的 {id}"),
    "done_instance_remove": ("Remove {id} of {service}", "移除 {service} 的 {id}"),
    "done_instance_weight": (
        "Set the weight of {id} of {service}",
        "调整 {service} 的 {id} 的权重",
    ),
    "done_instance_enable": ("Enable {id} of {service}", "上线 {service} 的 {id}"),
    "done_instance_disable": ("Disable {id} of {service}", "下线 {service} 的 {id}"),
    "done_instance_reset": ("Reset {id} of {service}", "重置 {service} 的 {id}"),
    "done_instance_drain": ("Drain {id} of {service}", "摘流下线 {service} 的 {id}"),
    "done_instances_enable": ("Enable instances of {service}", "上线 {service} 的多个实例"),
    "done_instances_disable": ("Disable instances of {service}", "下线 {service} 的多个实例"),
    "done_instances_drain": ("Drain instances of {service}", "摘流下线 {service} 的多个实例"),
    "done_node_leave": ("Remove node {node}", "将节点 {node} 移出集群"),
    "done_node_stay": ("Cancel the removal of node {node}", "保留节点 {node}"),
    "done_node_controller": ("Make node {node} controller", "将节点 {node} 设为控制器"),
    "done_shard_transfer": (
        "Make node {node} primary of shard {shard}",
        "将节点 {node} 设为分片 {shard} 的主副本",
    ),
    "done_cluster_leave": ("Remove a node", "将节点移出集群"),
    "done_cluster_stay": ("Cancel the removal of a node", "保留节点"),
    "done_cluster_transfer": ("Make a node primary of a shard", "更换分片的主副本"),
    "done_cluster_transfer_controller": ("Make a node controller", "更换控制器"),
    "done_cluster_settings": ("Change settings of the cluster", "更改集群设置"),
    "done_cluster_candidates": ("Change which nodes vote", "更改候选节点"),
    "done_cluster_unclean": (
        "Promote a node that may lack writes",
        "提升可能缺少写入的节点",
    ),
    # --- names of changed fields
    "field_weight": ("weight", "权重"),
    "field_enabled": ("enabled", "启用"),
    "field_healthy": ("healthy", "健康"),
    "field_ephemeral": ("ephemeral", "临时"),
    "field_status": ("status", "状态"),
    "field_address": ("address", "地址"),
    "field_host": ("host", "主机"),
    "field_port": ("port", "端口"),
    "field_zone": ("zone", "可用区"),
    "field_version": ("version", "版本"),
    "field_name": ("name", "名称"),
    "field_note": ("note", "用途"),
    "field_owner": ("owner", "所有者"),
    "field_roles": ("roles", "角色"),
    "field_grants": ("grants", "授权"),
    "field_password": ("password", "密码"),
    "field_instances": ("instances", "实例"),
}

TEXTS = OWN_TEXTS | {key: texts for each in extensions() for key, texts in each.texts.items()}
"""The console's own texts and those of all capabilities."""
