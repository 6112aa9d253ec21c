"""The modelled starter notices what the benchmark must count."""

from __future__ import annotations

from pathlib import Path

import pytest

from benchmarks.company.fleet import LOST_FROM_LIST, Fleet
from benchmarks.company.plan import CompanyProgram, CompanyService
from benchmarks.company.servers import Installation
from benchmarks.company.starter_application import Application
from benchmarks.harness.load import LoadError

OWN, CALLEE = CompanyService(0), CompanyService(10)


def sent(ids: str, tag: str, sick: str = "", **delta: object) -> dict[str, object]:
    instances = [{"id": instance_id, "healthy": instance_id not in sick} for instance_id in ids]
    return {"service": CALLEE.name, "own": False, "problem": None, "tag": tag} | {
        "instances": instances,
        **delta,
    }


@pytest.fixture
def fleet() -> Fleet:
    return Fleet(Installation(Path(), []))


@pytest.fixture
def served(fleet: Fleet) -> Application:
    application = Application(fleet, CompanyProgram(0, OWN, (CALLEE,)))
    own = {"service": OWN.name, "own": True, "problem": None, "tag": "own"}
    application.apply_items([])
    application.on_renewed(1.0)
    application.apply_services([own, sent("abcd", "1")])
    assert fleet.unserved == {application}
    application.apply_services([sent("e", "2", since="1", removed=[])])
    assert (fleet.unserved, fleet.losses) == (set(), {})
    return application


@pytest.mark.parametrize(
    "change",
    [
        sent("abcd", "3"),
        sent("abcdf", "3"),
        sent("abcde", "3", sick="e"),
        sent("", "3", since="2", removed=["e"]),
        sent("e", "3", sick="e", since="2", removed=[]),
    ],
)
def test_a_lost_instance_is_counted(
    fleet: Fleet, served: Application, change: dict[str, object]
) -> None:
    """An instance that is removed, replaced or unhealthy is a loss, in a whole list or a delta."""
    served.apply_services([change])
    assert fleet.losses == {LOST_FROM_LIST: 1}


def test_a_delta_on_another_list_ends_the_run(served: Application) -> None:
    """A node's mistake in the protocol never passes as a cheap answer."""
    with pytest.raises(LoadError, match="not based on the applied list"):
        served.apply_services([sent("f", "3", since="1", removed=[])])


def test_a_failure_counts_until_every_part_is_confirmed(fleet: Fleet, served: Application) -> None:
    """An application is not served again before a node has also renewed its lease."""
    served.doubt("services", "lease")
    served.apply_services([])
    assert fleet.unserved == {served}
    served.on_renewed(2.0)
    assert fleet.unserved == set()
