"""Finds the gateways that may still accept a revoked key (ADR 97).

A gateway that reaches no node keeps serving, but is no longer a follower. So each gateway that
checks keys keeps a persistent instance as its record, which only its orderly stop removes.
"""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Iterable

from ssgovern.capabilities.rules.store import RuleStore
from ssgovern.errors import SsGovernError
from ssgovern.model.names import GATEWAYS_GROUP, place_options
from ssgovern.sdk.client.admin.subscribers import Subscriber
from ssgovern.sdk.rules.language.items import GATEWAY_ID, DocumentName, gateway_records

REVOCATION_WAIT_S = 5.0
_ROUND_S = 1.0


async def gateways_except(
    store: RuleStore, gateway: str, followers: Iterable[Subscriber]
) -> list[str]:
    """Name the recorded gateways that are not among `followers`."""
    features = {feature for follower in followers for feature in follower.features}
    records = await store.registry.get(gateway_records(store.group, gateway), group=GATEWAYS_GROUP)
    return [
        f"{instance.address} (id {instance.id})"
        for instance in records
        if GATEWAY_ID + instance.id not in features
    ]


def forget_command(store: RuleStore, gateway: str) -> str:
    """Return the command that removes the record of a gateway that no longer runs."""
    place = place_options(store.registry.namespace, GATEWAYS_GROUP)
    return f"ss-govern deregister {shlex.quote(gateway_records(store.group, gateway))} ID{place}"


async def unconfirmed_gateways(
    store: RuleStore, name: DocumentName, wait_s: float = REVOCATION_WAIT_S
) -> list[str]:
    """Wait until every gateway has a document's newest version, and name those that do not.

    An error is named too instead of being raised, because the change itself has been made.
    """
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + wait_s
    while True:
        try:
            names = await _unconfirmed(store, name)
        except SsGovernError as error:
            names = [f"any gateway ({error.message})"]
        if not names or loop.time() + _ROUND_S >= deadline_s:
            return names
        await asyncio.sleep(_ROUND_S)


async def _unconfirmed(store: RuleStore, name: DocumentName) -> list[str]:
    items, group = store.registry.configuration, store.group
    before = {
        subscriber.session_id
        for subscriber in (await items.followers(name.item, group=group)).subscribers
    }
    delivery = await items.wait_applied(name.item, group=group, timeout=_ROUND_S, deleted_too=True)
    after = (await items.followers(name.item, group=group)).subscribers
    # The wait is evidence only about the clients that were connected throughout.
    lacking = {
        subscriber.session_id: subscriber for subscriber in (*delivery.lacking, *delivery.rejected)
    }
    confirmed = [
        subscriber
        for subscriber in after
        if subscriber.connected and subscriber.session_id in before - lacking.keys()
    ]
    names = await gateways_except(store, name.service, confirmed)
    if names or delivery.complete:
        return names
    # A gateway that has not yet registered has no record.
    names = [f"{subscriber.client_name} at {subscriber.address}" for subscriber in lacking.values()]
    doubts = [f"any gateway ({reason})" for reason in delivery.explain_doubts()]
    return names or doubts or ["the gateways at a node that did not answer"]
