"""Finds the keys of a map whose order differs between two items, where that matters. Pure.

Spring keeps a map's order, and in a map of patterns the first match usually wins. So the order
matters between a key with `*` and each key that begins like it, such as `/**` and `/health`.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator

from ssgovern.capabilities.configuration.environments.keys import KeyId, Keys, elements, path_of


def misplaced(ours: Keys, theirs: Keys) -> dict[tuple[KeyId, str], str]:
    """Return the label of each key that is on the other side of a pattern, by key and pattern.

    A pattern is named by its text before the first `*`.
    """
    found, other_maps = {}, _maps(theirs)
    for parent, labels in _maps(ours).items():
        other = [other_map for other_map in other_maps.get(parent, ()) if other_map in labels]
        shared = {*other}
        for key, start in _crossings([label for label in labels if label in shared], other):
            found[parent._replace(path=(*parent.path, key)), start] = labels[key]
    return found


def _maps(keys: Keys) -> dict[KeyId, dict[str, str]]:
    """Return the keys of each map that has a pattern, in their order, with their labels."""
    flat = [(id_.profile, key) for id_, key_value in keys.items() for key, _ in key_value.entries]
    maps: dict[KeyId, dict[str, str]] = {
        KeyId(profile, path_of(key)[:depth]): {}
        for profile, key in flat
        if "*" in key
        for depth, part in enumerate(path_of(key))
        if "*" in part
    }
    depths = {len(key_id.path) for key_id in maps}
    for profile, key in flat if maps else ():
        path = path_of(key)
        for depth in depths.intersection(range(len(path))):
            if (labels := maps.get(KeyId(profile, path[:depth]))) is not None:
                label = ".".join(elements(key)[: depth + 1]).replace(".[", "[")
                labels.setdefault(path[depth], f"{label}@{profile}" if profile else label)
    return maps


def _crossings(ours: list[str], theirs: list[str]) -> Iterator[tuple[str, str]]:
    """Yield each key with the start of the patterns among which it has another rank."""
    places = {key: place for place, key in enumerate(theirs)}
    patterns: dict[str, tuple[list[int], list[int]]] = {}
    for side, keys in enumerate((ours, theirs)):
        for place, key in enumerate(keys):
            if "*" in key:
                patterns.setdefault(key.partition("*")[0], ([], []))[side].append(place)
    lengths = sorted({*map(len, patterns)})
    for place, key in enumerate(ours):
        for start in (key[:length] for length in lengths if length <= len(key)):
            own, other = patterns.get(start, ([], []))
            if bisect_left(own, place) != bisect_left(other, places[key]):
                yield key, start
