"""Sentences about a rollout, for the command, the console and messages. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import assert_never
from urllib.parse import quote

from ssgovern.bilingual import COLON, COMMA, SEMICOLON, Language, Text
from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.judging.resources import RESOURCE_SIGNALS
from ssgovern.capabilities.rollouts.judging.signals import COUNTED, FINDINGS
from ssgovern.capabilities.rollouts.judging.tally import CallSummary
from ssgovern.capabilities.rollouts.model import (
    DOUBTFUL_PORTS,
    PROMOTED,
    Cause,
    CriticalAlarm,
    Decided,
    Rollout,
    RolloutEvent,
)
from ssgovern.capabilities.rollouts.steps import ALL, Confirmation, Share, Step, percentages
from ssgovern.capabilities.rollouts.waits import WaitKind
from ssgovern.capabilities.telemetry.changes.bodies import command_line
from ssgovern.model import ServiceKey

_STATES = {
    "proposed": Text("awaiting approval", "等待审批"),
    "starting": Text("starting", "正在启动"),
    "preparing": Text("preparing", "准备中"),
    "shifting": Text("shifting traffic", "正在切流"),
    "judging": Text("judging", "评判中"),
    "held": Text("awaiting confirmation", "等待确认"),
    "withdrawn": Text("withdrawn", "已撤回"),
    "watching": Text("watching", "观察中"),
    "retiring": Text("promoted, draining", "已全量，正在摘流"),
    "reverting": Text("rolled back, draining", "已回滚，正在摘流"),
    "done": Text("done", "已完成"),
    "rolled-back": Text("rolled back", "已回滚"),
}
_EVENTS = {
    "preparing": Text("preparing the next step", "正在准备下一步"),
    "shifting": Text("shifting traffic to {new}", "正在把流量切到 {new}"),
    "judging": Text("comparing {new} with {old}", "正在比较 {new} 与 {old}"),
    "withdrawn": Text("traffic withdrawn from {new}", "已撤回 {new} 的流量"),
    "watching": Text("watching {new} with all traffic", "正在观察承接全部流量的 {new}"),
    "retiring": Text("promoted, draining {old}", "已全量，正在为 {old} 摘流"),
    "reverting": Text("rolled back, draining {new}", "已回滚，正在为 {new} 摘流"),
}
"""How the list of events announces a state, where its name alone would say too little."""
_OUTCOMES = {"retiring": Text("promoted", "已全量发布"), "reverting": Text("rolled back", "已回滚")}
_STILL_SERVES = Text("not rolled back, still serving", "未能回滚，仍在服务")
_BAD_AND_SERVES = Text("{new} is bad and still serves", "{new} 有问题，且仍在服务")
_EVENTS_ALONE = {
    "preparing": Text("{new} has all calls", "{new} 承接了全部调用"),
    "watching": Text("comparing {new} with the time before it", "正在比较 {new} 与它上线之前"),
    "withdrawn": Text("{new} cannot be withdrawn", "无法撤回 {new} 的流量"),
}
"""How the list of events announces a state while no old instance is healthy."""
_SHARED = {
    "withdrawn": Text(
        "the whole service is worse than before {new}", "整个服务比 {new} 上线前更差"
    ),
    "reverting": Text(
        "the whole service recovered without {new}, and got worse again with it",
        "撤回 {new} 后整个服务恢复了，重试时又再次变差",
    ),
}
_CALLER_HARMED = {
    "withdrawn": Text(
        "{detail} fails more calls than before {new}", "{detail} 的失败调用比 {new} 上线前更多"
    ),
    "reverting": Text(
        "{detail} repeatedly got worse with {new}, and recovered without it",
        "{detail} 多次随 {new} 上线而变差，又随其撤回而恢复",
    ),
}
_CALLER_FIGURES = Text(
    "{0.service}: {0.failed} of {0.calls} calls failed, against {0.usual:.1%} before",
    "{0.service}：{0.calls} 次调用中 {0.failed} 次失败，此前为 {0.usual:.1%}",
)
_CALLER_ROUTE = Text(", chiefly on the route {}", "，主要在路由 {} 上")
_UNJUDGED = {
    "no-baseline": Text(
        "there was nothing to compare with, so {new} was not judged",
        "没有可比较的数据，因此 {new} 未经评判",
    ),
    "few-calls": Text(
        "too few calls came for a decision, so {new} was not judged",
        "调用太少，不足以判定，因此 {new} 未经评判",
    ),
    "no-counts": Text(
        "call counts were unavailable, so {new} was not judged",
        "读不到调用统计，因此 {new} 未经评判",
    ),
    "forced": Text(
        "a person advanced it, so {new} was not judged", "已手动推进，因此 {new} 未经评判"
    ),
}
_CAUSES: dict[Cause, Text] = {
    "": Text("", ""),
    "failing": FINDINGS["failing"],
    "slow": FINDINGS["slow"],
    "instances-lost": Text(
        "instances of {new} have stopped or become unhealthy", "{new} 的实例已停止或变得不健康"
    ),
    "not-ready": Text(
        "too few instances of {new} became healthy in time", "{new} 未能按时提供足够的健康实例"
    ),
    "unjudged": Text("call counts were unavailable for 5 minutes", "已有 5 分钟读不到调用统计"),
    "alarm": Text("the alarm {detail} fired", "告警 {detail} 已触发"),
    "rejected": Text("{detail} rejected {new}", "{detail} 拒绝了 {new}"),
    "item-changed": Text("somebody else changed the configuration item", "配置项已被他人修改"),
    "aborted": Text("aborted", "已中止"),
    "approved": Text("approved", "已批准"),
    "promoted": Text("advanced manually", "已手动推进"),
    "hold": Text("put on hold", "已暂停"),
    "resumed": Text("resumed", "已继续"),
}
_FINDINGS = FINDINGS | {signal.name: signal.finding for signal in RESOURCE_SIGNALS}
_ON_ROUTE = Text(" on the route {}", "，路由是 {}")
_LOST_ROUTE = Text(
    "{new} no longer serves the route {detail}, and answers more unknown paths with 4xx than {old}",
    "{new} 不再提供路由 {detail}，对未知路径返回的 4xx 也多于 {old}",
)
_STOP_THEM = Text(
    "stop the instances of {new} now, because they keep processing jobs while they run",
    "请立即停止 {new} 的实例，因为它们只要还在运行就会继续处理任务",
)
_ALONE = Text(
    "{old} has no healthy instance, so {new} gets all calls",
    "{old} 没有健康实例，全部调用都到了 {new}",
)
_KEPT_OUT = Text(
    "{names} will get no calls while another version is healthy, even after a restart. "
    "To allow calls again, start a new rollout or run: {command}",
    "{names} 在有其他健康版本时不会收到调用，重启后也是如此。"
    "要放行，请重新发布该版本，或执行：{command}",
)
_TAKEOVER = {
    "steers": Text("the rollout takes over from {rule}", "本次发布接管了 {rule}"),
    "holds": Text(
        "in place of {rule}, only {held} gets calls until a rollout or a change of that rule",
        "在下一次发布或 {rule} 被修改之前，该规则的调用只发往 {held}",
    ),
    "yields": Text(
        "the instances of {held} are being replaced, so new versions get calls without a rollout",
        "{held} 的实例正在被替换，因此新版本未经灰度发布就会收到调用",
    ),
}
_READERS = (
    Text(
        "other readers that are watched in the last step: {}", "在最后一步受到观察的其他读取方：{}"
    ),
    Text(
        "other readers that are not judged, for lack of calls or of a right to them: {}",
        "因没有调用或无权查看而未经评判的其他读取方：{}",
    ),
)
_READER_HARMED = Text(
    "{detail} also reads the item, and is worse with {new} than before",
    "{detail} 也读取该配置项，使用 {new} 后比之前更差",
)
_ON_HOLD = Text(
    "on hold: resume the rollout to continue. It is still rolled back if {new} is worse",
    "已暂停：继续发布后才会进入下一步。如果 {new} 更差，仍会回滚",
)
_WITHDRAWN_ON_HOLD = Text(
    "on hold, and {new} gets no traffic: abort the rollout, or resume it to try {new} again",
    "已暂停，{new} 没有流量：请中止发布，或继续发布以重试 {new}",
)
_PASSED = Text("step passed", "本步已通过")
_TIMES = {
    "withdrawn": Text("the step will be tried again after a pause", "暂停一段时间后会重试这一步"),
    "judging": Text("this step lasts at least {step} s", "这一步至少持续 {step} 秒"),
    "watching": Text(
        "keep {old} running in case of a rollback: this step lasts at least {watch} s",
        "请让 {old} 保持运行以备回滚：这一步至少持续 {watch} 秒",
    ),
}
_ENDS = {
    "held": Text("promote the rollout to continue, or abort it", "请推进发布以继续，或中止发布"),
    "done": Text("the instances of {old} can be stopped", "可以停止 {old} 的实例了"),
    "rolled-back": Text("the instances of {new} can be stopped", "可以停止 {new} 的实例了"),
}
_MIXED_PAGE = Text(
    "If so, a page can get the other version's scripts: use `--sticky`, as"
    " docs/en/guides/gateway/web-sites.md explains. For an API, `--no-cookie` ends this warning",
    "如果是这样，页面可能取到另一个版本的脚本：请使用 `--sticky`，"
    "参见 docs/zh/guides/gateway/web-sites.md。如果它只是 API，可用 `--no-cookie` 消除此警告",
)
_DOUBTFUL_PORTS = Text(
    "these Dubbo ports have no version, and may belong to several, so they can be neither steered "
    "nor kept out: {detail}. Start their processes with DUBBO_LABELS=application.version=VERSION",
    "这些 Dubbo 端口没有版本，且可能属于多个版本，因此既无法为其分流，也无法将其拦下：{detail}。"
    "请用 DUBBO_LABELS=application.version=VERSION 启动它们的进程",
)
_WARNINGS = {
    "callers": Text(
        "these callers ignore the steps' percentages, and call a new instance as soon as it is "
        "healthy: {detail}. If they balance by weight, as Dubbo does, use --by weights",
        "这些调用方不遵守各步骤的比例，新实例一旦健康就会被它们调用：{detail}。"
        "对于遵守权重的调用方（如 Dubbo），请使用 --by weights",
    ),
    "dubbo": Text(
        "Dubbo consumers ({detail}) follow the steps if they run Dubbo 3.3 or later. "
        "Older consumers ignore them, and so does Feign with Nacos's client. "
        "For older consumers, use --by weights",
        "Dubbo 消费者（{detail}）只有在使用 Dubbo 3.3 或更高版本时才遵守各步骤。"
        "更早的消费者以及使用 Nacos 客户端的 Feign 不遵守。对于更早的消费者，请使用 --by weights",
    ),
    DOUBTFUL_PORTS: _DOUBTFUL_PORTS,
    "no-provider": Text(
        "no Dubbo provider has the version {new}, so Dubbo's calls do not follow the steps. "
        "If {new} serves Dubbo, start it with DUBBO_LABELS=application.version={new}",
        "没有版本为 {new} 的 Dubbo 提供者，因此 Dubbo 调用不会跟随各步骤。"
        "如果 {new} 提供 Dubbo 服务，请用 DUBBO_LABELS=application.version={new} 启动它",
    ),
    "weights": Text(
        "these callers follow the steps only if they balance by weight: {detail}",
        "这些调用方只有按权重均衡时才会跟随步骤：{detail}",
    ),
    "unconfirmed": Text(
        "only {detail} programs report which version of the item they use. The rollout assumes "
        "that the other instances use a version as soon as they receive it",
        "只有 {detail} 个程序报告该配置项的版本：评判假定其他实例收到版本后即会采用",
    ),
    "alone": Text(
        "no old instance is healthy, so {new} is judged by the time before, with no way back",
        "没有健康的旧实例，因此 {new} 无法回滚，只能与此前的调用比较",
    ),
    "rejected": Text(
        "{new} is compared with {old}, which an earlier rollout rolled back or replaced. "
        "To skip the comparison, run `ss-govern rollout promote --all`",
        "{new} 的比较对象是 {old}，而它已在之前的发布中被回滚或取代。"
        "要跳过比较，请执行 `ss-govern rollout promote --all`",
    ),
    "lanes": Text(
        "instances in a lane ({detail}) are not part of the rollout. If they use "
        "OpenTelemetry, set the resource attribute ssg.lane, or their calls are counted too",
        "泳道（{detail}）中的实例不参与评判。若它们使用 OpenTelemetry，"
        "需要设置资源属性 ssg.lane，否则会被计入其版本",
    ),
    # Only stored rollouts have these two.
    "collector": Text(
        "a collector counted only failed, slow and unanswered calls, so no others were judged",
        "有采集器只统计了失败、过慢和没有应答的调用，因此没有评判其他调用",
    ),
    "no-callers": Text(
        "a collector did not count the callers' own calls, so the effects on them were not judged",
        "有采集器没有统计调用方自身的调用，因此没有评判对它们的影响",
    ),
    "many-callers": Text(
        "the service has too many callers, so only the busiest are judged",
        "该服务的调用方太多，只评判调用最多的那些",
    ),
    "apportioned": Text(
        "a proxy counts statuses and durations for both versions together, so 4xx, redirects "
        "and slow calls are judged only if the instances report their own calls",
        "代理把两个版本的状态码和耗时合在一起统计，"
        "因此只有实例自己上报调用时才评判 4xx、重定向和慢调用",
    ),
    "worker": Text(
        "no calls to either version were counted, so the service is treated as a queue "
        "consumer. The steps' percentages do not apply, because a new consumer processes jobs "
        "as soon as it starts. Until a call is counted, the instances are compared by their "
        "consumer spans and their error logs",
        "两个版本都没有统计到调用，因此该服务被视为队列消费者。"
        "各步骤的比例不起作用，因为新的消费者一启动就会处理任务。"
        "在统计到调用之前，评判按消费者 span 和错误日志比较各实例",
    ),
    "hosts": Text(
        "the gateway serves this service at several hosts, and its cookie holds for only one. "
        f"Does a page load scripts from another of them? {_MIXED_PAGE.en}",
        "网关在多个主机名下提供该服务，而网关的 Cookie 只对一个主机名有效。"
        f"页面是否从其中另一个主机名加载脚本？{_MIXED_PAGE.zh}",
    ),
    "fetched": Text(
        "the gateway lets other sites fetch from this service (`cors`), and `fetch` gets no "
        f"cookie. Does a micro-frontend's shell fetch its pages? {_MIXED_PAGE.en}",
        "网关允许其他站点请求该服务（`cors`），而 `fetch` 得不到网关的 Cookie。"
        f"是否有微前端的主应用用它获取页面？{_MIXED_PAGE.zh}",
    ),
    "key-edited": Text(
        "an entry of the gateway removes or replaces the header that `--sticky` reads, so its "
        "requests are not split by user. Choose another key",
        "一条网关路由删除或替换了 `--sticky` 读取的请求头，因此其请求不会按用户分流。请换一个键",
    ),
    "nameless": Text(
        "these callers have no name, so their SDK does not report their calls: {detail}. "
        "Give each a name with `ssgovern.connect(client_name=...)`",
        "这些调用方没有名字，因此其 SDK 不会上报调用：{detail}。"
        "请用 `ssgovern.connect(client_name=...)` 为它们命名",
    ),
    "no-calls": Text(
        "no recent calls to this service were counted, and a step cannot pass without calls "
        "unless you promote it. If the service does receive calls and uses OpenTelemetry, "
        "check that it sets the resource attribute ssg.namespace={namespace}",
        "最近没有统计到对该服务的调用；没有调用时，除非手动推进，否则步骤不会通过。"
        "如果该服务确实有调用并且使用 OpenTelemetry，"
        "请检查它是否设置了资源属性 ssg.namespace={namespace}",
    ),
}


def page_of(key: ServiceKey) -> str:
    """Return the console's page of a service's rollouts."""
    return "/rollouts/" + "/".join(quote(part, safe="") for part in key)


def state(rollout: Rollout | RolloutEvent, language: Language = "en") -> str:
    """Name a state."""
    if isinstance(rollout, Rollout) and rollout.is_on_hold and rollout.state != "withdrawn":
        return Text("on hold", "已暂停").of(language)
    is_serving = isinstance(rollout, Rollout) and rollout.still_serves
    return (_STILL_SERVES if is_serving else _STATES[rollout.state]).of(language)


def new_name(rollout: Rollout, language: Language = "en") -> str:
    """Name the new version."""
    return rollout.plan.to or _item_version(rollout.setup.new_config, language)


def old_name(rollout: Rollout, language: Language = "en") -> str:
    """Name the old version."""
    if rollout.plan.config:
        return _item_version(rollout.setup.old_config, language)
    unnamed = Text("the old version", "旧版本").of(language)
    return ", ".join(version or unnamed for version in rollout.fleet.old_versions) or unnamed


def _item_version(number: int, language: Language) -> str:
    return f"{Text('version', '版本').of(language)} {number}"


def title(rollout: Rollout, language: Language = "en") -> str:
    """Say what is rolled out."""
    new = f"{rollout.plan.config} {new_name(rollout, language)}".lstrip()
    text = Text(f"rollout {rollout.number} to {new}", f"第 {rollout.number} 次发布：{new}")
    return text.of(language)


def steps(rollout: Rollout, language: Language = "en") -> list[str]:
    """Name each step."""
    return [_step_name(step, language) for step in rollout.plan.steps]


def _step_name(step: Step, language: Language) -> str:
    match step:
        case Share(percent):
            return Text("all", "全量").of(language) if percent == ALL else f"{percent:g}%"
        case Confirmation():
            return Text("confirm", "确认").of(language)
        case _:
            assert_never(step)


def _cause(rollout: Rollout, event: RolloutEvent, language: Language) -> str:
    """Say why an event happened; empty if it followed the plan."""
    text = _filled(_FINDINGS.get(event.sign, _CAUSES[event.cause]), rollout, language, event.detail)
    if event.is_shared:
        text = _filled(_SHARED[event.state], rollout, language, "")
    elif event.caller:
        name = caller_name(event.caller.service, language)
        text = _filled(_CALLER_HARMED[event.state], rollout, language, name)
    elif event.reader:
        text = _filled(_READER_HARMED, rollout, language, event.reader)
    elif event.new_on_route is not None and not event.new_on_route.signs and event.sign == "4xx":
        text = _filled(_LOST_ROUTE, rollout, language, event.route)
    elif event.route:
        text += _ON_ROUTE.of(language).format(event.route)
    if event.sign:
        text += Text(f" (signal: {event.sign})", f"（信号：{event.sign}）").of(language)
    elif event.state == "retiring" and not text and (why := why_unjudged(rollout)):
        text = _filled(_UNJUDGED[why], rollout, language, "")
    by = event.by
    signed = Text(f"{text} by {by}".lstrip(), f"{text}（{by}）" if text else by)
    return signed.of(language) if by else text


def caller_name(service: str, language: Language) -> str:
    """Name a caller. `service` is empty if the reader may not see it."""
    named = Text(f"the caller {service}", f"调用方 {service}")
    return (named if service else Text("a caller", "某个调用方")).of(language)


def alarm_names(alarms: Sequence[CriticalAlarm], language: Language) -> str:
    """List alarms as SERVICE/ALARM."""
    hidden = Text("an alarm of a caller that you may not read", "你无权查看的调用方的告警")
    names = (
        f"{alarm.service}/{alarm.name}" if alarm.service else hidden.of(language)
        for alarm in alarms
    )
    return ", ".join(dict.fromkeys(names))


def time_left(rollout: Rollout, now_ms: int) -> str:
    """Say how long the present step and the whole rollout take at least; empty if unknown."""
    plan, phase = rollout.plan, rollout.phase
    if isinstance(phase, Decided) and rollout.wait.kind is WaitKind.TIME:
        return f"{_span(phase.acknowledged_ms + 1000 * plan.grace_s - now_ms)} left"
    if rollout.state not in ("judging", "watching") or rollout.is_on_hold or rollout.awaits_alarm:
        return ""
    end_ms = rollout.shifted_ms + 1000 * rollout.shortest_s + limits.ROLLOUT_LAG_MS
    step_ms = max(0, end_ms - now_ms)
    later = percentages(plan.steps[rollout.step + 1 :])
    later_s = sum(plan.watch_s if share == ALL else plan.step_s for share in later)
    later_s += 0 if rollout.is_alone or plan.config else plan.grace_s
    whole = f"at least {_span(step_ms + 1000 * later_s)} until the end"
    return f"{_span(step_ms)} left in this step, {whole}" if step_ms else whole


def _span(time_ms: int) -> str:
    minutes, seconds = divmod(max(0, time_ms) // 1000, 60)
    return f"{minutes} min {seconds} s" if minutes else f"{seconds} s"


def why_unjudged(rollout: Rollout) -> str:
    """Return why a promoted version was not judged. A record of an early format has no reason."""
    is_unjudged = rollout.is_alone and rollout.baseline is None
    stored = rollout.phase.unjudged if isinstance(rollout.phase, Decided) else ""
    return stored or ("no-baseline" if is_unjudged else "")


def _serving(happened: RolloutEvent) -> Text:
    """Name the outcome of a rollback that has no old instance to go to."""
    return _BAD_AND_SERVES if happened.cause in ("failing", "slow", "alarm") else _STILL_SERVES


def _maybe_alone(happened: RolloutEvent) -> Text | None:
    if not happened.is_alone:
        return None
    is_verdict = happened.state == "reverting"
    return _serving(happened) if is_verdict else _EVENTS_ALONE.get(happened.state)


def event(rollout: Rollout, happened: RolloutEvent, language: Language = "en") -> str:
    """Say what happened, why, and on what counts."""
    has_passed = happened.state == "preparing" and happened.new is not None and not happened.cause
    texts = _PASSED if has_passed else _EVENTS.get(happened.state, _STATES[happened.state])
    texts = _maybe_alone(happened) or texts
    return _explained(_filled(texts, rollout, language, ""), rollout, happened, language)


def change(rollout: Rollout, happened: RolloutEvent, language: Language = "en") -> str:
    """Describe a move of the traffic for the list of changes."""
    what = Text("{:g}% of the traffic", "{:g}% 的流量").of(language).format(happened.percent)
    if happened.state != "shifting":
        texts = _maybe_alone(happened) or _OUTCOMES.get(happened.state, _STATES[happened.state])
        what = _filled(texts, rollout, language, "")
    reason = _cause(rollout, happened.model_copy(update={"by": ""}), language)
    return COMMA.of(language).join(filter(None, (title(rollout, language), what, reason)))


def warnings(rollout: Rollout, language: Language = "en") -> list[str]:
    """Word what limits a rollout, until its verdict."""
    found: dict[str, str] = {
        rollout_warning.kind: rollout_warning.detail for rollout_warning in rollout.setup.warnings
    }
    found |= rollout.report.cautions
    if "only-dubbo" in found:
        del found["callers"]
    if rollout.plan.by == "weights" and "callers" in found:
        found["weights"] = found.pop("callers")
    if rollout.is_alone:
        found["alone"] = ""
    if rollout.evidence.is_worker:
        found["worker"] = ""
    known = [] if rollout.is_decided else [code for code in _WARNINGS if code in found]
    return [_filled(_WARNINGS[code], rollout, language, found[code]) for code in known]


def kept_out(rollout: Rollout, language: Language = "en") -> str:
    """Say which versions get no calls, and how to let one in."""
    if not (out := rollout.marks.kept_out):
        return ""
    command = command_line(rollout.key, "rollout admit", rollout.service, out[-1])
    promise = _KEPT_OUT.of(language).format(names=", ".join(reversed(out)), command=command)
    if ports := rollout.report.cautions.get(DOUBTFUL_PORTS):
        return SEMICOLON.of(language).join((doubtful_ports(ports, language), promise))
    return promise


def doubtful_ports(ports: str, language: Language = "en") -> str:
    """Say that the versions of some Dubbo ports are in doubt, and how to state them."""
    return _DOUBTFUL_PORTS.of(language).format(detail=ports)


def hold(rollout: Rollout, language: Language = "en") -> str:
    """Say what has become of the team's own route; empty if it has none."""
    if (taken := rollout.marks.takeover) is None:
        return ""
    how = "steers" if rollout.hold is None else "yields" if taken.yielded_ms else "holds"
    return _TAKEOVER[how].of(language).format(rule=taken.rule, held=", ".join(taken.holds))


