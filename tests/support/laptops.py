"""A shared environment for the guide to laptops: two kinds of caller, and a shared instance."""

from __future__ import annotations

import json
import os
import re
import signal
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

import httpx

import ssgovern
import ssgovern.blocking
import ssgovern.httpx
from support.callees import HttpCallee
from support.ports import free_port
from support.processes import pause
from support.proxies import Site
from support.waiting import wait_until

GUIDES = Path(__file__).parents[2] / "docs/en/guides"
_PATIENCE_S = 0.4

Caller = Callable[[bool], str]
"""Sends a request inside or outside the lane. Returns its text, "refused" or "timeout"."""


def listing(page: str, name: str) -> str:
    """Return the block of a guide that begins with a file's name."""
    blocks = re.findall(r"^```\w+\n(.*?)^```$", (GUIDES / page).read_text("utf-8"), re.M | re.S)
    [block] = (text for text in blocks if text.startswith(f"# {name}\n"))
    return str(block)


def through(port: int, header: str, value: str = "ann") -> Caller:
    """Return a caller that sends requests to a gateway, or to a service that calls `orders`."""

    def call(is_in_lane: bool) -> str:
        headers = {header: value} if is_in_lane else {}
        with httpx.Client(trust_env=False, verify=False, timeout=_PATIENCE_S) as client:
            return _outcome(lambda: client.get(f"http://127.0.0.1:{port}/orders", headers=headers))

    return call


def _outcome(send: Callable[[], httpx.Response]) -> str:
    try:
        response = send()
    except httpx.TimeoutException:
        return "timeout"
    except httpx.TransportError as error:
        return "refused" if "has a paused one" in str(error) else repr(error)
    return "refused" if response.status_code == 503 else response.text.strip('"')


@contextmanager
def environment(site: Site) -> Iterator[dict[str, Caller]]:
    """Start the shared `orders` and the gateway, and publish the guide's lane."""
    shared, port = HttpCallee("shared", 200), free_port()
    # Without the protection, a retry would reach the shared instance at once.
    retries = "{kind: call, service: orders, rules: [{attempt-timeout: 150ms}]}"
    entry = "{kind: entry, service: gateway, rules: [{forward: orders}]}"
    site.apply(listing("services/laptop.md", "ann.yaml"), entry, retries, options="")
    with (
        ssgovern.blocking.connect(site.node.address) as registry,
        ssgovern.httpx.blocking_client(registry, trust_env=False, timeout=_PATIENCE_S) as client,
    ):
        registry.register("orders", host="127.0.0.1", port=shared.port)
        site.start("gateway", "--port", port, "--concurrency", 1)

        def by_sdk(is_in_lane: bool) -> str:
            with ssgovern.lane("ann" if is_in_lane else ""):
                return _outcome(lambda: client.get("http://orders/orders"))

        try:
            yield {"SDK": by_sdk, "gateway": through(port, "x-developer")}
        finally:
            shared.stop()


def wait_for(callers: Mapping[str, Caller], outcome: str, *, in_lane: bool = True) -> None:
    """Wait until every caller gets an outcome."""
    for name, call in callers.items():
        wait_until(
            lambda c=call: c(in_lane) == outcome, lambda c=call, n=name: f"{n}: {c(in_lane)}"
        )


def ids(site: Site) -> list[str]:
    """Return the ids of the instances of `orders`."""
    return [listed["id"] for listed in json.loads(site.run("get orders --json"))["instances"]]


def check_a_pause(site: Site, callers: Mapping[str, Caller], pid: int, port: int) -> None:
    """Pause a laptop's process, let it continue, pause it again and kill it."""
    placeholder = f"127.0.0.1:{port}-paused"
    seen: dict[str, set[str]] = {name: set() for name in callers}

    def call_all() -> set[str]:
        outcomes = {name: call(True) for name, call in callers.items()}
        for name, outcome in outcomes.items():
            seen[name].add(outcome)
        return {*outcomes.values()}

    wait_for(callers, "laptop")
    try:
        pause(pid)
        wait_until(
            lambda: call_all() == {"refused"} and placeholder in ids(site), lambda: str(seen)
        )
        wait_for(callers, "shared", in_lane=False)
        os.kill(pid, signal.SIGCONT)
        wait_until(lambda: call_all() == {"laptop"}, lambda: str(seen))
        wait_until(lambda: call_all() and placeholder not in ids(site))
        assert [name for name, outcomes in seen.items() if "shared" in outcomes] == [], seen
        pause(pid)
        wait_until(lambda: placeholder in ids(site))
    finally:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    wait_for(callers, "shared")
    wait_until(lambda: len(ids(site)) == 1)
