"""The SDK's usual requests stay on the compiled path, with and without access control."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from support.nodes import Stage, for_real

import ssgovern
from ssgovern.core.controller.access import AccessState, Grant, Role, Token
from ssgovern.core.registry.state import ShardState
from ssgovern.errors import PermissionDeniedError
from ssgovern.server.service.access import new_token
from ssgovern.server.service.registry import RegistryService

ROLE = Role("payers", (Grant("default", "pay*", ("register", "read")),))


def must_not_run(*_arguments: object) -> None:
    pytest.fail("a usual request fell back to Python")


@pytest.mark.usefixtures("twins")
@pytest.mark.parametrize("is_guarded", [False, True])
def test_usual_requests_do_not_fall_back(
    is_guarded: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only the first write of a service needs the general path; rights still apply."""

    async def body(stage: Stage) -> None:
        new = new_token(os.urandom)
        if is_guarded:
            tokens = {new.id: Token(new.id, new.hash, roles=(ROLE.name,))}
            stage.node.access.replace(AccessState(tokens=tokens, roles={ROLE.name: ROLE}))
        address = f"{stage.ready.host}:{stage.ready.port}"
        async with ssgovern.connect(address, token=new.text) as registry:
            await registry.register("pay", host="10.0.0.1", port=1)
            with monkeypatch.context() as patched:
                patched.setattr(RegistryService, "register", must_not_run)
                patched.setattr(ShardState, "_registered", must_not_run)
                await registry.register(
                    "pay", host="10.0.0.2", port=1, metadata={"b": "", "a": "1"}
                )
                if is_guarded:
                    with pytest.raises(PermissionDeniedError):
                        await registry.register("orders", host="10.0.0.1", port=1)
            assert [instance.id for instance in await registry.get("pay")] == [
                "10.0.0.1:1",
                "10.0.0.2:1",
            ]

    for_real(body, tmp_path)
