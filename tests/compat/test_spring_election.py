"""A scheduled method of real Spring applications runs on one of them. Times are recorded."""

import re
import signal
import time
from itertools import groupby

import pytest
from harness.spring_programs import START_S, needs_spring, spring_site
from support.foreign import ADMIN, GUARDED
from support.processes import pause
from support.roles import granted_token
from support.waiting import wait_until

pytestmark = [needs_spring, pytest.mark.timeout(900)]


class Jobs:
    """Applications with the least rights of their service, and the file of their runs."""

    def __init__(self, spring):
        self.spring, self._file = spring, spring.site.path / "runs"
        self._file.touch()
        spring.token = granted_token(spring.site.env, "jobs")

    def start(self, release, name, *settings):
        own = f"job.name={name}", f"job.file={self._file}", *settings
        program = self.spring.probe(release, "Jobs", *own)
        wait_until(lambda: "Started Jobs" in program.said(), program.said, START_S)
        return program

    def terms(self):
        """Return each unbroken series of runs, as a name and a token."""
        lines = self._file.read_text().split("\n")[:-1]
        return [(line.split()[0], int(line.split()[1])) for line, _ in groupby(lines)]

    def seconds_until(self, name):
        began_s = time.monotonic()
        wait_until(lambda: name in dict(self.terms()[-1:]), self.terms, START_S)
        return time.monotonic() - began_s


@pytest.fixture
def jobs(monkeypatch):
    monkeypatch.setenv("SS_GOVERN_TOKEN", ADMIN.text)
    with spring_site("--access-admin-token-hash", GUARDED["access.admin_token_hash"]) as spring:
        spring.site.run("access tokens create --role admin")
        monkeypatch.delenv("SS_GOVERN_TOKEN")
        yield Jobs(spring)


@pytest.mark.parametrize("release", ["boot2", "boot3", "boot4"])
def test_the_job_moves_after_a_stop_and_after_a_kill(jobs, measured, release):
    """The runs of two applications never alternate, and the tokens rise."""
    first = jobs.start(release, "first")
    jobs.seconds_until("first")
    second = jobs.start(release, "second").registered()
    first.process.send_signal(signal.SIGTERM)
    stop_s = jobs.seconds_until("second")
    jobs.start(release, "third").registered()
    second.process.kill()
    kill_s = jobs.seconds_until("third")
    measured.append(f"{release}: moved {stop_s:.2f} s after SIGTERM, {kill_s:.2f} s after kill -9")
    names, tokens = zip(*jobs.terms(), strict=True)
    assert (names, tokens) == (("first", "second", "third"), tuple(sorted(set(tokens))))
    first.process.wait(START_S)
    assert not [line for line in first.said().splitlines() if re.search("WARN.*Candidate", line)]


def test_lanes_drains_workers_and_pauses(jobs, measured):
    """A lane never leads. A drained instance hands over to a worker without a web server."""
    gray = jobs.start("boot3", "gray", "ssgovern.metadata.lane=gray")
    wait_until(lambda: "because it is in a lane" in gray.said(), gray.said, START_S)
    server = jobs.start("boot3", "server")
    jobs.seconds_until("server")
    worker = jobs.start("boot3", "worker", "spring.main.web-application-type=none")
    instance = f"jobs 127.0.0.1:{server.port}"
    jobs.spring.site.run(f"update {instance} --disable")
    drain_s = jobs.seconds_until("worker")
    jobs.spring.site.run(f"update {instance} --enable")
    pause(worker.process.pid)
    pause_s = jobs.seconds_until("server")
    worker.process.send_signal(signal.SIGCONT)
    wait_until(lambda: "has lost the leadership" in worker.said(), worker.said, START_S)
    measured.append(f"moved {drain_s:.2f} s after a disabling, {pause_s:.2f} s after SIGSTOP")
    # A run that the pause has caught ends later, with its old token.
    assert [name for name, _ in dict.fromkeys(jobs.terms())] == ["server", "worker", "server"]
