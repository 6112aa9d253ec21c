"""Fetch the console's code editor, Ace, with npm, and put it among the console's static files.

npm uses the registry that this machine is set up for, and runs nothing from the package. To
upgrade, copy `version` and `dist.integrity` from `npm view ace-builds`.
"""

from __future__ import annotations

import argparse
import base64
import hashlib
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

PACKAGE = "ace-builds@1.45.2"
SHA512 = "a0IADaETGBnBW5CIkniUJn7F+NyTuHWKqlv1A8FXaMmFflJsMGnU3TzkiyslInqIZ3odfcVKOdXBGIKBefzFDA=="
ROOT = Path(__file__).resolve().parent.parent
STATIC = ROOT / "src/ssgovern/capabilities/configuration/console/static"
TIMEOUT_S = 120

# Without a network, fail soon: every `make run` tries again.
_NPM_OPTIONS = (
    "--ignore-scripts",
    "--prefer-offline",
    "--fetch-retries=0",
    "--fetch-timeout=30000",
    "--loglevel=error",
)
_MODES = ("json", "properties", "toml", "xml", "yaml")
_SCRIPTS = ("ace", "ext-searchbox", *(f"mode-{mode}" for mode in _MODES))
_HEADER = f"/* {PACKAGE} ({', '.join(_SCRIPTS)}). Its licence is in ace.LICENSE.txt. */\n".encode()


class CannotFetchError(Exception):
    """The package is not available on this machine."""


def notice(error: CannotFetchError) -> str:
    """Return what a build prints if it goes on without the editor."""
    return f"==> editor: {error}. The console will have a plain text area instead of a code editor."


def fetch(static: Path = STATIC) -> None:
    """Write the editor's files, unless they are up to date. Raises CannotFetchError."""
    script = static / "ace.js"
    if script.exists() and script.read_bytes().startswith(_HEADER):
        return
    try:
        with tempfile.TemporaryDirectory() as scratch:
            files = _files_of(download(PACKAGE, SHA512, Path(scratch)))
        for name, content in files.items():
            partial = static / f"{name}.partial"
            partial.write_bytes(content)
            partial.replace(static / name)
    except OSError as error:
        raise CannotFetchError(str(error)) from error


def download(package: str, sha512: str, folder: Path) -> Path:
    """Download an npm package into an empty folder, and check its hash."""
    if (npm := shutil.which("npm")) is None:
        raise CannotFetchError("npm is not installed")
    print(f"==> setup: fetching {package} with npm", file=sys.stderr)
    try:
        done = subprocess.run(
            [npm, "pack", package, *_NPM_OPTIONS],
            cwd=folder,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise CannotFetchError(f"`npm pack {package}` took more than {TIMEOUT_S} s") from None
    archive = next(folder.glob("*.tgz"), None)
    if done.returncode != 0 or archive is None:
        reason = done.stderr.strip().partition("\n")[0]
        raise CannotFetchError(f"`npm pack {package}` failed ({reason})")
    digest = base64.b64encode(hashlib.sha512(archive.read_bytes()).digest()).decode()
    if digest != sha512:
        raise CannotFetchError(f"the registry's {package} does not have the pinned hash")
    return archive


def _files_of(archive: Path) -> dict[str, bytes]:
    """Return the files to write. The script is last, because it marks the set as complete."""
    with tarfile.open(archive) as package:

        def read(name: str) -> bytes:
            file = package.extractfile(f"package/{name}")
            assert file is not None, "the package has the pinned hash"
            return file.read()

        scripts = (read(f"src-min-noconflict/{script}.js") for script in _SCRIPTS)
        return {
            "ace.LICENSE.txt": read("LICENSE"),
            # editor.css draws the few icons that are used.
            "ace.css": re.sub(rb"url\([^)]*\)", b"none", read("css/ace.css")),
            "ace.js": _HEADER + b"\n".join(scripts),
        }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--optional", action="store_true", help="only print a notice on failure")
    options = parser.parse_args()
    try:
        fetch()
    except CannotFetchError as error:
        if not options.optional:
            sys.exit(f"cannot fetch the console's editor: {error}")
        print(notice(error), file=sys.stderr)


if __name__ == "__main__":
    main()
