"""Which versions a program may use together."""

from __future__ import annotations

from collections.abc import Callable

from ssgovern.capabilities.configuration.sdk.atomicity import ItemState, usable
from ssgovern.capabilities.configuration.sdk.values import (
    ConfigMember,
    ConfigRelease,
    ConfigVersion,
)
from ssgovern.model import LogPosition

ALL: Callable[[str], bool] = lambda _: True  # noqa: E731


def release(name: str, **prepared_at: int) -> ConfigRelease:
    members = (
        ConfigMember(item, 2, 1, deleted=False, prepared_at=LogPosition(1, revision))
        for item, revision in prepared_at.items()
    )
    return ConfigRelease(name, tuple(members))


def state(at: int, of: ConfigRelease | None = None, waits_for: str = "") -> ItemState:
    """Return what is known as of a revision: a version that came then."""
    version = ConfigVersion(at, "text", b"", 0, "", 0, "", "", "", {}, False, 0, at, release=of)
    return ItemState(version, LogPosition(1, at), waits_for)


BOTH = release("one", a=10, b=20)
OLD = {"a": state(5), "b": state(5)}


def test_a_part_waits_for_the_rest() -> None:
    """Whether the other item is as before, or still waits for the release."""
    first = {"a": state(11, BOTH)}
    assert usable(OLD, first, ALL) == {}
    waiting = first | {"b": state(20, waits_for="one")}
    assert usable(OLD, waiting, ALL) == {"b": waiting["b"]}
    whole = first | {"b": state(21, BOTH)}
    assert usable(OLD, whole, ALL) == whole


def test_what_came_later_is_as_good() -> None:
    """Another version, one that waits for another release, or none any more."""
    for later in (state(30), state(30, waits_for="two"), ItemState(None, LogPosition(1, 30))):
        told = {"a": state(11, BOTH), "b": later}
        assert usable(OLD, told, ALL) == told


def test_an_item_that_is_not_used_is_not_waited_for() -> None:
    told = {"a": state(11, BOTH)}
    assert usable({"a": OLD["a"]}, told, lambda name: name == "a") == told


def test_who_waits_lets_others_wait() -> None:
    """`b` belongs to two releases, of which one is not whole."""
    more = release("two", b=30, c=40)
    told = {"a": state(11, BOTH), "b": state(31, more), "c": state(39)}
    assert usable(OLD, told, ALL) == {"c": told["c"]}
    told["c"] = state(41, more)
    assert usable(OLD, told, ALL) == told


def test_what_is_used_already_is_not_asked_again() -> None:
    """The other item may be forgotten by then."""
    used = {"a": state(11, BOTH)}
    again = {"a": used["a"]._replace(waits_for="two")}
    assert usable(used, again, ALL) == again
