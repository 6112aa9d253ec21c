"""The texts about clients, in English and Chinese."""

from __future__ import annotations

from ssgovern.bilingual import Text

_OWN = {
    "text": Text(
        "The clients of Nacos's and other protocols' ports. Those without a login, with a weak"
        " password or without TLS come first. Clients state their own names and addresses.",
        "Nacos 等协议端口的客户端。未登录、密码弱或未使用 TLS 的排在最前。"
        "名称和地址由客户端自行上报。",
    ),
    "search": Text("Application, address, user or protocol", "应用、地址、用户或协议"),
    "show": Text("Search", "搜索"),
    "protocol": Text("Protocol", "协议"),
    "application": Text("Application", "应用"),
    "user": Text("User", "用户"),
    "seen": Text("Seen", "最近请求"),
    "connected": Text("connected", "已连接"),
    "yes": Text("yes", "是"),
    "no": Text("no", "否"),
    "via": Text("via {address}", "经由 {address}"),
    "tighten": Text("To tighten", "待加固"),
    "no_login": Text("no login", "未登录"),
    "weak_password": Text("weak password", "密码弱"),
    "unknown_password": Text("password not seen yet", "尚未见到密码"),
    "no_tls": Text("no TLS", "未使用 TLS"),
    "none": Text("No such clients", "没有符合条件的客户端"),
    "some": Text(
        "The first {n} of {total}. Search to see others.",
        "共 {total} 个，仅列出前 {n} 个。请搜索其余的。",
    ),
    "failed": Text(
        "Node {node} did not answer, so its clients are missing.",
        "节点 {node} 没有响应，因此缺少它的客户端。",
    ),
    "incomplete": Text(
        "The {protocol} port has more clients than a node remembers, so some are missing.",
        "{protocol} 端口的客户端数超过了节点的记录上限，因此有一部分未列出。",
    ),
}
TEXTS = {
    "clients": Text("Protocol clients", "协议客户端"),
    "uses": Text("Who uses what", "订阅与监听查询"),
    "keywords_uses": Text("subscribers listeners address ip", "订阅者列表 监听查询 地址 IP"),
    "uses_text": Text(
        "Enter an IP address or an application's name to see what it registers, subscribes to and"
        " listens to, in all namespaces. For the users of one service or item, open its page.",
        "输入 IP 地址或应用名，查看它在所有命名空间中注册了什么、订阅了哪些服务、监听了哪些配置。"
        "某个服务的订阅者或某个配置的监听者，请在其页面上查看。",
    ),
    "uses_search": Text("IP address or application", "IP 地址或应用名"),
    "uses_registers": Text("Registers", "注册的服务"),
    "uses_subscribes": Text("Subscribes to", "订阅的服务"),
    "uses_listens": Text("Listens to", "监听的配置"),
    "uses_unnamed": Text("Application not stated", "未上报应用名"),
    "uses_guessed": Text("guessed from the address", "按地址推断"),
    "uses_all": Text("all", "全部"),
    "uses_none": Text(
        "Nothing that you may read is used by this address or application.",
        "在你有权查看的范围内，没有找到该地址或应用使用的服务和配置。",
    ),
    "uses_more": Text(
        "There are too many to list all. Search for one address.",
        "数量太多，未能全部列出。请按单个地址搜索。",
    ),
    "interfaces": Text("Dubbo interfaces", "Dubbo 接口"),
    "interfaces_name": Text("Interface", "接口"),
    "interfaces_methods": Text("Methods", "方法"),
    "interfaces_providers": Text("Providers", "提供者"),
    "interfaces_consumers": Text("Consumers", "消费者"),
    "interfaces_defined": Text(
        "These are the definitions that the application has published. Dubbo never deletes one, so"
        " some may be from earlier releases.",
        "以下是该应用发布过的接口定义。Dubbo 从不删除定义，因此其中可能有旧版本的接口。",
    ),
    "interfaces_none": Text(
        "This application has registered and published no interface that you may read.",
        "在你有权查看的范围内，该应用没有注册或发布任何接口。",
    ),
    "interfaces_some": Text(
        "Some may be missing: there are too many, or a node did not answer.",
        "列表可能不完整：数量太多，或有节点没有响应。",
    ),
    **{f"clients_{name}": text for name, text in _OWN.items()},
}
