"""The section `[zookeeper]` of a node's configuration."""

from __future__ import annotations

import re
from itertools import permutations
from typing import Annotated, Self

from pydantic import AfterValidator, Field, model_validator

from ssgovern.errors import SsGovernError
from ssgovern.model import DEFAULT_GROUP, check_name
from ssgovern.server.node.config.keys import Allowed, ProtocolSection


def _root(path: str) -> str:
    if not re.fullmatch(r"(/[^/\s]+)+", path):
        raise ValueError("write a path such as /dubbo, without a slash at its end")
    return path


def _group(name: str) -> str:
    try:
        check_name("group", name)
    except SsGovernError as error:
        raise ValueError(error.message) from None
    return name


_Root = Annotated[str, AfterValidator(_root), Allowed("a path such as /dubbo")]


class ZooKeeperSettings(ProtocolSection):
    """`[zookeeper]`: the port for ZooKeeper clients."""

    port: Annotated[
        int, Field(ge=0, le=65535, description="port for ZooKeeper clients, usually 2181; 0: off")
    ] = 0
    group: Annotated[
        str,
        AfterValidator(_group),
        Allowed("the name of a group"),
        Field(description="group of the services that ZooKeeper clients see"),
    ] = DEFAULT_GROUP
    dubbo_root: Annotated[_Root, Field(description="path of Dubbo's interfaces")] = "/dubbo"
    services_root: Annotated[_Root, Field(description="path of applications")] = "/services"
    config_root: Annotated[_Root, Field(description="path of Spring's configuration")] = "/config"
    grace_ms: Annotated[
        int,
        Field(ge=0, le=40_000, description="how long a session outlives its closed connection"),
    ] = 5_000

    @property
    def shared_port(self) -> int:
        """The only port. Its clients keep their connections."""
        return self.port

    @model_validator(mode="after")
    def _check_roots(self) -> Self:
        roots = self.dubbo_root, self.services_root, self.config_root
        if any(f"{inner}/".startswith(f"{outer}/") for inner, outer in permutations(roots, 2)):
            raise ValueError(
                "dubbo_root, services_root and config_root must not contain each other"
            )
        return self
