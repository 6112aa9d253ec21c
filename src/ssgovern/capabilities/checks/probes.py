"""Performs one HTTP, TCP or gRPC probe.

Invariants: a probe connects only to addresses that the policy permits, and never resolves a name
twice for one request; the same holds for each redirect that it follows; it uses no proxy; its time
and the bytes that it reads are bounded; no text from the target reaches the output, because every
reader of the service can see the output.
"""

from __future__ import annotations

import asyncio
import errno
import os
import socket
import ssl
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import cache
from importlib import import_module
from ipaddress import IPv4Address, IPv6Address
from typing import NamedTuple
from urllib.parse import urljoin

from ssgovern.capabilities.checks import limits
from ssgovern.capabilities.checks.scheduler import CheckResult
from ssgovern.errors import InvalidArgumentError
from ssgovern.model.health import ProbeTarget, parse_target
from ssgovern.model.hosts import Address, address_in, folded
from ssgovern.server.service.health import TargetPolicy, literal_addresses
from ssgovern.transport.http_probe import LINE_BYTES_MAX, status_of
from ssgovern.wire.handmade import varint
from ssgovern.wire.pb import model_pb2

TIMED_OUT = "no answer within"
"""The start of the output of a probe that timed out."""

_PASSING = model_pb2.CHECK_STATE_PASSING
_CRITICAL = model_pb2.CHECK_STATE_CRITICAL
_MESSAGE_BYTES_MAX = 4096
_ADDRESSES_MAX = 4
_REQUESTS_MAX = 10
_HOST_NAME_ADDRESS = "127.0.1.1"
"""On Debian and Ubuntu, the machine's own name resolves to this address."""
_LOOKUP_THREADS = 16
_LOOKUP_QUEUED_S_MAX = 0.5
_OUT_OF_RESOURCES = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)
_GRPC_STATUSES = {
    b"\x08\x01": "SERVING",
    b"\x08\x02": "NOT_SERVING",
    b"\x08\x03": "SERVICE_UNKNOWN",
}
"""Status names, keyed by the encoded `grpc.health.v1.HealthCheckResponse`."""

Resolve = Callable[[str], Awaitable[list[str]]]
"""Returns the addresses of a host name, or an empty list if the name does not resolve."""


class _Redirect(NamedTuple):
    status: int
    location: str


class NameLookups:
    """Resolves names in a dedicated thread pool, so that slow lookups delay nothing else."""

    def __init__(self) -> None:
        self._threads: ThreadPoolExecutor | None = None

    async def resolve(self, host: str) -> list[str]:
        """Return a name's addresses, if it has any. Raises OSError if all threads stay busy."""
        if self._threads is None:
            self._threads = ThreadPoolExecutor(_LOOKUP_THREADS, "check lookups")
        lookup = self._threads.submit(socket.getaddrinfo, host, None, 0, socket.SOCK_STREAM)
        answer = asyncio.wrap_future(lookup)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(_LOOKUP_QUEUED_S_MAX):
                    await asyncio.shield(answer)
            # `cancel` succeeds only if the lookup has still not started. That means that all
            # threads are busy.
            if lookup.cancel():
                raise OSError(errno.ENOBUFS, "all threads for name lookups are busy")
            found = await answer
        except socket.gaierror, UnicodeError:
            return []
        finally:
            answer.cancel()
        return list(dict.fromkeys(str(address_info[4][0]) for address_info in found))

    def close(self) -> None:
        """Shut down the thread pool without waiting for it."""
        if self._threads is not None:
            self._threads.shutdown(wait=False, cancel_futures=True)
            self._threads = None


def is_own_address(address: IPv4Address | IPv6Address) -> bool:
    """Whether an address belongs to this machine. Sends nothing."""
    if str(address) == _HOST_NAME_ADDRESS:
        return True
    family = socket.AF_INET if address.version == 4 else socket.AF_INET6
    # The route's source is the address itself only if it is local. `bind` would be no proof:
    # with `ip_nonlocal_bind`, it accepts every address.
    try:
        with socket.socket(family, socket.SOCK_DGRAM) as routed:
            routed.connect((str(address), 9))
            return address_in(routed.getsockname()[0]) == address
    except OSError:
        return False


