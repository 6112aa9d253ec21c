"""Finds what an address or an application registers, subscribes to and listens to, on all nodes.

Many clients name no application. Such a client counts for the only application at its address, and
that name is then marked as a guess.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from dataclasses import dataclass, field
from typing import NamedTuple
from unicodedata import normalize

from ssgovern import limits
from ssgovern.model import NodeId, ServiceKey
from ssgovern.model.hosts import parse_address
from ssgovern.model.topics import split_group
from ssgovern.sdk.client.admin.all_nodes import ask_each, ask_node
from ssgovern.sdk.client.admin.applications import names_at
from ssgovern.sdk.client.connections.session import ClientSession
from ssgovern.wire.capability import request_to
from ssgovern.wire.codec import key_from_wire, key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import clients_pb2 as pb


@dataclass(slots=True)
class ProgramUses:
    """What one application uses at one address. A name that ends in `*` stands for a prefix."""

    application: str
    address: str
    protocols: set[str] = field(default_factory=set)
    registers: set[ServiceKey] = field(default_factory=set)
    subscribes: set[ServiceKey] = field(default_factory=set)
    listens: set[ServiceKey] = field(default_factory=set)
    guessed: set[ServiceKey] = field(default_factory=set)
    """The services and items that only clients without a name follow at this address."""


class FoundUses(NamedTuple):
    """The result of a search, and the reasons why it may be incomplete."""

    programs: list[ProgramUses]
    failed: list[int]
    more: bool


class UseSearch:
    """One search. A node passes the `credential` of the caller for whom it asks."""

    def __init__(self, session: ClientSession, timeout_s: float, credential: str = "") -> None:
        self._session = session
        self._deadline = asyncio.get_running_loop().time() + timeout_s
        self._credential = credential
        self._failed: set[int] = set()
        self._more = False

    async def by_text(self, text: str) -> FoundUses:
        """Search for a whole address, or for a part of an application's name."""
        text = _searched(text)
        found = await self._ask(pb.UsesRequest(text=text))
        named = {(use.application, use.address) for use in found.instances}
        named |= {(uses.application, uses.address) for uses in found.clients if uses.application}
        clients = list(found.clients)
        if others := sorted({address for _, address in named} - {text}):
            self._more |= len(others) > limits.USES_ASKED_MAX
            beside = await self._ask(pb.UsesRequest(addresses=others[: limits.USES_ASKED_MAX]))
            clients += (uses for uses in beside.clients if not uses.application)
        programs = await self._merged(clients, found.instances)
        return self._found(
            [
                uses
                for uses in programs
                if uses.address not in others or (uses.application, uses.address) in named
            ]
        )

    async def applications(self, text: str) -> set[str]:
        """Return the applications that `by_text` would find, at a fraction of its cost."""
        found = await self._ask(pb.UsesRequest(text=_searched(text), brief=True))
        return {use.application for use in found.instances} | {
            uses.application for uses in found.clients
        }

    async def services_of(self, application: str) -> set[ServiceKey]:
        """Return the services that an application registers."""
        found = await self._ask(pb.UsesRequest(text=application, brief=True))
        return {
            key_from_wire(use.service) for use in found.instances if use.application == application
        }

    async def by_topics(self, topics: Collection[ServiceKey]) -> FoundUses:
        """Search for the programs that follow some topics, and list only these topics."""
        self._more |= len(topics) > limits.USES_ASKED_MAX
        asked = map(key_to_wire, sorted(topics)[: limits.USES_ASKED_MAX])
        found = await self._ask(pb.UsesRequest(topics=asked)) if topics else pb.UsesResponse()
        return self._found(await self._merged(found.clients, ()))

    def _found(self, programs: list[ProgramUses]) -> FoundUses:
        programs.sort(key=lambda uses: (not uses.application, uses.application, uses.address))
        return FoundUses(programs, sorted(self._failed), self._more)

    async def _ask(self, wanted: pb.UsesRequest) -> pb.UsesResponse:
        wanted.credential = self._credential
        session, request = self._session, request_to("clients", "uses", wanted)

        async def ask(node: NodeId) -> pb.UsesResponse:
            kind = MessageType.CAPABILITY
            return await ask_node(session, node, kind, request, pb.UsesResponse, self._deadline)

        answers, failed = await ask_each(session, ask, self._deadline)
        merged = pb.UsesResponse()
        for response in answers.values():
            merged.MergeFrom(response)
        self._failed.update(node for node, _ in failed)
        self._more |= merged.more
        return merged

    async def _merged(
        self, clients: Collection[pb.ClientUses], instances: Collection[pb.RegisteredUse]
    ) -> list[ProgramUses]:
        unnamed = {uses.address for uses in clients if not uses.application}
        names = dict.fromkeys(unnamed, "")
        if not self._failed:
            names = await names_at(self._session, unnamed, self._deadline)
        programs: dict[tuple[str, str], ProgramUses] = {}

        def program_of(application: str, address: str) -> ProgramUses:
            return programs.setdefault((application, address), ProgramUses(application, address))

        for use in instances:
            program_of(use.application, use.address).registers.add(key_from_wire(use.service))
            is_only = names.get(use.address, use.application) == use.application
            names[use.address] = use.application if is_only else ""
        for client in sorted(clients, key=lambda uses: not uses.application):
            program = program_of(
                client.application or names.get(client.address, ""), client.address
            )
            program.protocols.add(client.protocol)
            for topic in map(key_from_wire, client.topics):
                is_item, group = split_group(topic.group)
                key = topic._replace(group=group)
                known = program.listens if is_item else program.subscribes
                if key not in known and program.application != client.application:
                    program.guessed.add(key)
                known.add(key)
        return list(programs.values())


def _searched(text: str) -> str:
    # A Chinese input method may type full-width digits, and its own full stop.
    text = normalize("NFKC", text[: limits.NAME_CHARS_MAX]).replace("。", ".").strip()
    # People copy an instance's id, but a client that only reads has no port.
    try:
        return parse_address(text).host
    except ValueError:
        return text
