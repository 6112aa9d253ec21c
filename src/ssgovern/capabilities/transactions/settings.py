"""The section `[transactions]` of a node's configuration."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from ssgovern.server.node.config.keys import Allowed, Section

MORE_IDS = "raise transactions.ids_max on every node, or lower transactions.ids_kept_days"


class TransactionsSettings(Section):
    """`[transactions]`: how long ids are kept, and which resources any lane may serve."""

    ids_kept_days: Annotated[
        float,
        Field(gt=0, le=3_650, description="days for which ids of sagas and messages are kept"),
    ] = 7.0
    ids_max: Annotated[
        int,
        Field(
            ge=100_000,
            le=200_000_000,
            description="most such ids in the cluster, at 29 bytes each; more are rejected",
        ),
    ] = 20_000_000
    any_lane: Annotated[
        str,
        Allowed("names or patterns (mail.*), separated by commas", several=True),
        Field(description="resources that a worker in any lane may serve if no other can"),
    ] = ""
