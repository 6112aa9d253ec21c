"""The fast path for publishing plain text on the native port.

Invariant: this path produces the same responses, audit entries and log entries as the general path
in `native.py`. The general path handles all other publishes. It also takes over a plain publish
that this path rejects before it reaches the log.
"""

from __future__ import annotations

from functools import partial

from ssgovern.api.native import audit
from ssgovern.api.native.connection import NativeConnection
from ssgovern.capabilities.configuration.item import CONFIG
from ssgovern.capabilities.configuration.plain import plain_text_of, published
from ssgovern.capabilities.configuration.service import ConfigService
from ssgovern.errors import SsGovernError
from ssgovern.model import Outcome, ServiceKey
from ssgovern.replication.primary import Proposal
from ssgovern.wire.codec import error_to_wire
from ssgovern.wire.frames import MessageType

_CAPABILITY = int(MessageType.CAPABILITY)
_ACTION = f"publish_{CONFIG}"


def publish_plain(connection: NativeConnection, request_id: int, body: bytes) -> bool:
    """Try the fast path for a publish request; return whether it proposed the new version.

    The fast path handles only plain text that the caller may publish. If the result is False, the
    general path must handle the request.
    """
    host, principal = connection.host, connection.principal
    service: ConfigService = host.services[CONFIG]
    try:
        text = plain_text_of(body)
        if text is None or connection.is_node:
            return False
        draft = service.plain_draft(text, "" if principal is None else principal.name)
        if draft is None:
            return False
        name, shard, entry = draft
        if host.access.enforced:
            host.access.check(principal, "config-publish", *name)
        connection.take_slot()
        service.publish_plain(shard, entry, _PlainReply(connection, request_id, name))
    except SsGovernError:
        # Fall back to the general path, which will hit the same error, and then report and audit
        # it.
        return False
    connection.in_flight += 1
    return True


class _PlainReply:
    """Answers and audits a publish once it is applied."""

    __slots__ = ("_connection", "_name", "_request_id")

    def __init__(self, connection: NativeConnection, request_id: int, name: ServiceKey) -> None:
        self._connection = connection
        self._request_id = request_id
        self._name = name

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        connection, name = self._connection, self._name
        connection.in_flight -= 1
        if outcome.error is not None:
            audit.note(connection, _ACTION, "/".join(name), error=outcome.error)
            connection.reply_error(_CAPABILITY, self._request_id, error_to_wire(outcome.error))
            return
        if not outcome.instance_revision:
            host = connection.host
            changes = partial(host.services[CONFIG].changes_of, name, outcome)
            # Call the audit log directly instead of through the wrapper `audit.note`. The wrapper
            # only filters out requests from other nodes, and those never take this path.
            host.audit.note(
                connection.principal,
                connection.peer,
                audit.WAY,
                _ACTION,
                "/".join(name),
                changes=changes,
            )
        connection.reply(_CAPABILITY, self._request_id, published(proposal, outcome))
