"""Measure the published figures, store them in result.json, and write the documents' tables.

A run needs an idle machine with two cores for about two hours. If a step fails, mend the cause and
run the command again: it keeps the finished steps of the same commit.

    python -m benchmarks.figures --nacos-jar nacos/target/nacos-server.jar
"""

import argparse
import json
import os
import platform
import shutil
import subprocess
import sys
import time
from pathlib import Path

from benchmarks.company.peer_servers import build_rnacos
from benchmarks.figures.documents import PLAN, RESULT, ROOT, rendered
from benchmarks.figures.tables import Figures, MissingFigureError, StoredRun, figures_of
from benchmarks.harness import interpreter
from benchmarks.harness.cpu import describe_machine
from ssgovern.version import __version__

_PACKAGES = {
    "etcd": "etcd-server",
    "/usr/share/zookeeper/bin/zkServer.sh": "zookeeper",
    "wrk": "wrk",
    "/usr/sbin/nginx": "nginx-light",
    "/usr/sbin/mariadbd": "mariadb-server-core",
    "mvn": "maven",
    "pg_ctlcluster": "postgresql",
}
"""The Debian package of each program that a step needs."""
_VICTORIALOGS = ROOT / ".compat" / "telemetry" / "victorialogs" / "victoria-logs"


def _git(*arguments: str) -> str:
    return subprocess.check_output(["git", *arguments], cwd=ROOT, text=True).strip()


def _run_step(name: str, jar: Path, folder: Path, run: StoredRun) -> None:
    """Add a step's figures to `run`. Raises MissingFigureError, and then keeps none of them."""
    measured: dict[str, Figures] = {}
    files = [folder / f"{name}-{number}.json" for number in range(len(PLAN["steps"][name]))]
    for command, file in zip(PLAN["steps"][name], files, strict=True):
        if not file.exists():
            words = [word.format(jar=jar, victorialogs=_VICTORIALOGS) for word in command.split()]
            print(f"==> figures: {' '.join(words)}", flush=True)
            # The exit code is no guide: the company exits with 1 if its server loses an instance.
            subprocess.run([sys.executable, "-m", *words, f"--json={file}"], cwd=ROOT, check=False)
        if not file.exists():
            raise MissingFigureError(f"{name}: `{command}` failed")
        output = json.loads(file.read_text())
        run["versions"] = sorted({*run["versions"], *output["versions"]})
        for title, figures in output["rows"].items():
            measured[title] = {**measured.get(title, {}), **figures}
    try:
        for row in (row for group in PLAN["group"] for row in group["row"] if row["step"] == name):
            figures_of(row, measured)
    except MissingFigureError:
        for file in files:
            file.unlink()
        raise
    run["steps"][name] = measured


def _measure(jar: Path) -> StoredRun:
    if missing := [package for program, package in _PACKAGES.items() if not shutil.which(program)]:
        sys.exit(f"Install the peers first: apt-get install {' '.join(missing)}")
    if not _VICTORIALOGS.exists():
        sys.exit("Build VictoriaLogs first: PYTHONPATH=tests/compat python -m installers.telemetry")
    if _git("status", "--porcelain", "--", "src", "benchmarks"):
        sys.exit("Commit src/ and benchmarks/ first, because the result names its commit.")
    try:
        build_rnacos()
    except FileNotFoundError as error:
        sys.exit(f"Install Rust first: {error}")
    machine = describe_machine(len(os.sched_getaffinity(0)))
    run = StoredRun(
        version=__version__,
        commit=_git("rev-parse", "--short=8", "HEAD"),
        date=time.strftime("%Y-%m-%d"),
        machine=f"{machine}, {platform.system()}, {interpreter.describe()}",
        versions=[],
        steps={},
    )
    folder = ROOT / ".bench" / "figures" / run["commit"]
    folder.mkdir(parents=True, exist_ok=True)
    failures, begun_s = [], time.monotonic()
    for number, name in enumerate(PLAN["steps"], 1):
        try:
            _run_step(name, jar, folder, run)
        except MissingFigureError as error:
            failures.append(str(error))
        minutes = (time.monotonic() - begun_s) / 60
        print(f"==> figures: step {number} of {len(PLAN['steps'])} after {minutes:.0f} min")
    if failures:
        sys.exit("\n".join(["Nothing is stored. Run the command again to repeat:", *failures]))
    return run


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.figures",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument(
        "--nacos-jar", type=Path, metavar="FILE", help="nacos-server.jar from a release of Nacos 2"
    )
    choice.add_argument(
        "--stored", action="store_true", help="only write the tables, from the stored result"
    )
    arguments = parser.parse_args()
    if not arguments.stored:
        if not (arguments.nacos_jar and arguments.nacos_jar.is_file()):
            parser.error("--nacos-jar must name a file; with make, set NACOS_JAR")
        run = _measure(arguments.nacos_jar.resolve())
        RESULT.write_text(json.dumps(run, indent=1, ensure_ascii=False) + "\n", "utf-8")
    for path, text in rendered(json.loads(RESULT.read_text("utf-8"))).items():
        path.write_text(text, "utf-8")
        print(f"==> figures: wrote {path.relative_to(ROOT)}")


if __name__ == "__main__":
    main()