def readers(rollout: Rollout, language: Language = "en") -> str:
    """Name the other services that follow the item."""
    watched = [
        reader for reader in rollout.setup.readers if reader not in rollout.evidence.unwatched
    ]
    pairs = zip(_READERS, (watched, rollout.evidence.unwatched), strict=True)
    return SEMICOLON.of(language).join(
        text.of(language).format(", ".join(n)) for text, n in pairs if n
    )


def stall(rollout: Rollout, language: Language = "en") -> str:
    """Say that a rollout does not get on by itself."""
    name, share = title(rollout, language), f"{rollout.percent:g}%"
    if rollout.still_serves and rollout.verdict:
        return change(rollout, rollout.verdict.model_copy(update={"is_alone": True}), language)
    if rollout.awaits_recovery:
        return change(
            rollout,
            next(
                rollout_event
                for rollout_event in reversed(rollout.events)
                if rollout_event.is_shared
            ),
            language,
        )
    if rollout.awaits_alarm:
        text = Text("{} waits at {} because of a critical alarm", "{} 因严重告警停在了 {}")
        return text.of(language).format(name, share)
    if rollout.awaits_callers and (
        harms := [rollout_event for rollout_event in rollout.events if rollout_event.caller]
    ):
        return change(rollout, harms[-1], language)
    if rollout.wait.kind.category in ("counts", "calls", "doubt"):
        text = Text("{} cannot be judged at {}", "{} 在 {} 时无法评判")
        return text.of(language).format(name, share)
    return Text(f"{name} is stalled at {share}", f"{name} 停在了 {share}").of(language)


