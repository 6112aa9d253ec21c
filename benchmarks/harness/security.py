"""TLS and access control for the servers of a case, and for all of its connections.

The production checklist demands both, so the registry is measured with them. The state is global,
because a case starts servers and opens connections in many places. Outside `secured`, every
function here gives the plain variant.
"""

import asyncio
import contextlib
import datetime
import os
import shutil
import ssl
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ssgovern.server.node.tls.certificates import issue, make_ca, write_pem
from ssgovern.server.service.access import new_token
from ssgovern.transport.tls import Trust, dial_tls
from ssgovern.transport.tls_context import dialling_context


@dataclass(frozen=True, slots=True)
class Papers:
    """One ECDSA P-256 certificate for all servers, and a token that may register anywhere."""

    ca: Path
    cert: Path
    key: Path
    secret: Path
    token: str
    token_hash: str
    context: ssl.SSLContext

    def trust(self, host: str, _port: int) -> Trust:
        return Trust(self.context, host)


_current: list[Papers] = []


def papers() -> Papers | None:
    """Return the papers of the running case, if it is secured."""
    return _current[0] if _current else None


@contextlib.contextmanager
def secured(directory: Path) -> Iterator[None]:
    """Secure what is started and dialled during the block."""
    directory.mkdir()
    ca, cert, key = directory / "ca.pem", directory / "node.pem", directory / "node.key"
    now = datetime.datetime.now(datetime.UTC)
    authority = make_ca("benchmark", now)
    write_pem(authority, ca, directory / "ca.key")
    write_pem(issue(authority, "node", ["127.0.0.1", "localhost"], now, server=True), cert, key)
    secret = directory / "cluster.secret"
    secret.touch(0o600)
    secret.write_text(os.urandom(32).hex())
    context = dialling_context(str(ca), None)
    context.set_alpn_protocols(["h2", "http/1.1"])
    made = new_token(os.urandom)
    _current.append(
        Papers(ca, cert, key, secret, made.text, f"{made.id}:{made.hash.hex()}", context)
    )
    try:
        yield
    finally:
        _current.clear()
        shutil.rmtree(directory)


def node_flags(*, clustered: bool = False) -> list[str]:
    """Return the flags of `ss-govern server`."""
    if (found := papers()) is None:
        return []
    flags = [f"--tls-cert={found.cert}", f"--tls-key={found.key}", f"--tls-ca={found.ca}"]
    flags.append(f"--access-admin-token-hash={found.token_hash}")
    return [*flags, f"--cluster-secret-file={found.secret}"] if clustered else flags


def token() -> str:
    """Return the token for a hello; empty without access control."""
    return found.token if (found := papers()) else ""


def sdk_options() -> dict[str, Any]:
    """Return the arguments of `ssgovern.connect`."""
    return {"tls": str(found.ca), "token": found.token} if (found := papers()) else {}


async def dial[P: asyncio.Protocol](make: Callable[[], P], host: str, port: int) -> P:
    """Connect, and return the protocol."""
    if (found := papers()) is not None:
        return await dial_tls(make, host, port, found)
    return (await asyncio.get_running_loop().create_connection(make, host, port))[1]
