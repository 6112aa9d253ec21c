"""Every interface refuses a harmful change of rules, and lets a caller accept it by its code."""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Iterator
from contextlib import closing
from itertools import count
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
from ssgovern.sdk.configuration.hazards import SEVERITIES, Severity

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]


def document(kind: str, *rules: str, part: str = "") -> str:
    listed = ", ".join(f"{{{rule}}}" for rule in rules)
    return f"{{kind: {kind}, service: edge, {part and f'part: {part}, '}rules: [{listed}]}}"


def consumer(key: str, part: str = "") -> str:
    return document("consumer", f"name: c{key}, keys: ['sha256:{key * 64}']", part=part)


def item_of(text: str) -> str:
    return check_text(text).name.item


class Harm(NamedTuple):
    """The documents that are published first, and the one that is then harmful."""

    earlier: tuple[str, ...]
    text: str

    def noted(self, code: str) -> str:
        return self.text.replace("}]}", f", note: {code}}}]}}")


GUARD = "match: {path: [/admin, /admin/*]}, forward: orders, auth: {keys: {consumers: [ca]}}"
OPEN = "match: {path: /api/*}, forward: orders, strip: /api"
HARMS = {
    "key-revived": Harm((consumer("a"), consumer("b")), consumer("a")),
    "switch-off": Harm((document("switch", "name: a, on: true"),), document("switch", "name: a")),
    "open-entry": Harm((document("entry", GUARD, part="a"),), document("entry", OPEN)),
    "any-audience": Harm(
        (), document("entry", "forward: orders, auth: {jwt: {issuer: 'https://id.test'}}")
    ),
    "any-consumer": Harm(
        (consumer("b", "b"),), document("entry", "forward: orders, auth: keys", part="a")
    ),
}
_numbers = count()


class Node:
    """A node with access control, and its ports."""

    def __init__(self, folder: Path) -> None:
        made = run_forked("access", "init", "-d", str(folder / "data"), "--json")
        self.token, self.folder = json.loads(made.stdout)["token"], folder
        self.http_port, self.nacos_port = free_port(), nacos_port()
        ports = f"--http-port={self.http_port}", f"--nacos-port={self.nacos_port}"
        self.process = NodeProcess(folder / "data", *ports, "--telemetry-start=never")
        self.env = {**os.environ, "SS_GOVERN_SERVER": self.process.address}
        self.env["SS_GOVERN_TOKEN"] = self.token


class Place:
    """A namespace of its own, as each interface reaches it. A method returns its refusal."""

    def __init__(self, node: Node, namespace: str, registry: Any, http: httpx.Client) -> None:
        self.node, self.items, self.http = node, registry.configuration, http
        self.namespace = namespace
        self.api = f"/api/v1/namespaces/{self.namespace}"

    def run(self, *words: object, token: str = "") -> Any:
        env = self.node.env | {"SS_GOVERN_TOKEN": token or self.node.token}
        return run_forked(*map(str, words), "-n", self.namespace, env=env)

    def files(self, *texts: str) -> Path:
        folder = self.node.folder / f"files{next(_numbers)}"
        for text in texts:
            (path := folder / item_of(text)).parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
        return folder

    def publish(self, *texts: str) -> None:
        for text in texts:
            self.items.publish(item_of(text), text)

    def stored(self) -> dict[str, int]:
        return {item.name: item.version.version for item in self.items.items()}

    def faults(self) -> set[str]:
        findings = json.loads(run_forked("doctor", "--json", env=self.node.env).stdout)["findings"]
        own = (finding for finding in findings if f" {self.namespace}/" in finding["problem"])
        return {finding["check"] for finding in own if finding["level"] != "advice"} - {
            "gateway-missing"
        }

    def refusal_of(self, response: httpx.Response) -> str:
        return "" if response.is_success else response.text


def command(*words: str) -> Callable[[Place, str, str], str]:
    def change(place: Place, text: str, accept: str) -> str:
        folder = place.files(text)
        named = {"DIR": folder, "FILE": folder / item_of(text), "ITEM": item_of(text)}
        done = place.run(*(named.get(word, word) for word in words), f"--accept={accept}")
        return done.stderr if done.returncode else ""

    return change


