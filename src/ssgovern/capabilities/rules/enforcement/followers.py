"""Lists the clients of a service's rules, and those that would ignore some."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

from ssgovern.capabilities.rules.store import RuleStore
from ssgovern.errors import (
    PermissionDeniedError,
)
from ssgovern.model import ServiceKey
from ssgovern.sdk.client.admin.subscribers import NODE_CLIENT_NAME, Subscriber
from ssgovern.sdk.rules.enforcers.reports import unobeyed
from ssgovern.sdk.rules.enforcers.sdk import features_of
from ssgovern.sdk.rules.language.items import (
    DocumentName,
    check_service,
)
from ssgovern.sdk.rules.language.model import (
    EVERY_SERVICE,
    LimitRule,
    RuleDocument,
)


class OutdatedClient(NamedTuple):
    """A live client that would ignore some rules."""

    client: Subscriber
    reason: str


class RuleFollower(NamedTuple):
    """A client of a service, and the version of each document that it has applied."""

    client: Subscriber
    versions: dict[str, int]
    """For each document title, the version that the client uses, or 0 if it uses none."""
    problem: str
    """Why the client ignores rules; empty if it does not."""


async def unable_clients(
    store: RuleStore, document: RuleDocument, may_read: Callable[[ServiceKey], bool] | None = None
) -> list[OutdatedClient]:
    """List the live clients that would ignore some rules of a document.

    This includes clients that follow no rules at all, but only if the document is for a single
    service and the user may read that service. A node's own client may read all, so a handler
    passes `may_read`.
    """
    needed, name = features_of(document), DocumentName.of(document)
    if not needed:
        return []
    following = await store.following(name)
    found = [
        OutdatedClient(subscriber, f"it does not know {', '.join(sorted(unknown))}")
        for subscriber in following
        # Skip a client that reports no features. It reads the item as plain text.
        if subscriber.features and (unknown := needed - {*subscriber.features})
    ]
    found += [
        OutdatedClient(subscriber, f"it cannot obey {', '.join(map(str, gaps))}")
        for subscriber in following
        if (gaps := unobeyed(document, subscriber.features, subscriber.service))
    ]
    if may_read is not None and not may_read(
        ServiceKey(store.registry.namespace, store.group, document.service)
    ):
        return found
    if not all(isinstance(rule, LimitRule) and rule.at != "caller" for rule in document.rules):
        callers = await _ungoverned(store, document.service, following)
        found += [OutdatedClient(caller, _why_no_rules(caller)) for caller in callers]
    return found


async def followers_of(store: RuleStore, service: str) -> list[RuleFollower]:
    """List a service's clients with the versions that they use, which may be a second old."""
    check_service(service)
    following = await store.following(DocumentName(service, "route"))
    # A node follows the rules only to compute the items of Sentinel and Dubbo.
    following = [
        subscriber for subscriber in following if subscriber.client_name != NODE_CLIENT_NAME
    ]
    versions: dict[str, dict[str, int]] = {subscriber.session_id: {} for subscriber in following}
    problems: dict[str, str] = {}
    for name, _, _ in await store.listed(service, EVERY_SERVICE):
        for subscriber in await store.following(name):
            if subscriber.session_id in versions:
                versions[subscriber.session_id][name.title] = subscriber.version
                if subscriber.rejection:
                    problems[subscriber.session_id] = f"{name.title}: {subscriber.rejection}"
                elif subscriber.warning:
                    problems.setdefault(
                        subscriber.session_id, f"{name.title}: {subscriber.warning}"
                    )
    return [
        *(
            RuleFollower(
                subscriber, versions[subscriber.session_id], problems.get(subscriber.session_id, "")
            )
            for subscriber in following
        ),
        *(
            RuleFollower(ungoverned_subscriber, {}, _why_no_rules(ungoverned_subscriber))
            for ungoverned_subscriber in await _ungoverned(store, service, following, of_ports=True)
        ),
    ]


async def _ungoverned(
    store: RuleStore, service: str, following: Sequence[Subscriber], *, of_ports: bool = False
) -> list[Subscriber]:
    """With `of_ports`, the Nacos clients are listed instead of the nodes that serve them."""
    if service == EVERY_SERVICE:
        return []
    governed = {subscriber.session_id for subscriber in following}
    try:
        key = ServiceKey(store.registry.namespace, store.group, service)
        found = await store.registry.capability("rules").callers(key)
    except PermissionDeniedError:
        # The user may publish rules but may not see the service's clients, so report none.
        return []
    others = [
        subscriber for subscriber in found.subscribers if subscriber.session_id not in governed
    ]
    if not of_ports:
        return [subscriber for subscriber in others if not subscriber.port]
    is_all_listed = {*found.unconfirmed_ports} <= {subscriber.port for subscriber in others}
    return [
        subscriber
        for subscriber in others
        if not (is_all_listed and subscriber.client_name == NODE_CLIENT_NAME)
    ]


def _why_no_rules(client: Subscriber) -> str:
    if client.port:
        return "it obeys rules only through Sentinel or Dubbo"
    if client.client_name == NODE_CLIENT_NAME:
        return "it serves callers on its other ports, of which only Sentinel and Dubbo obey rules"
    return "it follows the service, but no rules"
