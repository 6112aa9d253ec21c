"""A stand-in for Nacos 2 with the routes that the bridge to a whole Nacos uses.

tests/compat runs the same scenarios against the real servers, which keeps this one honest.
"""

from __future__ import annotations

import hashlib
import json
import threading
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qsl

Key = tuple[str, str, str]
Answer = tuple[int, object]
Fields = Mapping[str, str]
_TOKEN = "ticket"


class SmallNacos:
    """Its administrator is `nacos` with the password `nacos`. No instance ever expires."""

    def __init__(self) -> None:
        self.port = 0
        self.version, self.context_path = "2.2.3", "/nacos"
        self.is_down = False
        self.cluster: list[SmallNacos] = []
        self.unindexed: list[dict[str, Any]] = []
        """The instances that this server has, but omits until they change."""
        self.requests = Counter[str]()
        self.namespaces: dict[str, tuple[str, str]] = {}
        self.hosts: dict[Key, dict[tuple[str, str], dict[str, Any]]] = {}
        self.updates: dict[tuple[Key, str, str], dict[str, Any]] = {}
        self.settings: dict[Key, dict[str, Any]] = {}
        self.items: dict[Key, dict[str, Any]] = {}
        self.betas: dict[Key, dict[str, Any]] = {}

    def answer(self, method: str, path: str, fields: Fields, headers: Fields) -> Answer:
        self.requests[f"{method} {path}"] += 1
        if self.is_down:
            return 503, "down"
        if not path.startswith("/v1/"):
            return 404, "no such route"
        if path == "/v1/console/server/state":
            return 200, {"version": self.version}
        if path == "/v1/auth/login":
            is_known = (fields["username"], fields["password"]) == ("nacos", "nacos")
            return (200, {"accessToken": _TOKEN}) if is_known else (403, "user not found!")
        if headers.get("authorization") != f"Bearer {_TOKEN}":
            return 403, "user not found!"
        if self.cluster and path.startswith("/v1/core/cluster/"):
            rows = {server: {"address": f"127.0.0.1:{server.port}"} for server in self.cluster}
            return 200, rows[self] if path.endswith("self") else list(rows.values())
        if path == "/v1/cs/configs":
            return self._configs(method, fields, headers)
        if path == "/v1/console/namespaces":
            return self._namespaces(method, fields)
        return self._naming(f"{method} {path.removeprefix('/v1/ns/')}", fields)

    def _namespaces(self, method: str, fields: Fields) -> Answer:
        if method == "GET":
            rows = [
                {"namespace": id_, "namespaceShowName": name, "namespaceDesc": text}
                for id_, (name, text) in {"": ("public", ""), **self.namespaces}.items()
            ]
            return 200, {"code": 200, "data": rows}
        if method == "DELETE":
            self.namespaces.pop(fields["namespaceId"], None)
        else:
            name = fields.get("namespaceName") or fields["namespaceShowName"]
            id_ = fields.get("customNamespaceId") or fields["namespace"]
            self.namespaces[id_] = name, fields.get("namespaceDesc", "")
        return 200, True

    def _listed(self, key: Key) -> list[dict[str, Any]]:
        listed = []
        for place, host in self.hosts.get(key, {}).items():
            if host in self.unindexed:
                continue
            update = self.updates.get((key, *place), {})
            metadata = host["metadata"] | update.get("metadata", {})
            listed.append(host | update | {"metadata": metadata, "valid": host["healthy"]})
        return listed

    def _naming(self, route: str, fields: Fields) -> Answer:
        group, _, name = fields.get("serviceName", "").partition("@@")
        key = fields.get("namespaceId", "public"), group, name
        place = fields.get("ip", ""), fields.get("port", "")
        state = {
            "weight": float(fields.get("weight", 1)),
            "enabled": fields.get("enabled") != "false",
            "metadata": json.loads(fields.get("metadata", "{}")),
        }
        answer: object = "ok"
        match route:
            case "GET service/names":
                answer = {"META-INF/services": {address[0]: [] for address in self.hosts}}
            case "GET catalog/services":
                answer = [self._row(address) for address in self.hosts if address[0] == key[0]]
            case "GET service" | "GET catalog/instances" if key not in self.hosts:
                return 500, "service is not found!"
            case "GET service":
                answer = self.settings.get(key, {})
            case "PUT service":
                threshold = float(fields["protectThreshold"])
                self.settings[key] = {"protectThreshold": threshold, "metadata": state["metadata"]}
            case "GET catalog/instances":
                answer = {"list": self._listed(key)}
            case "GET instance/list":
                answer = {"hosts": [row for row in self._listed(key) if row["enabled"]]}
            case "POST instance":
                self.hosts.setdefault(key, {})[place] = state | {
                    "ip": place[0],
                    "port": int(place[1]),
                    "clusterName": fields.get("clusterName", "DEFAULT"),
                    "healthy": fields.get("healthy") != "false",
                    "ephemeral": fields.get("ephemeral") != "false",
                }
            case "PUT instance":
                self.updates[key, *place] = state
            case "DELETE instance":
                self.hosts.get(key, {}).pop(place, None)
            case "PUT instance/beat":
                host = self.hosts.get(key, {}).get(place)
                answer = {"code": 20404 if host is None else 10200}
                (host or {})["healthy"] = True
            case _:
                return 404, "no such route"
        return 200, answer

    def _row(self, key: Key) -> dict[str, Any]:
        clusters: dict[str, dict[str, list[Any]]] = {}
        for row in self._listed(key):
            host = {name: row[name] for name in ("ip", "port", "weight", "enabled", "valid")}
            hosts = clusters.setdefault(row["clusterName"], {"hosts": []})["hosts"]
            hosts.append(host | {"metadata": row["metadata"]})
        return {"groupName": key[1], "serviceName": key[2], "clusterMap": clusters}

    def _configs(self, method: str, fields: Fields, headers: Fields) -> Answer:
        key = fields.get("tenant", ""), fields["group"], fields["dataId"]
        store = self.betas if "beta" in fields or "betaips" in headers else self.items
        if method == "DELETE":
            store.pop(key, None)
        elif method == "POST":
            if key in store and headers.get("casmd5", store[key]["md5"]) != store[key]["md5"]:
                return 500, "Cas publish fail, server md5 may have changed."
            store[key] = {
                **fields,
                "md5": hashlib.md5(fields["content"].encode(), usedforsecurity=False).hexdigest(),
                "configTags": fields.get("config_tags"),
                "betaIps": headers.get("betaips"),
            }
        elif "search" in fields:
            size, names = int(fields["pageSize"]), ("group", "dataId", "content", "appName")
            rows = [
                {"tenant": k[0]} | {n: stored.get(n) for n in names}
                for k, stored in store.items()
                if k[0] == key[0] or (key[0], fields["search"]) == ("*", "blur")
            ]
            return 200, {"pageItems": rows[(int(fields["pageNo"]) - 1) * size :][:size]}
        else:
            found = store.get(key)
            return 200, {"code": 200, "data": found} if store is self.betas else found or ""
        return 200, True


