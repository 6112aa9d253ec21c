"""Chooses the Python that runs the benchmark and its nodes: one built with PGO, if there is one.

Distribution packages and the usual container images are built with profile-guided optimization;
an interpreter compiled by pyenv is not, and would understate what a production node does.
"""

import os
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

_CHOSEN = "BENCHMARKS_PYTHON_CHOSEN"
_VERSION = f"{sys.version_info.major}.{sys.version_info.minor}"
# Debian and Ubuntu optimise their static interpreter, but report the flags of the shared library.
_PROBE = """
import sys, sysconfig
flags = sysconfig.get_config_var("CONFIG_ARGS") or ""
optimised = "--enable-optimizations" in flags or "deb_system" in sysconfig.get_scheme_names()
print(sysconfig.get_config_var("SOABI"), optimised)
"""


def describe() -> str:
    """Return the running interpreter's version, and how it was built."""
    built = "with" if _probe(sys.executable)[1] else "without"
    return f"Python {sys.version.split()[0]} {built} PGO"


def maybe_switch(wanted: str, directory: Path) -> None:
    """Run this command again under `wanted`, or else under a PGO build; return if there is no need.

    The other interpreter gets an environment in `directory` that uses this one's packages.
    """
    if os.environ.get(_CHOSEN):
        return
    python = shutil.which(wanted) if wanted else _optimised()
    if wanted and (python is None or _probe(python)[0] != sysconfig.get_config_var("SOABI")):
        sys.exit(f"--python: {wanted} is no Python {_VERSION}, which the packages are built for")
    if python is None or Path(python).resolve() == Path(sys.executable).resolve():
        return
    subprocess.run([python, "-m", "venv", "--clear", "--without-pip", directory], check=True)
    packages = directory / "lib" / f"python{_VERSION}" / "site-packages"
    ours = sysconfig.get_path("purelib")
    (packages / "benchmarks.pth").write_text(f"import site; site.addsitedir({ours!r})\n")
    program = str(directory / "bin" / "python")
    os.execve(program, [program, "-m", "benchmarks", *sys.argv[1:]], {**os.environ, _CHOSEN: "1"})


def _optimised() -> str | None:
    """Return the first PGO build that can load this interpreter's packages."""
    installed = (shutil.which(f"python{_VERSION}", path=folder) for folder in os.get_exec_path())
    usable = (sysconfig.get_config_var("SOABI"), True)
    return next((p for p in (sys.executable, *installed) if p and _probe(p) == usable), None)


def _probe(python: str) -> tuple[str, bool]:
    """Return an interpreter's ABI tag, and whether it was built with PGO; no tag if it fails."""
    done = subprocess.run([python, "-c", _PROBE], capture_output=True, text=True, check=False)
    tag, _, optimised = done.stdout.strip().partition(" ")
    return tag, optimised == "True"
