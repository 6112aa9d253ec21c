"""An operator aborts a message, whose sender may have committed."""

from __future__ import annotations

import asyncio
from pathlib import Path

from support.forked import run_forked
from support.processes import NodeProcess
from support.transacting import coordinator_of

import ssgovern


def test_dropping_a_message_warns_unless_it_is_meant(tmp_path: Path) -> None:
    """A script's abort still works, and a saga's gets no warning."""
    node = NodeProcess(tmp_path)

    async def begin() -> None:
        async with ssgovern.connect(node.address, timeout=60.0) as registry:
            for name, check in (("paid", "money"), ("meant", "money"), ("saga", "")):
                steps = [("stock", b"1")]
                await coordinator_of(registry).begin_steps(name, steps, 999, check_resource=check)

    try:
        node.start()
        asyncio.run(begin())
        for words, warns in (("paid", True), ("meant --drop-message", False), ("saga", False)):
            done = run_forked("transactions", "abort", *words.split(), "-s", node.address)
            assert " is undo" in done.stdout, done.stderr
            assert ("may have committed" in done.stderr) == warns
    finally:
        node.kill()
