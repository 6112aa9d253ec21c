"""A node whose operator's folders hang, as a network mount does while its server is away."""

from __future__ import annotations

from pathlib import Path

import pytest
from support.certificates import Papers
from support.clusters import Cluster
from support.forked import run_forked
from support.guarded_clusters import SECRET
from support.waiting import wait_until

from ssgovern import blocking

pytestmark = pytest.mark.long

# Stands in for the mount: a call that names it waits, and leaves a mark, while `hangs` exists.
MOUNT = """
import logging, os, sys, time
here, stat = os.path.dirname(__file__), os.stat
def hang(path):
    name = str(path).partition("/mounted/")[2].partition("/")[0]
    while name and os.access(f"{here}/hangs", os.F_OK):
        open(f"{here}/{name}.hung", "w").close()
        time.sleep(0.1)
os.stat = lambda path, **options: hang(path) or stat(path, **options)
emit = logging.FileHandler.emit
logging.FileHandler.emit = lambda self, record: hang(self.baseFilename) or emit(self, record)
sys.addaudithook(lambda event, given: event in ("open", "os.mkdir") and hang(given[0]))
"""


def test_the_node_serves_while_all_its_other_folders_hang(tmp_path: Path) -> None:
    """Regression: a stalled `backup.dir` froze every look-up."""
    mount = tmp_path / "mounted"
    papers = Papers(mount / "tls")
    (tmp_path / "sitecustomize.py").write_text(MOUNT)
    files = {
        "cluster-secret-file": SECRET,
        "config-keys-file": "ab" * 32,
        "telemetry-receivers-file": "",
    }
    for name, content in files.items():
        (mount / name).write_text(content)
    named = (*files, "backup-dir", "log-dir")
    flags = "--backup-interval-s=1 --backup-free-bytes=0 --log-style=files --cluster-copies=1"
    cluster = Cluster(
        tmp_path,
        1,
        0,
        *flags.split(),
        *papers.arguments(),
        *(f"--{option}={mount / option}" for option in named),
    )
    node = cluster.nodes[1]
    node.launcher = ("env", f"PYTHONPATH={tmp_path}")
    node.start()
    try:
        with blocking.connect(node.address, tls=str(papers.ca), timeout=60) as registry:
            wait_until(lambda: any(mount.glob("backup-dir/*.ssgb")), node.said)
            (tmp_path / "hangs").touch()
            registry.configuration.publish("db", "hush", secret=True)

            def spared() -> set[str]:
                return {*named, "tls"} - {path.stem for path in tmp_path.glob("*.hung")}

            wait_until(lambda: not spared(), spared)
            report = run_forked(
                "doctor", "-s", node.address, "--tls-ca", str(papers.ca), "--timeout", "50"
            )
            assert "its folder does not respond" in " ".join(report.stdout.split())
            assert registry.configuration.get("db").content == b"hush"
            before = set(mount.glob("backup-dir/*.ssgb"))
            (tmp_path / "hangs").unlink()
            wait_until(lambda: not before.issuperset(mount.glob("backup-dir/*.ssgb")))
    finally:
        node.kill()
