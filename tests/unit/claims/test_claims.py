"""The table of claims: every operation that claims an effect, at every program that must obey.

The rows are here, with each interface that has them. The columns are in `obeying.py` and
`owners.py`. A confirmed change has its effect at the program at that moment. Any other change has
it soon, and the message names the programs that cannot confirm. Every effect lasts.
"""

from __future__ import annotations

import asyncio
import json
import re
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple
from unittest.mock import AsyncMock

import pytest
from claim_site import INTERFACES, PROTECTED, Claim, Site, commands, eventually, with_site
from obeying import (
    IN_PROCESS,
    Dns,
    Gateway,
    Program,
    Render,
    RenderWithFailingReload,
    Run,
    Sdk,
    StarterPoll,
    Xds,
    approved,
)
from owners import OWNERS, Owner
from support.ports import free_port

import ssgovern
from ssgovern import limits
from ssgovern.capabilities.configuration.commands.waiting import wait_for_programs
from ssgovern.capabilities.rollouts import preflight
from ssgovern.capabilities.rules import consumers
from ssgovern.protocols.nacos import limits as nacos_limits

pytestmark = pytest.mark.usefixtures("short_caches")

Kinds = Sequence[type[Program]]
_E2E = pytest.mark.stage("e2e")
_COLUMNS = [
    pytest.param(IN_PROCESS, id="in-process"),
    pytest.param([Gateway], id="gateway", marks=_E2E),
    pytest.param([Xds], id="xds", marks=_E2E),
]
_REFUSING = [
    *(
        kind
        for kind in (*IN_PROCESS, RenderWithFailingReload)
        if any("refusing" in n for n in dir(kind))
    ),
    *(pytest.param(kind, marks=_E2E) for kind in (Gateway, Xds)),
]
_LONG_S, _SHORT_S = 60, 0.4
"""How long an operation waits if it must succeed, and if it must fail."""


class Row(NamedTuple):
    """An operation at each interface that has it.

    NAME, ID, FILE, KEY and WAIT stand for the subject, an instance, a file with `content`, an API
    key's id and a number of seconds.
    """

    command: str
    http: tuple[str, dict[str, Any]] | None = None
    console: tuple[str, dict[str, Any]] | None = None
    content: str = ""

    async def send(
        self, site: Site, interface: str, wait_s: float = _LONG_S, **facts: str
    ) -> Claim:
        def filled(value: Any) -> Any:
            text = json.dumps(value).replace('"WAIT"', str(int(wait_s * 1000)))
            for word, fact in (facts | {"WAIT": str(wait_s)}).items():
                text = text.replace(word, json.dumps(fact)[1:-1])
            return json.loads(text)

        facts["CONTENT"] = filled(self.content)
        file = site.file(f"{facts['NAME']}/{facts['NAME']}.yaml", facts["CONTENT"])
        facts |= {"FILE": str(file), "FOLDER": str(file.parent)}
        if interface == "command":
            return await site.command(filled(self.command))
        place, fields = filled(getattr(self, interface))
        return await getattr(site, interface)(place, **fields)


def rows_at(interface: str, rows: dict[str, Row]) -> list[tuple[str, Row]]:
    return [(name, row) for name, row in rows.items() if getattr(row, interface)]


_ONE, _PAGE = "/services/default/NAME/instances/ID", "/services/default/default/NAME"
OF_INSTANCES = {
    "drain": Row(
        "drain NAME ID --wait WAIT",
        (f"POST {_ONE}/drain", {"timeout_ms": "WAIT"}),
        (f"{_PAGE}/ID/drain", {}),
    ),
    "drain several": Row("", None, (f"{_PAGE}/drain", {"id": "ID"})),
    "drain and remove": Row(
        "drain NAME ID --deregister --wait WAIT",
        (f"POST {_ONE}/drain", {"timeout_ms": "WAIT", "deregister": True}),
    ),
    "disable": Row(
        "update NAME ID --disable --wait WAIT",
        (f"PATCH {_ONE}", {"enabled": False}),
        (f"{_PAGE}/ID/disable", {}),
    ),
    "disable several": Row("", None, (f"{_PAGE}/disable", {"id": "ID"})),
    "remove": Row("deregister NAME ID --wait WAIT", (f"DELETE {_ONE}", {})),
    "remove at once": Row("deregister NAME ID"),
    "weight": Row(
        "update NAME ID --weight 9900 --wait WAIT",
        (f"PATCH {_ONE}", {"weight": 9900}),
        (f"{_PAGE}/ID/weight", {"weight": 9900}),
    ),
}
OF_METADATA = {
    "metadata": Row(
        "update NAME ID --meta env=gray --wait WAIT",
        (f"PATCH {_ONE}", {"metadata": {"env": "gray"}}),
        (f"{_PAGE}/ID/metadata", {"metadata": '{"env": "gray"}'}),
    ),
}

