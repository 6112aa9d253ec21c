"""What Dubbo's consumers obey. `java/dubbo.py` tests the conditions, and names the reason."""

from __future__ import annotations

from ssgovern.bilingual import Text
from ssgovern.sdk.rules.enforcers.support import Enforcer, Gap

DUBBO = Enforcer(
    "Dubbo",
    {
        "": "name note on until order",
        "match": "caller caller-labels rpc headers",
        "route": "to split otherwise",
        "call": "timeout attempt-timeout",
        "call.retry": "attempts",
        "call.balance": "by near",
        "switch": "auto",
        "lane": "members",
    },
    (
        Gap("fallback", "switch.fallback", "the call raises an exception"),
        Gap("enter", "lane.enter", "only the attachment dubbo.tag puts a call into the lane"),
    ),
    {
        "match.headers": Text("Attachments, from 3.2", "附件，3.2 起"),
        "route.split": Text("From 3.3", "3.3 起"),
        "route.otherwise": Text("The same in all routes", "所有路由须一致"),
        "call.timeout": Text("With `attempts: 1`", "须有 `attempts: 1`"),
        "call.retry.attempts": Text("Only 1", "只能为 1"),
        "call.balance.by": Text("Not `hash`", "不能用 `hash`"),
        "call.balance.near": Text("Must be `none`", "须为 `none`"),
        "lane.members": Text("From 3.2", "3.2 起"),
    },
)
