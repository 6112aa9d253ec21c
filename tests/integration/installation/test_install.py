"""The contents of a release, and its use without a checkout."""

from __future__ import annotations

import hashlib
import json
import platform
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
import urllib.request
import venv
import zipfile
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple
from xml.etree import ElementTree

import pytest
from support.archives import extract
from support.ports import free_port
from support.waiting import wait_until

import ssgovern

pytestmark = [pytest.mark.stage("release"), pytest.mark.timeout(900)]

ROOT = Path(__file__).parents[3]
STARTER_VERSION = re.sub("[.]dev.*", "-SNAPSHOT", ssgovern.__version__)
NAME = f"ss_govern-{ssgovern.__version__}"
STARTER = f"ss-govern-spring-boot-starter-{STARTER_VERSION}"
STARTER_FILES = [STARTER + suffix for suffix in (".jar", ".pom", "-sources.jar", "-javadoc.jar")]
SOURCE_URL, KEY = "https://git.invalid/team/ss-govern", "release@example.invalid"

PROGRAM = """
import asyncio, sys
import ssgovern

async def main():
    async with ssgovern.connect(sys.argv[1], timeout=30) as registry:
        await registry.register("orders", host="10.0.0.1", port=8080)
        async with registry.subscribe("orders") as orders:
            print([each.id for each in orders.instances])

asyncio.run(main())
"""


class Released(NamedTuple):
    dist: Path
    server: Path
    """Where the wheel is installed with `[server]`."""
    keyring: str
    """GnuPG's folder with the key that has signed the starter; empty if nothing has."""


class Serving(NamedTuple):
    address: str
    console: str


