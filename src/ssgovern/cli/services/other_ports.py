"""Names the second registration of a process with Spring Cloud and Dubbo.

A command changes only the instance that it names, because a host may run several processes.
"""

from __future__ import annotations

import asyncio
import shlex

import click

from ssgovern.cli.options import Target
from ssgovern.cli.output import visible
from ssgovern.errors import InvalidArgumentError, PermissionDeniedError, SsGovernError
from ssgovern.model import Instance, ServiceKey
from ssgovern.model.instance import is_of_dubbo
from ssgovern.model.names import place_options
from ssgovern.sdk.client.admin.namesakes import other_registrations
from ssgovern.sdk.client.registry import Registry


async def print_other_ports(
    target: Target, registry: Registry, service: str, instance_id: str, *, is_enabled: bool
) -> None:
    """Warn of each port on an instance's host that will not be in the instance's new state."""
    key = ServiceKey(target.namespace, target.group_name, service)
    try:
        async with asyncio.timeout(target.hint_timeout_s):
            found = await _other_ports(registry, key, instance_id)
    except InvalidArgumentError, PermissionDeniedError:
        # The change itself reports a wrong name, and needs no right to read.
        return
    except SsGovernError, TimeoutError:
        click.echo(f"warning: could not check whether {service} has a Dubbo port too", err=True)
        return
    state, flag = ("out of", "--enable") if is_enabled else ("in", "--disable")
    for group, instance in found:
        if instance.enabled != is_enabled:
            kind = "Dubbo" if is_of_dubbo(instance.metadata) else "HTTP"
            words = shlex.join(["ss-govern", "update", service, instance.id, flag])
            warning = (
                f"warning: the {kind} port {instance.address} stays {state} traffic. If it belongs"
                f" to the same process, run `{words}{place_options(key.namespace, group)}`."
            )
            click.echo(visible(warning), err=True)


async def _other_ports(
    registry: Registry, key: ServiceKey, instance_id: str
) -> list[tuple[str, Instance]]:
    own = await registry.get(key.service, group=key.group)
    if (named := next((instance for instance in own if instance.id == instance_id), None)) is None:
        return []
    listed = [service.key for service in await registry.services(key.service)]
    services = {key: own, **await other_registrations(registry, key, own, listed)}
    return [
        (place.group, instance)
        for place, instances in services.items()
        for instance in instances
        if instance.host == named.host
        and is_of_dubbo(instance.metadata) != is_of_dubbo(named.metadata)
    ]