@contextmanager
def small_nacos() -> Iterator[SmallNacos]:
    nacos, lock = SmallNacos(), threading.Lock()

    class Handler(BaseHTTPRequestHandler):
        def respond(self) -> None:
            body = self.rfile.read(int(self.headers.get("content-length", 0))).decode()
            path, _, query = self.path.removeprefix(nacos.context_path).partition("?")
            fields = dict(parse_qsl(f"{query}&{body}", keep_blank_values=True))
            headers = {name.lower(): value for name, value in self.headers.items()}
            with lock:
                status, answer = nacos.answer(self.command, path, fields, headers)
                text = answer if isinstance(answer, str) else json.dumps(answer)
            self.send_response(status)
            self.end_headers()
            self.wfile.write(text.encode())

        do_GET = do_PUT = do_POST = do_DELETE = respond  # noqa: N815 - the base class's names

        def log_message(self, *_: object) -> None:
            """Keep the test's output clean."""

    class Server(ThreadingHTTPServer):
        request_queue_size = 64

        def handle_error(self, *_: object) -> None:
            """A bridge that is killed leaves requests unfinished."""

    with Server(("127.0.0.1", 0), Handler) as server:
        nacos.port = server.server_port
        thread = threading.Thread(target=server.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield nacos
        finally:
            server.shutdown()
            thread.join()
