"""Health checks that the registry runs for an instance, and their validation. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from types import MappingProxyType
from typing import NamedTuple, Self, TypedDict, Unpack
from urllib.parse import urlsplit

from ssgovern import limits
from ssgovern.errors import InvalidArgumentError, LimitExceededError
from ssgovern.model.hosts import Address, is_any
from ssgovern.model.names import check_text

_NO_HEADERS: Mapping[str, str] = MappingProxyType({})
_VISIBLE = re.compile(r"[!-~]*")
_HOST = re.compile(r"[a-z0-9_-]{1,63}(\.[a-z0-9_-]{1,63})*\.?|[0-9a-f.]*:[0-9a-f:.]+")
_METHOD = re.compile(r"[A-Z]{0,16}")
_HEADER_NAME = re.compile(r"[A-Za-z0-9!#$%&'*+.^_`|~-]+")
_HEADER_VALUE = re.compile(r"[\t -~]*")
_FRAMING_HEADERS = ("connection", "content-length", "transfer-encoding")


class CheckKind(IntEnum):
    """How a check gets its result."""

    TTL = 0
    HTTP = 1
    TCP = 2
    GRPC = 3


class CheckState(IntEnum):
    """The result of a check. Only CRITICAL makes an instance unhealthy."""

    CRITICAL = 0
    WARNING = 1
    PASSING = 2


class _ProbeOptions(TypedDict, total=False):
    id: str
    state: CheckState
    tls_skip_verify: bool
    failures_before_critical: int
    passes_before_passing: int


@dataclass(frozen=True, slots=True)
class HealthCheck:
    """A check and its latest result. Create one with `ttl`, `http`, `tcp` or `grpc`.

    When an instance is registered, `state` is the check's state until its first result arrives. The
    registry never returns `headers` and `body`.
    """

    id: str = ""
    """Unique within the instance. The default is the kind, such as `http`."""
    kind: CheckKind = CheckKind.TTL
    target: str = ""
    interval_ms: int = 10_000
    """The time between probes. For a TTL check, how long a reported result stays valid."""
    timeout_ms: int = 0
    method: str = ""
    headers: Mapping[str, str] = field(default_factory=lambda: _NO_HEADERS, repr=False)
    body: str = field(default="", repr=False)
    tls: bool = False
    tls_skip_verify: bool = False
    failures_before_critical: int = 0
    passes_before_passing: int = 0
    state: CheckState = CheckState.CRITICAL
    output: str = ""

    @classmethod
    def ttl(cls, seconds: float, *, id: str = "", state: CheckState = CheckState.CRITICAL) -> Self:  # noqa: A002
        """Return a check that turns critical unless it is reported within `seconds`."""
        return cls(id=id, interval_ms=_ms("seconds", seconds), state=state)

    @classmethod
    def http(
        cls,
        url: str,
        *,
        interval: float = 10.0,
        timeout: float = 0.0,
        method: str = "",
        headers: Mapping[str, str] = _NO_HEADERS,
        body: str = "",
        **options: Unpack[_ProbeOptions],
    ) -> Self:
        """Return a check that requests a URL, or a path such as `/health` on the instance."""
        return cls(
            kind=CheckKind.HTTP,
            target=url,
            interval_ms=_ms("interval", interval),
            timeout_ms=_ms("timeout", timeout),
            method=method,
            headers=headers,
            body=body,
            **options,
        )

    @classmethod
    def tcp(
        cls,
        address: str = "",
        *,
        interval: float = 10.0,
        timeout: float = 0.0,
        tls: bool = False,
        **options: Unpack[_ProbeOptions],
    ) -> Self:
        """Return a check that connects to `host:port`, by default that of the instance."""
        return cls(
            kind=CheckKind.TCP,
            target=address,
            interval_ms=_ms("interval", interval),
            timeout_ms=_ms("timeout", timeout),
            tls=tls,
            **options,
        )

    @classmethod
    def grpc(
        cls,
        target: str = "",
        *,
        interval: float = 10.0,
        timeout: float = 0.0,
        tls: bool = False,
        **options: Unpack[_ProbeOptions],
    ) -> Self:
        """Return a check that calls the gRPC health service at `host:port/service`.

        Both the address and the service are optional; the default address is that of the instance.
        """
        return cls(
            kind=CheckKind.GRPC,
            target=target,
            interval_ms=_ms("interval", interval),
            timeout_ms=_ms("timeout", timeout),
            tls=tls,
            **options,
        )


def _ms(name: str, seconds: object) -> int:
    if not isinstance(seconds, int | float) or not 0 <= seconds * 1000 < 2**32:
        raise InvalidArgumentError(f"{name} {seconds!r}: give a number of seconds", field=name)
    return int(seconds * 1000)


class ProbeTarget(NamedTuple):
    """The parts of a check's target. `path` is the HTTP request target or the gRPC service."""

    address: Address
    path: str
    is_https: bool = False


def full_target(kind: int, target: str, instance: Address) -> str:
    """Prefix a target with its instance's address, unless the target has an address."""
    if kind == CheckKind.TTL or target[:1] not in ("", "/"):
        return target
    return f"http://{instance}{target}" if kind == CheckKind.HTTP else f"{instance}{target}"


