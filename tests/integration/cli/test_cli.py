"""The command line against a real node, in real processes."""

from __future__ import annotations

import asyncio
import json
import os
import re
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from queue import Empty, Queue
from typing import IO

import pytest
from support.forked import ForkedCommand, run_forked
from support.ports import free_port
from support.waiting import wait_until

from ssgovern.runtime.real import RealDisk

TIMEOUT_S = 120.0
PROGRAM = (sys.executable, "-m", "ssgovern.cli.main")


def environment() -> dict[str, str]:
    kept = {k: v for k, v in os.environ.items() if not k.startswith("SS_GOVERN_")}
    kept["SS_GOVERN_TELEMETRY_START"] = "never"
    return {**kept, "PYTHONUNBUFFERED": "1"}


class Running:
    """A running command whose output is read line by line."""

    def __init__(self, *arguments: str) -> None:
        self._lines: Queue[str] = Queue()
        self._errors: list[str] = []
        self._readers: list[threading.Thread] = []
        with self._pipe(self._lines.put) as out, self._pipe(self._errors.append) as errors:
            self.process = ForkedCommand(arguments, stdout=out, stderr=errors, env=environment())

    def _pipe(self, receive: Callable[[str], None]) -> IO[bytes]:
        """Return the writing end of a pipe whose lines a thread passes to `receive`."""
        reading, writing = os.pipe()

        def read() -> None:
            with os.fdopen(reading) as stream:
                for line in stream:
                    receive(line)

        self._readers.append(threading.Thread(target=read))
        self._readers[-1].start()
        return os.fdopen(writing, "wb")

    def line_with(self, text: str) -> str:
        """Wait for a line that holds a text, and return it."""
        seen = []
        while True:
            try:
                line = self._lines.get(timeout=TIMEOUT_S)
            except Empty:
                raise AssertionError(f"no {text!r} in {seen}, errors {self.errors}") from None
            seen.append(line)
            if text in line:
                return line

    @property
    def errors(self) -> str:
        return "".join(self._errors)

    def end(self, number: signal.Signals | None = None) -> int:
        """Optionally send a signal, then return the exit code."""
        if number is not None:
            self.process.send_signal(number)
        code = self.process.wait(TIMEOUT_S)
        self.close()
        return code

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
        for reader in self._readers:
            reader.join()


class Node(Running):
    """A server, ready."""

    def __init__(self, data_dir: Path, port: int, *options: str) -> None:
        super().__init__("server", "-d", str(data_dir), "-p", str(port), *options)
        self.address = f"127.0.0.1:{port}"
        self.line_with("Ctrl-C")

    def run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        return run(*arguments, "-s", self.address)

    def json(self, *arguments: str) -> dict:
        done = self.run(*arguments, "--json")
        assert done.stderr == ""
        return json.loads(done.stdout)


def run(*arguments: str) -> subprocess.CompletedProcess[str]:
    return run_forked(*arguments, env=environment())


def run_fresh(*arguments: str) -> subprocess.CompletedProcess[str]:
    """Run a command in a new interpreter, which has imported nothing yet."""
    return subprocess.run(
        [*PROGRAM, *arguments],
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
        env=environment(),
    )


@pytest.fixture
def start() -> Iterator[Callable[..., Running]]:
    running: list[Running] = []

    def launch(*arguments: str) -> Running:
        running.append(Running(*arguments))
        return running[-1]

    yield launch
    for process in running:
        process.close()


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    server = Node(tmp_path / "node", free_port())
    yield server
    server.close()


def registered(start: Callable[..., Running], node: Node, *arguments: str) -> Running:
    one = start("register", *arguments, "--host", "127.0.0.1", "-s", node.address)
    one.line_with("registered")
    return one


