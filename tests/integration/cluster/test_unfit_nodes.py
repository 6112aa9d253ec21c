"""Real nodes with a full disk, an expired certificate, no secret or no majority."""

from __future__ import annotations

import asyncio
import datetime
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import httpx
import pytest
from support.alarm_receivers import receiving
from support.certificates import HERE, Papers, ca, now
from support.clusters import Cluster, is_whole, until_open
from support.disks import SmallDisk
from support.forked import run_forked
from support.nacos_clients import nacos_port
from support.waiting import wait_until

from ssgovern import blocking
from ssgovern.server.node.tls.certificates import issue

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as opened:
        yield opened


def started(cluster: Cluster, stack: ExitStack, tls: str | bool = False) -> blocking.Registry:
    stack.callback(cluster.kill)
    cluster.start()
    registry = stack.enter_context(blocking.connect(cluster.addresses, timeout=90, tls=tls))
    wait_until(lambda: is_whole(3)(registry.cluster_status()), seconds=120)
    return registry


def test_an_expired_certificate_counts_only_beside_a_valid_one(
    tmp_path: Path, stack: ExitStack
) -> None:
    """The node gives up its roles, and takes part again when no other node is better."""
    cluster = Cluster(tmp_path, 3)
    papers = [Papers(tmp_path / f"tls-{number}") for number in cluster.nodes]
    for node, own in zip(cluster.nodes.values(), papers, strict=True):
        node.arguments += own.arguments()
    started(cluster, stack, str(papers[0].ca))
    said = cluster.nodes[1].said

    def expire(own: Papers) -> None:
        issued = now() - datetime.timedelta(days=1, seconds=-20)
        own.replace(issue(ca(), "ending", HERE, issued, server=True, days=1))

    expire(papers[0])
    wait_until(lambda: "has an expired certificate: handing its roles" in said(), said)
    for own in papers[1:]:
        expire(own)
    wait_until(lambda: "takes part again" in said(), said, 90)


def test_receivers_hear_of_a_full_disk_and_of_a_past_outage(
    tmp_path: Path, stack: ExitStack
) -> None:
    """The full node is not merely "away", and the outage is known although all nodes were down."""
    hook, file = stack.enter_context(receiving()), tmp_path / "receivers.toml"
    file.write_text(
        f'[ops]\ntype = "webhook"\nurl = "http://{hook.address}"\nnotices = ["cluster"]'
    )
    cluster = Cluster(
        tmp_path, 3, 0, f"--telemetry-receivers-file={file}", "--telemetry-notice-after-s=3"
    )
    disk = SmallDisk(tmp_path / "disk", "300m")
    if reason := disk.mount():
        pytest.skip(f"may not mount a file system: {reason}")
    stack.callback(disk.remove)
    cluster.nodes[1].data_dir = disk.place / "data"
    registry = started(cluster, stack)

    def heard() -> str:
        return "\n".join(post.document["text"] for post in hook.posts)

    wait_until(
        lambda: all(
            (node.data_dir / "last-controller").stat().st_size for node in cluster.nodes.values()
        )
    )
    cluster.kill()
    time.sleep(16)
    cluster.start()
    wait_until(lambda: "had no majority and accepted no writes for" in heard(), heard, 120)
    wait_until(lambda: is_whole(3)(registry.cluster_status()), seconds=180)
    disk.fill()
    while "has a full disk" not in cluster.nodes[1].said():
        registry.configuration.publish("ballast", f"{time.time():<200000}")
    wait_until(lambda: "node 1 runs, but cannot take part: free" in heard(), heard)
    assert "the disk of node 1 is full" in heard()


def test_secrets_pass_through_a_port_and_return_from_a_backup(
    tmp_path: Path, stack: ExitStack
) -> None:
    """Regression: without a cluster secret, the Nacos port served secret items as empty texts."""
    keys, port, names = tmp_path / "keys", nacos_port(), [f"db-{n}" for n in range(9)]
    keys.write_text("ab" * 32)
    cluster = Cluster(tmp_path, 3, 0, f"--config-keys-file={keys}")
    cluster.nodes[1].arguments += (f"--nacos-port={port}",)
    items = started(cluster, stack).configuration
    asyncio.run(until_open(port))
    http = stack.enter_context(
        httpx.Client(base_url=f"http://127.0.0.1:{port}/nacos/v1/cs", timeout=30)
    )
    for name in names:
        items.publish(name, "old", secret=True, group="shop")
        item = {"dataId": name, "group": "shop"}
        assert http.post("configs", data={**item, "content": "hush"}).text == "true"
        wait_until(lambda item=item: http.get("configs", params=item).text == "hush")
        assert http.get("configs", params={**item, "show": "all"}).json()["content"] == "hush"

    def run(words: str) -> str:
        done = run_forked(
            *words.split(), "-s", cluster.addresses[0], "--timeout", "50", cwd=tmp_path
        )
        return done.stdout + done.stderr

    items.publish("plain.yaml", "a: 1")
    run("backup monday.ssgb")
    items.delete("plain.yaml")
    for name in names:
        items.delete(name, group="shop")
    copy = "config copy --all-groups --from-backup monday.ssgb"
    assert "needs --keys-file" in run(copy)
    assert "the backup has no items in other" in run(f"{copy} -n other")
    assert "hush" not in run(f"{copy} --keys-file keys")
    restored = [items.get(name, group="shop") for name in names]
    assert {(version.content, version.secret) for version in restored} == {(b"hush", True)}
    assert items.get("plain.yaml").content == b"a: 1"
