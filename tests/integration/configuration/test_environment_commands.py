"""Named namespaces, and comparing and promoting between them, with least rights."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest
from support.forked import run_forked
from support.guarded_clusters import init
from support.nacos_clients import nacos_port
from support.processes import NodeProcess

PROD, TEST = "7c1f3a52-9b0e-4d6a-8f21-5e3b9d4c7a10", "2e8d6b94-1a7c-4f35-b0d2-8c6e4a9f1b37"
BOTH = ("-n", TEST, "--to-namespace", PROD)


class Company:
    """A guarded node with the namespaces prod and test."""

    def __init__(self, root: Path) -> None:
        self.admin = init("-d", str(root / "node"))["token"]
        (root / "keys").write_text("0a" * 32)
        port = nacos_port()
        options = "--config-keys-file", str(root / "keys"), "--nacos-port", str(port)
        self.node = NodeProcess(root / "node", *options)
        self.nacos = f"http://127.0.0.1:{port}/nacos/v1"

    def run(
        self, *words: str, token: str = "", typed: str = "", code: int = 0
    ) -> subprocess.CompletedProcess[str]:
        options = "-s", self.node.address, "--timeout", "50", "--token", token or self.admin
        done = run_forked(*words, *options, typed=typed)
        assert done.returncode == code, done.stdout + done.stderr
        return done

    def publish(self, namespace: str, name: str, text: str, *more: str) -> None:
        self.run("config", "publish", "-", "--as", name, "-n", namespace, *more, typed=text)

    def token(self, role: str, *grants: str) -> str:
        self.run("access", "roles", "set", role, *(f"--grant={grant}" for grant in grants))
        made = self.run("access", "tokens", "create", "--role", role, "--json")
        return str(json.loads(made.stdout)["token"])


@pytest.fixture(scope="module")
def company(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Company]:
    it = Company(tmp_path_factory.mktemp("company"))
    it.node.start()
    try:
        it.run("namespaces", "set", PROD, "--name", "prod", "--production")
        it.run("namespaces", "set", TEST, "--name", "测试 1")
        for namespace in (PROD, TEST):
            it.publish(namespace, "same.yaml", "a: 1")
        yield it
    finally:
        it.node.kill()


def test_a_name_reaches_its_namespace_only_when_asked_to(company: Company) -> None:
    """`-n`, `--to-namespace` and a grant point to the id; an id in use keeps working."""
    run = company.run
    for words in (
        ("config", "publish", "-", "--as", "x", "-n", "prod"),
        ("config", "copy", "same.yaml", "-n", TEST, "--to-namespace", "prod"),
        ("access", "roles", "set", "r", "--grant", "prod * config-read,config-approve"),
    ):
        assert f"the name of the namespace {PROD}" in run(*words, typed="x", code=2).stderr
    found = run("--namespace-name", "prod", "config", "get", "same.yaml")
    assert (found.stdout, found.stderr) == ("a: 1", f"Namespace: prod ({PROD}), PRODUCTION\n")
    assert "is named other" in run("services", "--namespace-name", "other", code=1).stderr


def test_only_an_admin_names_and_no_name_is_an_id(company: Company) -> None:
    """That holds for the command, for a plain publish of the record and at the Nacos port."""
    run, token = company.run, company.token("publisher", "* * config-read,config-publish")
    record = "-g", "nacos-namespaces"
    run("namespaces", "set", PROD, "--name", "dev", token=token, code=1)
    run("namespaces", "set", PROD, "--no-production", token=token, code=1)
    run("config", "delete", PROD, *record, token=token, code=1)
    with httpx.Client(base_url=company.nacos, trust_env=False) as http:
        http.headers["accessToken"] = token
        renamed = {"namespace": PROD, "namespaceShowName": "dev"}
        item = {"group": record[1], "dataId": PROD, "content": '{"name": "dev"}'}
        assert http.put("/console/namespaces", data=renamed).status_code == 403
        assert http.delete(f"/console/namespaces?namespaceId={PROD}").status_code == 403
        assert http.post("/cs/configs", data=item).status_code == 403
        http.headers["accessToken"] = company.admin
        renamed["namespaceShowName"] = TEST
        assert http.put("/console/namespaces", data=renamed).status_code == 400
        renamed["namespaceShowName"] = "prod"
        assert http.put("/console/namespaces", data=renamed | {"namespaceDesc": "杭州"}).json()
    company.publish("staging", "a", "1")
    for taken in ("staging", "default"):
        assert "id of another" in run("namespaces", "set", PROD, "--name", taken, code=2).stderr
    reader = company.token("prod-reader", f"{PROD} * read,config-read")
    listed = json.loads(run("namespaces", "list", "--json", token=reader).stdout)["namespaces"]
    named = {"id": PROD, "name": "prod", "description": "杭州", "production": True}
    assert [namespace for namespace in listed if namespace["id"] != "default"] == [named]


def test_rights_and_alarms_for_an_empty_namespace_are_named(company: Company) -> None:
    """The command says so at once, and `doctor` later."""
    grant = "--grant", "live * config-read,config-approve"
    assert "live has no service" in company.run("access", "roles", "set", "ok", *grant).stderr
    alarm = "kind: alarm\nservice: '*'\nrules:\n- {name: down, when: {metric: link-age, above: 1m}}"
    assert (
        "[empty-namespace]" in company.run("rules", "apply", "-", "-n", "lve", typed=alarm).stderr
    )
    company.run("namespaces", "set", "other", "--name", "live")
    report = " ".join(company.run("doctor", code=1).stdout.split())
    assert "covered by the approval rule of the role ok" in report
    assert "use its id, other" in report
    assert "namespace lve has no service" in report


def test_missing_keys_fail_a_pipeline_until_they_are_promoted(company: Company) -> None:
    """The promotion waits for approval, and leaves the intended difference alone."""
    run, compare = company.run, ("config", "compare", "app.yaml", *BOTH)
    company.publish(TEST, "app.yaml", "url: test\npool: {size: 1, wait: 2s}\n")
    company.publish(PROD, "app.yaml", "# by hand\npool:\n    size: 1\nurl: prod\n")
    approver = company.token("approver", f"{PROD} app.yaml config-read,config-approve")
    assert run(*compare, code=1).stdout.splitlines()[:3] == [
        "default/app.yaml",
        "  missing in prod: pool.wait = 2s",
        "  differs: url = test in 测试 1, prod in prod",
    ]
    promote = "config", "promote-keys", "app.yaml", "--missing", *BOTH
    assert "+    wait: 2s" in run(*promote, "--dry-run").stdout
    proposal = json.loads(run(*promote, "--json").stdout)["proposal"]
    run(*compare, code=1)
    run("config", "approve", "app.yaml", str(proposal), "-n", PROD, token=approver)
    run(*compare)
    run(*compare, "--fail-on", "any", code=1)
    promoted = run("config", "get", "app.yaml", "-n", PROD).stdout
    assert promoted == "# by hand\npool:\n    size: 1\n    wait: 2s\nurl: prod\n"


_SWITCHES = """
kind: switch
service: shop
rules:
- {name: a, match: {path: /a}, answer: {status: 503}}
- {name: b, match: {path: /b}, answer: {status: 503}}
"""


@pytest.mark.parametrize(
    ("group", "edit"),
    [
        ("switches", "switch shop {} on"),
        ("consumers", "consumers add {}"),
        ("promotions", "config promote-keys from.yaml {} --to-item to.yaml"),
        ("edits", "config edit to.yaml"),
    ],
)
def test_a_second_edit_does_not_discard_the_first_proposal(
    company: Company, monkeypatch: pytest.MonkeyPatch, group: str, edit: str
) -> None:
    """Regression: each edit began from the present version, and silently replaced the proposal."""
    run, place = company.run, ("-n", PROD, "-g", group)
    run("rules", "apply", "-", *place, typed=_SWITCHES)
    company.publish(PROD, "from.yaml", "a: 1\nb: 2\n", "-g", group)
    company.publish(PROD, "to.yaml", "c: 3\n", "-g", group)
    other = company.token(group, f"{PROD} {group}/* config-read,config-publish,config-approve")

    def change(key: str, token: str = "", code: int = 0) -> subprocess.CompletedProcess[str]:
        monkeypatch.setenv("VISUAL", f"sed -i '$a {key}: 1'")
        return run(*edit.format(key).split(), *place, token=token, code=code)

    change("a")
    if group != "consumers":  # Each `consumers add` makes another key.
        change("a")
    refusal = change("b", code=1).stderr
    assert "would discard your pending proposal" in refusal
    change("b", token=other)
    run(*refusal.split("`")[1].replace("refuse", "approve").split()[1:], token=other)
    # The other person's proposal is outdated now, so it holds nothing back.
    change("b", token=other)
    change("b")


def test_what_a_caller_may_not_read_is_unknown_and_secrets_stay_secret(company: Company) -> None:
    run, where = company.run, (*BOTH, "-g", "vault")
    for namespace, text in ((TEST, "a: hush1\nb: hush2"), (PROD, "a: hush3")):
        company.publish(namespace, "db.yaml", text, "--secret", "-g", "vault")
        company.publish(namespace, "plain.yaml", "a: 1", "-g", "vault")
    rights = f"{TEST} * config-read,config-read-secret", f"{PROD} db.yaml config-read"
    found = run("config", "compare", *where, "--json", token=company.token("half", *rights), code=1)
    items = json.loads(found.stdout)["items"]
    assert [(item["status"], item["missing"]) for item in items] == [("unknown", [])] * 2
    assert "config-read-secret" in items[0]["problem"]
    said = [
        run("config", "compare", *where, code=1),
        run("config", "promote-keys", "db.yaml", "b", *where, "--to-item", "plain.yaml", code=2),
        run("config", "promote-keys", "db.yaml", "b", *where),
        run("config", "history", "db.yaml", "-n", PROD, "-g", "vault"),
    ]
    assert "missing in prod: b = ******" in said[0].stdout
    assert not any("hush" in process.stdout + process.stderr for process in said)
    after = json.loads(run("config", "get", "db.yaml", "-n", PROD, "-g", "vault", "--json").stdout)
    assert (after["secret"], after["content"]) == (True, "a: hush3\nb: hush2")