def test_an_instance_from_register_to_deregister(node: Node, start: Callable[..., Running]) -> None:
    """`register` keeps an instance listed until SIGTERM, then removes it and exits with 0."""
    one = registered(
        start,
        node,
        *("orders", "-p", "8080", "-m", "lane=gray", "--zone", "z", "--version", "2"),
        *("-n", "prod", "-g", "shop"),
    )
    (listed,) = node.json("services", "-n", "prod")["services"]
    assert (listed["service"], listed["group"], listed["available"]) == ("orders", "shop", 1)
    assert node.json("services")["services"] == []

    (instance,) = node.json("get", "orders", "-n", "prod", "-g", "shop")["instances"]
    assert instance["id"] == "127.0.0.1:8080"
    assert (instance["zone"], instance["version"]) == ("z", "2")
    assert instance["metadata"] == {"lane": "gray"}
    table = node.run("get", "orders", "-n", "prod", "-g", "shop").stdout
    assert "127.0.0.1:8080" in table
    assert "\x1b" not in table

    assert one.end(signal.SIGTERM) == 0
    assert node.run("get", "orders", "-n", "prod", "-g", "shop").returncode == 1


def test_unencodable_names_are_escaped(
    node: Node, start: Callable[..., Running], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Names that the output encoding cannot represent are escaped, losslessly in JSON."""
    registered(start, node, "订单", "--port", "8080", "--meta", "心情=😀")
    monkeypatch.setenv("PYTHONIOENCODING", "ascii")
    shown = run_fresh("services", "-s", node.address)
    assert shown.returncode == 0, shown.stderr
    assert "\\u8ba2\\u5355" in shown.stdout
    found = run_fresh("get", "订单", "--json", "-s", node.address)
    [instance] = json.loads(found.stdout)["instances"]
    assert instance["metadata"] == {"心情": "😀"}


def test_a_rejection_is_reported_in_one_sentence(node: Node) -> None:
    """Invalid values exit with 2 and a specific message, not a traceback or connection error."""
    for arguments, message in (
        (("register", "orders", "--port", "0"), "Error: port 0: allowed are 1 to 65535."),
        (("register", "orders", "-p", "1", "--weight", "nan"), "Error: weight nan"),
        (("deregister", "orders", "i1", "--if-revision", "-1"), "Error: revision -1"),
        (("update", "orders", "i1", "--meta", "a=\udcff"), "Error: metadata 'a'"),
    ):
        refused = node.run(*arguments)
        assert refused.returncode == 2
        assert refused.stderr.startswith(message)
        assert refused.stderr.count("\n") == 1


def test_watch_shows_the_list_and_every_change(node: Node, start: Callable[..., Running]) -> None:
    """`watch` prints additions, changes and removals for a prefix; Ctrl-C exits with 130."""
    registered(start, node, "payments", "-p", "1")
    watcher = start("watch", "pay*", "-s", node.address)
    assert "payments 127.0.0.1:1  up" in watcher.line_with("127.0.0.1:1")
    second = registered(start, node, "payouts", "-p", "2", "-m", "a=1")
    assert "payouts 127.0.0.1:2  up  a=1" in watcher.line_with("+ ")
    update = ("update", "payouts", "127.0.0.1:2")
    assert node.run(*update, "--weight", "5", "-m", "a=2", "--disable").returncode == 0
    assert "state up -> disabled, weight 100 -> 5, a=1 -> 2" in watcher.line_with("~ ")
    assert second.end(signal.SIGINT) == 0
    assert "payouts 127.0.0.1:2" in watcher.line_with("- ")
    assert watcher.end(signal.SIGINT) == 130
    assert "connection lost" not in watcher.errors


def test_items_of_a_prefix_are_watched(
    node: Node, start: Callable[..., Running], tmp_path: Path
) -> None:
    """Watching a prefix prints each item initially, on every change and on deletion."""

    def publish(name: str, text: str) -> None:
        (tmp_path / "file").write_text(text)
        assert node.run("config", "publish", str(tmp_path / "file"), "--as", name).returncode == 0

    publish("shop/a.txt", "one")
    publish("other.txt", "none of it")
    watcher = start("config", "watch", "shop/*", "-s", node.address)
    assert "shop/a.txt version 1" in watcher.line_with("---")
    assert "one" in watcher.line_with("one")
    publish("shop/b.txt", "two")
    assert "shop/b.txt version 1" in watcher.line_with("---")
    assert node.run("config", "delete", "shop/a.txt").returncode == 0
    assert "shop/a.txt was deleted" in watcher.line_with("---")
    assert watcher.end(signal.SIGINT) == 130


def test_several_items_are_released_as_one(node: Node, tmp_path: Path) -> None:
    """Files or a directory can be released and rolled back; item histories show the release."""
    folder = tmp_path / "files"
    folder.mkdir()
    for name, text in (("a.txt", "1"), ("b.txt", "1")):
        (folder / name).write_text(text)
    files = [str(folder / "a.txt"), str(folder / "b.txt")]
    first = node.json("config", "release", "one", *files)
    assert [(item["name"], item["version"]) for item in first["items"]] == [
        ("a.txt", 1),
        ("b.txt", 1),
    ]
    (folder / "a.txt").write_text("2")
    (folder / "b.txt").unlink()
    apply = ("config", "apply", str(folder), "--prune", "--as-release", "two")
    assert node.run(*apply).returncode == 0
    assert [item["name"] for item in node.json("config", "list")["items"]] == ["a.txt"]
    shown = node.run("config", "release", "two").stdout
    assert "deleted" in shown
    assert node.run("config", "release", "three", "--roll-back", "two").returncode == 0
    assert node.run("config", "get", "b.txt").stdout == "1"
    assert "release three: version 1 again: rolled back two" in (
        node.run("config", "history", "a.txt").stdout
    )
    again = node.run("config", "release", "one", files[0])
    assert "there is a release one already" in again.stderr


def test_watch_speaks_json_lines_and_leaves_after_enough_changes(
    node: Node, start: Callable[..., Running]
) -> None:
    """In JSON mode, `watch` prints the list and then changes with complete instances."""
    watcher = start("watch", "orders", "--json", "--changes", "1", "-s", node.address)
    first = json.loads(watcher.line_with("event"))
    assert (first["event"], first["instances"]) == ("list", [])
    registered(start, node, "orders", "-p", "8080")
    change = json.loads(watcher.line_with("event"))
    assert change["event"] == "change"
    assert [added["id"] for added in change["added"]] == ["127.0.0.1:8080"]
    assert watcher.end() == 0


def test_update_and_deregister_change_what_another_process_registered(
    node: Node, start: Callable[..., Running]
) -> None:
    """Operator commands work on any instance, and exit with 1 if it does not exist."""
    registered(start, node, "orders", "-p", "8080", "-m", "a=1")
    done = node.run(
        *("update", "orders", "127.0.0.1:8080", "--disable", "--clear-meta", "-m", "b=2", "--json")
    )
    assert re.fullmatch(r"warning: orders .* in traffic\n", done.stderr)
    changed = json.loads(done.stdout)["instance"]
    assert (changed["enabled"], changed["available"]) == (False, False)
    assert changed["metadata"] == {"b": "2"}
    revision = changed["revision"]
    conflict = node.run("deregister", "orders", "127.0.0.1:8080", "--if-revision", "1")
    assert conflict.returncode == 1
    assert "check the current revision with `ss-govern get`" in conflict.stderr
    gone = ("deregister", "orders", "127.0.0.1:8080", "--if-revision", str(revision))
    assert json.loads(node.run(*gone, "--json").stdout)["removed"] is True
    assert node.run("deregister", "orders", "127.0.0.1:8080").returncode == 1
    missing = node.run("update", "orders", "127.0.0.1:8080", "--enable")
    assert missing.returncode == 1
    assert "Traceback" not in missing.stderr


def test_drain_spares_an_instance_registered_meanwhile(
    node: Node, start: Callable[..., Running]
) -> None:
    """If the id is registered again during a drain, the instance stays and the exit code is 1."""
    registered(start, node, "orders", "-p", "8080")
    assert node.run("drain", "orders", "127.0.0.1:8080", "--deregister").returncode == 0
    assert node.json("services")["services"] == []

    registered(start, node, "orders", "-p", "8080")
    drain = ("drain", "orders", "127.0.0.1:8080", "--deregister", "--grace", "4")
    draining = start(*drain, "-s", node.address)
    wait_until(lambda: not node.json("get", "orders")["instances"][0]["enabled"])
    registered(start, node, "orders", "-p", "8080", "--version", "2")
    assert draining.end() == 1
    assert "registered again meanwhile" in draining.errors
    assert node.json("get", "orders")["instances"][0]["version"] == "2"


def test_a_process_whose_id_was_taken_over_exits_cleanly(
    node: Node, start: Callable[..., Running]
) -> None:
    """Neither process fails when a new one registers the same id before the old one stops."""
    old = registered(start, node, "orders", "-p", "8080")
    registered(start, node, "orders", "-p", "8080", "--version", "2")
    assert old.end(signal.SIGTERM) == 0, old.errors
    [there] = node.json("get", "orders")["instances"]
    assert there["version"] == "2"


def test_drain_says_how_the_instance_comes_back(node: Node, start: Callable[..., Running]) -> None:
    """`drain` explains how to re-enable the instance, since the override outlives it."""
    registered(start, node, "orders", "-p", "8080")
    drained = node.run("drain", "orders", "127.0.0.1:8080")
    assert drained.returncode == 0, drained.stderr
    assert "`ss-govern update orders 127.0.0.1:8080 --enable`" in drained.stderr
    assert "orders has no instance left in traffic" in drained.stderr


def test_the_audit_is_followed(node: Node, start: Callable[..., Running], tmp_path: Path) -> None:
    """Following the audit log prints each operator change, even after a node restart."""
    registered(start, node, "orders", "-p", "8080", "--id", "a")
    following = start("audit", "--follow", "--json", "--entries", "2", "-s", node.address)

    def change(server: Node, weight: int) -> None:
        assert server.json("update", "orders", "a", "--weight", str(weight))
        [changed] = json.loads(following.line_with("update"))["changes"]
        assert (changed["name"], changed["after"]) == ("weight", str(weight))

    change(node, 7)
    node.end(signal.SIGKILL)
    again = Node(tmp_path / "node", int(node.address.rpartition(":")[2]))
    try:
        change(again, 8)
        assert following.process.wait(TIMEOUT_S) == 0
    finally:
        again.close()


def test_status_tells_how_the_node_is(node: Node, start: Callable[..., Running]) -> None:
    """`status` reports counts and whether writes are accepted, as text and as JSON."""
    registered(start, node, "orders", "-p", "8080")
    status = node.json("status")
    assert (status["services"], status["instances"]) == (1, 1)
    assert status["writes_refused"] == ""
    text = node.run("status").stdout
    assert "1 service, 1 instance" in text
    assert "accepted" in text


def test_a_node_that_was_killed_has_everything_and_its_clients_come_back(
    node: Node, start: Callable[..., Running], tmp_path: Path
) -> None:
    """After kill -9 and a restart, the list is unchanged and a watcher sees no change."""
    one = registered(start, node, "orders", "-p", "8080")
    watcher = start("watch", "orders", "-s", node.address)
    watcher.line_with("127.0.0.1:8080")
    assert node.end(signal.SIGKILL) == -signal.SIGKILL
    again = Node(tmp_path / "node", int(node.address.rpartition(":")[2]))
    try:
        assert len(again.json("get", "orders")["instances"]) == 1
        # The watcher's next event is the exit of the process that resumed its session.
        assert one.end(signal.SIGTERM) == 0
        assert watcher.line_with("127.0.0.1:8080").startswith("- ")
        wait_until(lambda: "connected again" in watcher.errors, lambda: watcher.errors)
        assert watcher.end(signal.SIGINT) == 130
    finally:
        again.close()


def test_ctrl_c_does_not_wait_for_a_server_that_is_gone(
    node: Node, start: Callable[..., Running]
) -> None:
    """If the server is down, Ctrl-C leaves the instance to expire and reports no failure."""
    one = registered(start, node, "orders", "--port", "8080")
    node.end(signal.SIGKILL)
    wait_until(lambda: "connection lost" in one.errors)
    assert one.end(signal.SIGINT) == 0


def test_sigterm_stops_cleanly_and_the_log_can_be_inspected(
    node: Node, start: Callable[..., Running], tmp_path: Path
) -> None:
    """SIGTERM exits with 0, and the log can be inspected both before and after the stop."""
    registered(start, node, "orders", "-p", "8080")
    live = run("wal", "inspect", str(tmp_path / "node"), "--records", "--service", "orders")
    assert live.returncode == 0
    assert "registered default/default/orders 127.0.0.1:8080" in live.stdout
    assert node.end(signal.SIGTERM) == 0
    stopped = run("wal", "inspect", str(tmp_path / "node"), "--json")
    assert stopped.returncode == 0
    assert json.loads(stopped.stdout)["end"]["verdict"] in ("clean", "torn")


def test_a_second_signal_stops_at_once_and_loses_nothing(
    node: Node, start: Callable[..., Running], tmp_path: Path
) -> None:
    """A second signal skips the clean shutdown and exits with 130, without losing data."""
    registered(start, node, "orders", "-p", "8080")
    # Both signals queue while the process is stopped, so the second interrupts the shutdown.
    for number in (signal.SIGSTOP, signal.SIGTERM, signal.SIGINT):
        node.process.send_signal(number)
    assert node.end(signal.SIGCONT) == 130
    again = Node(tmp_path / "node", int(node.address.rpartition(":")[2]))
    try:
        assert len(again.json("get", "orders")["instances"]) == 1
    finally:
        again.close()


def test_damage_in_the_middle_of_the_log_is_named(
    node: Node, start: Callable[..., Running], tmp_path: Path
) -> None:
    """`wal inspect` locates corruption and exits with 1, and the node refuses to start."""
    registered(start, node, "orders", "-p", "8080")
    registered(start, node, "orders", "-p", "8081")
    assert node.end(signal.SIGKILL) == -signal.SIGKILL
    (segment,) = (tmp_path / "node" / "wal").glob("*.log")
    content = bytearray(segment.read_bytes())
    content[500] ^= 1
    segment.write_bytes(content)
    seen = run("wal", "inspect", str(tmp_path / "node"))
    assert seen.returncode == 1
    assert "corrupt: " in seen.stdout
    assert segment.name in seen.stdout
    refused = run("server", "-d", str(tmp_path / "node"), "-p", "0")
    assert refused.returncode == 1
    assert segment.name in refused.stderr
    assert "nothing was changed" in refused.stderr
    assert "Traceback" not in refused.stderr


def test_a_directory_or_port_in_use_is_reported(node: Node, tmp_path: Path) -> None:
    """A node whose directory or port is in use names the conflict and exits with 2."""
    same_directory = run("server", "-d", str(tmp_path / "node"), "-p", "0")
    assert same_directory.returncode == 2
    assert "is in use by another process" in same_directory.stderr
    port = node.address.rpartition(":")[2]
    same_port = run("server", "-d", str(tmp_path / "other"), "-p", port)
    assert same_port.returncode == 2
    assert f"cannot listen on 127.0.0.1:{port}" in same_port.stderr
    assert "Traceback" not in same_directory.stderr + same_port.stderr


def test_a_closed_pipe_is_not_an_error(node: Node, start: Callable[..., Running]) -> None:
    """A command exits quietly with 0 when its output pipe is closed."""
    with subprocess.Popen(
        [*PROGRAM, "watch", "orders", "--json", "-s", node.address],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        env=environment(),
    ) as process:
        assert process.stdout is not None
        assert process.stderr is not None
        assert b"list" in process.stdout.readline()
        process.stdout.close()
        registered(start, node, "orders", "-p", "8080")
        try:
            assert process.stderr.read() == b""
            assert process.wait(TIMEOUT_S) == 0
        finally:
            process.kill()


def test_log_files_of_a_node(tmp_path: Path) -> None:
    """With the log style `files`, a node logs to its directory instead of the terminal."""
    node = Node(
        *(tmp_path / "node", free_port(), "--log-style", "files"),
        *("--log-dir", str(tmp_path / "log")),
    )
    assert node.end(signal.SIGTERM) == 0
    text = (tmp_path / "log" / "ss-govern.log").read_text()
    assert "serving address=127.0.0.1" in text
    assert "stopped" in text
    assert (tmp_path / "log" / "ss-govern.error").read_text() == ""


def test_the_demonstration_runs_by_itself(tmp_path: Path) -> None:
    """The demo verifies its own claims and leaves no process running."""
    done = run_fresh("demo", "--exit", "-d", str(tmp_path / "demo"), "-p", str(free_port(10)))
    assert done.returncode == 0, done.stdout + done.stderr
    assert "The watcher was notified after" in done.stdout
    assert "Everything is still there: 4 instances" in done.stdout
    assert done.stderr == ""


def test_the_demonstration_stays_until_ctrl_c(
    start: Callable[..., Running], tmp_path: Path
) -> None:
    """The demo suggests commands, reports killed processes, and cleans up on Ctrl-C."""
    demo = start("demo", "-d", str(tmp_path / "demo"), "-p", str(free_port(10)))
    kill = demo.line_with("kill -9 ")
    while "# kill orders" not in kill:
        kill = demo.line_with("kill -9 ")
    demo.line_with("Ctrl-C stops everything")
    victim = int(kill.split()[2])
    os.kill(victim, signal.SIGKILL)
    assert "has ended: signal 9" in demo.line_with(f"process {victim}")
    data_dir = str(tmp_path / "demo" / "node")
    with pytest.raises(BlockingIOError):
        RealDisk(data_dir)
    assert demo.end(signal.SIGINT) == 0
    asyncio.run(RealDisk(data_dir).close())


def test_the_demonstration_empties_only_what_it_made(tmp_path: Path) -> None:
    """The demo refuses a directory that contains other files."""
    (tmp_path / "mine").write_text("x")
    done = run("demo", "--exit", "-d", str(tmp_path))
    assert done.returncode == 2
    assert "choose another --data-dir" in done.stderr
    assert (tmp_path / "mine").read_text() == "x"


def test_shared_options_may_come_first_and_services_has_list(
    node: Node, start: Callable[..., Running]
) -> None:
    """`services list` once printed no service, because it took the word for a prefix."""
    for name in ("orders", "listings"):
        registered(start, node, name, "-p", "8080")

    def names(*words: str) -> list[str]:
        done = run("-s", node.address, "--json", "services", *words)
        return [service["service"] for service in json.loads(done.stdout)["services"]]

    assert names("list") == names() == ["listings", "orders"]
    assert names("list", "list") == names("lis") == ["listings"]
    listed = run(f"--server={node.address}", "rollout", "-nprod", "list")
    assert (listed.returncode, listed.stderr) == (0, "no rollout in the last day\n")


def test_a_shell_completes_services_and_items(
    node: Node, start: Callable[..., Running], tmp_path: Path
) -> None:
    """Names that the shell would interpret are not offered, nor any if no node answers."""
    for name in ("orders", "or$(der)", "pay"):
        registered(start, node, name, "-p", "8080", "-n", "prod")
    (tmp_path / "orders.yaml").write_text("a: 1")
    assert node.run("config", "publish", str(tmp_path / "orders.yaml")).returncode == 0

    def completed(line: str) -> list[str]:
        asked = {"COMP_WORDS": f"ss-govern {line}", "COMP_CWORD": str(len(line.split()))}
        code = "from ssgovern.cli.app import app; app(prog_name='ss-govern')"
        done = subprocess.run(
            [sys.executable, "-c", code],
            env=environment() | asked | {"_SS_GOVERN_COMPLETE": "bash_complete"},
            capture_output=True,
            text=True,
            check=True,
        )
        return [part.removeprefix("plain,") for part in done.stdout.split()]

    assert completed("roll") == ["rollout"]
    assert completed(f"-s {node.address} rollout start -n prod or") == ["orders"]
    assert completed(f"config get -s {node.address} or") == ["orders.yaml"]
    assert completed("get -s 127.0.0.1:1 or") == []
