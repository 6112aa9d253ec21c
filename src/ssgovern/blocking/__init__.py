"""The SDK without `async`: the same calls, each waiting for its result."""

from ssgovern.sdk.blocking.election import Election
from ssgovern.sdk.blocking.registration import Registration
from ssgovern.sdk.blocking.registry import Registry, connect
from ssgovern.sdk.blocking.subscription import PrefixSubscription, Subscription

__all__ = ["Election", "PrefixSubscription", "Registration", "Registry", "Subscription", "connect"]
