"""Keeps the record by which the nodes know of a gateway that no longer reaches them (ADR 97)."""

from __future__ import annotations

import asyncio
import socket
from contextlib import suppress
from hashlib import sha256

from ssgovern.errors import NotFoundError, PermissionDeniedError, SsGovernError
from ssgovern.gateway.agent.proxy_driver import ProxyDriver
from ssgovern.gateway.agent.source import AgentContext
from ssgovern.gateway.envoy.directory import AgentDirectory
from ssgovern.model.names import GATEWAYS_GROUP
from ssgovern.sdk.rules.language.items import gateway_records

_CHECK_S, _REMOVE_S = 10.0, 2.0


def gateway_id(directory: AgentDirectory, randomness: bytes) -> str:
    """Return an id that stays the same for all agents of one directory and machine."""
    path, seed = directory.path / "id", ""
    # A full disk must not keep the gateway from starting.
    with suppress(OSError):
        if not path.exists():
            path.write_text(randomness.hex(), "ascii")
        seed = path.read_text("ascii")
    return sha256(f"{socket.gethostname()} {seed or path}".encode()).hexdigest()[:8]


async def keep_record(context: AgentContext, steering: ProxyDriver, id_: str, port: int) -> None:
    """Register the gateway once it checks keys, and again if its record is lost. Never returns."""
    await steering.wait_for(lambda: any(entry.auth.keys for entry in steering.rules.entries))
    registry, service = context.registry, gateway_records(*context.key[1:])
    is_owner = has_warned = False
    while True:
        try:
            records = await registry.get(service, group=GATEWAYS_GROUP) if is_owner else ()
            if all(instance.id != id_ for instance in records):
                await registry.register(
                    service, group=GATEWAYS_GROUP, instance_id=id_, port=port, ephemeral=False
                )
                is_owner = True
        except SsGovernError as error:
            if isinstance(error, PermissionDeniedError) and not has_warned:
                has_warned = True
                context.announce(
                    "warning: if this gateway loses its nodes, revoking a key will not report it."
                    f" Upgrade the nodes, and grant it `register` on {context.key}"
                )
        await asyncio.sleep(_CHECK_S)


async def remove_record(context: AgentContext, id_: str) -> None:
    """Remove the record of a gateway that has stopped serving, if a node answers."""
    try:
        service = gateway_records(*context.key[1:])
        await context.registry.deregister(service, id_, group=GATEWAYS_GROUP, timeout=_REMOVE_S)
    except NotFoundError, PermissionDeniedError:
        # A gateway that checks no keys, or lacks the right, has no record.
        return
    except SsGovernError as error:
        context.announce(f"warning: `doctor` may still list this gateway as {id_}: {error.message}")
