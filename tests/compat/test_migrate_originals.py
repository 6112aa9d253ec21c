"""`ss-govern migrate` against the original Eureka, and the original Consul with ACLs."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from installers.registries import has_registry
from servers.originals import original_consul, original_eureka
from support.migrating import (
    HOST,
    BridgeRuns,
    ConsulUser,
    OldUser,
    bring_configuration,
    hold_locks,
    move_and_go_back,
    user_of,
    wait_serving,
)
from support.planted import compare_other
from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import wait_until

import ssgovern.blocking

MANAGEMENT = "management-token"
AGENT = 'agent_prefix "" { policy = "read" }'
NODES = 'node_prefix "" { policy = "read" }'
SERVICES = 'service_prefix "" { policy = "write" }'
KEYS = 'key_prefix "" { policy = "read" }'


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    ours = NodeProcess(tmp_path_factory.mktemp("migrate") / "ours", "--http-port", "0")
    ours.start()
    try:
        wait_serving(ours)
        yield ours
    finally:
        ours.kill()


@pytest.fixture(scope="module")
def eureka(tmp_path_factory: pytest.TempPathFactory) -> Iterator[OldUser]:
    if not has_registry("eureka"):
        pytest.skip("Eureka is not installed")
    with original_eureka(tmp_path_factory.mktemp("eureka")) as port, user_of("eureka", port) as old:
        yield old


@pytest.fixture(scope="module")
def consul(tmp_path_factory: pytest.TempPathFactory) -> Iterator[OldUser]:
    if not has_registry("consul"):
        pytest.skip("Consul is not installed")
    place = tmp_path_factory.mktemp("consul")
    with original_consul(place, MANAGEMENT) as port, user_of("consul", port) as old:
        old.http.headers["X-Consul-Token"] = MANAGEMENT
        old.register("shop-orders", 8101)
        old.register("bank", 8102)
        assert isinstance(old, ConsulUser)
        old.publish("shop/a", "1")
        wait_until(lambda: bool(old.seen("shop-orders") and old.seen("bank")))
        yield old


class Token:
    """The bridge's token for Consul, with one policy."""

    def __init__(self, consul: OldUser, monkeypatch: pytest.MonkeyPatch) -> None:
        self._http = consul.http
        self._name = f"policy-{len(self._http.get('/v1/acl/policies').json())}"
        self._id = self._http.put("/v1/acl/policy", json={"Name": self._name}).json()["ID"]
        made = self._http.put("/v1/acl/token", json={"Policies": [{"ID": self._id}]})
        monkeypatch.setenv("CONSUL_HTTP_TOKEN", made.json()["SecretID"])

    def allow(self, *rules: str) -> None:
        policy = {"Name": self._name, "Rules": "\n".join(rules)}
        self._http.put(f"/v1/acl/policy/{self._id}", json=policy).raise_for_status()


@pytest.fixture
def token(consul: OldUser, monkeypatch: pytest.MonkeyPatch) -> Token:
    return Token(consul, monkeypatch)


def test_a_service_moves_from_eureka(eureka: OldUser, node: NodeProcess, tmp_path: Path) -> None:
    """State and removals travel both ways."""
    move_and_go_back(eureka, node, tmp_path)


