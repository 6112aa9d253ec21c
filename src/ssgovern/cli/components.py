"""What a capability adds to the command line."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from ssgovern.components import Component, Descriptor

if TYPE_CHECKING:
    import click

    from ssgovern.cli.doctor.visit import DoctorCheck
    from ssgovern.core.registry.state import ShardState


@dataclass(frozen=True, kw_only=True)
class CommandComponents(Descriptor):
    """The command's part of a `Capability`."""

    commands: Mapping[str, tuple[Callable[[], click.Command], str]] = field(default_factory=dict)
    """Maps each command name to its click command and a short help text."""
    doctor: Component[DoctorCheck] = None
    """The capability's own checks, which `ss-govern doctor` runs with an admin's client."""
    revived_keys: Component[Callable[[Iterable[ShardState], Iterable[ShardState]], list[str]]] = (
        None
    )
    """Takes a backup's shards and the current ones; names the holders of keys that only the backup
    accepts. `ss-govern restore` then needs the operator's consent.
    """