def warning(rollout: Rollout, kind: str, language: Language = "en") -> str:
    """Word one warning that has no detail."""
    return _filled(_WARNINGS[kind], rollout, language, "")


def stop_them(rollout: Rollout, language: Language = "en") -> str:
    """Ask a person to stop the new instances of a worker."""
    return _filled(_STOP_THEM, rollout, language, "")


def signal_counts(calls: CallSummary, language: Language = "en") -> list[str]:
    """Give the counts behind the other signals that are not zero."""
    found = calls.signs
    return [text.of(language).format(found[k]) for k, text in COUNTED.items() if found.get(k)]


def waiting(rollout: Rollout, language: Language = "en") -> str:
    """Say what the rollout waits for, or what is left to do."""
    if rollout.report.problem:
        return rollout.report.problem
    is_comparing = not (rollout.is_decided or rollout.is_alone) and rollout.percent != ALL
    if is_comparing and rollout.fleet.running_new and not rollout.fleet.running_old:
        return _filled(_ALONE, rollout, language, "")
    if rollout.is_on_hold:
        is_withdrawn = rollout.state == "withdrawn"
        return _filled(_WITHDRAWN_ON_HOLD if is_withdrawn else _ON_HOLD, rollout, language, "")
    (kind, subject), texts = rollout.wait, rollout.wait.kind.text
    if rollout.must_be_stopped:
        texts = _STOP_THEM
    elif rollout.awaits_alarm:
        subject = alarm_names(rollout.holding_alarms, language)
    elif kind is WaitKind.TIME:
        is_judging = rollout.is_alone and rollout.state == "watching"
        texts = _TIMES.get("judging" if is_judging else rollout.state, texts)
    elif rollout.state in _ENDS and not (
        rollout.is_over and (rollout.marks.is_tidy or rollout.plan.config)
    ):
        texts = _ENDS[rollout.state]
    return _filled(texts, rollout, language, subject).rstrip()


