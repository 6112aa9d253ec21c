"""The console's texts, by key, in English and Chinese. They use the terms of the glossary."""

from __future__ import annotations

from ssgovern.bilingual import LANGUAGES, Language, Text
from ssgovern.server.api.http.console.extensions import extensions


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
    text = TEXTS[key].of(language)
    return text.format(**values) if values else text


OWN_TEXTS = {
    # --- frame
    "overview": Text("Overview", "总览"),
    "services": Text("Services", "服务"),
    "service": Text("Service", "服务"),
    "cluster": Text("Cluster", "集群"),
    "sessions": Text("SDK sessions", "SDK 会话"),
    "events": Text("Instance events", "实例事件"),
    "audit": Text("Audit log", "审计日志"),
    "access": Text("Users and rights", "用户与权限"),
    "api": Text("API", "API"),
    "skip": Text("Skip to the content", "跳到内容"),
    "menu": Text("Pages", "页面"),
    "what_happened": Text("What happened", "变更与审计"),
    "who_is_connected": Text("Who is connected", "客户端与连接"),
    "administration": Text("Administration", "系统管理"),
    "menu_open": Text("Menu", "菜单"),
    "menu_applications": Text("Applications", "应用"),
    "menu_traffic": Text("Traffic", "流量"),
    "menu_monitoring": Text("Monitoring", "监控"),
    "menu_platform": Text("Platform", "平台"),
    "menu_security": Text("Security", "安全"),
    "menu_more": Text("More", "更多"),
    "finder": Text("Search", "搜索"),
    "finder_hint": Text(
        "Service, item, rule, trace id or page", "服务、配置项、规则、链路 ID 或页面"
    ),
    "finder_close": Text("Close", "关闭"),
    "finder_more": Text("There are more. Keep typing.", "还有更多结果，请继续输入。"),
    "finder_none": Text("Nothing that you may see matches.", "在你有权查看的内容中没有匹配项。"),
    "keywords_services": Text("instances registry discovery", "实例 注册中心 服务发现"),
    "keywords_config": Text("items settings secrets", "配置项 配置中心 密钥"),
    "keywords_rules": Text(
        "rate limits timeouts time-outs retry retries circuit breakers switches lanes routing",
        "限流 超时 重试 熔断 开关 泳道 路由",
    ),
    "keywords_gateway": Text("routes hosts API keys consumers", "路由 域名 密钥 消费者"),
    "keywords_rollouts": Text("canary releases deployments", "灰度 金丝雀"),
    "keywords_telemetry_alarms": Text("alerts receivers silences", "报警 通知 静默"),
    "keywords_telemetry_changes": Text("history undo rollback roll back", "历史 撤销 回滚"),
    "keywords_cluster": Text("nodes shards health", "节点 分片 健康"),
    "keywords_access": Text("users roles tokens permissions rights", "用户 角色 令牌 权限"),
    "language": Text("中文", "English"),
    "language_label": Text("用中文显示", "Show in English"),
    "theme": Text("Light or dark", "浅色或深色"),
    "log_out": Text("Log out", "退出"),
    "password": Text("Password", "密码"),
    "change_password": Text("Change password", "修改密码"),
    "current_password": Text("Current password", "当前密码"),
    "current_wrong": Text("this is not your current password", "当前密码不正确"),
    "own_password_text": Text(
        "You will have to log in again everywhere, with the new password.",
        "修改后，所有已登录的地方都需要用新密码重新登录。",
    ),
    "open_access": Text(
        "No login is needed: only this machine can connect",
        "无需登录（仅限本机访问）",
    ),
    "live": Text("Live", "实时"),
    "connecting": Text("Connecting", "正在连接"),
    "lost": Text("Connection lost", "连接已断开"),
    "login_ended": Text(
        "Your login has ended. This page stays as it is: log in, then come back to this tab.",
        "登录已过期。此页面保持不变：请重新登录，再回到此标签页。",
    ),
    "login_again": Text("Log in in a new tab", "在新标签页登录"),
    "login_renewed": Text("You are logged in again, and can go on.", "已重新登录，可以继续。"),
    "changed_meanwhile": Text(
        "Nothing was changed, because somebody else changed this after you opened it. Check the"
        " present state, and try again.",
        "未做任何更改：你打开之后，其他人已更改了它。请查看当前状态后重试。",
    ),
    "hazards_title": Text("This change is harmful, and was refused", "此变更有危害，已被拒绝"),
    "hazards_accept": Text("I intend this, and accept", "这是我的本意，我接受"),
    "hazards_go_on": Text("Make the change", "仍然变更"),
    "response_lost": Text(
        "Connection lost. If you made a change, check whether it was saved.",
        "连接已断开。如果你做了修改，请检查是否已保存。",
    ),
    "lost_text": Text(
        "Showing data from {time}. Trying to reconnect…", "你看到的是旧数据（{time}）。正在重连……"
    ),
    "try_now": Text("Try now", "立即重试"),
    "no_script": Text(
        "This page is not live: scripts are turned off.", "脚本已关闭，本页不会实时更新。"
    ),
    "not_found": Text("Page not found", "页面不存在"),
    "not_found_text": Text("There is no page at this address.", "该地址没有页面。"),
    "back": Text("Back to the overview", "回到总览"),
    "failed": Text("This page could not be loaded", "页面加载失败"),
    "forbidden": Text("You do not have access to this page", "你无权访问此页面"),
    "cancel": Text("Cancel", "取消"),
    "refused": Text("Refused", "被拒绝"),
    "all": Text("all", "全部"),
    "none": Text("none", "无"),
    "yes": Text("yes", "是"),
    "no": Text("no", "否"),
    "never": Text("never", "从未"),
    "previous": Text("Previous", "上一页"),
    "next": Text("Next", "下一页"),
    "range": Text("{first}–{last} of {total}", "第 {first}–{last} 项，共 {total} 项"),
    "ago": Text("{time} ago", "{time}前"),
    # --- health
    "last_backup": Text("Last backup: {time}", "最近一次备份：{time}"),
    "health_good": Text("All is well", "一切正常"),
    "health_attention": Text("Needs attention", "需要关注"),
    "health_bad": Text("Something is broken", "出现故障"),
    "good_alone": Text(
        "This is a single node. Add nodes to keep copies of its data.",
        "当前为单节点运行。增加节点后，数据才会有副本。",
    ),
    "good_cluster": Text(
        "{nodes} nodes serve all shards, with {copies} copies of each.",
        "{nodes} 个节点服务全部分片，每个分片有 {copies} 份。",
    ),
    "why_unavailable": Text(
        "{n} of {of} shards have no primary: their services cannot be changed",
        "{of} 个分片中有 {n} 个没有主副本：其中的服务无法更改",
    ),
    "why_cluster_bad": Text(
        "Some requests to ss-govern itself fail: tell its operators",
        "ss-govern 自身的部分请求失败：请通知其运维人员",
    ),
    "why_cluster_degraded": Text(
        "ss-govern itself works, but has a fault that its operators should see",
        "ss-govern 自身仍可使用，但有故障需要其运维人员处理",
    ),
    "checks": Text("Health checks", "健康检查"),
    "checks_good": Text("good", "正常"),
    "checks_bad": Text("bad", "故障"),
    "checks_degraded": Text("degraded", "有隐患"),
    "checks_warning": Text("warning", "警告"),
    "checks_advice": Text("advice", "建议"),
    "why_protected": Text(
        "Mass expiry protection has started: {n} overdue clients stay listed",
        "批量过期保护已启动：{n} 个已超时的客户端仍保留在列表中",
    ),
    "why_unchecked": Text("{what} could not be checked: {why}", "无法检查{what}：{why}"),
    "why_moves_one": Text("{n} shard is being moved", "{n} 个分片正在迁移"),
    "why_moves": Text("{n} shards are being moved", "{n} 个分片正在迁移"),
    "why_no_instances_one": Text("{n} service has no available instance", "{n} 个服务没有可用实例"),
    "why_no_instances": Text("{n} services have no available instance", "{n} 个服务没有可用实例"),
    # --- overview
    "nodes": Text("Nodes", "节点"),
    "nodes_alive": Text("Nodes alive", "存活节点"),
    "instances": Text("Instances", "实例"),
    "available": Text("available", "可用"),
    "connections": Text("Connections", "连接"),
    "subscriptions": Text("Subscriptions", "订阅"),
    "n_subscriptions_one": Text("{n} subscription", "{n} 个订阅"),
    "n_subscriptions": Text("{n} subscriptions", "{n} 个订阅"),
    "changes_rate": Text("Changes per second", "每秒变更"),
    "changes_help": Text(
        "Entries committed by all nodes: registrations, updates, removals.",
        "所有节点提交的条目：注册、更新、移除。",
    ),
    "push_delay": Text("Push delay", "推送延迟"),
    "push_help": Text(
        "Time from the commit of a change until it is sent to subscribers, across all nodes.",
        "从变更提交到写入各节点订阅者连接的时间。",
    ),
    "chart_waits": Text("No data in the last few minutes.", "最近几分钟没有数据。"),
    "chart_now": Text("now", "现在"),
    "minutes_ago": Text("{n} min ago", "{n} 分钟前"),
    "attention": Text("Unavailable instances", "不可用的实例"),
    "attention_none": Text("All registered instances are available.", "已注册的实例均可用。"),
    "attention_more": Text("See all {n}", "查看全部 {n} 个"),
    "no_services": Text("No services yet", "还没有服务"),
    "connect": Text("Connect a service", "接入服务"),
    "connect_waiting": Text(
        "Waiting for the first service. It appears here as soon as it registers.",
        "正在等待第一个服务，它注册后会立即显示在这里。",
    ),
    "connect_arrived": Text("Registered:", "已注册："),
    "connect_spring": Text(
        "Spring Cloud, with ss-govern-spring-boot-starter",
        "Spring Cloud，使用 ss-govern-spring-boot-starter",
    ),
    "connect_nacos": Text(
        "Nacos clients, unchanged: Spring Cloud Alibaba, Dubbo",
        "Nacos 客户端，无需改代码：Spring Cloud Alibaba、Dubbo",
    ),
    "connect_nacos_off": Text(
        "This node's Nacos port is off. Restart the node with:",
        "本节点未开启 Nacos 端口。请这样重启节点：",
    ),
    "connect_python": Text("Python", "Python"),
    "connect_other": Text("Any other program", "其他任何程序"),
    "connect_http": Text("or over HTTP:", "或者通过 HTTP："),
    "connect_local": Text(
        "Only this machine can reach {addresses}."
        " To open a port, see docs/en/operate/production.md.",
        "只有本机能访问 {addresses}。开放端口的方法见 docs/zh/operate/production.md。",
    ),
    "connect_token": Text(
        "Programs need a token, which an admin creates under Users and rights. Put it in place"
        " of TOKEN.",
        "程序需要令牌，由管理员在“用户与权限”中创建：请用它替换 TOKEN。",
    ),
    "namespaces": Text("Namespaces", "命名空间"),
    "namespace": Text("Namespace", "命名空间"),
    "production": Text("Production", "生产环境"),
    "production_notice": Text("This changes production: {ns}.", "此操作将更改生产环境：{ns}。"),
    "namespace_ambiguous": Text(
        "Several namespaces are called {name}. Enter one of their ids: {ids}",
        "有多个命名空间名为 {name}。请输入其中一个的 ID：{ids}",
    ),
    "namespace_empty": Text(
        "{told}. The namespace {ns} has no service and no configuration yet, so check its id",
        "{told}。命名空间 {ns} 中还没有任何服务或配置，请检查其 ID",
    ),
    "group": Text("Group", "分组"),
    "recent_events": Text("Recent events", "最近事件"),
    "see_all": Text("See all", "查看全部"),
    # --- nodes
    "node": Text("Node", "节点"),
    "address": Text("Address", "地址"),
    "zone": Text("Zone", "可用区"),
    "state": Text("State", "状态"),
    "role": Text("Role", "角色"),
    "role_controller": Text("controller", "控制器"),
    "role_candidate": Text("candidate", "候选"),
    "role_alone": Text("alone", "单机"),
    "role_member": Text("member", "成员"),
    "here": Text("this node", "本节点"),
    "alive": Text("alive", "存活"),
    "silent": Text("does not answer", "无响应"),
    "dead": Text("down", "失联"),
    "leaving": Text("leaving", "正在离开"),
    "node_lost": Text("lost", "丢失"),
    "primaries": Text("Primaries", "主副本"),
    "copies_kept": Text("Shards held", "持有分片"),
    "not_in_sync": Text("behind", "落后"),
    "memory": Text("Memory", "内存"),
    "uptime": Text("Uptime", "运行时间"),
    "version": Text("Version", "版本"),
    "wal": Text("Log (WAL)", "日志（WAL）"),
    "last_write": Text("last write {ms} ms", "最近写入 {ms} ms"),
    "snapshots": Text("Snapshots", "快照"),
    "lag": Text("Lag", "复制延迟"),
    "lag_text": Text(
        "Log entries that this node has not acknowledged yet, across the shards it holds.",
        "本节点持有副本的分片中，它尚未确认的日志条目数。",
    ),
    "ever": Text("{time} since start", "启动以来 {time}"),
    "of_kept": Text("of {n} held", "共持有 {n}"),
    "n_behind": Text("{n} behind", "{n} 个落后"),
    "loop_stall": Text("Longest stall", "最长停顿"),
    "loop_stall_text": Text(
        "The longest delay of the node's event loop in the last five minutes.",
        "最近五分钟内，节点事件循环最多延迟了多久。",
    ),
    "pushes": Text("Pushes", "推送"),
    # --- services
    "search": Text("Search services and instances", "搜索服务和实例"),
    "search_hint": Text(
        "Search by service, address or instance id", "按服务名、地址或实例 ID 搜索"
    ),
    "found": Text("Instances found", "找到的实例"),
    "found_more": Text(
        "The first {n}: type more of the id or address to see others.",
        "仅显示前 {n} 个：请输入更完整的 ID 或地址。",
    ),
    "no_right_here": Text("You have no rights in this namespace", "你在此命名空间没有任何权限"),
    "all_namespaces": Text("All namespaces", "全部命名空间"),
    "only_attention": Text("Only services that need attention", "只看需要关注的服务"),
    "name": Text("Name", "名称"),
    "traffic": Text("In traffic", "可用情况"),
    "instance_calls": Text("Calls", "调用"),
    "revision": Text("Revision", "修订号"),
    "none_need_attention": Text("No service needs attention", "没有需要关注的服务"),
    "no_match": Text("No service or instance matches", "没有匹配的服务或实例"),
    "no_match_text": Text(
        "Search matches part of a service name, instance id or host, or an address such as "
        "10.0.0.5:8080, in the selected namespace.",
        "在所选命名空间中，按服务名、实例 ID 或主机的一部分，或按地址（如 10.0.0.5:8080）搜索。",
    ),
    # --- service
    "shard": Text("Shard", "分片"),
    "slot": Text("Slot", "槽位"),
    "primary": Text("Primary", "主副本"),
    "replicas": Text("Replicas", "副本"),
    "instance": Text("Instance", "实例"),
    "weight": Text("Weight", "权重"),
    "decided": Text("set by an operator", "由运维人员设置"),
    "reset": Text("Reset", "重置"),
    "reset_ask": Text(
        "Reset {id} to the weight and metadata that it registered with?",
        "让 {id} 恢复注册时的权重和元数据？",
    ),
    "set_weight": Text("Set", "设置"),
    "set_by_rollout": Text("Set by the rollout", "由灰度发布设置"),
    "change_at_home": Text("A copy: change it in site {site}", "副本：请在站点 {site} 更改"),
    "weight_in_nacos": Text("Weight in Nacos:", "Nacos 中的权重："),
    "weight_of": Text("Weight of {id}", "{id} 的权重"),
    "metadata": Text("Metadata", "元数据"),
    "metadata_edit": Text("Edit metadata", "编辑元数据"),
    "metadata_help": Text(
        "Your changes stay when the instance registers again, until you reset it. Other keys keep"
        " following the program.",
        "实例重新注册后，你的修改依然有效，直到将其重置。其他键仍以程序注册的值为准。",
    ),
    "metadata_malformed": Text(
        'Write one JSON object whose values are texts, such as {"env": "gray"}.',
        '请填写一个值为文本的 JSON 对象，例如 {"env": "gray"}。注意使用英文引号和逗号。',
    ),
    "metadata_same": Text("Nothing has changed.", "内容没有变化。"),
    "metadata_version": Text(
        ". Traffic rules still use the version that it registered with: {version}",
        "。流量规则仍使用它注册时的版本：{version}",
    ),
    "since": Text("Registered", "注册时间"),
    "actions": Text("Actions", "操作"),
    "enable": Text("Enable", "上线"),
    "disable": Text("Disable", "下线"),
    "drain": Text("Drain", "摘流下线"),
    "in_traffic": Text("in traffic", "可用"),
    "out_of_service": Text("out of service", "已下线"),
    "unhealthy": Text("unhealthy", "不健康"),
    "check_critical": Text("check {id} is critical", "检查 {id} 未通过"),
    "check_warning": Text("check {id} warns", "检查 {id} 告警"),
    "weight_zero": Text("weight 0", "权重为 0"),
    "status_starting": Text("starting", "启动中"),
    "status_stopping": Text("stopping", "停止中"),
    "status_down": Text("down", "已停止"),
    "persistent": Text("persistent", "持久"),
    "ephemeral": Text("ephemeral", "临时"),
    "find_instance": Text("Filter by id, zone or metadata", "按 ID、可用区或元数据筛选"),
    "no_instances": Text("No instances", "没有实例"),
    "no_instances_text": Text(
        "No instance is currently registered for this service.",
        "该服务当前没有已注册的实例。",
    ),
    "subscribers": Text("Subscribers", "订阅者"),
    "subscribers_none": Text("This service has no subscribers.", "该服务没有订阅者。"),
    "subscribers_text": Text(
        "These applications subscribe to this service, through any protocol. Only ss-govern's own"
        " clients report the revision that they have applied.",
        "通过任一协议订阅该服务的应用。只有 ss-govern 自己的客户端会报告已应用的修订号。",
    ),
    "has_it": Text("up to date", "最新"),
    "is_behind": Text("behind for {time}", "落后 {time}"),
    "does_not_say": Text("not reported", "未报告"),
    "client": Text("Client", "客户端"),
    "applied": Text("Applied", "已应用"),
    "timeline": Text("Recent events", "最近事件"),
    "stored_where": Text("Shard and replicas", "分片与副本"),
    "timeline_none": Text("There are no recent events.", "最近没有事件。"),
    "disable_ask": Text(
        "Take {id} out of service? Subscribers are notified immediately and stop sending it "
        "traffic. It stays disabled until it is enabled, even if it registers again.",
        "下线 {id}？订阅者会立即得知并不再向它发送流量。即使它重新注册也保持下线，直到手动上线。",
    ),
    "enable_ask": Text("Put {id} back in service?", "重新上线 {id}？"),
    "drain_ask": Text(
        "Drain {id}? This takes it out of service and waits for every live subscriber, and up"
        " to 70 s for other registries' clients. It stays out until you enable it, also after a"
        " restart.",
        "摘流下线 {id}？将其下线并等待所有在线订阅者确认，对其他注册中心的客户端最多再等 70 秒。"
        "在重新上线之前，即使重启也保持下线。",
    ),
    "pick": Text("Select {id}", "选择 {id}"),
    "pick_all": Text("Select all shown", "选择所有显示的实例"),
    "n_picked": Text("{n} selected", "已选择 {n} 个"),
    "unpick": Text("Clear selection", "取消选择"),
    "deregister_ask": Text(
        "Remove {id}? It returns only if somebody registers it again.",
        "删除 {id}？只有重新注册，它才会恢复。",
    ),
    "did_deregister": Text("{id} is removed", "{id} 已删除"),
    "none_left": Text(
        "{service} will have no instance left in traffic: callers will find none.",
        "{service} 将没有任何可用实例：调用方将找不到实例。",
    ),
    "disable_n_ask": Text(
        "Take {n} instances out of service: {ids}? They stay disabled until they are enabled,"
        " even if they register again.",
        "下线 {n} 个实例：{ids}？即使重新注册也保持下线，直到手动上线。",
    ),
    "enable_n_ask": Text(
        "Put {n} instances back in service: {ids}?", "重新上线 {n} 个实例：{ids}？"
    ),
    "drain_n_ask": Text(
        "Drain {n} instances: {ids}? This takes them out of service and waits for every live"
        " subscriber, and up to 70 s for other registries' clients. They stay out until you enable"
        " them, also after a restart.",
        "摘流下线 {n} 个实例：{ids}？将其下线并等待所有在线订阅者确认，"
        "对其他注册中心的客户端最多再等 70 秒。在重新上线之前，即使重启也保持下线。",
    ),
    "did_disable_n": Text("{n} out of service", "已下线 {n} 个"),
    "did_enable_n": Text("{n} back in service", "已上线 {n} 个"),
    "did_drain_n": Text("{n} drained", "已摘流下线 {n} 个"),
    "did_reset": Text(
        "{id} was reset to its own weight and metadata", "{id} 已恢复自身的权重和元数据"
    ),
    "did_metadata": Text("Changed the metadata of {id}", "{id} 的元数据已修改"),
    "did_weight": Text("{id} has weight {weight}", "{id} 的权重为 {weight}"),
    "did_enable": Text("{id} is back in service", "{id} 已上线"),
    "did_disable": Text("{id} is out of service", "{id} 已下线"),
    "did_drain": Text("{id} is drained", "{id} 已摘流下线"),
    "delivery_rejected": Text(
        "subscribers that rejected the change: {n}", "拒绝了此变更的订阅者：{n}"
    ),
    "delivery_lacking": Text(
        "subscribers that have not confirmed the change: {n}", "尚未确认此变更的订阅者：{n}"
    ),
    "delivery_restarted": Text(
        "a node has just restarted, and its subscribers may not be back yet",
        "有节点刚刚重启，其订阅者可能尚未重新连接",
    ),
    "delivery_node_lost": Text(
        "a node has just failed or left, and its subscribers may still be moving",
        "有节点刚刚故障或退出，其订阅者可能仍在迁移",
    ),
    "delivery_moving": Text(
        "a node has sent subscribers away, which may not have reached another node yet",
        "有节点已让订阅者改连其他节点，它们可能尚未连上",
    ),
    "delivery_full": Text("a node is full, and has refused clients", "有节点已满，拒绝了客户端"),
    "delivery_overloaded": Text(
        "a node is or was just overloaded, and clients may still be waiting for it",
        "有节点正在或刚刚过载，客户端可能仍在等待",
    ),
    "delivery_unknown": Text(
        "not every node has confirmed that its subscribers have the change",
        "并非所有节点都已确认其订阅者收到了此变更",
    ),
    "delivery_ports_paused": Text(
        "callers that use the port for {ports} cannot confirm, so the drain has waited for their"
        " default cache time",
        "使用 {ports} 端口的调用方无法确认，因此摘流已按它们默认的缓存时间等待",
    ),
    "delivery_ports_calling": Text(
        "callers that use the port for {ports} cannot confirm, and may call until their next"
        " refresh: wait that long before you stop an instance",
        "使用 {ports} 端口的调用方无法确认，在下次刷新前仍可能调用：请等待这段时间再停止实例",
    ),
    "delivery_ports_refreshing": Text(
        "callers that use the port for {ports} cannot confirm: they get the change at their next"
        " refresh",
        "使用 {ports} 端口的调用方无法确认：它们在下次刷新时得到此变更",
    ),
    "delivery_ports_ignoring": Text(
        "callers that use the port for {ports} cannot confirm: they get the change at their next"
        " refresh, and may ignore weights",
        "使用 {ports} 端口的调用方无法确认：它们在下次刷新时得到此变更，且可能忽略权重",
    ),
    # --- cluster
    "controller": Text("Controller", "控制器"),
    "candidates": Text("Candidates", "候选节点"),
    "term": Text("Term", "任期"),
    "map_version": Text("Map version", "映射版本"),
    "copies": Text("Copies", "副本数"),
    "min_in_sync": Text("Minimum in sync", "最少同步数"),
    "moves": Text("Moves", "迁移"),
    "shards": Text("Shards", "分片"),
    "shards_all": Text("all {n} served", "{n} 个全部可用"),
    "shards_some": Text("{n} of {of} without a primary", "{of} 个中 {n} 个没有主副本"),
    "placement": Text("Shard placement", "分片分布"),
    "placement_text": Text(
        "Services are spread over {n} shards. Each row is a node, each square a shard; the "
        "primary accepts writes, replicas keep copies. Click one for details.",
        "服务分散在 {n} 个分片上。每行一个节点，每格一个分片；"
        "主副本接受写入，其他副本保留拷贝。点击查看详情。",
    ),
    "lane_primary": Text("primary", "主副本"),
    "lane_in_sync": Text("replica in sync", "同步副本"),
    "lane_behind": Text("replica behind", "落后副本"),
    "lane_incoming": Text("being copied here", "正在迁入"),
    "lane_none": Text("not here", "不在此"),
    "lane_nobody": Text("no primary", "没有主副本"),
    "lane_text": Text(
        "{node}: {primaries} primaries, {replicas} replicas",
        "{node}：{primaries} 个主副本，{replicas} 个副本",
    ),
    "epoch": Text("Epoch", "纪元"),
    "holders": Text("Held by", "持有者"),
    "in_sync": Text("In sync", "同步中"),
    "moving": Text("Moving", "迁移中"),
    "moving_text": Text("to {incoming}, from {outgoing}", "迁往 {incoming}，自 {outgoing}"),
    "transfer": Text("Make primary", "设为主副本"),
    "transfer_ask": Text(
        "Make {node} the primary of shard {shard}? Writes to it pause for a moment.",
        "将 {node} 设为分片 {shard} 的主副本？写入会短暂暂停。",
    ),
    "leave": Text("Leave", "移出"),
    "leave_ask": Text(
        "Move all shards off {node} and remove it from the cluster permanently?",
        "将 {node} 上的数据全部迁走，并将其永久移出集群？",
    ),
    "stay": Text("Stay", "保留"),
    "stay_ask": Text("Cancel the removal of {node}?", "撤销移出 {node}？"),
    "hand_over": Text("Make controller", "设为控制器"),
    "hand_over_ask": Text("Make {node} the controller?", "将控制器职责移交给 {node}？"),
    "did_node_leave": Text("Node {node} is leaving", "节点 {node} 正在移出：其数据将先迁走"),
    "did_node_stay": Text("Node {node} stays", "节点 {node} 继续保留"),
    "did_node_controller": Text(
        "Node {node} becomes controller", "控制器职责正在移交给节点 {node}"
    ),
    "did_transfer": Text(
        "Node {node} becomes primary of shard {shard}", "节点 {node} 将成为分片 {shard} 的主副本"
    ),
    "alone_text": Text(
        "This single node holds all shards. Start more nodes with a cluster configuration to "
        "share them.",
        "本节点单独运行并持有全部分片。以集群配置启动更多节点即可分担。",
    ),
    "no_shard": Text(
        "Select a square to see which nodes hold that shard.", "点击方格查看分片由谁持有。"
    ),
    "nobody": Text("nobody", "无"),
    # --- sessions
    "sessions_text": Text(
        "A session is a client's identity across reconnects. It owns the client's instances "
        "and expires when heartbeats stop.",
        "会话是客户端跨重连的身份，拥有其注册的实例；长时间没有消息即结束。",
    ),
    "sessions_none": Text("No sessions", "没有会话"),
    "sessions_none_text": Text("Clients open one when they connect.", "客户端连接时会打开会话。"),
    "connected": Text("Connected", "已连接"),
    "last_heard": Text("Last seen", "最近消息"),
    "kind": Text("Kind", "类型"),
    "kind_lease": Text("HTTP lease", "HTTP 租约"),
    "protected": Text("protected", "受保护"),
    "closing": Text("connection closed", "连接已关闭"),
    "find_session": Text("Filter: client or session id", "筛选：客户端或会话 ID"),
    # --- events
    "events_text": Text(
        "Recent events, newest first. Nodes keep them in memory until they restart.",
        "各节点启动以来记录的事件，最新在前。",
    ),
    "find_event": Text("Filter: service or instance", "筛选：服务或实例"),
    "events_kind": Text("Event type", "事件类型"),
    "events_": Text("All services", "全部服务事件"),
    "events_came": Text("Registered", "注册"),
    "events_gone": Text("Gone", "离开"),
    "events_expired": Text("Expired", "过期"),
    "events_changed": Text("Changed", "变更"),
    "events_cluster": Text("Nodes and shards", "节点与分片"),
    "events_all": Text("Everything", "全部"),
    "from": Text("From", "从"),
    "to": Text("To", "到"),
    "show_more": Text("Show up to {n}", "最多显示 {n} 条"),
    "shards_many": Text("{n} shards", "{n} 个分片"),
    "shards_named": Text("shard {names}", "分片 {names}"),
    "fact_other": Text("{shards} changed", "{shards}有变更"),
    "fact_founded": Text("The cluster was founded", "集群已建立"),
    "fact_settings": Text("The cluster settings changed", "集群设置已更改"),
    "fact_node_came": Text("{nodes} is up", "{nodes} 已启动"),
    "fact_node_gone": Text("{nodes} is down", "{nodes} 已失联"),
    "fact_node_lost": Text(
        "{nodes} has been down too long: its shards are being copied elsewhere",
        "{nodes} 长时间失联：其分片将复制到其他节点",
    ),
    "fact_node_leaves": Text("{nodes} was asked to leave", "已要求 {nodes} 移出集群"),
    "fact_node_stays": Text("The removal of {nodes} was cancelled", "{nodes} 继续保留"),
    "fact_node_removed": Text("{nodes} has left the cluster", "{nodes} 已移出集群"),
    "fact_access": Text("Access was changed: {names}", "访问控制已更改：{names}"),
    "fact_placed": Text("{shards} placed on {nodes}", "{shards} 已放置到 {nodes}"),
    "fact_primary": Text(
        "{nodes} is primary of {shards}, instead of {before}",
        "{shards} 的主副本由 {before} 变为 {nodes}",
    ),
    "fact_no_primary": Text("{shards} lost its primary {before}", "{shards} 失去主副本 {before}"),
    "fact_handing_over": Text("Handing over {shards} to {nodes}", "{shards} 正在移交给 {nodes}"),
    "fact_in_sync": Text("{nodes} caught up in {shards}", "{nodes} 已追上 {shards}"),
    "fact_behind": Text("{nodes} fell behind in {shards}", "{nodes} 在 {shards} 上落后"),
    "fact_copying": Text("Copying {shards} to {nodes}", "{shards} 正在复制到 {nodes}"),
    "fact_copy_added": Text("{nodes} has a copy of {shards}", "{nodes} 已持有 {shards} 的副本"),
    "fact_copy_dropped": Text(
        "{nodes} dropped its copy of {shards}", "{nodes} 已删除 {shards} 的副本"
    ),
    "events_none": Text("Nothing has happened yet", "还没有事件"),
    "events_none_text": Text(
        "Registrations, changes and expiries appear here as they happen.",
        "注册、变更与过期会实时出现在这里。",
    ),
    "what": Text("What", "内容"),
    "when": Text("When", "时间"),
    "who": Text("Who", "谁"),
    "audit_text": Text(
        "Who changed what, and whose requests were denied. A search covers all entries that the"
        " nodes keep.",
        "谁更改了什么，谁的请求被拒绝。查询范围是节点保留的全部记录。",
    ),
    "audit_any": Text("any", "不限"),
    "audit_item": Text("Configuration item", "配置项"),
    "audit_clear": Text("Clear the filters", "清除筛选条件"),
    "audit_no_match": Text("No entry matches", "没有符合条件的记录"),
    "audit_stopped": Text(
        "The search ran out of time. Narrow it to find entries from before",
        "查询超时。请缩小范围，以查找早于此时间的记录：",
    ),
    "audit_until": Text("Up to", "截至"),
    "audit_bookkeeping": Text("Include ss-govern's own bookkeeping", "包含 ss-govern 的内部记录"),
    "audit_show": Text("Search", "查询"),
    "audit_none": Text("No operator has changed anything yet", "还没有操作记录"),
    "without": Text("{nodes} did not answer", "{nodes} 没有应答"),
    "older": Text("Older", "更早"),
    "newest": Text("Newest", "最新"),
    "outcome": Text("Outcome", "结果"),
    "event_registered": Text("{id} registered at {address}", "{id} 注册于 {address}"),
    "event_registered_itself": Text("{id} registered", "{id} 已注册"),
    "event_replaced_itself": Text("{id} registered again", "{id} 已重新注册"),
    "event_replaced": Text("{id} registered again at {address}", "{id} 重新注册于 {address}"),
    "event_deregistered": Text("{id} was deregistered", "{id} 已注销"),
    "event_updated": Text("{id} changed", "{id} 已变更"),
    "event_expired": Text(
        "{id} expired: its heartbeats or its connection stopped, or it stayed unhealthy",
        "{id} 已过期：心跳或连接中断，或长时间不健康",
    ),
    "event_left": Text(
        "{id} was removed because its program disconnected",
        "{id} 因其程序断开连接而被移除",
    ),
    "event_unhealthy": Text("{id} became unhealthy", "{id} 变为不健康"),
    "event_out_of_service": Text("{id} was taken out of service", "{id} 已下线"),
    "event_in_service": Text("{id} is in service again", "{id} 已重新上线"),
    "event_missed": Text("Some events are no longer available", "发生了一些节点已不记得的事件"),
    "sessions_more": Text("the first {n}; filter to see others", "前 {n} 个；请筛选查看其他"),
    "sessions_shown_one": Text("{n} session", "{n} 个会话"),
    "sessions_shown": Text("{n} sessions", "{n} 个会话"),
    # --- access
    "users": Text("Users", "用户"),
    "users_text": Text("People who log in to this console.", "登录本控制台的人。"),
    "user_imported": Text("from Nacos", "来自 Nacos"),
    "users_imported_text": Text(
        "Users from Nacos work only at the Nacos port, and cannot log in to this console.",
        "来自 Nacos 的用户只能用于 Nacos 端口，不能登录本控制台。",
    ),
    "users_convert": Text("Convert to ordinary users", "转为普通用户"),
    "users_convert_help": Text(
        "Untick the users that only applications need. The others keep their names, passwords and"
        " rights, and gain no right to rules or secrets. A user with a weak password must choose a"
        " new one at the first login.",
        "请取消勾选仅供应用使用的用户。其余用户保留用户名、密码和权限，不会获得规则或机密的权限。"
        "密码较弱的用户须在首次登录时设置新密码。",
    ),
    "users_convert_none": Text("Tick at least one user.", "请至少勾选一个用户。"),
    "did_users_convert": Text("Users converted: {n}", "已转换 {n} 个用户"),
    "user_sso": Text("single sign-on", "单点登录"),
    "users_none": Text("No users.", "没有用户。"),
    "tokens": Text("Tokens", "令牌"),
    "tokens_text": Text(
        "Credentials for programs: services, scripts, Prometheus.",
        "程序使用的凭证：服务、脚本、Prometheus。",
    ),
    "tokens_none": Text("No tokens.", "没有令牌。"),
    "roles": Text("Roles", "角色"),
    "roles_text": Text(
        "Roles allow actions on services. Assign them to users and tokens.",
        "可以对哪些服务做什么。将角色授予用户和令牌。",
    ),
    "add_users": Text("Add user", "添加用户"),
    "add_tokens": Text("New token", "新建令牌"),
    "add_roles": Text("New role", "新建角色"),
    "preset": Text("Job", "身份"),
    "preset_developer": Text("Developer", "开发者"),
    "preset_developer_text": Text(
        "sees everything but secrets; publishes configuration and rules; registers services",
        "可查看（密文配置除外）、发布配置和规则、注册服务",
    ),
    "preset_operator": Text("Operator", "运维"),
    "preset_operator_text": Text(
        "also changes instances, starts rollouts, settles transactions, reads secrets",
        "另可上下线实例、发起灰度发布、处理事务、查看密文配置",
    ),
    "preset_viewer": Text("Viewer", "只读"),
    "preset_viewer_text": Text(
        "sees everything but secrets, changes nothing", "可查看（密文配置除外），不能更改"
    ),
    "preset_none": Text("Other", "其他"),
    "preset_none_text": Text("choose roles, such as admin", "自选角色，例如 admin"),
    "preset_namespaces": Text("Namespaces", "所在命名空间"),
    "preset_namespaces_hint": Text(
        "Required. Separate several by commas, or enter * for all.",
        "必填。多个用逗号分隔，* 表示全部。",
    ),
    "name_namespaces": Text("name 1 to {n} namespaces", "请填写 1 到 {n} 个命名空间"),
    "preset_new": Text("The namespace is new", "这是新的命名空间"),
    "preset_meant": Text(
        "{name} does not exist yet. Did you mean {meant}? If not, tick that the namespace is new",
        "{name} 尚不存在。你是指 {meant} 吗？如果不是，请勾选“这是新的命名空间”",
    ),
    "preset_differs": Text(
        "role {name} exists with other rights: choose Other and tick it, or remove it",
        "角色 {name} 已存在且权限不同：请选择“其他”并勾选它，或先删除它",
    ),
    "grants": Text("Allows", "允许"),
    "grants_text": Text(
        "read: view services. register: manage own instances. write: change any instance. "
        "config-…: configuration; enter an item name in the service field. Items covered by a"
        " role with config-approve need a second person's approval to publish. "
        "telemetry-…: read traces and logs, send telemetry, run a collector. admin: manage "
        "the cluster and access. In patterns, * matches anything.",
        "read：查看服务。register：注册自己的实例。write：更改他人的实例。"
        "config-…：配置，配置项的名称写在服务名的位置。"
        "某个角色拥有 config-approve 之处，发布须经他人批准。"
        "telemetry-…：读取链路和日志、发送遥测数据、运行采集器。"
        "admin：管理集群与访问控制。模式中的 * 匹配任意内容。",
    ),
    "group_service": Text("Service, or group/service", "服务，或 分组/服务"),
    "remove_grant": Text("Remove row", "删除此行"),
    "grant_pattern": Text("a name, or * for all", "名称，* 表示全部"),
    "grant_incomplete": Text(
        "Each row with a tick needs a namespace and a service. Enter * for all.",
        "勾选了权限的每一行都必须填写命名空间和服务。* 表示全部。",
    ),
    "name_taken": Text("{name} exists already", "{name} 已存在"),
    "first_user_admin": Text(
        "The first user must be an admin: tick the role admin.",
        "第一个用户必须是管理员：请勾选角色 admin。",
    ),
    "rights_where": Text("Namespace / service", "命名空间 / 服务"),
    "rights_before": Text("Rights now", "当前权限"),
    "rights_after": Text("Rights after saving", "保存后的权限"),
    "add_grant": Text("Add row", "再加一行"),
    "role_is_reader": Text("sees everything, changes nothing", "查看全部，不能更改"),
    "role_is_registrar": Text(
        "for services: registers its own instances", "供服务使用：注册自己的实例"
    ),
    "role_is_operator": Text("can also change any instance", "还可更改他人的实例"),
    "role_is_admin": Text(
        "everything, including the cluster and access", "全部权限，包括集群与访问控制"
    ),
    "owner": Text("Owner", "所有者"),
    "owner_nobody": Text("none (service token)", "无：程序自用"),
    "owner_text": Text(
        "An owned token stops working with its user, and has at most that user's rights.",
        "指定所有者后，令牌随该用户失效，权限也不会超过该用户。",
    ),
    "roles_of_owner": Text("same as the owner", "与所有者相同"),
    "token_note": Text("Purpose", "用途"),
    "made_at": Text("Created", "创建时间"),
    "expires": Text("Expires", "过期"),
    "in_days": Text("after {n} days", "{n} 天后"),
    "disabled": Text("disabled", "已禁用"),
    "expired": Text("expired", "已过期"),
    "revoked": Text("revoked", "已吊销"),
    "active": Text("active", "有效"),
    "built_in": Text("built in", "内置"),
    "you": Text("you", "你"),
    "remove": Text("Remove", "删除"),
    "change": Text("Change", "更改"),
    "save": Text("Save", "保存"),
    "make": Text("Create", "创建"),
    "reveal": Text("Show", "显示"),
    "copy": Text("Copy", "复制"),
    "copied": Text("Copied", "已复制"),
    "kept_it": Text("I have saved it", "我已保存"),
    "shown_once": Text(
        "Save this now: it is shown only once and cannot be retrieved later.",
        "请立即保存：仅显示这一次，之后无法再查看。",
    ),
    "secret_text": Text(
        "Programs pass a token as SS_GOVERN_TOKEN, --token, or Authorization: Bearer.",
        "程序通过 SS_GOVERN_TOKEN、--token 或 Authorization: Bearer 出示令牌。",
    ),
    "new_password": Text("New password", "新密码"),
    "password_made": Text(
        "At least 10 characters. Empty: one is generated, and shown once.",
        "至少 10 个字符。留空则自动生成，且只显示一次。",
    ),
    "user_name_help": Text("The user logs in with this name.", "用户使用此名称登录。"),
    "role_name_help": Text(
        "Users and tokens get the role by this name.", "按此名称分配给用户和令牌。"
    ),
    "role_rights": Text("Rights", "权限"),
    "token_note_help": Text("Shown in lists and in the audit log.", "显示在列表和审计日志中。"),
    "grant_access": Text("Grant access", "授予权限"),
    "grant_calls": Text("Services that it calls", "它调用的服务"),
    "grant_uses": Text("Features that it uses", "它使用的功能"),
    "grant_more": Text("More", "更多"),
    "grant_reads": Text("Shared configuration items", "共享配置项"),
    "grant_provides": Text("Dubbo packages that it provides", "它提供的 Dubbo 包"),
    "grant_consumes": Text("Dubbo packages that it calls", "它调用的 Dubbo 包"),
    "grant_replace": Text("Replace the role if it has other grants", "角色的授权不同时替换它"),
    "grant_differs": Text(
        "The role {name} has other grants. Check the lines with + and - before you replace it.",
        "角色 {name} 的授权不同。替换之前，请检查带 + 和 - 的行。",
    ),
    "token_expiry": Text("Expiry", "过期时间"),
    "password_text": Text(
        "All logins made with the old password will end.", "使用旧密码登录的人需要重新登录。"
    ),
    "find_access": Text("Filter: name, note, owner", "筛选：名称、用途、所有者"),
    "more_filter": Text("and {n} more: filter to see them", "另有 {n} 项：请筛选查看"),
    "choose_days": Text("choose when it expires", "请选择过期时间"),
    "choose_roles": Text(
        "choose a role, or an owner to inherit roles from", "请选择角色，或指定所有者"
    ),
    "not_yourself": Text(
        "this would lock you out: have another admin do it",
        "这会使你无法再管理：请由其他管理员操作",
    ),
    "sheet_users_add": Text("Add a user", "添加用户"),
    "sheet_users_roles": Text("Roles of {name}", "{name} 的角色"),
    "sheet_users_password": Text("New password for {name}", "{name} 的新密码"),
    "sheet_tokens_add": Text("New token", "新建令牌"),
    "sheet_roles_add": Text("New role", "新建角色"),
    "sheet_roles_set": Text("Role {name}", "角色 {name}"),
    "first_user_text": Text(
        "This is the first user: an admin. Afterwards everybody has to log in, and programs "
        "need a token: connections without one are closed.",
        "这是第一个用户，即管理员。此后所有人都必须登录，程序必须使用令牌：没有令牌的连接会被断开。",
    ),
    "user_enable": Text("Enable", "启用"),
    "user_disable": Text("Disable", "禁用"),
    "user_disable_ask": Text(
        "Disable {name}? The user cannot log in any more, and their tokens are rejected.",
        "禁用 {name}？该用户将无法登录，其令牌也会被拒绝。",
    ),
    "user_enable_ask": Text("Let {name} log in again?", "重新启用 {name}？"),
    "user_remove_ask": Text(
        "Remove {name} and all their tokens? Programs that use them are rejected within a second.",
        "删除 {name} 及其全部令牌？使用这些令牌的程序将在一秒内被拒绝。",
    ),
    "role_remove_ask": Text("Remove role {name}?", "删除角色 {name}？"),
    "revoke": Text("Revoke", "吊销"),
    "revoke_ask": Text(
        "Revoke token {id}? Clients that use it are rejected within a second.",
        "吊销令牌 {id}？使用者将在一秒内被拒绝。",
    ),
    "revoke_ends": Text("{sessions} will end now.", "{sessions}将立即结束。"),
    "revoke_used": Text("It was used {time}.", "最近使用：{time}。"),
    "revoke_idle": Text("It was not used in the last {time}.", "最近 {time} 内未使用。"),
    "last_used": Text("Last used", "最近使用"),
    "used_by": Text("now: {sessions}", "正在使用：{sessions}"),
    "not_used": Text("not in the last {time}", "最近 {time} 内未使用"),
    "session_shown": Text("{n} session", "{n} 个会话"),
    "did_user_add": Text("{name} can log in", "{name} 可以登录了"),
    "did_user_password": Text("{name} has a new password", "{name} 的密码已更换"),
    "did_user_roles": Text("Roles of {name} changed", "{name} 的角色已更改"),
    "did_user_disable": Text("{name} is disabled", "{name} 已禁用"),
    "did_user_enable": Text("{name} can log in again", "{name} 已启用"),
    "did_user_remove": Text("{name} is removed", "{name} 已删除"),
    "did_token_add": Text("Token created; it expires: {until}", "令牌已创建，过期时间：{until}"),
    "did_token_revoke": Text(
        "Token {name} is revoked; its clients are disconnected within a second",
        "令牌 {name} 已吊销；其客户端将在一秒内被断开",
    ),
    "did_role_add": Text("Role {name} created", "角色 {name} 已创建"),
    "did_role_set": Text("Role {name} changed", "角色 {name} 已更改"),
    "did_role_remove": Text("Role {name} is removed", "角色 {name} 已删除"),
    "access_off": Text("Access control is off", "访问控制已关闭"),
    "access_off_text": Text(
        "This node listens on this machine only, and every local user has full access. Add an"
        " admin user to require a log-in.",
        "本节点只监听本机，本机上的任何人都可以执行任何操作。添加一个管理员用户后，所有人都必须登录。",
    ),
    "access_text": Text(
        "Users and tokens have roles; roles allow actions on services.",
        "谁可以做什么：用户与令牌拥有角色，角色允许对服务的操作。",
    ),
    # --- the audit
    "outcome_failed": Text("failed or denied", "失败或被拒绝"),
    "outcome_ok": Text("done", "完成"),
    "outcome_permission_denied": Text("permission denied", "无权限"),
    "outcome_unauthenticated": Text("not authenticated", "未认证"),
    "outcome_too_many_attempts": Text("too many attempts", "尝试过多"),
    "outcome_invalid_argument": Text("invalid request", "请求无效"),
    "outcome_not_found": Text("not found", "不存在"),
    "done_read": Text("Read {target}", "读取 {target}"),
    "done_ask": Text("Request {what}", "请求 {what}"),
    "done_http_request": Text("Request {name}", "请求 {name}"),
    "done_nacos_set_service": Text("Change the settings {name}", "更改设置 {name}"),
    "done_nacos_set_namespace": Text("Change the namespace {name}", "更改命名空间 {name}"),
    "done_log_in": Text("Log in", "登录"),
    "done_log_in_as": Text("Log in as {name}", "以 {name} 登录"),
    "done_log_out": Text("Log out", "退出"),
    "done_hello": Text("Connect", "连接"),
    "done_register": Text("Register instances", "注册实例"),
    "done_subscribe": Text("Subscribe to services", "订阅服务"),
    "done_get": Text("Read a service", "读取服务"),
    "done_list_services": Text("List services", "列出服务"),
    "done_find_instances": Text("Search instances", "搜索实例"),
    "done_sessions": Text("List sessions", "列出会话"),
    "done_events": Text("Read events", "读取事件"),
    "done_audit": Text("Read the audit log", "读取审计"),
    "done_access": Text("Read users, tokens and roles", "读取用户、令牌与角色"),
    "done_back_up_access": Text("Back up users, tokens and roles", "备份用户、令牌与角色"),
    "done_set_user": Text("Create or change user {name}", "创建或更改用户 {name}"),
    "done_remove_user": Text("Remove user {name}", "删除用户 {name}"),
    "done_create_token": Text("Create token {name}", "创建令牌 {name}"),
    "done_revoke_token": Text("Revoke token {name}", "吊销令牌 {name}"),
    "done_set_role": Text("Create or change role {name}", "创建或更改角色 {name}"),
    "done_remove_role": Text("Remove role {name}", "删除角色 {name}"),
    "done_users_add": Text("Add a user", "添加用户"),
    "done_users_roles": Text("Change the roles of {name}", "更改 {name} 的角色"),
    "done_users_password": Text("Give {name} a new password", "更换 {name} 的密码"),
    "done_users_disable": Text("Disable user {name}", "禁用用户 {name}"),
    "done_users_enable": Text("Enable user {name}", "启用用户 {name}"),
    "done_users_remove": Text("Remove user {name}", "删除用户 {name}"),
    "done_tokens_add": Text("Create a token", "创建令牌"),
    "done_tokens_revoke": Text("Revoke token {name}", "吊销令牌 {name}"),
    "done_roles_add": Text("Create a role", "创建角色"),
    "done_roles_set": Text("Change role {name}", "更改角色 {name}"),
    "done_roles_remove": Text("Remove role {name}", "删除角色 {name}"),
    "done_own_password": Text("Change own password", "修改自己的密码"),
    "done_instance_register": Text("Register {id} of {service}", "注册 {service} 的 {id}"),
    "done_instances_register": Text("Register an instance of {service}", "注册 {service} 的实例"),
    "done_instance_update": Text("Change {id} of {service}", "更改 {service} 的 {id}"),
    "done_instance_deregister": Text("Remove {id} of {service}", "移除 {service} 的 {id}"),
    "done_instance_weight": Text(
        "Set the weight of {id} of {service}", "调整 {service} 的 {id} 的权重"
    ),
    "done_instance_metadata": Text(
        "Change the metadata of {id} of {service}", "修改 {service} 的 {id} 的元数据"
    ),
    "done_instance_enable": Text("Enable {id} of {service}", "上线 {service} 的 {id}"),
    "done_instance_disable": Text("Disable {id} of {service}", "下线 {service} 的 {id}"),
    "done_instance_reset": Text("Reset {id} of {service}", "重置 {service} 的 {id}"),
    "done_instance_drain": Text("Drain {id} of {service}", "摘流下线 {service} 的 {id}"),
    "done_instances_enable": Text("Enable instances of {service}", "上线 {service} 的多个实例"),
    "done_instances_disable": Text("Disable instances of {service}", "下线 {service} 的多个实例"),
    "done_instances_drain": Text("Drain instances of {service}", "摘流下线 {service} 的多个实例"),
    "done_node_leave": Text("Remove node {node}", "将节点 {node} 移出集群"),
    "done_node_stay": Text("Cancel the removal of node {node}", "保留节点 {node}"),
    "done_node_controller": Text("Make node {node} controller", "将节点 {node} 设为控制器"),
    "done_shard_transfer": Text(
        "Make node {node} primary of shard {shard}", "将节点 {node} 设为分片 {shard} 的主副本"
    ),
    "done_cluster_leave": Text("Remove a node", "将节点移出集群"),
    "done_cluster_stay": Text("Cancel the removal of a node", "保留节点"),
    "done_cluster_transfer": Text("Make a node primary of a shard", "更换分片的主副本"),
    "done_cluster_transfer_controller": Text("Make a node controller", "更换控制器"),
    "done_cluster_settings": Text("Change settings of the cluster", "更改集群设置"),
    "done_cluster_candidates": Text("Change which nodes vote", "更改候选节点"),
    "done_cluster_unclean": Text("Promote a node that may lack writes", "提升可能缺少写入的节点"),
    # --- names of changed fields
    "field_weight": Text("weight", "权重"),
    "field_enabled": Text("enabled", "启用"),
    "field_healthy": Text("healthy", "健康"),
    "field_ephemeral": Text("ephemeral", "临时"),
    "field_status": Text("status", "状态"),
    "field_address": Text("address", "地址"),
    "field_host": Text("host", "主机"),
    "field_port": Text("port", "端口"),
    "field_zone": Text("zone", "可用区"),
    "field_version": Text("version", "版本"),
    "field_name": Text("name", "名称"),
    "field_note": Text("note", "用途"),
    "field_owner": Text("owner", "所有者"),
    "field_roles": Text("roles", "角色"),
    "field_grants": Text("grants", "授权"),
    "field_password": Text("password", "密码"),
    "field_instances": Text("instances", "实例"),
}

TEXTS = OWN_TEXTS | {
    k: Text(*pair) for extension in extensions() for k, pair in extension.texts.items()
}
"""The console's own texts and those of all capabilities."""
