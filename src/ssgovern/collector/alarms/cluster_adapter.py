"""Implements `AlarmCluster` for a real collector, using its SDK client and its queries."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Sequence

from ssgovern.bridges.sites.status import link_ages_s
from ssgovern.capabilities.rules.store import RuleStore
from ssgovern.capabilities.telemetry.alarms import LEDGER, SILENCES, bodies
from ssgovern.capabilities.telemetry.alarms.items import read_item, read_record, write_item
from ssgovern.capabilities.telemetry.alarms.ledger import (
    AlarmEvent,
    AlarmRecord,
    AlarmSilence,
    Notice,
    StoredSilences,
    SwitchHold,
)
from ssgovern.capabilities.telemetry.alarms.wording import AlarmSentence
from ssgovern.collector.alarms.alarm_states import AlarmRules, PlacedSwitch, RuleKey
from ssgovern.collector.alarms.app_metrics import AskCollectors
from ssgovern.collector.alarms.evaluator import Measurements
from ssgovern.collector.alarms.held_samples import HeldSamples
from ssgovern.collector.alarms.instance_counts import InstanceCounts
from ssgovern.collector.alarms.lane_members import LaneMembers
from ssgovern.collector.alarms.rule_queries import measure
from ssgovern.errors import NotFoundError
from ssgovern.model import ServiceKey
from ssgovern.sdk.client.capability import in_namespace
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.rules.language.items import DocumentName
from ssgovern.sdk.rules.language.model import AlarmRule, RuleDocument, SwitchRule, in_order
from ssgovern.sdk.rules.language.parsing import read_canonical
from ssgovern.sdk.telemetry.collectors import find_collectors
from ssgovern.sdk.transactions.client import Coordinator
from ssgovern.sdk.transactions.ids import TRANSACTIONS
from ssgovern.wire.codec import key_from_wire
from ssgovern.wire.pb import telemetry_pb2 as pb

_AUTHOR = "alarms"


class RealAlarmCluster:
    """Implements `AlarmCluster`. `registry` is an open client in the collectors' namespace."""

    def __init__(self, registry: Registry, ask: AskCollectors, wall_ms: Callable[[], int]) -> None:
        self._registry = registry
        self._ask = ask
        self._wall_ms = wall_ms
        self._held: dict[str, HeldSamples] = {}
        self._instances: defaultdict[str, InstanceCounts] = defaultdict(InstanceCounts)
        self._lanes: defaultdict[str, LaneMembers] = defaultdict(LaneMembers)
        self._documents: dict[ServiceKey, tuple[int, RuleDocument | None]] = {}
        """The documents of alarms and switches, each with the revision at which it was listed."""

    def wall_ms(self) -> int:
        """Return the time."""
        return self._wall_ms()

    async def read_ledger(self) -> tuple[int, bytes]:
        """Return the ledger's version and content."""
        return await read_item(self._registry, LEDGER)

    async def write_ledger(self, content: bytes, if_version: int) -> int:
        """Replace the ledger if it still has version `if_version`; return the new version."""
        return await write_item(self._registry, LEDGER, content, if_version)

    async def is_running(self, collector: str) -> bool:
        """Whether another collector is registered and available."""
        found = await find_collectors(self._registry.capability("telemetry"))
        return any(address.id == collector and address.is_available for address in found)

    async def silences(self) -> Sequence[AlarmSilence]:
        """Return the present silences."""
        return (await read_record(self._registry, SILENCES, StoredSilences)).silences

    async def measure(self, rules: AlarmRules, starts_ms: Sequence[int]) -> Measurements:
        """Return the data that the rules need."""
        return await measure(
            self._ask,
            lambda name, wanted: self._instances[name].read(self._in(name), wanted),
            lambda name: Coordinator(self._in(name).capability(TRANSACTIONS)).count_stuck(),
            lambda name: link_ages_s(self._in(name), self._wall_ms()),
            rules,
            starts_ms,
            self._held,
            lambda name: self._lanes[name].read(self._in(name), self._wall_ms()),
        )

    def _in(self, namespace: str) -> Registry:
        return in_namespace(self._registry, namespace)

    # --- changes ---------------------------------------------------------------------------

    async def notices(self, kinds: Sequence[str], since_ms: int) -> Sequence[Notice]:
        """Return the notices of some kinds since a time, in all namespaces."""
        wanted = bodies.NoticesRequest(kinds=list(kinds), since_ms=since_ms)
        return (await self._ask_node("alarm_notices", wanted, bodies.NoticeList)).notices

    async def console_url(self) -> str:
        """Return the address of a node's console, or "" if the node has none."""
        return (
            await self._ask_node("alarm_notices", bodies.NoticesRequest(), bodies.NoticeList)
        ).console_url

    async def changes_before(
        self, namespace: str, service: str, at_ms: int, alarm: AlarmEvent | None
    ) -> bodies.ChangeList:
        """Return the recent changes to a service and to the services that it calls."""
        wanted = bodies.AlarmChangesRequest(
            namespace=namespace, service=service, at_ms=at_ms, alarm=alarm
        )
        return await self._ask_node("alarm_changes", wanted, bodies.ChangeList)

    async def _ask_node[R: AlarmRecord](
        self, operation: str, wanted: AlarmRecord, kind: type[R]
    ) -> R:
        request = pb.AlarmsRequest(request_json=wanted.model_dump_json().encode())
        response = await self._registry.capability("telemetry").ask(
            operation, request, pb.TelemetryQueryResponse, repeatable=True
        )
        return kind.model_validate_json(response.answer_json)

    # --- rules -----------------------------------------------------------------------------

    async def rules(self) -> AlarmRules:
        """Return the alarm rules of all namespaces. Only documents that have changed are read
        again.
        """
        listed = await self._registry.capability("telemetry").ask_for_all(
            "alarm_documents",
            lambda token, shards: pb.AlarmDocumentsRequest(page_token=token, shards=shards),
            pb.AlarmDocumentsResponse,
            lambda page: page.documents,
            lambda entry: key_from_wire(entry.item),
        )
        revisions = {key_from_wire(entry.item): entry.revision for entry in listed}
        self._documents = {k: v for k, v in self._documents.items() if revisions.get(k) == v[0]}
        alarms: dict[RuleKey, AlarmRule] = {}
        switches: list[PlacedSwitch] = []
        for key, revision in revisions.items():
            if key not in self._documents:
                self._documents[key] = revision, await self._document(key)
            if (document := self._documents[key][1]) is None:
                continue
            for rule in in_order([document]):
                if isinstance(rule, AlarmRule):
                    alarms.setdefault((key.namespace, document.service, rule.name), rule)
                elif isinstance(rule, SwitchRule) and rule.auto is not None:
                    switches.append(PlacedSwitch(key.namespace, key.group, document.service, rule))
        return AlarmRules(alarms, switches)

    async def _document(self, key: ServiceKey) -> RuleDocument | None:
        try:
            found = await self._in(key.namespace).configuration.get(key.service, group=key.group)
        except NotFoundError:
            return None
        return read_canonical(found.compiled).document

    # --- switches --------------------------------------------------------------------------

    async def set_switch(self, hold: SwitchHold, *, on: bool) -> str:
        """Turn a switch on or off, and return a description of the change, if there was one.

        A switch is turned off only if an alarm had turned it on.
        """
        store = RuleStore(self._in(hold.namespace), hold.group, author=_AUTHOR)
        title, _, name = hold.rule_id.partition("#")
        document = DocumentName.from_title(title)
        if _is_on((await store.get(document)).compiled, hold) == on:
            return ""
        if not on and not await self._was_thrown_by_alarm(store, document, hold):
            return AlarmSentence.STAYS_ON(name)
        comment = f"{_comment_start(hold, on=on)}{hold.alarm}"
        thrown = await store.set_switch(hold.service, hold.rule_id, on=on, comment=comment)
        if thrown.version.version:
            return (AlarmSentence.SWITCH_ON if on else AlarmSentence.SWITCH_OFF)(name)
        proposed = AlarmSentence.PROPOSED_ON if on else AlarmSentence.PROPOSED_OFF
        return proposed(thrown.version.proposal, name)

    async def _was_thrown_by_alarm(
        self, store: RuleStore, name: DocumentName, hold: SwitchHold
    ) -> bool:
        """Return whether an alarm, rather than an operator, last turned the switch on.

        The answer comes from the document's history, not from the ledger. The history is written
        atomically with the switch. It also reveals if an operator turned the switch off and on
        again between two evaluations.
        """
        items, comment = self._in(hold.namespace).configuration, ""
        for listed in await items.history(name.item, group=store.group_of(name)):
            if listed.audience is not None:
                continue
            if listed.deleted or not _is_on((await store.get(name, listed.version)).compiled, hold):
                break
            comment = listed.comment
        return comment.startswith(_comment_start(hold, on=True))


def _comment_start(hold: SwitchHold, *, on: bool) -> str:
    return f"switch {hold.rule_id.partition('#')[2]} {'on' if on else 'off'}, by the alarm "


def _is_on(compiled: bytes, hold: SwitchHold) -> bool:
    document = read_canonical(compiled).document
    return document is not None and any(
        rule.on and rule.id == hold.rule_id for rule in document.rules
    )
