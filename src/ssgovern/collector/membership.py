"""A collector's link to the nodes: its registration, its peers and the rights of senders.

Invariant: the collector accepts nothing until a node has told it whether access control is on. From
then on, it keeps working even while no node is reachable.
"""

from __future__ import annotations

import asyncio
import hashlib
import hmac
import logging
import math
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import NamedTuple

from ssgovern import limits
from ssgovern.capabilities.telemetry import limits as telemetry_limits
from ssgovern.collector.ingest.caches import RecentTable
from ssgovern.errors import (
    ConfigError,
    PermissionDeniedError,
    SsGovernError,
    UnauthenticatedError,
    UnavailableError,
)
from ssgovern.model import Reach
from ssgovern.runtime.hourly_warnings import HourlyWarnings
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.telemetry.collectors import COLLECTORS, find_collectors
from ssgovern.wire.codec import key_from_wire
from ssgovern.wire.pb import telemetry_pb2 as pb

log = logging.getLogger("ssgovern.telemetry")

_ASK_S = 1.0
_NO_TOKEN = (
    "access control is on and no token was sent: send the header `Authorization: Bearer TOKEN` "
    "(OTEL_EXPORTER_OTLP_HEADERS)"
)


class _CachedRights(NamedTuple):
    confirmed_s: float
    asked_s: float
    refusal: str
    writable: Reach


