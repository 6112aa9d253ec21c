"""Handles `pollAll`, and the two polls that it joins: `pollServices` and `pollItems`.

A stream passes its polls through `check_poll` and `open_poll` too.
"""

from __future__ import annotations

from contextlib import closing

from ssgovern.capabilities.polling.bodies import PollRequest, ProgramState
from ssgovern.capabilities.polling.changes import (
    NOT_LOADED,
    Changes,
    empty_answer,
    next_changes,
    order_to_resend,
    with_secrets,
)
from ssgovern.capabilities.polling.items.bodies import ItemsPollRequest, ItemsState
from ssgovern.capabilities.polling.leases import PolledLease
from ssgovern.capabilities.polling.poll import Poll
from ssgovern.capabilities.polling.programs import Program
from ssgovern.capabilities.polling.services.bodies import ServicesPollRequest, ServicesState
from ssgovern.core.registry.silence import ClientOrigin
from ssgovern.errors import SsGovernError, UnavailableError
from ssgovern.model import NodeId, valid_key
from ssgovern.server.api.http.answers import Answer
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.request import ApiRequest


async def poll_services(context: ApiContext, request: ApiRequest) -> Answer:
    """Acknowledge the tags that a program has applied, and wait for its services to change."""
    asked = request.body
    assert isinstance(asked, ServicesPollRequest), "parsed as the operation declares"
    poll, changed = Poll(context, request, asked.id), list[bytes]()
    if asked.services:
        poll.check_serving()
        program = await poll.admit()
        services = poll.follow_services(program, asked)
        program.serial = 0
        with closing(poll):
            poll.open(services)
            while not (changed := poll.changed_services(services, as_deltas=False)):
                if not await poll.wait():
                    break
    elif (leaving := poll.programs.find(poll.session_id)) is not None:
        poll.programs.end(leaving, leaving.services)
    return Answer(b'{"services":[%b]}' % b",".join(changed))


async def poll_items(context: ApiContext, request: ApiRequest) -> Answer:
    """Note the versions that a program uses, and wait for its items to change."""
    asked = request.body
    assert isinstance(asked, ItemsPollRequest), "parsed as the operation declares"
    poll = Poll(context, request, asked.id)
    if not asked.items:
        if (leaving := poll.programs.find(poll.session_id)) is not None:
            poll.programs.end(leaving, leaving.items)
        return Answer(b'{"items":[]}')
    poll.check_serving()
    program = await poll.admit()
    items = poll.follow_items(program, asked)
    if program.has_joint_items:
        program.has_joint_items, program.serial = False, 0
    with closing(poll):
        poll.open(items)
        while not (changed := poll.changed_items(program, items)):
            if not await poll.wait():
                break
        if not items.is_loaded:
            raise UnavailableError(NOT_LOADED)
        return Answer(b'{"items":[%b]}' % b",".join(await poll.with_secrets(changed)))


async def poll_all(context: ApiContext, request: ApiRequest) -> Answer:
    """Renew a program's lease, note what it has applied, and wait for anything that it lacks."""
    asked = request.body
    assert isinstance(asked, PollRequest), "parsed as the operation declares"
    poll = Poll(context, request, asked.id)
    if (changes := check_poll(poll, asked)) is None:
        if poll.program is None:
            await poll.admit()
        with closing(poll):
            changes = open_poll(poll, asked) or await _next_answer(poll)
    return Answer(changes.encoded())


async def _next_answer(poll: Poll) -> Changes:
    while True:
        changes = next_changes(poll)
        if changes is not None and (whole := await with_secrets(poll, changes)) is not None:
            return whole
        if not poll.is_latest or not await poll.wait():
            return empty_answer(poll)


def check_poll(poll: Poll, request: PollRequest) -> Changes | None:
    """Keep a poll's lease, or else return its answer. A new program must be admitted next."""
    programs, program, state = poll.programs, poll.program, request.state
    poll.lease = None
    if state is not None and not (state.services or state.items or state.lease):
        if program is not None:
            programs.end(program, program.services, program.items)
        _keep_lease(poll, request)
        return empty_answer(poll)
    poll.check_serving()
    serial = 0 if program is None else program.serial
    # The node keeps no items that it has refused, so it needs their names for another attempt.
    known_serial = request.serial if request.changes is None else request.serial - 1
    is_known = program is not None and known_serial == serial > 0 and not program.items_problem
    if request.serial < serial or (state is None and not is_known):
        return order_to_resend(poll)
    poll.lease, poll.is_first = _lease_of(poll, program, state), not serial
    # First, because the poll may have to wait for its admission, or be refused.
    _keep_lease(poll, request)
    return None


def open_poll(poll: Poll, request: PollRequest) -> Changes | None:
    """Apply the poll of a program that the node serves, and open it; or else return its answer."""
    program = poll.program
    assert program is not None, "callers have admitted it"
    if request.state is not None:
        if request.serial < program.serial:
            return order_to_resend(poll)
        _set_state(poll, program, request.serial, request.state)
    elif request.changes is not None:
        poll.change_services(program, request.changes.services)
        if request.changes.items is not None:
            _set_items(poll, program, request.changes.items)
        program.serial = request.serial
    poll.open(program.services, program.joint_items)
    return None


def _keep_lease(poll: Poll, request: PollRequest) -> None:
    if poll.stream is not None:
        if request.state is not None:
            poll.stream.origin = _origin_of(request.state, poll.programs.node)
            services = request.state.services
            poll.stream.lane = services.labels.get("lane", "") if services else ""
        poll.programs.streams.keep(poll.stream, poll.lease, poll.caller, request.serial)
    elif poll.lease is not None:
        poll.programs.renewals.add(poll.lease, poll.caller)


def _origin_of(state: ProgramState, node: int) -> ClientOrigin | None:
    if state.lease is None:
        return None
    zone = state.services.labels.get("zone", "") if state.services else ""
    return ClientOrigin(state.lease.host, str(state.lease.port), zone, "native (stream)", node)


def _lease_of(
    poll: Poll, program: Program | None, state: ProgramState | None
) -> PolledLease | None:
    known = None if program is None else program.lease
    if state is None or state.lease is None:
        return known if state is None else None
    key, token = poll.key_of(state.lease.service), state.lease.token
    if known is not None and not known.is_lost and (known.key, known.token) == (key, token):
        return known
    return PolledLease(valid_key(*key), token)


def _set_state(poll: Poll, program: Program, serial: int, state: ProgramState) -> None:
    programs, lease, is_new = poll.programs, poll.lease, not program.serial
    name = state.items.name if state.items else state.lease and state.lease.service
    services = poll.follow_services(program, state.services or ServicesState(name=name or "?"))
    _set_items(poll, program, state.items)
    program.serial, program.lease = serial, lease
    if lease is not None:
        lease.on_news = services.wake_poll
    if is_new:
        programs.rebalancer.add(services)
    if state.last_node not in (0, programs.node):
        programs.rebalancer.on_arrived(NodeId(state.last_node), program.id, serial)


def _set_items(poll: Poll, program: Program, items: ItemsState | None) -> None:
    program.items_problem = None
    if items is not None and items.items:
        try:
            poll.follow_items(program, items)
            program.has_joint_items = True
        except SsGovernError as error:
            program.items_problem = error
    elif program.has_joint_items:
        poll.programs.end(program, program.items)
