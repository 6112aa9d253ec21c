"""Every kind of login against every event that ends it, in a cluster of real processes.

A kind is a context manager: it logs in at node 2, which is not the controller, and gives a function
that returns whether the login still works at any node.
"""

from __future__ import annotations

import http.client
import json
import os
import re
import select
import signal
import threading
from base64 import b64encode
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial

import grpc
import httpx
import pytest
from kazoo.client import KazooClient
from support.archives import PREVIOUS_SOURCE, extract
from support.forked import run_forked
from support.guarded_clusters import Guarded, init
from support.nacos_clients import nacos_port, payload
from support.ports import free_port
from support.proxies import get
from support.waiting import wait_until

import ssgovern.blocking
from ssgovern.core.controller.state import FORMAT_VERSION_MAX

PASSWORD, NEW_PASSWORD = "the first password", "the second password"
SERVICE = "/api/v1/namespaces/default/services/default/a"


class Site:
    """Two nodes, each with all the ports that accept a password."""

    def __init__(self, root, web):
        made = init("--cluster")
        self.root, self.web, self.admin = root, web, made["token"]
        self.cluster = Guarded(root, 1, 1, "--access-admin-token-hash", made["admin_token_hash"])
        self.console = 2
        self.address, self.ports = self.cluster.nodes[2].address, {}
        for number, node in self.cluster.nodes.items():
            ports = {name: free_port() for name in ("consul", "eureka", "spring-config")}
            ports |= {"zookeeper": free_port(), "nacos": nacos_port()}
            node.arguments += tuple(f"--{name}-port={port}" for name, port in ports.items())
            self.ports[number] = ports | {"http": self.cluster.http[number]}

    def url(self, port, path="", node=2):
        return f"http://127.0.0.1:{self.ports[node][port]}{path}"

    def access(self, words, typed=""):
        options = "-s", self.address, "--token", self.admin, "--timeout", "60"
        done = run_forked("access", *words.split(), *options, typed=f"{typed}\n")
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def add(self, user):
        self.access(f"users add {user} --role admin --password-stdin", PASSWORD)
        self.settle()

    def until_ready(self):
        for number, node in self.cluster.nodes.items():
            is_ready = partial(get, self.ports[number]["http"], "/healthz/ready")
            wait_until(lambda is_ready=is_ready: is_ready()[0] == 200, node.said)

    def settle(self):
        """Wait until every port of both nodes knows all earlier changes."""
        token = self.access("tokens create --role admin")

        def knows(node, port, path):
            with suppress(httpx.TransportError):
                return self.web.get(self.url(port, path, node), headers=bearer(token)).is_success

        for node in self.ports:
            for port, path in (("http", SERVICE), *BASIC_PATHS.items(), ("nacos", NACOS_LIST)):
                wait_until(partial(knows, node, port, path), self.cluster.nodes[node].said)

    def accepts(self, port, path, headers, nodes=(1, 2)):
        urls = [self.url(port, path, node) for node in nodes]
        statuses = {self.web.get(url, headers=headers).status_code for url in urls}
        assert statuses <= {200, 401, 403}
        return 200 in statuses

    def as_user(self, user, *words, timeout="60", typed=PASSWORD):
        env = {**os.environ, "XDG_CONFIG_HOME": str(self.root / user)}
        options = "-s", self.address, "--timeout", timeout
        return run_forked(*words, *options, typed=f"{typed}\n", env=env)

    def log_in_command(self, user):
        url = self.url("http", node=self.console)
        done = self.as_user(user, "login", url, "--user", user, "--password-stdin")
        assert (done.returncode, done.stderr) == (0, "")
        return json.loads((self.root / user / "ss-govern/logins.json").read_text())[self.address][0]

    def log_in(self, user, path="/login", password=PASSWORD):
        url = self.url("http", path, self.console)
        answer = self.web.post(url, data={"user": user, "password": password})
        self.web.cookies.clear()
        return answer

    def token(self, user, password=PASSWORD):
        token = self.log_in(user, f"/login?command=0-{'0' * 32}", password).json()["token"]
        wait_until(lambda: self.accepts("http", SERVICE, bearer(token), [2]))
        return token

    def cookie(self, user):
        """Return the headers with which the console sends a form."""
        cookie = {"cookie": self.log_in(user).headers["set-cookie"].partition(";")[0]}
        page = self.web.get(self.url("http", "/"), headers=cookie).text
        return cookie | {"x-csrf-token": re.findall(r"csrf.{0,40}?([0-9a-f]{64})", page, re.I)[0]}

    def ticket(self, user, password=PASSWORD):
        form = {"username": user, "password": password}
        return self.web.post(self.url("nacos", "/nacos/v1/auth/login"), data=form).json()[
            "accessToken"
        ]


