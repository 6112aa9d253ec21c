"""Every mistake that is only advice gets the same warning at every interface."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import quote

import httpx
import pytest
from support.forked import run_forked
from support.nacos_clients import nacos_port
from support.ports import free_port
from support.processes import NodeProcess
from support.roles import token_with
from support.waiting import wait_until

import ssgovern
from ssgovern.capabilities.rules.checking.documents import check_text

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]


class Mistake(NamedTuple):
    """The last text is the mistake, and those before it are published first."""

    texts: tuple[str, ...]
    name: str = ""
    """The item, if it is no rule."""

    def item(self, text: str = "") -> str:
        return self.name or check_text(text or self.texts[-1]).name.item


def rule(kind: str, service: str, fields: str, *earlier: Mistake) -> Mistake:
    text = f"{{kind: {kind}, service: {service}, rules: [{{{fields}}}]}}"
    return Mistake((*(wording for mistake in earlier for wording in mistake.texts), text))


_SPLIT = "split: [{to: {version: v1}, weight: 1}, {to: {version: 'v*'}, weight: 1}]"
MISTAKES = {
    "address-as-service": rule("call", "localhost", "timeout: 1s"),
    "host-with-port": rule("call", "'example.com:443'", "timeout: 1s"),
    "rule-ended": rule("call", "ended", "until: 2020-01-01"),
    "literal-path": rule("call", "literal", "match: {path: '/a/:id'}"),
    "ip-at-caller": rule("limit", "addressed", "at: caller, by: ip, rate: 1/s"),
    "no-attempt-timeout": rule("call", "retried", "retry: {on: timeout}"),
    "no-instance": rule("route", "orders", "to: {version: v9}"),
    "unknown-service": rule("limit", "ordres", "rate: 1/s"),
    "unknown-receiver": rule("alarm", "told", "name: a, when: {metric: p99, above: 1s}, tell: x"),
    "no-down-alarm": rule("alarm", "quiet", "name: a, when: {metric: error-ratio, above: 5%}"),
    "mixed-protocols": rule("entry", "g6", "forward: mixed"),
    "held-streams": rule("entry", "g7", "forward: streams, max-body: 1MB"),
    "unsticky-split": rule(
        "entry", "g8", "forward: streams, sticky: true", rule("route", "streams", _SPLIT)
    ),
    "public-path": rule(
        "limit",
        "orders",
        "at: gateway, match: {path: /api/find}, rate: 1/s",
        rule("entry", "gateway", "match: {path: /api/*}, strip: /api, forward: orders"),
    ),
    "dubbo-group": Mistake(("a=1",), "dubbo.properties"),
    "dubbo-rule": Mistake(("tag: []",), "shop.tag-router"),
}
WANTED = {(mistake.item(), code) for code, mistake in MISTAKES.items()} | {
    ("shop.tag-router", "dubbo-group")
}
OF_RULES = {entry for entry in WANTED if entry[0].startswith("@")}
Warned = set[tuple[str, str]]


class Interfaces:
    """One node's interfaces to a namespace in which the mistakes are about to be made."""

    def __init__(
        self, node: NodeProcess, ports: tuple[int, int], registry: Any, folder: Path
    ) -> None:
        self.folder, self.namespace = folder, folder.name
        self.items, self._node, self.nacos = (
            registry.configuration,
            node,
            f"http://127.0.0.1:{ports[1]}",
        )
        url = f"http://127.0.0.1:{ports[0]}"
        headers = {"x-ss-govern-console": "1"}
        self.http = httpx.Client(base_url=url, headers=headers, trust_env=False, timeout=60)
        self.api = f"/api/v1/namespaces/{self.namespace}"

    def run(self, *words: object, code: int = 0) -> str:
        done = run_forked(
            *map(str, words), "-s", self._node.address, "-n", self.namespace, "--json"
        )
        assert done.returncode == code, done.stdout + done.stderr
        return done.stderr if code else done.stdout

    def files(self, *, only_rules: bool = False) -> Path:
        for mistake in (
            mistake for mistake in MISTAKES.values() if not (only_rules and mistake.name)
        ):
            (path := self.folder / mistake.item()).parent.mkdir(exist_ok=True)
            path.write_text(mistake.texts[-1])
        return self.folder

    def page(self, item: str) -> str:
        return f"/config/{self.namespace}/default/{quote(item, safe='')}"

    def through_nacos(self, item: str, text: str) -> None:
        form = {"tenant": self.namespace, "group": "DEFAULT_GROUP", "dataId": item, "content": text}
        assert self.http.post(f"{self.nacos}/nacos/v1/cs/configs", data=form).text == "true"


