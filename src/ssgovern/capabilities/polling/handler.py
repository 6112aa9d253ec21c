"""Handles `pollAll`, and the two polls that it joins: `pollServices` and `pollItems`.

The answers are put together from JSON that all programs share.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import closing
from typing import NamedTuple

from pydantic_core import to_json

from ssgovern.capabilities.polling.bodies import PollAllAsk, ProgramState
from ssgovern.capabilities.polling.items.bodies import ItemsPollAsk, ItemsState
from ssgovern.capabilities.polling.leases import PolledLease
from ssgovern.capabilities.polling.poll import Poll
from ssgovern.capabilities.polling.programs import Program
from ssgovern.capabilities.polling.services.bodies import FollowAsk, ServicesState
from ssgovern.core.registry.silence import ClientOrigin
from ssgovern.errors import SsGovernError, UnavailableError
from ssgovern.model import NodeId, valid_key
from ssgovern.server.api.http.answers import Answer
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.problems import problem_of
from ssgovern.server.api.http.request import WHO, ApiRequest

_SECRETS_S = 2.0
"""How long the read of a secret may keep `pollAll` from sending a list."""
_NOT_LOADED = "the items have not arrived at this node yet: try again, or ask another node"
_BOOLEANS = b"false", b"true"


class Changes(NamedTuple):
    """The result of `pollAll`. Its services and items are JSON already."""

    node: int
    resend: bool
    move: bool
    services: Sequence[bytes]
    items: Sequence[bytes]
    items_problem: SsGovernError | None
    lease_age_ms: int | None
    lease_lost: bool
    reporting: bytes

    @property
    def has_news(self) -> bool:
        """Whether the program must act on this, apart from its lease's age and its reporting."""
        is_order = self.resend or self.move or self.lease_lost
        return is_order or bool(self.services or self.items or self.items_problem)

    def encoded(self) -> bytes:
        """Return a `PolledChanges`."""
        problem = self.items_problem and problem_of(self.items_problem).model_dump()
        return b"".join(
            (
                b'{"node":%d' % self.node,
                b',"resend":%b' % _BOOLEANS[self.resend],
                b',"move":%b' % _BOOLEANS[self.move],
                b',"services":[%b]' % b",".join(self.services),
                b',"items":[%b]' % b",".join(self.items),
                b',"items_problem":%b' % to_json(problem),
                b',"lease_age_ms":%b' % to_json(self.lease_age_ms),
                b',"lease_lost":%b' % _BOOLEANS[self.lease_lost],
                b',"reporting":"%b"}' % self.reporting,
            )
        )


async def poll_services(context: ApiContext, request: ApiRequest) -> Answer:
    """Acknowledge the tags that a program has applied, and wait for its services to change."""
    asked = request.body
    assert isinstance(asked, FollowAsk), "parsed as the operation declares"
    poll, changed = Poll(context, request, asked.id), list[bytes]()
    if asked.services:
        poll.check_fitness()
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
    assert isinstance(asked, ItemsPollAsk), "parsed as the operation declares"
    poll = Poll(context, request, asked.id)
    if not asked.items:
        if (leaving := poll.programs.find(poll.session_id)) is not None:
            poll.programs.end(leaving, leaving.items)
        return Answer(b'{"items":[]}')
    poll.check_fitness()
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
            raise UnavailableError(_NOT_LOADED)
        return Answer(b'{"items":[%b]}' % b",".join(await poll.with_secrets(changed)))


async def poll_all(context: ApiContext, request: ApiRequest) -> Answer:
    """Renew a program's lease, note what it has applied, and wait for anything that it lacks."""
    return Answer((await next_changes(context, request)).encoded())


async def next_changes(context: ApiContext, request: ApiRequest) -> Changes:
    """Handle one poll, whether it came as a request or through a stream."""
    asked = request.body
    assert isinstance(asked, PollAllAsk), "parsed as the operation declares"
    poll, state = Poll(context, request, asked.id), asked.state
    programs = poll.programs
    program = programs.find(poll.session_id)
    if state is not None and not (state.services or state.items or state.lease):
        if program is not None:
            programs.end(program, program.services, program.items)
        _keep_lease(poll, request, asked, None)
        return _answer(poll)
    poll.check_fitness()
    serial = 0 if program is None else program.serial
    # The node keeps no items that it has refused, so it needs their names for another attempt.
    known_serial = asked.serial if asked.changes is None else asked.serial - 1
    is_known = program is not None and known_serial == serial > 0 and not program.items_problem
    if asked.serial < serial or (state is None and not is_known):
        return _answer(poll, resend=True)
    lease = _lease_of(poll, program, state)
    # First, because the poll may have to wait for its admission, or be refused.
    _keep_lease(poll, request, asked, lease)
    if state is not None:
        program = await poll.admit()
        if asked.serial < program.serial:
            return _answer(poll, resend=True)
        _set_state(poll, program, asked.serial, state, lease)
    assert program is not None, "a poll without a state has the serial of a known program"
    if state is None and asked.changes is not None:
        poll.change_services(program, asked.changes.services)
        if asked.changes.items is not None:
            _set_items(poll, program, asked.changes.items)
        program.serial = asked.serial
    with closing(poll):
        poll.open(program.services, program.items if program.has_joint_items else None)
        return await _next_answer(poll, program, is_first=not serial)


