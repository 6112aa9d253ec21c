"""The two versions of Nacos's HTTP API, behind one interface. Pure.

Callers name a route, and spell its parameters as Nacos 3 does. Only this module knows the paths.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from enum import Enum
from typing import NamedTuple

from ssgovern.bridges.migrate.nacos.values import LITERAL_PUBLIC
from ssgovern.bridges.migrate.sides.http import OldAnswer
from ssgovern.protocols.nacos.names import PUBLIC

NO_ROUTE = (404, 405, 410, 501)
_NOT_FOUND_V3 = re.compile(rb'"code"\s*:\s*20004\b')
_NO_INSTANCE_V1 = re.compile(rb"no matched ip|no ips found|no service|service not found|\Aerror\Z")
"""Some versions answer 400 or 500 for a missing instance. The bare `error` is from r-nacos."""


class NacosRoute(Enum):
    """A request in Nacos 1 and 2, and in Nacos 3. It is empty where a version does without it."""

    LOGIN = "POST /v1/auth/login", "POST /v3/auth/user/login"
    USERS = "GET /v1/auth/users", "GET /v3/auth/user/list"
    ROLES = "GET /v1/auth/roles", "GET /v3/auth/role/list"
    PERMISSIONS = "GET /v1/auth/permissions", "GET /v3/auth/permission/list"

    STATE = "GET /v1/console/server/state", "GET /v3/admin/core/state"
    MEMBERS = "GET /v1/core/cluster/nodes", "GET /v3/admin/core/cluster/node/list"
    MEMBER = "GET /v1/core/cluster/self", "GET /v3/admin/core/cluster/node/self"
    CONNECTIONS = "GET /v2/core/loader/current", "GET /v3/admin/core/loader/current"
    CLIENTS = "GET /v2/ns/client/list", "GET /v3/admin/ns/client/list"
    PUBLISHED = "GET /v2/ns/client/publish/list", "GET /v3/admin/ns/client/publish/list"
    SUBSCRIBED = "GET /v2/ns/client/subscribe/list", "GET /v3/admin/ns/client/subscribe/list"
    LISTENERS = "GET /v1/cs/communication/configWatchers", "GET /v3/admin/cs/config/listener"

    NAMESPACES = "GET /v1/console/namespaces", "GET /v3/admin/core/namespace/list"
    # The pattern matches no service, so the answer has only the namespaces.
    USED_NAMESPACES = "GET /v1/ns/service/names?expr=@@@", ""
    ADD_NAMESPACE = "POST /v1/console/namespaces", "POST /v3/admin/core/namespace"
    SET_NAMESPACE = "PUT /v1/console/namespaces", "PUT /v3/admin/core/namespace"
    DELETE_NAMESPACE = "DELETE /v1/console/namespaces", "DELETE /v3/admin/core/namespace"

    SERVICE_NAMES = "GET /v1/ns/service/list", ""
    SERVICES = "GET /v1/ns/catalog/services", "GET /v3/admin/ns/service/list"
    SERVICE = "GET /v1/ns/service", "GET /v3/admin/ns/service"
    SET_SERVICE = "PUT /v1/ns/service", "PUT /v3/admin/ns/service"
    SET_CLUSTER = "PUT /v1/ns/cluster", "PUT /v3/admin/ns/cluster"
    FIRST_INSTANCE = "GET /v1/ns/catalog/instances?pageNo=1&pageSize=1", ""
    SERVED_INSTANCES = "GET /v1/ns/instance/list", "GET /v3/client/ns/instance/list"
    INSTANCE = "GET /v1/ns/instance", "GET /v3/admin/ns/instance"
    REGISTER = "POST /v1/ns/instance", "POST /v3/admin/ns/instance"
    UPDATE = "PUT /v1/ns/instance", "PUT /v3/admin/ns/instance"
    DEREGISTER = "DELETE /v1/ns/instance", "DELETE /v3/admin/ns/instance"
    HEARTBEAT = "PUT /v1/ns/instance/beat", "POST /v3/client/ns/instance?heartBeat=true"

    ITEMS = "GET /v1/cs/configs?search=accurate", "GET /v3/admin/cs/config/list?search=accurate"
    SEARCH_ITEMS = "GET /v1/cs/configs?search=blur", "GET /v3/admin/cs/config/list?search=blur"
    ITEM = "GET /v1/cs/configs?show=all", "GET /v3/admin/cs/config"
    SERVED_ITEM = "GET /v1/cs/configs", "GET /v3/client/cs/config"
    PUBLISH = "POST /v1/cs/configs", "POST /v3/admin/cs/config"
    DELETE_ITEM = "DELETE /v1/cs/configs", "DELETE /v3/admin/cs/config"
    BETA = "GET /v1/cs/configs?beta=true", "GET /v3/admin/cs/config/beta"
    DELETE_BETA = "DELETE /v1/cs/configs?beta=true", "DELETE /v3/admin/cs/config/beta"


_ITEM_FIELDS_V1 = {"namespaceId": "tenant", "groupName": "group", "configTags": "config_tags"}
_OTHER_FIELDS_V1 = {
    NacosRoute.ADD_NAMESPACE: {"namespaceId": "customNamespaceId"},
    NacosRoute.SET_NAMESPACE: {"namespaceId": "namespace", "namespaceName": "namespaceShowName"},
}


class NacosApi(NamedTuple):
    """One version of the API."""

    column: int
    """Its place in each `NacosRoute`."""
    forwards_writes: bool
    """Whether any server passes a write of an instance on to the responsible one."""
    gathers_listeners: bool
    """Whether one server lists an item's listeners at all servers."""
    serves_one_cluster: bool
    """Whether a client gets only the cluster DEFAULT unless it names another."""
    wraps_content: bool
    """Whether a client gets an item's content inside JSON."""

    def request(self, route: NacosRoute) -> str:
        """Return a route's method and path; empty if this version does without it."""
        return str(route.value[self.column])

    def spelled(self, route: NacosRoute, given: Mapping[str, str]) -> dict[str, str]:
        """Return parameters as this version spells them."""
        if self is API_V3:
            return dict(given)
        names = _ITEM_FIELDS_V1 if "/cs/" in route.value[0] else _OTHER_FIELDS_V1.get(route, {})
        fields = {names.get(name, name): value for name, value in given.items()}
        if tenant := fields.get("tenant"):
            fields["tenant"] = {PUBLIC: "", LITERAL_PUBLIC: PUBLIC}.get(tenant, tenant)
        if "serviceName" in fields:
            fields["serviceName"] = f"{fields['groupName']}@@{fields['serviceName']}"
        return fields

    def namespace_of(self, item: Mapping[str, object]) -> str:
        """Return the namespace of a listed item. Nacos 3 keeps "" equal to `public`."""
        id_ = str(item.get("namespaceId") or item.get("tenant") or "")
        return LITERAL_PUBLIC if id_ == PUBLIC and self is API_V1 else id_ or PUBLIC

    def is_missing(self, route: NacosRoute, answer: OldAnswer) -> bool:
        """Whether an answer means that the requested thing does not exist."""
        status, body = answer.status, answer.body
        match route:
            case NacosRoute.SERVICE | NacosRoute.FIRST_INSTANCE:
                return status != 200 and (b"not found" in body or b"not exist" in body)
            case NacosRoute.ITEM | NacosRoute.INSTANCE if self is API_V3:
                return status == 404 and bool(_NOT_FOUND_V3.search(body))
            case NacosRoute.ITEM:
                return status == 200 and not body
            case NacosRoute.INSTANCE if status in (400, 500):
                return bool(_NO_INSTANCE_V1.search(body))
        return status == 404


API_V1 = NacosApi(
    0, forwards_writes=True, gathers_listeners=False, serves_one_cluster=False, wraps_content=False
)
API_V3 = NacosApi(
    1, forwards_writes=False, gathers_listeners=True, serves_one_cluster=True, wraps_content=True
)
