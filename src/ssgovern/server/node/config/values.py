"""Validates and normalizes configuration values, whatever their key or source.

A validator raises ValueError for an invalid value. The error usually has no message, because the
user is shown which values the key allows. It has a message only if that would not explain the
mistake. Invariant: free text (a name, a path, a secret) is never changed.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from urllib.parse import urlsplit

from ssgovern import text
from ssgovern.errors import SsGovernError
from ssgovern.model import Reach, ServiceKey, check_name
from ssgovern.model.hosts import is_loopback, is_url, network_in, port_in, without_brackets
from ssgovern.model.origins import origin_of
from ssgovern.server.node.config.topology import parse_address, parse_candidates, parse_seeds
from ssgovern.server.service.orphaned_instances import RetentionRule
from ssgovern.transport.handshake import SECRETS_MAX

DURABILITY = re.compile(r"interval\(\s*([0-9]{1,6})\s*ms\s*\)")
_SECRET = re.compile(r"[!-~]{16,256}")
_ADMIN_TOKEN = re.compile(r"[0-9a-z]{1,32}:[0-9a-f]{64}")
_ACKS = re.compile(r"all|primary|[1-7]")
_QUOTE = re.compile(r"[“”„‟«»‘’‚‛＂]")
_SPACE = re.compile(r"[\u00a0\u2000-\u200b\u202f\u3000\ufeff]")


def coerce(
    value: object, kind: type, choices: Sequence[str], *, several: bool, secret: bool
) -> object:
    """Convert a value to its key's type if possible; otherwise return it unchanged.

    `choices` lists the allowed values of an enumeration. With `several`, the value may be a list.
    """
    if several and isinstance(value, list) and all(isinstance(element, str) for element in value):
        return ",".join(value)
    if isinstance(value, str):
        # A Kubernetes secret that was made from a file keeps the newline at its end.
        value = value.rstrip("\r\n")
    if secret:
        return value
    if isinstance(value, str) and (kind is not str or choices):
        meant = text.coerce(bare(value), kind, choices)
        return value if isinstance(meant, str) and meant not in choices else meant
    return text.coerce(value, kind)


def bare(text: str) -> str:
    """Strip surrounding whitespace and quotes; `docker --env-file` leaves quotes in values."""
    text = text.strip()
    if len(text) >= 2 and text[0] == text[-1] and text[0] in "\"'":
        return text[1:-1].strip()
    return text


def why_typographic(value: object) -> str:
    """Describe a typographic quote or special space in the value, or return ""."""
    if not isinstance(value, str):
        return ""
    if found := _QUOTE.search(value):
        return f"{found[0]} is a typographic quote, as word processors make them: write \" or '"
    if found := _SPACE.search(value):
        code = f"U+{ord(found[0]):04X}"
        return (
            f"there is a special space in it ({code}), as copied from a web page: type a plain one"
        )
    return ""


# --- validators ------------------------------------------------------------------------------


def printable(text: str) -> str:
    """Check a name or a path."""
    if text and any(sign in text for sign in "\t\n\r\b\f\v"):
        raise ValueError(BACKSLASHES)
    if not text or not text.isprintable():
        raise ValueError
    return text


BACKSLASHES = (
    "a backslash in double quotes begins an escape, as \\n for a new line: write the path in"
    " single quotes, or with /"
)


def path_or_nothing(text: str) -> str:
    """Validate an optional path."""
    return printable(text) if text else ""


def line_or_nothing(text: str) -> str:
    """Validate an optional line of text."""
    if not text.isprintable():
        raise ValueError
    return text


def hosts_to_listen(port_key: str) -> Callable[[str], str]:
    """Return a validator for listen addresses whose port is set by `port_key`."""

    def hosts(text: str) -> str:
        found = [without_brackets(part.strip()) for part in bare(text).split(",")]
        for host in found:
            if not host or not host.isprintable():
                raise ValueError
            if is_url(host):
                raise ValueError(f"only a host belongs here, its port into {port_key}")
            if port_in(host):
                raise ValueError(f"the port belongs into {port_key}")
            if " " in host or "@" in host or why_typographic(host):
                raise ValueError
        return ",".join(dict.fromkeys(found))

    return hosts


def namespace(text: str) -> str:
    """Check the name of a namespace."""
    try:
        check_name("namespace", text)
    except SsGovernError as error:
        raise ValueError(error.message) from None
    return text


def role_names(text: str) -> str:
    """Normalize a comma-separated list of role names by dropping spaces and empty entries."""
    return ",".join(filter(None, map(str.strip, line_or_nothing(bare(text)).split(","))))


def public_url(text: str) -> str:
    """Normalize the console's URL to a browser origin."""
    return origin_of(text) if text else ""


