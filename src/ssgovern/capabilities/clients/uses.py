"""Answers what this node's clients follow, and what is registered in its shards.

Invariants: a client appears only with the services and items that the caller may read, and not at
all without one; a response that is cut says so.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from functools import cache
from itertools import islice
from typing import TYPE_CHECKING

from ssgovern import limits
from ssgovern.core.registry.subscriptions import MaskedPattern, Target
from ssgovern.model import SHARDS, ServiceKey, SessionId, ShardId
from ssgovern.model.hosts import folded, without_brackets
from ssgovern.model.instance import application_of
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.model.topics import split_group, under
from ssgovern.sdk.client.admin.subscribers import NODE_CLIENT_NAME
from ssgovern.sdk.client.connections.client_metadata import DEFAULT_CLIENT_NAME
from ssgovern.server.api.native.capabilities import NativeRequest
from ssgovern.server.service.access import TO_READ
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.codec import key_from_wire, key_to_wire
from ssgovern.wire.handmade import varint
from ssgovern.wire.pb import clients_pb2 as pb
from ssgovern.wire.pb import model_pb2

if TYPE_CHECKING:
    from ssgovern.server.api.foreign.context import ProtocolContext

_Call = NativeRequest[pb.UsesRequest] | NativeRequest[pb.NamesRequest]
_Client = tuple[str, str, str, Callable[[], Collection[ServiceKey]]]
"""A protocol, an application or "", an address, and a function that returns the topics."""
_RESPONSE_BYTES = limits.FRAME_CHUNK_BYTES
_UNNAMED = DEFAULT_CLIENT_NAME.partition("/")[0] + "/"


def uses(
    call: NativeRequest[pb.UsesRequest],
    registry: RegistryService,
    ports: Mapping[str, ProtocolContext],
) -> pb.UsesResponse:
    """Return the clients and the registrations that a request selects."""
    request = call.request
    text, addresses = request.text.casefold(), frozenset(request.addresses)
    wanted = frozenset(map(key_from_wire, request.topics))
    may_see = _rights(call, request.credential if call.is_node else "")
    response = pb.UsesResponse(
        more=not all(context.clients.is_complete for context in ports.values())
    )
    room, listed = _RESPONSE_BYTES, set()
    hosts: dict[SessionId, set[str]] = {}
    for key, owner, instance in _instances(registry, request.text, may_see) if text else ():
        hosts.setdefault(owner, set()).add(instance.host)
        application = application_of(key.service, instance.metadata)
        if request.brief and (key, application) in listed:
            continue
        listed.add((key, application))
        added = response.instances.add(application=application, address=instance.host)
        added.service.CopyFrom(key_to_wire(key))
        if (room := room - added.ByteSize()) < _RESPONSE_BYTES // 2:
            response.more = True
            break
    named = set[str]()
    for protocol, application, address, topics in _clients(call, ports, hosts):
        is_named = text and (text in application.casefold() or folded(text) == folded(address))
        if not (is_named or address in addresses or wanted):
            continue
        if request.brief and application in named:
            continue
        shown = filter(may_see, wanted.intersection(topics()) if wanted else topics())
        if keys := list(map(key_to_wire, islice(shown, 1 if request.brief else None))):
            named.add(application)
            client = response.clients.add(
                protocol=protocol, application=application, address=address, topics=keys
            )
            if (room := room - client.ByteSize()) < 0:
                del response.clients[-1]
                response.more = True
                break
    return response


def names(
    call: NativeRequest[pb.NamesRequest], ports: Mapping[str, ProtocolContext]
) -> pb.NamesResponse:
    """Return the application at each address. One that the caller may not see counts as several."""
    addresses, may_see = frozenset(call.request.addresses), _rights(call, "")
    sees_all = call.allows("read", ServiceKey("*", "*", "*"))
    recent: Iterator[_Client] = (
        (name, client.application, client.stated_address or client.caller.address, tuple)
        for name, port in ports.items()
        for client, idle_ms in port.clients.listed()
        if idle_ms < limits.PORT_READ_KEPT_MS
    )
    found: dict[str, str] = {}
    for source in (_clients(call, ports, {}), recent):
        for _, application, address, topics in source:
            if application and address in addresses and found.get(address) != application:
                is_shown = address not in found and (sees_all or any(map(may_see, topics())))
                found[address] = application if is_shown else ""
    return pb.NamesResponse(names=found)


def _rights(call: _Call, credential: str) -> Callable[[ServiceKey], bool]:
    principal = call.access.principal_of(credential) if credential else call.principal

    @cache
    def may_see(topic: ServiceKey) -> bool:
        capability, group = split_group(topic.group)
        # Every governed program follows many documents of rules, which have their own page.
        is_rules = topic.service.startswith("@") and "/ssg-" in topic.service
        if is_rules or topic.namespace == SYSTEM_NAMESPACE or capability not in ("", "config"):
            return False
        return call.access.allows(principal, TO_READ[capability], topic._replace(group=group))

    return may_see


def _clients(
    call: _Call, ports: Mapping[str, ProtocolContext], hosts: Mapping[SessionId, set[str]]
) -> Iterator[_Client]:
    for who, targets in call.subscribers():
        if who.client_name != NODE_CLIENT_NAME:
            name = "" if who.client_name.startswith(_UNNAMED) else who.client_name
            host = who.stated_address or without_brackets(who.address.rpartition(":")[0])
            # A program may register another address than the one from which it connects.
            if len(registered := hosts.get(who.session_id, set())) == 1:
                [host] = registered
            yield "ss-govern", name.partition(" (")[0], host, _lazily(targets)
    for protocol, port in ports.items():
        for reader in port.clients.all_readers():
            yield (
                protocol,
                reader.application,
                reader.stated_address or reader.address,
                reader.topics,
            )


def _lazily(targets: Collection[Target]) -> Callable[[], Collection[ServiceKey]]:
    def topic(target: Target) -> ServiceKey:
        if isinstance(target, ServiceKey):
            return target
        pattern = target.pattern if isinstance(target, MaskedPattern) else target
        return under(ServiceKey(pattern.namespace, pattern.group, pattern.prefix))

    return lambda: list(map(topic, targets))


def _instances(
    registry: RegistryService, text: str, may_see: Callable[[ServiceKey], bool]
) -> Iterator[tuple[ServiceKey, SessionId, model_pb2.Instance]]:
    """Yield the instances at an address, or of an application. Replicas answer too."""
    # With its length in front, the text is found only as a whole field, which saves decoding.
    field, wanted = varint(len(text.encode())) + text.encode(), text.casefold()
    for shard in filter(registry.placement.holds, map(ShardId, range(SHARDS))):
        for key, service in registry.state_at(shard).services.items():
            is_named = wanted in key.service.casefold() and ":" not in key.service
            for stored in service.instances.values():
                if (is_named or field in stored.encoded) and may_see(key):
                    instance = model_pb2.Instance.FromString(stored.encoded)
                    application = application_of(key.service, instance.metadata)
                    if is_named or text in (instance.host, application):
                        yield key, stored.session_id, instance
