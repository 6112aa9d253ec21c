"""Fixtures for the service layer; its invariants are checked after every test."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from support.node_cores import Rig, Wire

from ssgovern.core.registry.sessions import ServerSession


@pytest.fixture
def rig() -> Iterator[Rig]:
    rig = Rig()
    yield rig
    rig.validate()


@pytest.fixture
def owner(rig: Rig) -> ServerSession:
    return rig.hello("owner", Wire("0"))[0]