def sdk(call: Callable[..., object]) -> Callable[[Place, str, str], str]:
    def change(place: Place, text: str, accept: str) -> str:
        try:
            call(place.items, item_of(text), text, accept=[accept])
        except ssgovern.InvalidArgumentError as error:
            return f"--accept {error.fields['hazards']}"
        return ""

    return change


def http_item(place: Place, text: str, accept: str) -> str:
    url = f"{place.api}/config/default/{quote(item_of(text), safe='')}"
    return place.refusal_of(place.http.put(url, params={"accept": accept}, json={"content": text}))


def http_rules(place: Place, text: str, accept: str) -> str:
    url = f"{place.api}/rules/default"
    return place.refusal_of(place.http.post(url, params={"accept": accept}, json={"content": text}))


def http_release(place: Place, text: str, accept: str) -> str:
    url, body = f"{place.api}/config-releases/default/r", [{"name": item_of(text), "content": text}]
    return place.refusal_of(place.http.put(url, params={"accept": accept}, json={"items": body}))


INTERFACES = {
    "rules apply": command("rules", "apply", "FILE"),
    "rules release": command("rules", "apply", "FILE", "--as-release=r"),
    "config publish": command("config", "publish", "FILE", "--as", "ITEM"),
    "config apply": command("config", "apply", "DIR"),
    "sdk": sdk(lambda items, *given, **accept: items.publish(*given, **accept)),
    "sdk release": sdk(
        lambda items, name, text, **accept: items.release("r", {name: text}, **accept)
    ),
    "http item": http_item,
    "http rules": http_rules,
    "http release": http_release,
}


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    (made := Node(tmp_path_factory.mktemp("node"))).process.start()
    wait_until(lambda: not run_forked("status", env=made.env).returncode, made.process.said)
    yield made
    made.process.kill()


@pytest.fixture
def place(node: Node) -> Iterator[Place]:
    url, headers = f"http://127.0.0.1:{node.http_port}", {"authorization": f"Bearer {node.token}"}
    namespace = f"n{next(_numbers)}"
    with (
        ssgovern.blocking.connect(
            node.process.address, namespace=namespace, token=node.token, timeout=60
        ) as registry,
        closing(httpx.Client(base_url=url, headers=headers, trust_env=False, timeout=60)) as http,
    ):
        yield Place(node, namespace, registry, http)


def test_every_hazard_has_a_case() -> None:
    assert HARMS.keys() == {
        code for code, severity in SEVERITIES.items() if severity is not Severity.LOSS
    }


@pytest.mark.parametrize("code", HARMS)
@pytest.mark.parametrize("interface", INTERFACES)
def test_only_its_own_code_lets_a_hazard_through(place: Place, interface: str, code: str) -> None:
    """A refusal changes nothing, and the audit log records an acceptance."""
    harm, change = HARMS[code], INTERFACES[interface]
    place.publish(*harm.earlier)
    before = place.stored()
    assert f"--accept {code}" in change(place, harm.text, "no-instance")
    assert place.stored() == before
    assert change(place, harm.text, code) == ""
    made = place.items.get(item_of(harm.text))
    assert (made.text.strip(), made.accepted) == (harm.text, (code,))

    def is_audited() -> bool:
        entries = place.http.get("/api/v1/audit", params={"page_size": 10}).json()["entries"]
        own = (entry for entry in entries if entry["subject"].startswith(f"{place.namespace}/"))
        changes = (change for entry in own for change in entry["changes"])
        return {"name": "accepted", "before": "", "after": code} in changes

    wait_until(is_audited)


