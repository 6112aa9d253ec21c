"""The supervisor outlasts failures of its own, because its end would stop every node."""

from __future__ import annotations

import errno
import subprocess

import pytest

from ssgovern.cli.processes.supervisor import NodeProcessHandle
from ssgovern.server.node.config.load import load_config


def test_a_start_that_the_system_refuses_is_tried_again(monkeypatch: pytest.MonkeyPatch) -> None:
    """A lack of memory may kill one node and then prevent its restart; the others must run on."""

    def refuse(*_args: object, **_options: object) -> None:
        raise OSError(errno.ENOMEM, "Cannot allocate memory")

    monkeypatch.setattr(subprocess, "Popen", refuse)
    node = NodeProcessHandle(1, load_config(None, {}, {}))
    due_s = []
    for _ in range(3):
        node.start("")
        assert node.channel is None
        assert node.start_at_s is not None
        due_s.append(node.start_at_s)
    assert due_s[2] - due_s[0] >= 1.0