NACOS_LIST = "/nacos/v1/ns/instance/list?serviceName=a"
BASIC_PATHS = {
    "consul": "/v1/health/service/a",
    "eureka": "/eureka/apps",
    "spring-config": "/a/default",
}


def bearer(token):
    return {"authorization": f"Bearer {token}"}


def basic(user):
    return {"authorization": f"Basic {b64encode(f'{user}:{PASSWORD}'.encode()).decode()}"}


@contextmanager
def console(site, user):
    yield partial(site.accepts, "http", SERVICE, site.cookie(user))


@contextmanager
def command(site, user):
    yield partial(site.accepts, "http", SERVICE, bearer(site.log_in_command(user)))


@contextmanager
def http_login(site, user):
    yield partial(site.accepts, "http", SERVICE, bearer(site.token(user)))


@contextmanager
def nacos_ticket(site, user):
    yield partial(site.accepts, "nacos", NACOS_LIST, {"accessToken": site.ticket(user)})


@contextmanager
def ticket_of_a_login_token(site, user):
    ticket = site.ticket("any", site.token(user))
    yield partial(site.accepts, "nacos", NACOS_LIST, {"accessToken": ticket})


@contextmanager
def old_password(site, user):
    yield lambda: any(site.accepts(port, path, basic(user)) for port, path in BASIC_PATHS.items())


@contextmanager
def service_token(site, user):
    token = site.access(f"tokens create --owner {user} --role reader --expires 90d")
    yield partial(site.accepts, "http", SERVICE, bearer(token))


@contextmanager
def native_connection(site, user):
    with ssgovern.blocking.connect(site.address, token=site.token(user), timeout=60) as registry:
        registry.wait_connected()
        yield lambda: registry.connection.connected


@contextmanager
def nacos_connection(site, user):
    ended, ticket = threading.Event(), site.ticket(user)

    def messages():
        yield payload("ConnectionSetupRequest", {"clientVersion": "Nacos-Java-Client:v3.0.3"})
        ended.wait()

    target, options = f"127.0.0.1:{site.ports[2]['nacos'] + 1000}", [("grpc.enable_http_proxy", 0)]
    with grpc.insecure_channel(target, options) as channel, ExitStack() as stack:
        stack.callback(ended.set)
        stream = channel.stream_stream("/BiRequestStream/requestBiStream")(messages())
        asked = payload("ServiceQueryRequest", {"serviceName": "a"}, ticket)
        ask = partial(channel.unary_unary("/Request/request"), asked, timeout=60)
        wait_until(lambda: b'"resultCode":200' in ask())
        yield stream.is_active


@contextmanager
def zookeeper_connection(site, user):
    login, lost = [("digest", f"{user}:{PASSWORD}")], threading.Event()
    client = KazooClient(f"127.0.0.1:{site.ports[2]['zookeeper']}", 30, auth_data=login)
    with ExitStack() as stack:
        stack.callback(client.close)
        stack.callback(client.stop)
        client.start(60)
        client.exists("/services")
        client.add_listener(lambda _state: lost.set())
        yield lambda: not lost.is_set()


@contextmanager
def _waiting(port, path, headers):
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as client:
        client.request("GET", path, headers=headers)
        statuses = []

        def is_waiting():
            if not statuses and select.select([client.sock], [], [], 0)[0]:
                with client.getresponse() as response:
                    statuses.append(response.status)
            assert statuses in ([], [401], [403])
            return not statuses

        yield is_waiting


