"""The section `[transactions]` of a node's configuration."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from ssgovern.node.config.keys import Section


class TransactionsSettings(Section):
    """`[transactions]`: how long a repeated saga or message gets its first outcome."""

    ids_kept_days: Annotated[
        float,
        Field(gt=0, le=3_650, description="days for which ids of sagas and messages are kept"),
    ] = 7.0
    ids_max: Annotated[
        int,
        Field(
            ge=100_000,
            le=200_000_000,
            description="most such ids in the cluster, at 29 bytes each; the oldest go first",
        ),
    ] = 10_000_000
