"""Runs a node with its collector, and fills it with the sample data of one size."""

import asyncio
import os
import shutil
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from itertools import batched
from pathlib import Path

import httpx

import ssgovern
from benchmarks.company.agents import Agents
from benchmarks.company.plan import (
    INSTANCES_PER_SERVICE,
    Company,
    CompanyProgram,
    CompanyService,
    item_content,
)
from benchmarks.company.servers import WAIT_S_MAX, Installation, installed_release, our_nodes
from benchmarks.harness.contender import HOST, Place, free_port
from benchmarks.harness.cpu import exact_cpu_s
from ssgovern.sdk.client.admin.access import AccessAdministration

PORT = 9
"""The port of every instance. Nothing calls one."""
_AT_ONCE = 100
_SERVICES_PER_CLIENT = 50
_CALLEE_DISTANCES = (1, 2, 7, 31, 101)
_RULES = (
    ("call", "timeout: 2s"),
    ("limit", "rate: 500/s"),
    ("breaker", "failure: {slower-than: 1s}"),
)


class SampleService(CompanyService):
    """A service of the reference company, but all are in one namespace."""

    namespace = "default"
    is_busy = False

    @property
    def rule_item(self) -> str:
        return f"@{self.name}/ssg-rules.{_RULES[self.number % len(_RULES)][0]}.yaml"

    @property
    def rule_document(self) -> str:
        kind, rule = _RULES[self.number % len(_RULES)]
        return f"kind: {kind}\nservice: {self.name}\nrules:\n- {{name: main, {rule}}}\n"


class SampleCompany(Company):
    """Each service has five instances, five items and one rule document, and calls five others."""

    @classmethod
    def of(cls, services: int) -> SampleCompany:
        return cls(services / 1_000)

    @property
    def services(self) -> list[SampleService]:  # type: ignore[override]
        return [SampleService(service.number) for service in super().services]

    @property
    def programs(self) -> list[CompanyProgram]:
        services, programs = self.services, list[CompanyProgram]()
        for service in services:
            others = (services[(service.number + n) % len(services)] for n in _CALLEE_DISTANCES)
            callees = tuple(dict.fromkeys(other for other in others if other != service))
            numbers = range(len(programs), len(programs) + INSTANCES_PER_SERVICE)
            programs += [CompanyProgram(number, service, callees) for number in numbers]
        return programs


@dataclass(slots=True)
class Sample:
    """A running node with the data, and an admin's clients."""

    company: SampleCompany
    installation: Installation
    admin: ssgovern.Registry
    http: httpx.AsyncClient
    directory: Path
    """Where commands run. It has the folders `items` and `rules`."""
    environment: dict[str, str]
    """The variables of a command."""
    colleague_token: str = ""
    """The token of a second admin, whose proposals the first may approve."""
    trace_id: str = ""

    def cpu_s(self) -> float:
        """Return the CPU time of the node and its collector."""
        return sum(exact_cpu_s(process.pid) for process in self.installation.servers[0].processes())


async def for_all[T](values: Sequence[T], work: Callable[[T], Awaitable[object]]) -> None:
    """Do the work for many values, some at a time."""
    for some in batched(values, _AT_ONCE, strict=False):
        await asyncio.gather(*map(work, some))


@asynccontextmanager
async def running_sample(
    place: Place, company: SampleCompany, monitored: SampleCompany, history: Path, release: str
) -> AsyncIterator[Sample]:
    """Run a release, or this checkout. `history` has the earlier calls of `monitored`."""
    otlp_port, directory = free_port(), place.directory / "work"
    # In threads, because the clients of another sample must keep their sessions meanwhile.
    contents = await asyncio.to_thread(_write_files, directory, company)
    await asyncio.to_thread(shutil.copytree, history, telemetry := place.directory / "telemetry")
    flags = [f"--telemetry-dir={telemetry}", f"--telemetry-http-port={otlp_port}"]
    flags += [f"--telemetry-grpc-port={free_port()}", "--telemetry-start=always"]
    (keys := place.directory / "config.keys").touch(0o600)
    keys.write_text(os.urandom(32).hex())
    flags.append(f"--config-keys-file={keys}")
    async with AsyncExitStack() as stack:
        nodes = await stack.enter_async_context(our_nodes(place, 1, flags, release=release))
        http = httpx.AsyncClient(
            base_url=f"http://{nodes.addresses('http')}",
            headers={"authorization": f"Bearer {nodes.admin_token}"},
            trust_env=False,
            timeout=WAIT_S_MAX,
        )
        sample = Sample(
            company,
            nodes,
            await stack.enter_async_context(nodes.connect()),
            await stack.enter_async_context(http),
            directory,
            _environment(nodes, directory, release),
        )
        await nodes.add_users(Company(0))
        colleague = await AccessAdministration(sample.admin).create_token(roles=["admin"])
        sample.colleague_token = colleague.token
        publish = sample.admin.configuration.publish
        await for_all(list(contents), lambda name: publish(name, contents[name]))
        for programs in batched(
            company.programs, _SERVICES_PER_CLIENT * INSTANCES_PER_SERVICE, strict=False
        ):
            await _run_client(stack, nodes, programs)
        await nodes.servers[0].until_logged("telemetry: collecting")
        await _send_records(sample, monitored, otlp_port)
        yield sample


