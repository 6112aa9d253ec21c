"""Compares what the two sides hold, as their clients see it. Pure.

Invariant: no message quotes an item's content or a value of metadata, which may be secret.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from ssgovern.bridges.migrate.check.report import Observation
from ssgovern.bridges.migrate.copies import MARKS, SideInstance, metadata_for_export
from ssgovern.model import Instance

_OF_BRIDGE = (*MARKS, "preserved.heart.beat.timeout", "preserved.ip.delete.timeout")
_BRIDGE = "start the bridge, or see what it reports"
_CHOOSE = "make both sides equal"


class Facts(NamedTuple):
    """The comparable properties of an item, a service or a namespace."""

    values: Mapping[str, object]
    """By the name that a difference gets as its code."""
    stays_here: str = ""
    """On our side, why the bridge does not copy it to the old registry; empty if it does."""


@dataclass(slots=True)
class Inventory:
    """One side's data, under our names."""

    instances: list[SideInstance] = field(default_factory=list)
    others: dict[tuple[str, str], Facts] = field(default_factory=dict)
    """By kind, such as `item`, and name."""


def differences(
    title: str, old: Inventory, ours: Inventory, as_copied: Callable[[SideInstance], Instance]
) -> Iterator[Observation]:
    """Yield all differences. `as_copied` predicts how the old registry lists one of ours."""
    there, here = _by_address(old.instances), _by_address(ours.instances)
    for subject in sorted(there.keys() | here.keys()):
        if subject not in here:
            yield _lone("instance", subject, title)
        elif subject not in there:
            origin = here[subject].origin
            is_of_third = origin and not origin.startswith(title.lower())
            why = f"it is a copy from {origin}" if is_of_third else ""
            yield _lone("instance", subject, "ss-govern", why)
        else:
            yield from _of_instance(title, subject, there[subject], here[subject], as_copied)
    for key in sorted(old.others.keys() | ours.others.keys()):
        kind, subject = key
        if key not in ours.others:
            yield _lone(kind, subject, title)
        elif key not in old.others:
            yield _lone(kind, subject, "ss-govern", ours.others[key].stays_here)
        else:
            mine = ours.others[key].values
            for name, value in old.others[key].values.items():
                if value != mine[name]:
                    problem = f"the {kind}'s {name} is not the same"
                    code = f"{kind}-{name}".replace(" ", "-")
                    yield Observation("difference", code, subject, problem, _CHOOSE)


def _by_address(instances: Iterable[SideInstance]) -> dict[str, SideInstance]:
    """Choose the instance that callers use, if an address is listed twice."""
    ranked = sorted(
        instances, key=lambda instance: (instance.instance.available, not instance.origin)
    )
    return {f"{instance.service} at {instance.instance.address}": instance for instance in ranked}


def _lone(kind: str, subject: str, side: str, why: str = "") -> Observation:
    problem = f"only {side} has this {kind}"
    if why:
        remedy = "move its readers to ss-govern first"
        return Observation("change", f"{kind}-not-copied", subject, f"{problem}: {why}", remedy)
    code = f"{kind}-only-{'ours' if side == 'ss-govern' else 'old'}"
    return Observation("difference", code, subject, problem, _BRIDGE)


def _of_instance(
    title: str,
    subject: str,
    old: SideInstance,
    ours: SideInstance,
    as_copied: Callable[[SideInstance], Instance],
) -> Iterator[Observation]:
    there, here = old.instance, as_copied(ours) if old.origin else ours.instance
    problems = {}
    if there.available != ours.instance.available:
        side = title if there.available else "ss-govern"
        problems["traffic"] = f"only the callers at {side} use it"
    if abs(there.weight - here.weight) > 0.001:
        problems["weight"] = f"its weight is {there.weight:g} in {title}, and {here.weight:g} here"
    first, second = metadata_for_export(there), metadata_for_export(here)
    keys = {key for key, _ in first.items() ^ second.items()}.difference(_OF_BRIDGE)
    if there.zone != here.zone:
        problems["zone"] = f"its zone is {there.zone!r} in {title}, and {here.zone!r} here"
        keys.discard("zone")
    if keys:
        problems["metadata"] = f"its metadata differs in {', '.join(sorted(keys)):.100}"
    for name, problem in problems.items():
        yield Observation("difference", f"instance-{name}", subject, problem, _BRIDGE)
