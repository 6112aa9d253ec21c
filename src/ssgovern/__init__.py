"""ss-govern: a service-governance platform. This package is its client.

    async with ssgovern.connect("127.0.0.1:7420", namespace="prod") as registry:
        await registry.register("orders", port=8080)
        async with registry.subscribe("payments") as payments:
            instance = payments.choose()

`ssgovern.blocking` offers the same API without `async`. Two lines make a service and its calls obey
the registry's traffic rules:

    app = ssgovern.asgi.govern(app, service="web", port=8000, version="v1")  # or ssgovern.wsgi
    http = ssgovern.httpx.client()  # or ssgovern.aiohttp, .requests, .grpc, .Api
"""

from importlib import import_module
from typing import TYPE_CHECKING

from ssgovern.version import __version__

if TYPE_CHECKING:
    from ssgovern import aiohttp as aiohttp
    from ssgovern import asgi, blocking, wsgi
    from ssgovern import celery as celery
    from ssgovern import grpc as grpc
    from ssgovern import httpx as httpx
    from ssgovern import httpx2 as httpx2
    from ssgovern import requests as requests
    from ssgovern.errors import (
        BreakerOpenError,
        CallLimitedError,
        CallRefusedError,
        ClosedError,
        DeadlineExceededError,
        ErrorCode,
        InvalidArgumentError,
        LimitExceededError,
        NoInstanceError,
        NotFoundError,
        NotOwnerError,
        OverloadedError,
        PermissionDeniedError,
        Retry,
        RevisionConflictError,
        SsGovernError,
        SwitchedOffError,
        UnauthenticatedError,
        UnavailableError,
    )
    from ssgovern.model import Instance, ServiceKey, Status
    from ssgovern.model.health import CheckKind, CheckState, HealthCheck
    from ssgovern.sdk.calls.context import (
        carry,
        current_caller,
        current_lane,
        current_trace_id,
        current_xid,
        lane,
        time_left,
    )
    from ssgovern.sdk.calls.fallbacks import fallback
    from ssgovern.sdk.calls.limiters.keys import limit_key
    from ssgovern.sdk.client.admin.event_feed import EventFeed
    from ssgovern.sdk.client.admin.observed import (
        Event,
        EventKind,
        EventPage,
        SessionPage,
        SessionStatus,
    )
    from ssgovern.sdk.client.admin.subscribers import (
        Delivery,
        Doubt,
        Release,
        ServiceSubscribers,
        Subscriber,
    )
    from ssgovern.sdk.client.connections.tls import Tls
    from ssgovern.sdk.client.registrations.registration import Registration
    from ssgovern.sdk.client.registry import Registry, connect
    from ssgovern.sdk.client.subscriptions.balancer import Strategy
    from ssgovern.sdk.client.subscriptions.subscription import PrefixSubscription, Subscription
    from ssgovern.sdk.client.values import (
        Change,
        ClusterNode,
        ClusterStatus,
        ConnectionState,
        NodeStatus,
        ServiceSummary,
        ShardRow,
    )
    from ssgovern.sdk.configuration.config import Config
    from ssgovern.sdk.configuration.configuration import Configuration
    from ssgovern.sdk.configuration.layers import ConfigLayers
    from ssgovern.sdk.configuration.prefix import ConfigChange, ConfigPrefix
    from ssgovern.sdk.configuration.tree import Tagged
    from ssgovern.sdk.configuration.values import (
        Audience,
        ConfigItem,
        ConfigRelease,
        ConfigVersion,
    )
    from ssgovern.sdk.election.election import Election
    from ssgovern.sdk.hooks.blocks import guard
    from ssgovern.sdk.hooks.declared.api import (
        Api,
        delete,
        get,
        head,
        patch,
        post,
        put,
    )
    from ssgovern.sdk.hooks.declared.operation import InBody, InHeader, InQuery
    from ssgovern.sdk.hooks.messages import message_context, message_headers
    from ssgovern.sdk.telemetry.reporter import configure_reporting, flush_reports
    from ssgovern.sdk.transactions.resources import Resource
    from ssgovern.sdk.transactions.step import Step
    from ssgovern.sdk.transactions.values import Refused, TransactionOutcome