_ITEM, _EDITOR = "/config/default/NAME.yaml", "/config/default/default/NAME.yaml"
OF_ITEMS = {
    "publish": Row(
        "config publish FILE --wait WAIT",
        (f"PUT {_ITEM}", {"content": "CONTENT"}),
        (
            f"{_EDITOR}/publish",
            {"content": "CONTENT", "type": "yaml", "at": "NEWEST", "is_previewed": True},
        ),
        "n: 1",
    ),
    "apply": Row("config apply FOLDER --wait WAIT", content="n: 1"),
    "restore": Row(
        "config restore NAME.yaml 1 --wait WAIT",
        (f"POST {_ITEM}/restore", {"version": 1}),
        (f"{_EDITOR}/restore?version=1&at=NEWEST", {}),
    ),
}
"""Each changes an item from `n: 2` to `n: 1`."""

_SWITCH = "{kind: switch, service: NAME, rules: [{name: closed, on: %s}]}"
_RULES = "/rules/default/default/NAME"
OF_RULES = {
    "apply": Row(
        "rules apply FILE --wait WAIT",
        ("POST /rules/default", {"content": "CONTENT"}),
        (f"{_RULES}/publish?kind=switch&version=NEWEST", {"text": "CONTENT"}),
        _SWITCH % "true",
    ),
    "restore": Row("rules restore NAME.switch 1 --wait WAIT"),
    "switch": Row(
        "switch NAME closed on --wait WAIT",
        ("POST /switches/default", {"service": "NAME", "name": "closed", "on": True}),
        (f"{_RULES}/switch?name=closed&on=true", {}),
    ),
    "delete": Row("rules delete NAME.switch --accept switch-off --wait WAIT"),
}
"""Each turns a switch on, so that no call reaches an instance. `delete` ends one that is on."""


def _of_consumer(action: str, *key: str) -> Row:
    fields = {"action": action, "name": "ann", "gateway": "edge-NAME", "key_id": "".join(key)}
    return Row(
        f"consumers {action} ann {''.join(key)} --gateway edge-NAME --wait WAIT",
        ("POST /consumers/default", fields),
        (f"/gateway/default/default/edge-NAME/{action}?key={''.join(key)}", {"name": "ann"}),
    )


OF_KEYS = {
    "add": _of_consumer("add"),
    "add-key": _of_consumer("add-key"),
    "revoke": _of_consumer("revoke", "KEY"),
    "remove": _of_consumer("remove"),
}


