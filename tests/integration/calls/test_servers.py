"""Each row of the manual's table of servers, with the real server and a real framework."""

from __future__ import annotations

import http.client
import os
import shlex
import shutil
import signal
import subprocess
import sys
import sysconfig
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
from support.callees import HttpCallee
from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import wait_until

import ssgovern
from ssgovern.sdk.client.registrations.handover import HANDOVER_MS

BIND = "-b 127.0.0.1:{port}"
UVICORN_WORKER = "-k uvicorn_worker.UvicornWorker"
UWSGI = (
    "uwsgi --http-socket 127.0.0.1:{port} --master --die-on-term -w flask_site:app "
    f"--pythonpath {Path(ssgovern.__file__).parents[1]} "
    f"--pythonpath {sysconfig.get_path('purelib')}"
)


class Site:
    """A server in a process group of its own, a subscriber of its service, and a caller."""

    def __init__(
        self, folder: Path, registry: ssgovern.blocking.Registry, service: str, stack: ExitStack
    ) -> None:
        self.folder, self.port, self.service = folder, free_port(), service
        self.workers: list[str] = []
        """The process id in each answer."""
        self.faults: list[str] = []
        self.outages = 0
        """How often the caller found the instance out of traffic."""
        self._listed = stack.enter_context(registry.subscribe(service))
        self._stack = stack

    def start(self, command: str, **environ: str) -> None:
        words = shlex.split(command.format(port=self.port, service=self.service))
        while "=" in words[0]:
            name, _, environ[name] = words.pop(0).partition("=")
        if words[0] != "ss-govern":
            environ["PORT"] = str(self.port)
        path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
        home = {"HOME": str(self.folder), "XDG_RUNTIME_DIR": str(self.folder)}
        with (self.folder / "log").open("ab") as log:
            self.process = subprocess.Popen(
                words,
                cwd=self.folder,
                env={**os.environ, **home, **environ, "PATH": path, "SERVICE": self.service},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self._stack.callback(self._kill)

    def _kill(self) -> None:
        with suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()

    def log(self) -> str:
        return (self.folder / "log").read_text()

    def until(self, condition: Callable[[], object], seconds: float = 90.0) -> None:
        wait_until(lambda: bool(condition()), lambda: (self.faults[:3], self.log()), seconds)

    def is_in_traffic(self) -> bool:
        return any(instance.available for instance in self._listed.instances)

    def call(self) -> None:
        if not self.is_in_traffic():
            self.outages += 1
            return
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=60.0)
        try:
            connection.request("GET", "/", headers={"Host": self.service, "Connection": "close"})
            worker, _, stock = connection.getresponse().read().decode().partition(" ")
            if stock == "stock":
                self.workers.append(worker)
            else:
                self.faults.append(worker + stock)
        except (OSError, http.client.HTTPException) as error:
            self.faults.append(repr(error))
        finally:
            connection.close()

    def until_served(self) -> None:
        self.until(self.is_in_traffic)
        self.call()
        assert self.workers, (self.faults, self.log())

    def stop_under_load(self, send: Callable[[int, int], None] = os.kill) -> None:
        """Stop the server with SIGTERM; no call may fail, and the instance must go."""
        self.faults.clear()
        done = threading.Event()

        def keep_calling() -> None:
            while not done.wait(0.01):
                self.call()

        caller = threading.Thread(target=keep_calling)
        caller.start()
        try:
            send(self.process.pid, signal.SIGTERM)
            self.until(
                lambda: any(not instance.available for instance in self._listed.instances), 20.0
            )
            self.until_gone()
        finally:
            done.set()
            caller.join()
        assert not self.faults, self.log()
        assert "Traceback" not in self.log()

    def until_gone(self) -> None:
        self.process.wait(60.0)
        # Sooner than a forgotten handover would expire.
        self.until(lambda: not self._listed.instances, HANDOVER_MS / 2000.0)


