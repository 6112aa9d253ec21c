"""Records each token's last use on this node, so that admins can decide whether to revoke it.

Times are in minutes and kept only in memory, so recording a use costs one assignment. A response
says which period the data covers. That period begins at the node's start.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping

from ssgovern import limits
from ssgovern.wire.pb import health_pb2, native_pb2

_MINUTE_MS = 60_000
_ID_BYTES = 8


class TokenUseTracker:
    """The last use of each token, by its id."""

    def __init__(self, wall_ms: Callable[[], int]) -> None:
        self._wall_ms = wall_ms
        self._began = wall_ms() // _MINUTE_MS
        self._last: dict[str, int] = {}
        self.refusals: dict[str, health_pb2.TokenRefusals] = {}
        """The attempts to use each token after it had expired or was revoked."""
        self.of_ports: Callable[[], Iterable[tuple[str, bytes]]] = tuple
        """Returns the token's id and an id of its own for each connection at a protocol's port."""

    def note(self, token_id: str) -> None:
        """Record a use of a token. Called for every HTTP request."""
        self._last[token_id] = self._wall_ms() // _MINUTE_MS

    def note_refused(self, token_id: str) -> None:
        """Record that a client was refused because its token has expired or was revoked."""
        refusals = self.refusals.setdefault(token_id, health_pb2.TokenRefusals())
        refusals.count += 1
        refusals.last_ms = self._wall_ms()

    def forget(self, tokens: Mapping[str, object]) -> None:
        """Forget the uses of all tokens that are not in `tokens`."""
        for token_id in [used_id for used_id in self._last if used_id not in tokens]:
            del self._last[token_id]
        self.refusals = {id_: refusals for id_, refusals in self.refusals.items() if id_ in tokens}

    def report(self, connected: Mapping[str, list[bytes]]) -> native_pb2.AccessResponse:
        """Return each token's last use. `connected` maps token ids to connected sessions' ids."""
        now = self._wall_ms() // _MINUTE_MS
        response = native_pb2.AccessResponse(uses_minutes=max(0, now - self._began) + 1)
        response.uses.extend(self._uses(now, connected))
        return response

    def _uses(
        self, now: int, connected: Mapping[str, list[bytes]]
    ) -> Iterator[native_pb2.TokenUse]:
        room = limits.TOKEN_SESSION_IDS_MAX
        of_ports: dict[str, list[bytes]] = {}
        for token_id, connection in self.of_ports():
            of_ports.setdefault(token_id, []).append(connection)
        for token_id, last in self._last.items():
            sessions = connected.get(token_id, []) + of_ports.get(token_id, [])
            use = native_pb2.TokenUse(token_id=token_id, sessions=len(sessions))
            if sessions:
                if len(sessions) <= min(room, limits.TOKEN_SESSION_IDS_EACH_MAX):
                    use.session_ids.extend(session[:_ID_BYTES] for session in sessions)
                    room -= len(sessions)
            else:
                use.minutes_ago = max(0, now - last)
            yield use
