"""Reports to one node the positions that this client has applied.

Pure. A *view* is the client's copy of one topic, such as a service's list of instances. This module
notes which views have changed, and builds the frames that report their positions. The frames are
sent with heartbeats, or when the node asks for them.

Invariants: a position is reported only once callers can read the list, and never while the view
waits for a snapshot; at most one report per view is pending; reports go only to nodes that
requested them in the hello response.
"""

from __future__ import annotations

from itertools import islice
from typing import Any

from ssgovern import limits
from ssgovern.model import ORIGIN
from ssgovern.sdk.client.subscriptions.view import TopicView
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.frames import Kind, MessageType, encode_frame
from ssgovern.wire.pb import applied_pb2

_AGE_MS_MAX = 3_600_000


class AppliedReports:
    """The pending reports for one node."""

    __slots__ = ("_pending", "is_wanted")

    def __init__(self) -> None:
        self.is_wanted = False
        self._pending: dict[TopicView[Any], float] = {}
        """The views that have a position to report, each with the time it was updated."""

    def __repr__(self) -> str:
        return f"<AppliedReports wanted={self.is_wanted} pending={len(self._pending)}>"

    def begin(self) -> bytes:
        """Start reporting on a new connection.

        Return an empty report, which tells the node that this client will report its positions.
        """
        self._pending.clear()
        self.is_wanted = True
        return encode_frame(Kind.PUSH, MessageType.APPLIED, 0, b"")

    def end(self) -> None:
        """Stop reporting, because the connection is lost."""
        self._pending.clear()
        self.is_wanted = False

    def note(self, view: TopicView[Any], now_s: float) -> None:
        """Queue a report for a view that has just processed an update from the node."""
        self._pending[view] = now_s

    def next_frame(self, now_s: float) -> bytes:
        """Dequeue as many reports as fit in one frame and return it; empty if there are none."""
        if not self._pending:
            return b""
        report = applied_pb2.Applied()
        chars = 0
        for view in list(islice(self._pending, limits.APPLIED_PER_MESSAGE_MAX)):
            usage = view.usage()
            rejection = "" if usage is None else _reportable(usage.rejection)
            warning = "" if usage is None else _reportable(usage.warning)
            chars += sum(map(len, view.key)) + len(rejection) + len(warning)
            if chars > limits.NAMED_CHARS_MAX:
                break
            applied_s = self._pending.pop(view)
            if view.has_gap or view.position == ORIGIN or usage is None:
                # There is nothing to report yet. The view is queued again when its snapshot
                # arrives, or when the program has accepted or rejected the item's new version.
                continue
            report.services.add(
                service=key_to_wire(view.key),
                epoch=view.position.epoch,
                revision=view.position.revision,
                age_ms=min(int((now_s - applied_s) * 1000.0), _AGE_MS_MAX),
                version=usage.version,
                rejected_revision=usage.rejected_revision,
                rejection=rejection,
                warning=warning,
            )
        if not report.services:
            return b""
        return encode_frame(Kind.PUSH, MessageType.APPLIED, 0, report.SerializeToString())

    def all_frames(self, now_s: float) -> bytes:
        """Dequeue all reports and return their frames."""
        frames = []
        while self._pending:
            frames.append(self.next_frame(now_s))
        return b"".join(frames)


def _reportable(text: str) -> str:
    # The text may contain a lone surrogate, which protobuf cannot encode.
    return text[: limits.REJECTION_CHARS_MAX].encode(errors="replace").decode()