def in_json(*answers: str) -> Warned:
    return {
        (warning["item"], warning["code"])
        for answer in answers
        for warning in json.loads(answer)["review"]
    }


def in_page(item: str, response: httpx.Response) -> Warned:
    codes = re.findall(r'data-warning="([\w-]+)"', response.raise_for_status().text)
    return {(item, code) for code in codes}


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[NodeProcess, tuple[int, int]]]:
    ports = free_port(), nacos_port()
    options = f"--http-port={ports[0]}", f"--nacos-port={ports[1]}"
    (process := NodeProcess(tmp_path_factory.mktemp("node"), *options)).start()
    wait_until(lambda: not run_forked("status", "-s", process.address).returncode, process.said)
    yield process, ports
    process.kill()


@pytest.fixture
def interfaces(node: tuple[NodeProcess, tuple[int, int]], tmp_path: Path) -> Iterator[Interfaces]:
    with ssgovern.blocking.connect(
        node[0].address, namespace=tmp_path.name, timeout=60
    ) as registry:
        for port, service in enumerate(("orders", "mixed", "mixed", "streams"), 1):
            metadata = {"protocol": "grpc"} if port > 2 else {}
            registry.register(service, host="127.0.0.1", port=port, version="v1", metadata=metadata)
        for mistake in MISTAKES.values():
            for text in mistake.texts[:-1]:
                registry.configuration.publish(mistake.item(text), text)
        with closing((made := Interfaces(*node, registry, tmp_path)).http):
            yield made


def test_the_sdk(interfaces: Interfaces) -> None:
    for ask in (interfaces.items.review, lambda *given: interfaces.items.publish(*given).warnings):
        warnings = [
            warning
            for mistake in MISTAKES.values()
            for warning in ask(mistake.item(), mistake.texts[-1])
        ]
        assert {(warning.item, warning.code) for warning in warnings} == WANTED


@pytest.mark.parametrize("more", [(), ("--as-release", "one")])
@pytest.mark.parametrize(("noun", "wanted"), [("rules", OF_RULES), ("config", WANTED)])
def test_apply(interfaces: Interfaces, noun: str, wanted: Warned, more: tuple[str, ...]) -> None:
    before = interfaces.items.items()
    apply = partial(
        interfaces.run, noun, "apply", interfaces.files(only_rules=noun == "rules"), *more
    )
    assert in_json(apply("--dry-run")) == wanted
    assert "nothing was published" in apply("--strict", code=1)
    assert interfaces.items.items() == before
    assert in_json(apply()) == wanted
    apply("--strict", *(f"--accept={code}" for _, code in wanted))


def test_config_publish(interfaces: Interfaces) -> None:
    folder = interfaces.files()
    commands = [
        ("config", "publish", folder / mistake.item(), "--as", mistake.item())
        for mistake in MISTAKES.values()
    ]
    assert "[dubbo-rule]" in interfaces.run(*commands[-1], "--strict", code=1)
    assert ("shop.tag-router", "dubbo-rule") in in_json(interfaces.run(*commands[-1], "--dry-run"))
    assert in_json(*(interfaces.run(*command) for command in commands)) == WANTED


@pytest.mark.parametrize("as_rules", [True, False])
def test_the_http_api(interfaces: Interfaces, *, as_rules: bool) -> None:
    def send(each: Mistake, **body: object) -> str:
        body["content"] = each.texts[-1]
        if as_rules and not each.name:
            return interfaces.http.post(f"{interfaces.api}/rules/default", json=body).text
        return interfaces.http.put(
            f"{interfaces.api}/config/default/{quote(each.item(), safe='')}", json=body
        ).text

    for dry_run in (True, False):
        assert in_json(*(send(mistake, dry_run=dry_run) for mistake in MISTAKES.values())) == WANTED


