"""`ss-govern run`: programs of any kind start and stop without losing a call."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.callers import calling
from support.forked import run_forked
from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import wait_until

import ssgovern
import ssgovern.blocking

APP = """
async def asgi(scope, receive, send):
    assert scope["type"] == "http"
    await send({"type": "http.response.start", "status": 200, "headers": []})
    await send({"type": "http.response.body", "body": b"well"})

def wsgi(environ, start_response):
    start_response("200 OK", [])
    return [b"well"]
"""
SERVERS = {
    "http.server": "-m http.server {port} --bind 127.0.0.1",
    "uvicorn": "-m uvicorn app:asgi --port {port} --log-level warning",
    "gunicorn": "-m gunicorn app:wsgi --bind 127.0.0.1:{port} --workers 2 --log-level warning",
}


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    """A node that is being started."""
    node = NodeProcess(tmp_path_factory.mktemp("node") / "data")
    node.start()
    yield node
    node.kill()


class Run:
    """`ss-govern run` with a program, started as a supervisor would start it."""

    def __init__(
        self, node: NodeProcess, port: int, *command: str, options: str = "", launcher: str = ""
    ) -> None:
        """`launcher` is Python that runs before the command, in its process."""
        self._folder = node.data_dir.parent
        self.log = self._folder / f"{port}.log"
        self._arguments = [
            *(sys.executable, "-c", f"{launcher}\nfrom ssgovern.cli.main import main; main()"),
            *("run", "web", "--port", str(port), "--server", node.address),
            *(*options.split(), "--", *command),
        ]

    def start(self, stderr: int | None = None) -> Run:
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                self._arguments,
                cwd=self._folder,
                stdout=subprocess.PIPE,
                stderr=log if stderr is None else stderr,
            )
        return self

    def said(self) -> str:
        """Return the standard error of the command and its program."""
        return self.log.read_text()

    def ended(self, number: signal.Signals | None = None) -> int:
        """Send a signal, if one is given, and return the exit code."""
        if number is not None:
            self.process.send_signal(number)
        code = self.process.wait(60.0)
        assert self.process.stdout is not None
        self.output = self.process.stdout.read().decode()
        self.process.stdout.close()
        return code


@pytest.mark.parametrize("server", SERVERS)
def test_a_rolling_restart_loses_no_call(node: NodeProcess, server: str) -> None:
    """No call fails while two instances are restarted in turn with SIGTERM."""
    (node.data_dir.parent / "app.py").write_text(APP)
    runs = {
        port: Run(node, port, sys.executable, *SERVERS[server].format(port=port).split())
        for port in (free_port(), free_port())
    }
    ports = set(runs)

    async def program() -> None:
        async with (
            ssgovern.connect(node.address, timeout=60.0) as registry,
            calling(registry, "web", ports) as callers,
        ):
            for port, run in runs.items():
                await callers.until_called(ports)
                await asyncio.to_thread(run.ended, signal.SIGTERM)
                await callers.until_called(ports - {port})
                run.start()
            await callers.until_called(ports)
            assert not callers.faults, (callers.faults[:5], callers.answered)

    for run in runs.values():
        run.start()
    try:
        asyncio.run(program())
    finally:
        for run in runs.values():
            run.ended(signal.SIGTERM)


def instances(node: NodeProcess) -> dict[str, str]:
    """Return the status of each instance of `web`."""
    with ssgovern.blocking.connect(node.address, timeout=60.0) as registry:
        return {instance.id: instance.status.name for instance in registry.get("web")}


@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux to signal the owner of a pipe")
@pytest.mark.parametrize("server", ["http.server", "gunicorn"])
def test_a_killed_command_leaves_no_program_behind(node: NodeProcess, server: str) -> None:
    """Regression: the program kept its port, so its successor could not start."""
    (node.data_dir.parent / "app.py").write_text(APP)
    port = free_port()
    run = Run(node, port, sys.executable, *SERVERS[server].format(port=port).split()).start()
    wait_until(lambda: list(instances(node).values()) == ["UP"], run.said)
    run.process.kill()

    def is_closed() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) != 0

    wait_until(is_closed, run.said)
    assert run.ended() == -signal.SIGKILL
    wait_until(lambda: not instances(node))


def test_an_instance_is_out_of_traffic_while_its_check_fails(node: NodeProcess) -> None:
    """The health check gates the first registration and then controls the instance's status."""
    port = free_port()
    healthz = node.data_dir.parent / "healthz"
    command = SERVERS["http.server"].format(port=port).split()
    options = "--check /healthz --check-interval 0.2 --check-failures 2 --id it --weight 7"
    run = Run(node, port, sys.executable, *command, options=options).start()
    try:
        wait_until(lambda: "GET /healthz" in run.said(), run.said)
        assert instances(node) == {}
        for _ in range(2):
            healthz.touch()
            wait_until(lambda: instances(node) == {"it": "UP"}, run.said)
            healthz.unlink()
            wait_until(lambda: instances(node) == {"it": "DOWN"}, run.said)
        assert "the check fails: GET /healthz: 404" in run.said()
    finally:
        assert run.ended(signal.SIGTERM) == 128 + signal.SIGTERM
    assert instances(node) == {}


