"""`run --otel`: the variables with which OpenTelemetry in a program reaches a collector.

OpenTelemetry reads them once. Invariant: the token goes only to a collector that a node has
admitted, or to a node's host.
"""

from __future__ import annotations

import asyncio
import os
import random
import re
import socket
from collections.abc import Callable, Mapping
from urllib.parse import quote

from ssgovern.cli.options import Target
from ssgovern.errors import ConfigError, SsGovernError
from ssgovern.model import instance_id
from ssgovern.sdk.client.connections.addresses import parse_addresses
from ssgovern.sdk.client.connections.credentials import FILE_CHECK_S
from ssgovern.sdk.client.connections.tls import Tls
from ssgovern.sdk.client.registrations.auto_registration import Place
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.telemetry.collector_discovery import CollectorFinder

_EXPORTER, _ATTRIBUTES = "OTEL_EXPORTER_OTLP_", "OTEL_RESOURCE_ATTRIBUTES"
_SAMPLER = "OTEL_TRACES_SAMPLER"
_OVERRIDING = re.compile(rf"{_EXPORTER}(\w+_)?(ENDPOINT|HEADERS|PROTOCOL|CERTIFICATE)").fullmatch
_DEFAULT_PORT = 4318


def check_environment(environ: Mapping[str, str]) -> None:
    """Raise ConfigError if a variable would send the telemetry or the token elsewhere."""
    given = [k for k, v in environ.items() if _OVERRIDING(k) and v not in ("", "http/protobuf")]
    if given:
        raise ConfigError(
            f"--otel chooses the collector, and sends to it over HTTP: unset {', '.join(given)},"
            " or leave out --otel"
        )


async def variables(
    registry: Registry,
    target: Target,
    service: str,
    port: int,
    place: Place,
    announce: Callable[[str], None],
) -> dict[str, str]:
    """Return the variables. Without a collector, they name the default port of the first node."""
    finder, why = CollectorFinder(), "no collector is running"
    try:
        async with asyncio.timeout(target.timeout_s):
            await finder.refresh(registry)
    except (SsGovernError, TimeoutError) as error:
        why = f"cannot look for a collector: {str(error) or 'no node answers'}"
    if known := finder.endpoints or finder.down:
        chosen = random.choice(known)
        address = instance_id(chosen.host, chosen.port)
    else:
        address = instance_id(parse_addresses(target.server)[0][0], _DEFAULT_PORT)
        announce(f"warning: {why}, so the program sends its telemetry to {address}")
    host = place.get("host") or finder.local_host or socket.gethostname()
    attributes = {
        "ssg.namespace": target.namespace,
        "ssg.instance": place.get("instance_id") or instance_id(host, port),
        "service.version": place.get("version"),
        "host.name": socket.gethostname(),
    }
    pairs = (f"{key}={quote(value, safe=':')}" for key, value in attributes.items() if value)
    token = registry.capability("telemetry").credential.token
    exporter = {
        "ENDPOINT": f"{'https' if target.tls else 'http'}://{address}",
        "PROTOCOL": "http/protobuf",
        "HEADERS": token and f"Authorization={quote(f'Bearer {token}')}",
    }
    if isinstance(tls := target.tls, Tls):
        files = {"CERTIFICATE": tls.ca, "CLIENT_CERTIFICATE": tls.cert}
        files["CLIENT_KEY"] = tls.key or tls.cert
        exporter |= {key: os.path.abspath(path) for key, path in files.items() if path}
    return {
        **{_EXPORTER + key: value for key, value in exporter.items() if value},
        "OTEL_SERVICE_NAME": service,
        # Calls are counted from spans, and the default sampler follows our callers' 1%.
        _SAMPLER: os.environ.get(_SAMPLER) or "always_on",
        # Of two attributes with the same key, the later one counts.
        _ATTRIBUTES: ",".join(filter(None, (os.environ.get(_ATTRIBUTES), *pairs))),
    }


async def warn_of_renewals(registry: Registry, announce: Callable[[str], None]) -> None:
    """Announce each new token, which the program does not get. Runs until cancelled."""
    credential = registry.capability("telemetry").credential
    token = credential.token
    while True:
        await asyncio.sleep(FILE_CHECK_S)
        if token != (token := credential.token):
            announce(
                "warning: the token was renewed, but the program's OpenTelemetry keeps the old one."
                " Restart this command before that token ends, or its telemetry is refused"
            )
