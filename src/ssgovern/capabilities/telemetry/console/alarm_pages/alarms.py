"""The list of alarms with their rules, receivers, silences and history, and its actions."""

from __future__ import annotations

from collections import Counter
from functools import partial

from starlette.responses import Response

from ssgovern import limits
from ssgovern.capabilities.telemetry import limits as telemetry_limits
from ssgovern.capabilities.telemetry.alarms import bodies
from ssgovern.capabilities.telemetry.alarms.ledger import EVERY
from ssgovern.capabilities.telemetry.alarms.operations import SILENCING
from ssgovern.capabilities.telemetry.alarms.wording import AlarmSentence
from ssgovern.capabilities.telemetry.console.addresses import HOME
from ssgovern.capabilities.telemetry.console.alarm_pages import one_alarm, receivers
from ssgovern.capabilities.telemetry.console.alarm_pages.alarm_words import AlarmWords
from ssgovern.capabilities.telemetry.console.alarm_pages.choices import choices
from ssgovern.capabilities.telemetry.console.alarm_pages.one_alarm import may, operations_of
from ssgovern.capabilities.telemetry.console.frame import PageVisit, TelemetryPage, reach_of
from ssgovern.errors import InvalidArgumentError
from ssgovern.model import Reach, check_name
from ssgovern.server.api.http.console.calls import ConsoleCall, form_of
from ssgovern.server.api.http.console.site import Site, action_response
from ssgovern.server.api.http.request import give_time, note_changed

_SECTIONS = ("problems", "alarms", "history", "rules", "receivers", "silences", "new-silence")
_DURATIONS_MS = {"1h": 3_600_000, "6h": 21_600_000, "24h": 86_400_000, "7d": 604_800_000}
_EVENTS_SHOWN = 50


def add(site: Site) -> None:
    """Add the page and its actions to a console."""

    def values(call: ConsoleCall) -> dict[str, object]:
        return {"may_add": may(site, call, "config-publish")}

    page = TelemetryPage("alarms", "alarms", _SECTIONS, _fill, values=values)
    actions = _AlarmActions(site)
    site.page(f"{HOME}/alarms", page.at(site))
    site.page(f"{HOME}/alarm", one_alarm.page_at(site))
    site.on("POST", f"/do{HOME}/silences/{{namespace}}", actions.silence)
    site.on("POST", f"/do{HOME}/silence/{{silence}}/end", actions.end_silence)
    site.on("POST", f"/do{HOME}/receivers/{{receiver}}/test", actions.test)
    site.on("GET", f"{HOME}/choices/{{namespace}}/{{service}}/{{what}}", partial(choices, site))
    receivers.add(site)


async def _fill(visit: PageVisit) -> None:
    operations, namespace = operations_of(visit.site, visit.reach()), visit.address.namespace
    found = await operations.overview(bodies.AlarmsQuery(namespace=namespace))
    history = await operations.history(
        bodies.AlarmHistoryQuery(namespace=namespace, limit=_EVENTS_SHOWN)
    )
    may_silence, may_test = (may(visit.site, visit.call, right) for right in (SILENCING, "admin"))
    words, most = AlarmWords(visit.call.renderer.language), limits.CONSOLE_ROWS_MAX
    # An idle service is no news, so it is only counted beside its rule.
    listed = [alarm for alarm in found.alarms if alarm.is_open or alarm.phase != "no-data"]
    wanted = visit.address.text("q").casefold()
    listed = [
        alarm
        for alarm in listed
        if wanted in f"{alarm.service} {alarm.name} {alarm.subject}".casefold()
    ]
    own = {(rule.service, rule.name) for rule in found.rules}
    states = Counter(
        (alarm.service if (alarm.service, alarm.name) in own else EVERY, alarm.name, alarm.phase)
        for alarm in found.alarms
    )
    of_receivers = {
        AlarmSentence.OF_RECEIVER(name, error) for name, error in found.failures.items()
    }
    problems = [problem for problem in found.problems if problem not in of_receivers]
    rules = [rule for rule in found.rules if wanted in f"{rule.service} {rule.name}".casefold()]
    rules.sort(key=lambda rule: (not states[rule.service, rule.name, "firing"], not rule.problem))
    rows = await visit.rendered("alarm_rows", listed[:most], words, may_silence)
    visit.show("problems", "alarm_problems", problems, words)
    visit.show("alarms", "alarm_table", found, rows, max(0, len(listed) - most))
    visit.show("history", "alarm_history", history, words)
    visit.show(
        "rules", "alarm_rules", rules[:most], states, found.evaluator, words, len(rules[most:])
    )
    visit.show("receivers", "alarm_receivers", found, words, may_test)
    names = _names_in(visit.site, visit.reach(), namespace, found)
    visit.show("silences", "alarm_silences", found.silences, may_silence)
    visit.show("new-silence", "alarm_new_silence", may_silence, *(parts[:most] for parts in names))


