"""A rejected token fails a program's first start, and a new right works without a restart."""

import os
import shlex
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress
from pathlib import Path

import httpx
import pytest
from support.callees import HttpCallee
from support.guarded_ports import guarded_ports
from support.ports import free_port
from support.roles import granted_token
from support.waiting import wait_until

import ssgovern.blocking
import ssgovern.httpx

APPS = """
import os, fastapi, ssgovern

def plain(environ, start_response):
    start_response("200 OK", [])
    return [str(os.getpid()).encode()]

def governed(kind, app):
    return kind.govern(app, service="till", port=int(os.environ["PORT"]), host="127.0.0.1")

asgi = lambda: governed(ssgovern.asgi, fastapi.FastAPI())
wsgi = lambda: governed(ssgovern.wsgi, plain)
"""
GUNICORN = "gunicorn -b 127.0.0.1:{port}"
SERVERS = {
    "run": f"ss-govern run till --port {{port}} -- {GUNICORN} apps:plain",
    "uvicorn": "uvicorn --factory apps:asgi --port {port}",
    "uvicorn workers": "uvicorn --factory apps:asgi --port {port} --workers 2",
    "gunicorn": f"{GUNICORN} apps:wsgi()",
    "gunicorn preload": f"{GUNICORN} apps:asgi() --preload -w 2 -k uvicorn_worker.UvicornWorker",
}


@pytest.fixture(scope="module")
def site():
    with guarded_ports() as started:
        yield started


@contextmanager
def running(server, folder, nodes, **variables):
    (folder / "apps.py").write_text(APPS)
    port = free_port()
    env = os.environ | {
        "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
        "HOME": str(folder),
        "XDG_RUNTIME_DIR": str(folder),
        "PORT": str(port),
        "SS_GOVERN_SERVER": nodes,
    }
    words = shlex.split(SERVERS[server].format(port=port))
    with (folder / "log").open("ab") as log:
        process = subprocess.Popen(
            words, cwd=folder, env=env | variables, stdout=log, stderr=log, process_group=0
        )
    try:
        yield process, f"http://127.0.0.1:{port}", (folder / "log").read_text
    finally:
        process.terminate()
        process.wait(60)
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)


def assert_start_fails(process, url, log):
    wait_until(lambda: process.poll() is not None, log, 90)
    # uvicorn's supervisor exits with 0 after any worker that fails to start.
    assert process.returncode > 0 or "failed to start, stopping the parent" in log(), log()
    assert "cannot register" in log()
    with pytest.raises(httpx.ConnectError):
        httpx.get(url, trust_env=False)


@pytest.mark.parametrize("server", SERVERS)
def test_an_unknown_token_fails_the_start(site, tmp_path, server):
    """The whole server exits with an error, so that no probe passes."""
    with running(server, tmp_path, site.node.address, SS_GOVERN_TOKEN="wrong") as started:
        assert_start_fails(*started)


@pytest.mark.parametrize("server", ["run", "uvicorn"])
def test_another_services_token_fails_the_start(site, tmp_path, server):
    """A valid token without the right to register is rejected too."""
    token = granted_token(site.env, "other")
    with running(server, tmp_path, site.node.address, SS_GOVERN_TOKEN=token) as started:
        assert_start_fails(*started)


def test_a_node_that_is_down_does_not_hide_a_rejection(site, tmp_path):
    """The answer of the reachable node counts."""
    nodes = f"{site.node.address},127.0.0.1:{free_port()}"
    with running("run", tmp_path, nodes, SS_GOVERN_TOKEN="wrong") as started:
        assert_start_fails(*started)


@pytest.mark.parametrize("server", ["run", "gunicorn"])
def test_an_unreachable_node_does_not_fail_the_start(tmp_path, server):
    """The program still serves after its first attempt to register has failed."""
    with running(server, tmp_path, f"127.0.0.1:{free_port()}") as (process, url, log):
        wait_until(lambda: "is not registered yet" in log(), log, 90)
        assert httpx.get(url, timeout=60, trust_env=False).status_code == 200
        assert process.poll() is None


def test_a_replaced_worker_does_not_end_a_running_server(site, tmp_path):
    """A token that has become invalid since the start only keeps the new worker unregistered."""
    file = tmp_path / "token"
    file.write_text(granted_token(site.env, "till"))
    with running("gunicorn", tmp_path, site.node.address, SS_GOVERN_TOKEN_FILE=str(file)) as run:
        process, url, log = run
        with ssgovern.blocking.connect(site.node.address, token=file.read_text()) as registry:
            wait_until(lambda: bool(registry.get("till", timeout=60)), log, 90)
        file.write_text("wrong")
        os.kill(int(httpx.get(url, timeout=60, trust_env=False).text), signal.SIGKILL)
        wait_until(lambda: "is not registered yet" in log(), log, 90)
        assert httpx.get(url, timeout=60, trust_env=False).status_code == 200
        assert process.poll() is None


def test_a_new_right_reaches_a_running_caller(site):
    """A caller that was refused a service's list gets it once its role has the right."""
    callee = HttpCallee("stock", 200)
    own, caller = (granted_token(site.env, service) for service in ("stock", "basket"))

    def is_served(client):
        with suppress(httpx.TransportError):
            return client.get("http://stock/").status_code == 200
        return False

    try:
        with (
            ssgovern.blocking.connect(site.node.address, token=own, timeout=60) as stock,
            ssgovern.blocking.connect(site.node.address, token=caller, timeout=60) as basket,
            ssgovern.httpx.blocking_client(basket, services={"stock": "stock"}) as client,
        ):
            stock.register("stock", host="127.0.0.1", port=callee.port)
            assert not is_served(client)
            site.run("access grant basket --calls stock --replace --no-token")
            wait_until(lambda: is_served(client), seconds=25)
    finally:
        callee.stop()