def timeout_ms_of(check: model_pb2.Check) -> int:
    """Return how long a check's probe waits for its target."""
    return check.timeout_ms or limits.CHECK_TIMEOUT_MS_DEFAULT


async def probe(
    check: model_pb2.Check, policy: TargetPolicy, resolve: Resolve
) -> CheckResult | None:
    """Probe a check's target. Return None if this node lacks the resources to try."""
    try:
        target = parse_target(check.kind, check.target)
    except InvalidArgumentError as error:
        # A target that was accepted can still fail to parse here, because the node that accepted it
        # may run a Python version that parses URLs differently.
        return CheckResult(_CRITICAL, f"not probed: {error.message}")
    timeout_s = timeout_ms_of(check) / 1000.0
    if check.kind == model_pb2.CHECK_KIND_GRPC:
        await _load_grpc()
    deadline = asyncio.get_running_loop().time() + timeout_s
    try:
        return await _follow(check, target, policy, resolve, deadline)
    except TimeoutError:
        return CheckResult(_CRITICAL, f"{TIMED_OUT} {timeout_s:g} s")
    except OSError as error:
        is_ours = error.errno in _OUT_OF_RESOURCES and not isinstance(error, ssl.SSLError)
        return None if is_ours else CheckResult(_CRITICAL, _reason(error))


async def _follow(
    check: model_pb2.Check,
    target: ProbeTarget,
    policy: TargetPolicy,
    resolve: Resolve,
    deadline: float,
) -> CheckResult:
    """Probe the target, and then each target to which it redirects."""
    for redirects in range(_REQUESTS_MAX):
        host = target.address.host
        shown = "the host of a redirect" if redirects else host
        async with asyncio.timeout_at(deadline):
            resolved = literal_addresses(host) or await resolve(host)
        if not resolved:
            name = shown if redirects else f"the name {host}"
            return CheckResult(_CRITICAL, f"{name} does not resolve")
        addresses = policy.permitted(host, resolved, check.origin)[:_ADDRESSES_MAX]
        if not addresses:
            return CheckResult(
                _CRITICAL,
                f"not probed: {shown} is neither the address that registered the check nor in "
                "checks.allowed_networks",
            )
        result = await _try_each(check, target, addresses, deadline)
        if not isinstance(result, _Redirect):
            return result
        try:
            check, target = _redirected(check, target, result)
        except InvalidArgumentError, ValueError:
            return CheckResult(_CRITICAL, f"HTTP {result.status}: the redirect's URL is invalid")
    return CheckResult(_CRITICAL, f"stopped after {_REQUESTS_MAX} redirects")


def _redirected(
    check: model_pb2.Check, target: ProbeTarget, redirect: _Redirect
) -> tuple[model_pb2.Check, ProbeTarget]:
    """Return the request that follows a redirect, and its target."""
    moved = model_pb2.Check()
    moved.CopyFrom(check)
    moved.target = urljoin(check.target, redirect.location)
    new = parse_target(moved.kind, moved.target)
    if redirect.status < 307:
        moved.method, moved.body = "HEAD" if check.method == "HEAD" else "GET", ""
    is_other_host = folded(new.address.host) != folded(target.address.host)
    if is_other_host or (target.is_https and not new.is_https):
        # Headers and body may hold credentials that are meant for the first host only.
        moved.headers.clear()
        moved.body = ""
    return moved, new


async def _try_each(
    check: model_pb2.Check, target: ProbeTarget, addresses: list[str], deadline: float
) -> CheckResult | _Redirect:
    """Probe the first address that accepts a connection.

    A name may have several addresses, and the target may listen on only one of them.
    """
    attempt = _call_grpc if check.kind == model_pb2.CHECK_KIND_GRPC else _connect
    errors: list[OSError] = []
    for address in addresses:
        try:
            return await attempt(check, target, address, deadline)
        except ssl.SSLError, TimeoutError:
            raise
        except OSError as error:
            errors.append(error)
    raise errors[0]


