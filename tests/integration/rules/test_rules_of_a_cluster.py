"""Rules on three real nodes with access control: commands, HTTP, rights and failover."""

from __future__ import annotations

import asyncio
import json
import signal
from pathlib import Path

import httpx
import pytest
from support.clusters import is_whole, until_status
from support.forked import run_forked
from support.guarded_clusters import Guarded, init, play
from support.waiting import until

from ssgovern.errors import PermissionDeniedError
from ssgovern.model import ServiceKey
from ssgovern.sdk.calls.governor import Governor
from ssgovern.sdk.calls.subscriptions.rule_feed import RuleFeed
from ssgovern.sdk.client.admin.access import AccessAdministration

ROUTE = "@orders/ssg-rules.route.yaml"
RULES = """\
kind: route
service: orders
rules: [{name: newest, to: {version: v0}}]
---
kind: switch
service: orders
rules:
- name: closed  # for stocktaking
  match: {caller: web}
"""


@pytest.mark.timeout(240)
def test_rules_reach_a_reader_with_their_instances(tmp_path: Path) -> None:
    """A reader obeys rules from commands and HTTP, never before the instances that they name."""
    made = init("--cluster")
    cluster = Guarded(tmp_path, 3, 0, "--access-admin-token-hash", made["admin_token_hash"])
    cluster.start()
    file = tmp_path / "orders.yaml"
    file.write_text(RULES)

    async def run(words: str, token: str = made["token"], code: int = 0) -> str:
        place = ["-s", ",".join(cluster.addresses), "-n", "prod", "--token", token]
        done = await asyncio.to_thread(run_forked, *words.split(), *place)
        assert done.returncode == code, done.stderr
        return done.stdout

    async def program() -> None:
        async with cluster.connect(token=made["token"], namespace="prod") as admin:
            await until_status(admin, is_whole(3))
            await AccessAdministration(admin).create_token(roles=["admin"])
            token = (await AccessAdministration(admin).create_token(roles=["reader"])).token
            await admin.configuration.publish("@orders/database.txt", "hidden")
            await admin.register("orders", host="127.0.0.2", port=1, version="v0")
            async with (
                cluster.connect(token=token, namespace="prod") as reader,
                reader.subscribe("orders") as orders,
            ):
                await until(lambda: bool(orders.instances))
                feed = RuleFeed(reader, ServiceKey("prod", "default", "orders"), id)
                await feed.start(30.0)
                assert "orders.route: received by 1 client" in await run(
                    f"rules apply {file} --wait"
                )
                assert "closed is on" in await run("switch orders closed on --wait")
                assert [rule.name for rule in feed.rules.switches] == ["closed"]
                assert "-  on: true" in await run(f"rules diff {file}", code=1)
                said = await run("rules explain --from app --to orders --json", token)
                assert json.loads(said)["result"] == "the call goes to 127.0.0.2:1"
                for forbidden in (
                    lambda: reader.configuration.get("@orders/database.txt"),
                    lambda: reader.config_prefix("@orders/"),
                    lambda: reader.configuration.delete(ROUTE),
                ):
                    with pytest.raises(PermissionDeniedError):
                        await forbidden()

                url = f"http://127.0.0.1:{cluster.http[2]}/api/v1/namespaces/prod/switches/default"
                async with httpx.AsyncClient(timeout=30.0, trust_env=False) as http:
                    for bearer, status in ((token, 403), (made["token"], 200)):
                        answer = await http.post(
                            url,
                            json={"service": "orders", "name": "closed", "on": False},
                            headers={"authorization": f"Bearer {bearer}"},
                        )
                        assert answer.status_code == status, answer.text
                await until(lambda: not feed.rules.switches)
                assert "closed  # for stocktaking\n  on: false" in await run("rules show orders")

                target, early = await Governor(reader).find("orders"), []

                def check_order() -> None:
                    known = {instance.version for instance in target.instances}
                    routed = (rule.to[0][1][0] for rule in target.rules.routes)
                    early.extend(value for value in routed if value not in known)

                for number in range(1, 31):
                    if number == 15:
                        cluster.nodes[1].kill(signal.SIGKILL)
                    version = f"v{number}"
                    await admin.register(
                        "orders", host="127.0.0.2", port=number + 1, version=version
                    )
                    published = await admin.configuration.publish(
                        ROUTE, RULES.partition("---")[0].replace("v0", version)
                    )
                    check_order()
                await until(lambda: feed.versions[ROUTE].version == published.version, 60.0)
                assert early == []
                newest = max(instance.revision for instance in orders.instances)
                assert newest == feed.versions[ROUTE].service_revision < published.revision
                await feed.close()

    play(cluster, program)
