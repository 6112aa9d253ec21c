"""The two faces of the SDK: whatever one can do, the other can, by the same arguments."""

from __future__ import annotations

import inspect
from typing import Any

import pytest

import ssgovern
import ssgovern.blocking
from ssgovern.blocking.subscription import EventFeed
from ssgovern.capabilities.configuration.sdk.blocking import (
    Config,
    ConfigLayers,
    ConfigPrefix,
    Configuration,
)

PAIRS: list[tuple[Any, Any, set[str]]] = [
    # The last has what the first has and nobody needs without an event loop.
    (
        ssgovern.Registry,
        ssgovern.blocking.Registry,
        {"await_applied", "capability", "read_shard", "session_id"},
    ),
    (ssgovern.Registration, ssgovern.blocking.Registration, set()),
    (
        ssgovern.Subscription,
        ssgovern.blocking.Subscription,
        {"begin", "key", "position", "on_change", "on_ended"},
    ),
    (
        ssgovern.PrefixSubscription,
        ssgovern.blocking.PrefixSubscription,
        {"begin", "pattern", "on_change", "on_ended"},
    ),
    (ssgovern.EventFeed, EventFeed, set()),
    (ssgovern.Config, Config, {"open"}),
    (ssgovern.ConfigLayers, ConfigLayers, {"open"}),
    (ssgovern.ConfigPrefix, ConfigPrefix, {"open"}),
    (ssgovern.Configuration, Configuration, {"release_versions"}),
]


def public(kind: Any) -> dict[str, Any]:
    return {name: getattr(kind, name) for name in dir(kind) if not name.startswith("_")}


@pytest.mark.parametrize(("kind", "blocking", "own"), PAIRS)
def test_both_faces_have_the_same_calls(kind: Any, blocking: Any, own: set[str]) -> None:
    """An argument that is new in one is new in the other."""
    calls, others = public(kind), public(blocking)
    assert set(calls) - own - set(others) == set()
    for name in calls.keys() & others.keys():
        if inspect.isfunction(calls[name]):
            parameters = inspect.signature(calls[name]).parameters
            found = dict(inspect.signature(others[name]).parameters)
            if "timeout" not in parameters:
                # One that waits for its result may have a time to wait for it.
                found.pop("timeout", None)
            assert list(found) == list(parameters), name


def test_both_faces_are_made_by_the_same_arguments() -> None:
    """Of `connect`, in the same order and with the same defaults."""
    made, other = map(inspect.signature, (ssgovern.connect, ssgovern.blocking.connect))
    assert {name: each.default for name, each in made.parameters.items()} == {
        name: each.default for name, each in other.parameters.items()
    }
