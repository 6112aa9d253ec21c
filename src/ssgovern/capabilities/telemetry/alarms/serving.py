"""A node's operations on alarms, shared by the HTTP API, the native protocol and the console.

The operations read the alarms' stored state (the ledger) through the cluster client, so they work
even while no collector runs. The argument `reach` limits an operation to the services for which the
caller has the required right; None means all services.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache

from pydantic import ValidationError

from ssgovern.api.cluster_client import ClusterClient
from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.alarms import LEDGER, SILENCES, bodies
from ssgovern.capabilities.telemetry.alarms.items import read_item, write_item
from ssgovern.capabilities.telemetry.alarms.ledger import (
    EVERY,
    AlarmLedger,
    AlarmSilence,
    StoredSilences,
    decode,
    encode,
)
from ssgovern.capabilities.telemetry.exchange import TEST_RECEIVER_PATH
from ssgovern.capabilities.telemetry.service import TelemetryService, visible_in
from ssgovern.errors import (
    LimitExceededError,
    NotFoundError,
    PermissionDeniedError,
    RevisionConflictError,
    UnavailableError,
)
from ssgovern.model import DEFAULT_GROUP, Reach, ServiceKey, check_name

SILENCING = "write"
"""The right needed to silence an alarm."""
_PHASES = ("firing", "clearing", "pending", "no-data")
_LEVELS = ("critical", "warning", "info")
_WRITE_TRIES = 5
_FAILURES_MS = 3_600_000
_NOBODY = "no collector evaluates the alarms now, so they may be out of date: start a collector"


@lru_cache(maxsize=1)
def _ledger_in(content: bytes) -> AlarmLedger:
    return decode(AlarmLedger, content) if content else AlarmLedger()


class AlarmOperations:
    """The operations of one caller."""

    def __init__(
        self, service: TelemetryService, cluster_client: ClusterClient, reach: Reach | None
    ) -> None:
        self._service = service
        self._cluster_client = cluster_client
        self._reach = reach

    async def overview(self, query: bodies.AlarmsQuery) -> bodies.AlarmOverview:
        """Return the alarms that are not `ok`, the rules, the silences and the problems."""
        is_shown, ledger = self._filter(query), await self._ledger()
        now_ms = self._service.runtime.wall_ms()
        silences = [e for e in (await self._silences())[1] if is_shown(e.namespace, e.service)]
        alarms = [
            bodies.ShownAlarm(
                **each.model_dump(exclude={"progress", "episode"}),
                phase=each.progress.phase,
                is_open=each.progress.is_open,
                silenced=any(silence.covers(each, now_ms) for silence in silences),
            )
            for each in ledger.alarms
            if is_shown(each.namespace, each.service) and each.progress.phase != "ok"
        ]
        alarms.sort(key=lambda e: (not e.is_open, _PHASES.index(e.phase), _LEVELS.index(e.level)))
        evaluator = await self._evaluator(ledger)
        problems = [_NOBODY] if ledger.evaluator and not evaluator else [*ledger.problems]
        problems += [
            f"{each.rule_id}: {each.problem}"
            for each in ledger.holds
            if each.problem and is_shown(each.namespace, each.service)
        ]
        latest = {
            message.receiver: message
            for event in ledger.events
            if is_shown(event.namespace, event.service) and now_ms - event.time_ms < _FAILURES_MS
            for message in event.messages
            if message.attempts
        }
        problems += [f"receiver {name!r}: {e.error}" for name, e in latest.items() if e.error]
        return bodies.AlarmOverview(
            evaluator=evaluator,
            alarms=alarms,
            rules=[each for each in ledger.rules if is_shown(each.namespace, each.service)],
            silences=silences,
            receivers=ledger.receivers,
            problems=problems,
        )

    async def history(self, query: bodies.AlarmHistoryQuery) -> bodies.AlarmHistory:
        """Return the newest events, with the status of their messages."""
        is_shown, ledger = self._filter(query), await self._ledger()
        events = [each for each in ledger.events[::-1] if is_shown(each.namespace, each.service)]
        return bodies.AlarmHistory(events=events[: query.limit], more=len(events) > query.limit)

    def _filter(self, query: bodies.AlarmsQuery) -> Callable[[str, str], bool]:
        """Return a function that tells whether to show the caller the alarms of a service.

        The function takes a namespace and a service. Alarms of the service `*`, which stands for
        all services, are shown to every caller that may read at least one service of the namespace.
        """
        check_name("namespace", query.namespace)
        sees_some = self._reach is None or bool(visible_in(self._reach, query.namespace))

        def is_shown(namespace: str, service: str) -> bool:
            if namespace != query.namespace or service == EVERY:
                return namespace == query.namespace and sees_some
            return query.service in ("", service) and self._reaches(namespace, service)

        return is_shown

    def _reaches(self, namespace: str, service: str) -> bool:
        key = ServiceKey(namespace, DEFAULT_GROUP, service)
        return self._reach is None or self._reach.matches(key)

    async def _ledger(self) -> AlarmLedger:
        _, content = await read_item(await self._cluster_client.registry(LEDGER.namespace), LEDGER)
        return _ledger_in(content)

    async def _evaluator(self, ledger: AlarmLedger) -> str:
        found = await self._service.collectors(self._cluster_client) if ledger.evaluator else []
        return next((e.id for e in found if e.id == ledger.evaluator and e.is_available), "")

    # --- silences --------------------------------------------------------------------------

    async def silence(self, wanted: bodies.SilenceAsk, author: str) -> AlarmSilence:
        """Add a silence. Raises PermissionDeniedError, LimitExceededError."""
        check_name("namespace", wanted.namespace)
        if wanted.service != EVERY:
            check_name("service", wanted.service)
        runtime = self._service.runtime
        added = AlarmSilence(
            **wanted.model_dump(exclude={"duration_ms"}),
            id=runtime.random_bytes(4).hex(),
            until_ms=runtime.wall_ms() + wanted.duration_ms,
            author=author,
        )

        def add(silences: list[AlarmSilence]) -> AlarmSilence:
            self._check_right(added)
            if len(silences) >= (most := limits.ALARMS_SILENCES_MAX):
                raise LimitExceededError(f"there are {most} silences: end one first", limit=most)
            if added not in silences:
                silences.append(added)
            return added

        return await self._change_silences(add)

    async def end_silence(self, id_: str) -> AlarmSilence:
        """Remove a silence and return it. Raises NotFoundError, PermissionDeniedError."""

        def remove(silences: list[AlarmSilence]) -> AlarmSilence:
            found = next((each for each in silences if each.id == id_), None)
            if found is None:
                raise NotFoundError(f"there is no silence {id_[:40]!r}: it may have ended")
            self._check_right(found)
            silences.remove(found)
            return found

        return await self._change_silences(remove)

    def _check_right(self, silence: AlarmSilence) -> None:
        if not self._reaches(silence.namespace, silence.service):
            raise PermissionDeniedError(
                f"the right {SILENCING!r} for the silenced service is missing: an admin can give a "
                "role that has it",
                action=SILENCING,
            )

    async def _silences(self) -> tuple[int, list[AlarmSilence]]:
        """Return the version of the item that stores silences, and the unexpired silences."""
        registry = await self._cluster_client.registry(SILENCES.namespace)
        version, content = await read_item(registry, SILENCES)
        stored = decode(StoredSilences, content).silences if version else []
        return version, [e for e in stored if e.until_ms > self._service.runtime.wall_ms()]

    async def _change_silences(
        self, change: Callable[[list[AlarmSilence]], AlarmSilence]
    ) -> AlarmSilence:
        registry = await self._cluster_client.registry(SILENCES.namespace)
        for tries_left in reversed(range(_WRITE_TRIES)):
            version, silences = await self._silences()
            changed = change(silences)
            try:
                await write_item(
                    registry, SILENCES, encode(StoredSilences(silences=silences)), version
                )
            except RevisionConflictError:
                if not tries_left:
                    raise
            else:
                return changed
        raise AssertionError("the last try returns or raises")

    # --- receivers -------------------------------------------------------------------------

    async def test(self, receiver: str) -> bodies.ReceiverTest:
        """Ask a collector to send one test message to a receiver. The evaluator is preferred."""
        evaluator = (await self._ledger()).evaluator
        found = [e for e in await self._service.collectors(self._cluster_client) if e.is_available]
        if not found:
            raise UnavailableError(
                "no telemetry collector is running, and collectors send messages"
            )
        collector = min(found, key=lambda each: each.id != evaluator)
        timeout_ms = 3_000 * limits.ALARMS_SEND_S
        answer = await self._service.post(
            collector, TEST_RECEIVER_PATH, receiver.encode(), timeout_ms
        )
        try:
            return bodies.ReceiverTest.model_validate_json(answer)
        except ValidationError:
            raise UnavailableError(f"the answer of {collector.id} is not understood") from None