def consul_poll(site, user):
    path = BASIC_PATHS["consul"]
    index = site.web.get(site.url("consul", path), headers=basic(user)).headers["x-consul-index"]
    return _waiting(site.ports[2]["consul"], f"{path}?index={index}&wait=300s", basic(user))


def console_poll(site, user):
    cookie = site.cookie(user)
    listed = site.web.get(site.url("http", SERVICE), headers=cookie).json()
    path = f"{SERVICE}?after={listed['epoch']}.{listed['revision']}&wait=60s"
    return _waiting(site.ports[2]["http"], path, cookie)


STORED = (command, http_login, nacos_ticket, ticket_of_a_login_token, old_password, service_token)
"""The kinds that outlast a node's restart."""
KINDS = (
    *(*STORED, console, native_connection, nacos_connection, zookeeper_connection),
    *(consul_poll, console_poll),
)
ALL = {kind.__name__ for kind in KINDS}


def new_roles(site, user):
    site.access(f"users set {user} --role admin --role reader")


def command_logout(site, user):
    assert "Logged out" in site.as_user(user, "logout").stdout


def password_by_an_admin(site, user):
    site.access(f"users set {user} --password-stdin", NEW_PASSWORD)


def own_password(site, user):
    form = {"current": PASSWORD, "password": NEW_PASSWORD}
    headers = site.cookie(user) | {"x-ss-govern-console": "1"}
    site.web.post(
        site.url("http", "/do/me/password"), headers=headers, data=form
    ).raise_for_status()


def disabled(site, user):
    site.access(f"users set {user} --disable")


def enabled_again(site, user):
    disabled(site, user)
    site.access(f"users set {user} --enable")


def created_again(site, user):
    site.access(f"users remove {user}")
    site.add(user)


SURVIVORS = {
    new_roles: ALL,
    command_logout: ALL - {"command"},
    password_by_an_admin: {"service_token"},
    own_password: {"service_token"},
    disabled: set(),
    enabled_again: {"service_token", "old_password"},
    created_again: {"old_password"},
}


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with httpx.Client(trust_env=False, timeout=60) as web:
        started = Site(tmp_path_factory.mktemp("logins"), web)
        try:
            started.cluster.start()
            started.until_ready()
            started.settle()
            yield started
        finally:
            started.cluster.kill()


def working(logins):
    return {name for name, works in logins.items() if works()}


@pytest.mark.parametrize("event", SURVIVORS, ids=lambda event: event.__name__)
def test_an_event_ends_exactly_its_logins(site, event):
    """Each event leaves the kinds that the table names, at both nodes."""
    site.add(user := event.__name__)
    with ExitStack() as stack:
        logins = {kind.__name__: stack.enter_context(kind(site, user)) for kind in KINDS}
        site.settle()
        assert working(logins) == ALL
        event(site, user)
        site.settle()
        wait_until(
            lambda: working(logins) == SURVIVORS[event],
            lambda: f"wrong: {sorted(working(logins) ^ SURVIVORS[event])}",
        )


def test_a_logout_over_http_ends_only_that_login(site):
    """It works for a cookie and for a login token, needs no right, and spares other tokens."""
    site.add("leaving")
    logins = site.cookie("leaving"), bearer(site.token("leaving"))
    others = site.cookie("leaving"), bearer(site.token("leaving"))
    service = bearer(site.access("tokens create --owner leaving"))
    site.access("users set leaving --role reader")
    site.settle()
    statuses = [
        site.web.post(site.url("http", "/logout"), headers=headers).status_code
        for headers in (*logins, service)
    ]
    assert statuses == [204, 204, 400]
    site.settle()
    assert not any(site.accepts("http", SERVICE, headers) for headers in logins)
    assert all(site.accepts("http", SERVICE, headers) for headers in (*others, service))


