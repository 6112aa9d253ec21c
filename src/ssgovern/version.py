"""The version of this distribution."""

__version__ = "0.10.0"

PREVIOUS_RELEASE = "0.9.0"
"""The oldest release whose nodes can run beside these, and whose programs keep working."""
TOO_OLD = (
    f"is older than {PREVIOUS_RELEASE}: upgrade all nodes to {PREVIOUS_RELEASE} first, or stop them"
    " all and upgrade them together"
)
"""Ends the refusal of such a node."""
UPGRADE_CLIENT = f"upgrade the program's ss-govern to {PREVIOUS_RELEASE} or later"
