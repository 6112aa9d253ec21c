"""Reduces the number of shards, so that a simulation runs faster.

Modules import the constant `SHARDS` by name, so it has to be patched in each of them, as do the
constants derived from it. The patch lasts for one simulation. A shard behaves the same however many
there are. As a side effect, several services share one shard.

Invariant: the constants are restored when the `with` block ends, even in modules that were first
imported inside the block.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from ssgovern.model import slots
from ssgovern.server.node.membership.metadata import Metadata


def _derived(shards: int) -> Mapping[str, int]:
    """Return the shard count and the constants derived from it, by name."""
    return {
        "SHARDS": shards,
        "SLOTS_PER_SHARD": slots.SLOTS // shards,
        "ALL_SHARDS": (1 << shards) - 1,
        "_MASK_BYTES": shards // 8,
    }


@contextmanager
def few_shards(shards: int) -> Iterator[None]:
    """Temporarily set the number of shards to a power of two, at least 8."""
    assert shards >= 8, shards
    assert slots.SLOTS % shards == 0, shards
    before, defaults = slots.SHARDS, Metadata.__init__.__defaults__
    _replace(_derived(before), _derived(shards))
    Metadata.__init__.__defaults__ = (shards,)
    try:
        yield
    finally:
        _replace(_derived(shards), _derived(before))
        Metadata.__init__.__defaults__ = defaults


def _replace(old: Mapping[str, int], new: Mapping[str, int]) -> None:
    for name, module in sorted(sys.modules.items()):
        if not name.startswith(("ssgovern.", "ssgovern_sim.")):
            continue
        for constant, value in new.items():
            if module.__dict__.get(constant) == old[constant]:
                setattr(module, constant, value)
        if "shard_of" in module.__dict__:
            # Clear the caches of every module that uses `shard_of`, because they may hold shard
            # numbers that were computed for the old shard count.
            for attribute in module.__dict__.values():
                if isinstance(attribute, type(slots.shard_of)):
                    attribute.cache_clear()
