"""The timing rules of a mirror. Convergence is in `property/test_migrate_property.py`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from ssgovern.bridges.migrate.copies import SideInstance, copy_of
from ssgovern.bridges.migrate.mirror import Mirror, PutCopy, RemoveCopy, TargetTraits
from ssgovern.model import Instance


def originals(*ports: int) -> list[SideInstance]:
    return [SideInstance("orders", Instance(f"i-{port}", "h", port)) for port in ports]


def copies(*ports: int, origin: str = "old") -> list[SideInstance]:
    return [copy_of(original, origin) for original in originals(*ports)]


def removed(changes: Sequence[object]) -> list[int]:
    return [change.copy.instance.port for change in changes if isinstance(change, RemoveCopy)]


def test_an_outage_removes_nothing_and_its_end_leaves_time_to_register() -> None:
    """Copies stay during an outage, and afterwards until the hold is over."""
    mirror, target = Mirror("old", TargetTraits(), hold_s=90), copies(1, 2)
    assert mirror.plan(None, target, 0) == mirror.plan(None, target, 1000) == []
    assert list(mirror.copies.values()) == target
    assert mirror.plan([], target, 1003) == []
    assert mirror.held == 2
    assert mirror.plan(originals(1), target, 1089) == []
    assert removed(mirror.plan(originals(1), target, 1090)) == [2]


def test_an_instance_that_came_back_is_removed_without_a_hold() -> None:
    """The hold covers only the instances that have not been seen since the outage."""
    mirror, target = Mirror("old", TargetTraits(), hold_s=90), copies(1, 2)
    mirror.plan(None, target, 0)
    mirror.plan(originals(1), target, 1)
    assert removed(mirror.plan([], target, 2)) == [1]


def test_a_mass_loss_is_held_and_a_small_one_is_not() -> None:
    """A source that restarts empty between two reads does not empty the target."""
    target = copies(*range(1, 11))
    few = Mirror("old", TargetTraits(), hold_s=90)
    assert removed(few.plan(originals(*range(1, 6)), target, 0)) == [6, 7, 8, 9, 10]
    most = Mirror("old", TargetTraits(), hold_s=90)
    assert most.plan(originals(1), target, 0) == most.plan(originals(1), target, 89) == []
    assert len(removed(most.plan(originals(1), target, 90))) == 9


def test_a_moved_instance_ends_the_hold_of_its_copy() -> None:
    """A held copy goes as soon as the target has its original's address or id."""
    mirror = Mirror("old", TargetTraits(), hold_s=90)
    moved = [
        SideInstance("orders", Instance("i-1", "g", 7)),
        SideInstance("orders", Instance("n", "h", 2)),
    ]
    mirror.plan(None, copies(1, 2, 3), 0)
    assert sorted(removed(mirror.plan([], copies(1, 2, 3) + moved, 1))) == [1, 2]


def test_a_lagging_list_causes_no_repeated_write() -> None:
    """A written copy is renewed and can be removed before the target lists it."""
    mirror = Mirror("old", TargetTraits(lag_s=60), hold_s=90)
    [put] = mirror.plan(originals(1), [], 0)
    mirror.on_applied(put, 0)
    assert mirror.plan(originals(1), [], 10) == []
    assert list(mirror.copies.values()) == copies(1)
    [removal] = mirror.plan([], [], 20)
    mirror.on_applied(removal, 20)
    assert mirror.plan([], copies(1), 30) == []
    assert not mirror.copies


def test_a_lost_copy_is_restored_although_it_is_still_listed() -> None:
    """A refused renewal outweighs a cached list."""
    mirror, target = Mirror("old", TargetTraits(lag_s=60), hold_s=90), copies(1)
    assert mirror.plan(originals(1), target, 0) == []
    mirror.on_lost(target[0], 1)
    assert mirror.plan(originals(1), target, 2) == [PutCopy(target[0], None)]


def test_nothing_is_written_over_an_address_in_use() -> None:
    """Where the address is the identity, a dead original and another bridge's copy block a copy."""
    mirror = Mirror("old", TargetTraits(one_per_address=True), hold_s=90)
    dead = SideInstance("orders", Instance("d", "h", 1, healthy=False))
    assert mirror.plan(originals(1, 2), [dead, *copies(2, origin="other")], 0) == []


def test_a_copy_follows_its_original_and_not_an_operator() -> None:
    """A copy is written again when its original changes, or when its own traffic was switched."""
    mirror, [copy] = Mirror("old", TargetTraits(), hold_s=90), copies(1)
    changed = SideInstance("orders", Instance("i-1", "h", 1, metadata={"lane": "blue"}))
    assert mirror.plan([changed], [copy], 0) == [PutCopy(copy_of(changed, "old"), copy)]
    disabled = SideInstance("orders", replace(copy.instance, enabled=False))
    assert mirror.plan(originals(1), [disabled], 0) == [PutCopy(copy, disabled)]


def test_a_target_that_needs_ports_gets_no_instance_without_one() -> None:
    """Dubbo's consumers are not copied as instances on port 1."""
    consumer = [SideInstance("consumers:a.B::", Instance("i", "h", 1, weight=0.0))]
    assert Mirror("ours", TargetTraits(needs_port=True), hold_s=90).plan(consumer, [], 0) == []
    assert len(Mirror("ours", TargetTraits(), hold_s=90).plan(consumer, [], 0)) == 1