def _reason(error: OSError) -> str:
    if isinstance(error, ssl.SSLCertVerificationError):
        return "TLS: the certificate is not trusted for this host"
    if isinstance(error, ssl.SSLError):
        return "TLS: the handshake failed"
    return os.strerror(error.errno) if error.errno and error.errno > 0 else "the connection failed"


@cache
def _tls_context(*, verify: bool) -> ssl.SSLContext:
    if verify:
        return ssl.create_default_context()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


# --- TCP and HTTP -------------------------------------------------------------------------


async def _connect(
    check: model_pb2.Check, target: ProbeTarget, address: str, deadline: float
) -> CheckResult | _Redirect:
    is_http = check.kind == model_pb2.CHECK_KIND_HTTP
    is_tls = target.is_https if is_http else check.tls
    async with asyncio.timeout_at(deadline):
        stream = await asyncio.open_connection(
            address,
            target.address.port,
            ssl=_tls_context(verify=not check.tls_skip_verify) if is_tls else None,
            server_hostname=target.address.host.removesuffix(".") if is_tls else None,
            limit=LINE_BYTES_MAX,
        )
    if not is_http:
        stream[1].transport.abort()
        return CheckResult(_PASSING, "connected")
    headers = {"Host": str(target.address), "User-Agent": "ss-govern check", "Accept": "*/*"}
    for name, value in sorted(check.headers.items()):
        headers.pop(name.title(), None)
        headers[name] = value
    method, body = check.method or "GET", check.body.encode()
    locations: list[str] = []
    status = await status_of(
        stream,
        target.path,
        headers,
        method=method,
        body=body,
        deadline=deadline,
        on_redirect=locations.append if check.follow_redirects else None,
    )
    return _Redirect(status, locations[0]) if locations else _http_result(status)


def _http_result(status: int) -> CheckResult:
    if not status:
        return CheckResult(_CRITICAL, "the response is not HTTP")
    if status < 300:
        return CheckResult(_PASSING, f"HTTP {status}")
    if status < 400:
        return CheckResult(_CRITICAL, f"HTTP {status}: redirects are not followed")
    state = model_pb2.CHECK_STATE_WARNING if status == 429 else _CRITICAL
    return CheckResult(state, f"HTTP {status}")


# --- gRPC ---------------------------------------------------------------------------------


async def _load_grpc() -> None:
    """Import the library in a thread: the first import would stall the event loop."""
    await asyncio.get_running_loop().run_in_executor(None, import_module, "grpc.aio")


async def _call_grpc(
    check: model_pb2.Check, target: ProbeTarget, address: str, deadline: float
) -> CheckResult:
    import grpc

    where = f"{'ipv6' if ':' in address else 'ipv4'}:{Address(address, target.address.port)}"
    options = [
        ("grpc.default_authority", str(target.address)),
        ("grpc.enable_http_proxy", 0),
        ("grpc.enable_retries", 0),
        ("grpc.max_receive_message_length", _MESSAGE_BYTES_MAX),
        # Use a private connection pool. gRPC's shared pool would remember earlier failures, and
        # would back off instead of connecting.
        ("grpc.use_local_subchannel_pool", 1),
    ]
    channel = (
        grpc.aio.secure_channel(where, grpc.ssl_channel_credentials(), options)
        if check.tls
        else grpc.aio.insecure_channel(where, options)
    )
    service = target.path.encode()
    try:
        async with channel, asyncio.timeout_at(deadline):
            call: grpc.aio.UnaryUnaryMultiCallable[bytes, bytes]
            call = channel.unary_unary("/grpc.health.v1.Health/Check")
            response = await call(b"\x0a" + varint(len(service)) + service)
    except grpc.aio.AioRpcError as error:
        if error.code() is grpc.StatusCode.UNAVAILABLE:
            raise ConnectionError from None
        return CheckResult(_CRITICAL, f"gRPC error {error.code().name}")
    status = _GRPC_STATUSES.get((response or b"")[:2], "UNKNOWN")
    return CheckResult(_PASSING if status == "SERVING" else _CRITICAL, f"gRPC {status}")
