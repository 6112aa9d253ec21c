"""Warns of a published alarm that cannot fire, because nothing sends the figure that it reads."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from typing import Any, TypeVar, cast

from ssgovern.capabilities.configuration.review.changes import ItemChange, ReviewContext
from ssgovern.capabilities.telemetry import queries
from ssgovern.capabilities.telemetry.alarms import readings
from ssgovern.capabilities.telemetry.answers import TelemetryAnswer
from ssgovern.model import DEFAULT_GROUP, ServiceKey
from ssgovern.sdk.configuration.values import ChangeWarning
from ssgovern.sdk.rules.language.items import DocumentName
from ssgovern.sdk.rules.language.model import EVERY_SERVICE, AlarmCondition, AlarmRule
from ssgovern.sdk.rules.language.parsing import read_canonical
from ssgovern.sdk.telemetry.collectors import find_collectors
from ssgovern.wire.pb import telemetry_pb2 as pb

A = TypeVar("A", bound=TelemetryAnswer)

_NAMED_MAX = 3
_HOST_METRICS = (
    "The SDK, the Spring starter and `ss-govern run` sample machines, but"
    " OpenTelemetry's Java agent does not"
)


async def review(
    context: ReviewContext, changes: Sequence[ItemChange]
) -> AsyncIterator[ChangeWarning]:
    """Yield a warning for each such alarm. Without a collector, the rules' status says so."""
    alarms = [
        (key.service, document.service, rule)
        for key, _, after, *_ in changes
        if after and (name := DocumentName.from_item(key.service)) and name.kind == "alarm"
        for document in filter(None, [read_canonical(after.compiled).document])
        if context.allows("read", ServiceKey(key.namespace, DEFAULT_GROUP, document.service))
        for rule in document.rules
        if isinstance(rule, AlarmRule) and rule.on
    ]
    if not alarms:
        return
    collectors = await find_collectors(context.registry.capability("telemetry"))
    if any(collector.is_available for collector in collectors):
        sent = _SentFigures(context)
        for item, service, rule in alarms:
            if lack := await sent.lack("" if service == EVERY_SERVICE else service, rule.when):
                yield ChangeWarning("no-data", f"{rule.id} cannot fire {lack}", item)


class _SentFigures:
    """Asks what has arrived lately. Each query runs once for all alarms."""

    def __init__(self, context: ReviewContext) -> None:
        self._registry = context.registry
        self._answers: dict[tuple[str, str], TelemetryAnswer] = {}

    async def lack(self, service: str, when: AlarmCondition) -> str:
        """Return the rest of the warning, or nothing. An empty `service` stands for all."""
        quantity, whose = readings.quantity_of(when), service or "any service"
        names = dict.fromkeys(source.names[0] for source in quantity.sources) if quantity else ()
        if readings.is_of_machines(when):
            return await self._of_machines(service, when, [*names])
        if names:
            for name in names:
                if await self._is_sampled(service, name):
                    return ""
            return f"now: no process of {whose} sends the figure {when.metric}"
        if when.name:
            found = await self._ask(
                queries.AppMetricsQuery, service=service, name=when.name, points=1
            )
            return "" if found.metrics else f"now: {when.name} has not arrived from {whose} lately"
        # The lack of calls is itself what `rate` with `below` reports.
        if when.metric in readings.OF_CALLS and when.below is None:
            called = await self._ask(queries.ServiceCallsQuery, top=5_000)
            is_called = called.more or any(
                service in ("", calls.service) for calls in called.services
            )
            if not (is_called or await self._is_sampled(service, "")):
                return f"now: no telemetry has arrived from or about {whose} lately"
        return ""

    async def _is_sampled(self, service: str, name: str) -> bool:
        found = await self._ask(queries.RuntimesQuery, service=service, name=name, top=1)
        return bool(found.runtimes)

    async def _of_machines(self, service: str, when: AlarmCondition, names: Sequence[str]) -> str:
        known, sampled = set[str](), set[str]()
        for name in names:
            found = await self._ask(queries.MachinesQuery, service=service, name=name, top=2_000)
            watched = [
                sampled_machine
                for sampled_machine in found.machines
                if readings.selects(when, sampled_machine.machine)
            ]
            known.update(sampled_machine.machine for sampled_machine in watched)
            sampled.update(
                sampled_machine.machine for sampled_machine in watched if sampled_machine.samples
            )
        if not sampled:
            machine = f"machine of {service}" if service else "machine"
            return f"now: no {machine} sends the figure {when.metric}. {_HOST_METRICS}"
        lacking = sorted(known - sampled)
        named = ", ".join(lacking[:_NAMED_MAX])
        if len(lacking) > _NAMED_MAX:
            named += f" and {len(lacking) - _NAMED_MAX} more"
        return named and f"for the machines {named}, which do not send its figure. {_HOST_METRICS}"

    async def _ask(self, kind: type[queries.TelemetryQuery[A]], **fields: Any) -> A:
        query = kind(namespace=self._registry.namespace, **fields).model_dump_json()
        if (kind.kind, query) not in self._answers:
            request = pb.TelemetryQueryRequest(kind=kind.kind, query_json=query.encode())
            answer = await self._registry.capability("telemetry").ask(
                "query", request, pb.TelemetryQueryResponse, repeatable=True
            )
            self._answers[kind.kind, query] = kind.answer.model_validate_json(answer.answer_json)
        return cast("A", self._answers[kind.kind, query])