__all__ = [
    "Api",
    "Audience",
    "BreakerOpenError",
    "CallLimitedError",
    "CallRefusedError",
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
    "Doubt",
    "Election",
    "ErrorCode",
    "Event",
    "EventFeed",
    "EventKind",
    "EventPage",
    "HealthCheck",
    "InBody",
    "InHeader",
    "InQuery",
    "Instance",
    "InvalidArgumentError",
    "LimitExceededError",
    "NoInstanceError",
    "NodeStatus",
    "NotFoundError",
    "NotOwnerError",
    "OverloadedError",
    "PermissionDeniedError",
    "PrefixSubscription",
    "Refused",
    "Registration",
    "Registry",
    "Release",
    "Resource",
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
    "Step",
    "Strategy",
    "Subscriber",
    "Subscription",
    "SwitchedOffError",
    "Tagged",
    "Tls",
    "TransactionOutcome",
    "UnauthenticatedError",
    "UnavailableError",
    "__version__",
    "asgi",
    "blocking",
    "carry",
    "configure_reporting",
    "connect",
    "current_caller",
    "current_lane",
    "current_trace_id",
    "current_xid",
    "delete",
    "fallback",
    "flush_reports",
    "get",
    "guard",
    "head",
    "lane",
    "limit_key",
    "message_context",
    "message_headers",
    "patch",
    "post",
    "put",
    "time_left",
    "wsgi",
]

_EXPORTS = {
    "errors": (
        "BreakerOpenError CallLimitedError CallRefusedError ClosedError DeadlineExceededError"
        " ErrorCode InvalidArgumentError LimitExceededError NoInstanceError NotFoundError"
        " NotOwnerError OverloadedError PermissionDeniedError Retry RevisionConflictError"
        " SsGovernError SwitchedOffError UnauthenticatedError UnavailableError"
    ),
    "model": "Instance ServiceKey Status",
    "model.health": "CheckKind CheckState HealthCheck",
    "sdk.calls.context": (
        "carry current_caller current_lane current_trace_id current_xid lane time_left"
    ),
    "sdk.calls.fallbacks": "fallback",
    "sdk.calls.limiters.keys": "limit_key",
    "sdk.client.connections.tls": "Tls",
    "sdk.client.subscriptions.balancer": "Strategy",
    "sdk.client.subscriptions.subscription": "PrefixSubscription Subscription",
    "sdk.client.admin.event_feed": "EventFeed",
    "sdk.client.admin.observed": "Event EventKind EventPage SessionPage SessionStatus",
    "sdk.client.admin.subscribers": "Delivery Doubt Release ServiceSubscribers Subscriber",
    "sdk.client.registrations.registration": "Registration",
    "sdk.client.registry": "Registry connect",
    "sdk.client.values": (
        "Change ClusterNode ClusterStatus ConnectionState NodeStatus ServiceSummary ShardRow"
    ),
    "sdk.configuration.config": "Config",
    "sdk.configuration.configuration": "Configuration",
    "sdk.configuration.layers": "ConfigLayers",
    "sdk.configuration.prefix": "ConfigChange ConfigPrefix",
    "sdk.configuration.tree": "Tagged",
    "sdk.configuration.values": "Audience ConfigItem ConfigRelease ConfigVersion",
    "sdk.election.election": "Election",
    "sdk.hooks.blocks": "guard",
    "sdk.hooks.declared.api": "Api delete get head patch post put",
    "sdk.hooks.declared.operation": "InBody InHeader InQuery",
    "sdk.hooks.messages": "message_context message_headers",
    "sdk.telemetry.reporter": "configure_reporting flush_reports",
    "sdk.transactions.resources": "Resource",
    "sdk.transactions.step": "Step",
    "sdk.transactions.values": "Refused TransactionOutcome",
}
_HOMES = {name: f"ssgovern.{home}" for home, names in _EXPORTS.items() for name in names.split()}
"""The module of each export. Exports are imported lazily, so that `--version` and `--help` start
quickly.
"""
_MODULES = ("aiohttp", "asgi", "blocking", "celery", "grpc", "httpx", "httpx2", "requests", "wsgi")
"""The submodules that are imported on first use.

`__all__` omits the submodules that need a third-party library, so that `import *` always works.
"""


def __getattr__(name: str) -> object:
    if name in _MODULES:
        return import_module(f"ssgovern.{name}")
    home = _HOMES.get(name)
    if home is None:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    value = getattr(import_module(home), name)
    globals()[name] = value
    return value


def __dir__() -> list[str]:
    return __all__
