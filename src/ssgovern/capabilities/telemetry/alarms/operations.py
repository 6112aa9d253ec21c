"""A node's operations on alarms, shared by the HTTP API, the native protocol and the console.

The operations read the alarms' stored state (the ledger) through the cluster client, so they work
even while no collector runs. The argument `reach` limits a read to the services that the caller may
read; None means all services.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache

from pydantic import ValidationError

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.alarms import LEDGER, NOTICES, SILENCES, bodies, guards
from ssgovern.capabilities.telemetry.alarms.items import change_record, read_item, read_record
from ssgovern.capabilities.telemetry.alarms.ledger import (
    EVERY,
    LEVELS,
    AlarmLedger,
    AlarmSilence,
    Notice,
    Sendable,
    StoredNotices,
    StoredSilences,
    TrackedAlarm,
    decode,
)
from ssgovern.capabilities.telemetry.alarms.wording import AlarmSentence
from ssgovern.capabilities.telemetry.exchange import CHANGE_RECEIVER_PATH, TEST_RECEIVER_PATH
from ssgovern.capabilities.telemetry.service import TelemetryService, visible_in
from ssgovern.errors import (
    LimitExceededError,
    NotFoundError,
    SsGovernError,
    UnavailableError,
)
from ssgovern.model import DEFAULT_GROUP, Reach, ServiceKey, check_name
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.server.service.guards import SOMEWHERE, Actor, Guard, Permit

SILENCING = guards.SILENCE.right
"""The right needed to silence an alarm."""
_PHASES = ("firing", "clearing", "pending", "no-data")
_FAILURES_MS = 3_600_000
_CHANGE_MS = 10_000


@lru_cache(maxsize=1)
def _ledger_in(content: bytes) -> AlarmLedger:
    return decode(AlarmLedger, content) if content else AlarmLedger()


def _is_of_other_receiver(problem: str, receivers: Sequence[str]) -> bool:
    return any(
        problem.startswith(sentence("", "").partition("'")[0])
        and not any(problem.startswith(sentence(name, "")) for name in receivers)
        for sentence in (AlarmSentence.OF_RECEIVER, AlarmSentence.CANNOT_REPEAT)
    )


def _admit(guard: Guard, actor: Actor, silence: AlarmSilence) -> Permit:
    key = ServiceKey(silence.namespace, DEFAULT_GROUP, silence.service)
    return guard.admit(actor, key, f"{silence.namespace}/{silence.service}/{silence.name}")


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
        silences = [
            silence
            for silence in await self._silences()
            if is_shown(silence.namespace, silence.service)
        ]
        alarms = self._shown(
            (alarm for alarm in ledger.alarms if is_shown(alarm.namespace, alarm.service)), silences
        )
        evaluator = await self._evaluator(ledger)
        problems = (
            [AlarmSentence.NO_EVALUATOR()]
            if ledger.evaluator and not evaluator
            else [*ledger.problems]
        )
        problems += [
            f"{hold.rule_id}: {hold.problem}"
            for hold in ledger.holds
            if hold.problem and is_shown(hold.namespace, hold.service)
        ]
        if count := ledger.unlisted.get(query.namespace):
            problems.append(AlarmSentence.UNLISTED(count))
        sendables: list[Sendable] = [*ledger.events, *ledger.notices]
        latest = {
            message.receiver: message
            for event in sorted(sendables, key=lambda sendable: sendable.time_ms)
            if is_shown(event.namespace, event.service or EVERY)
            and now_ms - event.time_ms < _FAILURES_MS
            for message in event.messages
            if message.attempts
        }
        failures = {name: message.error for name, message in latest.items() if message.error}
        receivers = ledger.receivers
        if self._reach is not None:
            # A receiver that gets the reader's own alarms is no secret from the reader.
            usable = {*self._usable(ledger, query.namespace), *latest}
            receivers = [receiver for receiver in receivers if receiver in usable]
            problems = [
                problem for problem in problems if not _is_of_other_receiver(problem, receivers)
            ]
        problems += [AlarmSentence.OF_RECEIVER(name, error) for name, error in failures.items()]
        return bodies.AlarmOverview(
            evaluator=evaluator,
            alarms=alarms,
            rules=[rule for rule in ledger.rules if is_shown(rule.namespace, rule.service)],
            silences=silences,
            receivers=receivers,
            receivers_elsewhere=[
                receiver for receiver in receivers if not ledger.serves(receiver, query.namespace)
            ],
            failures=failures,
            problems=problems,
        )

    async def firing(self, namespace: str = "") -> list[bodies.ShownAlarm]:
        """Return the open alarms of a namespace, or of all for "", the most urgent first."""
        found = [alarm for alarm in (await self._ledger()).alarms if alarm.progress.is_open]
        names = {alarm.namespace for alarm in found if namespace in ("", alarm.namespace)}
        filters = {name: self._filter(bodies.AlarmsQuery(namespace=name)) for name in names}
        found = [
            alarm
            for alarm in found
            if alarm.namespace in names and filters[alarm.namespace](*alarm.key[:2])
        ]
        return self._shown(found, await self._silences()) if found else []

    async def is_complete(self) -> bool:
        """Whether a collector evaluates the alarms in time, and no limit hides data from them."""
        ledger = await self._ledger()
        is_evaluated = not ledger.rules or bool(await self._evaluator(ledger))
        return is_evaluated and not (ledger.is_late or ledger.limits_hit or ledger.unlisted)

    def _shown(
        self, alarms: Iterable[TrackedAlarm], silences: Sequence[AlarmSilence]
    ) -> list[bodies.ShownAlarm]:
        now_ms = self._service.runtime.wall_ms()
        shown = [
            bodies.ShownAlarm(
                **alarm.model_dump(exclude={"progress", "episode", "announced_ms"}),
                phase=alarm.progress.phase,
                is_open=alarm.progress.is_open,
                silenced=any(silence.covers(alarm, now_ms) for silence in silences),
            )
            for alarm in alarms
            if alarm.progress.phase != "ok"
        ]
        shown.sort(
            key=lambda alarm: (
                not alarm.is_open,
                _PHASES.index(alarm.phase),
                LEVELS.index(alarm.level),
            )
        )
        return shown

    async def history(self, query: bodies.AlarmHistoryQuery) -> bodies.AlarmHistory:
        """Return the newest events, with the status of their messages."""
        is_shown, ledger = self._filter(query), await self._ledger()
        events = [
            event for event in ledger.events[::-1] if is_shown(event.namespace, event.service)
        ]
        # The changes name items and services that the caller may have no right to see.
        hidden: dict[str, object] = {"recent_changes": [], "exceptions": {}}
        shown = [event.model_copy(update=hidden) for event in events[: query.limit]]
        return bodies.AlarmHistory(events=shown, more=len(events) > query.limit)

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
        return next(
            (
                collector.id
                for collector in found
                if collector.id == ledger.evaluator and collector.is_available
            ),
            "",
        )

    # --- silences --------------------------------------------------------------------------

    async def silence(self, actor: Actor, wanted: bodies.SilenceRequest) -> AlarmSilence:
        """Add a silence. Raises PermissionDeniedError, LimitExceededError."""
        check_name("namespace", wanted.namespace)
        if wanted.service != EVERY:
            check_name("service", wanted.service)
        runtime = self._service.runtime
        added = AlarmSilence(
            **wanted.model_dump(exclude={"duration_ms"}),
            id=runtime.random_bytes(4).hex(),
            until_ms=runtime.wall_ms() + wanted.duration_ms,
            author=actor.name,
        )

        def add(silences: list[AlarmSilence]) -> AlarmSilence:
            own = [silence for silence in silences if silence.namespace == added.namespace]
            for some, most in (
                (own, limits.ALARMS_SILENCES_MAX),
                (silences, limits.ALARMS_ALL_SILENCES_MAX),
            ):
                if len(some) >= most:
                    message = f"there are {most} silences: end one first"
                    raise LimitExceededError(message, limit=most)
            if added not in silences:
                silences.append(added)
            return added

        with _admit(guards.SILENCE, actor, added):
            return await self._change_silences(add)

    async def end_silence(self, actor: Actor, id_: str) -> AlarmSilence:
        """Remove a silence and return it. Raises NotFoundError, PermissionDeniedError."""

        def remove(silences: list[AlarmSilence]) -> AlarmSilence:
            found = next((silence for silence in silences if silence.id == id_), None)
            if found is None:
                raise NotFoundError(f"there is no silence {id_[:40]!r}: it may have ended")
            silences.remove(found)
            return found

        guards.END_SILENCE.check(actor, SOMEWHERE, id_)
        with _admit(guards.END_SILENCE, actor, remove(await self._silences())):
            return await self._change_silences(remove)

    async def _silences(self) -> list[AlarmSilence]:
        registry = await self._cluster_client.registry(SILENCES.namespace)
        return self._unexpired(await read_record(registry, SILENCES, StoredSilences))

    def _unexpired(self, stored: StoredSilences) -> list[AlarmSilence]:
        return [
            silence
            for silence in stored.silences
            if silence.until_ms > self._service.runtime.wall_ms()
        ]

    async def _change_silences(
        self, change: Callable[[list[AlarmSilence]], AlarmSilence]
    ) -> AlarmSilence:
        def edit(stored: StoredSilences) -> AlarmSilence:
            stored.silences = self._unexpired(stored)
            return change(stored.silences)

        registry = await self._cluster_client.registry(SILENCES.namespace)
        return await change_record(registry, SILENCES, StoredSilences, edit)

    # --- receivers -------------------------------------------------------------------------

    async def notify(self, notice: Notice) -> None:
        """Store a notice for the evaluator to send. Raises SsGovernError; repeating is safe.

        The notice is dropped if no collector runs within `limits.ALARMS_NOTICE_MS` of its time.
        """

        def add(stored: StoredNotices) -> None:
            since_ms = self._service.runtime.wall_ms() - limits.ALARMS_NOTICE_MS
            if all(stored_notice.id != notice.id for stored_notice in stored.notices):
                recent = [
                    stored_notice
                    for stored_notice in stored.notices
                    if stored_notice.time_ms > since_ms
                ]
                stored.notices = [*recent, notice][-limits.ALARMS_NOTICES_MAX :]

        registry = await self._cluster_client.registry(NOTICES.namespace)
        await change_record(registry, NOTICES, StoredNotices, add)

    async def receivers(self) -> list[str]:
        """Return the names of the receivers that the evaluator knows."""
        return (await self._ledger()).receivers

    async def usable_receivers(self, namespace: str) -> list[str]:
        """Return the receivers to offer for the alarms of a namespace."""
        return self._usable(await self._ledger(), namespace)

    def _usable(self, ledger: AlarmLedger, namespace: str) -> list[str]:
        if self._reach is not None:
            in_any_group = Reach(key._replace(group=DEFAULT_GROUP) for key in self._reach.patterns)
            if not visible_in(in_any_group, namespace):
                return []
        return [receiver for receiver in ledger.receivers if ledger.serves(receiver, namespace)]

    async def change_receiver(self, actor: Actor, change: bodies.ReceiverChange) -> list[str]:
        """Store or remove a receiver at every collector; return why some have missed the change.

        Raises SsGovernError if no collector has made it.
        """
        guard = guards.ADD_RECEIVER if change.table else guards.REMOVE_RECEIVER
        with guard.admit(actor, None, change.name):
            return await self._change_receiver(change)

    async def _change_receiver(self, change: bodies.ReceiverChange) -> list[str]:
        found = await self._service.collectors(self._cluster_client)
        running = [collector for collector in found if collector.is_available]
        if not running:
            raise UnavailableError("receivers are kept by collectors, and none is running")
        body, errors = change.model_dump_json().encode(), dict[str, SsGovernError]()
        for collector in running:
            try:
                await self._service.post(collector, CHANGE_RECEIVER_PATH, body, _CHANGE_MS)
            except SsGovernError as error:
                errors[collector.id] = error
        if len(errors) == len(running):
            raise errors[running[0].id]
        down = [f"{collector.id} is down" for collector in found if not collector.is_available]
        return [*(f"{id_}: {error.message}" for id_, error in errors.items()), *down]

    async def test(self, actor: Actor, receiver: str) -> bodies.ReceiverTest:
        """Ask a collector to send one test message to a receiver. The evaluator is preferred.

        Without a collector, this node sends it.
        """
        with guards.TEST_RECEIVER.admit(actor, None, receiver):
            return await self._test(receiver)

    async def _test(self, receiver: str) -> bodies.ReceiverTest:
        evaluator = (await self._ledger()).evaluator
        found = [
            address
            for address in await self._service.collectors(self._cluster_client)
            if address.is_available
        ]
        if not found:
            if self._service.sender is None:
                raise UnavailableError(
                    "no telemetry collector is running, and this node has no"
                    " telemetry.receivers_file"
                )
            outcome, error, _ = await self._service.sender.send_test(receiver)
            status = "failed" if outcome == "retry" else outcome
            sender = f"node {self._service.node_id}"
            return bodies.ReceiverTest(collector=sender, status=status, error=error)
        collector = min(found, key=lambda address: address.id != evaluator)
        timeout_ms = 3_000 * limits.ALARMS_SEND_S
        answer = await self._service.post(
            collector, TEST_RECEIVER_PATH, receiver.encode(), timeout_ms
        )
        try:
            return bodies.ReceiverTest.model_validate_json(answer)
        except ValidationError:
            raise UnavailableError(f"the answer of {collector.id} is not understood") from None
