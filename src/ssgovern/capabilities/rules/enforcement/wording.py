"""Why a process may not enforce a rule, and what to do about it, in English and Chinese."""

from __future__ import annotations

from typing import Literal, NamedTuple

from ssgovern.bilingual import Text
from ssgovern.version import PREVIOUS_RELEASE

Enforcement = Literal["enforced", "partly-enforced", "not-enforced", "overridden", "unknown"]


class ShortfallCause(NamedTuple):
    """A reason and a remedy, which may use `{detail}`."""

    status: Enforcement
    reason: Text
    remedy: Text = Text("", "")
    is_idle: bool = False
    """Whether this only says that no process would have to apply the rule yet."""


def _idle(reason: Text) -> ShortfallCause:
    return ShortfallCause("unknown", reason, is_idle=True)


_USE_SDK = Text(
    "Call through the Python SDK, or write the rule without that feature",
    "请通过 Python SDK 调用，或改写规则以避开该特性",
)
_UPGRADE_STARTER = Text(
    "Upgrade the application's Spring starter",
    "请升级应用的 Spring starter",
)
_LABEL_PROVIDERS = Text(
    "Give each provider its process's labels, such as DUBBO_LABELS=application.version=v1",
    "请给每个提供者加上其进程的标签，例如 DUBBO_LABELS=application.version=v1",
)
_DUBBO_INSTANCES = (
    Text(
        "Dubbo chooses the provider of a call, so the starter cannot eject one",
        "Dubbo 自行选择调用的提供者，因此 starter 无法摘除提供者",
    ),
    Text("Use `level: service` or `level: method`", "请使用 `level: service` 或 `level: method`"),
)
_GUARD_ENTRANCE = Text(
    "Start it with `ss-govern run --proxy --proxy-port PORT`, use the SDK's `govern` or"
    " the Spring starter, or let requests enter the lane at the gateway",
    "请用 `run --proxy --proxy-port PORT` 启动它，或使用 `govern` 或 Spring starter，"
    "或把入口移到网关",
)
_MAP_INTERFACES = Text(
    "If Dubbo keeps its metadata elsewhere, such as in Redis, publish an item for each interface in"
    " this namespace: `echo APPLICATION | ss-govern config publish - --as INTERFACE -g mapping`",
    "如果 Dubbo 把元数据存放在别处（例如 Redis），请在本命名空间中为每个接口发布一个配置项："
    "`echo APPLICATION | ss-govern config publish - --as INTERFACE -g mapping`",
)
_NO_KEY = Text("its code supplies no key {detail}", "它的代码没有提供键 {detail}")
_NO_COLLECTOR = ShortfallCause("not-enforced", Text("{detail}", "没有采集器评估告警（{detail}）"))

OF_OLD_STARTERS = frozenset(
    {"basic-mode", "basic-mode-in-part", "setting-off", "setting-off-in-part", "sentinel-clients"}
)
"""The causes that end with the upgrade of a starter, after which the rule acts."""

