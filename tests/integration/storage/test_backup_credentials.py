"""A restore makes no revoked credential valid again, unless the operator accepts that."""

from __future__ import annotations

import json
import re
import shutil
import signal
from contextlib import ExitStack

import httpx
import pytest
from support.clusters import is_whole, until_open, until_status
from support.forked import run_forked
from support.guarded_clusters import Guarded, init, play
from support.ports import free_port
from support.processes import NodeProcess
from support.proxies import get
from support.waiting import wait_until

PASSWORD = "the first password"
ACCEPT = "--revive-credentials"


class Place:
    """A node with an admin, which a test replaces by a restored one."""

    def __init__(self, root, stack):
        self.root, self.stack, self.port = root, stack, free_port()
        self.admin = init("--data-dir", str(root / "old"))["token"]
        self.start("old")

    def start(self, name):
        self.node = NodeProcess(self.root / name)
        self.node.arguments = ("--http-port", str(self.port))
        self.stack.callback(self.node.kill)
        self.node.start()
        wait_until(lambda: get(self.port, "/healthz/ready")[0] == 200, self.node.said)

    def attempt(self, words, token="", typed=PASSWORD):
        options = "-s", self.node.address, "--token", token or self.admin
        return run_forked(*words.split(), *options, typed=f"{typed}\n")

    def run(self, words, typed=PASSWORD):
        done = self.attempt(words, typed=typed)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def log_in(self, user):
        url = f"http://127.0.0.1:{self.port}/login?command=0-{'0' * 32}"
        form = {"user": user, "password": PASSWORD}
        return httpx.post(url, data=form, trust_env=False, timeout=60).json().get("token")

    def works(self, token):
        return self.attempt("access whoami", token).returncode == 0

    def restore(self, *options):
        self.node.kill(signal.SIGTERM)
        return run_forked("restore", "b", "--data-dir", "new", *options, cwd=self.root)

    def refusal(self, *options):
        done = self.restore(*options)
        assert (done.returncode, (self.root / "new").exists()) == (2, False), done.stdout
        return done.stderr

    def is_reported(self):
        findings = json.loads(self.attempt("doctor --json").stdout)["findings"]
        return ("restored-access", "warning") in [
            (finding["check"], finding["level"]) for finding in findings
        ]


@pytest.fixture
def place(tmp_path):
    with ExitStack() as stack:
        yield Place(tmp_path, stack)


def test_the_old_directory_keeps_every_revocation(place):
    """The tokens of running services work, also one that is newer than the backup."""
    users = {"changed": "set --password-stdin", "disabled": "set --disable", "removed": "remove"}
    for user in (*users, "kept"):
        place.run(f"access users add {user} --role reader --password-stdin")
    ended = [place.log_in(user) for user in (*users, "kept")]
    leaked, service = (place.run("access tokens create --role operator") for _ in range(2))
    place.run(f"backup {place.root / 'b'}")
    place.run(f"access tokens revoke {leaked}")
    place.run(f"access tokens revoke {ended[-1]}")
    for user, change in users.items():
        place.run(f"access users {change} {user}", "the second password")
    newer = place.run("access tokens create --role operator")

    assert "--access-from" in place.refusal()
    done = place.restore("--access-from", "old")
    assert (done.returncode, "as in old" in done.stdout, "caution" in done.stdout) == (
        0,
        True,
        False,
    )
    place.start("new")
    assert not any(map(place.works, [leaked, *ended]))
    assert not any(map(place.log_in, users))
    assert all(map(place.works, [service, newer, place.log_in("kept")]))
    assert not place.is_reported()


def test_an_accepted_revival_is_a_fault_until_an_admin_confirms(place):
    """Login tokens end nevertheless, and a revived token that is no admin's cannot confirm."""
    place.run("access users add ann --role reader --password-stdin")
    leaked, login = place.run("access tokens create --role operator"), place.log_in("ann")
    place.run(f"backup {place.root / 'b'}")
    place.run(f"access tokens revoke {leaked}")
    assert "access confirm-restore" in place.restore(ACCEPT).stdout
    place.start("new")
    assert (place.works(leaked), place.works(login)) == (True, False)
    place.attempt("access confirm-restore", leaked)
    assert place.is_reported()
    assert "confirmed" in place.run("access confirm-restore")
    assert not place.is_reported()
    assert "no restore" in place.run("access confirm-restore").lower()


def test_a_revoked_api_key_needs_consent(place):
    """The refusal names only the consumers that are affected, and `doctor` then reports it."""
    place.run("consumers add partner")
    place.run("consumers add other")
    place.run(f"backup {place.root / 'b'}")
    shutil.copytree(place.root / "old", place.root / "copy")
    unchanged = run_forked("restore", "b", "-d", "same", "--access-from", "copy", cwd=place.root)
    assert unchanged.returncode == 0, unchanged.stderr
    assert "published" in place.attempt("consumers remove partner").stderr
    assert re.findall(r"(\w+) at default/", place.refusal("--access-from", "old")) == ["partner"]
    assert "access confirm-restore" in place.restore("--access-from", "old", ACCEPT).stdout
    place.start("new")
    assert place.is_reported()


@pytest.mark.parametrize("change", ["tokens revoke TOKEN", "users set ann --disable"])
def test_a_wrong_old_directory_is_refused(place, change):
    """One that is older than the backup, of another cluster or missing would revive credentials."""
    place.run("access users add ann --role reader --password-stdin")
    leaked = place.run("access tokens create --role operator")
    shutil.copytree(place.root / "old", place.root / "stale")
    place.run(f"access {change.replace('TOKEN', leaked)}")
    place.run(f"backup {place.root / 'b'}")
    assert "older than the backup" in place.refusal("--access-from", "stale")
    assert "no directory" in place.refusal("--access-from", "lost", ACCEPT)
    place.start("other")
    assert "not of the cluster" in place.refusal("--access-from", "other")


def test_a_restored_cluster_keeps_a_candidates_revocations(tmp_path):
    """Every node rejects the revoked token. Only a candidate's directory has the tokens."""
    made = init("--cluster")
    cluster = Guarded(tmp_path, 1, 1, "--access-admin-token-hash", made["admin_token_hash"])

    def run(words):
        options = "-s", cluster.addresses[0], "--token", made["token"], "--timeout", "60"
        done = run_forked(*words.split(), *options, cwd=tmp_path)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def restore(old):
        return run_forked("restore", "b", "-d", "node-1", "--access-from", old, cwd=tmp_path)

    async def program():
        async with cluster.connect(token=made["token"]) as registry:
            await until_status(registry, is_whole(2))
        service, leaked = (run("access tokens create --role admin") for _ in range(2))
        run("consumers add partner")
        run("backup b")
        run(f"access tokens revoke {leaked}")
        cluster.kill()
        for number, node in cluster.nodes.items():
            node.data_dir.rename(tmp_path / f"old-{number}")
        assert "candidates" in restore("old-2").stderr
        assert restore("old-1").returncode == 0
        cluster.start()
        async with cluster.connect(token=service) as registry:
            await until_status(registry, is_whole(2))
        for number in cluster.nodes:
            await until_open(cluster.http[number])
            await cluster.until_refused(number, leaked)

    cluster.start()
    play(cluster, program)