@pytest.fixture
def site(
    tmp_path: Path,
    rules_node: NodeProcess,
    registry: ssgovern.blocking.Registry,
    service: str,
    monkeypatch: pytest.MonkeyPatch,
) -> Iterator[Site]:
    shutil.copytree(Path(__file__).with_name("served"), tmp_path, dirs_exist_ok=True)
    monkeypatch.setenv("SS_GOVERN_SERVER", rules_node.address)
    registry.configuration.publish("site.yaml", "greeting: hello")
    with ExitStack() as stack:
        stock = HttpCallee("stock", 200)
        stack.callback(stock.stop)
        registry.register(f"{service}-stock", host="127.0.0.1", port=stock.port)
        yield Site(tmp_path, registry, service, stack)


DRAINING = {
    "uvicorn without lifespan": "uvicorn fastapi_site:app --port {port} --lifespan off",
    "fastapi run": "fastapi run fastapi_site.py --host 127.0.0.1 --port {port}",
    "granian asginl": "granian --interface asginl --port {port} fastapi_site:app",
    "daphne": "INTERFACE=asgi daphne -p {port} django_site:app",
    "flask run": "flask --app flask_site run --port {port}",
}


@pytest.mark.parametrize("server", DRAINING)
def test_a_server_registers_and_drains(site: Site, server: str) -> None:
    """The instance is registered before any request, and a stop loses no call."""
    site.start(DRAINING[server])
    site.until_served()
    site.stop_under_load()


RELOADING = {
    "gunicorn sync": f"gunicorn flask_site:app {BIND} -w 2",
    "gunicorn gevent": f"gunicorn django_site:app {BIND} -k gevent",
    "gunicorn gevent preload": f"gunicorn django_site:app {BIND} -k gevent --preload "
    "-c patch_first.py",
    "gunicorn uvicorn": f"gunicorn fastapi_site:app {BIND} {UVICORN_WORKER}",
    "uvicorn workers": "uvicorn fastapi_site:app --port {port} --workers 2 "
    "--timeout-worker-healthcheck 60",
    "uvicorn reload": "uvicorn fastapi_site:app --port {port} --reload",
    "hypercorn": f"hypercorn fastapi_site:app {BIND}",
    # granian stops the old worker after this interval, whether or not the new one has started.
    "granian asgi": "granian --interface asgi --port {port} --respawn-interval 10 fastapi_site:app",
    "granian wsgi": "granian --interface wsgi --port {port} --respawn-interval 10 flask_site:app",
}


@pytest.mark.parametrize("server", RELOADING)
def test_a_reload_keeps_the_instance_in_traffic(site: Site, server: str) -> None:
    """The instance stays in traffic while its workers are replaced, and then still drains."""
    site.start(RELOADING[server])
    site.until_served()
    before = set(site.workers)
    if server == "uvicorn reload":
        with (site.folder / "site_common.py").open("a") as source:
            source.write("\n")
    else:
        site.process.send_signal(signal.SIGHUP)

    def is_replaced() -> bool:
        site.call()
        return site.workers[-1] not in before and not any(map(is_running, before))

    site.until(is_replaced)
    assert site.outages == 0, site.log()
    site.stop_under_load()


def test_a_reload_may_stop_a_worker_that_is_still_loading(site: Site) -> None:
    """That worker does not take the instance out of traffic as it exits."""
    site.start(f"gunicorn gated_site:app {BIND} --timeout 300")
    site.until_served()
    gate = site.folder / "gate"
    gate.mkdir()
    site.process.send_signal(signal.SIGHUP)
    site.until(lambda: [*gate.iterdir()])
    (stopped,) = gate.iterdir()
    site.process.send_signal(signal.SIGHUP)
    site.until(lambda: len([*gate.iterdir()]) == 2 and not is_running(site.workers[0]))
    stopped.unlink()
    site.until(lambda: not is_running(stopped.name))
    assert site.is_in_traffic(), site.log()
    shutil.rmtree(gate)
    site.until_served()
    site.stop_under_load()


def is_running(pid: str) -> bool:
    with suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    return False


RECYCLING = {
    "gunicorn sync": f"gunicorn django_site:app {BIND} --max-requests 3",
    "gunicorn gthread preload": f"gunicorn flask_site:app {BIND} --threads 2 --preload "
    "--max-requests 3",
    "gunicorn gevent preload": f"gunicorn flask_site:app {BIND} -k gevent --preload "
    "--max-requests 3",
    "gunicorn uvicorn preload": f"gunicorn fastapi_site:app {BIND} {UVICORN_WORKER} --preload "
    "--max-requests 3",
    "uvicorn workers": "uvicorn fastapi_site:app --port {port} --workers 2 --limit-max-requests 3 "
    "--timeout-worker-healthcheck 10",
    "hypercorn": f"hypercorn fastapi_site:app {BIND} --max-requests 3",
}


