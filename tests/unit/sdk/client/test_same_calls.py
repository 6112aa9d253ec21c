"""The async and blocking clients have the same methods and arguments."""

from __future__ import annotations

import inspect
from typing import Any

import pytest

import ssgovern
import ssgovern.blocking
from ssgovern.sdk.blocking.subscription import EventFeed
from ssgovern.sdk.configuration.blocking import (
    Config,
    ConfigLayers,
    ConfigPrefix,
    Configuration,
)
from ssgovern.sdk.transactions.blocking_resource import BlockingResource

PAIRS: list[tuple[Any, Any, set[str]]] = [
    # The last element lists async members that the blocking class does not need.
    (
        ssgovern.Registry,
        ssgovern.blocking.Registry,
        {"await_applied", "capability", "is_open", "read_shard", "session_id"},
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
    (ssgovern.Resource, BlockingResource, set()),
    (ssgovern.EventFeed, EventFeed, set()),
    (ssgovern.Config, Config, {"open"}),
    (ssgovern.ConfigLayers, ConfigLayers, {"open"}),
    (ssgovern.ConfigPrefix, ConfigPrefix, {"open"}),
    (
        ssgovern.Configuration,
        Configuration,
        {
            "deferring_reviews",
            "publish_edit",
            "publish_version",
            "release_versions",
            "review_versions",
        },
    ),
]


def public(kind: Any) -> dict[str, Any]:
    return {name: getattr(kind, name) for name in dir(kind) if not name.startswith("_")}


@pytest.mark.parametrize(("kind", "blocking", "own"), PAIRS)
def test_both_clients_have_the_same_calls(kind: Any, blocking: Any, own: set[str]) -> None:
    """Async and blocking methods have the same arguments."""
    calls, others = public(kind), public(blocking)
    assert set(calls) - own - set(others) == set()
    for name in calls.keys() & others.keys():
        if inspect.isfunction(calls[name]):
            parameters = inspect.signature(calls[name]).parameters
            found = dict(inspect.signature(others[name]).parameters)
            if "timeout" not in parameters:
                # A blocking method may add a timeout.
                found.pop("timeout", None)
            assert list(found) == list(parameters), name


def test_both_clients_have_the_same_connect_arguments() -> None:
    """Both `connect` functions have the same arguments, order and defaults."""
    made, other = map(inspect.signature, (ssgovern.connect, ssgovern.blocking.connect))
    assert {name: parameter.default for name, parameter in made.parameters.items()} == {
        name: parameter.default for name, parameter in other.parameters.items()
    }
