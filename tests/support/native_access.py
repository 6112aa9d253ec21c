"""Sets up access control and tokens over a raw native connection."""

from __future__ import annotations

from typing import Any

from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import access_pb2, native_pb2
from support.nodes import (
    Raw,
    Stage,
)

SHOP = access_pb2.AccessRole(
    name="shop",
    grants=[
        access_pb2.AccessGrant(
            namespace="prod", service="default/shop-*", actions=["read", "register"]
        )
    ],
)


async def command(raw: Raw, **wanted: Any) -> native_pb2.AccessResponse:
    answer = await raw.ask(MessageType.ACCESS, native_pb2.AccessRequest(**wanted))
    return native_pb2.AccessResponse.FromString(answer)


async def new_token(raw: Raw, *roles: str, **more: Any) -> str:
    answer = await command(raw, token=access_pb2.AccessToken(roles=roles, **more))
    return answer.token


async def who(stage: Stage, token: str, name: str) -> Raw:
    raw = await stage.connect(name)
    await raw.hello(token=token)
    return raw


async def set_up(stage: Stage) -> tuple[Raw, str]:
    """Create an admin, which enables access control; return its client and token."""
    raw = await stage.client("before")
    token = await new_token(raw, "admin")
    return await who(stage, token, "admin"), token
