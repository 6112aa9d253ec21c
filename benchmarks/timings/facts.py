"""The values that fill the steps, by name. Some are made anew for each run, which is not timed."""

import asyncio
import itertools
import re
import shutil
import zipfile
from collections.abc import Awaitable, Callable
from typing import Any

from benchmarks.company.plan import item_content
from benchmarks.company.servers import WAIT_S_MAX
from benchmarks.timings.sample import PORT, Sample, SampleService, for_all
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.sdk.transactions.client import Coordinator

_SERVICE = SampleService(1)
_SPACE = "/api/v1/namespaces/default"
_GATEWAY = "kind: entry\nservice: gateway\nrules:\n- {name: a, match: {path: /a/*}, forward: %s}\n"
_numbers = itertools.count(1)

CONSTANTS: dict[str, object] = {
    "namespace": "default",
    "group": "default",
    "service": _SERVICE.name,
    "caller": SampleService(0).name,
    "name": _SERVICE.items[0],
    "item": _SERVICE.items[0],
    "host": "127.0.0.1",
    "port": PORT,
    "text": "127.1.0.6",
    "id": f"127.1.0.6:{PORT}",
    "instance": f"127.1.0.6:{PORT}",
    "version": 1,
    "shard": 0,
    "paths": "rules",
    "folder": "items",
    "title": f"{_SERVICE.name}.limit",
    "document": f"{_SERVICE.name}.limit",
    "what": f"{_SERVICE.name}.limit",
}
MAKERS: dict[str, Callable[[Sample, str], Awaitable[object]]] = {}
"""Each receives a name that is new in this run, which is also the fact `new`."""


def _fact[F: Callable[[Sample, str], Awaitable[object]]](make: F) -> F:
    MAKERS[make.__name__] = make
    return make


async def facts_for(sample: Sample, names: list[str]) -> dict[str, object]:
    """Return the facts of one run. Raises KeyError for an unknown name."""
    new_name = f"new{next(_numbers)}"
    return {
        name: CONSTANTS[name] if name in CONSTANTS else await MAKERS[name](sample, new_name)
        for name in names
    }


async def _request(sample: Sample, method: str, path: str, **body: object) -> Any:
    response = await sample.http.request(method, path, json=body)
    return response.raise_for_status().json()


@_fact
async def new(_sample: Sample, name: str) -> str:
    return name


@_fact
async def trace(sample: Sample, _name: str) -> str:
    return sample.trace_id


@_fact
async def asset_hash(sample: Sample, _name: str) -> str:
    page = (await sample.http.get("/login", follow_redirects=True)).raise_for_status().text
    return str(re.findall(r"/static/(\w+)/console\.css", page)[0])


# --- instances and rollouts ---------------------------------------------------------------


async def _register(sample: Sample, name: str, id_: str, **fields: object) -> Any:
    path = f"{_SPACE}/services/default/{name}/instances/{id_}"
    return await _request(sample, "PUT", path, host="127.0.0.1", port=PORT, **fields)


@_fact
async def new_service(sample: Sample, name: str) -> str:
    """A service with the instances `a` and `b`."""
    for id_ in "ab":
        await _register(sample, name, id_, ephemeral=False, version="v1")
    return name


@_fact
async def lease(sample: Sample, name: str) -> object:
    """The lease of the instance `a` of the service `new`."""
    checks = [{"id": "alive", "kind": "ttl", "interval_ms": 600_000}]
    return (await _register(sample, name, "a", ttl_ms=600_000, checks=checks))["lease"]["token"]


@_fact
async def rollout(sample: Sample, name: str) -> str:
    """A service whose rollout is at its first step."""
    await new_service(sample, name)
    await _request(sample, "POST", f"{_SPACE}/rollouts/default", service=name, to="v2")
    await _register(sample, name, "c", ephemeral=False, version="v2")
    return name


async def _steered(sample: Sample, name: str, command: str) -> str:
    path = f"{_SPACE}/rollouts/default/commands"
    await _request(sample, "POST", path, service=await rollout(sample, name), command=command)
    return name


@_fact
async def held_rollout(sample: Sample, name: str) -> str:
    return await _steered(sample, name, "hold")


@_fact
async def aborted_rollout(sample: Sample, name: str) -> str:
    await _steered(sample, name, "abort")
    path = f"{_SPACE}/services/default/{name}/rollouts"
    async with asyncio.timeout(WAIT_S_MAX):
        while (await sample.http.get(path)).json()["rollouts"][0]["state"] != "rolled-back":
            await asyncio.sleep(0.1)
    return name


# --- items and rules ----------------------------------------------------------------------


@_fact
async def content(_sample: Sample, _name: str) -> str:
    return item_content(next(_numbers))


@_fact
async def item_file(sample: Sample, name: str) -> str:
    (sample.directory / f"{name}.yaml").write_text(await content(sample, name))
    return f"{name}.yaml"


@_fact
async def new_item(sample: Sample, name: str) -> str:
    """An item with two versions."""
    for version in 1, 2:
        await sample.admin.configuration.publish(f"{name}.yaml", item_content(version))
    return f"{name}.yaml"


@_fact
async def trial(sample: Sample, name: str) -> str:
    """An item with a version on trial."""
    path = f"{_SPACE}/config/default/{await new_item(sample, name)}"
    await _request(sample, "PUT", path, content=item_content(3), audience={"percent": 10})
    return f"{name}.yaml"


@_fact
async def secret(sample: Sample, name: str) -> str:
    await sample.admin.configuration.publish(name, "hidden", secret=True)
    return name


