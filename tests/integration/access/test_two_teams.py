"""Two teams with the manual's role share three nodes, all ports and a gateway."""

from __future__ import annotations

import asyncio
import json
import re
import tempfile
from base64 import b64encode
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from html import unescape
from pathlib import Path
from typing import Any
from urllib.parse import quote, quote_plus

import httpx
import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError
from support.callees import HttpCallee
from support.clusters import is_whole, until_status
from support.forked import run_forked
from support.guarded_clusters import Guarded, init
from support.nacos_clients import nacos_port
from support.ports import free_port
from support.proxies import Site, get
from support.roles import documented_grants, documented_needs, granted_token, token_with
from support.waiting import wait_until

import ssgovern.blocking
from ssgovern.errors import PermissionDeniedError
from ssgovern.model import ServiceKey
from ssgovern.sdk.client.registrations.registrar import LeaseRegistrar
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.wire.pb import model_pb2

pytestmark = pytest.mark.timeout(300)

_API = "/api/v1/namespaces/default"


class Team:
    """A team's token, and its clients of every port."""

    def __init__(self, name: str, company: Company, stack: ExitStack) -> None:
        self.name, self.web, self.host = name, f"{name}-web", f"{name}.example"
        self.company = company
        self.token = company.token(
            name, *documented_grants("operate/access-control", "shop", shop=name)
        )
        self.env = {**company.site.env, "SS_GOVERN_TOKEN": self.token}
        self.sdk = stack.enter_context(company.connect(self.token))
        self.callee = HttpCallee(self.web, 200)
        stack.callback(self.callee.stop)
        self.sdk.register(self.web, host="127.0.0.1", port=self.callee.port)

    def send(self, port: str, method: str, path: str, **more: Any) -> httpx.Response:
        return self.company.send(self.token, port, method, path, **more)

    def run(self, words: str, typed: str = "", code: int = 0) -> str:
        done = run_forked(*words.split(), typed=typed, env=self.env)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    def entries(self, part: str, *rules: str, hosts: str = "") -> tuple[str, str]:
        """Return the item and the text of one of the team's parts of the gateway."""
        part = f"{self.name}-{part}"
        head = f"kind: entry\nservice: gateway\npart: {part}\n{hosts and f'hosts: [{hosts}]'}\n"
        return f"@gateway/ssg-rules.entry.{part}.yaml", f"{head}rules: [{', '.join(rules)}]\n"


class Company:
    """The cluster. Each of the other ports is on one node, so most requests are forwarded."""

    def __init__(self, stack: ExitStack) -> None:
        self.site = site = Site(Path(stack.enter_context(tempfile.TemporaryDirectory("", "site"))))
        made = init("--cluster")
        self.admin = made["token"]
        cluster = Guarded(site.path, 3, 0, "--access-admin-token-hash", made["admin_token_hash"])
        self.addresses, self.nodes = cluster.addresses, cluster.nodes
        self.ports = {f"http{number}": port for number, port in cluster.http.items()}
        for number, name in ((1, "consul"), (2, "eureka"), (3, "zookeeper"), (1, "nacos")):
            self.ports[name] = nacos_port() if name == "nacos" else free_port()
            cluster.nodes[number].arguments += (f"--{name}-port", str(self.ports[name]))
        site.env |= {"SS_GOVERN_SERVER": ",".join(self.addresses), "SS_GOVERN_TOKEN": self.admin}
        site.env["SS_GOVERN_TIMEOUT"] = "60"
        stack.callback(cluster.kill)
        stack.callback(site.close)
        cluster.start()

        async def until_whole() -> None:
            async with cluster.connect(token=self.admin) as registry:
                await until_status(registry, is_whole(3))

        asyncio.run(until_whole())
        self.http = stack.enter_context(httpx.Client(trust_env=False, timeout=60))
        self.sdk = stack.enter_context(self.connect(self.admin))
        token_with(site.env, "admin")
        self.teams = {name: Team(name, self, stack) for name in ("shop", "pay")}
        self.gateway = free_port()
        token = self.token("gateway", *documented_grants("guides/gateway/operating", "gateway"))
        site.start("gateway", "--port", self.gateway, "--concurrency", 1, "--token", token)
        wait_until(lambda: get(self.gateway)[0] == 404)

    def token(self, role: str, *grants: str) -> str:
        return self.accepted(token_with(self.site.env, role, *grants))

    def accepted(self, token: str) -> str:
        """Return a new token, once every node accepts it."""
        for port in ("http1", "http2", "http3"):
            ask = partial(self.send, token, port, "GET", "/api/v1/namespaces")
            wait_until(lambda ask=ask: ask().status_code in (200, 403))
        return token

    def connect(self, token: str) -> ssgovern.blocking.Registry:
        return ssgovern.blocking.connect(self.addresses, token=token, timeout=60)

    def send(self, token: str, port: str, method: str, path: str, **more: Any) -> httpx.Response:
        headers = {"authorization": f"Bearer {token}", "accept": "application/json"}
        headers |= more.pop("headers", {})
        url = f"http://127.0.0.1:{self.ports[port]}{path}"
        return self.http.request(method, url, headers=headers, **more)

    def served(self, host: str, path: str = "/", **headers: str) -> str | int:
        status, text = get(self.gateway, path, host=host, **headers)
        return text if status == 200 else status


