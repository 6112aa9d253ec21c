"""The client's part in health checks: local validation, validation by a node, and reporting."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from ssgovern.errors import InvalidArgumentError, SsGovernError
from ssgovern.model import Instance, ServiceKey
from ssgovern.model.health import (
    CheckKind,
    CheckState,
    HealthCheck,
    bounded_output,
    full_target,
    parse_target,
    validate_checks,
)
from ssgovern.model.hosts import Address, address_in, without_brackets
from ssgovern.sdk.client import arguments
from ssgovern.sdk.client.connections.session import ClientSession
from ssgovern.sdk.client.registrations.owned_instances import OwnedInstances, registration
from ssgovern.wire.capability import request_to
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2


def valid_checks(instance: Instance) -> tuple[HealthCheck, ...]:
    """Validate an instance's checks as a node would, and fill in their default ids."""
    checks = tuple(map(_typed, arguments.checks("checks", instance.checks)))
    validate_checks(checks, _address_of(instance))
    return checks


def _typed(check: HealthCheck) -> HealthCheck:
    kind = arguments.choice("kind", CheckKind, check.kind)
    texts = {name: arguments.text(name, getattr(check, name)) for name in _TEXTS}
    if texts["body"].encode(errors="replace").decode() != texts["body"]:
        raise InvalidArgumentError("the body of a check is not valid UTF-8 text", field="checks")
    return HealthCheck(
        id=texts["id"] or kind.name.lower(),
        kind=kind,
        target=texts["target"],
        interval_ms=arguments.whole("interval_ms", check.interval_ms),
        timeout_ms=arguments.whole("timeout_ms", check.timeout_ms),
        method=texts["method"].upper(),
        headers=arguments.pairs("headers", check.headers),
        body=texts["body"],
        tls=bool(check.tls),
        tls_skip_verify=bool(check.tls_skip_verify),
        failures_before_critical=arguments.whole("failures", check.failures_before_critical),
        passes_before_passing=arguments.whole("passes", check.passes_before_passing),
        state=arguments.choice("state", CheckState, check.state),
        output=bounded_output(texts["output"]),
    )


_TEXTS = ("id", "target", "method", "body", "output")


def _address_of(instance: Instance) -> Address:
    return Address(without_brackets(instance.host), instance.port)


async def refused_checks(
    session: ClientSession, wanted: Sequence[tuple[ServiceKey, Instance]], deadline: float
) -> dict[int, SsGovernError]:
    """Ask a node to validate the instances' health checks, and return the errors.

    Each error's key is the index of its instance in `wanted`. The validation cannot be left to the
    registration itself, because no node resolves host names during a registration.
    """
    errors: dict[int, SsGovernError] = {}
    accepted: set[tuple[str, ...]] = set()
    for index, (key, instance) in enumerate(wanted):
        if not instance.checks or (names := _host_names(instance)) in accepted:
            continue
        request = request_to("checks", "admit", registration(key, instance))
        kind, answer = MessageType.CAPABILITY, native_pb2.RegisterResponse
        try:
            await session.call(kind, request, answer, deadline, repeatable=True, key=key)
        except SsGovernError as error:
            errors[index] = error
        else:
            accepted.add(names)
    return errors


def _host_names(instance: Instance) -> tuple[str, ...]:
    own = _address_of(instance)
    hosts = (
        parse_target(check.kind, full_target(check.kind, check.target, own)).address.host
        for check in instance.checks
        if check.kind is not CheckKind.TTL
    )
    return tuple(host for host in hosts if address_in(host) is None)


def hold_report(
    owned_instances: OwnedInstances,
    key: ServiceKey,
    instance_id: str,
    check_id: str,
    state: CheckState,
) -> Instance | None:
    """Remember a reported state, so that a restored registration starts with it.

    Return the held instance, or None if this client holds no instance with such a TTL check.
    """
    held = owned_instances.held(key, instance_id)
    for index, check in enumerate(() if held is None else held.checks):
        if held is not None and check.id == check_id and check.kind is CheckKind.TTL:
            checks = (*held.checks[:index], replace(check, state=state), *held.checks[index + 1 :])
            held = replace(held, checks=checks)
            owned_instances.hold(key, held)
            return held
    return None
