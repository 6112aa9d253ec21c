"""Helm and kubectl install and upgrade the chart and its manifest as the manual says."""

from __future__ import annotations

import json
import os
import re
import runpy
import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import httpx
import pytest
import yaml
from servers.control_plane import (
    BIN,
    CHART,
    CHOICES,
    IMAGE,
    MANAGER,
    WAIT_S,
    ZONES,
    ControlPlane,
    control_plane,
    render,
)
from support.certificates import Papers
from support.forked import run_forked
from support.hosts import Hosts
from support.pods import ROOT, Pods, documented, files_in, manifests, plain_manifest
from support.ports import free_port
from support.waiting import wait_until

pytestmark = pytest.mark.timeout(900)

INSTALL = f"helm install ss-govern {CHART} --set {IMAGE},{CHOICES}"
UPGRADE = f"helm upgrade ss-govern {CHART} --reset-then-reuse-values"
RELEASES = {"0.9.0": "3969fe8b"}
EVERYTHING = (
    "tls.existingSecret=ss-govern-tls",
    "protocols.nacos=8848,protocols.eureka=8761,protocols.consul=8500",
    "protocols.zookeeper=2181,protocols.dns=8600",
    "settings.storage.segment_bytes=33554432,settings.consul.shared_agent=true",
    "collector.tokenSecret=collector,collector.settings.disk_bytes=8000000000",
    "gateway.enabled=true,gateway.tokenSecret=gateway,gateway.certificateSecrets={shop-tls}",
)