def denied(answer: httpx.Response, *words: str) -> None:
    assert answer.status_code == 403, answer.text
    assert all(text in answer.text for text in ("lacks the right", *words)), answer.text


@contextmanager
def denial(*words: str) -> Iterator[None]:
    with pytest.raises(PermissionDeniedError) as raised:
        yield
    assert all(word in raised.value.message for word in words), raised.value.message


# --- the interfaces: each shows a team's own work, and what it cannot do to the other team -------


def instances(team: Team, other: Team) -> None:
    """The owner drains with `register` alone, and learns only how many subscribers lag."""
    company, service = team.company, f"{team.name}-job"
    token = company.token(service, f"default default/{service} register")
    send = partial(company.send, token, "http2")
    path, lease = f"{_API}/services/default/{service}/instances/a", {"lease": f"ssl_{'a' * 21}A"}
    with company.connect(token) as owner, team.sdk.subscribe(service) as caller:
        mine = owner.register(service, host="127.0.0.1", port=1)
        wait_until(lambda: bool(caller.instances))
        release = mine.drain(grace=0)
        assert (release.complete, release.removed, release.drained.subscribers) == (True, True, 1)
        with denial("'read'"):
            owner.subscribers(service)

        send("PUT", path, json={"host": "127.0.0.1", "port": 2}, headers=lease).raise_for_status()
        own = {
            "id": "1" * 16,
            "name": "job",
            "features": [],
            "services": [{"service": service, "own": True}],
        }
        [polled] = send("POST", f"{_API}/following/default?wait=30s", json=own).json()["services"]
        assert not polled["problem"]
        send("POST", f"{_API}/following/default", json=own | {"services": []}).raise_for_status()
        drain = {"timeout_ms": 30_000, "deregister": True}
        denied(send("POST", f"{path}/drain", json=drain), "'write'")
        denied(other.send("http1", "POST", f"{path}/drain", json=drain, headers=lease), service)
        stolen = send("POST", f"{path}/drain", json=drain, headers={"lease": f"ssl_{'b' * 21}A"})
        assert stolen.status_code == 403
        assert send("POST", f"{path}/drain", json=drain, headers=lease).json()["removed"]
    with denial("'register'", other.web):
        team.sdk.register(other.web, host="127.0.0.1", port=1)


def ways_of_publishing(team: Team, item: str, text: str) -> dict[str, Callable[[], str]]:
    """Return each way of writing an item, as a function that returns its denial."""

    def by_http(port: str, method: str, path: str, **more: Any) -> str:
        answer = team.send(port, method, path, **more)
        assert answer.status_code == 403, answer.text
        return unescape(answer.text)

    def by_sdk(write: Callable[..., object], *arguments: object, **options: object) -> str:
        with pytest.raises(PermissionDeniedError) as raised:
            write(*arguments, **options)
        return raised.value.message

    items, release = team.sdk.configuration, f"{team.name}-release"
    path, body = f"{_API}/config/default/{quote(item, '')}", {"content": text}
    form = {"dataId": item, "group": "DEFAULT_GROUP", "content": text, "accessToken": team.token}
    operations = [
        {"KV": {"Verb": "set", "Key": key, "Value": b64encode(text.encode()).decode()}}
        for key in (item, f"{team.name}-note")
    ]
    part = item.split(".")[-2]
    console = f"/do/rules/default/default/gateway/publish?kind=entry&part={part}"
    as_its_page = {"data": {"text": quote(text)}, "headers": {"x-ss-govern-console": "1"}}
    return {
        "console": partial(by_http, "http2", "POST", console, **as_its_page),
        "apply": partial(team.run, "rules apply -", text, code=1),
        "SDK": partial(by_sdk, items.publish, item, text),
        "check": partial(by_sdk, items.check, item, text),
        "force": partial(by_sdk, items.publish, item, text, force=True),
        "trial": partial(by_sdk, items.publish, item, text, audience=ssgovern.Audience(percent=50)),
        "release": partial(by_sdk, items.release, release, {item: text}),
        **{f"PUT {n}": partial(by_http, f"http{n}", "PUT", path, json=body) for n in "123"},
        "publishRules": partial(by_http, "http1", "POST", f"{_API}/rules/default", json=body),
        "Nacos": partial(by_http, "nacos", "POST", "/nacos/v1/cs/configs", data=form),
        "Consul": partial(by_http, "consul", "PUT", f"/v1/kv/{item}", content=text),
        "Consul's txn": partial(by_http, "consul", "PUT", "/v1/txn", json=operations),
    }


