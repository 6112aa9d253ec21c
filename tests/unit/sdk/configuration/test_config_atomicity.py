"""Atomic releases: the item versions that a client may use together."""

from __future__ import annotations

from collections.abc import Callable

from ssgovern.model import LogPosition
from ssgovern.sdk.configuration.atomicity import ItemState, usable
from ssgovern.sdk.configuration.values import (
    ConfigMember,
    ConfigRelease,
    ConfigVersion,
)

ALL: Callable[[str], bool] = lambda _: True  # noqa: E731


def release(name: str, **prepared_at: int) -> ConfigRelease:
    members = (
        ConfigMember(item, 2, 1, deleted=False, prepared_at=LogPosition(1, revision))
        for item, revision in prepared_at.items()
    )
    return ConfigRelease(name, tuple(members))


def state(at: int, of: ConfigRelease | None = None, waits_for: str = "") -> ItemState:
    """Return an item's state with a version published at the given revision."""
    version = ConfigVersion(at, "text", b"", 0, "", 0, "", "", "", {}, False, 0, at, release=of)
    return ItemState(version, LogPosition(1, at), waits_for)


BOTH = release("one", a=10, b=20)
OLD = {"a": state(5), "b": state(5)}


def test_a_part_waits_for_the_rest() -> None:
    """An item of a release waits while another is unchanged or still has the release pending."""
    first = {"a": state(11, BOTH)}
    assert usable(OLD, first, ALL) == {}
    waiting = first | {"b": state(20, waits_for="one")}
    assert usable(OLD, waiting, ALL) == {"b": waiting["b"]}
    whole = first | {"b": state(21, BOTH)}
    assert usable(OLD, whole, ALL) == whole


def test_a_later_change_satisfies_a_release() -> None:
    """A later version, pending release or deletion of the other item ends the wait."""
    for later in (state(30), state(30, waits_for="two"), ItemState(None, LogPosition(1, 30))):
        told = {"a": state(11, BOTH), "b": later}
        assert usable(OLD, told, ALL) == told


def test_an_item_that_is_not_used_is_not_waited_for() -> None:
    told = {"a": state(11, BOTH)}
    assert usable({"a": OLD["a"]}, told, lambda name: name == "a") == told


def test_waiting_is_transitive() -> None:
    """An incomplete release also holds back another release that shares an item with it."""
    more = release("two", b=30, c=40)
    told = {"a": state(11, BOTH), "b": state(31, more), "c": state(39)}
    assert usable(OLD, told, ALL) == {"c": told["c"]}
    told["c"] = state(41, more)
    assert usable(OLD, told, ALL) == told


def test_a_version_in_use_is_not_rechecked() -> None:
    """A version already in use does not wait again for the rest of its release."""
    used = {"a": state(11, BOTH)}
    again = {"a": used["a"]._replace(waits_for="two")}
    assert usable(used, again, ALL) == again