@pytest.fixture(scope="module")
def plane(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    with control_plane(tmp_path_factory.mktemp("plane")) as started:
        yield started


def uids(objects: dict[str, Any]) -> set[str]:
    return {resource["metadata"]["uid"] for resource in objects.values()}


@pytest.mark.parametrize("variant", ["tls", "trusted-network"])
def test_the_plain_manifest_is_the_chart_s_output(variant: str) -> None:
    """`make manifests` has been run since the chart changed."""
    assert render().returncode == 0
    rendered = runpy.run_path(str(ROOT / "scripts/manifests.py"))["rendered"]
    assert rendered(BIN / "helm", variant) == plain_manifest(variant)


@pytest.mark.parametrize(
    ("value", "message"),
    [
        ("image.repository=", "push it to your registry"),
        ("priority=1,priorityClassName=own", "set either priority"),
        ("settings.listen=null", "set settings.listen.trusted_network=true"),
        ("settings.listen.trusted_network=false", "set tls.existingSecret"),
        ("collector.tokenSecret=", "set collector.tokenSecret"),
        ("replicas=2", "replicas"),
        ("replicaCount=5", "replicaCount"),
        ("gateway.enabled=true", "set gateway.tokenSecret"),
        ("sync.enabled=true,sync.tokenSecret=t", "set sync.name"),
        ("settings.processes=2", "must be a section"),
        ("settings.tls.client_auth=required", "probes have no certificate"),
        ("settings.http.port=8080", "remove settings.http.port"),
        ("settings.nacos.port=8848", "set protocols.nacos instead"),
        (f"fullnameOverride={'a' * 43}", "at most 42"),
    ],
)
def test_a_wrong_value_is_named(value: str, message: str) -> None:
    """Rendering fails with the cause, before anything reaches the cluster."""
    done = render(value)
    assert done.returncode != 0
    assert message in done.stderr


def test_install_reconfigure_and_scale(plane: ControlPlane) -> None:
    """Nodes are spread, restart only for a change, and are not deleted while they are members."""
    here = plane.namespace("chart")
    here.run("kubectl create secret generic ss-govern --from-literal=cluster.toml=one")
    assert "ss-govern.chart.svc:7420" in here.run(INSTALL)
    pods = here.roll_out(3)
    zones = [pod["metadata"]["labels"]["topology.kubernetes.io/zone"] for pod in pods.values()]
    assert sorted(zones) == ["a", "b", "c"]
    here.settle(lambda: here.pods("ss-govern-collector"))

    here.run(UPGRADE)
    assert uids(here.roll_out(3)) == uids(pods)
    for change in (
        documented("settings.session.ttl_ms"),
        """kubectl patch secret ss-govern -p '{"stringData":{"cluster.toml":"2"}}';""" + UPGRADE,
    ):
        here.run(change)
        before, pods = pods, here.roll_out(3)
        assert not uids(before) & uids(pods)

    here.run(f"{UPGRADE} --set replicas=5")
    grown = here.roll_out(5)
    assert uids(pods) < uids(grown)
    assert len({pod["spec"]["nodeName"] for pod in grown.values()}) == 5
    forgetful = here.attempt(f"helm upgrade ss-govern {CHART} --set {IMAGE},{CHOICES}")
    assert "cluster leave ss-govern-3 ss-govern-4 --wait" in forgetful.stderr
    here.report("ss-govern-4", is_ready=False)
    here.run(documented("--set replicas=4"))
    assert uids(here.roll_out(4)) < uids(grown)

    here.run("helm uninstall ss-govern")
    assert len(plane.items(f"{here.core}/persistentvolumeclaims")) == 6


def test_nacos_s_node_ports_are_1000_apart(plane: ControlPlane) -> None:
    """Nacos's clients derive the gRPC port from the port that they are given."""
    here = plane.namespace("node-ports")
    assert "the port 30848" in here.run(f"{INSTALL},protocols.nacos=8848,service.type=NodePort")
    ports = plane.items(f"{here.core}/services")["ss-govern"]["spec"]["ports"]
    assert [port["nodePort"] for port in ports if "nacos" in port["name"]] == [30848, 31848]


def test_without_the_guard_helm_stops_no_second_node(plane: ControlPlane) -> None:
    """It refuses only what restarts a ready node, and its commands repair the one that is down."""
    here = plane.namespace("unguarded")
    here.run(f"{INSTALL},updateGuard=false")
    here.roll_out(3)
    here.report("ss-govern-2", is_ready=False)
    here.run(f"{UPGRADE} --set settings.session.ttl_ms=9000")
    before = uids(here.roll_out(3))

    here.report("ss-govern-0", is_ready=False)
    here.run(f"{UPGRADE} --set collector.replicas=2")
    repair = f"{UPGRADE} --set resources.requests.memory=2Gi"
    assert "stop a second node" in here.attempt(f"{repair},updateGuard=true").stderr
    pause = here.attempt(repair).stderr.partition("pause the restarts: ")[2].strip()
    assert pause.replace(" -n unguarded", "") == documented("OnDelete")
    here.run(pause)
    here.run(f"{repair}; helm rollback ss-govern; kubectl rollout restart statefulset ss-govern")
    resume = here.run(repair).strip().splitlines()[-1].strip()
    assert resume.replace(" -n unguarded", "") == documented('"updateStrategy":null')
    here.run("kubectl delete pod ss-govern-0 --wait=false")
    here.settle(lambda: "2Gi" in json.dumps(here.pods().get("ss-govern-0")))
    assert len(before & uids(here.pods())) == 2
    here.run(resume)
    assert not before & uids(here.roll_out(3))


def test_the_guard_follows_the_nodes(plane: ControlPlane, tmp_path: Path) -> None:
    """It holds an update while a dead node's pod is still ready, also once it is created again."""
    here, papers = plane.namespace("guarded"), Papers(tmp_path / "tls")
    here.run(f"{INSTALL},zoneLookup=true")
    here.run(f"{UPGRADE} --set zoneLookup=false")
    pods, ports = here.roll_out(3), [free_port(2) for _ in range(3)]

    def start(number: int) -> subprocess.Popen[bytes]:
        """Run a real node with its pod's arguments and service account."""
        spec = pods[name := f"ss-govern-{number}"]["spec"]
        words = " ".join(spec["containers"][0]["args"])
        user = {"token": here.token_of(spec["serviceAccountName"])}
        settings = {
            "DATA_DIR": tmp_path / name,
            "NODE_ID": number + 1,
            "NODE_NAME": name,
            "LISTEN_PORT": ports[number],
            "HTTP_PORT": ports[number] + 1,
            "CLUSTER_CANDIDATES": ",".join(
                f"{n}@127.0.0.1:{port}" for n, port in enumerate(ports, 1)
            ),
            "TLS_CERT": papers.cert,
            "TLS_KEY": papers.key,
            "TLS_CA": papers.ca,
        }
        env = os.environ | {f"SS_GOVERN_{key}": str(value) for key, value in settings.items()}
        env["KUBECONFIG"] = str(plane.kubeconfig_of(user, here.name))
        command = sys.executable, "-m", "ssgovern.cli.main"
        node = subprocess.Popen([*command, *re.sub(r"\$\(\w+\)", name, words).split()], env=env)
        stack.enter_context(node)
        stack.callback(node.kill)
        return node

    def until_update(outcome: str) -> None:
        controller = {
            "Impersonate-User": "system:serviceaccount:kube-system:statefulset-controller"
        }
        path = f"{here.core}/pods/ss-govern-2?dryRun=All"

        def attempt() -> str:
            response = plane.http.delete(path, headers=controller)
            return "goes on" if response.is_success else response.text

        wait_until(lambda: outcome in attempt(), attempt, 60)

    def follows_readiness() -> None:
        here.report("ss-govern-0", is_ready=False)
        until_update("another node is down")
        here.report("ss-govern-0", is_ready=True)
        until_update("goes on")

    follows_readiness()
    with ExitStack() as stack:
        nodes = [start(number) for number in (1, 2)]
        until_update("another node is down")
        nodes.append(start(0))
        until_update("goes on")
        nodes[-1].kill()
        until_update("another node is down")

        here.run("kubectl delete validatingadmissionpolicy,validatingadmissionpolicybinding --all")
        until_update("goes on")
        here.run(UPGRADE)
        until_update("another node is down")
        start(0)
        until_update("goes on")
        follows_readiness()
        nodes[0].terminate()
        assert nodes[0].wait(WAIT_S) == 0


def test_the_guard_holds_a_controller_without_an_account_of_its_own(plane: ControlPlane) -> None:
    """Regression: it matched nothing then. It must not hold the removal of the release."""
    here = plane.namespace("one-user")
    here.run(f"{INSTALL},zoneLookup=true")
    pods = here.roll_out(3)
    # A node would set this mark. The budget is no guide after a test has deleted the policies.
    here.run("kubectl annotate pods --all ss-govern/may-stop=false")
    here.report("ss-govern-0", is_ready=False)
    path, manager = f"{here.core}/pods/ss-govern-2?dryRun=All", {"Impersonate-User": MANAGER}
    manager["Impersonate-Group"] = "system:masters"
    attempt = partial(plane.http.delete, path, headers=manager)
    wait_until(lambda: "another node is down" in attempt().text, lambda: attempt().text[:600])

    here.run(f"{UPGRADE} --set zoneLookup=false")
    events = partial(here.run, "kubectl get events --field-selector reason=FailedDelete")
    wait_until(lambda: "another node is down" in events(), events)
    assert here.pods()["ss-govern-2"]["metadata"]["uid"] == pods["ss-govern-2"]["metadata"]["uid"]

    here.run("helm uninstall ss-govern")
    wait_until(lambda: all("deletionTimestamp" in pod["metadata"] for pod in here.pods().values()))


def test_gateways_and_collectors_spread_over_zones(plane: ControlPlane) -> None:
    """`make test-image` has the hosts without zones."""
    here = plane.namespace("zones")
    here.run(f"{INSTALL},collector.replicas=2,gateway.enabled=true,gateway.tokenSecret=gateway")
    here.settle(lambda: sum("podIP" in pod["status"] for pod in here.pods().values()) == 7)
    for name in ("ss-govern-gateway", "ss-govern-collector"):
        assert len({ZONES[pod["spec"]["nodeName"]] for pod in here.pods(name).values()}) == 2


def test_the_previous_chart_upgrades_and_gains_backups(plane: ControlPlane, tmp_path: Path) -> None:
    """Helm prints the steps that a second volume needs."""
    here = plane.namespace("old-chart")

    def is_replaced(name: str, uid: str) -> bool:
        pods = here.pods("ss-govern")
        return name in pods and uid not in uids(pods) and "podIP" in pods[name]["status"]

    if here.attempt(f"git archive 3969fe8b deploy/helm | tar -x -C {tmp_path}").returncode:
        pytest.skip("the repository's history is missing")
    here.run(f"helm install ss-govern {tmp_path}/deploy/helm/ss-govern --set {IMAGE}")
    here.roll_out(3)
    here.run(f"{UPGRADE} --set {CHOICES}")
    here.roll_out(3)
    with_backups = f"{UPGRADE} --set backups.enabled=true"
    here.run(here.attempt(with_backups).stderr.split("leaves the pods running: ")[1])
    here.run(with_backups)
    for name, old in sorted(here.pods("ss-govern").items()):
        here.run(f"kubectl delete pod {name} --wait=false")
        here.settle(lambda name=name, old=old: is_replaced(name, old["metadata"]["uid"]))
    for pod in here.roll_out(3).values():
        assert "backups" in [volume["name"] for volume in pod["spec"]["volumes"]]


def test_an_upgrade_without_tls_asks_before_any_pod_stops(
    plane: ControlPlane, tmp_path: Path
) -> None:
    """From 0.9, Helm asks for the statement and the collector's token, and TLS stays off."""
    here = plane.namespace("cleartext")
    if here.attempt(f"git archive 3969fe8b deploy/helm | tar -x -C {tmp_path}").returncode:
        pytest.skip("the repository's history is missing")
    here.run(f"helm install ss-govern {tmp_path}/deploy/helm/ss-govern --set {IMAGE}")
    before = uids(here.roll_out(3))
    statement, token = CHOICES.split(",")
    assert here.attempt(UPGRADE).returncode
    assert statement in here.attempt(f"{UPGRADE} --set {token}").stderr
    assert "set collector.tokenSecret" in here.attempt(f"{UPGRADE} --set {statement}").stderr
    assert "stop all nodes" in here.attempt(f"{UPGRADE} --set {token},tls.existingSecret=t").stderr
    assert uids(here.roll_out(3)) == before

    here.run(f"{UPGRADE} --set {CHOICES}")
    pods = here.roll_out(3)
    assert not before & uids(pods)
    assert "SS_GOVERN_TLS" not in json.dumps(pods)


def test_the_values_of_cluster_init_need_no_further_choice(tmp_path: Path) -> None:
    """They give TLS and a collector's token, and rendering twice gives the same result."""
    assert run_forked("cluster", "init", "--kubernetes=test", cwd=tmp_path).returncode == 0
    values = tmp_path / "cluster/kubernetes/values.yaml"
    assert render().returncode == 0
    command = BIN / "helm", "template", "ss-govern", CHART, "-f", values, "--set", IMAGE
    first, second = (subprocess.check_output(command, text=True) for _ in range(2))
    assert first == second
    assert "TRUSTED_NETWORK" not in first
    collector = json.dumps(manifests(first)["StatefulSet", "ss-govern-collector"])
    assert ("SS_GOVERN_TLS_CERT" in collector, "admin.token" in collector) == (True, False)


def test_an_upgrade_keeps_the_nodes_connected(plane: ControlPlane) -> None:
    """TLS and the domain change only while no node is ready, and Helm prints the way there."""
    here = plane.namespace("switch")
    here.run(INSTALL + ",collector.enabled=false")
    notes = here.run(f"{UPGRADE} --set tls.existingSecret=tls,external.domain=sg.example")
    assert "No node is ready" in notes
    here.run(notes.strip().splitlines()[-1] + " --wait=false")
    here.roll_out(3)
    assert "No node is ready" not in here.run(UPGRADE)
    assert "keep external.domain" in here.attempt(f"{UPGRADE} --set external.domain=").stderr

    plain = f"{UPGRADE} --set tls.existingSecret="
    claims = uids(plane.items(f"{here.core}/persistentvolumeclaims"))
    _, stop = here.attempt(plain).stderr.split("first stop all nodes: ")
    here.run(f"{stop.strip()} --wait=false")
    here.settle(lambda: not plane.items("/apis/apps/v1/namespaces/switch/statefulsets"))
    here.run(plain)
    here.roll_out(3)
    assert uids(plane.items(f"{here.core}/persistentvolumeclaims")) == claims


def test_everything_is_admitted(plane: ControlPlane) -> None:
    """With all parts on, every pod is scheduled, and each Service selects only its own pods."""
    here = plane.namespace("all")
    more = (
        "fullnameOverride=sg,zoneLookup=true,external.domain=sg.example",
        "sync.enabled=true,sync.name=east,sync.tokenSecret=sync,sync.export={legacy-*}",
    )
    settings = " ".join(f"--set '{value}'" for value in (IMAGE, *EVERYTHING, *more))
    here.run(f"helm install other {CHART} {settings}")

    def sizes() -> dict[str, int]:
        slices = plane.items("/apis/discovery.k8s.io/v1/namespaces/all/endpointslices").values()
        name = "kubernetes.io/service-name"
        return {
            endpoint_slice["metadata"]["labels"][name]: len(endpoint_slice["endpoints"] or ())
            for endpoint_slice in slices
        }

    alone = dict.fromkeys(["sg-0", "sg-1", "sg-2", "sg-collector", "sg-collector-0"], 1)
    wanted = {"sg": 3, "sg-nodes": 3, "sg-gateway": 2, **alone}
    here.settle(lambda: sizes() == wanted and here.pods("sg-sync"))
    ports = plane.items(f"{here.core}/services")["sg"]["spec"]["ports"]
    assert sorted(port["port"] for port in ports) == [
        2181,
        7420,
        7421,
        8500,
        8600,
        8600,
        8761,
        8848,
        9848,
    ]

    kubeconfig = plane.kubeconfig_of({"token": here.token_of("sg")}, "all")
    done = run_forked("kubernetes", "zone", "host-3", "--kubeconfig", str(kubeconfig))
    assert done.stdout.strip() == ZONES["host-3"], done.stderr


def test_each_process_of_a_collector_has_its_port() -> None:
    """The SDK reports to the port of one process, also from outside the cluster."""
    rendered = render("external.domain=sg.example,collector.settings.processes=2").stdout
    assert "{name: http-process-2, containerPort: 4320}" in rendered
    assert "{name: http-process-2, port: 4320, targetPort: http-process-2}" in rendered
    assert "http-process" not in render("external.domain=sg.example").stdout


@pytest.mark.parametrize(
    ("value", "written"),
    [
        ("pa$$word$$$", "pa$$$$word$$$$$$"),
        ("{a$$,b$c}", "a$$$$,b$c"),
        ("$(POD_NAME)/$$(POD_NAME)", "$(POD_NAME)/$$(POD_NAME)"),
    ],
)
def test_a_setting_keeps_its_dollar_signs(value: str, written: str) -> None:
    """Kubernetes halves each `$$`, so the chart doubles it, except in a reference to a variable."""
    rendered = render(f"settings.backup.dir={value}", f"collector.settings.dir={value}").stdout
    assert rendered.count(f'value: "{written}"') == 2


@pytest.mark.parametrize("name", ["no", "on"])
def test_a_name_that_yaml_reads_as_a_boolean_stays_text(name: str) -> None:
    """Such a release has the same objects as any other."""

    def objects(release: str) -> str:
        done = render(*EVERYTHING, "zoneLookup=true", f"fullnameOverride={release}")
        assert done.returncode == 0, done.stderr
        return json.dumps(list(yaml.safe_load_all(re.sub(r".*checksum/pod.*", "", done.stdout))))

    assert objects(name) == objects("ordinary").replace("ordinary", name)


def test_seata_registers_no_external_name() -> None:
    """A pod's load balancer lacks Seata's port, so its name would cut off all Seata clients."""
    values = "external.domain=sg.example,protocols.seata=8091"
    assert "$(POD_NAME).ss-govern-nodes.$(POD_NAMESPACE).svc:8091" in render(values).stdout
    assert '"own:1"' in render(values, "settings.seata.advertise=own:1").stdout


@pytest.mark.parametrize("release", RELEASES)
def test_a_released_manifest_upgrades_in_place(plane: ControlPlane, release: str) -> None:
    """Five nodes keep their volumes and their address under `apply`, and then under Helm."""
    here = plane.namespace(f"from-{release.replace('.', '-')}")
    show = ["git", "show", f"{RELEASES[release]}:deploy/kubernetes/ss-govern.yaml"]
    old = subprocess.run(show, cwd=ROOT, capture_output=True, text=True, check=False)
    if old.returncode:
        pytest.skip("the repository's history is missing")
    here.run("kubectl apply -f -; kubectl scale statefulset ss-govern --replicas=5", old.stdout)
    pods = here.roll_out(5)

    def kept() -> set[str]:
        claims = plane.items(f"{here.core}/persistentvolumeclaims")
        return uids(claims) | uids(plane.items(f"{here.core}/services"))

    before = kept()
    assert here.attempt("kubectl apply -f deploy/kubernetes/").returncode
    assert uids(here.roll_out(5)) == uids(pods)
    here.run("kubectl apply -f deploy/kubernetes/trusted-network/")
    assert not uids(pods) & uids(here.roll_out(5))

    adopt = documented("--take-ownership")
    adopt = adopt.replace("tls.existingSecret=ss-govern-tls", CHOICES.partition(",")[0])
    assert "would delete nodes" in here.attempt(adopt.replace("replicas=N", "replicas=3")).stderr
    here.run(adopt.replace("replicas=N", "replicas=5"))
    here.roll_out(5)
    here.run(f"{UPGRADE} --set replicas=6 --force-conflicts")
    here.roll_out(6)
    assert before < kept()


@pytest.mark.parametrize("has_ipv6", [False, True])
def test_the_pods_run_with_tls_and_tokens(tmp_path: Path, *, has_ipv6: bool) -> None:
    """Nodes, the collector and the gateway start from their rendered commands, and serve."""
    more = (
        f"ipv6={json.dumps(has_ipv6)},protocols.dns=53,settings.session.ttl_ms=null",
        "protocols.seata=8091,settings.seata.allowed_networks=192.0.2.0/24",
        "settings.seata.anonymous_roles=operator,settings.tls=null,settings.listen=null",
    )
    found = manifests(render(*EVERYTHING, *more).stdout)
    nodes = [f"ss-govern-{number}" for number in range(3)]
    collector, gateway = "ss-govern-collector-0", "ss-govern-gateway-a"
    command = [sys.executable, "-m", "ssgovern.cli.main"]
    names = "*.ss-govern-nodes.test.svc,*.ss-govern-collector.test.svc"
    for arguments in (
        ["access", "init", "--cluster", "--write", "shared"],
        ["tls", "init", "--out", "tls", "--hosts", names, "--hosts", "shop.example"],
    ):
        subprocess.run([*command, *arguments], cwd=tmp_path, check=True)
    tls = files_in(tmp_path / "tls")
    secrets = {
        "ss-govern": files_in(tmp_path / "shared"),
        "ss-govern-tls": {
            "tls.crt": tls["node-1.pem"],
            "tls.key": tls["node-1.key"],
            "ca.crt": tls["ca.pem"],
        },
        "shop-tls": {"tls.crt": tls["node-2.pem"], "tls.key": tls["node-2.key"]},
    }
    hosts = Hosts(5)
    pods = Pods(tmp_path, hosts, found, [*nodes, collector, gateway], secrets)

    def admin(line: str, given: str = "") -> str:
        return pods.exec(nodes[0], "sh", "-ec", line, given=given)

    try:
        if reason := hosts.build():
            pytest.skip(f"may not make a network: {reason}")
        pods.start(*nodes)
        wait_until(lambda: all(map(pods.is_ready, nodes)), pods.logs, WAIT_S)
        status = json.loads(admin("ss-govern cluster status --json"))
        places = [(node["machine"], node["zone"]) for node in status["nodes"]]
        assert places == [(f"host-{number}",) * 2 for number in (1, 2, 3)]
        with hosts.on(5):
            for service_port in found["Service", "ss-govern"]["spec"]["ports"]:
                if service_port["protocol"] == "TCP":
                    socket.create_connection((hosts.address(1), service_port["port"]), 30).close()

        seata = "ss-govern get seata-server -g SEATA_GROUP"
        inner = "ss-govern-2.ss-govern-nodes.test.svc:8091"
        wait_until(lambda: inner in admin(seata), pods.logs, WAIT_S)

        admin("ss-govern access tokens create --role admin")
        grants = "--grant 'default */* read,config-read' --grant 'default default/gateway register'"
        admin(f"ss-govern access roles set gateway {grants}")
        for name, role in (("collector", "telemetry-collector"), ("gateway", "gateway")):
            secrets[name] = {
                "token": admin(f"ss-govern access tokens create --role {role}").encode()
            }
        pods.start(collector, gateway)
        entry = {"match": {"path": "/hello"}, "answer": {"body": "hello"}, "https-only": True}
        rules = json.dumps({"kind": "entry", "service": "gateway", "rules": [entry]})
        admin("cat > shop.yaml; ss-govern rules apply shop.yaml", rules)
        wait_until(lambda: pods.is_ready(collector) and pods.is_ready(gateway), pods.logs, WAIT_S)

        trust = ssl.create_default_context(cadata=tls["ca.pem"].decode())
        with hosts.on(1), httpx.Client(verify=trust, trust_env=False, timeout=30) as http:
            url, host = f"://{hosts.address(5)}/hello", {"host": "shop.example"}
            wait_until(lambda: http.get(f"http{url}").status_code == 308, pods.logs, WAIT_S)
            target = httpx.URL(http.get(f"http{url}", headers=host).headers["location"])
            assert target == "https://shop.example/hello"
            answer = http.get(f"https{url}", extensions={"sni_hostname": "shop.example"})
            assert answer.text == "hello"
        if has_ipv6:
            for number, port in ((1, 7420), (1, 7421), (1, 8848), (4, 4317), (4, 4318), (5, 80)):
                with hosts.on(number):
                    socket.create_connection(("::1", port), 30).close()
        services = "ss-govern telemetry services"
        wait_until(lambda: "gateway" in admin(services), pods.logs, WAIT_S)
        assert [pods.stop(name) for name in (gateway, collector)] == [0, 0]
    finally:
        pods.kill()
        hosts.remove()
