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
    **{f"clients_{name}": text for name, text in _OWN.items()},
}
