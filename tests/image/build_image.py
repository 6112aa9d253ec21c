"""Build the image, unpack it into .compat/image/, and install the tools that its tests use.

Docker builds it where an engine runs. Elsewhere buildah does, on Debian's Python in place of the
official base image, so that no image registry is needed.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[2]
BUILT = ROOT / ".compat/image"

_TOOLS = """
[ -x tools/bin/helm ] || micromamba create -q -y -p ./tools --override-channels -c conda-forge \
    kubernetes-client=1.34.3 kubernetes-helm=4.2.0 docker-compose
[ -d client ] || "$PYTHON" -m venv client
client/bin/pip install -q pipx uv -r "$ROOT/examples/clients/python/requirements-grpc.txt"
rm -rf rootfs
"""
_WITH_DOCKER = """
docker build -t ss-govern "$ROOT"
docker image inspect --format '{{json .Config}}' ss-govern > image.json
container=$(docker create ss-govern)
mkdir rootfs
docker export "$container" | tar -x -p -C rootfs
docker rm -v "$container"
"""
_WITH_BUILDAH = """
b() { buildah --root "$PWD/store" --runroot "$PWD/runroot" --storage-driver vfs "$@"; }
if ! b inspect --type image localhost/python:debian-slim > /dev/null 2>&1; then
    rm -rf base
    debootstrap --variant=minbase \
        --include=ca-certificates,netbase,tzdata,python3,python3-venv,libpython3-dev trixie base
    chroot base python3 -m venv /usr/local
    # The package index may have a private CA.
    cp "${PIP_CERT:-base/etc/ssl/certs/ca-certificates.crt}" base/etc/ssl/build-ca.crt
    container=$(b from scratch)
    b add -q "$container" base /
    b config --env PATH=/usr/local/bin:/usr/sbin:/usr/bin --env PIP_CERT=/etc/ssl/build-ca.crt \
        --env NODE_EXTRA_CA_CERTS=/etc/ssl/build-ca.crt "$container"
    b commit -q --rm --format docker "$container" localhost/python:debian-slim
    rm -rf base
fi
b rm --all
b bud --isolation chroot --pull-never --format docker --build-arg PYTHON=debian -t ss-govern "$ROOT"
b rmi --prune
b inspect --type image ss-govern > image.json
ln -s "$(b mount "$(b from --pull-never ss-govern)")" rootfs
"""


def has_engine() -> bool:
    docker = shutil.which("docker")
    return (
        bool(docker)
        and not subprocess.run(["docker", "info"], capture_output=True, check=False).returncode
    )


def main() -> None:
    script, builders = (
        (_WITH_DOCKER, []) if has_engine() else (_WITH_BUILDAH, ["buildah", "debootstrap"])
    )
    missing = [each for each in ("ip", "micromamba", *builders) if not shutil.which(each)]
    if missing or os.geteuid():
        sys.exit(f"make test-image needs {', '.join(missing) or 'root'}")
    BUILT.mkdir(parents=True, exist_ok=True)
    print("==> image: building it, which takes several minutes", flush=True)
    variables = {**os.environ, "ROOT": str(ROOT), "PYTHON": sys.executable}
    command = ["unshare", "--mount", "bash", "-eo", "pipefail", "-c", _TOOLS + script]
    sys.exit(subprocess.run(command, cwd=BUILT, env=variables, check=False).returncode)


if __name__ == "__main__":
    main()
