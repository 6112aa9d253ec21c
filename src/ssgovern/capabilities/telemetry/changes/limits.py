"""The limits of the list of changes."""

CHANGES_MAX = 500
"""The most changes in one list. Older changes are left out."""
CHANGES_VERSIONS_MAX = 5_000
"""The most versions of items that one node looks at for one list."""
CHANGES_SERVICES_MAX = 20
"""The most services whose calls one list searches for deployments, the latest first."""
CHANGES_LOOK_UPS_MAX = 1_000
"""The most services and Dubbo interfaces that one list looks up in the registry."""
CHANGES_WAIT_MS = 2_000
"""How long a list waits for one node. It waits twice as long for one source as a whole."""