@_fact
async def release(sample: Sample, name: str) -> str:
    await sample.admin.configuration.release(name, {f"{name}.yaml": item_content(1)})
    return name


@_fact
async def proposal(sample: Sample, name: str) -> object:
    """The number of a colleague's proposal for the item `new` in the namespace `reviewed`."""
    if not (done := sample.directory / "reviewed").exists():
        made = await sample.installation.command("namespaces", "approval", "reviewed", "on")
        made.check_returncode()
        done.touch()
    response = await sample.http.put(
        f"/api/v1/namespaces/reviewed/config/default/{name}",
        json={"content": "1"},
        headers={"authorization": f"Bearer {sample.colleague_token}"},
    )
    return response.raise_for_status().json()["proposal"]


@_fact
async def items_archive(sample: Sample, name: str) -> str:
    """A zip file with the items of configuration."""
    with zipfile.ZipFile(sample.directory / f"{name}.zip", "w", zipfile.ZIP_DEFLATED) as packed:
        for path in (sample.directory / "items").iterdir():
            packed.write(path, f"default/{path.name}")
    return f"{name}.zip"


@_fact
async def archive(sample: Sample, _name: str) -> str:
    """A zip file with the items and the rule documents."""
    if not (sample.directory / "items.zip").exists():
        export = "config", "export", str(sample.directory / "items.zip")
        (await sample.installation.command(*export)).check_returncode()
    return "items.zip"


@_fact
async def template(sample: Sample, name: str) -> str:
    (sample.directory / f"{name}.tmpl").write_text(
        f'{{{{ config("{_SERVICE.items[0]}").version }}}}\n'
    )
    return f"{name}.tmpl"


@_fact
async def rule(_sample: Sample, _name: str) -> str:
    """The text of a changed document of `service`."""
    return _SERVICE.rule_document.replace("500/s", f"{500 + next(_numbers)}/s")


@_fact
async def new_document(sample: Sample, name: str) -> str:
    """A rule document with two versions."""
    for rate in 100, 200:
        text = f"kind: limit\nservice: {name}\nrules:\n- {{name: main, rate: {rate}/s}}\n"
        await sample.admin.configuration.publish(f"@{name}/ssg-rules.limit.yaml", text)
    return f"{name}.limit"


@_fact
async def published_rules(sample: Sample, _name: str) -> str:
    """The folder of all rule documents, which the node has exactly so."""
    await sample.admin.configuration.publish(_SERVICE.rule_item, _SERVICE.rule_document)
    return "rules"


@_fact
async def unpublished_rules(sample: Sample, _name: str) -> str:
    """The folder of all rule documents, which the node no longer has."""
    items = [service.rule_item for service in sample.company.services]
    await for_all(items, sample.admin.configuration.delete)
    return "rules"


@_fact
async def sentinel_file(sample: Sample, name: str) -> str:
    (sample.directory / f"{name}.json").write_text('[{"resource": "/a", "grade": 1, "count": 5}]')
    return f"{name}.json"


@_fact
async def switch(sample: Sample, name: str) -> str:
    """A service with the switch `a`."""
    text = f"kind: switch\nservice: {name}\nrules:\n- {{name: a, on: false}}\n"
    await sample.admin.configuration.publish(f"@{name}/ssg-rules.switch.yaml", text)
    return name


@_fact
async def gateway(sample: Sample, _name: str) -> str:
    text = _GATEWAY % _SERVICE.name
    await sample.admin.configuration.publish("@gateway/ssg-rules.entry.yaml", text)
    return "gateway"


@_fact
async def consumer_key(sample: Sample, name: str) -> object:
    """The id of a key of the consumer `new`."""
    path, fields = f"{_SPACE}/consumers/default", {"gateway": await gateway(sample, name)}
    return (await _request(sample, "POST", path, action="add", name=name, **fields))["key_id"]


@_fact
async def consumer(sample: Sample, name: str) -> str:
    await consumer_key(sample, name)
    return name


# --- operating ----------------------------------------------------------------------------


@_fact
async def silence(sample: Sample, name: str) -> object:
    path = "/api/v1/alarms/silences"
    return (await _request(sample, "POST", path, service=name, duration_ms=3_600_000))["id"]


@_fact
async def transaction(sample: Sample, _name: str) -> str:
    return await Coordinator(sample.admin.capability("transactions")).begin("transfer", 3_600)


@_fact
async def user(sample: Sample, name: str) -> str:
    await AccessAdministration(sample.admin).set_user(name, create=True, roles=["reader"])
    return name


@_fact
async def role(sample: Sample, name: str) -> str:
    await AccessAdministration(sample.admin).set_role(name, [("dev", "*", ["read"])])
    return name


@_fact
async def token_id(sample: Sample, _name: str) -> str:
    created = await AccessAdministration(sample.admin).create_token(roles=["reader"])
    return created.token.split("_")[1]


@_fact
async def backup(sample: Sample, _name: str) -> str:
    if not (file := sample.directory / "kept.ssgb").exists():
        (await sample.installation.command("backup", str(file))).check_returncode()
    return file.name


@_fact
async def data_dir(sample: Sample, _name: str) -> str:
    """The data directory of a stopped node."""
    if not (folder := sample.directory / "stopped").exists():
        file = sample.directory / await backup(sample, "")
        restore = "restore", str(file), "--data-dir", str(folder), "--revive-credentials"
        (await sample.installation.command(*restore)).check_returncode()
    return folder.name


@_fact
async def certificate(sample: Sample, _name: str) -> str:
    return str(shutil.copy(sample.installation.directory / "keys" / "node.pem", sample.directory))
