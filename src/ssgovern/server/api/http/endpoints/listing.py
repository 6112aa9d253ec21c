"""Endpoints that list the services and namespaces of the whole cluster, in pages.

A page is merged from one page of each primary; a node that holds all shards reads locally.
Invariants: a merged page gets each shard's services from that shard's primary, or the request
fails; the cost of a page depends only on its size and the number of nodes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Protocol

from google.protobuf.message import Message

from ssgovern import limits
from ssgovern.errors import (
    InvalidArgumentError,
    ShardUnavailableError,
    SsGovernError,
)
from ssgovern.model import SHARDS, NodeId, ServiceKey, ShardId, check_prefix
from ssgovern.sdk.client.admin.all_nodes import ask_primaries, split_errors
from ssgovern.sdk.client.admin.pages import merge_pages
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.server.api.http import bodies, parameters
from ssgovern.server.api.http.answers import Answer
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.request import ApiRequest
from ssgovern.server.api.native.services import page_of_namespaces
from ssgovern.server.service.placement import ALL_SHARDS, Placement, mask_of, mask_to_wire
from ssgovern.wire.codec import reach_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2

_PAUSE_S = 0.2
_TOKEN_SEPARATOR = " "
"""Separates group and service, as in the nodes' page tokens. Names contain no spaces."""


class PageSource(Protocol):
    """A source of service list pages: this node, or the primaries."""

    async def page(
        self, request: native_pb2.ListServicesRequest
    ) -> native_pb2.ListServicesResponse: ...


def held_shards(placement: Placement) -> int:
    """Return the mask of the shards that this node can read locally."""
    return mask_of(ShardId(shard) for shard in range(SHARDS) if placement.holds(ShardId(shard)))


# --- services -----------------------------------------------------------------------------


async def services(context: ApiContext, api_request: ApiRequest) -> Answer:
    """Return a page of a namespace's services. A filtered page may be short even if more follow."""
    query = api_request.query
    assert isinstance(query, parameters.ServicesQuery), "the operation declares this type"
    prefix = query.prefix or _head_of(query.name)
    # If the name pattern begins with a longer prefix than `query.prefix`, scan by that prefix. This
    # skips names that the pattern cannot match.
    if query.prefix and _head_of(query.name).startswith(query.prefix):
        prefix = _head_of(query.name)
    held = held_shards(context.backend.registry.placement)
    request = native_pb2.ListServicesRequest(
        namespace=api_request.path["namespace"],
        group=query.group,
        prefix=prefix,
        page_size=query.page_size,
        page_token=query.page_token,
        reach=reach_to_wire(api_request.reach),
    )
    complete = held == ALL_SHARDS
    if complete or query.scope == "node":
        if not held:
            return Answer(_services_page(request, [], "", complete=False))
        request.shards = b"" if complete else mask_to_wire(held)

        found, token = await _filtered(_LocalPages(context, api_request), request, query)
    else:
        complete = True
        found, token = await _filtered(_PrimaryPages(context), request, query)
    return Answer(_services_page(request, found, token, complete=complete))


async def all_services(
    context: ApiContext, api_request: ApiRequest, group: str, pattern: str
) -> list[ServiceKey]:
    """Return the services of the request's namespace that match and that the caller may read."""
    request = native_pb2.ListServicesRequest(
        namespace=api_request.path["namespace"],
        group=group,
        prefix=_head_of(pattern),
        page_size=limits.HTTP_PAGE_MAX,
        reach=reach_to_wire(api_request.reach),
    )
    found: list[ServiceKey] = []
    while True:
        is_local = held_shards(context.backend.registry.placement) == ALL_SHARDS
        source = _LocalPages(context, api_request) if is_local else _PrimaryPages(context)
        page = await source.page(request)
        found += (
            ServiceKey(request.namespace, service.service.group, service.service.service)
            for service in page.services
            if not pattern or glob_matches(pattern, service.service.service)
        )
        if not page.next_page_token:
            return found
        request.page_token = page.next_page_token
        await asyncio.sleep(0)


