"""Reads the names that callers use: a service, a host or a guarded block of code. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from ipaddress import ip_address
from typing import Literal, NamedTuple

from ssgovern.errors import InvalidArgumentError, SsGovernError
from ssgovern.model import DEFAULT_GROUP, check_name

SERVICES_VARIABLE = "SS_GOVERN_SERVICES"
BLOCK = "block "
"""Precedes the name of a block of code under `ssgovern.guard`. No host has a space."""
GROUP_SEPARATOR = "@@"

NameForm = Literal["label", "dotted", "with-port", "block"]
"""How the caller wrote a name, which decides what instances and rules make of it.

| Form | With instances | With rules of its own, and no instances |
|---|---|---|
| `label`, such as `orders` | A service | A service that is down |
| `dotted`, such as `api.pay.example` | A service | An outside host |
| `with-port`, such as `llm:8000` | Passes untouched | An outside host |
| `block`, from `ssgovern.guard` | Like an outside host | Like an outside host |
"""


class CalledName(NamedTuple):
    """A name as the governor looks it up."""

    shown: str
    """The callee in counts and errors."""
    form: NameForm
    group: str
    service: str
    """The name of its instances and rules; empty if the registry cannot know it."""


def parse_name(text: str) -> CalledName:
    """Parse `NAME`, `GROUP@@NAME`, `HOST:PORT`, or one of the first two after `BLOCK`."""
    group, _, shown = text.removeprefix(BLOCK).rpartition(GROUP_SEPARATOR)
    group = group or DEFAULT_GROUP
    if text.startswith(BLOCK):
        return CalledName(shown, "block", group, shown)
    host = _without_port(shown)
    form: NameForm = "with-port" if host != shown else "dotted" if "." in host else "label"
    return CalledName(shown, form, group, host if _may_be_known(group, host) else "")


def services_by_host(given: Mapping[str, str] | None, environ: Mapping[str, str]) -> dict[str, str]:
    """Return the service of each host that the argument `services` or the environment names.

    The keys are as hooks pass them: in lower case, with the port unless it is the scheme's own.
    Raises InvalidArgumentError.
    """
    entries = environ.get(SERVICES_VARIABLE, "").replace(",", " ").split()
    pairs = [entry.partition("=")[::2] for entry in entries]
    services = {}
    for written, service in (*pairs, *(given or {}).items()):
        host, _, path = written.lower().rpartition("://")[2].partition("/")
        if path or not host:
            raise InvalidArgumentError(
                f"services: {host!r} needs a host and perhaps a port, such as orders:8000, and no "
                "path",
                field="services",
            )
        services[host] = service or _without_port(host)
    usual = {_without_port(k): name for k, name in services.items() if k.endswith((":80", ":443"))}
    return usual | services


def _without_port(name: str) -> str:
    host, colon, port = name.rpartition(":")
    return host if colon and port.isdecimal() else name


def _may_be_known(group: str, host: str) -> bool:
    try:
        check_name("group", group)
        check_name("service", host)
    except SsGovernError:
        return False
    try:
        ip_address(host.strip("[]"))
    except ValueError:
        return host.lower() != "localhost" and not host.endswith(":")
    return False
