"""The chart on real kubelets: the manual's recipes run as they are printed, and lose no call."""

from __future__ import annotations

import re
import ssl
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from bed_hosts import CACHE, ROOT, RUN, WAIT_S, host, hosts, kubernetes
from bed_shop import ADMIN, CALLS, UPGRADE, WRITES, Installation, deploying, operating
from support.waiting import wait_until

import ssgovern

pytestmark = pytest.mark.timeout(1800)

NODE_LOGS = "kubectl logs --tail=-1 --prefix -l app.kubernetes.io/name=ss-govern"


@pytest.fixture(scope="module")
def shop() -> Iterator[Installation]:
    """The cluster, its gateway and two applications. Each test leaves all of them healthy."""
    with hosts("h1", "h2", "h3", "h4", "lan") as is_new:
        if is_new:
            kubernetes("up")
        made = Installation(RUN / "lan/prod")
        try:
            if not (made.folder / "cluster").exists():
                made.install(operating("helm install"))
                made.open_shop()
            yield made
        finally:
            logs = ROOT / ".compat/logs/image/pods.log"
            every = "kubectl logs --tail=-1 --prefix --ignore-errors -l '!none'"
            logs.write_text(made.attempt(f"kubectl get pods,events -o wide; {every}")[1])


def test_applications_and_gateways_are_replaced(shop: Installation) -> None:
    """Regression: on hosts without zones, both gateways landed on one host."""
    with shop.losing_none("rolling update of the applications and the gateway"):
        shop.run("kubectl rollout restart deployment")
        shop.settle()
    assert len(set(shop.hosts_of("ss-govern-gateway"))) == 2
    assert [pod["spec"]["priority"] for pod in shop.pods("ss-govern")] == [1000] * 3


def test_the_cluster_grows_shrinks_and_renews_its_certificate(shop: Installation) -> None:
    """None of this restarts the first three nodes."""
    before = shop.node_uids()
    kubernetes("worker", "4")
    with shop.losing_none("scaling and renewal"):
        shop.run(operating("--keys-from"))
        shop.run(operating("replicas=4"))
        assert len(shop.members()) == 4
        shop.run(operating("cluster leave"))
        assert len(shop.members()) == 3
        renewed = (shop.folder / "renewed/kubernetes/node.pem").read_text()
        for name, port in (("ss-govern", 7421), ("ss-govern-collector", 4318)):
            for pod in shop.pods(name):
                at = pod["status"]["podIP"], port
                with shop.network():
                    wait_until(
                        lambda at=at: ssl.get_server_certificate(at) in renewed, seconds=WAIT_S
                    )
    host("remove", "h4")
    shop.run("kubectl delete node h4")
    assert shop.node_uids() == before


def test_a_mistyped_setting_is_rolled_back(shop: Installation) -> None:
    """Only the last pod fails, and the guard does not stand in the way of its repair."""
    before = shop.node_uids()
    with shop.losing_none("a mistyped setting and its rollback"):
        shop.run(f"{UPGRADE} --set settings.session.ttl_ms=soon")
        shop.until("kubectl logs ss-govern-2 | grep ttl_ms.*soon")
        shop.run(operating("helm rollback"))
    assert shop.node_uids()[:2] == before[:2]


def test_a_host_is_drained(shop: Installation) -> None:
    """Its node waits for the host, and the other pods move."""
    drained = shop.pods("cart", "app")[0]["spec"]["nodeName"]
    with shop.losing_none("draining a host"):
        shop.run(f"kubectl drain {drained} --delete-emptydir-data; kubectl uncordon {drained}")
        shop.settle()


def start_sync(shop: Installation, on: str) -> None:
    """Start the sync and an imported pod on one host, and a second imported pod on another."""
    shop.run(f"""
        {ADMIN} access grant sync --grant 'default default/* read,register,write' \\
            --kubernetes sync | kubectl apply -f -
        for each in h1 {on}; do
            kubectl run plain-$each --image localhost/pause:1 --labels app=plain \\
                --overrides '{{"spec": {{"nodeName": "'$each'"}}}}'
        done
        kubectl create service clusterip plain --tcp 80
        kubectl label service plain ss-govern/import=true
        kubectl cordon -l kubernetes.io/hostname!={on}
        {UPGRADE} --set sync.enabled=true,sync.name=east \\
            --set 'sync.tokenSecret=sync,sync.export={{stock}}'
        kubectl rollout status deployment ss-govern-sync
        kubectl uncordon h1 h2 h3
    """)


def until_in_sync(shop: Installation, dead: str = "") -> None:
    """Wait until both directions offer exactly the pods on the living hosts."""

    def living(name: str) -> set[str]:
        pods = shop.pods(name, "app")
        return {pod["status"].get("podIP") for pod in pods if pod["spec"]["nodeName"] != dead}

    def offered() -> tuple[set[str], set[str]]:
        listed = shop.attempt("kubectl exec ss-govern-2 -- ss-govern get plain")[1]
        slices = shop.get("endpointslices -l kubernetes.io/service-name=stock")["items"]
        endpoints = [
            endpoint for endpoint_slice in slices for endpoint in endpoint_slice["endpoints"] or ()
        ]
        return (
            set(re.findall(r"(10\.244\.\d+\.\d+).* up\b", listed)),
            {endpoint["addresses"][0] for endpoint in endpoints if endpoint["conditions"]["ready"]},
        )

    wait_until(lambda: offered() == (living("plain"), living("stock")), offered, WAIT_S)