class CollectorMembership:
    """A collector's link to the cluster: its admission, its registration and its senders' rights.

    Use it only from the collector's event loop. `registry` is a client for the namespace in which
    collectors register.
    """

    def __init__(self, registry: Registry) -> None:
        self.registry = registry
        self._client = registry.capability("telemetry")
        self.own = pb.CollectorAddress()
        self.is_ready = False
        """Whether this collector is registered, and was not rejected when a node last answered."""
        self.senders: dict[Callable[[], None], str] = {}
        """For each open connection or stream, the function that ends it, and its sender's token."""
        self._metadata: Mapping[str, str] = {}
        self._is_ephemeral = True
        self._admission: pb.AdmitCollectorResponse | None = None
        self._registered_proof: str | None = None
        self._peers: list[pb.CollectorAddress] = []
        self.ports = frozenset[int]()
        """The HTTP ports of all collectors. The set is replaced whole, for other threads."""
        self._asking: dict[bytes, asyncio.Event] = {}
        """The tokens without usable rights about which a node is being asked."""
        self._rights: RecentTable[bytes, _CachedRights] = RecentTable(
            telemetry_limits.TELEMETRY_TOKENS_MAX
        )

    # --- registering -----------------------------------------------------------------------

    async def admit(self, own: pb.CollectorAddress, needs_access_control: str = "") -> bool:
        """Ask a node to admit this collector; return whether the cluster has access control on.

        A collector that other machines can reach must not run without access control. For such a
        collector, pass its address as `needs_access_control`: this method then raises ConfigError
        if access control is off.
        """
        self.own = own
        found = await self._ask_admission(own.port)
        if needs_access_control and not found.is_access_controlled:
            raise ConfigError(
                f"other machines can reach {needs_access_control}, and the nodes have no access "
                "control: run `ss-govern access init`, or listen on 127.0.0.1; --insecure would "
                "let everybody who reaches it send and read telemetry"
            )
        self._admission = found
        return found.is_access_controlled

    async def _ask_admission(self, port: int) -> pb.AdmitCollectorResponse:
        request = pb.AdmitCollectorRequest(id=self.own.id, host=self.own.host, port=port)
        return await self._client.ask("admit", request, pb.AdmitCollectorResponse, repeatable=True)

    async def register(self, metadata: Mapping[str, str], *, ephemeral: bool) -> None:
        """Register this collector as an instance. The cluster must have admitted it first.

        Unless `ephemeral` is set, the collector stays registered while it is down, so that the
        answers to queries can list it as missing.
        """
        self._metadata, self._is_ephemeral = metadata, ephemeral
        proof = self._admitted().proof
        proofs = {"proof": proof}
        if port := self.own.mapped_port:
            # Senders will send their tokens to this port too, so it needs a proof of its own.
            mapped = await self._ask_admission(port)
            proofs |= {"mapped_port": str(port), "mapped_proof": mapped.proof}
        await self.registry.register(
            COLLECTORS.service,
            host=self.own.host,
            port=self.own.port,
            instance_id=self.own.id,
            ephemeral=ephemeral,
            metadata={**metadata, **proofs},
        )
        self._registered_proof, self.is_ready = proof, True
        await self.peers()

    async def run(self) -> None:
        """Ask the cluster regularly to admit this collector again, until cancelled.

        This is how the collector learns of other collectors, and of changes to access control and
        to secrets. With a new token it asks at once, because its registration is valid only as long
        as the old one.
        """
        last_failure, faults = "", HourlyWarnings(log)
        new_token = self._client.credential.accepted
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(telemetry_limits.TELEMETRY_RIGHTS_MS / 1000.0):
                    await new_token.wait()
            new_token.clear()
            try:
                if await self.admit(self.own) and self._admitted().proof != self._registered_proof:
                    await self.register(self._metadata, ephemeral=self._is_ephemeral)
                last_failure, self.is_ready = "", True
                faults.clear()
            except SsGovernError as error:
                if isinstance(error, UnauthenticatedError | PermissionDeniedError):
                    self.is_ready, self._admission = False, None
                last_failure = error.code.name
                text = "the nodes did not renew this collector's admission: %s"
                faults.fault(error.code, text, error)
            if not last_failure or self._admission is None:
                await self._end_revoked_senders()
            if not last_failure:
                await self.peers()

    async def _end_revoked_senders(self) -> None:
        """End the connections whose token is no longer valid, or all if the collector's is not."""
        for end, token in list(self.senders.items()):
            try:
                await self.writable(token)
            except (UnauthenticatedError, UnavailableError) as error:
                is_over = isinstance(error, UnauthenticatedError) or self._admission is None
                if is_over and self.senders.get(end) == token:
                    del self.senders[end]
                    end()

    def _admitted(self) -> pb.AdmitCollectorResponse:
        if self._admission is None:
            raise UnavailableError("no node has admitted this collector yet: see its log")
        return self._admission

    # --- queries ---------------------------------------------------------------------------

    @property
    def query_key(self) -> str:
        """The token for queries to other collectors."""
        return self._admitted().query_keys[0]

    def check_query_key(self, key: str, *, always: bool = False) -> None:
        """Raise UnauthenticatedError unless a query comes from a node or a collector.

        Without access control, the key is checked only with `always`.
        """
        admission = self._admitted()
        if (always or admission.is_access_controlled) and not any(
            hmac.compare_digest(key.encode(), query_key.encode())
            for query_key in admission.query_keys
        ):
            raise UnauthenticatedError("only nodes may query a collector: use a node's HTTP API")

    async def peers(self) -> list[pb.CollectorAddress]:
        """Return the other collectors, or the last known ones if no node answers."""
        try:
            found = await find_collectors(self._client, timeout=_ASK_S)
        except SsGovernError as error:
            log.debug("using the last known collectors: %s", error)
        else:
            self._peers = [collector for collector in found if collector.id != self.own.id]
        ports = (
            port
            for member in (self.own, *self._peers)
            for port in (member.port, member.mapped_port)
        )
        self.ports = frozenset(filter(None, ports))
        return self._peers

    # --- senders ---------------------------------------------------------------------------

    async def writable(self, token: str) -> Reach | None:
        """Return the services for which a token may send telemetry; None means all.

        Raises UnauthenticatedError, or UnavailableError if no node can be asked.
        """
        if not self._admitted().is_access_controlled:
            return None
        if not token:
            raise UnauthenticatedError(_NO_TOKEN)
        token = token[: limits.ACCESS_TOKEN_BYTES_MAX + 1]
        digest = hashlib.blake2s(token.encode()).digest()
        if (asking := self._asking.get(digest)) is not None:
            # Thousands of agents may share a token, and all arrive when the collector starts.
            await asking.wait()
        now_s = asyncio.get_running_loop().time()
        rights = self._rights.get(digest) or _CachedRights(-math.inf, -math.inf, "", Reach(()))
        is_usable = now_s - rights.confirmed_s < telemetry_limits.TELEMETRY_STALE_RIGHTS_MS / 1000.0
        if not is_usable or now_s - rights.asked_s >= telemetry_limits.TELEMETRY_RIGHTS_MS / 1000.0:
            if is_usable:
                # Update `asked_s` before asking a node, so that other requests with this token keep
                # using the cached rights instead of asking too.
                self._rights.put(digest, rights._replace(asked_s=now_s))
            elif asking is not None:
                raise UnavailableError("cannot check the token: no node has answered")
            else:
                self._asking[digest] = asyncio.Event()
            try:
                rights = await self._ask_rights(token, now_s)
                self._rights.put(digest, rights)
            except SsGovernError as error:
                if not is_usable:
                    raise UnavailableError(f"cannot check the token: {error.message}") from None
            finally:
                if not is_usable:
                    self._asking.pop(digest).set()
        if rights.refusal:
            raise UnauthenticatedError(rights.refusal)
        return rights.writable

    async def _ask_rights(self, token: str, now_s: float) -> _CachedRights:
        found = await self._client.ask(
            "sender_rights",
            pb.SenderRightsRequest(token=token),
            pb.SenderRightsResponse,
            repeatable=True,
            timeout=_ASK_S,
        )
        return _CachedRights(now_s, now_s, found.refusal, Reach(map(key_from_wire, found.services)))