@pytest.fixture(autouse=True)
def quick_nacos(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(nacos_limits, "NACOS_RENEW_MS", 50)


# --- the subject and its programs ---------------------------------------------------------


class Subject:
    """A service with two instances, an item, a switch, and the programs that follow them."""

    def __init__(self, site: Site, name: str) -> None:
        self.site, self.name = site, name
        self.ports = {"a": 1001, "b": 1002}
        self.programs: list[Any] = []
        self._items = site.admin.configuration

    def having(self, method: str) -> list[Any]:
        return [program for program in self.programs if hasattr(program, method)]

    async def _publish(self, item: str, text: str) -> None:
        # The operator proposes, because the admin cannot approve a proposal of its own.
        await approved(self.site, self.site.http(f"PUT /config/default/{item}", content=text))

    async def reset_instances(self) -> None:
        for name, port in self.ports.items():
            path = f"/services/default/{self.name}/instances/{name}"
            await self.site.http(f"PUT {path}", host="127.0.0.1", port=port, ephemeral=False)
            await self.site.http(f"PATCH {path}", enabled=True, reset=True)
        # A program that has refused the last change looks as if it had this one already.
        claim = await self.site.command(f"update {self.name} a --enable --wait {_LONG_S}")
        assert claim.is_confirmed, claim
        await self.until_share(0.25, 0.75)

    async def change_item(self, number: int) -> None:
        await self._publish(f"{self.name}.yaml", f"n: {number}")
        for program in self.having("value"):
            await eventually(partial(_has_value, program, number), program)

    async def reset_item(self, number: int = 2) -> str:
        """Return the item's newest version, once every follower has confirmed it."""
        await self.change_item(number)
        assert await wait_for_programs(self.site.admin, f"{self.name}.yaml", "default", _LONG_S)
        return str((await self._items.get(f"{self.name}.yaml")).version)

    async def reset_switch(self, *, is_on: bool = False) -> str:
        """Return the document's newest version."""
        text = (_SWITCH % json.dumps(is_on)).replace("NAME", self.name)
        await approved(
            self.site, self.site.http("POST /rules/default?accept=switch-off", content=text)
        )
        await self.until_share(*((0, 0) if is_on else (0.25, 0.75)), self.ruled)
        [found] = [
            item for item in await self._items.items(f"@{self.name}/") if "switch" in item.name
        ]
        assert await self._items.wait_applied(found.name, timeout=_LONG_S)
        return str(found.version.version)

    @property
    def ruled(self) -> list[Any]:
        return [program for program in self.programs if program.obeys_rules]

    async def until_share(self, least: float, most: float, of: Iterable[Any] | None = None) -> None:
        for program in self.having("share") if of is None else of:
            await eventually(partial(_has_share, program, least, most), program)

    async def restart(self) -> None:
        for program in self.programs:
            await program.__aexit__()
            await program.__aenter__()


async def _has_share(program: Any, least: float, most: float) -> bool:
    return least <= await program.share() <= most


async def _has_value(program: Any, number: int) -> bool:
    return await program.value() == number


@asynccontextmanager
async def followed(site: Site, kinds: Kinds, name: str = "orders") -> AsyncIterator[Subject]:
    subject = Subject(site, name)
    async with AsyncExitStack() as stack:
        for port in subject.ports if kinds and kinds[0].callee else ():
            stack.callback((callee := kinds[0].callee(port, 200)).stop)
            subject.ports[port] = callee.port
        await subject.reset_instances()
        await subject.reset_item(1)
        await subject.reset_switch(is_on=True)
        await subject.reset_item()
        await subject.reset_switch()
        for kind in kinds:
            subject.programs.append(
                await stack.enter_async_context(kind(site, name, subject.ports))
            )
        await subject.until_share(0.25, 0.75)
        yield subject


async def judge(
    claim: Claim, programs: list[Any], is_obeyed: Callable[[Any], Awaitable[bool]], cell: object
) -> None:
    """Check a claim at each program. Those that confirm come first, before time passes."""
    for program in sorted(programs, key=lambda member: not member.confirms):
        if claim.is_confirmed and program.confirms:
            assert await is_obeyed(program), (cell, program, claim.text)
        elif claim.is_confirmed:
            assert program.port in claim.text.lower().replace(" cloud ", "-"), (
                cell,
                program,
                claim.text,
            )
        await eventually(partial(is_obeyed, program), (cell, program))


# --- the effect ---------------------------------------------------------------------------


@pytest.mark.parametrize("interface", INTERFACES)
@pytest.mark.parametrize("kinds", _COLUMNS)
def test_callers_obey_a_change_of_an_instance(kinds: Kinds, interface: str) -> None:
    """A caller sends no call to an instance that is out, and its share to one with a weight."""

    async def body(site: Site) -> None:
        async with followed(site, [kind for kind in kinds if hasattr(kind, "share")]) as subject:
            for name, row in rows_at(interface, OF_INSTANCES):
                await subject.reset_instances()
                claim = await row.send(site, interface, NAME="orders", ID="a")
                assert claim.is_confirmed or "WAIT" not in str(getattr(row, interface)), claim
                callers, share = subject.programs, (0, 0)
                if name == "weight":
                    callers, share = [caller for caller in callers if caller.has_weights], (0.85, 1)
                    for program in (
                        set(subject.programs) - set(callers) if claim.is_confirmed else ()
                    ):
                        assert program.port in claim.text, claim
                        assert "may ignore" in claim.text, claim
                await judge(
                    claim, callers, lambda listed, share=share: _has_share(listed, *share), name
                )
            await OF_INSTANCES["drain"].send(site, interface, NAME="orders", ID="a")
            await subject.restart()
            assert {await program.share() for program in subject.programs} == {0}

    with_site(body)


@pytest.mark.parametrize("interface", INTERFACES)
def test_a_change_outlasts_everything_that_the_instances_program_does(interface: str) -> None:
    """It holds through renewals, a new connection and a restart, or the message says otherwise."""

    async def cells(site: Site, owner: Owner) -> None:
        async def is_in_traffic() -> bool:
            listed = await site.admin.get(owner.name)
            return any(
                instance.available and instance.weight != 9900 and "env" not in instance.metadata
                for instance in listed
            )

        await owner.start()
        for name, row in rows_at(interface, OF_INSTANCES | OF_METADATA):
            await eventually(is_in_traffic, owner)
            async with turn:
                claim = await row.send(site, interface, NAME=owner.name, ID=owner.id)
            says_lasting = '"stays_disabled": true' in claim.text or "stays out" in claim.text
            says_return = '"may_return": true' in claim.text or "by itself" in claim.text
            lasts = "remove" not in name or (name == "drain and remove" and owner.is_foreign)
            may_return = name.startswith("remove") and owner.returns_by_itself
            if "remove" in name:
                assert (says_lasting, says_return) == (lasts, may_return), (name, owner, claim)
            for step in (owner.renew, owner.reconnect, owner.renew):
                await step()
                assert not await is_in_traffic() or may_return, (name, owner, step)
            await owner.stop()
            await owner.start()
            assert await is_in_traffic() != lasts, (name, owner)
            await site.admin.update(owner.name, owner.id, enabled=True, reset=True, any_owner=True)
        await owner.stop()

    async def body(site: Site) -> None:
        async with asyncio.TaskGroup() as tasks:
            for kind in OWNERS:
                site.stack.push_async_callback((owner := kind(site)).stack.aclose)
                tasks.create_task(cells(site, owner))

    # Commands share the process's output.
    turn = asyncio.Lock()
    with_site(body)


async def _change(
    subject: Subject, kind: str, name: str, row: Row, interface: str
) -> tuple[Callable[..., Awaitable[Claim]], list[Any], Callable[[Any], Awaitable[bool]]]:
    """Prepare a row of items or rules. Return its request, its programs, and a check of them."""
    if kind == "items":
        newest = await subject.reset_item()
        programs, is_obeyed = subject.having("value"), partial(_has_value, number=1)
    else:
        newest = await subject.reset_switch(is_on=name == "delete")
        least, most = (0.25, 0.75) if name == "delete" else (0, 0)
        programs, is_obeyed = subject.ruled, partial(_has_share, least=least, most=most)
    send = partial(row.send, subject.site, interface, NAME=subject.name, NEWEST=newest)
    return send, programs, is_obeyed


def _published(interface: str) -> list[tuple[str, str, Row]]:
    tables = {"items": OF_ITEMS, "rules": OF_RULES}
    return [(kind, *row) for kind, rows in tables.items() for row in rows_at(interface, rows)]


@pytest.mark.parametrize("interface", INTERFACES)
@pytest.mark.parametrize("kinds", _COLUMNS)
def test_programs_use_a_published_item_or_rule(kinds: Kinds, interface: str) -> None:
    """A wait ends only when the program uses the version, which it still does after a restart."""

    async def body(site: Site) -> None:
        async with followed(site, kinds) as subject:
            for kind, name, row in _published(interface):
                send, programs, is_obeyed = await _change(subject, kind, name, row, interface)
                claim = await send()
                assert claim.is_confirmed == (interface == "command"), claim
                await judge(claim, programs, is_obeyed, (kind, name))
                if claim.is_confirmed and any(isinstance(program, Run) for program in programs):
                    assert "unknown whether its program has read it" in claim.text
            await subject.restart()
            await judge(Claim(False, ""), programs, is_obeyed, "after a restart")
            assert {await program.value() for program in subject.having("value")} <= {1}

    with_site(body)


@pytest.mark.parametrize("kinds", [pytest.param([Sdk], id="sdk"), *_COLUMNS[1:]])
def test_a_side_that_selects_nobody_loses_no_call_and_is_named(kinds: Kinds) -> None:
    """Its calls go to any instance. Dubbo's cells are in `test_mixed_claims.py`."""
    sides = "{to: {pool: none}, weight: 9}, {to: {pool: gold}, weight: 1}"
    text = f"{{kind: route, service: orders, rules: [{{split: [{sides}]}}]}}"

    async def body(site: Site) -> None:
        async with followed(site, kinds) as subject:
            await site.command("update orders a --meta pool=gold --wait 60")
            claim = await site.command(f"rules apply {site.file('r.yaml', text)} --wait 60")
            assert claim.is_confirmed, claim
            assert "selects no running instance by pool=none" in claim.text
            await subject.until_share(0.35, 0.75)

    with_site(body)


# --- refusals and approvals ---------------------------------------------------------------


@pytest.mark.parametrize("kind", _REFUSING)
def test_nothing_is_confirmed_that_a_program_has_not_applied(
    kind: type[Program], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Every wait fails, also when it is repeated, and the program is listed as not obeying."""
    monkeypatch.setattr(limits, "CONSOLE_DRAIN_MS", 400)
    monkeypatch.setattr(limits, "CONSOLE_DELIVERY_MS", 400)

    async def is_listed(site: Site, route: str) -> bool:
        found = json.loads((await site.http(route)).text)
        rows = found.get("followers") or found["subscribers"]
        return any(row["rejection"] or row.get("behind_ms") for row in rows)

    async def body(site: Site) -> None:
        async with followed(site, [kind]) as subject:
            [program] = subject.programs
            if hasattr(program, "refusing_instances"):
                for interface in INTERFACES:
                    for name, row in rows_at(interface, OF_INSTANCES):
                        await subject.reset_instances()
                        with program.refusing_instances():
                            claim = await row.send(site, interface, _SHORT_S, NAME="orders", ID="a")
                            assert not claim.is_confirmed, (name, claim)
                            route = "GET /services/default/orders/subscribers"
                            await eventually(partial(is_listed, site, route), (name, interface))
                await subject.reset_instances()
            for interface in INTERFACES:
                for table, name, row in _published(interface):
                    if refusing := getattr(program, f"refusing_{table}", None):
                        send, *_ = await _change(subject, table, name, row, interface)
                        with refusing():
                            assert not (claim := await send(_SHORT_S)).is_confirmed, (name, claim)
                            if name == "apply" and interface == "command":
                                assert not (claim := await send(_SHORT_S)).is_confirmed, claim
                            if table == "items":
                                route = "GET /config/default/orders.yaml/followers"
                                await eventually(partial(is_listed, site, route), name)

    with_site(body)


def test_a_template_that_fails_rejects_only_what_its_file_lacks() -> None:
    """An owner without the right to read learns of a rejection too. A correction ends it."""

    async def body(site: Site) -> None:
        await site.access.set_role("own", [("*", "*", ["register"])])
        token = (await site.access.create_token(roles=["own"])).token
        async with (
            followed(site, [Render]) as subject,
            ssgovern.connect(site.address, token=token, timeout=_LONG_S) as owner,
        ):
            own = await owner.register("orders", port=1003)
            assert (await site.command("update orders a --enable --wait")).is_confirmed
            claim = await site.command(
                f"config publish {site.file('orders.yaml', 'm: 1')} --wait 60"
            )
            assert "1 of 1 rejected it" in claim.text
            assert "its template cannot be rendered" in claim.text
            release = await own.drain(deregister=False)
            assert (release.complete, release.drained.rejected_total) == (False, 1)
            await subject.reset_item()
            assert (await site.command("drain orders a")).is_confirmed

    with_site(body)


async def _decided(site: Site, change: Awaitable[Claim], decision: str) -> Claim:
    """Make a change, and `approve` or `refuse` its proposal while the change waits."""
    items, waiting = site.admin.configuration, asyncio.ensure_future(change)
    await eventually(items.proposals, "nothing was proposed")
    await asyncio.wait([waiting], timeout=0.1)
    assert not waiting.done(), waiting.result()
    [proposal] = await items.proposals()
    await getattr(items, decision)(proposal.name, proposal.number)
    return await waiting


@pytest.mark.parametrize("interface", INTERFACES)
def test_a_proposal_is_no_success_until_it_is_approved_and_used(interface: str) -> None:
    """A wait fails if the proposal is refused or undecided. Other answers name the proposal."""

    async def body(site: Site) -> None:
        items = site.admin.configuration
        async with followed(site, [Render, StarterPoll], PROTECTED) as subject:
            for kind, name, row in _published(interface):
                send, programs, is_obeyed = await _change(subject, kind, name, row, interface)
                claim, [proposal] = await send(0.1), await items.proposals()
                assert not claim.is_confirmed, (name, claim)
                named = f'"proposal": {proposal.number}' if interface == "http" else "approv"
                assert named in claim.text, (name, claim)
                await items.refuse(proposal.name, proposal.number)
                if interface == "command":
                    claim = await _decided(site, send(), "refuse")
                    assert (claim.is_confirmed, "was refused" in claim.text) == (False, True), claim
                    assert not any([await is_obeyed(program) for program in programs]), name
                    assert (claim := await _decided(site, send(), "approve")).is_confirmed, claim
                else:
                    claim = await approved(site, send())
                await judge(claim, programs, is_obeyed, (kind, name))

    with_site(body)


def test_the_inbox_lists_a_proposed_rollout_for_those_who_may_approve_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Regression: the command said that nothing was waiting, although the console listed it."""
    # The survey before a rollout needs a collector, which this site lacks.
    monkeypatch.setattr(preflight, "survey", AsyncMock(return_value=False))

    async def body(site: Site) -> None:
        nothing = "Nothing is waiting for your review.\n"
        await site.admin.register(PROTECTED, host="127.0.0.1", port=1, version="v1")
        await site.http("POST /rollouts/default", service=PROTECTED, to="v2")
        assert (await site.command("config inbox")).text == nothing
        for rights in ["config-read", "read"], ["config-read", "config-approve"]:
            await site.access.set_role(rights[1], [("default", "*/*", rights)])
            site.token = (await site.access.create_token(roles=[rights[1]])).token
            assert (await site.command("config inbox")).text == nothing
        site.token = (await site.access.create_token(roles=["admin"])).token
        assert f"ss-govern rollout approve {PROTECTED}" in (await site.command("config inbox")).text
        [listed] = json.loads((await site.command("config inbox --json")).text)["also_to_review"]
        assert (listed["kind"], listed["name"]) == ("rollout", PROTECTED)

    with_site(body)


# --- revoking -----------------------------------------------------------------------------


@_E2E
@pytest.mark.parametrize("name", ["orders", PROTECTED])
@pytest.mark.parametrize("interface", INTERFACES)
def test_the_gateway_obeys_its_keys(interface: str, name: str) -> None:
    """A key works once it is added, and never again once it or its consumer is removed."""
    keys: list[str] = []

    async def is_obeyed(program: Gateway, wanted: list[bool]) -> bool:
        return [await program.admits(key) for key in keys] == wanted

    async def body(site: Site) -> None:
        async with followed(site, [Gateway], name) as subject:
            [gateway] = subject.programs
            for action, row in OF_KEYS.items():
                key_id = consumers.key_id(consumers.digest_of(keys[0])) if keys else ""
                change = row.send(site, interface, NAME=name, KEY=key_id)
                if name == PROTECTED and interface == "command":
                    claim = await _decided(site, change, "approve")
                else:
                    claim = await approved(site, change)
                assert claim.is_confirmed == (interface == "command"), claim
                keys.extend(re.findall(r"ssk_[\w=-]+", claim.text)[:1])
                valid = {"add": [True], "add-key": [True, True], "revoke": [False, True]}

                wanted = valid.get(action, [False, False])
                await judge(claim, [gateway], partial(is_obeyed, wanted=wanted), action)
            await subject.restart()
            assert not any([await gateway.admits(key) for key in keys])

    with_site(body)


@pytest.mark.parametrize("interface", ["command", "console"])
def test_a_revoked_token_reads_no_change(interface: str) -> None:
    """No program gets a change that is made after the revocation. DNS has no token."""
    row = Row("access tokens revoke ID --yes", None, ("/access/tokens/ID/revoke", {}))

    async def is_unused(site: Site, token_id: str) -> bool:
        return not (await site.access.uses()).by_token[token_id].sessions

    async def fails_or_keeps(look: Callable[[], Awaitable[object]], changed: object) -> bool:
        [seen] = await asyncio.gather(look(), return_exceptions=True)
        return seen != changed

    async def body(site: Site) -> None:
        token = (await site.access.create_token(roles=["admin"])).token
        async with followed(site, [Render]) as witness, AsyncExitStack() as stack:
            kinds = [kind for kind in IN_PROCESS if kind is not Dns]
            programs = [kind(site, "orders", witness.ports, token) for kind in kinds]
            for program in programs:
                await program.__aenter__()
                stack.push_async_callback(partial(fails_or_keeps, program.__aexit__, None))
            claim = await row.send(site, interface, NAME="orders", ID=token.split("_")[1])
            assert "revoked" in claim.text.lower()
            if interface == "console":
                assert "within a second" in claim.text
                await eventually(partial(is_unused, site, token.split("_")[1]), "sessions remain")
            await witness.change_item(3)
            await OF_INSTANCES["drain"].send(site, "command", NAME="orders", ID="a")
            for program in programs:
                for look, changed in (("value", 3), ("share", 0)):
                    if hasattr(program, look):
                        assert await fails_or_keeps(getattr(program, look), changed), program

    with_site(body)


# --- every --wait -------------------------------------------------------------------------


def test_run_signals_its_program_only_after_the_callers_have_stopped() -> None:
    """`run --wait` covers a caller that confirms late."""

    async def body(site: Site) -> None:
        async with followed(site, [Render]) as subject:
            [render], port = subject.programs, free_port()
            program = (
                "import shutil, signal, socket, sys\n"
                "copy_and_end = lambda *_: sys.exit(not shutil.copy(*sys.argv[1:]))\n"
                "signal.signal(signal.SIGTERM, copy_and_end)\n"
                f"with socket.create_server(('127.0.0.1', {port})): signal.pause()"
            )
            words = "run", "orders", "--port", port, "--wait", _LONG_S, "--grace", 0, "--"
            copy = site.path / "at-the-signal"
            async with site.running(
                site.token, *words, sys.executable, "-c", program, render.live, copy
            ):
                await eventually(
                    lambda: asyncio.sleep(0, str(port) in render.live.read_text()), port
                )
            assert str(port) not in copy.read_text()

    with_site(body)


_ELSEWHERE = {
    "run": "unit/claims/test_claims.py",
    "cluster leave": "unit/cli/test_cluster_commands.py",
    "rollout start": "integration/rollouts/test_rollouts.py",
    "rollout status": "integration/rollouts/test_rollout_rights.py",
    "rollout resume": "integration/rollouts/test_rollout_rights.py",
    "rollout promote": "integration/rollouts/test_rollouts.py",
}
"""These wait for a process, and not for one change. Each file runs its command with `--wait`."""


def test_no_command_that_waits_is_missing() -> None:
    """A new `--wait` needs a row."""
    waiting = [
        name
        for name, command in commands().items()
        if any("--wait" in p.opts for p in command.params)
    ]
    tables = OF_INSTANCES, OF_ITEMS, OF_RULES, OF_KEYS
    lines = [row.command for rows in tables for row in rows.values() if "--wait" in row.command]
    without_row = {
        name for name in waiting if not any(line.startswith(f"{name} ") for line in lines)
    }
    assert without_row == _ELSEWHERE.keys()
    for name, path in _ELSEWHERE.items():
        text = (Path(__file__).parents[2] / path).read_text()
        assert (name.split()[-1] in text, "--wait" in text) == (True, True), name
