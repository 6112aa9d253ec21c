"""Copy the example clients to .compat/, and install them with the commands on their pages."""

from __future__ import annotations

import hashlib
import shutil
import subprocess
import sys
from pathlib import Path

from harness.pages import EXAMPLES, INSTALLED, commands, stamp_of

TOOLS = {"python": ["python3"], "node": ["node", "npm"], "java": ["javac", "mvn"], "go": ["go"]}
REQUIRED = ("python", "node")
_OUTPUT = {".cache", ".venv", ".venv-grpc", "__pycache__", "bin", "node_modules", "target"}


def sources(folder: str) -> list[Path]:
    """Return a folder's files, relative to it, without the output of running its page there."""
    root = EXAMPLES / folder
    files = (path.relative_to(root) for path in root.rglob("*") if path.is_file())
    return sorted(path for path in files if _OUTPUT.isdisjoint(path.parts) and path.suffix != ".md")


def install(folder: str) -> None:
    (command,) = commands(folder)["Install"]
    contents = {path: (EXAMPLES / folder / path).read_bytes() for path in sources(folder)}
    # A virtual environment does not survive a move, so the path counts too.
    digest = hashlib.sha256(repr((INSTALLED, command, contents)).encode()).hexdigest()
    stamp = stamp_of(folder)
    if stamp.exists() and stamp.read_text() == digest:
        return
    print(f"==> compat: installing the clients in {folder}/", flush=True)
    target = INSTALLED / folder
    if target.exists():
        shutil.rmtree(target)
    for path, content in contents.items():
        (target / path).parent.mkdir(parents=True, exist_ok=True)
        (target / path).write_bytes(content)
    if subprocess.run(["bash", "-ec", command], cwd=target, check=False).returncode:
        sys.exit(f"This failed in {target}; is the package registry reachable?\n{command}")
    stamp.write_text(digest)


def main() -> None:
    for folder, tools in TOOLS.items():
        missing = " and ".join(tool for tool in tools if not shutil.which(tool))
        if not missing:
            install(folder)
        elif folder in REQUIRED:
            sys.exit(f"make compat needs {missing} on the PATH.")
        else:
            stamp_of(folder).unlink(missing_ok=True)
            print(f"==> compat: leaving out the clients in {folder}/: {missing} not found")
    for tool, part in (("dig", "DNS"), ("curl", "the gateway")):
        if not shutil.which(tool):
            print(f"==> compat: leaving out {part}: {tool} not found")


if __name__ == "__main__":
    main()