def issuer(text: str) -> str:
    """Check a provider's URL, and accept that of its metadata too."""
    text = bare(text).removesuffix("/.well-known/openid-configuration")
    url = urlsplit(text)
    is_local = url.scheme == "http" and is_loopback(url.hostname or "")
    if text and not (url.hostname and not url.query and (url.scheme == "https" or is_local)):
        raise ValueError
    return text


def roles_by_group(text: str) -> list[tuple[str, str]]:
    """Parse pairs of role and group. A group may be an LDAP name, with commas and equals signs."""
    entries = [part.partition("=") for part in re.split(r"[;\n]", bare(text)) if part.strip()]
    pairs = [(role.strip(), group.strip()) for role, _, group in entries]
    if not all(map(all, pairs)):
        raise ValueError
    return pairs


def sso_roles(text: str) -> str:
    """Check pairs of role and group, and join them by semicolons."""
    return ";".join(map("=".join, roles_by_group(text)))


def networks(text: str) -> str:
    """Check addresses and networks, and join them by commas."""
    return ",".join(str(network_in(part.strip())) for part in text.split(",") if part.strip())


def durability(text: str) -> str:
    """Check the durability mode."""
    text = bare(text).lower()
    if text == "sync":
        return text
    found = DURABILITY.fullmatch(text)
    if found is None or not 1 <= int(found[1]) <= 60_000:
        raise ValueError
    return f"interval({int(found[1])}ms)"


_KEEPING = re.compile(r"([^=\s]+)\s*=\s*([0-9]{1,6})\s*([smhd])")
_UNIT_MS = {"s": 1_000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}


def parse_keeping(text: str) -> tuple[RetentionRule, ...]:
    """Parse the rules for how long a persistent instance is kept after its process is gone.

    The rules are returned in the order in which they are written.
    """
    found = []
    for item in filter(None, map(str.strip, text.split(","))):
        matched = _KEEPING.fullmatch(item)
        parts = matched[1].split("/") if matched else []
        if matched is None or len(parts) > 3 or not all(parts):
            raise ValueError(f'"{item}" is not like staging=1d or prod/orders=12h')
        namespace, *rest = parts
        *group, service = rest or ["*"]
        ms = int(matched[2]) * _UNIT_MS[matched[3]]
        services = Reach([ServiceKey(namespace, group[0] if group else "*", service)])
        found.append(RetentionRule(services, ms))
    return tuple(found)


def keeping(text: str) -> str:
    """Check the retention rules for persistent instances whose process is gone."""
    parse_keeping(text)
    return text


def candidates(text: str) -> str:
    """Validate a list of candidates in the form `1@host:port,2@host:port`."""
    return ",".join(f"{node}@{address}" for node, address in parse_candidates(bare(text)))


def seeds(text: str) -> str:
    """Check the addresses of nodes to join."""
    return ",".join(map(str, parse_seeds(bare(text))))


def advertise(text: str) -> str:
    """Check the address at which others reach the node."""
    return str(parse_address(bare(text))) if text else ""


def secret(text: str) -> str:
    """Check the cluster secret, or both secrets during a rotation."""
    words = dict.fromkeys(text.split())
    if text and not (0 < len(words) <= SECRETS_MAX and all(map(_SECRET.fullmatch, words))):
        raise ValueError
    return " ".join(words)


def admin_tokens(text: str) -> str:
    """Check ids and hashes of tokens."""
    names = [part.strip().lower() for part in bare(text).split(",")] if text else []
    if not all(map(_ADMIN_TOKEN.fullmatch, names)):
        raise ValueError
    return ",".join(names)


def acks(text: str) -> str:
    """Validate the number of copies that must store a write before it is acknowledged."""
    text = bare(text).lower()
    if not _ACKS.fullmatch(text):
        raise ValueError
    return text
