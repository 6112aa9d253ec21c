"""A node with the image's environment replaces Nacos, and names each mistake in its set-up."""

from __future__ import annotations

import io
import os
import shutil
import subprocess
import sys
import zipfile
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest
from support.forked import ForkedCommand, run_forked
from support.nacos_clients import nacos_port
from support.ports import free_port
from support.waiting import wait_until

import ssgovern

PASSWORD = "of-the-applications"
ANONYMOUS = {"SS_GOVERN_NACOS_ANONYMOUS_ROLES": "registrar,config-reader"}
INSTANCE = "ns/instance?serviceName=orders&ip=127.0.0.1&port=1"


def app_user(name: str, password: str = PASSWORD) -> dict[str, str]:
    return {"SS_GOVERN_ACCESS_APP_USER": name, "SS_GOVERN_ACCESS_APP_PASSWORD": password}


class ImageNode:
    """One volume, and the node that was last started on it."""

    def __init__(self, folder: Path) -> None:
        self.volume, self._log = folder / "volume", folder / "node.log"
        self.volume.mkdir()
        self.address, self._nacos = f"127.0.0.1:{(port := free_port())}", nacos_port()
        self.env = {
            **os.environ,
            "SS_GOVERN_IN_CONTAINER": "true",
            "SS_GOVERN_DATA_DIR": str(self.volume),
            "SS_GOVERN_LISTEN_HOST": "0.0.0.0",
            "SS_GOVERN_LISTEN_TRUSTED_NETWORK": "true",
            "SS_GOVERN_LISTEN_PORT": str(port),
            "SS_GOVERN_NACOS_HOST": "127.0.0.1",
            "SS_GOVERN_NACOS_PORT": str(self._nacos),
            "SS_GOVERN_SERVER": self.address,
            "SS_GOVERN_TOKEN_FILE": str(self.volume / "admin.token"),
        }
        self._process: ForkedCommand | None = None

    def up(self, variables: dict[str, str]) -> str:
        """Restart the node; return its log once it serves."""
        self.down()
        with self._log.open("wb") as log:
            env = self.env | {"PYTHONUNBUFFERED": "1"} | variables
            self._process = ForkedCommand(("server",), stdout=log, stderr=log, env=env)
        wait_until(lambda: not self.run("status").returncode, self._log.read_text)
        if variables.get("SS_GOVERN_NACOS_PORT") != "0":
            wait_until(self._is_ready, self._log.read_text)
        return self._log.read_text()

    def _is_ready(self) -> bool:
        try:
            return self.ask("GET", "console/health/readiness").is_success
        except httpx.TransportError:
            return False

    def down(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None

    def refusal(self, variables: dict[str, str]) -> str:
        """Return the reason for which both `server --check` and `server` fail."""
        self.down()
        for arguments in (("server", "--check"), ("server",)):
            done = run_forked(*arguments, env=self.env | variables)
            assert done.returncode, done.stdout
        return done.stderr

    def run(self, *arguments: str, typed: str = "", **env: str) -> subprocess.CompletedProcess[str]:
        return run_forked(*arguments, typed=typed, env=self.env | env, cwd=self.volume)

    def ask(self, method: str, path: str, **form: str) -> httpx.Response:
        url = f"http://127.0.0.1:{self._nacos}/nacos/v1/{path}"
        return httpx.request(method, url, data=form, trust_env=False, timeout=60)

    def logs_in(self, user: str, password: str = PASSWORD) -> bool:
        return self.ask("POST", "auth/login", username=user, password=password).is_success


@pytest.fixture
def node(tmp_path: Path) -> Iterator[ImageNode]:
    node = ImageNode(tmp_path)
    yield node
    node.down()


def test_the_app_user_takes_over_no_admin_and_no_person(node: ImageNode) -> None:
    """The node refuses to start, and their passwords stay."""
    assert "name a new user" in node.refusal(app_user("admin"))
    node.up({})
    for name, role in (("root", "admin"), ("ann", "operator")):
        adding = ("access", "users", "add", name, "--role", role, "--password-stdin")
        assert not node.run(*adding, typed="their-own-password\n").returncode
    for variables in (app_user("root"), app_user("root", "their-own-password"), app_user("ann")):
        assert "Name a new user" in node.refusal(variables)
    node.up({})
    assert node.logs_in("admin", (node.volume / "admin.password").read_text().strip())
    assert node.logs_in("root", "their-own-password")
    assert node.logs_in("ann", "their-own-password")


def test_a_new_app_user_replaces_the_old_one(node: ImageNode) -> None:
    """Further roles survive a new password, and do not hide the user from a change of name."""
    node.up(app_user("old"))
    assert not node.run("access", "users", "set", "old", "--role", "operator").returncode
    node.up(app_user("old", "another-password"))
    assert (node.logs_in("old"), node.logs_in("old", "another-password")) == (False, True)
    assert "removed the user old with the roles operator" in node.up(app_user("new"))
    assert (node.logs_in("old", "another-password"), node.logs_in("new")) == (False, True)
    assert "its user new can still log in" in node.up({})


@pytest.mark.parametrize(
    ("variables", "key"),
    [
        (ANONYMOUS | {"NACOS_AUTH_ENABLE": "true"}, "nacos.anonymous_roles"),
        ({"SS_GOVERN_LISTEN_INSECURE": "true", "NACOS_AUTH_ENABLE": "true"}, "listen.insecure"),
    ],
)
def test_a_required_login_cannot_be_left_open(
    node: ImageNode, variables: dict[str, str], key: str
) -> None:
    """The node names the key that would admit clients without a login."""
    said = node.refusal(variables)
    assert key in said
    assert "admits clients without the login" in said


def test_closed_and_open_ports_are_named(node: ImageNode) -> None:
    """After a change of only the image, the Nacos port is off; an app user closes no open port."""
    eureka = {
        "SS_GOVERN_EUREKA_PORT": str(free_port()),
        "SS_GOVERN_EUREKA_ANONYMOUS_ROLES": "reader",
    }
    said = node.up({"SS_GOVERN_NACOS_PORT": "0", "MODE": "standalone"} | eureka | app_user("apps"))
    assert "set SS_GOVERN_NACOS_PORT=8848" in said
    assert "until you remove eureka.anonymous_roles" in said
    assert "until you remove nacos.anonymous_roles" in node.up(ANONYMOUS | app_user("apps"))


def test_a_hidden_token_file_is_named(node: ImageNode) -> None:
    """The variable wins as before, and the SDK, the command and `run` warn of it."""
    node.up({})
    file = node.volume.parent / "cart.token"
    file.write_text(node.run("access", "tokens", "create", "--role", "reader").stdout)
    admin = {"SS_GOVERN_TOKEN": (node.volume / "admin.token").read_text()}
    both, warning = admin | {"SS_GOVERN_TOKEN_FILE": str(file)}, "unset SS_GOVERN_TOKEN"
    listed = node.run("access", "users", "list", **both)
    assert (listed.returncode, listed.stderr.count(warning)) == (0, 1)
    assert not node.run("status", **admin).stderr
    assert not node.run("status", "--token-file", str(file), **both).stderr

    program = f"import ssgovern\nwith ssgovern.blocking.connect({node.address!r}) as r: r.status()"
    command = [sys.executable, "-c", program]
    done = subprocess.run(command, env=node.env | both, capture_output=True, text=True, check=True)
    assert done.stderr.count(warning) == 1

    running = ("run", "cart", "--port", str(free_port()), "--token-file", str(file), "--", "true")
    assert "the program inherits SS_GOVERN_TOKEN," in node.run(*running, **admin).stderr


def test_refusals_give_advice_that_can_be_followed(node: ImageNode) -> None:
    """Each names a step that this client or this container has."""
    node.up(ANONYMOUS)
    for method in ("POST", "DELETE"):
        said = node.ask(method, "cs/configs?dataId=a&group=G&content=1").text
        assert "add the role config-publisher to this port's anonymous_roles" in said
    token = (node.volume / "admin.token").read_text()
    with ssgovern.blocking.connect(node.address, token=token) as registry:
        registry.register("orders", host="127.0.0.1", port=1)
        wait_until(lambda: node.ask("GET", INSTANCE).is_success)
        assert "with the right 'write'" in node.ask("DELETE", INSTANCE).text
        assert node.ask("DELETE", f"{INSTANCE}&accessToken={token.strip()}").is_success
    said = node.ask("POST", "auth/login", username="nacos", password="nacos").text
    assert "Nacos's default login does not exist here" in said
    assert "write the backup to another folder" in node.run("backup", "first.ssgb").stderr
    assert not node.run("backup", "../first.ssgb").returncode
    (node.volume / "admin.token").unlink()
    for command in ("status", "doctor"):
        done = node.run(command)
        assert ("save a token in that file" in done.stderr, done.stdout) == (True, "")


def test_a_restore_replaces_the_token_file_only_in_the_volume(node: ImageNode) -> None:
    """A pod has its token in a Secret, and a machine has none in its data directory."""
    node.up({})
    assert not node.run("backup", "../first.ssgb").returncode
    node.down()
    restore = "restore", "../first.ssgb", "--revive-credentials", "--data-dir"
    assert not node.run(*restore, "../pod").returncode
    on_machine = {"SS_GOVERN_IN_CONTAINER": "false", "SS_GOVERN_TOKEN_FILE": ""}
    assert not node.run(*restore, "../machine", **on_machine).returncode
    shutil.rmtree(node.volume)
    node.volume.mkdir()
    assert "a new admin token is in" in node.run(*restore, ".").stdout
    assert list(node.volume.parent.glob("*/admin.token")) == [node.volume / "admin.token"]
    assert not (node.volume / "admin.token").stat().st_mode & 0o007
    node.up({})
    assert "restore" in node.run("access", "tokens", "list").stdout


def test_an_export_can_be_piped_in(node: ImageNode) -> None:
    """`docker compose exec -T` is the only way into a container with a read-only root."""
    node.up({})
    with zipfile.ZipFile(export := io.BytesIO(), "w") as archive:
        archive.writestr("DEFAULT_GROUP/orders.yaml", "pool: 5\n")
    command = [sys.executable, "-m", "ssgovern.cli.main", "config", "import", "/dev/stdin"]
    subprocess.run(command, input=export.getvalue(), env=node.env, check=True)
    assert node.run("config", "get", "orders.yaml").stdout == "pool: 5\n"