def test_the_editors_of_the_console(interfaces: Interfaces) -> None:
    of_items, of_rules = Warned(), Warned()
    for mistake in MISTAKES.values():
        item, form = (
            mistake.item(),
            {"content": mistake.texts[-1], "type": "text" if mistake.name else "yaml"},
        )
        of_items |= in_page(
            item, interfaces.http.post(f"/review{interfaces.page(item)}", data=form)
        )
        if not mistake.name:
            service, kind, _ = check_text(mistake.texts[-1]).name
            path = f"/review/rules/{interfaces.namespace}/default/{service}?kind={kind}"
            of_rules |= in_page(item, interfaces.http.post(path, data=form))
    assert (of_items, of_rules) == (WANTED, OF_RULES)


def test_the_nacos_port_by_way_of_the_page_and_doctor(interfaces: Interfaces) -> None:
    shown = Warned()
    for mistake in MISTAKES.values():
        interfaces.through_nacos(mistake.item(), mistake.texts[-1])
        shown |= in_page(mistake.item(), interfaces.http.get(interfaces.page(mistake.item())))
    assert shown == WANTED
    findings = json.loads(run_forked("doctor", "-s", interfaces._node.address, "--json").stdout)[
        "findings"
    ]
    assert {
        finding["check"] for finding in findings if f"{interfaces.namespace}/" in finding["problem"]
    } >= {*MISTAKES}


def test_an_item_that_a_port_has_stored_as_text_gets_its_type_back(interfaces: Interfaces) -> None:
    """Regression: only a publish through a port restored it."""
    (interfaces.folder / "a.yaml").write_text("a: 2")
    interfaces.items.publish("a.yaml", "a: 1")
    for mend in (
        partial(interfaces.items.publish, "a.yaml", "a: 3"),
        partial(interfaces.run, "config", "apply", interfaces.folder),
        partial(interfaces.through_nacos, "a.yaml", "a: 4"),
    ):
        for broken in ("a: [", "a: {"):
            interfaces.through_nacos("a.yaml", broken)
        with pytest.raises(ssgovern.InvalidArgumentError):
            interfaces.items.publish("a.yaml", "b: [")
        mend()
        mended = interfaces.items.get("a.yaml")
        assert (mended.type, mended.labels) == ("yaml", {})
    interfaces.through_nacos("a.yaml", "a: [")
    assert in_page("", interfaces.http.get(interfaces.page("a.yaml"))) == {("", "stored-as-text")}


def test_a_dropped_trial_a_misplaced_item_and_a_stated_intent(interfaces: Interfaces) -> None:
    publish = partial(interfaces.items.publish, "a.yaml")
    publish("a: 1")
    publish("a: 2", audience=ssgovern.Audience(percent=5))
    assert interfaces.items.review("a.yaml", "a: 2") == ()
    assert [warning.code for warning in publish("a: 3").warnings] == ["trial-dropped"]
    assert [warning.code for warning in publish("a: 1", group="DEFAULT_GROUP").warnings] == [
        "nacos-group"
    ]
    meant = rule("entry", "g4", "forward: mixed, note: mixed-protocols")
    assert interfaces.items.review(meant.item(), meant.texts[-1]) == ()


def test_the_namespace_that_nacos_clients_do_not_read(interfaces: Interfaces) -> None:
    (file := interfaces.folder / "a.txt").write_text("1")
    interfaces.namespace = "public"
    assert in_json(interfaces.run("config", "publish", file)) == {("a.txt", "nacos-namespace")}


def test_a_warning_shows_only_what_its_reader_may_read(tmp_path: Path) -> None:
    made = run_forked("access", "init", "-d", str(tmp_path / "data"), "--json")
    token, node = json.loads(made.stdout)["token"], NodeProcess(tmp_path / "data")
    admin = {**os.environ, "SS_GOVERN_SERVER": node.address, "SS_GOVERN_TOKEN": token}

    def said(token: str) -> str:
        text = MISTAKES["unknown-service"].texts[-1]
        words = "rules", "apply", "-", "--dry-run", "--token", token
        done = run_forked(*words, env=admin, typed=text)
        assert done.returncode == 0, done.stderr
        return done.stdout + done.stderr

    node.start()
    try:
        with ssgovern.blocking.connect(node.address, token=token, timeout=60) as registry:
            registry.register("orders", host="127.0.0.1", port=1)
            grants = "default default/ordres read", "default default/@ordres/* config-publish"
            assert "orders" in said(token)
            assert "orders" not in said(token_with(admin, "team", *grants))
    finally:
        node.kill()
