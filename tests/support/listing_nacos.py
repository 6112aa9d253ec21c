"""A stand-in for a Nacos 2 without logins, with only the reads that `migrate check` sends.

tests/compat/test_migrate_check_nacos.py runs the same checks against the real servers.
"""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qsl

from support.planted import NacosData


class ListingNacos(ThreadingHTTPServer):
    """Its instances have the server's own port."""

    request_queue_size, daemon_threads = 64, False

    def __init__(self, data: NacosData) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.data = data
        self.url = f"http://127.0.0.1:{self.server_port}/nacos"
        self.fixed: dict[str, Any] = {
            "/v1/core/cluster/nodes": [{"address": "a:8848", "state": "UP"}],
            "/v1/core/cluster/self": {"address": "a:8848"},
            "/v2/core/loader/current": {},
            "/v2/ns/client/list": [],
            "/v1/cs/communication/configWatchers": {"lisentersGroupkeyStatus": {}},
        }
        """The answers that a test may replace."""

    def answer(self, path: str, query: dict[str, str]) -> Any:
        """Return JSON, or bytes as they are. Raises KeyError for a 404."""
        data, name = self.data, query.get("serviceName", "").rpartition("@@")[2]
        is_public = query.get("namespaceId", query.get("tenant", "")) in ("", "public")
        match path:
            case "/v1/console/namespaces":
                return [{"namespace": namespace} for namespace in ("", *data.namespaces)]
            case "/v1/ns/catalog/services":
                return [self._service(instance) for instance in data.instances if is_public]
            case "/v1/ns/service":
                form = data.services.get(name, {"metadata": "{}"})
                cluster = data.instances[name]["clusterName"]
                clusters = [{"name": cluster, "healthChecker": {"type": "NONE"}}]
                return form | {"metadata": json.loads(form["metadata"]), "clusters": clusters}
            case "/v1/ns/catalog/instances":
                return {"list": [self._host(name)]}
            case "/v1/ns/instance/list":
                return {"hosts": [self._host(name)]}
            case "/v1/cs/configs" if "search" in query:
                names = data.items if is_public else ()
                return {"pageItems": [{"dataId": name, "group": "DEFAULT_GROUP"} for name in names]}
            case "/v1/cs/configs":
                item = data.items[query["dataId"]]
                if "beta" in query:
                    return {"content": data.betas[query["dataId"]], "betaIps": "10.0.0.1"}
                detail = item | {"configTags": item["config_tags"]}
                return detail if "show" in query else item["content"].encode()
        return self.fixed[path]

    def _service(self, name: str) -> dict[str, Any]:
        clusters = {self.data.instances[name]["clusterName"]: {"hosts": [self._host(name)]}}
        return {"serviceName": name, "groupName": "DEFAULT_GROUP", "clusterMap": clusters}

    def _host(self, name: str) -> dict[str, Any]:
        form = self.data.instances[name]
        return form | {
            "port": self.server_port,
            "healthy": True,
            "enabled": form["enabled"] == "true",
            "ephemeral": "ephemeral" in form,
            "metadata": json.loads(form["metadata"]),
        }


class _Handler(BaseHTTPRequestHandler):
    """It has no other method than GET, so any write fails the check."""

    server: ListingNacos

    def do_GET(self) -> None:
        path, _, query = self.path.removeprefix("/nacos").partition("?")
        try:
            status, answer = 200, self.server.answer(path, dict(parse_qsl(query)))
        except KeyError:
            status, answer = 404, b"no such thing"
        self.send_response(status)
        self.end_headers()
        self.wfile.write(answer if isinstance(answer, bytes) else json.dumps(answer).encode())

    def log_message(self, *_: object) -> None:
        """Keep the test's output clean."""


@contextmanager
def listing_nacos(data: NacosData) -> Iterator[ListingNacos]:
    """Serve during the block."""
    with ListingNacos(data) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()