@pytest.mark.parametrize(("kind", "space"), [("eureka", "\N{OPEN BOX}"), ("consul", "%20")])
def test_names_with_spaces_and_the_port_0_travel_both_ways(
    kind: str,
    space: str,
    node: NodeProcess,
    tmp_path: Path,
    request: pytest.FixtureRequest,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Each side sees its own spelling, and the copies are complete and can be removed."""
    old = request.getfixturevalue(kind)
    monkeypatch.setenv("CONSUL_HTTP_TOKEN", MANAGEMENT)
    runs, only = BridgeRuns(old, node, f"odd-{kind}", tmp_path), ("--service", "odd*")
    old.register("odd one", 0)
    with ssgovern.blocking.connect(node.address, namespace=f"odd-{kind}") as sdk:
        sdk.register(f"odd{space}two", host=HOST, port=1, weight=0)
        with runs.running(*only):
            runs.until(
                lambda: [
                    (instance.port, instance.weight) for instance in sdk.get(f"odd{space}one")
                ],
                [(1, 0)],
            )
            runs.until(lambda: [instance[:2] for instance in old.seen("odd two")], [(0, True)])
        assert "cannot" not in runs.printed()
        assert runs.once(*only, "--remove-copies").returncode == 0
        runs.until(lambda: old.seen("odd two"), [])
    old.deregister("odd one", 0)


def test_a_copy_in_eureka_follows_every_change_of_status(
    eureka: OldUser, node: NodeProcess, tmp_path: Path
) -> None:
    """Each status is reached from each other one, beginning with a copy that is out of service."""
    runs = BridgeRuns(eureka, node, "statuses", tmp_path)
    out, up, down = "OUT_OF_SERVICE", "UP", "DOWN"

    def statuses() -> list[str]:
        answer = eureka.http.get("/eureka/apps/SWITCHED")
        found = answer.json()["application"]["instance"] if answer.is_success else []
        return [instance["status"] for instance in found]

    with ssgovern.blocking.connect(node.address, namespace="statuses") as sdk:
        sdk.register("switched", host=HOST, port=9001, instance_id="s")
        sdk.update("switched", "s", enabled=False)
        with runs.running("--service", "switched"):
            for status in (out, up, out, down, up, down, out, up):
                own = ssgovern.Status.DOWN if status == down else ssgovern.Status.UP
                sdk.update("switched", "s", enabled=status != out, status=own)
                runs.until(statuses, [status])
    assert "cannot" not in runs.printed()


def test_the_documented_rights_suffice_for_consul(
    consul: ConsulUser, token: Token, node: NodeProcess, tmp_path: Path
) -> None:
    """A service moves and goes back, and keys come along."""
    token.allow(AGENT, NODES, SERVICES, KEYS)
    move_and_go_back(consul, node, tmp_path)
    bring_configuration(consul, node, tmp_path)


@pytest.mark.parametrize(
    ("rules", "lacking"),
    [
        ((SERVICES, KEYS), "node"),
        (('node "" { policy = "read" }', SERVICES, KEYS), "node"),
        ((NODES, KEYS), "service"),
        ((NODES, 'service_prefix "shop-" { policy = "write" }', KEYS), "service"),
        ((NODES, SERVICES), "key"),
    ],
)
def test_a_missing_right_is_not_an_empty_consul(
    consul: OldUser,
    token: Token,
    node: NodeProcess,
    tmp_path: Path,
    *,
    rules: tuple[str, ...],
    lacking: str,
) -> None:
    """The bridge fails and names the rule."""
    token.allow(AGENT, *rules)
    done = BridgeRuns(consul, node, "rights", tmp_path).once("--dry-run", "--config", "*")
    assert (done.returncode, f'{lacking}_prefix ""' in done.stderr) == (1, True), done


def test_a_limited_token_suffices_for_what_it_covers(
    consul: OldUser, token: Token, node: NodeProcess, tmp_path: Path
) -> None:
    """The selected services and keys are copied."""
    shop = 'service_prefix "shop-" { policy = "write" }', 'key_prefix "shop/" { policy = "read" }'
    token.allow(AGENT, NODES, *shop)
    patterns = "--service", "shop-*", "--config", "shop/*", "--config", "shop/a"
    patterns += "--kv-group", "default"
    done = BridgeRuns(consul, node, "limited", tmp_path).once("--dry-run", *patterns)
    assert (done.returncode, done.stderr.splitlines()[0]) == (0, "2 changes to make"), done


@pytest.mark.parametrize("resource", ['node_prefix ""', 'service "bank"'])
def test_copies_stay_when_the_token_loses_a_right(
    consul: OldUser, token: Token, node: NodeProcess, tmp_path: Path, resource: str
) -> None:
    """Instances that Consul begins to hide are not removed."""
    namespace = f"lost-{resource.split()[0]}"
    runs = BridgeRuns(consul, node, namespace, tmp_path)
    token.allow(AGENT, NODES, SERVICES)
    with (
        ssgovern.blocking.connect(node.address, namespace=namespace) as sdk,
        runs.running("--direction", "in"),
    ):
        runs.until(lambda: len(sdk.get("bank")), 1)
        token.allow(AGENT, NODES, SERVICES, f'{resource} {{ policy = "deny" }}')
        runs.until(lambda: "cannot read Consul" in runs.printed(), True)
        token.allow(AGENT, NODES, SERVICES)
        runs.until(lambda: "Consul answers again" in runs.printed(), True)
    assert "its original is gone" not in runs.printed()


def test_a_lock_that_consul_grants_too_is_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The bridge recognises Consul's own locks, semaphores and folders."""
    if not has_registry("consul"):
        pytest.skip("Consul is not installed")
    monkeypatch.setenv("CONSUL_HTTP_TOKEN", MANAGEMENT)
    port = free_port()
    ours = NodeProcess(tmp_path / "ours", "--http-port", "0", "--consul-port", str(port))
    ours.start()
    try:
        wait_serving(ours, port)
        with (
            original_consul(tmp_path, MANAGEMENT) as old_port,
            user_of("consul", old_port) as old,
            user_of("consul", port) as moved,
        ):
            old.http.headers["X-Consul-Token"] = MANAGEMENT
            wait_until(lambda: bool(old.http.get("/v1/catalog/nodes").json()))
            hold_locks(old, moved, ours, tmp_path)
    finally:
        ours.kill()


@pytest.mark.parametrize("kind", ["eureka", "consul"])
def test_the_sides_are_compared(kind: str, node: NodeProcess, tmp_path: Path) -> None:
    """`migrate check` expects of a copy exactly what the original server makes of it."""
    if not has_registry(kind):
        pytest.skip(f"{kind} is not installed")
    start = original_eureka if kind == "eureka" else original_consul
    with start(tmp_path) as port, user_of(kind, port) as old:
        compare_other(old, node, tmp_path)
