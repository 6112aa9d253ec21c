"""The section `[backup]` of a node's configuration."""

from __future__ import annotations

from typing import Annotated

from pydantic import AfterValidator, Field

from ssgovern.server.node.config import values
from ssgovern.server.node.config.keys import Allowed, Section


class BackupSettings(Section):
    """`[backup]`: the backups that this node writes, and how often the cluster expects one."""

    dir: Annotated[
        str,
        AfterValidator(values.path_or_nothing),
        Allowed("the path of a directory"),
        Field(description="where this node writes backups of the cluster; empty: it writes none"),
    ] = ""
    interval_s: Annotated[
        int,
        Field(
            ge=0,
            le=366 * 86_400,
            description="time between backups, also those by `ss-govern backup`; 0: none are due",
        ),
    ] = 86_400
    kept: Annotated[
        int, Field(ge=1, le=10_000, description="how many of its backups this node keeps")
    ] = 7
    free_bytes: Annotated[
        int, Field(ge=0, le=1 << 50, description="free disk space that a backup must leave")
    ] = 1 << 30
