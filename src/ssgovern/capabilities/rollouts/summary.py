"""What a verdict shows besides its outcome: the routes, and what was not judged. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from ssgovern.bilingual import COMMA, SEMICOLON, Language, Text
from ssgovern.capabilities.rollouts import wording
from ssgovern.capabilities.rollouts.judging import signals
from ssgovern.capabilities.rollouts.judging.tally import CallSum, RouteSum
from ssgovern.capabilities.rollouts.model import PROMOTED, Rollout

_SHOWN_MAX, _NAMED_MAX = 5, 10
_HARDLY_CALLS = 10
"""With fewer calls to a route, the new version could fail a third of them unnoticed."""
_GAPS = "collector", "apportioned", "no-callers", "many-callers"
_TEXTS = {
    "alarms": Text(
        "These alarms of the service began during the rollout: {}.",
        "该服务的以下告警是在发布期间开始的：{}。",
    ),
    "critical": Text(
        "These critical alarms began during the rollout, and were still open: {detail}.",
        "以下严重告警在发布期间开始，且当时仍未结束：{detail}。",
    ),
    "callers": Text(
        "During the rollout, {detail} got worse, but {new} was not shown to be the cause.",
        "发布期间，{detail} 变差了，但未能证明原因是 {new}。",
    ),
    "ignored-callers": Text(
        "These callers were left out with --ignore-caller: {detail}.",
        "以下调用方已用 --ignore-caller 排除：{detail}。",
    ),
    "if-caller": Text(
        "If the caller is at fault, start the rollout again with --ignore-caller.",
        "如果问题出在调用方，请加上 --ignore-caller 重新发布。",
    ),
    "if-cold": Text(
        "If the version only needs longer to warm up, start the rollout again with --ignore slow.",
        "如果该版本只是需要更长的预热时间，请加上 --ignore slow 重新发布。",
    ),
    "serving": Text(
        "Deploy {old} again, or a fix. It gets the calls as soon as an instance is healthy.",
        "请重新部署 {old} 或部署修复版本。它一有健康实例就会接管调用。",
    ),
    "unseen": Text(
        "These routes were not judged, because {new} received too few calls on them: {detail}.",
        "以下路由未经评判，因为 {new} 收到的调用太少：{detail}。",
    ),
    "route": Text(
        "{name} ({new} calls; the old version had {old})", "{name}（{new} 次调用，旧版本 {old} 次）"
    ),
    "more": Text("and {} more", "等另外 {} 个"),
    "no-routes": Text(
        "Single routes and methods were not judged, because the call counts do not name "
        "them. A fault on one route shows only if it changes the totals.",
        "单个路由和方法未经评判，因为统计数据没有区分它们。单个路由的故障只有在影响总数时才会被发现。",
    ),
    "many-routes": Text(
        "The service has too many routes, so some were judged only as part of the totals.",
        "该服务的路由太多，其中一些只作为总数的一部分得到评判。",
    ),
    "only-logs": Text(
        "No calls or consumer spans were counted, so {new} was judged only by its errors.",
        "没有统计到调用或消费者 span，因此只按错误评判了 {new}。",
    ),
    "worse": Text(
        "{new} looked worse, but not clearly enough for a rollback: {detail}.",
        "{new} 看起来更差，但还不足以回滚：{detail}。",
    ),
    "struck": Text(
        "{new} failed a step once before it was promoted ({detail}).",
        "{new} 在全量之前曾有一步未通过（{detail}）。",
    ),
    "event": Text(
        "{signal}{place}, {new.bad} in {new.calls} calls (old version: {old.bad} in {old.calls})",
        "{signal}{place}，{new.calls} 次调用中 {new.bad} 次，旧版本 {old.calls} 次中 {old.bad} 次",
    ),
    "place": Text(" on {}", "（{}）"),
    "ignored": Text(
        "These signals were turned off with --ignore: {detail}.",
        "以下信号已用 --ignore 关闭：{detail}。",
    ),
    "forced": Text(
        "A person promoted it, so not every step was judged to its end.",
        "有人手动推进了发布，因此并非每一步都评判完毕。",
    ),
    "at-start": Text(
        "Values that a program reads only when it starts were not tried.",
        "程序只在启动时读取的值没有得到试用。",
    ),
    "never": Text(
        "A rollout never checks response bodies, the content and duration of streams and "
        "WebSockets, or the load on dependencies or their 4xx answers. In the direct callers of "
        "{service}, it sees only failed calls.",
        "发布从不检查响应体、流和 WebSocket 的内容与持续时间、依赖方的负载及其 4xx 应答。"
        "对于 {service} 的直接调用方，它只看失败的调用。",
    ),
}


def route_rows(rollout: Rollout, language: Language = "en") -> list[list[str]]:
    """Return a row for each version of a few routes: the most suspect first, then the busiest.

    The columns are the route, the version, and the calls: all, failed, 4xx, redirected and slow.
    """

    def rank(route: RouteSum) -> tuple[float, int]:
        score = max(map(signals.mean, route.scores.values()), default=0.0)
        return (score if score >= signals.CALM else 0.0), route.new.calls + route.old.calls

    names = wording.new_name(rollout, language), wording.old_name(rollout, language)
    return [
        [
            *(route.name if total is route.new else "", name, str(total.calls)),
            *(str(total.bad(signal.name)) for signal in signals.OUTCOMES),
        ]
        for route in sorted(_routes(rollout), key=rank, reverse=True)[:_SHOWN_MAX]
        for name, total in zip(names, (route.new, route.old), strict=True)
    ]


def notes(rollout: Rollout, language: Language = "en") -> list[str]:
    """Return what a person must know after a verdict. After a promotion: what was not judged."""
    named = _TEXTS["alarms"].of(language).format(", ".join(rollout.report.alarms))
    return [named] * bool(rollout.report.alarms) + _notes(rollout, language)


def _notes(rollout: Rollout, language: Language) -> list[str]:
    if rollout.still_serves:
        return [_TEXTS["serving"].of(language).format(old=wording.old_name(rollout, language))]
    if rollout.state not in PROMOTED:
        is_running = rollout.evidence.is_worker and rollout.plan.to and not rollout.marks.is_tidy
        if is_running:
            return [_sentence(wording.stop_them(rollout, language), language)]
        if (verdict := rollout.verdict) and (verdict.caller or verdict.sign == "slow"):
            return [_TEXTS["if-caller" if verdict.caller else "if-cold"].of(language)]
        return []
    if wording.why_unjudged(rollout) and not rollout.tally.new.calls:
        return []
    tally, comma = rollout.tally, COMMA.of(language)
    unseen = [
        _TEXTS["route"]
        .of(language)
        .format(name=total.name, new=total.new.calls, old=total.old.calls)
        for total in sorted(_routes(rollout), key=lambda route: (route.new.calls, -route.old.calls))
        if total.new.calls < _HARDLY_CALLS
    ]
    has_only_logs = rollout.evidence.is_worker and not tally.new.calls
    withdrawals = (event for event in rollout.events if event.state == "withdrawn" or event.sign)
    strike = next(
        (
            withdrawal
            for withdrawal in withdrawals
            if withdrawal.cause != "unjudged" and not withdrawal.caller
        ),
        None,
    )
    callers = rollout.caller_watch.worse if rollout.caller_watch else []
    details = {
        "critical": wording.alarm_names(rollout.evidence.critical, language),
        "callers": _listed([wording.caller_name(caller, language) for caller in callers], language),
        "ignored-callers": comma.join(rollout.plan.ignore_callers),
        "struck": strike and wording.event(rollout, strike, language),
        "worse": _listed([*_worse(rollout, language)], language),
        "unseen": _listed(unseen, language),
        "no-routes": not (_routes(rollout) or has_only_logs),
        "many-routes": tally.has_more_routes,
        "only-logs": has_only_logs,
        "ignored": comma.join(rollout.plan.ignore),
        "forced": any(event.cause == "promoted" for event in rollout.events),
        "at-start": rollout.plan.config,
        "never": True,
    }
    names = {"new": wording.new_name(rollout, language), "service": rollout.service}
    gaps = [gap for gap in _GAPS if gap in rollout.report.cautions]
    sentences = [wording.caveat(rollout, tally.new.summary(), language)]
    sentences += [wording.warning(rollout, gap, language) for gap in gaps]
    sentences.append(wording.readers(rollout, language))
    return [
        *(_sentence(sentence, language) for sentence in sentences if sentence),
        *(
            _TEXTS[k].of(language).format(detail=detail, **names)
            for k, detail in details.items()
            if detail
        ),
    ]


def _routes(rollout: Rollout) -> list[RouteSum]:
    return [route for key, route in rollout.tally.routes.items() if key]


def _worse(rollout: Rollout, language: Language) -> Iterator[str]:
    """Describe the differences that chance hardly explains, but that stayed below a threshold."""
    tally = rollout.tally
    rows: list[tuple[str, CallSum, CallSum]] = [("", tally.new, tally.old)]
    rows += [(route.name, route.new, route.old) for route in _routes(rollout)]
    for name, *sums in rows:
        for signal in signals.OUTCOMES if name else signals.SIGNALS:
            new, old = (signals.Side(total.calls, 1, total.bad(signal.name)) for total in sums)
            if not (new.calls and old.calls):
                continue
            odds = signal.tolerated * new.calls / old.calls
            if signals.mean(signals.likelihoods(new.bad, old.bad, odds)) >= signals.CALM:
                place = name and _TEXTS["place"].of(language).format(name)
                yield (
                    _TEXTS["event"]
                    .of(language)
                    .format(signal=signal.name, place=place, new=new, old=old)
                )


def _listed(items: list[str], language: Language) -> str:
    more = [_TEXTS["more"].of(language).format(len(items) - _NAMED_MAX)] * (len(items) > _NAMED_MAX)
    return SEMICOLON.of(language).join([*items[:_NAMED_MAX], *more])


def _sentence(text: str, language: Language) -> str:
    return Text(f"{text[:1].upper()}{text[1:]}.", f"{text}。").of(language)