def parse_target(kind: int, target: str) -> ProbeTarget:
    """Parse the full target of an HTTP, TCP or gRPC check. Raises InvalidArgumentError."""
    is_http = kind == CheckKind.HTTP
    try:
        if len(target) > limits.CHECK_TARGET_BYTES_MAX or not _VISIBLE.fullmatch(target):
            raise ValueError
        url = urlsplit(target if is_http else f"//{target}")
        host, port = url.hostname or "", url.port
    except ValueError:
        raise _bad_target(kind) from None
    if is_http and port is None:
        port = {"http": 80, "https": 443}.get(url.scheme)
    path = (url.path or "/") + (f"?{url.query}" if url.query else "") if is_http else url.path[1:]
    if (
        not port
        or not _HOST.fullmatch(host)
        or is_any(host)
        or "@" in url.netloc
        or (is_http and url.scheme not in ("http", "https"))
        or (kind == CheckKind.TCP and target != url.netloc)
    ):
        raise _bad_target(kind)
    return ProbeTarget(Address(host, port), path, url.scheme == "https")


def _bad_target(kind: int) -> InvalidArgumentError:
    # The error does not repeat the target, because the target may contain a password.
    like = {
        CheckKind.HTTP: "http://10.0.0.1:8080/health or /health, without a user or password",
        CheckKind.TCP: "10.0.0.1:8080",
    }.get(CheckKind(kind), "10.0.0.1:8080 or 10.0.0.1:8080/service")
    return _invalid(f"the target of a check of kind {CheckKind(kind).name} must be like {like}")


def validate_checks(checks: Sequence[HealthCheck], instance: Address) -> None:
    """Raise unless these checks are valid for a registration of the instance at this address."""
    check_count(len(checks))
    for check in checks:
        if not check.id:
            raise _invalid("a check has no id")
        check_text("check id", check.id, limits.CHECK_ID_BYTES_MAX)
        _validate_numbers(check)
        if check.kind is not CheckKind.HTTP and (check.method or check.headers or check.body):
            raise _invalid(f"check {check.id!r}: only HTTP checks have a method, headers or a body")
        if check.kind is CheckKind.TTL:
            if check.target:
                raise _invalid(f"check {check.id!r}: a TTL check has no target")
            continue
        parse_target(check.kind, full_target(check.kind, check.target, instance))
        _validate_request(check)
    if len({check.id for check in checks}) < len(checks):
        raise _invalid("two checks have the same id: give each its own")


def check_count(count: int) -> None:
    """Raise unless an instance may have this many checks."""
    most = limits.CHECKS_PER_INSTANCE_MAX
    if count > most:
        raise LimitExceededError(
            f"{count} checks: at most {most} per instance are allowed", field="checks", limit=most
        )


def _validate_numbers(check: HealthCheck) -> None:
    for name, least, most in (
        ("interval_ms", limits.CHECK_INTERVAL_MS_MIN, limits.CHECK_INTERVAL_MS_MAX),
        ("timeout_ms", 0, limits.CHECK_TIMEOUT_MS_MAX),
        ("failures_before_critical", 0, limits.CHECK_STREAK_MAX),
        ("passes_before_passing", 0, limits.CHECK_STREAK_MAX),
    ):
        value = getattr(check, name)
        if not least <= value <= most:
            raise _invalid(f"check {check.id!r}: {name} is {value}, allowed are {least} to {most}")


def _validate_request(check: HealthCheck) -> None:
    if check.kind is CheckKind.GRPC and check.tls and check.tls_skip_verify:
        raise _invalid(
            f"check {check.id!r}: a gRPC check cannot skip the verification of the certificate: "
            "use a TCP check with TLS"
        )
    if not _METHOD.fullmatch(check.method) or check.method == "CONNECT":
        raise _invalid(f"check {check.id!r}: the method must be like GET or POST")
    for name, value in check.headers.items():
        if not (_HEADER_NAME.fullmatch(name) and _HEADER_VALUE.fullmatch(value)):
            raise _invalid(f"check {check.id!r}: header {name[:50]!r} must be one line of ASCII")
        if name.lower() in _FRAMING_HEADERS:
            raise _invalid(f"check {check.id!r}: leave out the header {name}, the node sets it")
    size = len(check.body.encode()) + sum(len(a) + len(b) for a, b in check.headers.items())
    most = limits.CHECK_REQUEST_BYTES_MAX
    if size > most:
        raise LimitExceededError(
            f"check {check.id!r}: headers and body have more than {most} bytes",
            field="checks",
            limit=most,
        )


def bounded_output(output: str) -> str:
    """Cut a check's output to `limits.CHECK_OUTPUT_BYTES_MAX`."""
    most = limits.CHECK_OUTPUT_BYTES_MAX
    return output[:most].encode(errors="replace")[:most].decode(errors="ignore")


def _invalid(message: str) -> InvalidArgumentError:
    return InvalidArgumentError(message, field="checks")