def _names_in(
    site: Site, reach: Reach | None, namespace: str, found: bodies.AlarmOverview
) -> tuple[list[str], list[str]]:
    """Return the services and the alarms that a silence can name."""
    services = {counts.key.service for counts in site.summary.within(reach).of_namespace(namespace)}
    services |= {rule.service for rule in found.rules} | {alarm.service for alarm in found.alarms}
    names = {rule.name for rule in found.rules} | {alarm.name for alarm in found.alarms}
    return sorted(services - {EVERY}), sorted(names)


class _AlarmActions:
    def __init__(self, site: Site) -> None:
        self._site = site

    async def silence(self, call: ConsoleCall) -> Response:
        """Add a silence, from the form or from the button of an alarm."""
        given = call.query | {
            name: values[0].strip() for name, values in (await form_of(call)).items()
        }
        if (duration_ms := _DURATIONS_MS.get(given.get("for", ""))) is None:
            raise InvalidArgumentError(
                f"for must be one of {', '.join(_DURATIONS_MS)}", field="for"
            )
        namespace = call.names["namespace"]
        check_name("namespace", namespace)
        for field in ("service", "name"):
            if not given.get(field):
                raise InvalidArgumentError(
                    call.renderer.say("telemetry_alarm_star_all"), field=field
                )
        wanted = bodies.SilenceRequest(
            namespace=namespace,
            service=given["service"][: limits.NAME_CHARS_MAX],
            name=given["name"][: limits.NAME_CHARS_MAX],
            duration_ms=duration_ms,
            comment=given.get("comment", "")[: bodies.COMMENT_CHARS_MAX],
        )
        added = await operations_of(self._site, None).silence(self._site.actor(call), wanted)
        note_changed(call.scope, [(f"{added.service} {added.name}", "", given["for"])])
        known = await self._known(call, namespace)
        unknown = [
            name
            for name, of in zip((added.service, added.name), known, strict=True)
            if name not in (EVERY, *of)
        ]
        if unknown:
            warning = call.renderer.say(
                "telemetry_alarm_did_silence_none", names=", ".join(unknown)
            )
            return action_response(warning, warns=True)
        return action_response(call.renderer.say("telemetry_alarm_did_silence"))

    async def _known(self, call: ConsoleCall, namespace: str) -> tuple[list[str], list[str]]:
        reach = reach_of(self._site, call, SILENCING)
        found = await operations_of(self._site, reach).overview(
            bodies.AlarmsQuery(namespace=namespace)
        )
        return _names_in(self._site, reach, namespace, found)

    async def end_silence(self, call: ConsoleCall) -> Response:
        """End a silence."""
        actor = self._site.actor(call)
        await operations_of(self._site, None).end_silence(actor, call.names["silence"])
        return action_response(call.renderer.say("telemetry_alarm_did_end"))

    async def test(self, call: ConsoleCall) -> Response:
        """Send a test message."""
        actor = self._site.actor(call)
        give_time(call.scope, 4_000 * telemetry_limits.ALARMS_SEND_S)
        result = await operations_of(self._site, None).test(actor, call.names["receiver"])
        outcome = call.renderer.say(f"telemetry_alarm_is_{result.status}")
        error = AlarmWords(call.renderer.language).sentence(result.error)
        sentence = ": ".join(filter(None, (call.names["receiver"], outcome, error)))
        return action_response(sentence, failed=result.status != "sent")
