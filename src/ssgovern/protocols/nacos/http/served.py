"""Which requests the Nacos HTTP port serves, for commands that lack a server's libraries. Pure.

A test keeps this list equal to the routes of `routes.py`.
"""

from __future__ import annotations

import re

_READ, _ALL = "GET", "GET POST PUT DELETE"
_NAMING = {
    "instance": f"{_ALL} PATCH",
    "instance/beat": "PUT",
    "instance/list": _READ,
    "instance/metadata/batch": "PUT DELETE",
    "health/instance": "PUT",
    "service": _ALL,
    "service/list": _READ,
}
_WRITTEN = {
    **{f"/nacos/v{n}/ns/{path}": methods for path, methods in _NAMING.items() for n in (1, 2)},
    "/nacos/v1/ns/cluster": "PUT",
    "/nacos/v1/console/namespaces": _ALL,
    "/nacos/v2/console/namespace": _ALL,
    "/v3/console/core/namespace": _ALL,
    "/nacos/v1/cs/configs": "GET POST DELETE",
    "/nacos/v2/cs/config": "GET POST DELETE",
    "/nacos/v3/admin/cs/config": "GET POST DELETE",
    "/v3/console/cs/config": "GET POST DELETE",
    "/nacos/v1/cs/configs/listener": "GET POST",
    "/nacos/v3/admin/cs/config/beta": "GET DELETE",
    "/v3/console/cs/config/beta": "GET DELETE",
    "/nacos/v3/client/ns/instance": "POST DELETE",
    "/nacos/v3/admin/ns/instance": _ALL,
    "/nacos/v3/admin/ns/instance/partial": "PUT",
    "/nacos/v3/admin/ns/instance/metadata/batch": "PUT DELETE",
    "/nacos/v1/auth/login": "POST",
    "/nacos/v1/auth/users/login": "POST",
    "/nacos/v3/auth/user/login": "POST",
    "/v3/auth/user/login": "POST",
}
_READS = {
    "/nacos": ("", "/index.html", "/actuator/health"),
    "/nacos/v1/ns/": ("catalog/instances", "catalog/services", "service/subscribers"),
    "/nacos/v1/": ("ns/operator/metrics", "console/server/state"),
    "/nacos/v1/cs/history": ("", "/previous", "/configs"),
    "/nacos/v2/cs/history": ("", "/list", "/previous", "/configs"),
    "/nacos/v1/console/health/": ("liveness", "readiness"),
    "/nacos/v2/console/": ("health/liveness", "health/readiness", "namespace/list"),
    "/nacos/v3/client/": ("ns/instance/list", "cs/config"),
    "/nacos/v3/admin/cs/history": ("", "/list", "/previous", "/configs"),
    "/nacos/v3/admin/cs/config/": ("list", "listener"),
    "/nacos/v3/admin/core/state/": ("liveness", "readiness"),
    "/v3/console/health/": ("liveness", "readiness"),
    "/nacos/v3/admin/ns/": ("instance/list", "service", "service/list", "service/subscribers"),
    "/nacos/v3/admin/core/namespace": ("", "/list", "/check"),
    "/v3/console/": ("server/state", "core/namespace/list", "cs/config/list", "cs/config/listener"),
}
SERVED = frozenset(
    [(method, path) for path, methods in _WRITTEN.items() for method in methods.split()]
    + [(_READ, start + end) for start, ends in _READS.items() for end in ends]
)
_OF_ITEMS = re.compile(r"(?:^|&)(?:(clone)=true|(delType|ids|tag|config_detail|configDetail)=[^&])")
_OF_SERVICES = re.compile(r"(?:^|&)(withInstances)=true")


def is_served(method: str, path: str) -> bool:
    """Whether the port has a route."""
    return (_READ if method == "HEAD" else method, path) in SERVED


def unserved_option(path: str, query: str) -> str:
    """Return the parameter that a served route would reject or ignore; "" if there is none."""
    found = (_OF_ITEMS if "/cs/config" in path else _OF_SERVICES).search(query)
    return "" if found is None else "".join(found.groups(""))
