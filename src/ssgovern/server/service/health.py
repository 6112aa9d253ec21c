"""Validates the checks of a registration, and decides which addresses a check may probe. Pure.

Invariant: a node connects only to the address from which the check was registered (its origin), or
to a network or host name that the configuration allows. A host name that is not listed there is
resolved at every probe, and the same rule is applied to the resulting addresses. A client on a
node's own machine counts as having every address of that machine.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address
from typing import Protocol

from ssgovern.core.registry.state import ShardState
from ssgovern.errors import InvalidArgumentError
from ssgovern.model import ShardId
from ssgovern.model.health import (
    bounded_output,
    check_count,
    full_target,
    parse_target,
    validate_checks,
)
from ssgovern.model.hosts import Address, address_in, folded, network_in, without_brackets
from ssgovern.wire.codec import check_from_wire
from ssgovern.wire.pb import model_pb2

_THIS_MACHINE = (ip_address("127.0.0.1"), ip_address("::1"))


class CheckRunner(Protocol):
    """Runs the checks of the shards that this node leads; see `capabilities.checks`."""

    def on_became_primary(self, shard: ShardId) -> None:
        """Start running a shard's checks, as its new primary."""

    def on_lost_primary(self, shard: ShardId) -> None:
        """Stop running a shard's checks."""

    def follow(self, state: ShardState) -> None:
        """Reschedule the checks of the changed instances listed in `state.rechecked`."""

    async def admit(self, instance: model_pb2.Instance, origin: str) -> None:
        """Validate a registration's checks before this node forwards it to the primary.

        Runs `admit_checks`, and also resolves the targets' host names and checks their addresses.
        """


class TargetPolicy:
    """The addresses that checks may probe."""

    def __init__(
        self,
        allowed: Iterable[str] = (),
        *,
        is_one_machine: bool = True,
        is_own: Callable[[IPv4Address | IPv6Address], bool] = lambda _: False,
    ) -> None:
        """`allowed` lists what any check may probe: networks, host names, and patterns such as
        `*.example.com`.

        A check may also probe the address from which it was registered. This does not apply to a
        loopback address if the cluster spans several machines, because the primary would then probe
        its own machine instead of the client's. `is_own` recognises this machine's addresses.
        """
        self._is_one_machine = is_one_machine
        self._is_own = is_own
        self._networks: list[IPv4Network | IPv6Network] = []
        self._names: list[str] = []
        for network in allowed:
            try:
                self._networks.append(network_in(network))
            except ValueError:
                self._names.append(folded(network))

    def permitted(self, host: str, resolved: Iterable[str], origin: str) -> list[str]:
        """Return the addresses of a host that a check from `origin` may probe."""
        name, source = folded(host), address_in(origin)
        is_named = address_in(host) is None and any(
            name.endswith(other[1:]) if other.startswith("*.") else name == other
            for other in self._names
        )
        return [
            str(address)
            for address in map(address_in, resolved)
            if address is not None and (is_named or self._allows(address, source))
        ]

    def _allows(
        self, address: IPv4Address | IPv6Address, origin: IPv4Address | IPv6Address | None
    ) -> bool:
        if any(address in network for network in self._networks):
            return True
        if origin is None or (origin.is_loopback and not self._is_one_machine):
            return False
        is_local = origin in _THIS_MACHINE
        return address == origin or (
            is_local and (address in _THIS_MACHINE or self._is_own(address))
        )

    def origin_for(self, resolved: Iterable[str], origin: str) -> str:
        """Return the origin to record for a check whose target has these addresses.

        A loopback origin means nothing to a primary on another machine. If the target is a network
        address of this machine, that address is recorded instead.
        """
        if not self._is_one_machine and address_in(origin) in _THIS_MACHINE:
            for address in map(address_in, resolved):
                if address is not None and not address.is_loopback and self._is_own(address):
                    return str(address)
        return origin

    def refusal(self, check_id: str, host: str, origin: str) -> InvalidArgumentError:
        """Return the error for a check whose host has no permitted address."""
        source = address_in(origin)
        why = f"it is not the address that the registration came from ({origin or 'unknown'})"
        if source is not None and source.is_loopback and not self._is_one_machine:
            why = "the registration came from a loopback address, which other nodes cannot reach"
        return InvalidArgumentError(
            f"check {check_id!r} may not probe {host}: {why}; add the target to "
            "checks.allowed_networks on every node, or use a TTL check",
            field="checks",
        )


def literal_addresses(host: str) -> list[str]:
    """Return the addresses of an IP literal or `localhost`; empty if a lookup is needed."""
    if folded(host) == "localhost":
        return [str(address) for address in _THIS_MACHINE]
    return [] if address_in(host) is None else [host]


def admit_checks(instance: model_pb2.Instance, origin: str | None, policy: TargetPolicy) -> None:
    """Validate a registration's checks, complete their targets and record their origin.

    `origin` is the client's address. It is None if another node has already validated the checks,
    recorded their origin and forwarded them.
    """
    check_count(len(instance.checks))
    for check in instance.checks:
        if check.kind not in model_pb2.CheckKind.values():
            raise InvalidArgumentError(f"check kind {check.kind} is not known", field="checks")
        check_state(check.state)
    own = Address(without_brackets(instance.host), instance.port)
    validate_checks([check_from_wire(wire_check) for wire_check in instance.checks], own)
    for check in instance.checks:
        check.DiscardUnknownFields()
        check.output = bounded_output(check.output)
        if check.kind == model_pb2.CHECK_KIND_TTL:
            check.origin = ""
            continue
        if origin is not None:
            check.origin = str(address_in(origin) or "")
        check.target = full_target(check.kind, check.target, own)
        host = parse_target(check.kind, check.target).address.host
        known = literal_addresses(host)
        if origin is not None:
            check.origin = policy.origin_for(known, check.origin)
        if known and not policy.permitted(host, known, check.origin):
            raise policy.refusal(check.id, host, check.origin)


def check_state(state: int) -> None:
    """Raise unless a check's state is one that this version knows."""
    if state not in model_pb2.CheckState.values():
        raise InvalidArgumentError(f"check state {state} is not known", field="state")