@pytest.mark.parametrize("server", RECYCLING)
def test_recycled_workers_keep_the_instance_in_traffic(site: Site, server: str) -> None:
    """The instance stays in traffic between workers, and does not outlast its server."""
    site.start(RECYCLING[server])
    site.until_served()

    def is_third_worker() -> bool:
        site.call()
        return len(set(site.workers)) >= 3

    site.until(is_third_worker)
    assert site.outages == 0, site.log()
    site.process.terminate()
    site.until_gone()


def test_a_signal_to_all_of_gunicorn_drains(site: Site) -> None:
    """A worker that is signalled together with its master, as by systemd, does not hand over."""
    site.start(f"gunicorn flask_site:app {BIND} --threads 2")
    site.until_served()
    site.stop_under_load(os.killpg)


def test_a_worker_that_fails_to_boot_hands_nothing_over(site: Site) -> None:
    """An error after the governing line leaves no instance behind."""
    with (site.folder / "flask_site.py").open("a") as source:
        source.write("raise RuntimeError('a late mistake')\n")
    site.start(f"gunicorn flask_site:app {BIND}")
    site.until_gone()
    assert "a late mistake" in site.log()


def test_uwsgi_is_told_what_it_needs(site: Site) -> None:
    """Under uWSGI the log names the command that drains, and no option is missing."""
    site.start(UWSGI)
    site.until(lambda: f"ss-govern run {site.service} --port {site.port} -- uwsgi" in site.log())
    assert "--lazy-apps" not in site.log()


@pytest.mark.parametrize("options", ["", "--enable-threads --lazy-apps"])
def test_uwsgi_drains_under_the_run_command(site: Site, options: str) -> None:
    """With the documented command, uWSGI's workers make governed calls and a stop loses none."""
    run = "ss-govern run {service} --port {port} --host 127.0.0.1 --grace 0.5 --"
    site.start(f"{run} {UWSGI} {options}")
    site.until_served()
    site.stop_under_load()
    assert "ss-govern run" not in site.log()


def _sessions_of(site: Site, registry: ssgovern.blocking.Registry) -> int:
    """Count the site's sessions, without the test's own, which is named after its stock."""
    found = registry.sessions(client_name=site.service).sessions
    return sum(session.client_name.partition(" ")[0] == site.service for session in found)


def test_runserver_registers_and_other_commands_do_not(
    site: Site, registry: ssgovern.blocking.Registry
) -> None:
    """Django's development server is an instance; a command that only imports the app is none."""
    site.start("python django_site.py check", HOSTS="example.com")
    assert site.process.wait(60.0) == 0, site.log()
    assert f"add '{site.service}' to ALLOWED_HOSTS" in site.log()
    assert _sessions_of(site, registry) == 0
    site.start("python django_site.py runserver {port}")
    site.until_served()
    os.killpg(site.process.pid, signal.SIGINT)
    site.until_gone()


CALLING_ITSELF = """
import httpx

@app.middleware("http")
async def call_itself(request, call_next):
    for _ in range(3):
        again = ssgovern.asgi.govern(PlainTextResponse(), **PLACE)
        await httpx.AsyncClient(transport=httpx.ASGITransport(again)).get("http://itself/")
    return await call_next(request)
"""


def test_an_application_that_is_built_again_registers_once(
    site: Site, registry: ssgovern.blocking.Registry
) -> None:
    """Requests that a program makes to new copies of its application add no registration."""
    with (site.folder / "fastapi_site.py").open("a") as source:
        source.write(CALLING_ITSELF)
    site.start("uvicorn fastapi_site:app --port {port}")
    site.until_served()
    for _ in range(5):
        site.call()
    # One connection registers, and one follows rules.
    assert 1 <= _sessions_of(site, registry) <= 2
    site.stop_under_load()