def test_the_command_leaves_no_login_behind(site):
    """A second login ends the first, and a logout needs no right and is audited."""
    site.add("twice")
    site.access("users set twice --role reader")
    first, second = site.log_in_command("twice"), site.log_in_command("twice")
    site.settle()
    assert [site.accepts("http", SERVICE, bearer(token)) for token in (first, second)] == [
        False,
        True,
    ]
    assert "Logged out" in site.as_user("twice", "logout").stdout
    assert "No login" in site.as_user("twice", "logout").stdout
    site.settle()
    assert not site.accepts("http", SERVICE, bearer(second))
    audit = run_forked(
        "audit", "--who", "twice", "--json", "-s", site.address, "--token", site.admin
    )
    assert "access.log_out" in audit.stdout


def test_logout_does_not_revoke_a_pasted_service_token(site):
    """It fails and says so, and the token is no longer saved."""
    token = site.access("tokens create --role admin")
    site.settle()
    assert site.as_user("pasting", "login", site.url("http"), "--no-browser", typed=token).stdout
    assert "not a login" in site.as_user("pasting", "logout").stderr
    assert "No login" in site.as_user("pasting", "logout").stdout
    assert site.accepts("http", SERVICE, bearer(token))


@pytest.mark.long
def test_a_node_that_was_down_learns_which_logins_ended(site):
    """Its restart neither revives nor ends a login, and a logout without a node fails."""
    node, logins = site.cluster.nodes[2], {}
    with ExitStack() as stack:
        for user in ("kept", "ended"):
            site.add(user)
            logins[user] = {kind.__name__: stack.enter_context(kind(site, user)) for kind in STORED}
        assert node.kill(signal.SIGTERM) == 0
        try:
            failed = site.as_user("kept", "logout", timeout="1")
            site.address = site.cluster.nodes[1].address
            enabled_again(site, "ended")
        finally:
            site.address = node.address
            node.start()
        site.until_ready()
        site.settle()
        assert (failed.returncode != 0, failed.stdout) == (True, "")
        assert "the login may still work" in failed.stderr
        assert working(logins["kept"]) == logins["kept"].keys()
        assert working(logins["ended"]) == SURVIVORS[enabled_again]
        assert site.accepts("nacos", NACOS_LIST, {"accessToken": site.ticket("ended")}, [1])
        command_logout(site, "kept")


def upgrade(site, number):
    node = site.cluster.nodes[number]
    assert node.kill(signal.SIGTERM) == 0
    node.launcher = ()
    node.start()
    site.until_ready()


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize(("old", "new"), [(1, 2), (2, 1)])
def test_logins_through_an_upgrade(tmp_path, old, new):
    """Tickets work at nodes of both versions and after the upgrade, until an event ends them."""
    extract(PREVIOUS_SOURCE, tmp_path)
    with httpx.Client(trust_env=False, timeout=60) as web, ExitStack() as stack:
        site = Site(tmp_path, web)
        site.console = new
        for node in site.cluster.nodes.values():
            node.launcher = ("env", f"PYTHONPATH={tmp_path / 'src'}")
        stack.callback(site.cluster.kill)
        site.cluster.start()
        site.until_ready()
        upgrade(site, new)
        site.add("ann")
        token, ticket = bearer(site.log_in_command("ann")), {"accessToken": site.ticket("ann")}
        assert all(site.accepts("nacos", NACOS_LIST, ticket, [number]) for number in (1, 2))
        logout = site.as_user("ann", "logout")
        site.settle()
        # An older node rejects the logout, but an older controller stores it.
        assert (logout.returncode != 0) == site.accepts("http", SERVICE, token) == (old == 2)

        site.add("bob")
        token = bearer(site.token("bob"))
        password_by_an_admin(site, "bob")
        site.settle()
        assert site.accepts("http", SERVICE, token) == (old == 1)

        upgrade(site, old)
        wait_until(
            lambda: f"understands format {FORMAT_VERSION_MAX}" in site.cluster.nodes[1].said()
        )
        site.settle()
        assert site.accepts("nacos", NACOS_LIST, ticket)
        enabled_again(site, "ann")
        site.settle()
        assert not site.accepts("nacos", NACOS_LIST, ticket)
