"""Drops all packets between the load and the servers, as a failed switch does.

It changes the firewall, so it runs only in a network namespace of its own, as root:

    unshare --net sh -c 'ip link set lo up && python -m benchmarks.company outage'
"""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

_TABLE = "company_outage"
_LOAD_GROUP = 47_420
"""The firewall knows the load's sockets by this group, because all ends are on loopback."""


def is_isolated() -> bool:
    """Whether this process is root in a namespace that has no route to other machines."""
    with open("/proc/net/route") as routes:
        has_routes = len(routes.readlines()) > 1
    return os.geteuid() == 0 and not has_routes


def mark_own_sockets() -> None:
    """Give this process's later sockets the load's group. The servers must be running by now."""
    os.setegid(_LOAD_GROUP)


@contextmanager
def cut_off() -> Iterator[None]:
    """Drop the packets of the load's connections, in both directions, during the block."""
    assert is_isolated(), "the arguments were checked"
    rules = f"""
        table inet {_TABLE} {{
            chain mark_load {{
                type filter hook output priority 0
                meta skgid {_LOAD_GROUP} ct mark set 1
            }}
            chain drop_load {{
                type filter hook input priority 0
                ct mark 1 drop
            }}
        }}
    """
    subprocess.run(["nft", "-f", "-"], input=rules, text=True, check=True)
    try:
        yield
    finally:
        subprocess.run(["nft", "delete", "table", "inet", _TABLE], check=True)
