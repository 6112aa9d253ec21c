"""What a client learns about its program after the hello, for the nodes' lists of clients.

Invariant: a name that the program has chosen is never replaced.
"""

from __future__ import annotations

import os

from ssgovern import limits
from ssgovern.version import __version__
from ssgovern.wire.frames import Kind, MessageType, encode_frame
from ssgovern.wire.pb import applied_pb2

DEFAULT_CLIENT_NAME = f"ssgovern-python/{__version__}"
RUN_SERVICE_VARIABLE = "SS_GOVERN_RUN_SERVICE"
RUN_PORT_VARIABLE = "SS_GOVERN_RUN_PORT"
RUN_LABELS_VARIABLE = "SS_GOVERN_RUN_LABELS"
"""`ss-govern run` sets these three for its program."""

PROCESS_SERVICE = [""]
"""Its only item is the service that `govern` has named. It names clients that have no other."""


def service_of_run() -> str:
    """Return the service under which `ss-govern run` has started this process, or ""."""
    return os.environ.get(RUN_SERVICE_VARIABLE, "")


def port_of_run(service: str) -> int:
    """Return the port that `ss-govern run` registers for this process in a service, or 0."""
    port = os.environ.get(RUN_PORT_VARIABLE, "")
    return int(port) if service == service_of_run() and port.isdecimal() else 0


def name_for(service: str, kind: str) -> str:
    """Return `SERVICE (KIND)`, shortened so that nodes accept it as a client's name."""
    suffix = f" ({kind})"
    printable = "".join(filter(str.isprintable, service)).encode()
    return printable[: limits.CLIENT_NAME_BYTES_MAX - len(suffix)].decode(errors="ignore") + suffix


class ClientMetadata:
    """The client's present name and roles."""

    def __init__(self, client_name: str) -> None:
        self.frame = b""
        """Sent on every connection; empty while there is nothing to add to the hello."""
        self._is_named = client_name != DEFAULT_CLIENT_NAME
        self._message = applied_pb2.Applied()

    def update(self, service: str, roles: str) -> bool:
        """Keep the first service and the last roles. Return whether `frame` has changed."""
        message, before = self._message, self.frame
        if service and not self._is_named:
            message.client_name, self._is_named = name_for(service, "Python"), True
        elif PROCESS_SERVICE[0] and not self._is_named:
            message.client_name = name_for(PROCESS_SERVICE[0], "Python")
        message.roles = roles or message.roles
        if body := message.SerializeToString():
            self.frame = encode_frame(Kind.PUSH, MessageType.APPLIED, 0, body)
        return self.frame != before
