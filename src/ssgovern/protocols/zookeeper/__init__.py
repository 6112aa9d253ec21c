"""Serves unmodified ZooKeeper clients."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capability import Capability, LazyModule

if TYPE_CHECKING:
    import ssgovern.protocols.zookeeper.port
    import ssgovern.protocols.zookeeper.settings

    here = ssgovern.protocols.zookeeper
else:
    here = LazyModule(__name__)


def _describe() -> Capability[None, here.settings.ZooKeeperSettings]:
    return Capability(
        "zookeeper",
        settings=lambda: here.settings.ZooKeeperSettings,
        run=lambda: here.port.run,
    )


CAPABILITY = _describe()
