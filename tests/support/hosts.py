"""A small network of namespaces that can be partitioned.

A direction is cut by pointing a neighbour entry at an unused MAC address: packets are silently
dropped, as by a broken switch, and the other direction still works. This needs no packet filter and
does not touch the host's network. Rules that drop only some packets need `nft`.
"""

from __future__ import annotations

import asyncio
import ctypes
import os
import subprocess
from collections.abc import Callable, Coroutine, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

_CLONE_NEWNET = 0x40000000
_NOBODY = "02:00:00:00:00:fe"


class Hosts:
    """Machines 1 to n, each with the address `10.99.0.n`, joined by a bridge."""

    def __init__(self, count: int) -> None:
        self._tag = f"sg{os.getpid()}"
        self._numbers = range(1, count + 1)
        self._filtered: set[int] = set()
        self._cut: set[tuple[int, int]] = set()

    def build(self) -> str:
        """Create the machines; return the reason if that fails."""
        bridge = self._name(0)
        commands = [f"ip netns add {bridge}", f"ip -n {bridge} link add br0 type bridge"]
        commands.append(f"ip -n {bridge} link set br0 up")
        for number in self._numbers:
            host, port = self._name(number), f"v{number}"
            commands += [
                f"ip netns add {host}",
                f"ip -n {bridge} link add {port} type veth peer name eth0 netns {host}",
                f"ip -n {bridge} link set {port} master br0 up",
                f"ip -n {host} addr add {self.address(number)}/24 dev eth0",
                f"ip -n {host} link set lo up",
                f"ip -n {host} link set eth0 up",
            ]
        for command in commands:
            try:
                done = subprocess.run(command.split(), capture_output=True, check=False)
            except FileNotFoundError:
                return "there is no `ip` command"
            if done.returncode != 0:
                return f"`{command}`: {done.stderr.decode().strip()}"
        return ""

    def remove(self) -> None:
        """Remove the machines and the bridge."""
        for number in (*self._numbers, 0):
            command = ["ip", "netns", "del", self._name(number)]
            subprocess.run(command, capture_output=True, check=False)

    def _name(self, number: int) -> str:
        return f"{self._tag}-{number}"

    def address(self, number: int) -> str:
        return f"10.99.0.{number}"

    def launcher(self, number: int) -> tuple[str, ...]:
        """Return the prefix that runs a command on a machine."""
        return ("ip", "netns", "exec", self._name(number))

    # --- faults ----------------------------------------------------------------------------

    def cut_one_way(self, source: int, target: int) -> None:
        """Drop all packets from one machine to another."""
        entry = f"neigh replace {self.address(target)} lladdr {_NOBODY} dev eth0 nud permanent"
        subprocess.run(["ip", "-n", self._name(source), *entry.split()], check=True)
        self._cut.add((source, target))

    def cut(self, some: Iterable[int], others: Iterable[int]) -> None:
        """Drop all packets between two groups of machines."""
        others = list(others)
        for host in some:
            for other in others:
                self.cut_one_way(host, other)
                self.cut_one_way(other, host)

    def drop(
        self, number: int, *, inbound: str = "", outbound: str = "", verdict: str = "drop"
    ) -> None:
        """Make a machine's firewall drop the packets that match these nftables expressions."""
        rules = ["add table inet faults"]
        for hook, device, match in (("input", "iif", inbound), ("output", "oif", outbound)):
            if match:
                rules.append(
                    f"add chain inet faults {hook} {{ type filter hook {hook} priority 0; }}"
                )
                rules.append(f"add rule inet faults {hook} {device} eth0 {match} {verdict}")
        self._nft(number, *rules)
        self._filtered.add(number)

    def _nft(self, number: int, *commands: str) -> None:
        script = "\n".join(commands).encode()
        subprocess.run([*self.launcher(number), "nft", "-f", "-"], input=script, check=True)

    def heal(self) -> None:
        """Undo all cuts and firewall rules."""
        while self._filtered:
            self._nft(self._filtered.pop(), "delete table inet faults")
        while self._cut:
            source, target = self._cut.pop()
            entry = f"neigh del {self.address(target)} dev eth0"
            subprocess.run(["ip", "-n", self._name(source), *entry.split()], check=True)

    # --- running code on a machine ---------------------------------------------------------

    @contextmanager
    def on(self, number: int) -> Iterator[None]:
        """Move this thread into a machine's network namespace."""
        with in_network(Path(f"/var/run/netns/{self._name(number)}")):
            yield

    async def play(
        self, number: int, program: Callable[[], Coroutine[object, object, None]]
    ) -> None:
        """Run a program on a machine, concurrently and with its own loop."""

        def run() -> None:
            with self.on(number):
                asyncio.run(program())

        await asyncio.to_thread(run)


@contextmanager
def in_network(namespace: Path) -> Iterator[None]:
    """Move this thread into a network namespace."""
    libc = ctypes.CDLL(None, use_errno=True)
    with Path("/proc/thread-self/ns/net").open("rb") as home, namespace.open("rb") as there:
        _enter(libc, there.fileno())
        try:
            yield
        finally:
            _enter(libc, home.fileno())


def _enter(libc: ctypes.CDLL, namespace: int) -> None:
    if libc.setns(namespace, _CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "cannot enter the network namespace")