async def _filtered(
    source: PageSource, request: native_pb2.ListServicesRequest, query: parameters.ServicesQuery
) -> tuple[list[native_pb2.ServiceSummary], str]:
    """Return up to one page of matching services, and the next page token."""
    found: list[native_pb2.ServiceSummary] = []
    for _ in range(limits.HTTP_SCAN_PAGES_MAX):
        page = await source.page(request)
        for number, service in enumerate(page.services, start=1):
            if not _is_wanted(service, query):
                continue
            found.append(service)
            if len(found) == query.page_size:
                is_last = number == len(page.services)
                return found, page.next_page_token if is_last else _token_after(service)
        if not page.next_page_token:
            return found, ""
        request.page_token = page.next_page_token
    return found, request.page_token


def _is_wanted(summary: native_pb2.ServiceSummary, query: parameters.ServicesQuery) -> bool:
    name = summary.service.service
    if not name.startswith(query.prefix) or (query.name and not glob_matches(query.name, name)):
        return False
    match query.health:
        case "all":
            return summary.available == summary.instances
        case "some":
            return 0 < summary.available < summary.instances
        case "none":
            return summary.available == 0
        case _:
            return True


def _services_page(
    request: native_pb2.ListServicesRequest,
    found: list[native_pb2.ServiceSummary],
    token: str,
    *,
    complete: bool,
) -> bodies.ServicePage:
    return bodies.ServicePage(
        namespace=request.namespace,
        services=[
            bodies.ServiceSummary(
                group=service.service.group,
                service=service.service.service,
                instances=service.instances,
                available=service.available,
                revision=service.revision,
            )
            for service in found
        ],
        next_page_token=token or None,
        complete=complete,
    )


def _token_after(summary: native_pb2.ServiceSummary) -> str:
    return f"{summary.service.group}{_TOKEN_SEPARATOR}{summary.service.service}"


def _place_of(token: str) -> tuple[str, str]:
    group, _, service = token.partition(_TOKEN_SEPARATOR)
    return group, service


class _LocalPages:
    """Reads pages from this node's shards."""

    def __init__(self, context: ApiContext, request: ApiRequest) -> None:
        self._registry = context.backend.registry
        self._request = request

    async def page(
        self, request: native_pb2.ListServicesRequest
    ) -> native_pb2.ListServicesResponse:
        return self._registry.list_services(request, self._request.reach)


class _PrimaryPages:
    """Reads pages from all primaries and merges them."""

    def __init__(self, context: ApiContext) -> None:
        self._primaries = Primaries(
            context.backend.cluster_client,
            MessageType.LIST_SERVICES,
            native_pb2.ListServicesResponse,
        )

    async def page(
        self, request: native_pb2.ListServicesRequest
    ) -> native_pb2.ListServicesResponse:
        def of_shards(shards: bytes) -> native_pb2.ListServicesRequest:
            wanted = native_pb2.ListServicesRequest()
            wanted.CopyFrom(request)
            wanted.shards = shards
            return wanted

        return _merged(await self._primaries.pages(of_shards), request.page_size)


class Primaries[P: Message]:
    """Fetches a page from every primary. All fetches and retries share one deadline."""

    def __init__(self, cluster_client: ClusterClient, type_: MessageType, answer: type[P]) -> None:
        self._cluster_client = cluster_client
        self._type = type_
        self._answer = answer
        self._deadline_s = asyncio.get_running_loop().time() + limits.HTTP_FORWARD_MS / 1000.0

    async def pages(self, of_shards: Callable[[bytes], Message]) -> list[P]:
        """Return one page per primary, covering all shards. Raises the last attempt's error.

        `of_shards` builds the request for a shard mask.
        """
        loop = asyncio.get_running_loop()

        async def ask(node: NodeId, shards: list[ShardId]) -> P:
            if not node:
                raise ShardUnavailableError(f"shard {shards[0]} currently has no primary")
            request = of_shards(mask_to_wire(mask_of(shards)))
            left_ms = max(1, int((self._deadline_s - loop.time()) * 1000.0))
            return await self._cluster_client.ask(
                node, self._type, request, self._answer, timeout_ms=left_ms
            )

        async def pause(_error: SsGovernError) -> bool:
            if loop.time() + _PAUSE_S >= self._deadline_s:
                return False
            await asyncio.sleep(_PAUSE_S)
            return True

        shards = [ShardId(shard) for shard in range(SHARDS)]
        return await ask_primaries(shards, self._cluster_client.primaries_of, ask, pause)


