"""Two sides that differ in known ways, for `migrate check` to find."""

from __future__ import annotations

import json
from copy import deepcopy
from pathlib import Path
from typing import Any, NamedTuple

import httpx

import ssgovern.blocking
from support.forked import run_forked
from support.migrating import HOST, BridgeRuns, ConsulUser, OldUser
from support.processes import NodeProcess


class NacosData(NamedTuple):
    """The content of a side, as forms of Nacos's API."""

    namespaces: list[str]
    instances: dict[str, dict[str, str]]
    """Each service has one persistent instance."""
    services: dict[str, dict[str, str]]
    items: dict[str, dict[str, str]]
    betas: dict[str, str]


def equal_data() -> NacosData:
    """Return the data that both sides have before anything is planted."""
    host = {"ip": "127.0.0.1", "weight": "1", "enabled": "true", "clusterName": "DEFAULT"}
    host["metadata"] = '{"password":"hunter2"}'
    names = ("same", "weight", "traffic", "zone", "metadata", "threshold", "notes", "lost")
    item = {"content": "a: hunter2 值", "desc": "text", "config_tags": "x,y", "appName": "shop"}
    items = ("same", "content", "description", "tags", "app", "beta", "lost")
    return NacosData(
        ["dev"],
        {name: dict(host) for name in names},
        {name: {"protectThreshold": "0.3", "metadata": "{}"} for name in names},
        {name: dict(item) for name in items},
        {"same": "a: 2"},
    )


def planted_data() -> NacosData:
    """Return our side, with one difference of each kind in `PLANTED`."""
    data = deepcopy(equal_data())
    data.namespaces.remove("dev")
    data.instances["extra"] = data.instances.pop("lost")
    data.instances["weight"]["weight"] = "2"
    data.instances["traffic"]["enabled"] = "false"
    data.instances["zone"]["clusterName"] = "north"
    data.instances["metadata"]["metadata"] = '{"password":"hunter3"}'
    data.services["threshold"]["protectThreshold"] = "0.4"
    data.services["notes"]["metadata"] = '{"owner":"ann"}'
    data.items["extra"] = data.items.pop("lost")
    data.items["content"]["content"] += "\r\n"
    data.items["description"]["desc"] = "other"
    data.items["tags"]["config_tags"] = "x"
    data.items["app"]["appName"] = "bank"
    data.betas["beta"] = "a: 3"
    return data


PLANTED = {
    ("namespace-only-old", "dev"),
    ("instance-only-old", "lost"),
    ("instance-only-ours", "extra"),
    ("instance-weight", "weight"),
    ("instance-traffic", "traffic"),
    ("instance-zone", "zone"),
    ("instance-metadata", "metadata"),
    *(("service-health-checker", name) for name in ("lost", "extra", "zone")),
    ("service-threshold", "threshold"),
    ("service-metadata", "notes"),
    ("item-only-old", "lost"),
    ("item-only-ours", "extra"),
    ("item-content", "content"),
    ("item-description", "description"),
    ("item-list-of-tags", "tags"),
    ("item-application", "app"),
    ("item-beta-release", "beta"),
}


def fill(http: httpx.Client, data: NacosData, port: int) -> None:
    """Write a side through v1. Probes are off, so that a busy machine changes no health."""
    for name in data.namespaces:
        form = {"customNamespaceId": name, "namespaceName": name}
        http.post("/v1/console/namespaces", data=form).raise_for_status()
    for name, form in data.instances.items():
        form = form | {"serviceName": name, "port": str(port), "ephemeral": "false"}
        http.post("/v1/ns/service", data={"serviceName": name}).raise_for_status()
        checker = {"healthChecker": '{"type":"NONE"}', "useInstancePort4Check": "true"}
        checker |= {"serviceName": name, "clusterName": form["clusterName"], "checkPort": "80"}
        http.put("/v1/ns/cluster", data=checker).raise_for_status()
        http.post("/v1/ns/instance", data=form).raise_for_status()
    for name, form in data.services.items():
        http.put("/v1/ns/service", data=form | {"serviceName": name}).raise_for_status()
    for name, form in data.items.items():
        form = form | {"dataId": name, "group": "DEFAULT_GROUP"}
        http.post("/v1/cs/configs", data=form).raise_for_status()
        if name in data.betas:
            beta = form | {"content": data.betas[name]}
            http.post(
                "/v1/cs/configs", data=beta, headers={"betaIps": "10.0.0.1"}
            ).raise_for_status()


def checked(*arguments: str) -> tuple[int, dict[str, Any]]:
    """Run `migrate check`; return its exit code and its JSON."""
    done = run_forked("migrate", "check", "--json", "--settle", "0", *arguments)
    assert done.stdout, done.stderr
    assert "hunter" not in done.stdout + done.stderr
    return done.returncode, json.loads(done.stdout)


def found_in(report: dict[str, Any], *levels: str) -> set[tuple[str, str]]:
    """Return the code of each finding, with the bare name of its subject."""
    return {
        (finding["code"], finding["subject"].partition(" at ")[0].rpartition("/")[2])
        for finding in report["findings"]
        if finding["level"] in levels
    }


def compare_other(old: OldUser, node: NodeProcess, folder: Path) -> None:
    """Eureka or Consul differs before a bridge has run, agrees after it, and differs again."""
    bridge = BridgeRuns(old, node, namespace := f"compared-{old.kind}", folder)
    arguments = "--from", old.kind, str(old.http.base_url), "-s", node.address, "-n", namespace
    has_keys = isinstance(old, ConsulUser)

    def until_found(wanted: set[tuple[str, str]]) -> None:
        bridge.log.touch()
        bridge.until(lambda: found_in(checked(*arguments)[1], "difference", "blocker"), wanted)

    old.register("theirs", 8201)
    if isinstance(old, ConsulUser):
        old.publish("key", "hunter2")
    with ssgovern.blocking.connect(node.address, namespace=namespace) as registry:
        metadata = {"a key": "that neither registry allows"}
        with registry.register(
            "Mine", host=HOST, port=8202, weight=250, zone="z", metadata=metadata
        ):
            apart = {("instance-only-old", "theirs"), ("instance-only-ours", "mine")}
            until_found(apart | ({("key-only-old", "key")} if has_keys else set()))
            assert bridge.once("--once", *(("--config", "*") if has_keys else ())).returncode == 0
            until_found(set())
            code, report = checked(*arguments)
            assert (code, [client["application"] for client in report["old_clients"]]) == (
                0,
                ["theirs"],
            )
            old.switch("theirs", 8201, enabled=False)
            if isinstance(old, ConsulUser):
                old.publish("key", "hunter3")
            until_found(
                {("instance-traffic", "theirs")} | ({("key-content", "key")} if has_keys else set())
            )
