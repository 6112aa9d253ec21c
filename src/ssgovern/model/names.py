"""Service names and their validation.

A name is any printable text without white space, so Dubbo, Spring, Nacos and Chinese names all fit.
It must not contain the wildcards `*` and `?` or the key separator `@@`. Instance ids may contain
`@@`, as Nacos's do.

Only requests are validated. Log replay and replication are not, so limits may differ between
versions.
"""

from __future__ import annotations

import shlex
from dataclasses import dataclass
from functools import lru_cache
from typing import NamedTuple

from ssgovern import limits
from ssgovern.errors import InvalidArgumentError, LimitExceededError
from ssgovern.input_problems import InputProblem

DEFAULT_NAMESPACE = "default"
SYSTEM_NAMESPACE = "ssg-system"
"""Holds the services and items of ss-govern itself, whose names start with `ssg-`."""
DEFAULT_GROUP = "default"
LINK_REPORTS_GROUP = "ssg-sites"
"""In each namespace, holds the reports of the links to other sites, as instances."""
GATEWAYS_GROUP = "ssg-gateways"
"""In each namespace, holds a persistent instance for each gateway that checks API keys."""
RECORD_GROUPS = frozenset(
    {GATEWAYS_GROUP, "ssg-elections", "consul-nodes", "consul-sessions", "zookeeper-sessions"}
)
"""The groups whose instances are a feature's own records, and stand for no running process."""


class ServiceKey(NamedTuple):
    """The full name of a service."""

    namespace: str
    group: str
    service: str

    def __str__(self) -> str:
        return f"{self.namespace}/{self.group}/{self.service}"


@dataclass(frozen=True, slots=True)
class Pattern:
    """All services of a namespace and group whose names start with `prefix`.

    This is not a named tuple, because it would then compare equal to a `ServiceKey` with the same
    fields.
    """

    namespace: str
    group: str
    prefix: str

    def matches(self, key: ServiceKey) -> bool:
        """Whether the pattern matches a service."""
        return (
            key.namespace == self.namespace
            and key.group == self.group
            and key.service.startswith(self.prefix)
        )

    def __str__(self) -> str:
        return f"{self.namespace}/{self.group}/{self.prefix}*"


def place_options(namespace: str, group: str = DEFAULT_GROUP) -> str:
    """Return the options that a suggested command needs outside the default namespace and group."""
    options = ("-n", namespace, DEFAULT_NAMESPACE), ("-g", group, DEFAULT_GROUP)
    return "".join(f" {flag} {shlex.quote(name)}" for flag, name, usual in options if name != usual)


def check_name(field: str, name: str) -> None:
    """Raise unless `name` may name a namespace, group or service."""
    _check_word(field, name, limits.NAME_CHARS_MAX)
    if "@@" in name:
        raise InvalidArgumentError(f"{field} {name!r}: '@@' is not allowed", field=field)


def check_instance_id(instance_id: str) -> None:
    """Raise unless an instance may have this id."""
    _check_word("instance id", instance_id, limits.INSTANCE_ID_CHARS_MAX)


def _check_word(field: str, word: str, chars_max: int) -> None:
    if not word:
        raise InvalidArgumentError(f"{field} is empty", field=field)
    if len(word) > chars_max:
        raise LimitExceededError(
            f"{field} has {len(word)} characters: at most {chars_max} are allowed",
            field=field,
            limit=chars_max,
        )
    _check_printable(field, word)
    if " " in word or "*" in word or "?" in word:
        raise InvalidArgumentError(InputProblem.UNFIT_NAME(word, field=field), field=field)


def check_prefix(field: str, prefix: str) -> None:
    """Raise unless `prefix` is empty or a valid start of a service name."""
    if prefix:
        check_name(field, prefix)


def check_text(field: str, text: str, bytes_max: int) -> None:
    """Raise unless `text` is printable and at most `bytes_max` bytes long in UTF-8."""
    _check_printable(field, text)
    if len(text) > bytes_max or (not text.isascii() and len(text.encode()) > bytes_max):
        raise LimitExceededError(
            f"{field} is longer than {bytes_max} bytes", field=field, limit=bytes_max
        )


def _check_printable(field: str, text: str) -> None:
    if not text.isprintable():
        raise InvalidArgumentError(
            f"{field} {text[:80]!r}: only printable characters are allowed", field=field
        )


def check_key(key: ServiceKey) -> None:
    """Raise unless all three parts of a key are valid names."""
    valid_key(*key)


@lru_cache(maxsize=limits.NAMES_CACHED_MAX)
def valid_key(namespace: str, group: str, service: str) -> ServiceKey:
    """Return a service key, or raise if a part is invalid. Valid keys are cached."""
    check_name("namespace", namespace)
    check_name("group", group)
    check_name("service", service)
    return ServiceKey(namespace, group, service)
