"""Machines on which the real `install.sh` runs, with a script in place of systemd.

Each has its own network, /etc, /run and /var/lib. The service's user is another name for root,
because this checkout's Python may be closed to other users.
"""

from __future__ import annotations

import os
import shlex
import signal
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

_SYSTEMCTL = """#!/bin/sh
pid=$(cat /run/pid 2>/dev/null || echo 0)
runs() { grep -qs '^State:.[^Z]' "/proc/$pid/status"; }
case $1 in
    show) runs && echo "$pid" || echo 0 ;;
    stop | disable) ! runs || kill "$pid"; while runs; do sleep 0.1; done; rm -f /run/pid ;;
    enable)
        mkdir -p /var/lib/ss-govern-backups && cd /var/lib/ss-govern
        command=$(sed -n 's/^ExecStart=//p' /etc/systemd/system/ss-govern.service)
        env -i INVOCATION_ID=1 $command </dev/null >>/run/log 2>&1 &
        echo $! >/run/pid
esac
"""
_FILES = {
    "etc/passwd": "root:x:0:0::/:/bin/sh\nss-govern:x:0:0::/:/bin/sh\n",
    "etc/group": "root:x:0:\nss-govern:x:0:\n",
    "etc/hosts": "127.0.0.1 localhost\n",
    "etc/systemd/system/.keep": "",
    "run/systemd/system/.keep": "",
    "run/log": "",
    "var/lib/bin/systemctl": _SYSTEMCTL,
    "var/lib/bin/journalctl": "#!/bin/sh\ntail -n 25 /run/log\n",
    "var/lib/bin/ss-govern": f'#!/bin/sh\nexec {Path(sys.executable).parent}/ss-govern "$@"\n',
}


class Machine:
    """One machine, which keeps its files in `folder`."""

    def __init__(self, folder: Path, network: Sequence[str]) -> None:
        self.home, self.log = folder / "home", folder / "run/log"
        self._folder, self._network = folder, network
        self.home.mkdir(parents=True)
        for name, text in _FILES.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).touch(0o755)
            (folder / name).write_text(text)

    def run(self, script: str) -> str:
        """Run commands as root, and return what they print. Raises ConnectionError on failure."""
        mounts = "".join(
            f"mount -n --bind {shlex.quote(str(self._folder / folder))} /{folder}\n"
            for folder in ("etc", "run", "var/lib")
        )
        done = subprocess.run(
            [*self._network, "unshare", "--mount", "sh", "-ec", mounts + script],
            cwd=self.home,
            env={"PATH": "/var/lib/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": str(self.home)},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        if done.returncode:
            raise ConnectionError(done.stdout)
        return done.stdout

    def power_off(self) -> None:
        pid = self._folder / "run/pid"
        with suppress(FileNotFoundError, ProcessLookupError):
            os.kill(int(pid.read_text()), signal.SIGKILL)
        pid.unlink(missing_ok=True)
