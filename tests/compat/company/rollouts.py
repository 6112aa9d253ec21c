"""A good and a bad release of nginx, whose rollouts are under way in every fault."""

from __future__ import annotations

from faults.eight_faults import WAIT_S_MAX

from company.applications import start_spring
from company.site import HOST, CompanySite, Part, eventually, expect, get

_FIRST_PORTS = {"good": 9100, "bad": 9200}
_VERSIONS = 12
_CALLER = 8010
"""The other parts make their callers fail, for which a rollout would withdraw its version."""
_OPTIONS = "--steps 50% --step-time 20s --calls 30 --watch 20s --grace 5s --wait"


class _Pipeline:
    """Releases one version of a service after the other, with the least rights for that."""

    def __init__(self, site: CompanySite, service: str) -> None:
        self._site, self._service, self._first = site, service, _FIRST_PORTS[service]
        self._newest = 0
        servers = (
            f"server {{ listen {self._first + n}; return {self._status_of(n)} v{n}; }}"
            for n in range(_VERSIONS)
        )
        site.start(service, site.nginx(service, "\n".join(servers)))
        site.register(service, self._first, version="v0")
        grants = (
            f"default default/{service} read,write",
            f"default default/@{service}/* config-publish",
        )
        self._token = site.token_with(f"deploy-{service}", *grants)
        site.keep_checking(self._call, 0.2)
        self._release()

    def _status_of(self, version: int) -> int:
        return 404 if version and self._service == "bad" else 200

    def _call(self) -> None:
        status, body = get(_CALLER, f"to/{self._service}/1")
        assert status in (200, self._status_of(self._newest)), (self._service, status, body)

    def _release(self) -> None:
        self._newest += 1
        name = f"v{self._newest}"
        command = f"ss-govern rollout start {self._service} --to {name} {_OPTIONS}"
        self._job = self._site.start(
            f"{self._service}-{name}", f"set +e; {command}; echo exit: $?", self._token
        )
        expect(lambda: "waiting for instances" in self._job.log.read_text(), True)
        self._site.register(self._service, self._first + self._newest, version=name)

    def check_result(self) -> None:
        """The job has ended with the right code, and only the right version gets calls."""
        is_good, said = self._service == "good", self._job.log.read_text()
        assert self._job.printed("exit") == ["0" if is_good else "1"], said
        assert ("promoted" in said, "rolled back" in said) == (is_good, not is_good), said
        answers = {get(_CALLER, f"to/{self._service}/1") for _ in range(30)}
        assert answers == {(200, f"v{self._newest if is_good else 0}")}, answers

    def keep_going(self) -> None:
        if self._job.printed("exit"):
            self.check_result()
            loser = self._first + self._newest - (self._service == "good")
            self._site.run(f"deregister {self._service} {HOST}:{loser}")
            self._release()


class Rollouts(Part):
    """A rollout may wait during a fault, but its job must go on, and its verdict be right."""

    def start(self) -> None:
        start_spring(self.site, "checkout", _CALLER)
        self._pipelines = [_Pipeline(self.site, service) for service in _FIRST_PORTS]

    def prepare(self) -> None:
        for pipeline in self._pipelines:
            pipeline.keep_going()

    def finish(self) -> None:
        for pipeline in self._pipelines:
            eventually(pipeline.check_result, 2 * WAIT_S_MAX)
