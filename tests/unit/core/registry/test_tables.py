"""Subscriptions by key and by prefix, and the directory of services."""

from __future__ import annotations

import random

from support.builders import BILLING, ORDERS

from ssgovern.core.registry.directory import Directory
from ssgovern.core.registry.subscriptions import SubscriptionTable, within
from ssgovern.model import Pattern, Reach, ServiceKey


def pattern(prefix: str) -> Pattern:
    return Pattern("prod", "default", prefix)


def test_an_audience_has_each_once() -> None:
    """However many subscriptions cover a service, a subscriber is in its audience once."""
    table: SubscriptionTable[str] = SubscriptionTable()
    for target in (ORDERS, ORDERS, pattern("ord"), pattern("")):
        table.add("f", target)
    table.add("g", pattern("orders"))
    assert table.audience(ORDERS) == ["f", "g"]
    assert table.audience(BILLING) == ["f"]
    assert table.has_audience(BILLING)
    assert not table.has_audience(ServiceKey("test", "default", "orders"))
    table.validate()


def test_removing_one_of_several() -> None:
    """A subscription that is dropped leaves the others of the same subscriber."""
    table: SubscriptionTable[str] = SubscriptionTable()
    table.add("f", ORDERS)
    table.add("f", ORDERS)
    table.add("f", pattern("o"))
    table.remove("f", ORDERS)
    table.remove("f", pattern("o"))
    assert table.audience(ORDERS) == ["f"]
    table.remove("f", ORDERS)
    assert table.audience(ORDERS) == []
    assert (table.count, table._exact, table._patterns) == (0, {}, {})
    table.validate()


def test_an_audience_is_filtered_by_reach() -> None:
    """Subscribers of the same pattern each match only the services within their own reach."""
    table: SubscriptionTable[str] = SubscriptionTable()
    targets = {
        name: within(pattern(""), Reach([ServiceKey("prod", "*", names)]))
        for name, names in (("f", "o*"), ("g", "*i*"), ("h", "*"))
    }
    for name, target in targets.items():
        table.add(name, target)
        table.audience(ORDERS)
    assert (table.audience(ORDERS), table.audience(BILLING)) == (["f", "h"], ["g", "h"])
    table.add("f", BILLING)
    assert table.audience(BILLING) == ["f", "g", "h"]
    assert table.follows("g", BILLING)
    assert not table.follows("g", ORDERS)
    table.validate()
    table.remove("f", targets["f"])
    table.remove("h", targets["h"])
    assert not table.has_audience(ORDERS)
    assert table.audience(BILLING) == ["f", "g"]
    table.validate()


def test_the_directory_is_sorted() -> None:
    """Keys are listed in name order from any start, after additions and removals."""
    directory = Directory()
    keys = [ServiceKey("n", "g", name) for name in ("b", "a", "ab", "c")]
    directory.fill(keys[:2])
    directory.add(keys[2])
    directory.add(keys[3])
    directory.remove(keys[0])
    names = [key.service for key in directory.after(ServiceKey("n", "g", ""))]
    assert names == ["a", "ab", "c"]
    assert [key.service for key in directory.after(ServiceKey("n", "g", "aa"))] == ["ab", "c"]
    assert len(directory) == 3


class Looked(ServiceKey):
    """A key that counts comparisons and hashes across all instances."""

    __slots__ = ()
    at = 0

    def __lt__(self, other: tuple[object, ...]) -> bool:
        Looked.at += 1
        return super().__lt__(other)

    def __hash__(self) -> int:
        Looked.at += 1
        return super().__hash__()


def test_many_keys_are_replaced_at_once() -> None:
    """`replace` keeps the directory sorted without scanning the unchanged keys."""
    rng = random.Random(7)
    keys = [Looked("n", "g", f"s{number:04}") for number in range(3_000)]
    directory = Directory()
    there = dict.fromkeys(rng.sample(keys, 2_000))
    directory.fill(there)
    for count in (0, 1, 10, 10, 10):
        gone = rng.sample(list(there), count)
        for key in gone:
            del there[key]
        come = rng.sample([key for key in keys if key not in there], count)
        there.update(dict.fromkeys(come))
        Looked.at = 0
        directory.replace(gone, come)
        assert Looked.at < 1_000
        assert list(directory.after(keys[0])) == sorted(there)


def test_the_directory_by_pattern() -> None:
    """A pattern matches names with its prefix, only in its namespace and group."""
    directory = Directory()
    directory.fill(
        ServiceKey(namespace, group, service)
        for namespace in ("n", "m")
        for group in ("g", "h")
        for service in ("a", "ab", "b")
    )
    found = list(directory.matching(Pattern("n", "g", "a")))
    assert found == [ServiceKey("n", "g", "a"), ServiceKey("n", "g", "ab")]
    assert len(list(directory.matching(Pattern("n", "g", "")))) == 3


def test_many_patterns_find_the_same_audience_as_few() -> None:
    """The prefix lookup used for many patterns finds the same audience as the scan."""
    table: SubscriptionTable[str] = SubscriptionTable()
    key = ServiceKey("n", "g", "pay")
    for prefix in ("", "p", "pay", "pays", "x"):
        table.add(prefix or "all", Pattern("n", "g", prefix))
    few = table.audience(key)
    for number in range(50):
        table.add("stranger", Pattern("n", "g", f"other-{number}"))
    assert sorted(table.audience(key)) == sorted(few) == ["all", "p", "pay"]
    table.validate()
