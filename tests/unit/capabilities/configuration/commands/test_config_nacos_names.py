"""`ss-govern config` with Nacos's names for the default group and namespace."""

from __future__ import annotations

import pytest
from support.config_commands import Command, with_commands

import ssgovern


def test_nacos_names_cause_a_warning(capsys: pytest.CaptureFixture[str]) -> None:
    """They name other places than those that Nacos clients read."""

    async def body(command: Command, configuration: ssgovern.Configuration) -> None:
        await configuration.publish("a", "1")
        await command("followers", "a")
        assert "Nacos" not in capsys.readouterr().err
        await command("followers", "a", "-g", "DEFAULT_GROUP")
        assert "read DEFAULT_GROUP from the group default" in capsys.readouterr().err

    with_commands(body)
