"""The dialog and the actions with which an admin adds and removes the receivers of alarms."""

from __future__ import annotations

import asyncio
import re
from functools import partial

from starlette.responses import Response

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.alarms import bodies, guards
from ssgovern.capabilities.telemetry.alarms.delivery.added_receivers import check_receiver
from ssgovern.capabilities.telemetry.console.addresses import HOME
from ssgovern.capabilities.telemetry.console.alarm_pages.one_alarm import operations_of
from ssgovern.errors import InvalidArgumentError
from ssgovern.server.api.http.console.calls import ConsoleCall, form_of
from ssgovern.server.api.http.console.site import Site, action_response, html
from ssgovern.server.api.http.request import WANTED, give_time, note_changed

_TYPES = ("webhook", "slack", "dingtalk", "feishu", "wecom", "email", "alertmanager")
_NAME = re.compile(r"\w[\w.@-]{0,63}")
_POLL_S = 0.25
_LISTED_S = 5 * limits.ALARMS_ROUND_MS / 1000
"""How long an action waits for the evaluator to list a change."""


def add(site: Site) -> None:
    """Add the dialog and its actions to a console."""
    site.on("GET", f"{HOME}/receivers/new", partial(_dialog, site))
    site.on("POST", f"/do{HOME}/receivers", partial(_add, site))
    site.on("POST", f"/do{HOME}/receivers/{{receiver}}/remove", partial(_remove, site))


async def _dialog(site: Site, call: ConsoleCall) -> Response:
    guards.ADD_RECEIVER.check(site.actor(call))
    return html(call.renderer.piece("telemetry_alarm_receiver_form", _TYPES))


async def _add(site: Site, call: ConsoleCall) -> Response:
    guards.ADD_RECEIVER.check(site.actor(call))
    operations, say = operations_of(site, None), call.renderer.say
    form = await form_of(call, len(bodies.RECEIVER_KEYS) + 1)
    name = form.get("name", [""])[0].strip()
    if not _NAME.fullmatch(name):
        raise InvalidArgumentError(say("telemetry_alarm_receiver_misnamed"), field="name")
    call.scope[WANTED] = [(name, "", "added")]
    table = {key: form[key][0] for key in bodies.RECEIVER_KEYS if key in form}
    if table.get("type") not in _TYPES:
        raise InvalidArgumentError(f"type must be one of {', '.join(_TYPES)}", field="type")
    change = bodies.ReceiverChange(name=name, table=table)
    check_receiver(change)
    if name in await operations.receivers():
        raise InvalidArgumentError(say("telemetry_alarm_receiver_exists", name=name), field="name")
    return await _changed(site, call, change)


async def _remove(site: Site, call: ConsoleCall) -> Response:
    return await _changed(site, call, bodies.ReceiverChange(name=call.names["receiver"]))


async def _changed(site: Site, call: ConsoleCall, change: bodies.ReceiverChange) -> Response:
    """Make a change, and say whether the collector that sends the messages has taken it up."""
    give_time(call.scope, 1000 * int(_LISTED_S + 3 * limits.ALARMS_SEND_S))
    operations, done = operations_of(site, None), "added" if change.table else "removed"
    missed = await operations.change_receiver(site.actor(call), change)
    note_changed(call.scope, [(change.name, "", done)])
    say = partial(call.renderer.say, name=change.name)
    if missed:
        why = "; ".join(missed)
        return action_response(say("telemetry_alarm_receiver_partly", why=why), failed=True)
    for _ in range(int(_LISTED_S / _POLL_S)):
        if (change.name in await operations.receivers()) == bool(change.table):
            return action_response(say(f"telemetry_alarm_receiver_{done}"))
        await asyncio.sleep(_POLL_S)
    return action_response(say("telemetry_alarm_receiver_unlisted"), failed=True)