def counts(
    rollout: Rollout,
    new: CallSummary,
    old: CallSummary,
    language: Language = "en",
    *,
    is_shared: bool = False,
    signal: str = "",
) -> str:
    """Give the counts of both versions, or of the whole service now and before, in one line.

    The count behind the deciding `signal` comes first.
    """
    names = new_name(rollout, language), old_side(rollout, old, language)
    if is_shared:
        names = Text("The service", "整个服务").of(language), Text("before", "此前").of(language)
    comma, colon, semicolon = (text.of(language) for text in (COMMA, COLON, SEMICOLON))

    def figures(summary: CallSummary) -> str:
        failed = Text(
            f"{summary.failed} of {summary.calls} calls failed",
            f"{summary.calls} 次调用中 {summary.failed} 次失败",
        )
        found = (
            [failed.of(language)] if summary.calls else [Text("no calls", "没有调用").of(language)]
        )
        found += (
            [Text(f"{summary.slow} slow", f"{summary.slow} 次过慢").of(language)]
            if summary.slow
            else []
        )
        found += [f"p95 {summary.p95_ms:g} ms"] if summary.p95_ms else []
        found += signal_counts(summary, language)
        if signal in COUNTED and summary.signs.get(signal):
            deciding = COUNTED[signal].of(language).format(summary.signs[signal])
            found = [deciding, *(code for code in found if code != deciding)]
        return comma.join(found)

    sides = zip(names, (new, old), strict=True)
    return semicolon.join(f"{name}{colon}{figures(summary)}" for name, summary in sides)


