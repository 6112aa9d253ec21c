"""Live values that a program opened before it forked its workers."""

import os
import shlex
import signal
import subprocess
import sys
import sysconfig
from contextlib import contextmanager, suppress
from pathlib import Path

import httpx
import pytest
from support.forked import run_forked
from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import wait_until

import ssgovern.blocking

SETTINGS = """
import os, ssgovern.blocking
registry = ssgovern.blocking.connect(namespace=os.environ["NAMESPACE"], cache_dir="kept")
registry.open()
item = registry.config("app.yaml", dict[str, int], timeout=60)
layers = registry.config_layers(["app.yaml"], service="app", group="shop", timeout=60)
prefix = registry.config_prefix("app", timeout=60)

def say(*words):
    os.write(1, (" ".join(map(str, words)) + "\\n").encode())

item.on_change(lambda old, new: say("process", os.getpid(), "heard", item.value["size"]))

def sizes():
    return [value["size"] for value in (item.value, layers.value, *prefix.values.values())]

def app(environ, start_response):
    start_response("200 OK", [])
    return [str(sizes()).encode()]
"""
BUSY_THREAD = """
import threading

def spin():
    while True:
        pass

threading.Thread(target=spin, daemon=True).start()
"""
POOL = """
import multiprocessing, signal, settings
pool = multiprocessing.get_context("fork").Pool(2)
signal.pause()
"""
TASKS = "import celery, settings\napp = celery.Celery(broker='memory://')"
GUNICORN = "gunicorn settings:app --preload -w 2 -b 127.0.0.1:{port}"
UWSGI = (
    "uwsgi --http-socket 127.0.0.1:{port} -w settings:app"
    f" --pythonpath {Path(ssgovern.__file__).parents[1]}"
    f" --pythonpath {sysconfig.get_path('purelib')}"
)


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    node = NodeProcess(tmp_path_factory.mktemp("node") / "data")
    node.start()
    yield node
    node.kill()


@pytest.fixture
def registry(node, tmp_path):
    namespace = tmp_path.name.replace("_", "-")
    (tmp_path / "settings.py").write_text(SETTINGS)
    with ssgovern.blocking.connect(node.address, namespace=namespace, timeout=60) as registry:
        registry.configuration.publish("app.yaml", "size: 1")
        yield registry


@pytest.fixture
def env(node, registry, tmp_path):
    return os.environ | {
        "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
        "HOME": str(tmp_path),
        "XDG_RUNTIME_DIR": str(tmp_path),
        "SS_GOVERN_SERVER": node.address,
        "NAMESPACE": tmp_path.name.replace("_", "-"),
    }


@contextmanager
def running(command, folder, env):
    with (folder / "log").open("ab") as log:
        process = subprocess.Popen(
            shlex.split(command), cwd=folder, env=env, stdout=log, stderr=log, process_group=0
        )
    try:
        yield (folder / "log").read_text
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def command(env, *words):
    return run_forked("config", *words, "-n", env["NAMESPACE"], env=env)


def publish(folder, env, text):
    (folder / "app.yaml").write_text(text)
    return command(env, "publish", str(folder / "app.yaml"), "--wait", "60")


