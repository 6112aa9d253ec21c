"""The visitors of the demonstration's shop. They know only its address, as browsers would."""

from __future__ import annotations

import asyncio
import random
import time
from collections import Counter
from collections.abc import AsyncIterator, Iterable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from typing import NoReturn

import httpx

FAILED = "failed"
LIMITED = "limited"

_REGULARS = 4
_USERS = 1_000
_TIMEOUT_S = 60.0


@dataclass(frozen=True, slots=True)
class Visit:
    """One request to the shop."""

    outcome: str
    """`FAILED`, `LIMITED`, or the text of the response."""
    seconds: float


def users(count: int) -> list[str]:
    """Return the names of `count` different users."""
    return [f"user-{number}" for number in range(count)]


def outcomes(visits: Iterable[Visit]) -> Counter[str]:
    """Count the visits by their outcome."""
    return Counter(visit.outcome for visit in visits)


class Shoppers:
    """Sends requests to the shop at `url`."""

    def __init__(self) -> None:
        self.url = ""
        self._may_buy = [asyncio.Lock() for _ in range(_REGULARS)]
        # Ignore proxy settings in the environment, because these requests go to this machine.
        self.http = httpx.AsyncClient(timeout=_TIMEOUT_S, trust_env=False)

    async def visit(self, method: str, path: str, user: str, field: str = "") -> Visit:
        """Send one request. With `field`, the outcome is that field of the JSON response."""
        began = time.monotonic()
        try:
            response = await self.http.request(method, self.url + path, headers={"x-user": user})
        except httpx.TransportError:
            outcome = FAILED
        else:
            if response.is_success:
                outcome = response.json()[field] if field else response.text
            else:
                outcome = LIMITED if response.status_code == 429 else FAILED
        return Visit(outcome, time.monotonic() - began)

    async def crowd(
        self, method: str, path: str, names: Iterable[str], field: str = "", *, at_once: int
    ) -> list[Visit]:
        """Send one request for each name, `at_once` at a time."""
        waiting = iter(names)
        visits: list[Visit] = []

        async def send() -> None:
            for user in waiting:
                visits.append(await self.visit(method, path, user, field))  # noqa: PERF401 - shared

        async with asyncio.TaskGroup() as tasks:
            for _ in range(at_once):
                tasks.create_task(send())
        return visits

    async def keep_coming(self) -> None:
        """Send steady traffic, about five pages and three orders a second, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            for may_buy in self._may_buy:
                tasks.create_task(self._browse(may_buy))

    @asynccontextmanager
    async def not_buying(self) -> AsyncIterator[None]:
        """Wait for the orders of the steady traffic, and hold back further ones."""
        async with AsyncExitStack() as held:
            for may_buy in self._may_buy:
                await held.enter_async_context(may_buy)
            yield

    async def _browse(self, may_buy: asyncio.Lock) -> NoReturn:
        while True:
            user = f"regular-{random.randrange(_USERS)}"
            await self.visit("GET", "/", user)
            if random.random() < 0.6:
                async with may_buy:
                    await self.visit("POST", f"/checkout/{random.randint(1, 3)}", user)
            await asyncio.sleep(random.uniform(0.2, 0.7))