def old_side(rollout: Rollout, old: CallSummary, language: Language = "en") -> str:
    """Name the old version, and say if its figures are from before the new one had all traffic."""
    name = old_name(rollout, language)
    return Text(f"{name} before", f"此前的 {name}").of(language) if old.is_before else name


def caveat(rollout: Rollout, new: CallSummary, language: Language = "en") -> str:
    """Say what so few calls could not have shown."""
    name, share = new_name(rollout, language), f"{100 * new.failing_at_most:.2g}"
    if (rollout.is_alone or rollout.evidence.is_worker) and not new.calls:
        return ""
    if new.failing_at_most > 0.9 and new.failed < new.calls / 2 + 1:
        texts = Text(
            f"{name} has received too few calls to estimate how often it fails",
            f"{name} 收到的调用太少，无法估计其失败率",
        )
    elif new.failing_at_most > 0.9:
        return ""
    else:
        texts = Text(
            f"{new.calls} calls cannot rule out that {name} fails up to {share}% of its calls",
            f"{new.calls} 次调用不能排除 {name} 的失败率高达 {share}%",
        )
    return texts.of(language)


def outcome(rollout: Rollout, language: Language = "en") -> str:
    """Say how a decided rollout has ended, and why."""
    verdict = rollout.verdict
    assert verdict is not None, "only decided rollouts have an outcome"
    texts = _serving(verdict) if rollout.still_serves else _OUTCOMES[verdict.state]
    return _explained(_filled(texts, rollout, language, ""), rollout, verdict, language)


