"""ss-govern: a service registry that is both sharded and durable. This package is its client.

    async with ssgovern.connect("127.0.0.1:7420", namespace="prod") as registry:
        await registry.register("orders", port=8080)
        async with registry.subscribe("payments") as payments:
            instance = payments.choose()

`ssgovern.blocking` offers the same API without `async`. `ssgovern.asgi` registers an ASGI
application served by uvicorn or a similar server.
"""

from importlib import import_module
from typing import TYPE_CHECKING

from ssgovern.version import __version__

if TYPE_CHECKING:
    from ssgovern import asgi, blocking
    from ssgovern.capabilities.configuration.sdk.config import Config
    from ssgovern.capabilities.configuration.sdk.configuration import Configuration
    from ssgovern.capabilities.configuration.sdk.layers import ConfigLayers
    from ssgovern.capabilities.configuration.sdk.prefix import ConfigChange, ConfigPrefix
    from ssgovern.capabilities.configuration.sdk.values import (
        Audience,
        ConfigItem,
        ConfigRelease,
        ConfigVersion,
    )
    from ssgovern.client.connecting.tls import Tls
    from ssgovern.client.following.balancer import Strategy
    from ssgovern.client.following.subscription import PrefixSubscription, Subscription
    from ssgovern.client.operating.event_feed import EventFeed
    from ssgovern.client.operating.observed import (
        Event,
        EventKind,
        EventPage,
        SessionPage,
        SessionStatus,
    )
    from ssgovern.client.operating.subscribers import (
        Delivery,
        Release,
        ServiceSubscribers,
        Subscriber,
    )
    from ssgovern.client.registering.registration import Registration
    from ssgovern.client.registry import Registry, connect
    from ssgovern.client.values import (
        Change,
        ClusterNode,
        ClusterStatus,
        ConnectionState,
        NodeStatus,
        ServiceSummary,
        ShardRow,
    )
    from ssgovern.errors import (
        ClosedError,
        DeadlineExceededError,
        ErrorCode,
        InvalidArgumentError,
        LimitExceededError,
        NotFoundError,
        NotOwnerError,
        OverloadedError,
        PermissionDeniedError,
        Retry,
        RevisionConflictError,
        SsGovernError,
        UnauthenticatedError,
        UnavailableError,
    )
    from ssgovern.model import Instance, ServiceKey, Status
    from ssgovern.model.health import CheckKind, CheckState, HealthCheck

__all__ = [
    "Audience",
    "Change",
    "CheckKind",
    "CheckState",
    "ClosedError",
    "ClusterNode",
    "ClusterStatus",
    "Config",
    "ConfigChange",
    "ConfigItem",
    "ConfigLayers",
    "ConfigPrefix",
    "ConfigRelease",
    "ConfigVersion",
    "Configuration",
    "ConnectionState",
    "DeadlineExceededError",
    "Delivery",
    "ErrorCode",
    "Event",
    "EventFeed",
    "EventKind",
    "EventPage",
    "HealthCheck",
    "Instance",
    "InvalidArgumentError",
    "LimitExceededError",
    "NodeStatus",
    "NotFoundError",
    "NotOwnerError",
    "OverloadedError",
    "PermissionDeniedError",
    "PrefixSubscription",
    "Registration",
    "Registry",
    "Release",
    "Retry",
    "RevisionConflictError",
    "ServiceKey",
    "ServiceSubscribers",
    "ServiceSummary",
    "SessionPage",
    "SessionStatus",
    "ShardRow",
    "SsGovernError",
    "Status",
    "Strategy",
    "Subscriber",
    "Subscription",
    "Tls",
    "UnauthenticatedError",
    "UnavailableError",
    "__version__",
    "asgi",
    "blocking",
    "connect",
]

_HOMES = {
    "Audience": "ssgovern.capabilities.configuration.sdk.values",
    "Change": "ssgovern.client.values",
    "CheckKind": "ssgovern.model.health",
    "CheckState": "ssgovern.model.health",
    "ClosedError": "ssgovern.errors",
    "ClusterNode": "ssgovern.client.values",
    "ClusterStatus": "ssgovern.client.values",
    "Config": "ssgovern.capabilities.configuration.sdk.config",
    "ConfigChange": "ssgovern.capabilities.configuration.sdk.prefix",
    "ConfigLayers": "ssgovern.capabilities.configuration.sdk.layers",
    "ConfigPrefix": "ssgovern.capabilities.configuration.sdk.prefix",
    "ConfigItem": "ssgovern.capabilities.configuration.sdk.values",
    "ConfigRelease": "ssgovern.capabilities.configuration.sdk.values",
    "ConfigVersion": "ssgovern.capabilities.configuration.sdk.values",
    "Configuration": "ssgovern.capabilities.configuration.sdk.configuration",
    "ConnectionState": "ssgovern.client.values",
    "DeadlineExceededError": "ssgovern.errors",
    "Delivery": "ssgovern.client.operating.subscribers",
    "ErrorCode": "ssgovern.errors",
    "Event": "ssgovern.client.operating.observed",
    "EventFeed": "ssgovern.client.operating.event_feed",
    "EventKind": "ssgovern.client.operating.observed",
    "EventPage": "ssgovern.client.operating.observed",
    "HealthCheck": "ssgovern.model.health",
    "Instance": "ssgovern.model",
    "InvalidArgumentError": "ssgovern.errors",
    "LimitExceededError": "ssgovern.errors",
    "NodeStatus": "ssgovern.client.values",
    "NotFoundError": "ssgovern.errors",
    "NotOwnerError": "ssgovern.errors",
    "OverloadedError": "ssgovern.errors",
    "PermissionDeniedError": "ssgovern.errors",
    "PrefixSubscription": "ssgovern.client.following.subscription",
    "Registration": "ssgovern.client.registering.registration",
    "Registry": "ssgovern.client.registry",
    "Release": "ssgovern.client.operating.subscribers",
    "Retry": "ssgovern.errors",
    "RevisionConflictError": "ssgovern.errors",
    "ServiceKey": "ssgovern.model",
    "ServiceSubscribers": "ssgovern.client.operating.subscribers",
    "ServiceSummary": "ssgovern.client.values",
    "SessionPage": "ssgovern.client.operating.observed",
    "SessionStatus": "ssgovern.client.operating.observed",
    "ShardRow": "ssgovern.client.values",
    "SsGovernError": "ssgovern.errors",
    "Status": "ssgovern.model",
    "Strategy": "ssgovern.client.following.balancer",
    "Subscriber": "ssgovern.client.operating.subscribers",
    "Subscription": "ssgovern.client.following.subscription",
    "Tls": "ssgovern.client.connecting.tls",
    "UnauthenticatedError": "ssgovern.errors",
    "UnavailableError": "ssgovern.errors",
    "connect": "ssgovern.client.registry",
}
"""The module of each export. Exports are imported lazily, so that `--version` and `--help` start
quickly.
"""


def __getattr__(name: str) -> object:
    if name in ("asgi", "blocking"):
        return import_module(f"ssgovern.{name}")
    home = _HOMES.get(name)
    if home is None:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    value = getattr(import_module(home), name)
    globals()[name] = value
    return value


def __dir__() -> list[str]:
    return __all__