def _environment(nodes: Installation, directory: Path, release: str) -> dict[str, str]:
    variables = {"PATH": os.environ["PATH"], "HOME": str(directory), "LANG": "C.UTF-8"}
    variables |= {"SS_GOVERN_SERVER": nodes.addresses("listen")}
    variables |= {"SS_GOVERN_TOKEN": nodes.admin_token}
    return variables | ({"PYTHONPATH": str(installed_release(release))} if release else {})


def _write_files(directory: Path, company: SampleCompany) -> dict[str, str]:
    """Write the folders `items` and `rules`; return the same contents by the names of items."""
    contents: dict[str, str] = {}
    for folder in "items", "rules":
        (directory / folder).mkdir(parents=True)
    for service in company.services:
        contents[service.rule_item] = service.rule_document
        (directory / "rules" / f"{service.name}.yaml").write_text(service.rule_document)
        for name in service.items:
            contents[name] = item_content(len(contents))
            (directory / "items" / name).write_text(contents[name])
    return contents


async def _run_client(
    stack: AsyncExitStack, nodes: Installation, programs: Sequence[CompanyProgram]
) -> None:
    """Register programs with one client, which follows their callees and an item of each."""
    client = ssgovern.connect(
        nodes.addresses("listen"), token=nodes.program_token, timeout=WAIT_S_MAX
    )
    await stack.enter_async_context(client)
    for outcome in await client.register_all(
        (program.service.name, ssgovern.Instance("", program.host, PORT, version="v2"))
        for program in programs
    ):
        if isinstance(outcome, ssgovern.SsGovernError):
            raise outcome
    callees = dict.fromkeys(callee.name for program in programs for callee in program.callees)
    await for_all(list(callees), lambda name: stack.enter_async_context(client.subscribe(name)))
    items = dict.fromkeys(program.service.items[0] for program in programs)
    await for_all(list(items), lambda name: client.config(name, str))


async def _send_records(sample: Sample, monitored: SampleCompany, port: int) -> None:
    """Send a trace and a log line of each service for every five minutes of the last hour."""
    now_s = time.time()
    agents = await asyncio.to_thread(Agents, monitored, now_s - 3_600)
    senders = agents.programs[::INSTANCES_PER_SERVICE]

    async def send(signal: str, body: bytes) -> None:
        url, headers = (
            f"http://{HOST}:{port}/v1/{signal}",
            {"content-type": "application/x-protobuf"},
        )
        async with asyncio.timeout(WAIT_S_MAX):
            while True:
                response = await sample.http.post(url, content=body, headers=headers)
                if response.status_code not in (429, 503):
                    break
                await asyncio.sleep(1)
        response.raise_for_status()

    for some in batched(senders, _AT_ONCE, strict=False):
        lines = []
        for at_s in range(int(now_s) - 3_300, int(now_s) + 1, 300):
            for program in some:
                sample.trace_id = agents.add_trace(program, at_s).hex()
                lines.append(agents.body("logs", program.number, at_s))
        spans = ((number, agents.take_spans(number)) for number in range(len(agents.programs)))
        await send("traces", b"".join(agents.request(number, own) for number, own in spans if own))
        await send("logs", b"".join(lines))
        await send("metrics", b"".join(agents.body("metrics", p.number, now_s) for p in some))