def test_updates_wait_for_a_dead_host(shop: Installation) -> None:
    """Regression: an upgrade stopped a second node, and restarted nodes blamed their firewall."""
    dead = max(shop.hosts_of("ss-govern")[:2])
    start_sync(shop, dead)
    until_in_sync(shop)
    before = shop.node_uids()
    host("power_off", dead)
    # The nodes notice the death long before Kubernetes does.
    shop.until("kubectl describe pod ss-govern-2 | grep 'may-stop: false'")
    shop.run("kubectl rollout restart statefulset ss-govern")
    shop.until("kubectl get statefulset ss-govern | grep 2/3")
    assert before[2] in shop.node_uids()
    until_in_sync(shop, dead)

    with shop.losing_none("updates while a host is dead", WRITES):
        unguarded = shop.attempt(f"{UPGRADE} --set updateGuard=false,settings.session.ttl_ms=9000")
        assert "would restart ss-govern-2" in unguarded[1]
        for change in (
            "kubectl rollout restart statefulset ss-govern",
            f"{UPGRADE} --set settings.session.ttl_ms=soon",
            "helm rollback ss-govern",
        ):
            shop.run(change)
            seen = "jsonpath={.status.observedGeneration}"
            generation = shop.get("statefulset ss-govern")["metadata"]["generation"]
            shop.run(f"kubectl wait statefulset/ss-govern --for={seen}={generation}")
            assert before[2] in shop.node_uids()
        shop.until("kubectl describe statefulset ss-govern | grep 'another node is down'")

    with shop.losing_none("the host's return, and the rolling restart of the nodes"):
        kubernetes("worker", dead[1:])
        shop.run(operating("ttl_ms=10000"))
        shop.settle()
        shop.members()
    assert not set(before) & set(shop.node_uids())
    false_alarms = r".*(?:firewall|takes part again|waiting for a registry|ERROR).*"
    assert not re.findall(false_alarms, shop.run(NODE_LOGS))
    until_in_sync(shop)
    shop.run("kubectl delete pod -l app=plain --wait=false")


def upgrade_from_the_last_release() -> None:
    old = Installation(RUN / "lan/old")
    old.install(f"""
        PYTHONPATH={CACHE}/release/src ss-govern cluster init --kubernetes old
        kubectl create namespace old
        kubectl label namespace old pod-security.kubernetes.io/enforce=restricted
        kubectl config set-context --current --namespace old
        kubectl apply -k cluster/kubernetes
        helm install ss-govern {CACHE}/release/deploy/helm/ss-govern \\
            -f cluster/kubernetes/values.yaml --set image.repository=registry.example/ss-govern
        kubectl rollout status statefulset ss-govern
    """)
    publish_secret_item(old)
    assert old.run(f"{ADMIN} cluster status").count("0.9.0") >= 3
    old.run(operating("ttl_ms=10000"))
    old.settle()
    old.members()
    assert old.run(f"{ADMIN} cluster status").count(ssgovern.__version__) >= 3
    assert "pw=s3cret" in old.run(f"{ADMIN} config get db")
    old.run("helm uninstall ss-govern")


def publish_secret_item(cluster: Installation) -> None:
    publish = "echo pw=s3cret > /dev/shm/db; ss-govern config publish /dev/shm/db --secret"
    cluster.run(f"kubectl exec ss-govern-0 -- sh -ec '{publish}'")


def test_rollouts_and_an_upgrade_from_the_last_release(shop: Installation) -> None:
    """A bad version is rolled back, and a good one promoted."""

    def roll_out(version: str) -> tuple[int, str]:
        manifest = re.sub(r"(?<!:)(?<!/)v1", version, deploying("# stock.yaml"))
        shop.run("kubectl apply -f -", manifest.replace("replicas: 2", "replicas: 0"))
        return shop.attempt(f"""
            export SS_GOVERN_SERVER=ss-govern.prod.svc:7420 SS_GOVERN_TLS_CA=cluster/operator/ca.pem
            ss-govern rollout start stock --to {version} --exec 'ss-govern kubernetes scale' \\
                --token-file cluster/operator/admin.token --ignore slow \\
                --steps 50% --step-time 20s --calls 30 --watch 20s --grace 1s
        """)

    def versions() -> list[str]:
        return [pod["metadata"]["labels"]["version"] for pod in shop.pods("stock", "app")]

    # Both tasks mostly wait, so they overlap.
    with ThreadPoolExecutor(1) as thread:
        upgrade = thread.submit(upgrade_from_the_last_release)
        with shop.losing_none("a promoted rollout", CALLS):
            code, output = roll_out("v2")
            assert code == 0, output
            shop.settle()
        assert versions() == ["v2", "v2"]
        with (
            pytest.raises(AssertionError, match="500 stock-bad"),
            shop.losing_none("a bad version", CALLS),
        ):
            code, output = roll_out("bad")
        assert (code, "rolled back" in output) == (1, True), output
        shop.settle()
        assert versions() == ["v2", "v2"]
        upgrade.result()


def test_a_backup_is_restored(shop: Installation) -> None:
    """Calls go on, although the backup lists pods that are gone."""
    publish_secret_item(shop)
    shop.run(f"{ADMIN} backup /var/lib/ss-govern-backups/FILE")
    shop.run(f"kubectl delete pod {shop.pods('stock', 'app')[0]['metadata']['name']}")
    shop.settle()
    with shop.losing_none("a restore", CALLS):
        assert ".ssgb" in shop.run(operating("maintenance=true"))
        shop.members()
        for name in ("stock", "cart"):
            shop.until(f"[ $({ADMIN} get {name} | grep -c ' up ') = 2 ]")
        assert "pw=s3cret" in shop.run(f"{ADMIN} config get db")
        shop.until(f"{ADMIN} telemetry status | grep ss-govern-collector-0")
