"""What a capability adds to the command line."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from ssgovern.components import Component, Descriptor

if TYPE_CHECKING:
    import click

    from ssgovern.cli.doctor.visit import DoctorCheck


@dataclass(frozen=True, kw_only=True)
class CommandComponents(Descriptor):
    """The command's part of a `Capability`."""

    commands: Mapping[str, tuple[Callable[[], click.Command], str]] = field(default_factory=dict)
    """Maps each command name to its click command and a short help text."""
    doctor: Component[DoctorCheck] = None
    """The capability's own checks, which `ss-govern doctor` runs with an admin's client."""