def test_a_program_starts_with_its_configuration(node: NodeProcess) -> None:
    """A program gets its item as a file that tracks changes, and does not start without it."""
    folder = node.data_dir.parent
    program = """
import pathlib, signal, sys, time
signal.signal(signal.SIGHUP, lambda *_: print("again", text(), file=sys.stderr, flush=True))
text = lambda: pathlib.Path("web.txt").read_text()
print("began with", text(), file=sys.stderr, flush=True)
while True: time.sleep(1)
"""
    command = (sys.executable, "-c", program)
    options = "--config web.txt:web.txt --config-signal HUP"
    with ssgovern.blocking.connect(node.address, timeout=60.0) as registry:
        missing = Run(node, free_port(), *command, options=options).start()
        assert missing.ended() == 1
        assert "there is no web.txt" in missing.said()
        registry.configuration.publish("web.txt", "one")
        run = Run(node, free_port(), *command, options=options).start()
        wait_until(lambda: "began with one" in run.said(), run.said)
        registry.configuration.publish("web.txt", "two")
        wait_until(lambda: "again two" in run.said(), run.said)
        run.ended(signal.SIGTERM)
    assert (folder / "web.txt").read_text() == "two"


def test_a_second_signal_does_not_wait_for_subscribers(node: NodeProcess) -> None:
    """The first signal drains before stopping the program; a second stops it immediately."""
    port = free_port()
    command = SERVERS["http.server"].format(port=port).split()
    run = Run(node, port, sys.executable, *command, options="--grace 3600").start()
    wait_until(lambda: set(instances(node).values()) == {"UP"}, run.said)
    run.process.send_signal(signal.SIGTERM)
    wait_until(lambda: set(instances(node).values()) == {"STOPPING"}, run.said)
    assert run.process.poll() is None
    assert run.ended(signal.SIGTERM) == 128 + signal.SIGTERM


def test_a_program_runs_as_if_alone_without_a_registry(tmp_path: Path) -> None:
    """Without a registry, the program's output, signals and exit code pass through unchanged."""
    away = NodeProcess(tmp_path / "data")
    script = (
        "trap 'echo hup' HUP; trap 'echo term; exit 7' TERM; echo up; while :; do sleep 0.1; done"
    )
    run = Run(away, free_port(), "sh", "-c", script).start()
    assert run.process.stdout is not None
    assert run.process.stdout.readline() == b"up\n"
    run.process.send_signal(signal.SIGHUP)
    assert run.process.stdout.readline() == b"hup\n"
    assert run.ended(signal.SIGTERM) == 7
    assert run.output == "term\n"
    assert run.said() == ""


def test_a_program_ends_while_the_registry_is_away(tmp_path: Path) -> None:
    """If the registry is down at exit, the command warns that callers were not notified."""
    node = NodeProcess(tmp_path / "data")
    node.start()
    port = free_port()
    command = SERVERS["http.server"].format(port=port).split()
    run = Run(node, port, sys.executable, *command, options="--grace 3600").start()
    wait_until(lambda: "takes calls" in run.said(), run.said)
    node.kill()
    assert run.ended(signal.SIGTERM) == 128 + signal.SIGTERM
    assert "the registry is unreachable" in run.said()


def test_a_program_is_stopped_as_usual_when_nobody_reads_the_log(node: NodeProcess) -> None:
    """A program stops normally even if log writes fail, as after a log collector's restart."""
    port = free_port()
    script = (
        "import signal, socket, sys\n"
        f"listening = socket.create_server(('127.0.0.1', {port}))\n"
        "signal.signal(signal.SIGTERM, lambda *_: sys.exit(7))\n"
        "signal.pause()\n"
    )
    run = Run(node, port, sys.executable, "-c", script)
    reader, writer = os.pipe()
    os.close(reader)
    run.start(stderr=writer)
    os.close(writer)
    wait_until(lambda: set(instances(node).values()) == {"UP"})
    assert run.ended(signal.SIGTERM) == 7
    assert instances(node) == {}


def test_a_disabled_instance_is_not_said_to_take_calls(node: NodeProcess) -> None:
    """Regression: after a drain, the restarted program got no calls, and said that it took them."""
    port = free_port()
    run = Run(node, port, sys.executable, *SERVERS["http.server"].format(port=port).split()).start()
    wait_until(lambda: "takes calls" in run.said(), run.said)
    with ssgovern.blocking.connect(node.address, timeout=60.0) as registry:
        [instance] = [member for member in registry.get("web") if member.port == port]
    done = run_forked("drain", "web", instance.id, "--server", node.address)
    assert done.returncode == 0, done.stderr
    run.ended(signal.SIGTERM)
    run.log.unlink()
    run.start()
    wait_until(lambda: f"`ss-govern update web {instance.id} --enable`" in run.said(), run.said)
    run.ended(signal.SIGTERM)


def test_a_port_that_already_answers_is_named(node: NodeProcess) -> None:
    """Regression: the program of a killed `run` was registered as the next version, silently."""
    with socket.create_server(("127.0.0.1", 0)) as earlier:
        run = Run(node, earlier.getsockname()[1], "true").start()
        assert run.ended() == 0
    assert "another process already listens on port" in run.said()


def test_a_missing_program_is_named(tmp_path: Path) -> None:
    """A missing program is reported as a shell would report it."""
    run = Run(NodeProcess(tmp_path / "data"), free_port(), "no-such-program").start()
    assert run.ended() == 127
    assert "cannot run no-such-program: No such file" in run.said()


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux hands orphans to others than init")
def test_orphans_are_reaped(tmp_path: Path) -> None:
    """The command reaps inherited children, as a container's first process must."""
    become_init = "import ctypes; assert ctypes.CDLL(None).prctl(36, 1) == 0"
    script = "(sleep 0.1 & echo $!); sleep 3600"
    away = NodeProcess(tmp_path / "data")
    run = Run(away, free_port(), "sh", "-c", script, launcher=become_init).start()
    assert run.process.stdout is not None
    orphan = Path("/proc") / run.process.stdout.readline().decode().strip()
    wait_until(lambda: not orphan.exists(), lambda: (orphan / "status").read_text())
    assert run.ended(signal.SIGINT) == 128 + signal.SIGINT
