"""ss-govern: a service-governance platform. This package is its client.

    async with ssgovern.connect("127.0.0.1:7420", namespace="prod") as registry:
        await registry.register("orders", port=8080)
        async with registry.subscribe("payments") as payments:
            instance = payments.choose()

`ssgovern.blocking` offers the same API without `async`. Two lines make a service and its calls obey
the registry's traffic rules:

    app = ssgovern.asgi.govern(app, service="web", port=8000)  # or ssgovern.wsgi
    http = ssgovern.httpx.client()  # or ssgovern.aiohttp, .requests, .grpc, .Api
"""

import sys
from importlib import import_module
from typing import TYPE_CHECKING

from ssgovern.moved_modules import OldPaths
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
    from ssgovern.sdk.client.connecting.tls import Tls
    from ssgovern.sdk.client.following.balancer import Strategy
    from ssgovern.sdk.client.following.subscription import PrefixSubscription, Subscription
    from ssgovern.sdk.client.operating.event_feed import EventFeed
    from ssgovern.sdk.client.operating.observed import (
        Event,
        EventKind,
        EventPage,
        SessionPage,
        SessionStatus,
    )
    from ssgovern.sdk.client.operating.subscribers import (
        Delivery,
        Release,
        ServiceSubscribers,
        Subscriber,
    )
    from ssgovern.sdk.client.registering.registration import Registration
    from ssgovern.sdk.client.registry import Registry, connect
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
    "message_context",
    "message_headers",
    "patch",
    "post",
    "put",
    "time_left",
    "wsgi",
]

_HOMES = {
    "Api": "ssgovern.sdk.hooks.declared.api",
    "Audience": "ssgovern.sdk.configuration.values",
    "BreakerOpenError": "ssgovern.errors",
    "CallLimitedError": "ssgovern.errors",
    "CallRefusedError": "ssgovern.errors",
    "Change": "ssgovern.sdk.client.values",
    "CheckKind": "ssgovern.model.health",
    "CheckState": "ssgovern.model.health",
    "ClosedError": "ssgovern.errors",
    "ClusterNode": "ssgovern.sdk.client.values",
    "ClusterStatus": "ssgovern.sdk.client.values",
    "Config": "ssgovern.sdk.configuration.config",
    "ConfigChange": "ssgovern.sdk.configuration.prefix",
    "ConfigItem": "ssgovern.sdk.configuration.values",
    "ConfigLayers": "ssgovern.sdk.configuration.layers",
    "ConfigPrefix": "ssgovern.sdk.configuration.prefix",
    "ConfigRelease": "ssgovern.sdk.configuration.values",
    "ConfigVersion": "ssgovern.sdk.configuration.values",
    "Configuration": "ssgovern.sdk.configuration.configuration",
    "ConnectionState": "ssgovern.sdk.client.values",
    "DeadlineExceededError": "ssgovern.errors",
    "Delivery": "ssgovern.sdk.client.operating.subscribers",
    "ErrorCode": "ssgovern.errors",
    "Event": "ssgovern.sdk.client.operating.observed",
    "EventFeed": "ssgovern.sdk.client.operating.event_feed",
    "EventKind": "ssgovern.sdk.client.operating.observed",
    "EventPage": "ssgovern.sdk.client.operating.observed",
    "HealthCheck": "ssgovern.model.health",
    "InBody": "ssgovern.sdk.hooks.declared.operation",
    "InHeader": "ssgovern.sdk.hooks.declared.operation",
    "InQuery": "ssgovern.sdk.hooks.declared.operation",
    "Instance": "ssgovern.model",
    "InvalidArgumentError": "ssgovern.errors",
    "LimitExceededError": "ssgovern.errors",
    "NoInstanceError": "ssgovern.errors",
    "NodeStatus": "ssgovern.sdk.client.values",
    "NotFoundError": "ssgovern.errors",
    "NotOwnerError": "ssgovern.errors",
    "OverloadedError": "ssgovern.errors",
    "PermissionDeniedError": "ssgovern.errors",
    "PrefixSubscription": "ssgovern.sdk.client.following.subscription",
    "Refused": "ssgovern.sdk.transactions.values",
    "Registration": "ssgovern.sdk.client.registering.registration",
    "Registry": "ssgovern.sdk.client.registry",
    "Release": "ssgovern.sdk.client.operating.subscribers",
    "Resource": "ssgovern.sdk.transactions.resources",
    "Retry": "ssgovern.errors",
    "RevisionConflictError": "ssgovern.errors",
    "ServiceKey": "ssgovern.model",
    "ServiceSubscribers": "ssgovern.sdk.client.operating.subscribers",
    "ServiceSummary": "ssgovern.sdk.client.values",
    "SessionPage": "ssgovern.sdk.client.operating.observed",
    "SessionStatus": "ssgovern.sdk.client.operating.observed",
    "ShardRow": "ssgovern.sdk.client.values",
    "SsGovernError": "ssgovern.errors",
    "Status": "ssgovern.model",
    "Step": "ssgovern.sdk.transactions.step",
    "Strategy": "ssgovern.sdk.client.following.balancer",
    "Subscriber": "ssgovern.sdk.client.operating.subscribers",
    "Subscription": "ssgovern.sdk.client.following.subscription",
    "SwitchedOffError": "ssgovern.errors",
    "Tagged": "ssgovern.sdk.configuration.tree",
    "Tls": "ssgovern.sdk.client.connecting.tls",
    "TransactionOutcome": "ssgovern.sdk.transactions.values",
    "UnauthenticatedError": "ssgovern.errors",
    "UnavailableError": "ssgovern.errors",
    "carry": "ssgovern.sdk.calls.context",
    "configure_reporting": "ssgovern.sdk.telemetry.reporter",
    "connect": "ssgovern.sdk.client.registry",
    "current_caller": "ssgovern.sdk.calls.context",
    "current_lane": "ssgovern.sdk.calls.context",
    "current_trace_id": "ssgovern.sdk.calls.context",
    "current_xid": "ssgovern.sdk.calls.context",
    "delete": "ssgovern.sdk.hooks.declared.api",
    "fallback": "ssgovern.sdk.calls.fallbacks",
    "flush_reports": "ssgovern.sdk.telemetry.reporter",
    "get": "ssgovern.sdk.hooks.declared.api",
    "guard": "ssgovern.sdk.hooks.blocks",
    "head": "ssgovern.sdk.hooks.declared.api",
    "lane": "ssgovern.sdk.calls.context",
    "message_context": "ssgovern.sdk.hooks.messages",
    "message_headers": "ssgovern.sdk.hooks.messages",
    "patch": "ssgovern.sdk.hooks.declared.api",
    "post": "ssgovern.sdk.hooks.declared.api",
    "put": "ssgovern.sdk.hooks.declared.api",
    "time_left": "ssgovern.sdk.calls.context",
}
"""The module of each export. Exports are imported lazily, so that `--version` and `--help` start
quickly.
"""
_MODULES = ("aiohttp", "asgi", "blocking", "celery", "grpc", "httpx", "httpx2", "requests", "wsgi")
"""The submodules that are imported on first use.

`__all__` omits the submodules that need a third-party library, so that `import *` always works.
"""

sys.meta_path.insert(0, OldPaths())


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
