"""Finding services: read them once, or follow them.

Validates arguments and builds requests; `Watches` maintains the subscribed lists.
"""

from __future__ import annotations

from ssgovern.model import (
    DEFAULT_GROUP,
    Instance,
    Pattern,
    check_name,
    check_prefix,
)
from ssgovern.sdk.client import arguments
from ssgovern.sdk.client.admin.listing import list_services
from ssgovern.sdk.client.base import RegistryBase
from ssgovern.sdk.client.subscriptions.balancer import Strategy
from ssgovern.sdk.client.subscriptions.subscription import PrefixSubscription, Subscription
from ssgovern.sdk.client.values import ServiceSummary
from ssgovern.wire.codec import instance_from_wire, key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2


class DiscoveryCalls(RegistryBase):
    """The service discovery calls of `Registry`."""

    async def get(
        self,
        service: str,
        *,
        group: str = DEFAULT_GROUP,
        stale_ok: bool = False,
        timeout: float | None = None,
    ) -> tuple[Instance, ...]:
        """Read the instances of a service from a node, in the order of their ids.

        The result includes every acknowledged write, even during a failover. With `stale_ok`, any
        copy may respond, and it may lag. Use `subscribe` for a list that is read often or must
        survive an outage.
        """
        key = self._key(service, group)
        deadline = self._deadline(timeout)
        request = native_pb2.GetRequest(service=key_to_wire(key), replica_too=stale_ok)
        kind, answer = MessageType.GET, native_pb2.GetResponse
        if stale_ok:
            response = await self._session.read_stale(kind, request, answer, deadline, key)
        else:
            response = await self._session.call(
                kind, request, answer, deadline, repeatable=True, key=key
            )
        instances = map(instance_from_wire, response.instances)
        return tuple(sorted(instances, key=lambda instance: instance.id))

    async def services(
        self, prefix: str = "", *, group: str | None = None, timeout: float | None = None
    ) -> list[ServiceSummary]:
        """List the services that have instances, in all groups unless `group` is given.

        Read page by page, so the result is not a consistent snapshot. `timeout` applies to each
        page.
        """
        check_prefix("prefix", arguments.text("prefix", prefix))
        if group is not None:
            check_name("group", arguments.text("group", group))
        seconds = self._seconds(timeout)
        return await list_services(self._session, self.namespace, group or "", prefix, seconds)

    def subscribe(
        self,
        service: str,
        *,
        group: str = DEFAULT_GROUP,
        strategy: Strategy | str = Strategy.WEIGHTED_RANDOM,
        zone: str | None = None,
        timeout: float | None = None,
    ) -> Subscription:
        """Subscribe to a service; use the result with `async with`. It need not exist yet.

        Subscriptions to the same service share one stream from the node.
        """
        self._session.check_started()
        return Subscription(
            self._watches,
            self._key(service, group),
            self._runtime,
            timeout_s=self._seconds(timeout),
            zone=self._zone if zone is None else arguments.text("zone", zone),
            strategy=arguments.choice("strategy", Strategy, strategy),
        )

    def subscribe_prefix(
        self, prefix: str, *, group: str = DEFAULT_GROUP, timeout: float | None = None
    ) -> PrefixSubscription:
        """Follow all services of a group whose names start with `prefix`, which may be empty."""
        self._session.check_started()
        check_name("group", arguments.text("group", group))
        check_prefix("prefix", arguments.text("prefix", prefix))
        return PrefixSubscription(
            self._watches,
            Pattern(self.namespace, group, prefix),
            self._runtime,
            timeout_s=self._seconds(timeout),
        )
