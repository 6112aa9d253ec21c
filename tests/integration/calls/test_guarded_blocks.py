"""`ssgovern.guard` puts functions and blocks under the rules of a real node."""

from __future__ import annotations

import asyncio
import sqlite3
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest
from support.call_cores import text_of
from support.callees import publish_rules
from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import until, wait_until

import ssgovern
from ssgovern.blocking import Registry
from ssgovern.sdk.calls.context import CURRENT, CallContext, monotonic_s
from ssgovern.sdk.calls.governor import governor_of
from ssgovern.sdk.calls.records.counts import REFUSED


def in_use(registry: Registry) -> int:
    return sum(limit.in_use or 0 for limit in governor_of(registry).state().limits)


def test_a_failing_database_opens_a_breaker(registry: Registry, service: str) -> None:
    """Only the named exceptions count; then the fallback answers, and all calls are counted."""
    rule = "{level: method, open-when: {in-a-row: 2}, open-for: 1m, fallback: guest}"
    publish_rules(registry, text_of("breaker", rule, service))
    ssgovern.fallback("guest")(lambda call: (call.rpc, call.args, call.kwargs))

    @ssgovern.guard(service, failures=sqlite3.OperationalError, registry=registry)
    def query(text: str, *, values: tuple[int, ...] = ()) -> Any:
        with closing(sqlite3.connect(":memory:")) as database:
            return database.execute(text, values).fetchone()

    assert query("select ?", values=(7,)) == (7,)
    for _ in range(3):
        with pytest.raises(sqlite3.ProgrammingError):
            query("select ?")
    for _ in range(2):
        with pytest.raises(sqlite3.OperationalError):
            query("select * from missing")
    assert query("select ?", values=(7,)) == ("query", ("select ?",), {"values": (7,)})
    with ssgovern.guard(service, "another", registry=registry):
        pass
    with (
        pytest.raises(ssgovern.BreakerOpenError),
        ssgovern.guard(service, "query", registry=registry),
    ):
        pytest.fail("the block ran")

    counted: Counter[tuple[str, str, int]] = Counter()
    for series in governor_of(registry).counts.drain():
        counted[series.callee, series.route, series.status_class] += series.calls
    expected = {("query", 2): 1, ("query", 4): 3, ("query", 5): 2, ("query", REFUSED): 2}
    expected["another", 2] = 1
    assert counted == {(service, *key): calls for key, calls in expected.items()}


def test_a_switch_answers_for_a_function(registry: Registry, service: str) -> None:
    """An answer of 2xx is the function's result, and any other raises."""
    rules = (
        "{name: a, on: true, match: {rpc: similar}, answer: {status: 200, json: [1]}}, "
        "{name: b, on: true}"
    )
    publish_rules(registry, text_of("switch", rules, service))

    @ssgovern.guard(service, registry=registry)
    async def similar() -> list[int]:
        return [2]

    assert asyncio.run(similar()) == [1]
    with pytest.raises(ssgovern.SwitchedOffError):
        ssgovern.guard(service, registry=registry)(dict)()


def test_tasks_share_one_guard_and_its_places(registry: Registry, service: str) -> None:
    """No more blocks run than the limit allows, and cancelled ones free their place."""
    publish_rules(registry, text_of("limit", "{concurrency: 2, wait: 1m}", service))
    shared = ssgovern.guard(service, registry=registry)
    entered: list[int] = []

    async def hold(number: int) -> None:
        async with shared:
            entered.append(number)
            await asyncio.Event().wait()

    async def program() -> None:
        tasks = [asyncio.create_task(hold(number)) for number in range(4)]
        await until(
            lambda: [limit.waiting for limit in governor_of(registry).state().limits] == [2]
        )
        assert len(entered) == 2
        tasks[entered[0]].cancel()
        await until(lambda: len(entered) == 3)
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)

    asyncio.run(program())
    assert in_use(registry) == 0


def test_a_block_may_end_in_another_thread_and_after_the_deadline(
    registry: Registry, service: str
) -> None:
    """FastAPI leaves a dependency in any thread, and a commit must run however late it is."""
    publish_rules(registry, text_of("limit", "{concurrency: 1}", service))
    block = ssgovern.guard(service, registry=registry)
    token = CURRENT.set(CallContext(None, {"ssg-timeout": "1"}, monotonic_s() - 1.0, 0))
    try:
        block.__enter__()
    finally:
        CURRENT.reset(token)
    with pytest.raises(ssgovern.CallLimitedError), block:
        pytest.fail("the block ran")
    with ThreadPoolExecutor() as pool:
        pool.submit(block.__exit__, None, None, None).result()
    assert in_use(registry) == 0