def gateway(team: Team, other: Team) -> None:
    """Each has a host, and a path of a shared one. No way of writing reaches the other's."""
    company = team.company
    for owner in (team, other):
        shared = f"{{match: {{path: /{owner.name}/*}}, forward: {owner.web}}}"
        own = owner.entries("own", f"{{forward: {owner.web}}}", hosts=owner.host)[1]
        text = f"{own}---\n{owner.entries('www', shared, hosts='www.example')[1]}"
        assert "warning" not in owner.run("rules apply - --wait", text)
    assert f"{other.name}-own" not in team.run("rules show gateway")
    said = team.run("rules explain --from gateway --path /", code=1)
    assert "lacks the right" in said
    assert "`read` on the service gateway is enough" in said

    exposing = team.entries("own", f"{{forward: {other.web}}}", hosts=team.host)
    taking = team.entries("own", f"{{forward: {team.web}, order: -1}}", hosts=other.host)
    for (item, text), grant in (
        (exposing, f"default/@{other.web}/ssg-rules.entry.yaml"),
        (taking, f"default/@gateway/ssg-rules.entry.{other.name}-own.yaml"),
    ):
        for way, write in ways_of_publishing(team, item, text).items():
            assert f"'config-publish' for default/{grant}" in write(), way
    assert "is not allowed" in team.run("rules apply - --dry-run", taking[1])
    harmless = team.entries("new", "{answer: {body: new}}", hosts=f"new.{team.host}")
    team.run("rules apply -", f"{harmless[1]}---\n{taking[1]}", code=1)
    hidden = team.entries("late", f"{{forward: {team.web}, order: 1}}", hosts=other.host)
    assert "can never match" in team.run("rules apply -", f"{harmless[1]}---\n{hidden[1]}", code=2)
    assert "new" not in team.run("rules list")
    asking = team.entries("ask", f"{{forward: {team.web}, auth: {{ask: {other.web}}}}}")
    with denial("asks", "'read'", other.web):
        team.sdk.configuration.publish(*asking)

    # What an admin has stored goes on serving, but the team cannot bring it back.
    made = company.sdk.configuration.publish(*exposing)
    wait_until(lambda: company.served(team.host) == other.web)
    team.sdk.configuration.publish(*exposing)
    team.run(f"rules restore gateway.entry.{team.name}-own {made.version - 1} --wait")
    team.run(f"rules restore gateway.entry.{team.name}-own {made.version}", code=1)
    for owner in (team, other):
        assert company.served(owner.host) == owner.web
        assert company.served("www.example", f"/{owner.name}/1") == owner.web
    page = team.send("http3", "GET", "/gateway").text
    assert (team.host in page, other.host in page) == (True, False)
    editor = f"/rules/default/default/gateway/edit?kind=entry&part={team.name}-own&rule=1"
    assert team.web in team.send("http3", "GET", editor).raise_for_status().text


def approval(team: Team, other: Team) -> None:
    """A proposal cannot take a host that the other team has begun to serve since."""
    company, host = team.company, f"late.{team.name}.test"
    item, text = team.entries("late", f"{{forward: {team.web}, order: -1}}", hosts=host)
    theirs = other.entries("first", f"{{forward: {other.web}}}", hosts=host)
    boss = company.token(f"{team.name}-boss", f"default default/{item} config-read,config-approve")
    proposal = team.sdk.configuration.publish(item, text).proposal
    other.sdk.configuration.publish(*theirs)
    approve = partial(run_forked, "config", "approve", item, str(proposal), "--token", boss)
    assert "changed since this was proposed" in approve(env=team.env).stderr
    other.sdk.configuration.delete(theirs[0])
    assert approve(env=team.env).returncode == 0
    wait_until(lambda: company.served(host) == team.web)


