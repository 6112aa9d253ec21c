"""Answers Envoy's questions about shared limits, from the limiters that the SDK uses.

So one limit holds for proxies and Python programs together. Runs on the registry's loop.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterable
from dataclasses import replace
from typing import Any
from urllib.parse import unquote

import grpc

from ssgovern.gateway.compiling.model import SharedLimit
from ssgovern.gateway.xds.encoding import message_class
from ssgovern.model import ServiceKey
from ssgovern.sdk.calls.limiters.limiting import Ticket
from ssgovern.sdk.calls.limiters.shared_limits import SharedLimiter, SharedLimits
from ssgovern.sdk.calls.plans import counter_of
from ssgovern.sdk.client.base import RegistryBase

_PACKAGE = "envoy.service.ratelimit.v3"


class SharedLimitService:
    """Envoy's `RateLimitService` for the shared limits of one proxy."""

    def __init__(self, registry: RegistryBase) -> None:
        self._registry = registry
        self._services: dict[tuple[ServiceKey, bool], tuple[SharedLimits, set[str]]] = {}
        self._limiters: dict[str, SharedLimiter] = {}

    def update(self, key: ServiceKey, limits: Iterable[SharedLimit], *, own: bool = False) -> None:
        """Replace the limits of a called service, or of the proxy's `own`. Counts are kept."""
        # A proxy cannot make a call wait, so the primary must not admit one for later.
        rules = {domain: replace(rule, wait_s=0.0) for domain, rule in limits}
        if (key, own) not in self._services:
            if not rules:
                return
            side = "callee" if own else "caller"
            self._services[key, own] = SharedLimits(self._registry, key, side), set()
        shared, before = self._services[key, own]
        for domain in before - rules.keys():
            del self._limiters[domain]
        for domain, rule in rules.items():
            if domain in before:
                self._limiters[domain].configure(rule)
            else:
                self._limiters[domain] = shared.limiter(rule)
        self._services[key, own] = shared, set(rules)

    def handler(self) -> grpc.GenericRpcHandler:
        """Return the service for an asynchronous gRPC server."""
        request, response = (
            message_class(f"{_PACKAGE}.RateLimit{suffix}") for suffix in ("Request", "Response")
        )

        async def answer(asked: Any, _: object) -> Any:
            values = [
                entry.value for descriptor in asked.descriptors for entry in descriptor.entries
            ]
            is_admitted = await self._admits(asked.domain, "".join(values))
            return response(overall_code="OK" if is_admitted else "OVER_LIMIT")

        method: grpc.RpcMethodHandler[Any, Any] = grpc.unary_unary_rpc_method_handler(
            answer, request.FromString, response.SerializeToString
        )
        methods = {"ShouldRateLimit": method}
        return grpc.method_handlers_generic_handler(f"{_PACKAGE}.RateLimitService", methods)

    async def close(self) -> None:
        """Stop asking the nodes."""
        for shared, _ in self._services.values():
            await shared.close()

    async def _admits(self, domain: str, values: str) -> bool:
        """Decide a call. `values` is the header of `Facts.counter`."""
        limiter = self._limiters.get(domain)
        if limiter is None:
            # The limit has just been removed, and Envoy has yet to hear of it.
            return True
        counter = counter_of("\0".join(map(unquote, values.split(",")[1:])))
        decision = limiter.take(counter, asyncio.get_running_loop().time())
        if not isinstance(decision, Ticket):
            return decision is None
        settled = asyncio.Event()
        decision.wake = settled.set
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(decision.wait_s):
                if not decision.is_settled:
                    await settled.wait()
        return decision.granted