def test_mistakes_are_refused_where_they_are_written() -> None:
    """A missing name and a generator would otherwise guard nothing."""
    with pytest.raises(TypeError, match="a name is missing"):
        ssgovern.guard(print)
    with pytest.raises(ssgovern.InvalidArgumentError):
        ssgovern.guard("my database")
    with pytest.raises(TypeError, match="is a generator"):
        ssgovern.guard("mysql")(lambda: (yield))


def test_rules_of_blocks_and_hosts_come_from_the_disk(
    rules_node: NodeProcess, registry: Registry, service: str, tmp_path: Path
) -> None:
    """They hold in a process that starts without a node; a host without rules leaves no file."""
    host = f"{service}.example"
    publish_rules(registry, *(text_of("switch", "{name: a, on: true}", n) for n in (service, host)))

    def check(client: Registry) -> None:
        assert governor_of(client).find_blocking(host).rules.switches
        with pytest.raises(ssgovern.SwitchedOffError), ssgovern.guard(service, registry=client):
            pytest.fail("the block ran")

    with ssgovern.blocking.connect(rules_node.address, cache_dir=tmp_path) as client:
        client.wait_connected(timeout=60.0)
        wait_until(lambda: bool(governor_of(client).find_blocking(host).rules.switches))
        check(client)
    files = sorted(tmp_path.rglob("*"))
    with ssgovern.blocking.connect(rules_node.address, cache_dir=tmp_path) as client:
        for number in range(5):
            assert governor_of(client).find_blocking(f"site-{number}.example").is_passthrough
    assert sorted(tmp_path.rglob("*")) == files
    with ssgovern.blocking.connect(f"127.0.0.1:{free_port()}", cache_dir=tmp_path) as client:
        check(client)


def test_a_fallback_on_the_disk_answers_for_a_service_without_instances(
    rules_node: NodeProcess, registry: Registry, service: str, tmp_path: Path
) -> None:
    """The first call of a process that starts without a node already obeys it."""
    publish_rules(registry, text_of("breaker", "{answer: {status: 204}}", service))
    with ssgovern.blocking.connect(rules_node.address, cache_dir=tmp_path) as client:
        client.wait_connected(timeout=60.0)
        wait_until(lambda: bool(governor_of(client).find_blocking(service).rules.breakers))
    with (
        ssgovern.blocking.connect(f"127.0.0.1:{free_port()}", cache_dir=tmp_path) as client,
        ssgovern.requests.session(client) as http,
    ):
        assert http.get(f"http://{service}/").status_code == 204


def test_a_function_that_only_prepares_its_work_is_refused(
    registry: Registry, service: str
) -> None:
    """Its breaker would see nothing but successes. A static method is guarded as it is."""
    publish_rules(registry, text_of("limit", "{concurrency: 1}", service))
    guard = ssgovern.guard(service, registry=registry)

    @contextmanager
    def transaction() -> Iterator[None]:
        yield

    class Store:
        @guard
        @staticmethod
        def held() -> int:
            return in_use(registry)

    with pytest.raises(TypeError, match="transaction is a generator"):
        guard(transaction)
    with pytest.raises(TypeError, match="returns an awaitable"):
        guard(lambda: asyncio.sleep(0))()
    assert (Store().held(), in_use(registry)) == (1, 0)


@pytest.mark.parametrize(
    ("name", "kind"), [("TimeoutError", "timeout"), ("ConnectionFailure", "connect")]
)
def test_the_errors_of_a_driver_are_told_apart_by_name(
    registry: Registry, service: str, name: str, kind: str
) -> None:
    """Drivers such as Redis' and MongoDB's do not derive them from Python's."""
    rule = f"{{failure: {{status: [], errors: [{kind}]}}, open-when: {{in-a-row: 1}}}}"
    publish_rules(registry, text_of("breaker", rule, service))
    error = type("Derived", (type(name, (Exception,), {}),), {})
    for raised, expected in [(ValueError,) * 2, (error, error), (error, ssgovern.BreakerOpenError)]:
        with pytest.raises(expected), ssgovern.guard(service, registry=registry):
            raise raised