def output_of(program, folder, env):
    done = subprocess.run(
        [sys.executable, "-c", program], cwd=folder, env=env, capture_output=True, text=True,
        timeout=120, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.parametrize(
    "server",
    [
        GUNICORN,
        f"{GUNICORN} -k gevent",
        f"{UWSGI} --master -p 2",
        "python pool.py",
        "celery -A tasks worker --pool prefork -c 2",
    ],
    ids=["gunicorn", "gevent", "uwsgi", "multiprocessing", "celery"],
)
def test_idle_workers_follow_changes_and_count_in_a_wait(tmp_path, env, server):
    """Workers that have read nothing call their listeners, and a wait includes them."""
    (tmp_path / "pool.py").write_text(POOL)
    (tmp_path / "tasks.py").write_text(TASKS)
    with running(server.format(port=free_port()), tmp_path, env) as log:
        wait_until(
            lambda: command(env, "followers", "app.yaml").stdout.count("127.0.0.1") == 3, log, 90
        )
        assert "3 programs have it" in publish(tmp_path, env, "size: 2").stdout, log()
        wait_until(lambda: log().count("heard 2") == 3, log)
        assert "Traceback" not in log()


@pytest.mark.parametrize("options", ["--master", "--master --threads 4", "-p 2"])
def test_a_worker_of_uwsgi_starts_while_a_thread_is_busy(tmp_path, env, registry, options):
    """A worker that is forked without the GIL would hang."""
    port = free_port()
    (tmp_path / "settings.py").write_text(SETTINGS + BUSY_THREAD)
    registry.configuration.publish("app2.yaml", "size: 9")

    def answer():
        return httpx.get(f"http://127.0.0.1:{port}", timeout=60, trust_env=False).text

    with running(f"{UWSGI.format(port=port)} {options}", tmp_path, env) as log:
        wait_until(lambda: "spawned uWSGI worker" in log(), log, 90)
        assert answer() == "[1, 1, 1, 9]"
        registry.configuration.delete("app2.yaml")
        registry.configuration.publish("app.yaml", "size: 2")
        wait_until(lambda: answer() == "[2, 2, 2]", log)
        assert "--lazy-apps" not in log()


@pytest.mark.parametrize("option", ["--mount /more=settings:app", "--mule"])
def test_uwsgi_is_left_alone_where_its_fork_hooks_crash(tmp_path, env, option):
    """The log then names the option that avoids the fork."""
    with running(f"{UWSGI.format(port=free_port())} --master {option}", tmp_path, env) as log:
        wait_until(lambda: "spawned uWSGI worker" in log(), log, 90)
        assert "start it with --lazy-apps" in log()


def test_a_child_keeps_the_last_good_value_and_leaves_no_absent_subscriber(tmp_path, env):
    """A version that the parent rejected does not fail a child, which closes its own session."""
    program = """
import multiprocessing, time
from settings import *
registry.configuration.publish("app.yaml", "size: many")
while not item.fault:
    time.sleep(0.01)

def work():
    say("child", item.value, bool(item.fault), registry.configuration.get("app.yaml").text)

child = multiprocessing.get_context("fork").Process(target=work)
child.start()
child.join()
say("sessions", len(registry.sessions().sessions) - before)
"""
    counted = "from settings import *\nbefore = len(registry.sessions().sessions)"
    output = output_of(counted + program, tmp_path, env)
    assert "child {'size': 1} True size: many" in output
    assert int(output.split()[-1]) <= 0


def test_a_child_without_a_node_has_the_inherited_secret(tmp_path):
    """An outage at the fork leaves the child with its parent's values, which no cache holds."""
    assert run_forked("config", "new-key", str(tmp_path / "keys")).returncode == 0
    node = NodeProcess(tmp_path / "node", "--config-keys-file", str(tmp_path / "keys"))
    node.start()
    program = """
import os, time, ssgovern.blocking
registry = ssgovern.blocking.connect(timeout=60)
registry.open()
registry.configuration.publish("db.yaml", "password: old", secret=True)
item = registry.config("db.yaml")
print("has it", flush=True)
while registry.connection.connected:
    time.sleep(0.01)
if not os.fork():
    print("child", item.value, flush=True)
    print("child", item.changed(90), flush=True)
    os._exit(0)
os.wait()
"""
    (tmp_path / "app.py").write_text(program)
    env = os.environ | {"SS_GOVERN_SERVER": node.address}
    try:
        with running(f"{sys.executable} app.py", tmp_path, env) as log:
            wait_until(lambda: "has it" in log(), log)
            node.kill()
            wait_until(lambda: "child {'password': 'old'}" in log(), log)
            node.start()
            with ssgovern.blocking.connect(node.address, timeout=60) as registry:
                registry.configuration.publish("db.yaml", "password: new", secret=True)
            wait_until(lambda: "child {'password': 'new'}" in log(), log)
    finally:
        node.kill()


def test_an_asynchronous_value_is_not_stale_in_a_child(tmp_path, env):
    """No event loop updates it there, so reading it raises, unless it was closed before."""
    program = """
import asyncio, os, ssgovern

async def main():
    async with ssgovern.connect(namespace=os.environ["NAMESPACE"], timeout=60) as registry:
        item, closed = [await registry.config("app.yaml") for _ in range(2)]
        layers = await registry.config_layers(["app.yaml"])
        prefix = await registry.config_prefix("app")
        closed.close()
        if not os.fork():
            for live, name in (item, "value"), (layers, "value"), (prefix, "values"):
                try:
                    print(getattr(live, name))
                except ssgovern.ClosedError:
                    print("refused")
            print(closed.value, flush=True)
            os._exit(0)
        os.wait()

asyncio.run(main())
"""
    assert output_of(program, tmp_path, env).splitlines() == [*["refused"] * 3, "{'size': 1}"]
