"""Turns the JSON of Nacos's instances and items into our values, and copies into parameters. Pure.

Names and fields are translated in the same way as on our own Nacos port.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Mapping
from typing import Any

from ssgovern.bridges.migrate.copies import SideInstance, metadata_for_export
from ssgovern.bridges.migrate.nacos.values import GreyRelease, ItemState
from ssgovern.bridges.migrate.sides import shapes
from ssgovern.bridges.migrate.sides.shapes import object_in, pairs_in, text_in, unexpected
from ssgovern.model import Instance, instance_id
from ssgovern.model.instance import version_in
from ssgovern.protocols.nacos.document import DEFAULT_CLUSTER

SILENCE_S_MAX = 180
"""Nacos drops an HTTP client that is silent for this long, whatever lifetime its instances have."""
CIPHER = "cipher-"
LIFETIMES = ("preserved.heart.beat.timeout", "preserved.ip.delete.timeout")
UNKNOWN_INSTANCE = (20404, 21003)
_NOT_IN_CLUSTER = re.compile(r"[^A-Za-z0-9-]")


def copy_metadata(copy: SideInstance, ttl_ms: int) -> dict[str, str]:
    """Return the metadata that a copy has in Nacos."""
    return metadata_for_export(copy.instance) | dict.fromkeys(LIFETIMES, str(ttl_ms))


def state_fields(instance: Instance, *, enabled: bool) -> dict[str, str]:
    """Return the parameters for a state. Each heartbeat makes an instance healthy anyway."""
    weight = instance.weight / shapes.OUR_WEIGHT_OF_ONE
    return {"weight": str(weight), "enabled": str(enabled).lower(), "healthy": "true"}


def nacos_instance(host: Mapping[str, Any]) -> Instance:
    """Return the instance that an entry of one of Nacos's lists describes."""
    ip, port = text_in(host.get("ip")), int(shapes.number_in(host.get("port"), 0))
    cluster = text_in(host.get("clusterName")) or DEFAULT_CLUSTER
    metadata = pairs_in(host.get("metadata"))
    return Instance(
        id=instance_id(ip, port),
        host=ip,
        port=port,
        weight=shapes.weight_in(host.get("weight")),
        healthy=host.get("healthy") is not False,
        enabled=host.get("enabled") is not False,
        zone="" if cluster == DEFAULT_CLUSTER else cluster,
        version=version_in(metadata),
        metadata=metadata,
    )


def nacos_cluster(listing: SideInstance) -> str:
    """Return an instance's cluster in Nacos. A copy's zone may need another spelling there."""
    zone = listing.instance.zone
    return (_NOT_IN_CLUSTER.sub("-", zone)[:64] if listing.origin else zone) or DEFAULT_CLUSTER


def sorted_list(text: str) -> tuple[str, ...]:
    """Return the members of a list with commas, in an order that both sides agree on."""
    return tuple(sorted({part.strip() for part in text.split(",")} - {""}))


def nacos_item(data_id: str, row: Mapping[str, Any], beta: object = None) -> ItemState:
    """Return an item with its beta release. Raises OldRegistryError."""
    if not isinstance(row.get("content"), str):
        raise unexpected("content")
    content, md5 = text_in(row["content"]).encode(), text_in(row.get("md5"))
    data_key = text_in(row.get("encryptedDataKey"))
    # Nacos's MD5 is that of the stored bytes, so it differs if Nacos has decrypted them.
    is_as_stored = hashlib.md5(content, usedforsecurity=False).hexdigest() == md5
    is_secret = data_id.startswith(CIPHER) and not (is_as_stored and data_key)
    grey = None
    if beta is not None:
        release = object_in(beta, "beta release")
        grey = GreyRelease(
            text_in(release.get("content")).encode(),
            sorted_list(text_in(release.get("betaIps")) or _addresses_in(release.get("grayRule"))),
            "" if is_secret else text_in(release.get("encryptedDataKey")),
        )
    return ItemState(
        content,
        text_in(row.get("type")).lower() or "text",
        text_in(row.get("desc")),
        text_in(row.get("appName")),
        ",".join(sorted_list(text_in(row.get("configTags")))),
        "" if is_secret else data_key,
        grey,
        is_secret,
        md5,
        {name: text_in(row[name]) for name in ("use", "effect", "schema") if row.get(name)},
    )


def _addresses_in(rule: object) -> str:
    try:
        return text_in(object_in(json.loads(text_in(rule)), "beta release").get("expr"))
    except ValueError, RecursionError:
        raise unexpected("beta release") from None
