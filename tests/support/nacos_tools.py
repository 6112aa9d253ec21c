"""The HTTP requests of nacos-controller 2.0.1 and of joelee2012's Terraform provider 0.4.

They follow the tools' sources. tests/compat sends the same ones to real Nacos servers.
"""

from __future__ import annotations

from typing import Any

import httpx


async def controller_registers(http: httpx.AsyncClient, service: str, port: int) -> None:
    """Create a service if need be, turn its health checks off, and register a pod."""
    path, names = "/nacos/v1/ns/service", {"namespaceId": "", "serviceName": service}
    grouped = names | {"serviceName": f"DEFAULT_GROUP@@{service}"}
    found = await http.get(path, params=grouped)
    if found.status_code != 200:
        assert "service not found" in found.text
        (await http.post(path, data=names | {"groupName": "DEFAULT_GROUP"})).raise_for_status()
        found = await http.get(path, params=grouped)
    clusters = found.raise_for_status().json()["clusters"]
    if ("DEFAULT", "NONE") not in [
        (cluster["name"], cluster["healthChecker"]["type"]) for cluster in clusters
    ]:
        form = {"clusterName": "DEFAULT", "checkPort": "80", "useInstancePort4Check": "true"}
        form["healthChecker"] = '{"type":"NONE"}'
        (await http.put("/nacos/v1/ns/cluster", data=names | form)).raise_for_status()
    pod = {"ip": "127.0.0.1", "port": str(port), "ephemeral": "false"}
    (await http.post("/nacos/v1/ns/instance", data=names | pod)).raise_for_status()


async def terraform_manages(http: httpx.AsyncClient, base: str, user: str, password: str) -> int:
    """Create, change and destroy a namespace and an item; return the Nacos version detected."""
    state = await http.get(f"{base}/v3/console/server/state")
    is_v3 = state.status_code == 200
    if not is_v3:
        state = await http.get(f"{base}/v1/console/server/state")
    login, spaces, items, suffix = (
        ("/v3/auth/user/login", "/v3/console/core/namespace", "/v3/console/cs/config", "/list")
        if is_v3
        else ("/v1/auth/login", "/v1/console/namespaces", "/v1/cs/configs", "")
    )
    ticket = await http.post(base + login, data={"username": user, "password": password})

    async def send(method: str, path: str, values: dict[str, str]) -> Any:
        values = values | {"accessToken": ticket.json()["accessToken"]}
        query, form = (values, None) if method in ("GET", "DELETE") else (None, values)
        answer = await http.request(method, base + path, params=query, data=form)
        if method == "GET" and (answer.status_code == 404 or not answer.content):
            return None
        document = answer.raise_for_status().json()
        return document["data"] if is_v3 or (path == spaces and method == "GET") else document

    async def namespaces() -> dict[str, tuple[str, str]]:
        rows = await send("GET", spaces + suffix, {})
        return {row["namespace"]: (row["namespaceShowName"], row["namespaceDesc"]) for row in rows}

    space = {"customNamespaceId": "tf", "namespaceName": "One", "namespaceDesc": "first"}
    await send("POST", spaces, space)
    assert (await namespaces())["tf"] == ("One", "first")
    space = {"namespace": "tf", "namespaceId": "tf", "namespaceDesc": "second"}
    await send("PUT", spaces, space | {"namespaceShowName": "Two", "namespaceName": "Two"})
    assert (await namespaces())["tf"] == ("Two", "second")

    item = {"dataId": "a.yaml", "group": "G", "groupName": "G", "tenant": "tf", "namespaceId": "tf"}
    assert await send("GET", items, item | {"show": "all"}) is None
    for kind, tags in (("text", "x"), ("html", "x,y"), ("yaml", "z")):
        wanted = {"content": f"a: {kind}", "type": kind, "appName": "shop", "desc": kind}
        await send("POST", items, item | wanted | {"config_tags": tags, "configTags": tags})
        found = await send("GET", items, item | {"show": "all"})
        assert {name: found[name] for name in wanted} == wanted
        assert sorted(found["configTags"].split(",")) == tags.split(",")
        assert found["groupName" if is_v3 else "group"] == "G"
        assert found["namespaceId" if is_v3 else "tenant"] == "tf"
    search = {"dataId": "", "search": "accurate", "pageNo": "1", "pageSize": "100"}
    page = await send("GET", items + suffix, item | search)
    assert ([page_item["dataId"] for page_item in page["pageItems"]], page["pagesAvailable"]) == (
        ["a.yaml"],
        1,
    )
    await send("DELETE", items, item)
    assert await send("GET", items, item | {"show": "all"}) is None
    await send("DELETE", spaces, {"namespaceId": "tf"})
    assert "tf" not in await namespaces()
    return int(state.json()["version"][0])
