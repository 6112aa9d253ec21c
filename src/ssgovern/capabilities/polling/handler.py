"""Handles `pollAll`, and the two polls that it joins: `pollServices` and `pollItems`.

The answers are put together from JSON that all programs share.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import closing

from pydantic_core import to_json

from ssgovern.capabilities.polling.bodies import PollAllAsk, ProgramState
from ssgovern.capabilities.polling.items.bodies import ItemsPollAsk
from ssgovern.capabilities.polling.leases import PolledLease
from ssgovern.capabilities.polling.poll import Poll
from ssgovern.capabilities.polling.programs import Program
from ssgovern.capabilities.polling.services.bodies import FollowAsk, ServicesState
from ssgovern.errors import SsGovernError, UnavailableError
from ssgovern.model import NodeId, valid_key
from ssgovern.server.api.http.answers import Answer
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.problems import problem_of
from ssgovern.server.api.http.request import WHO, ApiRequest

_SECRETS_S = 2.0
"""How long the read of a secret may keep `pollAll` from sending a list."""
_NOT_LOADED = "the items have not arrived at this node yet: try again, or ask another node"
_CHANGES = (
    b'{"node":%d,"resend":%b,"move":%b,"services":[%b],"items":[%b],"items_problem":%b,'
    b'"lease_age_ms":%b,"lease_lost":%b,"reporting":"%b"}'
)
_BOOLEANS = b"false", b"true"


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
    asked = request.body
    assert isinstance(asked, PollAllAsk), "parsed as the operation declares"
    poll, state = Poll(context, request, asked.id), asked.state
    programs = poll.programs
    program = programs.find(poll.session_id)
    if state is not None and not (state.services or state.items or state.lease):
        if program is not None:
            programs.end(program, program.services, program.items)
        return _answer(poll)
    poll.check_fitness()
    serial = 0 if program is None else program.serial
    # The node keeps no items that it has refused, so it needs their names for another attempt.
    is_known = program is not None and asked.serial == serial and not program.items_problem
    if asked.serial < serial or (state is None and not is_known):
        return _answer(poll, resend=True)
    lease = _lease_of(poll, program, state)
    if lease is not None:
        # First, because the poll may have to wait for its admission, or be refused.
        programs.renewals.add(lease, request.scope.get(WHO))
    if state is not None:
        program = await poll.admit()
        if asked.serial < program.serial:
            return _answer(poll, resend=True)
        _set_state(poll, program, asked.serial, state, lease)
    assert program is not None, "a poll without a state has the serial of a known program"
    with closing(poll):
        poll.open(program.services, program.items if program.has_joint_items else None)
        return await _next_answer(poll, program, is_first=not serial)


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
    program.items_problem = None
    if state.items is not None and state.items.items:
        try:
            poll.follow_items(program, state.items)
            program.has_joint_items = True
        except SsGovernError as error:
            program.items_problem = error
    elif program.has_joint_items:
        programs.end(program, program.items)
    program.serial, program.lease = serial, lease
    if lease is not None:
        lease.on_news = services.wake_poll
    if is_new:
        programs.moves.add(services)
    if state.last_node not in (0, programs.node):
        programs.moves.on_arrived(NodeId(state.last_node), program.id, serial)


async def _next_answer(poll: Poll, program: Program, *, is_first: bool) -> Answer:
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
) -> Answer:
    """Return a `PolledChanges`."""
    age_ms = b"null"
    if lease is not None and lease.renewed_s is not None:
        age_ms = b"%d" % ((asyncio.get_running_loop().time() - lease.renewed_s) * 1000.0)
    program, reporting = poll.programs.find(poll.session_id), b""
    if program is not None and program.services is not None:
        reporting = poll.programs.reporting.tag_of(program.services.own)
    fields = (
        poll.programs.node,
        _BOOLEANS[resend],
        _BOOLEANS[move],
        b",".join(services),
        b",".join(items),
        b"null" if problem is None else to_json(problem_of(problem).model_dump()),
        age_ms,
        _BOOLEANS[lease is not None and lease.is_lost],
        reporting,
    )
    return Answer(_CHANGES % fields)