def consumers(team: Team, other: Team) -> None:
    """A team cannot make a key for the other's consumer."""
    company, name, host = team.company, f"for-{team.name}", f"keys.{team.name}.test"
    entry = f"{{forward: {team.web}, auth: {{keys: [{name}]}}}}"
    team.run("rules apply - --wait --accept open-entry", team.entries("keys", entry, hosts=host)[1])
    add = f"consumers add {name} --json --wait --part"
    key = json.loads(team.run(f"{add} {team.name}-keys"))["key"]
    assert company.served(host, **{"x-api-key": key}) == team.web
    assert f"consumer.{team.name}-keys.yaml" in other.run(f"{add} {other.name}-keys", code=1)
    assert name in team.run("consumers list")
    team.run(f"consumers remove {name} --wait")
    assert company.served(host, **{"x-api-key": key}) == 401


def rules(team: Team, other: Team) -> None:
    """Rules name only the team's own services and alarms, also in a lane that it was given."""
    switch = "{kind: switch, service: %s, rules: [{name: s, auto: {alarm: %s/busy}}]}"
    team.run("rules apply -", switch % (team.web, team.web))
    assert other.web in team.run("rules apply -", switch % (team.web, other.web), code=1)
    assert other.web in team.run("rules apply -", switch % (other.web, team.web), code=1)
    item = f"@ssg-all/ssg-rules.lane.{team.name}.yaml"
    grants = documented_grants("operate/access-control", "shop", shop=team.name)
    token = team.company.token(f"{team.name}-lane", *grants, f"default */{item} config-publish")
    lane = f"{{kind: lane, name: {team.name}, enter: [{{at: %s, share: 1%%}}]}}"
    with team.company.connect(token) as registry:
        registry.configuration.publish(item, lane % team.web)
        with denial("'config-publish'", other.web):
            registry.configuration.publish(item, lane % other.web)
        registry.configuration.delete(item)


def eureka(team: Team, other: Team) -> None:
    """An instance is listed only under the team's names, however its document arrives."""
    app = f"{team.name}-spring".upper()

    def register(**addresses: str) -> httpx.Response:
        info = {"app": app, "hostName": "h", "ipAddr": "127.0.0.1", "port": {"$": 80}}
        info |= {"dataCenterInfo": {"name": "MyOwn"}, **addresses}
        return team.send("eureka", "POST", f"/eureka/apps/{app}", json={"instance": info})

    for own in (app.lower(), f"{team.name.upper()}-ALIAS,{app}", "h:80", "10.0.0.1", "unknown"):
        assert register(vipAddress=own, secureVipAddress=own).status_code == 204, own
    for field in ("vipAddress", "secureVipAddress"):
        for taken in (other.web, other.web.upper(), f"{app},{other.web}"):
            denied(register(**{field: taken}), field, "'register'", other.web)

    async def copy_as_a_link_does() -> None:
        instance = model_pb2.Instance(id="c", host="127.0.0.1", port=1, persistent=True)
        instance.foreign.protocol = "eureka"
        instance.foreign.document = json.dumps({"vipAddress": other.web}).encode()
        client = ClusterClient(partial(ssgovern.connect, team.company.addresses, token=team.token))
        try:
            key = ServiceKey("default", "default", team.web)
            await LeaseRegistrar(client).register(key, instance, None)
        finally:
            await client.close()

    with denial("vipAddress", other.web):
        asyncio.run(copy_as_a_link_does())
    everybody = team.company.admin
    found = team.company.send(everybody, "eureka", "GET", f"/eureka/vips/{other.web}").json()
    assert [application["name"] for application in found["applications"]["application"]] == [
        other.web.upper()
    ]