CAUSES = {
    "no-instances": _idle(
        Text("the service has no registered instances yet", "该服务还没有注册的实例")
    ),
    "no-callers": _idle(Text("the service has no known callers yet", "还没有调用方订阅该服务")),
    "no-gateway": _idle(Text("no gateway needs the rule yet", "还没有网关用到这条规则")),
    "caller-is-address": ShortfallCause(
        "not-enforced",
        Text(
            "`caller` is compared with a service's name, so {detail} matches no client",
            "`caller` 比较的是服务名，因此 {detail} 不会匹配任何客户端",
        ),
        Text("Match addresses with `ip`", "请用 `ip` 匹配地址"),
    ),
    "no-matching-caller": ShortfallCause(
        "unknown",
        Text(
            "no known caller has a name that fits {detail}, so the rule may match no call",
            "没有已知调用方的名称符合 {detail}，因此这条规则可能不会匹配任何调用",
        ),
        Text(
            "If that is not the name of a service, match by `headers` or `ip`",
            "如果它不是服务名，请改用 `headers` 或 `ip` 匹配",
        ),
    ),
    "unsupported-release": ShortfallCause(
        "not-enforced",
        Text(
            f"its ss-govern is older than {PREVIOUS_RELEASE}, and these nodes do not support it",
            f"它的 ss-govern 早于 {PREVIOUS_RELEASE}，这些节点不支持它",
        ),
        Text("Upgrade its ss-govern", "请升级它的 ss-govern"),
    ),
    "overridden": ShortfallCause(
        "overridden",
        Text(
            "a rollout decides which version gets these calls",
            "这些调用发往哪个版本由灰度发布决定",
        ),
        Text(
            "To steer them yourself after the rollout, change the rule's `to` or `split`",
            "灰度发布结束后，如果要自己决定，请修改这条规则的 `to` 或 `split`",
        ),
    ),
    "absent-from-group": ShortfallCause(
        "unknown",
        Text("the service has no instances in this group", "该服务在这个分组中没有实例"),
        Text(
            "Sentinel gets the rule when the service registers here. If it never registers,"
            " publish it in the group `default`",
            "服务注册到这里后，Sentinel 就会收到规则。如果它从不注册，请发布到 `default` 分组",
        ),
    ),
    "dormant": ShortfallCause(
        "not-enforced",
        Text(
            "the rule was published when Sentinel and Dubbo got only the default group's rules",
            "发布这条规则时，Sentinel 和 Dubbo 只接收默认分组的规则",
        ),
        Text(
            "Check that it is still right, and publish it again", "请确认它仍然正确，然后重新发布"
        ),
    ),
    "several-groups": ShortfallCause(
        "not-enforced",
        Text(
            "Sentinel and Dubbo ask for rules by name, and this name also registers in {detail}",
            "Sentinel 和 Dubbo 按名称获取规则，而这个名称也注册在 {detail} 中",
        ),
        Text(
            "Rename one service, or move it to another namespace",
            "请给其中一个服务改名，或把它移到另一个命名空间",
        ),
    ),
    "unguarded-instance": ShortfallCause(
        "not-enforced",
        Text("nothing in this instance applies limits", "该实例中没有执行限流的组件"),
        Text(
            "Start it with `ss-govern run --proxy --proxy-port PORT`, wrap the"
            " application in the SDK's `govern`, or add `at: caller` to the rule",
            "请用 `run --proxy --proxy-port PORT` 启动它，或使用 `govern`，或写上 `at: caller`",
        ),
    ),
    "unguarded-entrance": ShortfallCause(
        "not-enforced",
        Text(
            "nothing in this instance checks incoming requests for the lane",
            "该实例中没有组件检查收到的请求是否应进入泳道",
        ),
        _GUARD_ENTRANCE,
    ),
    "unknown-entrance": ShortfallCause(
        "unknown",
        Text(
            "no governed client is known to put its calls into the lane",
            "还没有发现把它的调用放入泳道的受治理客户端",
        ),
        _GUARD_ENTRANCE,
    ),
    "ungoverned-caller": ShortfallCause(
        "not-enforced",
        Text("it follows the service, but no rules", "它订阅了该服务，但不读取规则"),
        Text(
            "Call through one of the SDK's HTTP or gRPC clients, `ss-govern run --proxy`"
            " or the Spring starter",
            "请通过 SDK 的受治理客户端、`ss-govern run --proxy` 或 Spring starter 调用",
        ),
    ),
    "anonymous-caller": ShortfallCause(
        "not-enforced",
        Text(
            "its calls carry no name for `caller` to match", "它的调用不带名字，`caller` 无法匹配"
        ),
        Text("Pass `client_name` to `connect`", "请向 `connect` 传入 `client_name`"),
    ),
    "too-old": ShortfallCause(
        "not-enforced",
        Text("its version does not support {detail}", "它不认识 {detail}"),
        Text("Upgrade it", "请升级它"),
    ),
    "unsupported": ShortfallCause(
        "not-enforced", Text("it cannot obey {detail}", "它无法执行 {detail}"), _USE_SDK
    ),
    "partly-supported": ShortfallCause(
        "partly-enforced", Text("it cannot obey {detail}", "它无法执行 {detail}"), _USE_SDK
    ),
    "request-factory": ShortfallCause(
        "partly-enforced",
        Text("it cannot obey {detail}", "它无法执行 {detail}"),
        Text(
            "Set the time-outs on the request factory. The current starter sets them, but only"
            " for Spring's own factories",
            "请在 request factory 上设置超时。当前版本的 starter 会设置超时，但仅限 Spring "
            "自带的 factory",
        ),
    ),
    "setting-off": ShortfallCause(
        "not-enforced",
        Text("it ignores time-outs and retries", "它忽略超时和重试"),
        _UPGRADE_STARTER,
    ),
    "setting-off-in-part": ShortfallCause(
        "partly-enforced",
        Text("it ignores the rule's time-outs and retries", "它忽略这条规则中的超时和重试"),
        _UPGRADE_STARTER,
    ),
    "basic-mode": ShortfallCause(
        "not-enforced", Text("it cannot obey {detail}", "它无法执行 {detail}"), _UPGRADE_STARTER
    ),
    "basic-mode-in-part": ShortfallCause(
        "partly-enforced", Text("it cannot obey {detail}", "它无法执行 {detail}"), _UPGRADE_STARTER
    ),
    "sentinel-clients": ShortfallCause(
        "partly-enforced",
        Text(
            "it calls the service through {detail}, and Sentinel may guard only one of them",
            "它通过 {detail} 调用该服务，而 Sentinel 可能只保护其中之一",
        ),
        _UPGRADE_STARTER,
    ),
    "unguarded-client": ShortfallCause(
        "partly-enforced",
        Text(
            "the rule does not apply to the calls that it makes with {detail}",
            "这条规则不作用于它借助 {detail} 发出的调用",
        ),
        Text(
            "Call through Feign, or a `@LoadBalanced` client",
            "请通过 Feign 或带 `@LoadBalanced` 的客户端调用",
        ),
    ),
    "dubbo-instances": ShortfallCause("not-enforced", *_DUBBO_INSTANCES),
    "dubbo-instances-in-part": ShortfallCause("partly-enforced", *_DUBBO_INSTANCES),
    "dubbo-answer": ShortfallCause(
        "partly-enforced",
        Text(
            "a refused Dubbo call raises an exception, and gets no answer or fallback",
            "被拒绝的 Dubbo 调用会抛出异常，不会得到应答或降级结果",
        ),
        Text("Use Dubbo's `mock`, or catch the exception", "请使用 Dubbo 的 `mock`，或捕获该异常"),
    ),
    "ignores-marks": ShortfallCause(
        "partly-enforced",
        Text(
            "{detail} has marked failures, such as exceptions answered with status 200, and this"
            " breaker ignores them",
            "{detail} 有被标记的失败（例如以状态码 200 应答的异常），而此熔断器不计入它们",
        ),
        Text(
            "Run the current starter or SDK in the service and its callers. Until then, set"
            " `failure: {{marked: true}}` to count them, or `false` to keep ignoring them",
            "请让该服务及其调用方使用当前版本的 starter 或 SDK。在此之前，可设置"
            " `failure: {{marked: true}}` 以计入它们，或设为 `false` 以继续忽略",
        ),
    ),
    "blind-to-marks": ShortfallCause(
        "partly-enforced",
        Text(
            "its starter is too old to see marked failures", "它的 starter 太旧，看不到被标记的失败"
        ),
        Text("Upgrade the starter", "请升级 starter"),
    ),
    "no-fallback-bean": ShortfallCause(
        "partly-enforced",
        Text("it lacks the fallback {detail}", "它没有降级函数 {detail}"),
        Text("Add a `CallFallback` bean of that name", "请添加同名的 `CallFallback` bean"),
    ),
    "no-key": ShortfallCause(
        "not-enforced",
        _NO_KEY,
        Text(
            "Register it with `@ssgovern.limit_key`, or name an argument of the guarded function",
            "请用 `@ssgovern.limit_key` 注册它，或改用受保护函数的参数名",
        ),
    ),
    "no-key-bean": ShortfallCause(
        "not-enforced",
        _NO_KEY,
        Text(
            "Add a `LimitKey` bean of that name, or name an argument of the guarded method",
            "请添加同名的 `LimitKey` bean，或改用受保护方法的参数名",
        ),
    ),
    "late-timeout": ShortfallCause(
        "partly-enforced",
        Text(
            "its gRPC library ends a call up to 1 s after the time-out",
            "它的 gRPC 库最多会在超时之后 1 秒才结束调用",
        ),
        Text(
            "For an exact time-out, set a deadline in the program, or use the SDK's channel",
            "如需精确的超时，请在程序中设置 deadline，或使用 SDK 的 channel",
        ),
    ),
    "grpc-lane": ShortfallCause(
        "unknown",
        Text(
            "a gRPC call stays in its lane only if the program puts `baggage` into the call's"
            " metadata, which ss-govern cannot see",
            "只有程序把 `baggage` 放入调用的元数据，gRPC 调用才会留在泳道中，"
            "而 ss-govern 看不到这一点",
        ),
        Text(
            "In Go, OpenTelemetry adds it too late, so use the interceptors from the guide to gRPC",
            "在 Go 中，OpenTelemetry 添加得太晚，因此请使用 gRPC 指南中的拦截器",
        ),
    ),
    "proxy-lane": ShortfallCause(
        "unknown",
        Text(
            "a call through the proxy stays in its lane only if the program copies `baggage` from"
            " its request, which ss-govern cannot see",
            "只有程序把请求中的 `baggage` 复制到调用里，经代理的调用才会留在泳道中，"
            "而 ss-govern 看不到这一点",
        ),
        Text(
            "Send a request in the lane to check it. OpenTelemetry's instrumentation copies the"
            " header",
            "请发送一个泳道内的请求来验证。OpenTelemetry 的插桩会复制该请求头",
        ),
    ),
    "too-few-instances": ShortfallCause(
        "partly-enforced",
        Text(
            "it keeps calling a failing instance of {detail}, because a proxy ejects an"
            " instance only if enough others serve the same destination",
            "它会继续调用 {detail} 中出故障的实例，因为同一目标还有足够的其他实例时，代理才会摘除",
        ),
        Text(
            "Run more instances there: at least two, or more if `never-more-than` is below 50%",
            "请在该目标运行更多实例：至少两个；`never-more-than` 低于 50% 时需要更多",
        ),
    ),
    "no-fallback": ShortfallCause(
        "partly-enforced",
        Text("it lacks the fallback {detail}", "它没有降级函数 {detail}"),
        Text("Register it with `@ssgovern.fallback`", "请用 `@ssgovern.fallback` 注册它"),
    ),
    "rejected": ShortfallCause(
        "not-enforced",
        Text("it rejects the rule: {detail}", "它拒绝了这条规则：{detail}"),
        Text("Correct the rule", "请修正规则"),
    ),
    "document-rejected": ShortfallCause(
        "unknown",
        Text(
            "it rejects all or part of the document: {detail}",
            "它拒绝了整个文档或其中一部分：{detail}",
        ),
        Text("Correct the document", "请修正文档"),
    ),
    "behind": ShortfallCause(
        "unknown",
        Text("it has not confirmed the current version of the rule yet", "它尚未确认当前版本"),
    ),
    "unstated": ShortfallCause(
        "unknown",
        Text(
            "a client has loaded the rules, but is too old to report whether it belongs"
            " to this instance",
            "有客户端读取规则，但没有说明它是否就是该实例",
        ),
        Text("Upgrade the SDK and the nodes", "请升级 SDK 和节点"),
    ),
    "no-data-source": ShortfallCause(
        "not-enforced",
        Text(
            "no data source of Sentinel reads the item {detail}",
            "没有 Sentinel 数据源读取配置项 {detail}",
        ),
        Text(
            "Add one with the group SENTINEL_GROUP to the application",
            "请给应用添加一个分组为 SENTINEL_GROUP 的数据源",
        ),
    ),
    "reader-refused": ShortfallCause(
        "not-enforced",
        Text("Sentinel's data source for {detail}", "Sentinel 数据源被拒绝：{detail}"),
        Text(
            "Give the data source its own `username` and `password`, with the right config-read",
            "请给该数据源单独配置 `username` 和 `password`，并授予 config-read 权限",
        ),
    ),
    "item-replaced": ShortfallCause(
        "not-enforced",
        Text(
            "Sentinel reads a published item {detail} instead of the rules",
            "Sentinel 读取的是手工发布的配置项 {detail}，而不是规则",
        ),
        Text("Delete that item", "请删除该配置项"),
    ),
    "not-for-sentinel": ShortfallCause(
        "not-enforced",
        Text(
            "it leaves the rule to Sentinel, which cannot express it: {detail}",
            "它把这条规则交给 Sentinel，但 Sentinel 无法表达：{detail}",
        ),
        Text(
            "Use the current Spring starter, or rewrite the rule and check it with"
            " `ss-govern rules check --java`",
            "请使用当前版本的 Spring starter，或改写规则并用 `ss-govern rules check --java` 检查",
        ),
    ),
    "sentinel-resource": ShortfallCause(
        "unknown",
        Text(
            "Sentinel has the rule, but applies it only if the application guards {detail}",
            "Sentinel 已有这条规则，但只有应用保护了 {detail} 才会执行",
        ),
        Text(
            "`ss-govern rules check --java` shows what the application needs",
            "`ss-govern rules check --java` 会说明应用需要什么",
        ),
    ),
    "sentinel-path": ShortfallCause(
        "unknown",
        Text(
            "Sentinel has the rule, but has reported no call to {detail} in the last day",
            "Sentinel 已有这条规则，但最近一天没有上报对 {detail} 的调用",
        ),
        Text(
            "Check that the controller's mapping is spelled exactly so. Sentinel reports its"
            " calls only if its dashboard setting points at ss-govern",
            "请核对控制器映射的写法。dashboard 设置指向 ss-govern 时，Sentinel 才会上报",
        ),
    ),
    "dubbo": ShortfallCause(
        "unknown",
        Text(
            "Dubbo can read the rule, but does not report whether it applies it",
            "规则已提供给 Dubbo，但 Dubbo 不会确认",
        ),
    ),
    "dubbo-release": ShortfallCause(
        "unknown",
        Text(
            "Dubbo {detail} or later can read the rule, but does not report whether it applies it",
            "Dubbo {detail} 及更高版本可以读取这条规则，但不会确认",
        ),
        Text(
            "Older consumers ignore the rule, so check their versions",
            "更早的消费者会忽略这条规则，请检查它们的版本",
        ),
    ),
    "dubbo-tag": ShortfallCause(
        "unknown",
        Text(
            "the lane ends at a Dubbo call, unless the caller sets the attachment dubbo.tag",
            "除非调用方设置了附件 dubbo.tag，否则泳道会在 Dubbo 调用处中断",
        ),
        Text(
            "Add the Spring starter to the caller, which sets it. Dubbo must be 3.2 or later",
            "请给调用方加上 Spring starter，它会设置这个附件。Dubbo 须为 3.2 或更高版本",
        ),
    ),
    "dubbo-doubtful": ShortfallCause(
        "partly-enforced",
        Text(
            "this Dubbo provider may belong to several processes, of which only some have "
            "{detail}, so the rule cannot tell whether to select it",
            "该 Dubbo 提供者可能属于多个进程，其中只有一部分带有 {detail}，"
            "因此规则无法判断是否应当选中它",
        ),
        _LABEL_PROVIDERS,
    ),
    "dubbo-unlabelled": ShortfallCause(
        "unknown",
        Text(
            "this Dubbo provider has registered no version, so the rule may never select it",
            "该 Dubbo 提供者注册时没有版本，因此规则可能永远选不中它",
        ),
        _LABEL_PROVIDERS,
    ),
    "dubbo-unselected": ShortfallCause(
        "unknown",
        Text(
            "{detail} selects HTTP ports but no Dubbo provider, so Dubbo's calls cannot follow",
            "{detail} 选中了 HTTP 端口，却没有选中 Dubbo 提供者，因此 Dubbo 调用无法遵守",
        ),
        _LABEL_PROVIDERS,
    ),
    "dubbo-replaced": ShortfallCause(
        "not-enforced",
        Text(
            "Dubbo reads the published item {detail} instead of this rule",
            "Dubbo 读取的是已发布的配置项 {detail}，而不是这条规则",
        ),
        Text(
            "Rewrite that item as rules, and delete it with `ss-govern config delete -g dubbo`",
            "请把该配置项改写为规则，再用 `ss-govern config delete -g dubbo` 删除它",
        ),
    ),
    "dubbo-unmapped": ShortfallCause(
        "not-enforced",
        Text(
            "Dubbo gets no rules for {detail}, because no application is known to provide it",
            "没有已知的应用提供 {detail}，因此 Dubbo 收不到它的规则",
        ),
        _MAP_INTERFACES,
    ),
    "dubbo-no-interfaces": ShortfallCause(
        "unknown",
        Text(
            "Dubbo gets the rule only for the known interfaces of {detail}, and none was found",
            "Dubbo 只会收到 {detail} 已知接口的规则，但没有找到这样的接口",
        ),
        _MAP_INTERFACES,
    ),
    "dubbo-split": ShortfallCause(
        "not-enforced",
        Text(
            "Dubbo before 3.3 cannot read a split, and then obeys none of the routes and switches",
            "3.3 之前的 Dubbo 无法读取 split，因而不遵守任何路由和开关",
        ),
        Text(
            "Upgrade these consumers, or replace the split by weights on the instances",
            "请升级这些消费者，或者用实例的权重代替 split",
        ),
    ),
    "dubbo-headers": ShortfallCause(
        "not-enforced",
        Text(
            "Dubbo before 3.2 cannot match `headers`, so this rule matches none of its calls",
            "3.2 之前的 Dubbo 无法匹配 `headers`，因此这条规则不会匹配它的任何调用",
        ),
        Text(
            "Upgrade these consumers, or match by `caller` or `rpc`",
            "请升级这些消费者，或者改用 `caller` 或 `rpc` 匹配",
        ),
    ),
    "dubbo-lane": ShortfallCause(
        "not-enforced",
        Text(
            "Dubbo before 3.2 ignores lanes, and sends ordinary calls to a lane's instances too",
            "3.2 之前的 Dubbo 会忽略泳道，普通调用也会发往泳道中的实例",
        ),
        Text(
            "Upgrade these consumers, or keep them off those instances with a route for `caller`",
            "请升级这些消费者，或者用按 `caller` 匹配的路由让它们避开这些实例",
        ),
    ),
    "other-port": ShortfallCause(
        "unknown",
        Text(
            "clients of the {detail} port read the service, and may call it without rules",
            "{detail} 端口的客户端查询过该服务，它们的调用可能不受规则约束",
        ),
        Text(
            "Call through `ss-govern run --proxy` or the Spring starter",
            "请通过 `ss-govern run --proxy` 或 Spring starter 调用",
        ),
    ),
    "no-collector": _NO_COLLECTOR,
    "collector-down": _NO_COLLECTOR,
    "not-checked": ShortfallCause(
        "unknown", Text("not all processes were checked: {detail}", "未能检查所有进程：{detail}")
    ),
}


OTHER_NAMES = Text(
    "Sentinel has reported calls to {names}. If you mean one of them, use it as the rule's `path`,"
    " or as its `name` for a Dubbo method or a Feign call",
    "Sentinel 上报过对 {names} 的调用。如果指的是其中之一，请把它写作规则的 `path`；"
    "对于 Dubbo 方法或 Feign 调用，请写作规则的 `name`",
)
"""The remedy for a rule whose resource is not among those that Sentinel has reported."""
