"""Anybody can compute the secret of a port's lease, so the secret alone must not keep it alive."""

from __future__ import annotations

import hashlib
from itertools import count
from pathlib import Path

import httpx
import pytest
from support.foreign import ADMIN, GUARDED, Served, with_protocols
from support.ports import free_port

import ssgovern
from ssgovern.errors import PermissionDeniedError
from ssgovern.model import ServiceKey, shard_of
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.sdk.client.registrations.registrar import LeaseGrant, LeaseRegistrar
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.server.api.http.endpoints.leases import token_of
from ssgovern.wire.pb import model_pb2, native_pb2

THEIRS = ServiceKey("default", "default", "orders")
_CANDIDATES = (THEIRS._replace(service=f"mine-{number}") for number in count())
MINE = next(key for key in _CANDIDATES if shard_of(*key) == shard_of(*THEIRS))
"""A service in the same shard, which is all that a renewal has to name."""
SECRET = hashlib.sha256("\0".join(("nacos", *THEIRS, "h:1", "")).encode()).digest()[:16]
INSTANCE = {"host": "h", "port": 2}


async def token_for(served: Served, key: ServiceKey) -> str:
    access = AccessAdministration(served.registry)
    await access.set_role(key.service, [(key.namespace, key.service, ("register", "read"))])
    return (await access.create_token(roles=[key.service])).token


async def register_through_nacos(served: Served) -> None:
    query = {"serviceName": "orders", "ip": "h", "port": "1", "accessToken": ADMIN.text}
    response = await served.http["nacos"].post("/nacos/v1/ns/instance", params=query)
    assert response.text == "ok"


def test_only_its_own_team_keeps_a_ports_lease_alive(tmp_path: Path) -> None:
    """Regression: a token for any other service could renew it, natively and over HTTP."""
    http_port = free_port()

    async def body(served: Served) -> None:
        mine, theirs = await token_for(served, MINE), await token_for(served, THEIRS)
        await register_through_nacos(served)
        address, lease = "{}:{}".format(*served.node.server.address), LeaseGrant(SECRET)

        outsider = ClusterClient(lambda: ssgovern.connect(address, token=mine))
        owner = ClusterClient(lambda: ssgovern.connect(address, token=theirs))
        try:
            for named in (MINE, THEIRS):
                with pytest.raises(PermissionDeniedError, match="'register' for default/"):
                    await LeaseRegistrar(outsider).renew(named, lease)
            with pytest.raises(PermissionDeniedError):
                await LeaseRegistrar(outsider).register(MINE, model_pb2.Instance(**INSTANCE), lease)
            assert await LeaseRegistrar(owner).renew(THEIRS, lease)
        finally:
            await outsider.close()
            await owner.close()
        audited = served.node.audit.page(native_pb2.AuditRequest()).entries
        assert [entry.action for entry in audited if entry.outcome == "permission_denied"] == [
            "register",
            "renew",
            "renew",
        ]

        base = f"http://127.0.0.1:{http_port}/api/v1"
        async with httpx.AsyncClient(base_url=base, trust_env=False, verify=False) as http:

            async def is_renewed(token: str, key: ServiceKey, lease_token: str) -> bool:
                asked = {"leases": [{**key._asdict(), "lease": lease_token}]}
                response = await http.post("/leases/renew", json=asked, headers=bearer(token))
                return bool(response.json()["results"][0]["renewed"])

            computed = {**bearer(mine), "lease": token_of(SECRET)}
            path = f"/namespaces/default/services/default/{MINE.service}/instances/a"
            assert (await http.put(f"{path}/lease", headers=computed)).status_code == 403
            assert (await http.put(path, json=INSTANCE, headers=computed)).status_code == 403
            assert not await is_renewed(mine, THEIRS, token_of(SECRET))
            assert await is_renewed(theirs, THEIRS, token_of(SECRET))

            # The secret of an HTTP client's lease is random, so it still authorizes a renewal.
            made = await http.put(path, json=INSTANCE, headers=bearer(mine))
            assert await is_renewed(theirs, MINE, made.json()["lease"]["token"])

    with_protocols(tmp_path, "nacos", body, {**GUARDED, "http.port": str(http_port)})


def bearer(token: str) -> dict[str, str]:
    return {"authorization": f"Bearer {token}"}
