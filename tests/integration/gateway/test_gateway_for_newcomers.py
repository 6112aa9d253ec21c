"""The commands of docs/en/guides/gateway/routes.md, and consumers under access control."""

from __future__ import annotations

import json
import re
import ssl
from collections import Counter
from pathlib import Path

import httpx
import pytest
from support.callees import HttpCallee
from support.forked import run_forked
from support.ports import free_port
from support.processes import NodeProcess
from support.proxies import get, running_site
from support.tutorials import DOCS, blocks
from support.waiting import wait_until

import ssgovern.blocking

_PAGES = (
    *sorted(f"guides/gateway/{path.stem}" for path in DOCS.glob("en/guides/gateway/*.md")),
    *(
        "guides/services/any-language",
        "guides/services/grpc",
        "reference/gateway",
        "reference/proxy",
    ),
)


@pytest.mark.parametrize("page", _PAGES)
def test_both_languages_show_the_same_code(page: str) -> None:
    """The English pages are followed step by step in tests/compat."""
    twins = [blocks(f"{language}/{page}.md") for language in ("en", "zh")]
    english, chinese = ([re.sub(r" +# .*", "", text) for _, text in twin] for twin in twins)
    assert english == chinese


@pytest.mark.stage("smoke")
def test_the_first_example_exposes_a_service_with_tls_a_key_and_a_canary() -> None:
    """The rules are read from the page. A key can then be rotated, and survives `--prune`."""
    callees = [HttpCallee(version, 200) for version in ("v1", "v2")]
    with running_site() as site, ssgovern.blocking.connect(site.node.address) as registry:
        for callee in callees:
            registry.register("orders", host="127.0.0.1", port=callee.port, version=callee.name)
        rules = next(
            text for language, text in blocks("en/guides/gateway/routes.md") if language == "yaml"
        )
        (site.path / "shop.yaml").write_text(rules)
        tls, port = site.path / "tls", free_port()
        site.run(f"tls init --out {tls}")
        site.start("gateway", "--certificates", tls, "--tls-port", port).says("serves")
        applying = f"rules apply {site.path}/shop.yaml --wait"
        assert "gateway.entry: received by 1 client" in site.run(applying)
        key = run_forked("consumers", "add", "partner", "--wait", env=site.env).stdout.strip()
        url = f"https://localhost:{port}/api/orders/17"
        trusting = ssl.create_default_context(cafile=tls / "ca.pem")
        with httpx.Client(verify=trusting, trust_env=False, timeout=60) as client:

            def call(key: str) -> httpx.Response:
                return client.get(url, headers={"x-api-key": key})

            answers = Counter(call(key).text for _ in range(300))
            assert answers["v1"] + answers["v2"] == 300
            assert 0 < answers["v2"] < 100
            assert callees[0].seen[0].path == "/orders/17"
            assert call("").status_code == 401

            told = site.run("rules explain --from gateway --host localhost --path /api/orders/17")
            for words in ("needs the key", "to orders as /orders/17", "10% of such calls"):
                assert words in told
            assert "answers 404" in site.run("rules explain --from gateway --path /orders/17")
            site.run(f"{applying} --prune")
            [listed] = json.loads(site.run("consumers list --json"))["consumers"]
            second = json.loads(site.run("consumers add-key partner --json"))["key"]
            site.run(f"consumers revoke partner {listed['key_ids'][0]} --wait")
            assert [call(api_key).status_code for api_key in (key, second)] == [401, 200]
            assert second not in site.run("rules show gateway")
            assert "exists already" in site.run("consumers add partner", code=2)
            site.run("consumers remove partner --wait")
            assert call(second).status_code == 401

        beside = "{kind: entry, service: gateway, part: z, rules: [{forward: orders}]}"
        assert "which gateway.entry#orders guards" in site.apply(
            beside, options="--dry-run", code=2
        )
    for callee in callees:
        callee.stop()


@pytest.mark.timeout(120)
def test_consumers_over_http_need_rights_and_are_audited(tmp_path: Path) -> None:
    """No key reaches the node's disk, and the console's pages show entries and consumers."""
    made = json.loads(run_forked("access", "init", "--json", "-d", str(tmp_path / "node")).stdout)
    port = str(free_port())
    node = NodeProcess(tmp_path / "node", "--http-port", port, "--telemetry-start", "never")
    node.start()
    place = ("-s", node.address, "--token", made["token"])
    try:
        done = run_forked("access", "tokens", "create", "--role", "reader", "--json", *place)
        reader = {"authorization": f"Bearer {json.loads(done.stdout)['token']}"}
        admin = {"authorization": f"Bearer {made['token']}"}
        base = f"http://127.0.0.1:{port}"
        with httpx.Client(base_url=base, headers=admin, trust_env=False, timeout=60) as client:
            wait_until(lambda: get(int(port), "/login")[0] == 200)
            api = "/api/v1/namespaces/default"

            def change(headers: dict[str, str] = admin, **body: str) -> httpx.Response:
                return client.post(f"{api}/consumers/default", json=body, headers=headers)

            assert change(reader, action="add", name="eve").status_code == 403
            added = change(action="add", name="007", note="<b>: #1", until="2099-01-01").json()
            assert change(reader, action="remove", name="007").status_code == 403
            assert change(action="add", name="a b").status_code == 400
            mistaken = change(action="revoke", name="007", key_id=added["key"])
            assert (mistaken.status_code, added["key"] in mistaken.text) == (404, False)
            listing = client.get(f"{api}/services/default/gateway/consumers", headers=reader)
            [listed] = listing.json()["consumers"]
            assert (listed["name"], listed["note"]) == ("007", "<b>: #1")
            assert listed["key_ids"] == [added["key_id"]]

            entry = "{kind: entry, service: gateway, hosts: a.test, rules: [{forward: x-y}]}"
            assert client.post(f"{api}/rules/default", json={"content": entry}).is_success
            page = "/rules/default/default/gateway"
            shown = client.get(page).text
            assert all(text in shown for text in ("x-y", ">Gateway route<", ">Consumer<"))
            for path in ("/rules", f"{page}/edit?kind=entry", f"{page}/edit?kind=consumer&part=b"):
                assert client.get(path).status_code == 200, path
        wait_until(lambda: "version 1: add 007" in run_forked("audit", "--json", *place).stdout)
    finally:
        node.kill()
    files = [file for file in tmp_path.rglob("*") if file.is_file()]
    assert files
    assert not any(added["key"].encode() in file.read_bytes() for file in files)