@pytest.mark.parametrize("code", HARMS)
def test_a_note_accepts_only_what_lasts(place: Place, code: str) -> None:
    """This is the only way for Nacos's port, which cannot carry an acceptance."""

    def through_nacos(text: str) -> httpx.Response:
        form = {"tenant": place.namespace, "group": "DEFAULT_GROUP", "dataId": item_of(text)}
        url = f"http://127.0.0.1:{place.node.nacos_port}/nacos/v1/cs/configs"
        return place.http.post(url, data=form | {"content": text, "accessToken": place.node.token})

    harm, is_lasting = HARMS[code], SEVERITIES[code] is Severity.EXPOSURE
    place.publish(*harm.earlier)
    assert f"[{code}]" in through_nacos(harm.text).text
    assert through_nacos(harm.noted(code)).is_success == is_lasting
    assert place.items.get(item_of(harm.text)).accepted == ((code,) if is_lasting else ())
    assert place.faults() == set()


@pytest.mark.parametrize("code", ["open-entry", "any-audience", "any-consumer"])
def test_a_stored_hazard_is_a_fault_but_blocks_no_other_change(place: Place, code: str) -> None:
    harm = HARMS[code]
    place.publish(*harm.earlier)
    place.items.publish(item_of(harm.text), harm.text, accept=[code])
    assert place.faults() == {code}
    edited = harm.text.replace("rules: [", "rules: [{match: {path: /ping}, answer: {body: a}}, ")
    done = place.run("rules", "apply", place.files(edited))
    assert (done.returncode, f"[{code}]" in done.stderr) == (0, True), done.stderr
    assert place.run("consumers", "add", "ann", "--gateway=edge").returncode == 0


@pytest.mark.parametrize("code", HARMS)
def test_a_pipeline_is_refused_before_its_first_change(place: Place, code: str) -> None:
    harm = HARMS[code]
    place.publish(*harm.earlier)
    before, folder = place.stored(), place.files(document("call", "timeout: 1s"), harm.text)
    for noun in ("rules", "config"):
        for more in ((), ("--dry-run",)):
            assert f"[{code}]" in (done := place.run(noun, "apply", folder, *more)).stderr
            assert (done.returncode, place.stored()) == (2, before)


def test_a_switch_ends_only_on_purpose(place: Place) -> None:
    off, on = HARMS["switch-off"].text, HARMS["switch-off"].earlier[0]
    place.publish(off, on)
    item, others = item_of(on), place.files(document("call", "timeout: 1s"))
    for words in (
        ("rules", "restore", "edge.switch", 1),
        ("rules", "delete", "edge.switch"),
        ("rules", "apply", others, "--prune"),
        ("config", "restore", item, 1),
        ("config", "delete", item),
    ):
        assert "[switch-off]" in place.run(*words).stderr
        assert place.run(*words, "--accept", "SWITCH-OFF,other").returncode == 0
        place.publish(on)
    done = place.run("switch", "edge", "a", "off")
    assert (done.returncode, "switch-off" in done.stderr, place.faults()) == (0, False, set())


def consumers(keys: str, part: str = "") -> str:
    rules = (f"name: c{key}, keys: ['sha256:{key * 64}']" for key in keys)
    return document("consumer", *rules, part=part)


@pytest.mark.parametrize("is_deleted", [False, True])
@pytest.mark.parametrize("interface", INTERFACES)
def test_a_revoked_key_stays_revoked_in_a_renamed_document(
    place: Place, interface: str, is_deleted: bool
) -> None:
    """The keys that were not revoked can follow the document to its new name."""
    place.publish(consumers("ab"))
    assert place.run("consumers", "remove", "ca", "--gateway=edge").returncode == 0
    if is_deleted:
        place.items.delete(item_of(consumers("b")))
    change = INTERFACES[interface]
    assert "--accept key-revived" in change(place, consumers("ab", "new"), "no-instance")
    assert change(place, consumers("b", "new"), "no-instance") == ""


def test_a_key_that_is_revoked_after_a_rename_returns_under_no_name(place: Place) -> None:
    place.publish(consumers("ab"))
    place.items.delete(item_of(consumers("ab")))
    place.publish(consumers("ab", "new"), consumers("b", "new"))
    for part in ("", "new", "third"):
        assert "key-revived" in INTERFACES["sdk"](place, consumers("a", part), "no-instance")


