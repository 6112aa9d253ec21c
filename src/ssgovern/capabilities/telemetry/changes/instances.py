"""Finds deployments, stops and operators' actions, in the registry's events and the counted calls.

The registry knows when a version's instances started, even if the same version ran before. The
calls also cover services that are not registered, and events that the nodes no longer remember.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from types import MappingProxyType
from typing import Any

from ssgovern import limits as node_limits
from ssgovern.bilingual import Text, in_both
from ssgovern.capabilities.rules.console.routes import rules_url
from ssgovern.capabilities.telemetry.alarms.wording import span_text
from ssgovern.capabilities.telemetry.answers import MissingCollector, OutcomeList
from ssgovern.capabilities.telemetry.changes import limits
from ssgovern.capabilities.telemetry.changes.bodies import (
    ChangeScope,
    SystemChange,
    SystemChanges,
    command_line,
)
from ssgovern.capabilities.telemetry.changes.lives import AWAY_MS_MAX, KINDS, InstanceLives, Turn
from ssgovern.capabilities.telemetry.changes.versions import (
    VersionMove,
    VersionStep,
    moves,
    steps_of,
    turning_points,
)
from ssgovern.capabilities.telemetry.queries import OutcomesQuery, TelemetryQuery
from ssgovern.model import DEFAULT_GROUP, Instance, Reach, ServiceKey
from ssgovern.model.copies import home_site
from ssgovern.model.instance import DUBBO_PREFIXES
from ssgovern.sdk.client.admin.observed import Event, EventFilter, EventKind
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.server.api.http.console.rendering import service_url

Pair = tuple[str, str]
AskTelemetry = Callable[[TelemetryQuery[Any]], Awaitable[Any]]

_ACTIONS = (EventKind.UPDATED, EventKind.UNHEALTHY, EventKind.OUT_OF_SERVICE, EventKind.IN_SERVICE)
"""Nodes find these four kinds together faster than any three of them."""
_LOOKED_BACK_MS = 3_600_000
_FINE_STEP_MS, _FINE_RANGE_MS = 60_000, 6 * 3_600_000
"""Collectors answer in steps of under a minute only for a range up to this length."""
_POINTS = 1_000
_RANGES_MS = tuple(_POINTS * 1000 * step_s for step_s in (10, 30, 60, 300, 900, 3_600))
"""Ranges between the same two of these lengths get the same steps, so one query serves them."""
_LEAD_MS = 900_000
"""The calls of this time before a new version show which version is the older one."""
_SAME_START_MS = 60_000
_SAME_ACTION_MS = 10_000
_NAMED_MAX = 3
_COMMANDS_MAX = 10
_TURNS: dict[Turn, tuple[str, Text]] = {
    "stop": ("stop", Text("stopped and deregistered", "已正常注销")),
    "crash": (
        "crash",
        Text(
            "vanished without deregistering: it crashed, or lost its connection",
            "未注销就失联了：进程崩溃或连接中断",
        ),
    ),
    "return": (
        "return",
        Text("came back with the same version and metadata", "已恢复，版本和元数据未变"),
    ),
    "out": ("operator", Text("was taken out by its own program", "被其程序自行下线")),
    "in": ("operator", Text("was put back by its own program", "被其程序自行上线")),
}
"""The kind and the phrase of each turn."""


async def from_registry(
    cluster_client: ClusterClient, scope: ChangeScope, limit: int, reach: Reach | None
) -> SystemChanges:
    """Return operators' actions, stops, and the latest starts of versions that still run."""
    registry = await cluster_client.registry(scope.namespace)
    text = scope.services[0] if len(scope.services) == 1 else ""
    missing: list[str] = []

    async def events(
        kinds: tuple[EventKind, ...], since_ms: int, until_ms: int
    ) -> tuple[list[Event], int]:
        """Return a page of events, and the `until_ms` of the next older page or 0."""
        wanted = EventFilter(kinds, text, since_ms, until_ms)
        page = await cluster_client.events_of(scope.namespace, wanted, limits.CHANGES_WAIT_MS)
        missing.extend(why for _, why in page.failed)
        own = [
            event
            for event in page.events
            if event.key and scope.covers(event.key.service, scope.since_ms)
        ]
        is_full = len(page.events) == node_limits.EVENTS_PAGE_MAX
        is_full = is_full and page.events[0].time_ms >= scope.since_ms
        return own, min(page.events[0].time_ms + 1, until_ms - 1) if is_full else 0

    deployments: dict[ServiceKey, list[SystemChange]] = {}
    sites: dict[str, str] = {}
    seen: dict[ServiceKey, list[Instance]] = {}
    story: dict[Event, None] = {}
    lives = InstanceLives(())

    async def look_up(key: ServiceKey) -> list[Instance]:
        instances = await registry.get(key.service, group=key.group)
        sites.update(
            {instance.id: site for instance in instances if (site := home_site(instance.metadata))}
        )
        return [instance for instance in instances if instance.id not in sites]

    until_ms, is_cut = scope.until_ms, False
    for _ in range(node_limits.EVENTS_MAX // node_limits.EVENTS_PAGE_MAX):
        older, until_ms = await events(KINDS, max(scope.since_ms - AWAY_MS_MAX, 0), until_ms)
        story = dict.fromkeys(older) | story
        lives = InstanceLives(story)
        starts = [event for event in reversed(lives.starts) if event.time_ms >= scope.since_ms]
        for key in (event.key for event in starts if event.key and event.key not in seen):
            if is_cut := len(deployments) > limit or len(seen) >= limits.CHANGES_LOOK_UPS_MAX:
                break
            if reach is None or reach.matches(key):
                seen[key] = await look_up(key)
                _add_starts(deployments, key, lives.corrected(key, seen[key]), scope)
        if is_cut or until_ms <= 0:
            break
    # An older page may have corrected the times of a service that was already looked up.
    deployments.clear()
    for key, instances in seen.items():
        _add_starts(deployments, key, lives.corrected(key, instances), scope)
    actions, older_ms = await events(_ACTIONS, scope.since_ms, scope.until_ms)
    for key in dict.fromkeys(
        event.key for event in actions if event.key and event.instance_id.startswith("copy-")
    ):
        await look_up(key)
    found = [change for some in deployments.values() for change in some]
    found += operators_actions(actions, sites)
    found += instance_turns(lives.turns, scope)
    return SystemChanges(changes=found, more=is_cut or bool(until_ms or older_ms), missing=missing)


def _add_starts(
    deployments: dict[ServiceKey, list[SystemChange]],
    key: ServiceKey,
    instances: Sequence[Instance],
    scope: ChangeScope,
) -> None:
    """Add a service's deployments. A Dubbo application gets one for all of its interfaces."""
    is_interface = key.service.startswith(DUBBO_PREFIXES) and not scope.services
    owners: dict[str, list[Instance]] = {}
    for instance in instances:
        application = instance.metadata.get("application") if is_interface else ""
        owners.setdefault(application or key.service, []).append(instance)
    for name, own in owners.items():
        if name == key.service:
            if found := [
                system_change
                for system_change in started_versions(key, own)
                if scope.covers(name, system_change.time_ms)
            ]:
                deployments[key] = found
        elif scope.covers(name, started_ms := min(instance.registered_at_ms for instance in own)):
            owner = key._replace(service=name)
            change = _deployment("start", owner, "", started_ms)
            deployments.setdefault(owner, [change.model_copy(update={"path": service_url(key)})])


def started_versions(key: ServiceKey, instances: Sequence[Instance]) -> Iterator[SystemChange]:
    """Yield a deployment for each version, at the registration of its oldest instance."""
    for version in sorted({instance.version for instance in instances}):
        own = [instance for instance in instances if instance.version == version]
        started_ms = min(instance.registered_at_ms for instance in own)
        # Disabling a version is a way back only while an earlier version takes its calls.
        earlier = (
            instance
            for instance in instances
            if (instance.registered_at_ms, instance.version) < (started_ms, version)
        )
        can_leave = any(instance.available for instance in earlier)
        command = _updates(key, [instance.id for instance in own], "--disable") if can_leave else ""
        yield _deployment("start", key, version, started_ms, command)


def instance_turns(
    turns: Iterable[tuple[Turn, Event]], scope: ChangeScope
) -> Iterator[SystemChange]:
    """Yield one change for the instances of an application with the same turn in a minute."""
    alike: dict[tuple[ServiceKey, Turn, str], list[list[Event]]] = {}
    for turn, event in turns:
        key = event.key
        # A link removes its copies of another site's instances, which have not stopped.
        if key is None or event.time_ms < scope.since_ms or event.instance_id.startswith("copy-"):
            continue
        if event.application and not scope.services:
            if not key.service.startswith("providers:"):
                continue
            key = key._replace(service=event.application)
        runs = alike.setdefault((key, turn, event.author), [])
        if not runs or event.time_ms - runs[-1][0].time_ms > _SAME_START_MS:
            runs.append([])
        runs[-1].append(event)
    for (key, turn, _), runs in alike.items():
        kind, phrase = _TURNS[turn]
        for run in runs:
            named = _listed([member.address for member in run])
            yield _change_of(
                run[0], key, kind, Text(f"{named} {phrase.en}", f"{named} {phrase.zh}")
            )


def _listed(names: Sequence[str]) -> str:
    names = list(dict.fromkeys(names))
    more = f" +{len(names) - _NAMED_MAX}" if names[_NAMED_MAX:] else ""
    return ", ".join(names[:_NAMED_MAX]) + more


def _change_of(
    event: Event, key: ServiceKey, kind: str, text: Text, undo_command: str = ""
) -> SystemChange:
    return SystemChange(
        id=f"{kind}:{key}#{event.position.epoch}.{event.position.revision}",
        time_ms=event.time_ms,
        kind=kind,
        namespace=key.namespace,
        group=key.group,
        service=key.service,
        text=text.en,
        text_zh=text.zh,
        author=event.author,
        path=service_url(key),
        undo_command=undo_command,
    )


def operators_actions(
    events: Iterable[Event], sites: Mapping[str, str] = MappingProxyType({})
) -> Iterator[SystemChange]:
    """Yield the changes of weights, and of which instances are enabled.

    The same action on several instances of a service at once is one change. `sites` names the site
    of each copy: its link enables and disables it, and would undo an operator's undo.
    """

    def action_of(event: Event) -> tuple[Text, str] | None:
        site = sites.get(event.instance_id)
        if site and event.kind is EventKind.IN_SERVICE:
            return Text(f"failed over to site {site}", f"已故障转移到站点 {site}"), ""
        if site and event.kind is EventKind.OUT_OF_SERVICE:
            return Text(f"failed back from site {site}", f"已从站点 {site} 切回"), ""
        return _action(event)

    for (key, action, *_), alike in groupby(
        events,
        lambda event: (event.key, action_of(event), event.author, event.time_ms // _SAME_ACTION_MS),
    ):
        if key is None or action is None:
            continue
        (first, *rest), (phrase, undo) = alike, action
        ids = list(dict.fromkeys(event.instance_id for event in (first, *rest)))
        if undo:
            phrase = Text(f"{_listed(ids)} {phrase.en}", f"{_listed(ids)} {phrase.zh}")
        yield _change_of(first, key, "operator", phrase, _updates(key, ids, undo) if undo else "")


def _action(event: Event) -> tuple[Text, str] | None:
    """Return an event's phrase, and the option that undoes it."""
    if event.kind is EventKind.OUT_OF_SERVICE:
        return Text("disabled", "已下线"), "--enable"
    if event.kind is EventKind.IN_SERVICE:
        return Text("enabled", "已上线"), "--disable"
    for change in event.changes:
        if change.name == "weight":
            step = f"{change.before} → {change.after}"
            return Text(f"weight {step}", f"权重 {step}"), f"--weight={change.before}"
    return None


def _updates(key: ServiceKey, ids: Sequence[str], option: str) -> str:
    lines = (command_line(key, "update", key.service, id_, options=[option]) for id_ in ids)
    return "; ".join(lines) if len(ids) <= _COMMANDS_MAX else ""


async def from_calls(
    ask: AskTelemetry, scope: ChangeScope, limit: int = limits.CHANGES_MAX
) -> SystemChanges:
    """Return the first calls of versions that had none shortly before, and the rollbacks."""
    length_ms = max(scope.until_ms - scope.since_ms, _LOOKED_BACK_MS)
    found: list[SystemChange] = []
    missing: list[MissingCollector] = []

    async def counted(names: list[str], since_ms: int, until_ms: int, points: int) -> OutcomeList:
        times = query_range(scope.namespace, since_ms, until_ms)
        query = OutcomesQuery(**times, by="version", is_versioned=True, points=points)
        answer: OutcomeList = await ask(query.focused(services=names))
        missing.extend(answer.missing)
        return answer

    async def first_calls(
        names: list[str], since_ms: int, until_ms: int
    ) -> tuple[int, dict[Pair, int]]:
        """Return the start of the range, and the first call of each service's versions."""
        answer = await counted(names, since_ms, until_ms, 0)
        newest_first = sorted(answer.outcomes, reverse=True)
        return answer.since_ms, {(name, version): ms for ms, name, version, *_ in newest_first}

    async def steps_in(
        names: list[str], since_ms: int, until_ms: int
    ) -> dict[str, list[VersionStep]]:
        steps = steps_of(await counted(names, since_ms, until_ms, _POINTS))
        return {
            name: [step for step in steps.get(name, ()) if step.start_ms < scope.until_ms]
            for name in names
        }

    since_ms, first_ms = await first_calls(scope.services, scope.since_ms, scope.until_ms)
    new, counts = set(first_ms), Counter(name for name, _ in first_ms)
    if new and since_ms > 0:
        # Only the latest services are searched, and those with several versions always qualify.
        last_ms = {
            name: ms for (name, _), ms in sorted(first_ms.items(), key=lambda entry: entry[1])
        }
        sure_ms = sorted(ms for name, ms in last_ms.items() if counts[name] > 1)
        unsearched_ms = sure_ms[: -limits.CHANGES_SERVICES_MAX]
        some = [name for name, ms in last_ms.items() if unsearched_ms and ms >= unsearched_ms[-1]]
        _, earlier = await first_calls(scope.services or some, since_ms - length_ms, since_ms)
        new -= earlier.keys()
    latest = sorted(
        first_ms, key=lambda group_key: (-first_ms[group_key], group_key not in new, group_key)
    )
    names = [group_key[0] for group_key in latest if group_key in new or counts[group_key[0]] > 1]
    services = [name for name in dict.fromkeys(names) if scope.covers(name, scope.since_ms)]
    new_versions: dict[str, set[str]] = {}
    from_ms: dict[str, int] = {}
    for name in services[: limits.CHANGES_SERVICES_MAX]:
        own = new_versions[name] = {version for service, version in new if service == name}
        # Calls cannot move before a second version appears.
        began_ms = (
            min(first_ms[name, instance] for instance in own)
            if 0 < len(own) >= counts[name] - 1
            else 0
        )
        from_ms[name] = max(scope.since_ms, began_ms - _LEAD_MS)
    range_of = {name: bisect_left(_RANGES_MS, scope.until_ms - ms) for name, ms in from_ms.items()}
    read: dict[str, list[VersionStep]] = {}
    searched = 0
    for name, own in new_versions.items():
        if len(found) >= limit:
            break
        searched += 1
        if name not in read:
            alike = [other for other in range_of if range_of[other] == range_of[name]]
            read |= await steps_in(alike, min(from_ms[other] for other in alike), scope.until_ms)
        steps = [step for step in read[name] if step.end_ms > from_ms[name]]
        if steps and (step_ms := steps[0].end_ms - steps[0].start_ms) > _FINE_STEP_MS:
            steps = await _refined(name, steps_in, steps, step_ms)
        key = ServiceKey(scope.namespace, DEFAULT_GROUP, name)
        # Newest first, which decides the order of two moves in the same step.
        found += [_moved(key, move, scope.until_ms) for move in moves(steps, own)][::-1]
    more = len(services) > searched
    reasons = [f"data of {collector.id} is missing: {collector.reason}" for collector in missing]
    return SystemChanges(changes=found, more=more, missing=reasons)


async def _refined(
    name: str,
    read: Callable[[list[str], int, int], Awaitable[dict[str, list[VersionStep]]]],
    steps: list[VersionStep],
    step_ms: int,
) -> list[VersionStep]:
    """Replace the long steps around the latest turning points by short ones, with one query."""
    turns = turning_points(steps)
    # The versions that still run all end with the last step, which is no reason to look there.
    last_ms = max(turn for turn in turns if turn < steps[-1].end_ms)
    until_ms = min(last_ms + max(step_ms, _LOOKED_BACK_MS), steps[-1].end_ms)
    recent = [turn - step_ms for turn in turns if turn - step_ms >= until_ms - _FINE_RANGE_MS]
    since_ms = min([*recent, last_ms])
    fine = (await read([name], since_ms, until_ms))[name]
    if not fine or fine[0].end_ms - fine[0].start_ms >= step_ms:
        return steps
    return sorted([*fine, *(step for step in steps if not since_ms <= step.start_ms < until_ms)])


def _moved(key: ServiceKey, move: VersionMove, until_ms: int) -> SystemChange:
    (start_ms, end_ms, version, _), left = move.step, move.left
    change = _deployment(move.kind, key, version, min(end_ms, until_ms) - 1)
    what = {
        "first-call": Text(
            f"version {version} started to receive calls", f"版本 {version} 开始收到调用"
        ),
        "again": Text(f"version {version} received calls again", f"版本 {version} 再次收到调用"),
        "back": Text(
            f"calls moved from version {left} to {version}", f"调用从版本 {left} 转到 {version}"
        ),
    }[move.kind]
    span = in_both(lambda language: span_text(end_ms - start_ms, language))
    text, text_zh = Text(
        f"{what.en} (time known to within {span.en})", f"{what.zh}（时间误差在 {span.zh}以内）"
    )
    fields = {
        "id": change.id if move.kind == "first-call" else f"{change.id}@{left}@{start_ms}",
        "text": text,
        "text_zh": text_zh,
    }
    return change.model_copy(update=fields)


def query_range(namespace: str, since_ms: int, until_ms: int) -> dict[str, Any]:
    """Return the fields that limit a query to a namespace and a range of time."""
    # Pad to 13 digits, or the query would read a small number as seconds, not milliseconds.
    since, until = (f"{max(time_ms, 0):013d}" for time_ms in (since_ms, until_ms))
    return {"namespace": namespace, "since": since, "until": until}


def without_repeats(changes: Sequence[SystemChange]) -> list[SystemChange]:
    """Drop each first call that the registry has as a start, with its exact time.

    A first call well before the start stays: the instances have restarted since they were deployed.
    """
    starts = {change.id.removeprefix("start:"): change.time_ms for change in changes}
    return [
        change
        for change in changes
        if not change.id.startswith("first-call:")
        or starts.get(change.id.partition(":")[2], math.inf) > change.time_ms + _SAME_START_MS
    ]


def without_undoing_rollouts(changes: Sequence[SystemChange]) -> list[SystemChange]:
    """Offer no undo for the marks that follow a rollout's move, as they keep a bad version out."""
    shifts = [
        (change.group, change.service, change.time_ms)
        for change in changes
        if change.kind == "rollout"
    ]

    def is_mark(change: SystemChange) -> bool:
        return change.kind == "operator" and any(
            (group, service) == (change.group, change.service)
            and 0 <= change.time_ms - time_ms < _SAME_ACTION_MS
            for group, service, time_ms in shifts
        )

    return [
        change.model_copy(update={"undo_command": ""}) if is_mark(change) else change
        for change in changes
    ]


def _deployment(
    source: str, key: ServiceKey, version: str, time_ms: int, command: str = ""
) -> SystemChange:
    what = Text(f"version {version} started", f"版本 {version} 已启动")
    text = what if version else Text("instances registered", "实例已注册")
    return SystemChange(
        id=f"{source}:{key.namespace}/{key.service}#{version}",
        time_ms=time_ms,
        kind="deployment",
        namespace=key.namespace,
        group=key.group,
        service=key.service,
        text=text.en,
        text_zh=text.zh,
        path=rules_url(key) if version else service_url(key),
        undo_command=command,
    )
