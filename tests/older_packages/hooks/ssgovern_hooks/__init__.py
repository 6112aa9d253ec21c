"""A capability that uses the four older hooks, and records each call in a file."""

from ssgovern.capability import Capability

_HERE = "ssgovern_hooks.components"

CAPABILITY = Capability(
    "hooks",
    service=f"{_HERE}:HookService",
    settings=f"{_HERE}:HookSettings",
    configure=f"{_HERE}:configure",
    duty=f"{_HERE}:duty",
    serve=f"{_HERE}:serve",
    companion=f"{_HERE}:companion",
    metrics=f"{_HERE}:families",
    console="ssgovern_hooks.console:CONSOLE",
)
