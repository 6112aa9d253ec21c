"""One node under the supervisor, and the messages that the two exchange over a socket pair.

The supervisor sends the configuration, so secrets never appear in arguments or the environment. The
node stops cleanly when the supervisor closes its socket or is killed.
"""

from __future__ import annotations

import os
import sys
from contextlib import suppress
from multiprocessing.connection import Connection
from typing import Any, NamedTuple

from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.errors import ConfigError, SsGovernError
from ssgovern.server.node.config.keys import ServerConfig, config_keys, with_all_sections


class NodeFailed(NamedTuple):
    """The node's last message if it ends with an error."""

    message: str
    is_configuration: bool


class NodeLeft(NamedTuple):
    """The node's last message if the cluster has removed it for good."""


def values_of(config: ServerConfig) -> dict[str, Any]:
    """Return a configuration as plain values, including its secrets."""
    # A key that is not set may mean more than its default, as `telemetry.disk_bytes` does.
    values = config.model_dump(exclude_unset=True)
    for key in config_keys():
        if key.is_secret:
            section, name = key.name.split(".")
            values.setdefault(section, {})[name] = getattr(getattr(config, section), name)
    return values


def main(supervisor: Connection[Any, Any]) -> int:
    """Run a node with the configuration from the supervisor; report its progress and outcome."""
    from ssgovern.server.node.logs import set_up_logs
    from ssgovern.server.node.process import run

    def report(message: object) -> None:
        # The event loop makes the socket non-blocking when it begins to watch it.
        os.set_blocking(supervisor.fileno(), True)
        # If the supervisor is gone, this node is already stopping, so the error can be ignored.
        with suppress(ConnectionError):
            supervisor.send(message)

    values, failpoints = supervisor.recv()
    config = with_all_sections().model_validate(values)
    try:
        logs = set_up_logs(config.log, node=config.node.id)
        try:
            has_left = run(
                config,
                failpoints=failpoints,
                on_progress=report,
                on_ready=report,
                lifeline=supervisor.fileno(),
            )
        finally:
            logs.close()
    except SsGovernError as error:
        report(NodeFailed(error.message, isinstance(error, ConfigError)))
        return EXIT_FAILED
    if has_left:
        report(NodeLeft())
    return EXIT_OK


def run_with_descriptor() -> None:
    """Run as a program whose only argument is the descriptor of its end of the socket pair."""
    sys.exit(main(Connection(int(sys.argv[1]))))
