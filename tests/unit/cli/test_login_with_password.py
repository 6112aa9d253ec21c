"""A user with a password logs the command in, at the terminal or in the browser's form."""

from __future__ import annotations

import asyncio
import os
import re
from pathlib import Path

import httpx
import pytest
from click.testing import CliRunner
from support.nodes import Stage, for_real
from support.ports import free_port

import ssgovern
from ssgovern import limits
from ssgovern.cli.app import app
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.server.node.config.keys import AccessConfig, HttpConfig
from ssgovern.server.service.access import new_token

PASSWORD = "correct horse 1"


def test_a_password_gives_a_personal_token(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A wrong one gives none, and a user's oldest token ends at the limit."""
    first, port = new_token(os.urandom), free_port()
    console = f"http://127.0.0.1:{port}"
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.setattr(limits, "HTTP_LOGINS_PER_USER_MAX", 1)

    async def body(stage: Stage) -> None:
        address = f"127.0.0.1:{stage.ready.port}"

        async def run(*words: str, typed: str = "") -> tuple[int, str]:
            done = await asyncio.to_thread(CliRunner().invoke, app, [*words, "-s", address], typed)
            return done.exit_code, done.output

        async with ssgovern.connect(address, token=first.text, cache_dir=None) as registry:
            access = AccessAdministration(registry)
            await access.create_token(roles=["admin"])
            await access.set_user("ann", create=True, password=PASSWORD, roles=["reader"])
        login = "login", console, "--user", "ann", "--password-stdin"
        code, said = await run(*login, typed="wrong\n")
        assert (code != 0, "name or password is wrong" in said) == (True, True)
        assert (await run(*login, typed=f"{PASSWORD}\n"))[0] == 0
        assert "of ann" in (await run("access", "whoami"))[1]

        async with httpx.AsyncClient(base_url=console, headers={"accept": "text/html"}) as http:
            form = await http.get(f"/login/sso?command=0-{'a' * 32}")
            [action] = re.findall(r'action="([^"]+)"', form.text)
            answer = await http.post(action, data={"user": "ann", "password": PASSWORD})
        assert ('value="ssg_' in answer.text, "set-cookie" in answer.headers) == (True, False)
        assert "the token is not valid" in (await run("services"))[1]

    access = AccessConfig(admin_token_hash=f"{first.id}:{first.hash.hex()}")
    for_real(body, tmp_path / "node", access=access, http=HttpConfig(port=port))


@pytest.mark.parametrize("group", ["config", "rules", "access users"])
def test_no_summary_is_cut_off(group: str) -> None:
    """A long one wraps in its group's help."""
    listed = CliRunner().invoke(app, [*group.split(), "--help"]).output.partition("Commands:")[2]
    assert listed
    assert "...\n" not in listed
