"""The module paths of 0.6.0 keep working: in programs, in pickles and in its running processes."""

from __future__ import annotations

import os
import pickle
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from importlib import import_module
from pathlib import Path

import pytest
from support.archives import extract
from support.forked import run_forked
from support.ports import free_port
from support.processes import NodeProcess
from support.proxies import Traffic, get, running_site
from support.waiting import wait_until

import ssgovern
from ssgovern.moved_modules import MOVED, translated

ROOT = Path(__file__).resolve().parents[3]
NAMING_OLD_PATHS = (
    "test_moved_modules.py",
    "public_names.py",
    "test_logs.py",
    "operate/extensions.md",
)
START_S = 240.0
"""A collector runs at a low priority, and the released source has no bytecode yet."""


class Installation:
    """A folder on the path of a process. It holds 0.6.0 until it is upgraded."""

    def __init__(self, path: Path, released: Path) -> None:
        self.path = path
        path.symlink_to(released)
        self.launcher = ("env", f"PYTHONPATH={path}", "SS_GOVERN_TELEMETRY_START=always")

    def upgrade(self) -> None:
        """Replace the files under the running processes, as `pip install` does."""
        (new := self.path.with_suffix(".new")).symlink_to(ROOT / "src")
        new.replace(self.path)


@pytest.fixture(scope="module")
def released(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("released")
    extract(ROOT / "tests/formats/7-0.6.0/source.tar.xz", folder)
    return folder / "src"


@pytest.fixture
def installed(released: Path, tmp_path: Path) -> Installation:
    return Installation(tmp_path / "site-packages", released)


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as opened:
        yield opened


def python(program: str, source: Path, *arguments: str) -> bytes:
    command = [sys.executable, "-P", "-c", program, *arguments]
    return subprocess.check_output(command, env={**os.environ, "PYTHONPATH": str(source)})


def test_every_module_imports_by_its_old_path(released: Path) -> None:
    """The old path gives the very module of the new one, also as an attribute of its package."""
    paths = (each.relative_to(released).with_suffix("") for each in released.rglob("*.py"))
    # The shop's modules are whole programs, which start when they are imported.
    paths = (each for each in paths if each.parent.name != "shop" or each.name == "__init__")
    names = sorted(".".join(each.parts).removesuffix(".__init__") for each in paths)
    program = """
import functools, importlib, sys, ssgovern
from ssgovern.moved_modules import translated
for old in sys.argv[1:]:
    assert importlib.import_module(old).__spec__.name == translated(old), old
for old in sys.argv[1:]:
    for path in (old, translated(old)):
        found = functools.reduce(getattr, path.split(".")[1:], ssgovern)
        assert found is sys.modules[translated(old)], path
"""
    python(program, ROOT / "src", *names)
    assert sum(translated(each) != each for each in names) > 900


def test_an_old_path_of_nothing_is_not_found() -> None:
    with pytest.raises(ModuleNotFoundError, match=r"ssgovern\.client\.nothing"):
        import_module("ssgovern.client.nothing")


def test_our_own_code_and_documents_use_only_the_new_paths() -> None:
    """Some loggers have the name of an old folder, so a bare name counts only in an import."""
    tracked = subprocess.check_output(["git", "ls-files"], cwd=ROOT, text=True).splitlines()
    old = "|".join(re.escape(each).replace(r"\.", "[./]") for each in MOVED)
    path = re.compile(rf"(?:import|from) ssgovern\.(?:{old})\b|ssgovern[./](?:{old})[./]\w")
    found = [
        f"{name}: {match[0]}"
        for name in tracked
        if name.endswith((".py", ".md", ".toml", ".sh"))
        and not (name.startswith("tests/older_packages/") or name.endswith(NAMING_OLD_PATHS))
        and (match := path.search((ROOT / name).read_text("utf-8")))
    ]
    assert found == []


def test_values_that_the_release_pickled_are_read(released: Path) -> None:
    exports = python("import ssgovern; print(*ssgovern._HOMES)", released).decode().split()
    values = f"""[
    ssgovern.ServiceKey("a", "b", "c"),
    ssgovern.Audience(names=("web",)), ssgovern.Tls(ca="ca.pem"),
    *ssgovern.Strategy, *ssgovern.EventKind, ssgovern.Refused, ssgovern.blocking.Registry,
    *(getattr(ssgovern, name) for name in {sorted(exports)} if name[0].isupper()),
]"""
    program = f"import pickle, ssgovern, sys; sys.stdout.buffer.write(pickle.dumps({values}))"
    read = pickle.loads(python(program, released))
    assert read == eval(values)


def test_a_running_release_gets_its_own_classes_from_the_new_helper(
    installed: Installation,
) -> None:
    """The helper ends when it is idle, so the next one is the installed program."""
    program = """
import os, sys
from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.errors import InvalidArgumentError
from ssgovern.runtime.worker import WorkerProcess
text = "{kind: limit, service: orders, rules: [{rate: 5/s}]}"
expected = check_text(text)
os.replace(*sys.argv[1:])
loaded, helper = set(sys.modules), WorkerProcess()
assert helper.call(eval, ("__import__('ssgovern').__version__",)) != "0.6.0"
assert helper.call(check_text, (text,)) == expected
try:
    helper.call(check_text, ("{kind: nothing}",))
except InvalidArgumentError:
    print([name for name in set(sys.modules) - loaded if name.startswith("ssgovern")])
"""
    (new := installed.path.with_suffix(".new")).symlink_to(ROOT / "src")
    assert python(program, installed.path, str(new), str(installed.path)) == b"[]\n"


def children_of(node: NodeProcess, word: str) -> list[int]:
    processes = import_module("psutil").Process(node.pid).children()
    return [each.pid for each in processes if word in " ".join(each.cmdline())]


def test_a_running_node_starts_the_new_collector(
    installed: Installation, tmp_path: Path, stack: ExitStack
) -> None:
    ports = (f"--telemetry-{each}-port={free_port()}" for each in ("http", "grpc"))
    node = NodeProcess(tmp_path / "node", *ports, launcher=installed.launcher)
    node.start()
    stack.callback(node.kill, signal.SIGTERM)

    def status() -> str:
        return run_forked("telemetry", "status", "-s", node.address, "--json").stdout

    wait_until(lambda: '"0.6.0"' in status(), node.said, START_S)
    installed.upgrade()
    os.kill(*children_of(node, "as_child"), signal.SIGKILL)
    wait_until(lambda: f'"{ssgovern.__version__}"' in status(), node.said, START_S)


def test_a_running_supervisor_starts_a_new_node(
    installed: Installation, tmp_path: Path, stack: ExitStack
) -> None:
    launcher = installed.launcher[:2]
    node = NodeProcess(tmp_path / "node", "--processes=2", port=free_port(2), launcher=launcher)
    node.start()
    stack.callback(node.kill, signal.SIGTERM)

    def nodes() -> str:
        return run_forked("cluster", "status", "-s", node.address, "--json").stdout

    wait_until(lambda: nodes().count('"0.6.0"') >= 2, node.said)
    installed.upgrade()
    os.kill(max(children_of(node, "run_with_descriptor")), signal.SIGKILL)
    wait_until(lambda: f'"{ssgovern.__version__}"' in nodes(), node.said)


def test_a_running_agent_replaces_itself_and_no_request_fails(
    installed: Installation, stack: ExitStack
) -> None:
    site, port = stack.enter_context(running_site()), free_port()
    site.apply("{kind: entry, service: only, rules: [{answer: {body: a}}]}")
    command = [*installed.launcher, sys.executable, "-m", "ssgovern.cli.main", "gateway"]
    command += f"--service only --port {port} --concurrency 1".split()
    output = stack.enter_context((said := site.path / "said").open("w"))
    agent = stack.enter_context(
        subprocess.Popen(command, env=site.env, stdout=output, stderr=output)
    )
    stack.callback(agent.terminate)
    wait_until(lambda: "only serves" in said.read_text(), said.read_text)
    installed.upgrade()
    with Traffic(port):
        agent.send_signal(signal.SIGUSR2)
        wait_until(lambda: said.read_text().count("only serves") == 2, said.read_text)
    site.apply("{kind: entry, service: only, rules: [{answer: {body: b}}]}")
    assert get(port) == (200, "b")