def consul(team: Team, other: Team) -> None:
    """A session is its team's, with a lock or without, and also after its token is replaced."""
    company, key = team.company, f"/v1/kv/{team.name}-leader"
    token = company.token(team.name)
    first, put = partial(company.send, token, "consul", "PUT"), partial(team.send, "consul", "PUT")
    theirs = partial(other.send, "consul", "PUT")
    holding, idle = (first("/v1/session/create", json={"TTL": "60s"}).json()["ID"] for _ in "12")
    assert first(f"{key}?acquire={holding}").json() is True
    for session in (holding, idle):
        for path in ("session/destroy/", "session/renew/", f"kv/{other.name}-x?acquire="):
            denied(theirs(f"/v1/{path}{session}"), "'config-publish'", f"/{team.name}-")
        lock = {"Verb": "lock", "Key": f"{other.name}-x", "Session": session}
        denied(theirs("/v1/txn", json=[{"KV": lock}]))
        assert put(f"/v1/session/renew/{session}").status_code == 200
    denied(theirs(f"{key}?release={holding}"))
    company.site.run(f"access tokens revoke {token}")
    wait_until(lambda: first("/v1/session/create").status_code == 403)
    denied(theirs(f"/v1/session/destroy/{holding}"), f"{team.name}-leader")
    assert team.send("consul", "GET", key).json()[0]["Session"] == holding
    assert put(f"/v1/session/destroy/{holding}").json() is True
    assert "Session" not in team.send("consul", "GET", key).json()[0]

    service = {"ID": team.name, "Name": f"{team.name}-go", "Port": 80}
    assert put("/v1/agent/service/register", json=service).status_code == 200
    denied(theirs("/v1/agent/service/register", json=service | {"Name": f"{other.name}-go"}))
    denied(theirs(f"/v1/agent/service/deregister/{team.name}"))
    assert put(f"/v1/agent/service/deregister/{team.name}").status_code == 200


def nacos(team: Team, other: Team) -> None:
    """Instances and items."""

    def send(method: str, path: str, **fields: str) -> httpx.Response:
        fields |= {"accessToken": team.token, "group": "DEFAULT_GROUP"}
        return team.send("nacos", method, f"/nacos/v1/{path}", params=fields)

    for owner, status in ((team, 200), (other, 403)):
        instance = {"serviceName": f"{owner.name}-java", "ip": "127.0.0.1", "port": "80"}
        for method in ("POST", "PUT", "DELETE"):
            assert send(method, "ns/instance", **instance).status_code == status
        item = {"dataId": f"{owner.name}-java.txt", "content": "x"}
        for method in ("POST", "GET", "DELETE"):
            assert send(method, "cs/configs", **item).status_code == status


def zookeeper(team: Team, other: Team) -> None:
    """Dubbo's providers, applications and mappings, with the manual's role."""
    shown, names = documented_needs("migrate/zookeeper", "shop-app"), {"shop": team, "pay": other}
    needs = (re.sub("shop|pay", lambda word: names[word[0]].name, line) for line in shown)
    token = granted_token(team.company.site.env, f"{team.name}-app", *needs)
    auth = [("digest", f"any:{team.company.accepted(token)}")]
    client = KazooClient(f"127.0.0.1:{team.company.ports['zookeeper']}", 30, auth_data=auth)

    def writes(name: str) -> Iterator[Callable[[], object]]:
        url = quote_plus(f"dubbo://127.0.0.1:1/com.{name}.Api?application={team.name}-app")
        address = b'{"address": "127.0.0.1", "port": 1}'
        yield partial(client.create, f"/dubbo/com.{name}.Api/providers/{url}", ephemeral=True)
        yield partial(client.create, f"/services/{name}-app/1", address, ephemeral=True)
        yield partial(client.create, f"/dubbo/mapping/com.{name}.Api", f"{team.name}-app".encode())

    client.start(60)
    try:
        for own, taken in zip(writes(team.name), writes(other.name), strict=True):
            own()
            with pytest.raises(NoAuthError):
                taken()
    finally:
        client.stop()
        client.close()


def transactions(team: Team, other: Team) -> None:
    """A saga runs the team's own handlers, and not the other's."""
    ran: list[str] = []
    names = [f"{owner.name}-for-{team.name}" for owner in (team, other)]
    for owner, name in zip((team, other), names, strict=True):
        resource = owner.sdk.resource(name)
        resource.do(lambda _step, name=name: ran.append(name))
        resource.undo(lambda _step: None)
    team.sdk.saga(f"{team.name}-1", [(names[0], {})], timeout=60, wait=60)
    with denial("'transactions-begin'", names[1]):
        team.sdk.saga(f"{team.name}-2", [(name, {}) for name in names], timeout=60, wait=60)
    assert ran == names[:1]


def test_each_team_does_its_own_work_and_cannot_touch_the_others() -> None:
    """Both directions are tried, because the names of parts decide between equal entries."""
    written = (instances, gateway, approval, consumers, rules)
    with ExitStack() as stack:
        company = Company(stack)
        shop, pay = company.teams.values()
        for interface in (*written, eureka, consul, nacos, zookeeper, transactions):
            interface(shop, pay)
            interface(pay, shop)
        assert not any("Traceback" in node.said() for node in company.nodes.values())
