"""The instances of a namespace, in the format of Prometheus's HTTP service discovery.

Prometheus replaces all its targets with each answer, but keeps the old ones after an error. So this
endpoint fails rather than return a partial list.
"""

from __future__ import annotations

import asyncio
import re

from pydantic import BaseModel, ConfigDict, Field, RootModel
from pydantic_core import to_json

from ssgovern import limits
from ssgovern.core.registry.entries import is_available
from ssgovern.errors import LimitExceededError
from ssgovern.model import ServiceKey, instance_id
from ssgovern.server.api.http import parameters
from ssgovern.server.api.http.answers import Answer
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.endpoints import listing, reads
from ssgovern.server.api.http.request import ApiRequest
from ssgovern.wire.pb import model_pb2

_NOT_IN_LABEL = re.compile("[^a-zA-Z0-9_]")
_PER_TURN = 200
"""The number of instances read before yielding to other requests."""


class TargetsQuery(parameters.Query):
    """Parameters for listing scrape targets."""

    group: parameters.Name = Field(default="", description="empty: all groups")
    name: parameters.Name = Field(
        default="", description="a pattern of the service's name: * is any text, ? one character"
    )
    metadata: list[parameters.Pair] = Field(
        default=[],
        max_length=limits.HTTP_PAIRS_MAX,
        description="key=value; if it is given more than once, instances need all pairs",
    )


class TargetGroup(BaseModel):
    """One instance. Prometheus drops the labels that begin with `__meta_` after relabelling."""

    model_config = ConfigDict(defer_build=True)

    targets: list[str]
    labels: dict[str, str]


class TargetGroups(RootModel[list[TargetGroup]]):
    """Instances, including those that take no traffic."""


async def targets(context: ApiContext, request: ApiRequest) -> Answer:
    """Return every instance that the query selects and the caller may read."""
    query = request.query
    assert isinstance(query, TargetsQuery), "the operation declares this type"
    wanted = dict(pair.partition("=")[::2] for pair in query.metadata).items()
    groups: list[bytes] = []
    scanned = size_bytes = 0
    for key in await listing.all_services(context, request, query.group, query.name):
        for encoded in await reads.encoded_instances(context, key):
            if not (scanned := scanned + 1) % _PER_TURN:
                await asyncio.sleep(0)
            instance = model_pb2.Instance.FromString(encoded)
            if all(instance.metadata.get(name) == value for name, value in wanted):
                groups.append(_group_of(key, instance))
                size_bytes += len(groups[-1])
            if size_bytes > (most := limits.HTTP_TARGETS_BYTES_MAX):
                raise LimitExceededError(
                    f"the targets exceed {most} bytes: divide them by group or name", limit=most
                )
    return Answer(b"[%b]" % b",".join(groups))


def _group_of(key: ServiceKey, instance: model_pb2.Instance) -> bytes:
    facts = {
        **key._asdict(),
        "id": instance.id,
        "host": instance.host,
        "zone": instance.zone,
        "version": instance.version,
        "available": "true" if is_available(instance) else "false",
    }
    for name, value in sorted(instance.metadata.items()):
        facts[f"metadata_{_NOT_IN_LABEL.sub('_', name)}"] = value
    labels = {"service": key.service, **{f"__meta_ssg_{k}": v for k, v in facts.items() if v}}
    return to_json({"targets": [instance_id(instance.host, instance.port)], "labels": labels})
