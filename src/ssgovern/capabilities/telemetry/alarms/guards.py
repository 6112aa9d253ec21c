"""The guards of the operations on silences and receivers."""

from __future__ import annotations

from ssgovern.server.service.guards import Guard

SILENCE, END_SILENCE = Guard("alarms.silence", "write"), Guard("alarms.end_silence", "write")
# A receiver makes collectors call an address, which a publisher of rules must not choose.
ADD_RECEIVER, REMOVE_RECEIVER, TEST_RECEIVER = (
    Guard(f"alarms.{verb}_receiver", "admin") for verb in ("add", "remove", "test")
)