def _keep_lease(
    poll: Poll, request: ApiRequest, asked: PollAllAsk, lease: PolledLease | None
) -> None:
    caller, stream, state = request.scope.get(WHO), poll.stream, asked.state
    if stream is not None:
        if state is not None:
            stream.origin = _origin_of(state, poll.programs.node)
        poll.programs.streams.keep(stream, lease, caller, asked.serial)
    elif lease is not None:
        poll.programs.renewals.add(lease, caller)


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


def _set_state(
    poll: Poll, program: Program, serial: int, state: ProgramState, lease: PolledLease | None
) -> None:
    programs, is_new = poll.programs, not program.serial
    name = state.items.name if state.items else state.lease and state.lease.service
    services = poll.follow_services(program, state.services or ServicesState(name=name or "?"))
    _set_items(poll, program, state.items)
    program.serial, program.lease = serial, lease
    if lease is not None:
        lease.on_news = services.wake_poll
    if is_new:
        programs.moves.add(services)
    if state.last_node not in (0, programs.node):
        programs.moves.on_arrived(NodeId(state.last_node), program.id, serial)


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


async def _next_answer(poll: Poll, program: Program, *, is_first: bool) -> Changes:
    """Wait until there is something to send. A first answer also says that the node serves."""
    services, lease = program.services, program.lease
    items = program.items if program.has_joint_items else None
    assert services is not None, "`pollAll` gives every program its services"
    while True:
        lists = poll.changed_services(services, as_deltas=True)
        contents, problem = await _changed_items(poll, program, may_wait=not lists)
        if lists or contents or (lease is not None and lease.is_lost):
            return _answer(poll, lease, lists, contents, problem)
        if poll.programs.moves.is_due(services):
            return _answer(poll, lease, problem=problem, move=True)
        is_served = not (services.is_due or (items is not None and items.is_due))
        if is_first and is_served and (lease is None or lease.renewed_s is not None):
            return _answer(poll, lease, problem=problem)
        if not poll.is_latest or not await poll.wait():
            if problem is None and items is not None and not items.is_loaded:
                problem = UnavailableError(_NOT_LOADED)
            return _answer(poll, lease, problem=problem)


async def _changed_items(
    poll: Poll, program: Program, *, may_wait: bool
) -> tuple[list[bytes], SsGovernError | None]:
    """Return the items that a program lacks, or else why it cannot have them."""
    if program.items is None or not program.has_joint_items:
        return [], program.items_problem
    try:
        changed = poll.changed_items(program, program.items)
        ready = [each for each in changed if isinstance(each, bytes)]
        if len(ready) == len(changed):
            return ready, None
        if not may_wait:
            return [], None
        async with asyncio.timeout(_SECRETS_S):
            return await poll.with_secrets(changed), None
    except TimeoutError:
        return [], UnavailableError("a secret could not be read in time: try again")
    except SsGovernError as error:
        return [], error


def _answer(
    poll: Poll,
    lease: PolledLease | None = None,
    services: Sequence[bytes] = (),
    items: Sequence[bytes] = (),
    problem: SsGovernError | None = None,
    *,
    resend: bool = False,
    move: bool = False,
) -> Changes:
    age_ms = None
    if lease is not None and lease.renewed_s is not None:
        age_ms = int((asyncio.get_running_loop().time() - lease.renewed_s) * 1000.0)
    program, reporting = poll.programs.find(poll.session_id), b""
    if program is not None and program.services is not None:
        reporting = poll.programs.reporting.tag_of(program.services.own)
    is_lost = lease is not None and lease.is_lost
    node = poll.programs.node
    return Changes(node, resend, move, services, items, problem, age_ms, is_lost, reporting)
