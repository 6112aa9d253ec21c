"""Lists the SDK's exports on pages, which mkdocstrings fills from their docstrings."""

from __future__ import annotations

import inspect
import re
from importlib import import_module

import ssgovern
from manual.tables import table

_TOPICS = {
    "Client": ("ssgovern.sdk.client.registry", "ssgovern.sdk.client.connections"),
    "Registering and discovering": (
        *(
            "ssgovern.sdk.client.registrations",
            "ssgovern.sdk.client.subscriptions",
            "ssgovern.model",
        ),
    ),
    "Configuration": ("ssgovern.sdk.configuration",),
    "Calls": ("ssgovern.sdk.calls", "ssgovern.sdk.hooks", "ssgovern.sdk.telemetry"),
    "Transactions": ("ssgovern.sdk.transactions",),
    "Leader election": ("ssgovern.sdk.election",),
    "Results": ("ssgovern.sdk.client",),
    "Errors": ("ssgovern.errors",),
}
"""An export is on the first page that names the start of its module."""


def pages() -> dict[str, str]:
    """Return a page for each topic and submodule, and the list of all names."""
    topics: dict[str, dict[str, str]] = {name: {} for name in _TOPICS}
    for name, home in sorted(ssgovern._HOMES.items(), key=lambda entry: entry[0] != "connect"):
        topic = next(title for title, starts in _TOPICS.items() if home.startswith(starts))
        topics[topic][name] = f"{home}.{name}"
    for name in ssgovern._MODULES:
        module = import_module(f"ssgovern.{name}")
        topics[module.__name__] = {
            exported: f"{module.__name__}.{exported}" for exported in module.__all__
        }
    found, rows = {}, []
    for topic, names in topics.items():
        page = f"python/{topic.lower().replace(' ', '-')}.md"
        is_module = topic.startswith("ssgovern.")
        head = f"::: {topic}\n    options:\n      members: false\n      show_root_heading: false\n"
        is_twin = topic == "ssgovern.blocking"
        parts = (_twin(path) if is_twin else f"::: {path}\n" for path in names.values())
        found[f"reference/{page}"] = "\n".join([f"# {topic}\n", head * is_module, *parts])
        links = (f"[`{name}`]({page}#{path})" for name, path in names.items())
        rows.append((f"[{topic}]({page})", ", ".join(links)))
    return found | {"reference/python.md": table(("Page", "Names"), rows)}


def _twin(path: str) -> str:
    """Describe an export of `ssgovern.blocking`, whose methods are made at import time."""
    name = path.rpartition(".")[2]
    found = getattr(import_module("ssgovern.blocking"), name)
    if not inspect.isclass(found):
        return f"::: {path}\n"
    text = f"::: {path}\n    options:\n      members: false\n\n"
    for member, value in inspect.getmembers(found):
        if member[0] != "_":
            text += f"### {name}.{member}\n\n"
            if inspect.isfunction(value):
                # Annotations are strings here, and would be shown in quotes.
                arguments = re.sub(r"(: |-> )'([^']*)'", r"\1\2", str(inspect.signature(value)))
                arguments = re.sub("self(, /)?(, )?", "", arguments, count=1)
                text += f"```python\n{member}{arguments}\n```\n\n"
            text += f"{inspect.getdoc(value) or ''}\n\n"
    return text