def _merged(
    pages: list[native_pb2.ListServicesResponse], size: int
) -> native_pb2.ListServicesResponse:
    """Merge the primaries' pages into one of at most `size` services."""
    found, end = merge_pages(
        (service for page in pages for service in page.services),
        (_place_of(page.next_page_token) for page in pages if page.next_page_token),
        lambda service: (service.service.group, service.service.service),
        size,
    )
    token = "" if end is None else _TOKEN_SEPARATOR.join(end)
    return native_pb2.ListServicesResponse(services=found, next_page_token=token)


# --- patterns -----------------------------------------------------------------------------


def glob_matches(pattern: str, name: str) -> bool:
    """Return whether a name matches a pattern with `*` (any text) and `?` (one character).

    Backtracks only to the last star, so the cost is O(len(pattern) * len(name)).
    """
    at = of = 0
    star = back = -1
    while at < len(name):
        if of < len(pattern) and pattern[of] == "*":
            star, back = of, at
            of += 1
        elif of < len(pattern) and pattern[of] in ("?", name[at]):
            of += 1
            at += 1
        elif star >= 0:
            back += 1
            of, at = star + 1, back
        else:
            return False
    return not pattern[of:].strip("*")


def _head_of(pattern: str) -> str:
    """Return the literal prefix before a pattern's first wildcard."""
    ends = [index for index in (pattern.find("*"), pattern.find("?")) if index >= 0]
    return pattern[: min(ends)] if ends else pattern


# --- namespaces ---------------------------------------------------------------------------


async def namespaces(context: ApiContext, api_request: ApiRequest) -> Answer:
    """Return a page of the namespaces that have services anywhere in the cluster."""
    query = api_request.query
    assert isinstance(query, parameters.NamespacesQuery), "the operation declares this type"
    check_prefix("prefix", query.prefix)
    if query.page_token:
        try:
            check_prefix("page_token", query.page_token)
        except InvalidArgumentError:
            raise InvalidArgumentError("page_token is not valid", field="page_token") from None
    request = native_pb2.NamespacesRequest(
        prefix=query.prefix,
        after=query.page_token,
        page_size=query.page_size,
        reach=reach_to_wire(api_request.reach),
    )
    registry = context.backend.registry
    if held_shards(registry.placement) == ALL_SHARDS:
        found = page_of_namespaces(registry.directory, request, api_request.reach)
        names, more = list(found.namespaces), found.more
    else:
        names, more = await _of_all_nodes(context, request)
    page = bodies.NamespacePage(
        namespaces=[bodies.Namespace(namespace=name) for name in names],
        next_page_token=names[-1] if more else None,
    )
    return Answer(page)


async def _of_all_nodes(
    context: ApiContext, request: native_pb2.NamespacesRequest
) -> tuple[list[str], bool]:
    """Merge the namespaces of all nodes that respond.

    A node's failure is ignored if another in-sync copy of each of its shards responded. Otherwise
    the node's error is raised.
    """
    outcomes = await context.backend.cluster_client.ask_all(
        MessageType.NAMESPACES, request, native_pb2.NamespacesResponse
    )
    pages, failed = split_errors(outcomes)
    if not pages:
        raise next(iter(failed.values()), ShardUnavailableError("no node is known to be live"))
    if failed:
        for row in context.backend.cluster_status(shards=True).shards:
            queried = [NodeId(node) for node in row.in_sync if node in outcomes]
            if queried and all(node in failed for node in queried):
                raise failed[queried[0]]
    names, end = merge_pages(
        dict.fromkeys(name for page in pages.values() for name in page.namespaces),
        (page.namespaces[-1] for page in pages.values() if page.more),
        lambda name: name,
        request.page_size,
    )
    return names, end is not None
