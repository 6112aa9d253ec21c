"""`cluster probe`: tells `install.sh` whether the service that it has started answers.

It needs no token and sends no secret, so it does not verify the certificate of its own machine.
"""

from __future__ import annotations

import http.client
import json
import socket
import ssl
import time
from contextlib import closing
from pathlib import Path

import click

from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.model.hosts import Address, is_any

_ANSWER_S = 10.0
_JOIN_S = 5.0
"""A node opens its other ports once it has joined. Waiting for that catches a failure there."""


@click.command(
    hidden=True, context_settings={"ignore_unknown_options": True, "allow_extra_args": True}
)
@click.option("--config", type=click.Path(path_type=Path), help="A node's configuration file.")
@click.option("--host", default="127.0.0.1", help="As for `gateway`.")
@click.option("-p", "--port", type=int, help="As for `gateway`.")
@click.option("--tls-port", default=8443, help="As for `gateway`.")
@click.option("--certificates", help="As for `gateway`.")
@click.option("--folders", is_flag=True, help="Only print the folders that the node writes to.")
def probe(
    config: Path | None,
    host: str,
    port: int | None,
    tls_port: int,
    certificates: str | None,
    folders: bool,
) -> int:
    """Exit with 0 if the node with this file, or the gateway with these options, answers."""
    try:
        if config is None:
            port = port or (tls_port if certificates else 8080)
            # Envoy opens the port only when it has its configuration from the cluster.
            _connect(host, port)
            click.echo(f"serves port {port}")
        elif folders:
            click.echo("\n".join(_written_folders(config)))
        else:
            click.echo(_state_of_node(config))
    except (OSError, http.client.HTTPException, ValueError, KeyError) as error:
        click.echo(str(error) if config else f"{error}; a gateway needs a running cluster")
        return EXIT_FAILED
    return EXIT_OK


def _written_folders(file: Path) -> list[str]:
    from ssgovern.server.node.config.load import load_config
    from ssgovern.server.node.health.redaction import settings_of

    settings = settings_of(load_config(file, {}, {}))
    return [path for key, path in settings.items() if key.endswith(("_dir", ".dir")) and path]


def _state_of_node(file: Path) -> str:
    from ssgovern.server.node.config.load import load_config

    config = load_config(file, {}, {})
    # A node listens only after it has read its data.
    _connect(config.listen.hosts[0], config.listen.port)
    if not config.http.port or config.tls.client_auth == "required":
        return f"listens on port {config.listen.port}"
    deadline_s = time.monotonic() + _JOIN_S
    at = _local(config.http.hosts[0], config.http.port)
    while (why := _why_not_ready(at, bool(config.tls.cert))) and time.monotonic() < deadline_s:
        time.sleep(0.5)
    return f"is not ready yet: {why}" if why else "is ready"


def _why_not_ready(at: Address, is_secure: bool) -> str:
    connection = http.client.HTTPConnection(*at, timeout=_ANSWER_S)
    if is_secure:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        connection = http.client.HTTPSConnection(*at, timeout=_ANSWER_S, context=context)
    with closing(connection):
        connection.request("GET", "/healthz/ready")
        response = connection.getresponse()
        if response.status == 200:
            return ""
        if response.status != 503:
            raise ValueError(f"{at} answers with the status {response.status}")
        return str(json.load(response)["detail"])


def _connect(host: str, port: int) -> None:
    socket.create_connection(_local(host, port), _ANSWER_S).close()


def _local(host: str, port: int) -> Address:
    return Address("localhost" if is_any(host) else host, port)
