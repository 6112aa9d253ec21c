"""gRPC channels for calling a service, and interceptors for serving one.

stub = OrdersStub(ssgovern.grpc.channel("orders"))
server = grpc.aio.server(interceptors=[ssgovern.grpc.interceptor(service="orders")])
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from ssgovern.sdk.hooks.exchange import AnyRegistry
from ssgovern.sdk.hooks.header_trust import HeaderTrustPolicy
from ssgovern.sdk.hooks.libraries import require

require("grpc", needed_by="ssgovern.grpc")

import grpc

from ssgovern.model import DEFAULT_GROUP, DEFAULT_NAMESPACE, ServiceKey, check_key
from ssgovern.sdk.calls.governor import Governor, governor_of
from ssgovern.sdk.hooks.rpc.aio_channel import GovernedAioChannel
from ssgovern.sdk.hooks.rpc.blocking_channel import GovernedChannel
from ssgovern.sdk.hooks.rpc.exchange import ChannelOptions, RpcChannels
from ssgovern.sdk.hooks.rpc.interceptors import (
    AioServerInterceptor,
    BlockingServerInterceptor,
)

__all__ = ["blocking_channel", "blocking_interceptor", "channel", "interceptor"]


def channel(
    service: str,
    registry: AnyRegistry | None = None,
    *,
    services: Mapping[str, str] | None = None,
    credentials: grpc.ChannelCredentials | None = None,
    options: ChannelOptions | None = None,
    compression: grpc.Compression | None = None,
    interceptors: Sequence[grpc.aio.ClientInterceptor] | None = None,
    idempotent: Iterable[str] = (),
) -> grpc.aio.Channel:
    """Return a `grpc.aio.Channel` to a service. It needs no running loop until it is used.

    Without `registry`, the process's own connection is used. `idempotent` lists the methods that
    may be retried even after the request was sent, as in `["shop.Orders/Get*"]`. A name that is not
    a service, such as `host:port`, is passed to gRPC, unless `services` maps it to one. Other
    arguments are gRPC's; `interceptors` run for each attempt.
    """
    channels = RpcChannels(
        grpc.aio,
        service,
        credentials,
        options,
        idempotent,
        compression=compression,
        interceptors=interceptors,
    )
    return GovernedAioChannel(registry, services, channels)


def blocking_channel(
    service: str,
    registry: AnyRegistry | None = None,
    *,
    services: Mapping[str, str] | None = None,
    credentials: grpc.ChannelCredentials | None = None,
    options: ChannelOptions | None = None,
    compression: grpc.Compression | None = None,
    idempotent: Iterable[str] = (),
) -> grpc.Channel:
    """Return a `grpc.Channel` to a service. The arguments are as in `channel`.

    For interceptors, pass the result to `grpc.intercept_channel`.
    """
    channels = RpcChannels(grpc, service, credentials, options, idempotent, compression=compression)
    return GovernedChannel(registry, services, channels)


def interceptor(
    registry: AnyRegistry | None = None,
    *,
    service: str,
    group: str = DEFAULT_GROUP,
    labels: Mapping[str, str] | None = None,
    edge: bool | None = None,
) -> grpc.aio.ServerInterceptor:
    """Return an interceptor that applies a service's limits and context in a `grpc.aio` server.

    It does not register the server. `labels` are facts about this process, such as its version,
    that rules can match. `edge` is as in `asgi.govern`.
    """
    governor = _identified(registry, service, group, labels)
    return AioServerInterceptor(governor, service, group, HeaderTrustPolicy(edge))


def blocking_interceptor(
    registry: AnyRegistry | None = None,
    *,
    service: str,
    group: str = DEFAULT_GROUP,
    labels: Mapping[str, str] | None = None,
    edge: bool | None = None,
) -> grpc.ServerInterceptor:
    """Like `interceptor`, but for a blocking server."""
    governor = _identified(registry, service, group, labels)
    return BlockingServerInterceptor(governor, service, group, HeaderTrustPolicy(edge))


def _identified(
    registry: AnyRegistry | None, service: str, group: str, labels: Mapping[str, str] | None
) -> Governor:
    check_key(ServiceKey(DEFAULT_NAMESPACE, group, service))
    governor = governor_of(registry)
    governor.identify(service, labels or {}, group=group)
    governor.prepare_guard(service, group=group)
    return governor
