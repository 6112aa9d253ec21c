"""The blocking client, against a fake node running in its own thread."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from fake_node import FakeConnection, FakeNode
from stage import ids, instance, key

import ssgovern.blocking
from ssgovern.errors import (
    ClosedError,
    InvalidArgumentError,
    SsGovernError,
    UnavailableError,
)
from ssgovern.wire.frames import MessageType

ORDERS = key("orders")
TIMEOUT_S = 20.0


class NodeThread:
    """A fake node that serves on a free port of this machine."""

    def __init__(self) -> None:
        self.node = FakeNode()
        self.address = ""
        self._loop = asyncio.new_event_loop()
        self._ready = threading.Event()
        self._thread = threading.Thread(target=self._run, name="fake node")
        self._thread.start()
        assert self._ready.wait(TIMEOUT_S)

    def _run(self) -> None:
        async def serve() -> None:
            self._stop = asyncio.Event()
            server = await self._loop.create_server(
                lambda: FakeConnection(self.node), "127.0.0.1", 0
            )
            self.address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
            self._ready.set()
            await self._stop.wait()
            # asyncio leaks a connection that is still being accepted when its server closes.
            self._loop.remove_reader(server.sockets[0].fileno())
            while accepting := asyncio.all_tasks() - {asyncio.current_task()}:
                await asyncio.wait(accepting)
            server.close()
            for connection in list(self.node.connections):
                connection.abort()
            await asyncio.sleep(0)

        self._loop.run_until_complete(serve())
        self._loop.close()

    def do(self, deed: Callable[..., object], *args: object) -> None:
        self._loop.call_soon_threadsafe(deed, *args)

    def stop(self) -> None:
        if self._thread.is_alive():
            self.do(self._stop.set)
            self._thread.join(TIMEOUT_S)


@pytest.fixture
def served() -> Iterator[NodeThread]:
    threads = threading.active_count()
    node = NodeThread()
    yield node
    node.stop()
    assert threading.active_count() == threads, threading.enumerate()


def connect(node: NodeThread, **options: Any) -> ssgovern.blocking.Registry:
    return ssgovern.blocking.connect(node.address, namespace="test", **options)


def test_the_same_calls_wait_for_their_results(served: NodeThread) -> None:
    """Blocking register, update, read, list and deregister return the same results as async
    ones."""
    with connect(served, zone="z") as registry:
        assert registry.wait_connected().connected
        with registry.register("orders", port=8080, metadata={"a": "b"}) as handle:
            assert handle.instance.address == "127.0.0.1:8080"
            assert handle.update(weight=5.0).weight == 5.0
            assert [member.weight for member in registry.get("orders")] == [5.0]
            [line] = registry.services("ord")
            assert (line.service, line.instances) == ("orders", 1)
        assert registry.get("orders") == ()
        outcomes = registry.register_all([("orders", instance(n)) for n in range(3)])
        assert [type(outcome) for outcome in outcomes] == [ssgovern.blocking.Registration] * 3
        assert registry.deregister("orders", "i0")
        assert registry.update("orders", "i1", weight=2.0).weight == 2.0
        assert registry.status().node_name == "fake"
        with pytest.raises(InvalidArgumentError):
            registry.get("or ders")
    assert not served.node.sessions


def test_operators_need_no_event_loop_either(served: NodeThread) -> None:
    """The blocking client offers the cluster operations of the async client."""
    with connect(served) as registry:
        assert registry.cluster_status(shards=True).shards
        assert registry.cluster_leave(2) == "decided: leave"
        assert registry.cluster_stay(2) == "decided: stay"
        assert registry.cluster_transfer(7, 3) == "decided: transfer"
        assert registry.cluster_transfer_controller(3) == "decided: transfer_controller"
        assert registry.cluster_settings(copies=2) == "decided: settings"
        assert registry.cluster_candidates(add=4) == "decided: candidates"
        assert registry.cluster_unclean(7, 3) == "decided: unclean"
        asked = {name for name in dir(ssgovern.Registry) if name.startswith("cluster_")}
        assert asked <= set(dir(registry))


def test_subscriptions_are_contexts_and_iterators(served: NodeThread) -> None:
    """A blocking subscription has its list on entry, yields changes, and can choose even after
    exit."""
    served.node.put(ORDERS, instance(1))
    with connect(served) as registry:
        with registry.subscribe("orders") as orders:
            assert ids(orders.instances) == ["i1"]
            assert orders.is_current
            assert orders.stale_since is None
            with pytest.raises(TimeoutError):
                orders.next_change(timeout=0.01)
            served.do(served.node.put, ORDERS, instance(2))
            change = next(iter(orders))
            assert ids(change.added) == ["i2"]
            orders.report_failure(orders.instances[0])
            assert {orders.choose().id for _ in range(20)} == {"i2"}
            orders.report_success(orders.instances[0])
        with registry.subscribe_prefix("or") as many:
            assert many.services == ("orders",)
            assert ids(many.instances("orders")) == ["i1", "i2"]
    assert ids(orders.instances) == ["i1", "i2"]
    assert orders.choose("round_robin").id in ("i1", "i2")
    assert list(orders) == []


def test_close_from_another_thread_ends_every_wait(served: NodeThread) -> None:
    """Closing the client wakes threads that wait for a change or a reply."""
    served.node.put(ORDERS, instance(1))
    registry = connect(served)
    registry.open()
    orders = registry.subscribe("orders")
    orders.open()
    ended: list[object] = []

    def follow() -> None:
        ended.append(list(orders))

    def ask() -> None:
        served.node.ignores_all = True
        try:
            registry.get("orders", timeout=60)
        except ClosedError as error:
            ended.append(error)

    threads = [threading.Thread(target=follow), threading.Thread(target=ask)]
    for thread in threads:
        thread.start()
    registry.close()
    for thread in threads:
        thread.join(TIMEOUT_S)
        assert not thread.is_alive()
    assert len(ended) == 2
    with pytest.raises(ClosedError):
        registry.get("orders")


def test_without_a_node_everything_ends_too(served: NodeThread) -> None:
    """The client's thread ends on close while disconnected, and on exit by exception."""
    served.stop()
    with connect(served) as registry, pytest.raises(UnavailableError):
        registry.get("orders", timeout=0.05)

    def fail() -> None:
        with connect(served):
            raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        fail()


