"""Revoking a key while a gateway serves without its nodes."""

from __future__ import annotations

import json
import re
import signal

import httpx
import pytest
from support.forked import run_forked
from support.ports import free_port
from support.proxies import get, running_site
from support.waiting import wait_until

from ssgovern.server.service.access import new_token

_ENTRY = "{kind: entry, service: gateway, rules: [{answer: {status: 200}, auth: keys}]}"


@pytest.mark.long
@pytest.mark.timeout(300)
def test_a_gateway_that_may_accept_a_revoked_key_is_named() -> None:
    """Every interface names it, even after the node's restart, until it returns or is forgotten."""
    admin, http_port, port = new_token(lambda count: b"\x07" * count), free_port(), free_port()
    with running_site() as site:

        def restart_node() -> None:
            site.node.kill()
            site.node.start()
            wait_until(lambda: run_forked("status", env=site.env).returncode == 0, site.node.said)

        def token(role: str, *grants: str) -> str:
            run_forked(
                "access",
                "roles",
                "set",
                role,
                *(f"--grant={grant}" for grant in grants),
                env=site.env,
            )
            return str(json.loads(site.run(f"access tokens create --role {role} --json"))["token"])

        def post(path: str, **body: str) -> httpx.Response:
            url, headers = (
                f"http://127.0.0.1:{http_port}{path}",
                {"authorization": f"Bearer {team}", "x-ss-govern-console": "1"},
            )
            return httpx.post(url, json=body or None, headers=headers, trust_env=False, timeout=60)

        def status_of(name: str) -> int:
            return get(port, **{"x-api-key": keys[name]})[0]

        site.env["SS_GOVERN_TOKEN"] = admin.text
        site.node.arguments = (
            *(f"--http-port={http_port}", "--telemetry-start=never"),
            f"--access-admin-token-hash={admin.id}:{admin.hash.hex()}",
        )
        restart_node()
        site.run("access tokens create --role admin")
        own = token("gateway", "default default/* read", "default default/gateway register")
        team = token("team", "default default/@gateway/* config-read,config-publish")
        site.apply(_ENTRY)
        keys = {
            name: json.loads(site.run(f"consumers add {name} --json"))["key"] for name in "abcdefg"
        }
        command = "gateway", "--port", port, "--token", own
        gateway = site.start(*command).says("serves")
        site.run(f"consumers remove a --wait --token {team}")
        assert status_of("a") == 401
        assert "gateway (gateway" in site.run("rules followers gateway")

        gateway.end(signal.SIGKILL)
        restart_node()
        named = f"127.0.0.1:{port} (id "
        assert named in site.run(f"consumers remove b --wait 1 --token {team}", code=1)
        assert status_of("b") == 200
        changed = post("/api/v1/namespaces/default/consumers/default", action="remove", name="c")
        assert named in changed.json()["unconfirmed"][0]
        shown = post("/do/gateway/default/default/gateway/remove?name=d").json()
        assert (named in shown["told"], shown["warns"]) == (True, True)
        empty = "{kind: consumer, service: gateway, part: z, rules: []}"
        assert named in site.apply(empty, options="--wait 1", code=1)
        assert named in run_forked("doctor", env=site.env).stdout

        gateway = site.start(*command).says("serves")
        site.run("consumers remove e --wait")
        assert [status_of(letter) for letter in "bcdef"] == [401, 401, 401, 401, 200]
        assert named not in run_forked("doctor", env=site.env).stdout
        gateway.end()
        site.run("consumers remove f --wait")

        site.start(*command).says("serves").end(signal.SIGKILL)
        warning = site.run("consumers remove g", code=1)
        [(id_, forget)] = re.findall(r"\(id (\w+)\).*`ss-govern (.*)`", warning)
        site.run(forget.replace("ID", id_))
        assert named not in run_forked("doctor", env=site.env).stdout