def run(*command: str | Path, cwd: Path, code: int = 0) -> str:
    """Run a command outside the checkout; return its output."""
    done = subprocess.run(
        [str(part) for part in command],
        cwd=cwd,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    assert done.returncode == code, done.stdout
    return done.stdout


def install(what: str, place: Path) -> Path:
    """Install into a fresh environment; return the directory of its commands."""
    venv.create(place)
    pip = (sys.executable, "-m", "pip", "--disable-pip-version-check", "--python", place)
    run(*pip, "install", "--quiet", "--no-compile", what, cwd=place)
    return place / "bin"


@pytest.fixture(scope="module")
def keyring() -> Iterator[str]:
    """A throw-away key, if this machine can build and sign the starter."""
    if not all(map(shutil.which, ("mvn", "javac", "gpg", "gpg-agent"))):
        yield ""
        return
    # pytest's directories are too long for sockets.
    with tempfile.TemporaryDirectory(prefix="gpg") as home:
        new_key = "--batch", "--passphrase", "", "--quick-generate-key", KEY, "ed25519"
        run("gpg", "--homedir", home, *new_key, cwd=Path(home))
        yield home
        run("gpgconf", "--homedir", home, "--kill", "all", cwd=Path(home))


@pytest.fixture(scope="module")
def released(tmp_path_factory: pytest.TempPathFactory, keyring: str) -> Released:
    place = tmp_path_factory.mktemp("release")
    made = Released(place / "dist", place / "server", keyring)
    variables = f"SOURCE_URL={SOURCE_URL}", f"GNUPGHOME={keyring}", f"SIGNING_KEY={keyring and KEY}"
    options = ("--draft", "--dist", made.dist, "--environment", made.server)
    run("env", *variables, sys.executable, ROOT / "scripts/release.py", *options, cwd=place)
    return made


@pytest.fixture(scope="module")
def node(released: Released, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Serving]:
    """A node that was installed from the wheel."""
    place = tmp_path_factory.mktemp("node")
    port, http_port = free_port(), free_port()
    command = [str(released.server / "bin/ss-govern"), "server"]
    with (place / "log").open("wb") as log:
        process = subprocess.Popen(
            [*command, "--port", str(port), "--http-port", str(http_port)],
            cwd=place,
            stdout=log,
            stderr=log,
        )
    console = f"http://127.0.0.1:{http_port}"

    def is_ready() -> bool:
        with urllib.request.urlopen(f"{console}/healthz/ready", timeout=10) as answer:
            return bool(answer.status == 200)

    wait_until(is_ready, (place / "log").read_text)
    yield Serving(f"127.0.0.1:{port}", console)
    process.kill()
    process.wait()


def test_a_release_has_all_its_files(released: Released) -> None:
    """A release's checksums match, and its bill of materials lists no development tools."""
    sums = (released.dist / "SHA256SUMS").read_text().splitlines()
    listed = dict(reversed(line.split("  ")) for line in sums)
    compiled = [name for name in listed if name.startswith(f"{NAME}-cp315-abi3-manylinux_2_17_")]
    signed = [f"{STARTER}-central.zip", *(f"{file}.asc" for file in STARTER_FILES)]
    has_java = bool(shutil.which("mvn") and shutil.which("javac"))
    assert listed.keys() - compiled == {
        *STARTER_FILES * has_java,
        *signed * bool(released.keyring),
        f"{NAME}-py3-none-any.whl",
        f"{NAME}.cdx.json",
        f"{NAME}.changes.md",
        f"{NAME}.tar.gz",
    }
    for name, expected in listed.items():
        assert hashlib.sha256((released.dist / name).read_bytes()).hexdigest() == expected
    contents = json.loads((released.dist / f"{NAME}.cdx.json").read_text())
    assert contents["metadata"]["component"]["version"] == ssgovern.__version__
    names = {component["name"] for component in contents["components"]}
    assert {"protobuf", "uvicorn", "cryptography"} <= names
    assert "ace-builds" in names or not shutil.which("npm")
    assert not {"pytest", "mypy", "pip"} & names
    assert "- " in (released.dist / f"{NAME}.changes.md").read_text()


def test_the_starter_s_bundle_has_what_maven_central_demands(
    released: Released, tmp_path: Path
) -> None:
    """Each file has its signature and checksums, and the POM says whose project this is."""
    if not released.keyring:
        pytest.skip("signing the starter needs Maven, a JDK and GnuPG")
    shutil.unpack_archive(released.dist / f"{STARTER}-central.zip", tmp_path)
    folder = tmp_path / "io/ssgovern/ss-govern-spring-boot-starter" / STARTER_VERSION
    for name in STARTER_FILES:
        run("gpg", "--homedir", released.keyring, "--verify", f"{name}.asc", name, cwd=folder)
        for kind in ("md5", "sha1"):
            digest = hashlib.new(kind, (folder / name).read_bytes()).hexdigest()
            assert (folder / f"{name}.{kind}").read_text() == digest
    pom = ElementTree.parse(folder / f"{STARTER}.pom")
    for path in ("name", "description", "url", "licenses/*/url", "developers/*/name", "scm/url"):
        assert pom.findtext("{*}" + path.replace("/", "/{*}")), path
    for kind, suffix in (("sources", "java"), ("javadoc", "html")):
        with zipfile.ZipFile(folder / f"{STARTER}-{kind}.jar") as jar:
            assert f"io/ssgovern/spring/Guarded.{suffix}" in jar.namelist()


def test_the_readme_s_links_work_on_a_package_index(released: Released) -> None:
    """An index has no files beside the README, so each link names one in the repository."""
    for path in released.dist.glob("*.whl"):
        with zipfile.ZipFile(path) as wheel:
            links = re.findall(r"]\(([^)#]+)", wheel.read(f"{NAME}.dist-info/METADATA").decode())
        assert links
        for link in links:
            address, _, file = link.partition(f"/v{ssgovern.__version__}/")
            assert address == f"{SOURCE_URL}/{'raw' if file.endswith('.png') else 'blob'}"
            assert (ROOT / file).exists()


@pytest.mark.parametrize(
    "path",
    [
        "java/pom.xml",
        "examples/spring/pom.xml",
        "docs/en/guides/services/spring.md",
        "docs/zh/guides/services/spring.md",
    ],
)
def test_the_spring_starter_has_the_version_of_the_release(path: str) -> None:
    """Users copy the dependency from these files."""
    named = re.findall(
        "ss-govern-spring-boot-starter</.*\\s*<version>(.*)<", (ROOT / path).read_text()
    )
    assert named == [STARTER_VERSION]


def test_the_source_package_is_the_whole_project(released: Released) -> None:
    """The source package contains the files needed to build and test the project."""
    if not (ROOT / ".git").exists():
        pytest.skip("this is no checkout to compare with")
    tracked = run("git", "ls-files", cwd=ROOT).splitlines()
    there = {name: ROOT / name for name in tracked if (ROOT / name).exists()}
    with tarfile.open(released.dist / f"{NAME}.tar.gz") as package:
        modes = {member.name.partition("/")[2]: member.mode for member in package}
    assert not set(there) - set(modes)
    for name, path in there.items():
        assert bool(modes[name] & 0o100) == bool(path.stat().st_mode & 0o100), name


def test_the_node_of_the_wheel_has_its_console(node: Serving) -> None:
    """The wheel includes the console's templates and static files."""

    with urllib.request.urlopen(node.console, timeout=30) as answer:
        page = answer.read().decode()
    assert "<title>" in page
    style = page.partition('rel="stylesheet" href="')[2].partition('"')[0]
    with urllib.request.urlopen(node.console + style, timeout=30) as answer:
        assert answer.headers["content-type"].startswith("text/css")


def test_every_wheel_has_the_editor(released: Released) -> None:
    """The console's editor and its licence are in all wheels, though not in the repository."""
    if not shutil.which("npm"):
        pytest.skip("npm is not installed")
    for path in released.dist.glob("*.whl"):
        with zipfile.ZipFile(path) as wheel:
            names = {Path(name).name for name in wheel.namelist()}
        assert {"ace.js", "ace.css", "ace.LICENSE.txt"} <= names, path.name


def test_the_node_of_a_linux_wheel_is_compiled(released: Released, node: Serving) -> None:
    """The release has a wheel with the compiled hot path for this machine, and one without."""
    if not list(released.dist.glob(f"*manylinux*_{platform.machine()}.whl")):
        pytest.skip("there is no GCC for Linux here")
    command = (released.server / "bin/ss-govern", "status", "--json", "--server", node.address)
    assert json.loads(run(*command, cwd=released.dist))["hot_path"] == "compiled"
    with zipfile.ZipFile(released.dist / f"{NAME}-py3-none-any.whl") as wheel:
        assert not [name for name in wheel.namelist() if name.endswith(".so")]


def test_the_client_comes_from_a_git_url_with_protobuf_alone(
    released: Released, node: Serving, tmp_path: Path
) -> None:
    """A client-only install registers and subscribes; its command names the missing extra."""
    extract(released.dist / f"{NAME}.tar.gz", tmp_path)
    repository = tmp_path / NAME
    for arguments in (
        ("init", "--quiet"),
        ("add", "--all"),
        ("-c", "user.name=x", "-c", "user.email=x@x.example", "commit", "--quiet", "-m", "x"),
    ):
        run("git", *arguments, cwd=repository)
    commands = install(f"ss-govern @ git+file://{repository}", tmp_path / "client")
    shutil.rmtree(repository)

    pip = (sys.executable, "-m", "pip", "--python", tmp_path / "client")
    listed = json.loads(run(*pip, "list", "--format", "json", cwd=tmp_path))
    assert {package["name"] for package in listed} == {"protobuf", "ss-govern"}
    assert "10.0.0.1:8080" in run(commands / "python", "-c", PROGRAM, node.address, cwd=tmp_path)
    assert "pip install '.[cli]'" in run(commands / "ss-govern", cwd=tmp_path, code=2)


def test_the_source_package_installs_the_command(
    released: Released, node: Serving, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Even without a compiler, the command queries a node and names the extra needed to run one."""
    monkeypatch.setenv("CC", str(tmp_path / "no-compiler"))
    package = released.dist / f"{NAME}.tar.gz"
    command = install(f"{package}[cli]", tmp_path / "cli") / "ss-govern"
    assert "services" in run(command, "status", "--server", node.address, cwd=tmp_path)
    assert "pip install '.[server]'" in run(command, "server", cwd=tmp_path, code=1)
