"""Programs with the real Python SDK, which all run in the load's process."""

import asyncio
from contextlib import AsyncExitStack

import ssgovern
from benchmarks.company.fleet import LOST_FROM_LIST, Fleet
from benchmarks.company.plan import INSTANCES_PER_SERVICE, CompanyProgram
from benchmarks.company.servers import WAIT_S_MAX

_PORT = 8080
_CHECK_S = 0.25


async def sdk(fleet: Fleet, program: CompanyProgram) -> None:
    """Play one program until cancelled. It is served while its lists are current and whole."""
    installation, is_doubted = fleet.installation, asyncio.Event()

    def doubt() -> None:
        fleet.unserved.add(program)
        is_doubted.set()

    async def count_losses(callee: ssgovern.Subscription) -> None:
        async for change in callee:
            if change.removed or not all(instance.healthy for instance in change.changed):
                fleet.losses[LOST_FROM_LIST] += 1
                doubt()

    doubt()
    client = ssgovern.connect(
        installation.addresses("listen"),
        namespace=program.service.namespace,
        token=installation.program_token,
        tls=fleet.tls or False,
        timeout=WAIT_S_MAX,
        on_connection=lambda state: None if state.connected else doubt(),
    )
    async with client, AsyncExitStack() as stack, asyncio.TaskGroup() as tasks:
        for item in program.items:
            await client.config(item, str)
        await client.register(program.service.name, host=program.host, port=_PORT)
        callees = [
            await stack.enter_async_context(client.subscribe(callee.name))
            for callee in program.callees
        ]
        fleet.subscribed.add(program.number)
        for callee in callees:
            tasks.create_task(count_losses(callee))
        while await is_doubted.wait():
            await asyncio.sleep(_CHECK_S)
            if all(map(_is_served, callees)):
                fleet.unserved.discard(program)
                is_doubted.clear()


def _is_served(callee: ssgovern.Subscription) -> bool:
    return callee.is_current and len(callee.instances) == INSTANCES_PER_SERVICE
