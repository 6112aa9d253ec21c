"""The console's texts about gateways, as (English, Chinese)."""

from __future__ import annotations

from ssgovern.bilingual import Text

TEXTS = {
    "gateway": Text("Gateway", "网关"),
    "gateway_search": Text("Search routes and API keys", "搜索路由和 API 密钥"),
    "gateway_others": Text("Other gateways:", "其他网关："),
    "gateway_stopped": Text(
        "No gateway follows these rules. Start one:", "没有网关在使用这些规则。请启动一个："
    ),
    "gateway_no_match": Text("Nothing to show.", "没有可显示的内容。"),
    "gateway_more": Text("{n} more: narrow the search.", "还有 {n} 个：请缩小搜索范围。"),
    "gateway_entries": Text("Routes", "网关路由"),
    "gateway_entries_text": Text(
        "The first match decides. Routes that name the request's host are tried first.",
        "第一个匹配的路由生效。写明了请求主机名的路由优先。",
    ),
    "gateway_entries_none": Text(
        "Nothing is exposed. A route lets requests from outside reach a service.",
        "尚未暴露任何服务。路由让外部请求到达某个服务。",
    ),
    "gateway_route": Text("Route", "路由"),
    "gateway_open": Text("open", "公开"),
    "gateway_no_keys": Text(
        "A route requires an API key, but there is none yet, so its requests get status 401.",
        "有路由需要 API 密钥，但还没有任何密钥，因此它的请求都会得到状态码 401。",
    ),
    "gateway_unforwarded": Text("Refused or answered by the gateway", "被网关拒绝或由网关应答"),
    "gateway_no_collector": Text("no collector is running", "没有运行中的采集器"),
    "gateway_consumers": Text("API keys", "API 密钥"),
    "gateway_consumers_none": Text(
        "None yet. Make one for each client of the routes that require a key.",
        "暂无。请为需要密钥的路由的每个客户端各生成一个。",
    ),
    "gateway_consumer": Text("Consumer", "消费者"),
    "gateway_consumer_help": Text(
        "A name for the client that gets the key. Services see it in the header ssg-consumer.",
        "获得此密钥的客户端的名称。服务可在请求头 ssg-consumer 中看到它。",
    ),
    "gateway_key_use": Text(
        "The client sends it with every request, in the header x-api-key.",
        "客户端在每个请求的请求头 x-api-key 中发送它。",
    ),
    "gateway_keys": Text("Ids of its keys", "密钥 ID"),
    "gateway_add": Text("New API key", "新建 API 密钥"),
    "gateway_add-key": Text("Another key", "增加密钥"),
    "gateway_add-key_text": Text(
        "The other keys of {name} stay valid until you revoke them.",
        "{name} 的其他密钥在吊销之前仍然有效。",
    ),
    "gateway_note": Text("Note", "备注"),
    "gateway_until": Text("Last day", "最后有效日"),
    "gateway_until_past": Text(
        "This day is over, so the key would never work.", "这一天已经过去，密钥将无法使用。"
    ),
    "gateway_until_help": Text("Empty: the key does not expire.", "留空表示密钥不过期。"),
    "gateway_make": Text("Make the key", "生成密钥"),
    "gateway_revoke": Text("Revoke", "吊销"),
    "gateway_revoke_ask": Text(
        "Revoke the key {id} of {name}? Requests with it then get 401.",
        "吊销 {name} 的密钥 {id}？之后使用它的请求将得到 401。",
    ),
    "gateway_remove": Text("Remove", "删除"),
    "gateway_remove_ask": Text("Remove {name} and all its keys?", "删除 {name} 及其全部密钥？"),
    "gateway_did_add": Text("The key of {name}", "{name} 的密钥"),
    "gateway_did_add-key": Text("The new key of {name}", "{name} 的新密钥"),
    "gateway_unconfirmed": Text(
        "The change is stored, but these gateways have not confirmed it, and may still accept"
        " the key of {name}: {gateways}",
        "变更已保存，但以下网关尚未确认，可能仍会接受 {name} 的密钥：{gateways}",
    ),
    "gateway_did_revoke": Text("Revoked a key of {name}", "已吊销 {name} 的一个密钥"),
    "gateway_did_remove": Text("Removed {name}", "已删除 {name}"),
    "done_gateway_key": Text("changed a consumer of {service}", "更改了 {service} 的消费者"),
}
