"""`make manifests`: write the version into the Helm chart, and render deploy/kubernetes/ from it.

It uses `helm` from PATH, or else the one that `make compat` installs.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from ssgovern.version import __version__

ROOT = Path(__file__).resolve().parent.parent
CHART = ROOT / "deploy/helm/ss-govern"
MANIFESTS = ROOT / "deploy/kubernetes"
VARIANTS = {
    "tls": "tls.existingSecret=ss-govern-tls",
    "trusted-network": "settings.listen.trusted_network=true",
}
"""Each has a folder, so that `kubectl apply` of the parent fails instead of choosing one."""

# As in the manifest of the previous release, which must upgrade in place on any number of hosts.
# The guard names its namespace, which a plain manifest does not know.
_VALUES = (
    "image.repository=ss-govern,replicas=null,spread=preferred,"
    "collector.tokenSecret=ss-govern-collector,updateGuard=false"
)
_HEAD = """\
# Three or more nodes and a collector. Set your image in both; see docs/en/operate/kubernetes.md.
# `make manifests` writes this file from the chart in deploy/helm/.
"""


def rendered(helm: str | Path, variant: str) -> str:
    """Return a plain manifest."""
    command = [str(helm), "template", "ss-govern", str(CHART), "--set", _VALUES]
    command += ["--set", VARIANTS[variant]]
    # The manifest must suit old clusters too.
    command += ["--kube-version", "1.27.0"]
    text = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout
    # Versions of Helm differ in the empty lines between documents.
    documents = re.split(r"^---\n# Source: .*\n", text, flags=re.MULTILINE)
    return _HEAD + "---\n".join(
        f"{document.strip()}\n" for document in documents if document.strip()
    )


def main() -> None:
    """Write the chart's version and the manifests."""
    folders = [*os.get_exec_path(), str(ROOT / ".compat/registries/kubernetes/env/bin")]
    helm = shutil.which("helm", path=os.pathsep.join(folders))
    if helm is None:
        sys.exit("helm is not on PATH: install it, or run `make compat`")
    # A chart's version must be semantic: 1.2.0.dev0 becomes 1.2.0-dev0.
    semantic = re.sub(r"^(\d+\.\d+\.\d+)\.?(?=[a-z])", r"\1-", __version__)
    chart = CHART / "Chart.yaml"
    head = chart.read_text("utf-8").partition("\nversion: ")[0]
    chart.write_text(f"{head}\nversion: {semantic}\nappVersion: {__version__}\n", "utf-8")
    for variant in VARIANTS:
        (MANIFESTS / variant / "ss-govern.yaml").write_text(rendered(helm, variant), "utf-8")


if __name__ == "__main__":
    main()