def grounds(rollout: Rollout, happened: RolloutEvent, language: Language = "en") -> str:
    """Give only the cause of an event, and its counts."""
    return _explained("", rollout, happened, language)


def _explained(what: str, rollout: Rollout, happened: RolloutEvent, language: Language) -> str:
    parts = [COLON.of(language).join(filter(None, (what, _cause(rollout, happened, language))))]
    new, old, signal = happened.new, happened.old, happened.sign
    if (caller := happened.caller) and caller.calls:
        route = caller.route and _CALLER_ROUTE.of(language).format(caller.route)
        parts.append(_CALLER_FIGURES.of(language).format(caller) + route)
    elif happened.new_on_route and happened.old_on_route:
        on_route = counts(
            rollout, happened.new_on_route, happened.old_on_route, language, signal=signal
        )
        parts.append(Text("On that route, {}", "该路由上，{}").of(language).format(on_route))
    elif new and old and (new.calls or new.signs.get("error-logs")):
        parts.append(
            counts(rollout, new, old, language, is_shared=happened.is_shared, signal=signal)
        )
    return Text(". ", "。").of(language).join(filter(None, parts))


def _filled(texts: Text, rollout: Rollout, language: Language, detail: str) -> str:
    plan, new, old = rollout.plan, new_name(rollout, language), old_name(rollout, language)
    winner, loser = (new, old) if rollout.state in PROMOTED else (old, new)
    return texts.of(language).format(
        new=new,
        old=old,
        winner=winner,
        loser=loser,
        detail=detail,
        named=detail and COLON.of(language) + detail,
        namespace=rollout.namespace,
        running=rollout.fleet.running_new,
        wanted=rollout.wanted_new,
        calls=rollout.step_calls,
        enough=plan.calls,
        old_calls=rollout.tally.old.calls,
        step=plan.step_s,
        watch=plan.watch_s,
        grace=plan.grace_s,
    )
