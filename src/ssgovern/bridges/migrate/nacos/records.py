"""Presents Nacos's namespaces and services' settings as the items in which our port stores them.

They then flow between the sides like any other item. Pure.
"""

from __future__ import annotations

from ssgovern.bridges.migrate.nacos.values import ItemState, NacosNamespace, ServiceDetail
from ssgovern.model import ServiceKey
from ssgovern.protocols.nacos.fields import Fields
from ssgovern.protocols.nacos.names import NAMESPACES_GROUP, NacosNames
from ssgovern.protocols.nacos.service_settings import ServiceSettings, read_settings, service_of
from ssgovern.server.api.foreign.http import json_bytes, parse_json


def is_namespace_record(key: ServiceKey, names: NacosNames) -> bool:
    """Whether one of our items describes a namespace."""
    # Nacos has no record of `public` itself, so that one stays here.
    return key[:2] == (names.public, NAMESPACES_GROUP) and key.service != names.public


def namespace_record(namespace: NacosNamespace) -> ItemState:
    """Return the item of a created namespace."""
    values = {"name": namespace.name, "description": namespace.description}
    return ItemState(json_bytes(values), "json")


def settings_record(settings: ServiceDetail | ServiceSettings) -> ItemState | None:
    """Return the item of a service's settings; None if they are the defaults.

    Raises LimitExceededError if they are too large.
    """
    values = settings.threshold, dict(sorted(settings.metadata.items())), settings.unprobed
    return ItemState(ServiceSettings(*values).encoded(), "json") if any(values) else None


def namespace_in(id_: str, record: ItemState) -> NacosNamespace:
    """The inverse of `namespace_record`. Raises InvalidArgumentError."""
    fields = _fields(record)
    name = fields.text("name") or id_
    return NacosNamespace(id_, name, fields.text("description"))


def settings_in(record: ItemState | None) -> ServiceSettings:
    """The inverse of `settings_record`. Raises InvalidArgumentError."""
    return ServiceSettings(0.0, {}) if record is None else read_settings(_fields(record))


def normalized(key: ServiceKey, state: ItemState, names: NacosNames) -> ItemState | None:
    """Spell one of our items as it would be spelled if it came from Nacos."""
    if is_namespace_record(key, names):
        return namespace_record(namespace_in(key.service, state))
    return state if service_of(key) is None else settings_record(settings_in(state))


def _fields(record: ItemState) -> Fields:
    return Fields({"it": parse_json(record.content)}).inner("it")