def test_a_slow_dns_lookup_does_not_delay_close(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Closing does not wait for a pending DNS lookup."""
    asked, answers = threading.Event(), threading.Event()

    def look_up(*_: object, **__: object) -> None:
        asked.set()
        answers.wait(TIMEOUT_S)
        raise socket.gaierror

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    before = threading.enumerate()
    try:
        with ssgovern.blocking.connect("nodes.example"):
            assert asked.wait(TIMEOUT_S)
            began = time.monotonic()
        assert time.monotonic() - began < 5.0
    finally:
        answers.set()
        for thread in threading.enumerate():
            if thread not in before:
                thread.join(TIMEOUT_S)


def test_wrong_options_start_no_thread(served: NodeThread) -> None:
    """Invalid options raise on entry and leave no thread running."""
    with pytest.raises(InvalidArgumentError):
        ssgovern.blocking.connect("a:b").open()
    with pytest.raises(ClosedError):
        ssgovern.blocking.connect(served.address).get("orders")


def test_a_callback_must_not_block_its_own_thread(served: NodeThread) -> None:
    """A blocking call from a callback is refused instead of hanging for ever."""
    heard: list[RuntimeError] = []
    told = threading.Event()

    def on_connection(state: ssgovern.ConnectionState) -> None:
        try:
            registry.get("orders")
        except RuntimeError as error:
            heard.append(error)
        told.set()

    registry = connect(served, on_connection=on_connection)
    with registry:
        assert told.wait(TIMEOUT_S)
    assert "wait for itself" in str(heard[0])


def test_a_callback_may_come_before_the_client_is_open(
    served: NodeThread, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A callback during opening can see the client, and its blocking calls are rejected as
    usual."""
    heard: list[str] = []
    opening = ssgovern.Registry.open

    async def open_late(inner: ssgovern.Registry) -> None:
        with pytest.raises(RuntimeError) as refused:
            registry.get("orders")
        heard.append(str(refused.value))
        await opening(inner)

    monkeypatch.setattr(ssgovern.Registry, "open", open_late)
    registry = connect(served)
    with registry:
        assert "wait for itself" in heard[0]


def test_events_may_be_left_after_the_client_was_closed(served: NodeThread) -> None:
    """An event iterator ends normally when the client is closed."""
    with connect(served) as registry:
        feed = registry.follow_events()
        registry.close()
        feed.close()
        assert feed.next_event() is None


def test_threads_may_look_and_close_while_another_closes(served: NodeThread) -> None:
    """Lists stay readable during a close, and a concurrent second close is harmless."""
    served.node.put(ORDERS, instance(1))
    for _ in range(20):
        registry = connect(served)
        registry.open()
        orders = registry.subscribe("orders")
        orders.open()
        failures: list[Exception] = []
        ended = threading.Event()

        def look() -> None:
            try:
                while not ended.is_set():  # noqa: B023 - the thread ends in this round
                    assert ids(orders.instances) == ["i1"]  # noqa: B023
            except SsGovernError as error:
                failures.append(error)  # noqa: B023

        def close() -> None:
            try:
                registry.close()  # noqa: B023
            except SsGovernError as error:
                failures.append(error)  # noqa: B023

        threads = [threading.Thread(target=deed) for deed in (look, look, close, close, close)]
        for thread in threads:
            thread.start()
        registry.close()
        ended.set()
        for thread in threads:
            thread.join(TIMEOUT_S)
            assert not thread.is_alive()
        assert failures == []


def test_a_callback_cannot_close_its_own_client(served: NodeThread) -> None:
    """Closing from a callback is rejected, and the client can still be closed normally."""
    heard: list[object] = []
    connected, told = threading.Event(), threading.Event()

    def on_connection(state: ssgovern.ConnectionState) -> None:
        # The first call may come before `connect` has returned and `registry` has a value.
        connected.wait(TIMEOUT_S)
        try:
            registry.close()
        except RuntimeError as error:
            heard.append(error)
        told.set()

    with connect(served, on_connection=on_connection) as registry:
        connected.set()
        assert told.wait(TIMEOUT_S)
        assert registry.get("orders") == ()
    assert "wait for itself" in str(heard[0])
    assert not served.node.sessions


@pytest.mark.filterwarnings("ignore:.*multi-threaded.*:DeprecationWarning")
def test_a_forked_process_is_told_to_subscribe_again(served: NodeThread) -> None:
    """In a forked child the client works, and a subscription fails instead of being stale."""
    served.node.put(ORDERS, instance(1))
    with connect(served) as registry, registry.subscribe("orders") as orders:
        child = os.fork()
        if not child:
            _end_as_expected(registry, orders)
        assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0
        assert ids(orders.instances) == ["i1"]
        assert registry.get("orders") == orders.instances


def _end_as_expected(
    registry: ssgovern.blocking.Registry, orders: ssgovern.blocking.Subscription
) -> None:
    """In a forked child, exit with 0 if only the subscription fails; a signal ends a hang."""
    refused, is_served = 0, False
    try:
        signal.signal(signal.SIGALRM, signal.SIG_DFL)
        signal.alarm(int(TIMEOUT_S))
        calls: list[Callable[[], object]] = [
            orders.choose,
            lambda: orders.instances,
        ]
        for call in calls:
            try:
                call()
            except ClosedError as error:
                refused += "create it again" in str(error)
        is_served = ids(registry.get("orders")) == ["i1"]
        registry.close()
    finally:
        os._exit(0 if refused == 2 and is_served else 1)


@pytest.mark.filterwarnings("ignore:.*multi-threaded.*:DeprecationWarning")
def test_a_forked_process_leaves_its_blocks_quietly(served: NodeThread) -> None:
    """A forked child exits its `with` blocks without affecting the parent's session."""
    with connect(served) as registry:
        try:
            with registry.register("orders", host="10.0.0.1", port=1), registry.subscribe("orders"):
                child = os.fork()
                if not child:
                    sys.exit(7)
                assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 7
                assert registry.get("orders")
        except BaseException as error:
            if child:
                raise
            os._exit(7 if isinstance(error, SystemExit) else 1)


def test_a_program_that_just_ends_leaves_quietly(served: NodeThread) -> None:
    """Exiting without closing the client still ends its session, even after a DNS lookup."""
    port = served.address.rpartition(":")[2]
    program = (
        "import ssgovern.blocking\n"
        f"registry = ssgovern.blocking.connect('localhost:{port}')\n"
        "registry.open()\n"
        "registry.register('orders', port=1)\n"
    )
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=False
    )
    assert (done.returncode, done.stderr) == (0, "")
    assert served.node.count(MessageType.GOODBYE) == 1