@pytest.mark.parametrize("more", [(), ("--as-release=r",)])
def test_one_apply_moves_valid_keys_between_documents_but_no_revoked_one(
    place: Place, more: tuple[str, ...]
) -> None:
    place.publish(consumers("a", "x"), consumers("b", "y"), consumers("c", "z"))
    assert place.run("consumers", "remove", "cc", "--gateway=edge").returncode == 0
    before, stale = place.stored(), place.files(consumers("b", "x"), consumers("ac", "y"))
    assert "#cc gets a revoked API key" in place.run("rules", "apply", stale, *more).stderr
    assert place.stored() == before
    swapped = place.files(consumers("b", "x"), consumers("a", "y"))
    done = place.run("rules", "apply", swapped, *more)
    assert (done.returncode, "key-revived" in done.stderr) == (0, False), done.stderr
    assert place.faults() == set()


def test_a_purge_cannot_make_the_nodes_forget_a_revoked_key(place: Place) -> None:
    harm = HARMS["key-revived"]
    place.publish(*harm.earlier)
    assert "cannot be purged" in place.run("config", "purge", item_of(harm.text)).stderr
    assert "--accept key-revived" in INTERFACES["sdk"](place, harm.text, "no-instance")
    place.publish(*(calls := [document("call", f"timeout: {seconds}s") for seconds in (1, 2)]))
    assert place.items.purge(item_of(calls[0])) == 1


@pytest.mark.parametrize("more", [(), ("--as-release=r",)])
@pytest.mark.parametrize("noun", ["rules", "config"])
def test_documents_are_judged_by_their_joint_result(
    place: Place, noun: str, more: tuple[str, ...]
) -> None:
    """The guard comes first by its name, but is safe only once the open entry has changed."""
    guard, opened = document("entry", GUARD, part="a"), document("entry", OPEN, part="b")
    assert "[open-entry]" in place.run(noun, "apply", place.files(guard, opened), *more).stderr
    with pytest.raises(ssgovern.InvalidArgumentError, match="open-entry"):
        place.items.release("both", {item_of(text): text for text in (guard, opened)})
    place.publish(opened)
    narrowed = opened.replace("/api/*", "/api/shop/*")
    done = place.run(noun, "apply", place.files(guard, narrowed), *more)
    assert done.returncode == 0, done.stderr
    assert [place.items.get(item_of(text)).accepted for text in (guard, narrowed)] == [(), ()]


def test_an_approval_checks_again_what_has_changed_around_a_proposal(place: Place) -> None:
    opened, env = document("entry", OPEN, part="b"), place.node.env
    items = f"{place.namespace} default/{item_of(opened)}"
    approver = token_with(env, f"{place.namespace}-b", f"{items} config-approve,config-read")
    number = place.items.publish(item_of(opened), opened).proposal
    place.publish(document("entry", GUARD, part="a"))
    refused = place.run("config", "approve", item_of(opened), number, token=approver)
    assert "[open-entry]" in refused.stderr
    place.items.refuse(item_of(opened), number)
    number = place.items.publish(item_of(opened), opened, accept=["open-entry"]).proposal
    assert place.run("config", "approve", item_of(opened), number, token=approver).returncode == 0
    assert place.items.get(item_of(opened)).accepted == ("open-entry",)


def test_a_team_cannot_accept_that_its_keys_open_another_teams_entry(place: Place) -> None:
    place.publish(document("entry", "forward: orders, auth: keys", part="a"))
    own = f"{place.namespace} default/{item_of(consumer('b', 'b'))} config-publish,config-read"
    team = token_with(place.node.env, f"{place.namespace}-team", own)
    add = "consumers", "add", "bob", "--gateway=edge", "--part=b"
    assert (
        "would accept this team's keys"
        in place.run(*add, "--accept=any-consumer", token=team).stderr
    )
    assert "[any-consumer]" in place.run(*add).stderr
    place.publish(document("entry", "forward: orders, auth: {keys: {consumers: [ann]}}", part="a"))
    assert place.run(*add, token=team).returncode == 0
