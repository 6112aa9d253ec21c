"""Breakers and limits in every caller, also for an outside host and for guarded code."""

from __future__ import annotations

import itertools
import time
from collections import Counter
from functools import partial

from faults.stock_guards import assert_limit_acts

from company.applications import CALLERS, ORDERS, PORTS, status_of
from company.site import Part, eventually, expect, get

_LEDGER = (9011, 9012)
_QUOTA, _IN_A_ROW, _REFUSED = 4, 3, 423
_WITH_LIBRARY = ("spring", "fastapi", "flask")
_OPENS = f"open-when: {{in-a-row: {_IN_A_ROW}, within: 1s}}, open-for: 3s, longest: 3s"
_PER_PAGE = f"at: caller, by: path, rate: {_QUOTA}/h"
_RULES = (
    ("breaker", "ledger", _OPENS),
    ("breaker", "bank", f"level: service, {_OPENS}, answer: {{status: {_REFUSED}}}"),
    ("limit", "sms", f"{_PER_PAGE}, shared: true"),
    ("limit", "maps", "at: caller, rate: 1000/s, shared: true, alone: closed"),
    ("limit", "api.pay.example", _PER_PAGE),
    ("limit", "redis", "rate: 1/s, answer: {status: 200, body: refused}"),
)
_SENTINEL = '[{"app": "spring", "resource": "/search", "grade": 1, "count": 1}]'
_POLARIS = """[{"name": "search", "namespace": "default", "service": "fastapi", "type": "LOCAL",
"method": {"type": "EXACT", "value": "/search"},
"amounts": [{"maxAmount": 1, "validDuration": "1s"}]}]"""
_SERVERS = f"""
server {{ listen {_LEDGER[0]}; return 200 first; }}
server {{ listen {_LEDGER[1]}; if ($uri = /bad) {{ return 500; }} return 200 second; }}
"""


def _check_ejection(port: int) -> None:
    """The instance that fails leaves the rotation, which it had been in."""
    expect(lambda: (200, "second") in (get(port, "to/ledger/ok") for _ in range(10)), True)
    statuses = Counter[int]()
    while statuses[500] < _IN_A_ROW and statuses.total() < 200:
        statuses[status_of(port, "to/ledger/bad")] += 1
    answers = {get(port, "to/ledger/ok") for _ in range(20)}
    assert (statuses[500], answers) == (_IN_A_ROW, {(200, "first")}), (port, statuses, answers)


def _check_breaker(port: int) -> None:
    expect(partial(status_of, port, "to/bank/ok"), 200)
    statuses = [status_of(port, "to/bank/bad") for _ in range(10)]
    assert set(statuses) == {500, _REFUSED}, (port, statuses)


def _check_guarded(port: int) -> None:
    expect(partial(get, port, "guarded"), (200, "ran"))
    assert (200, "refused") in [get(port, "guarded") for _ in range(10)], port


def _statuses_by_share(port: int) -> set[int]:
    """Call for longer than a divided limit lasts without the nodes; return the last statuses."""
    statuses = []
    for _ in range(30):
        statuses.append(status_of(port, "to/maps/1"))
        time.sleep(0.05)
    return set(statuses[-3:])


class Guards(Part):
    """Each page has a quota of its own, so every check begins with a full one."""

    def start(self) -> None:
        site, self._pages = self.site, itertools.count()
        site.start("ledger", site.nginx("ledger", _SERVERS))
        site.apply(*(f"{{kind: {k}, service: {s}, rules: [{{{rule}}}]}}" for k, s, rule in _RULES))
        for port in _LEDGER:
            site.register("ledger", port)
        site.register("bank", _LEDGER[1])
        for service in ("sms", "maps"):
            site.register(service, _LEDGER[0])
        site.apply(site.imported("sentinel", _SENTINEL), site.imported("polaris", _POLARIS))
        eventually(self.check_in_fault)

    def _admitted(self, service: str, *callers: str) -> list[int]:
        """Return how many calls for one page each caller gets through."""
        path, admitted = f"to/{service}/{next(self._pages)}", []
        for name in callers:
            statuses = [status_of(CALLERS[name], path) for _ in range(_QUOTA + 1)]
            assert set(statuses) <= {200, 429}, (name, statuses)
            admitted.append(statuses.count(200))
        return admitted

    def change(self) -> None:
        """All callers share one quota again. A busy machine may answer some of them too late."""
        for first, second in itertools.pairwise([*CALLERS, "spring"]):
            expect(partial(self._admitted, "sms", first, second), [_QUOTA, 0])
        for port in CALLERS.values():
            expect(partial(_statuses_by_share, port), {200})

    def check_in_fault(self) -> None:
        self._check_local_rules()
        if self.site.fault == "all_restart":
            for port in CALLERS.values():
                expect(partial(_statuses_by_share, port), {429})

    def _check_local_rules(self) -> None:
        for name, port in CALLERS.items():
            assert self._admitted("sms", name)[0] in range(1, _QUOTA + 1), name
            eventually(partial(_check_ejection, port))
        for name in ("spring", "fastapi"):
            assert_limit_acts(name, partial(status_of, PORTS[name]))
        for name in _WITH_LIBRARY:
            _check_breaker(PORTS[name])
        for name in ("spring", "flask"):
            _check_guarded(PORTS[name])
        assert self._admitted(f"127.0.0.1:{ORDERS['v1']}", "fastapi") == [_QUOTA]

    def check_repaired(self) -> None:
        self.change()
        self._check_local_rules()