def test_threads_keep_their_client_when_the_main_thread_has_ended(served: NodeThread) -> None:
    """After the main thread exits and executors shut down, the client still reconnects by host
    name."""
    port = served.address.rpartition(":")[2]
    served.node.cut[MessageType.STATUS] = 1
    program = (
        "import concurrent.futures.thread, threading, time\n"
        "import ssgovern.blocking\n"
        f"registry = ssgovern.blocking.connect('localhost:{port}')\n"
        "registry.open()\n"
        "registry.wait_connected()\n"
        "def work():\n"
        "    while not concurrent.futures.thread._shutdown:\n"
        "        time.sleep(0.01)\n"
        "    print(registry.status().node_name)\n"
        "threading.Thread(target=work).start()\n"
    )
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=False
    )
    assert (done.returncode, done.stdout) == (0, "fake\n"), done.stderr
    assert served.node.hellos == 2


def test_a_program_need_not_wait_for_the_registry(served: NodeThread) -> None:
    """Background registration completes once a node accepts it, and errors are readable."""
    with ssgovern.blocking.connect(served.address) as registry:
        served.node.late_s[MessageType.REGISTER] = 0.2
        arguments: Any = {"port": "80", "host": "h"}
        mine = registry.register("orders", wait=False, **arguments)
        assert (mine.is_registered, mine.error) == (False, None)
        mine.wait_registered(timeout=TIMEOUT_S)
        assert (mine.is_registered, mine.instance.id) == (True, "h:80")
        arguments["version"] = 2.1
        with pytest.raises(InvalidArgumentError, match=r"version is 2\.1"):
            registry.register("orders", **arguments)
