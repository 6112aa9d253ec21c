"""An item that becomes secret takes its earlier versions and its proposals along."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from support.config_commands import Command, with_commands

import ssgovern
from ssgovern.errors import InvalidArgumentError

PASSWORD = "Hush-of-orders"


def test_a_trial_cannot_make_an_item_secret() -> None:
    """Its present version would still be pushed in clear."""

    async def body(_run: Command, store: ssgovern.Configuration) -> None:
        await store.publish("db", PASSWORD)
        with pytest.raises(InvalidArgumentError, match="to all programs first"):
            await store.publish("db", PASSWORD, secret=True, audience=ssgovern.Audience(percent=1))

    with_commands(body)


def test_a_long_history_is_encrypted_and_still_restores() -> None:
    """It takes several entries. Ending the secrecy does not reveal those versions again."""

    async def body(_run: Command, store: ssgovern.Configuration) -> None:
        texts = [f"{number}{PASSWORD}" * 30_000 for number in range(6)]
        for text in texts:
            await store.publish("db", text)
        await store.publish("db", "new", secret=True)
        await asyncio.sleep(1)
        await store.publish("db", "public", secret=False)
        for number, text in enumerate(texts, 1):
            assert (await store.get("db", number, masked=True)).content is None
            assert (await store.get("db", number)).text == text
        assert (await store.restore("db", 2)).secret
        assert (await store.get("db")).text == texts[1]

    with_commands(body)


def test_previews_hide_passwords(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """They end up in the logs of pipelines. A changed password shows as a changed line."""
    old = "url: mysql://app:Hush1@db/shop\njwt:\n  secret: |\n    Hush2\npool: 5\n"
    new = old.replace("Hush", "Hushed").replace("5", "6")

    async def body(run: Command, store: ssgovern.Configuration) -> None:
        await store.publish("a.yaml", old)
        await store.publish("a.yaml", new, group="next")
        (tmp_path / "files").mkdir()
        (tmp_path / "files" / "a.yaml").write_text(new)
        await run("export", tmp_path / "next.zip", "-g", "next")
        for words in (
            ("apply", tmp_path / "files"),
            ("import", tmp_path / "next.zip", "-g", "default"),
            ("copy", "a.yaml", "-g", "next", "--to-group", "default"),
            (
                "promote-keys",
                "a.yaml",
                "url",
                "jwt.secret",
                "pool",
                "-g",
                "next",
                "--to-group",
                "default",
            ),
        ):
            capsys.readouterr()
            await run(*words, "--dry-run")
            shown = capsys.readouterr().out
            assert "Hush" not in shown, words
            assert "+url: mysql://app:******@db/shop" in shown, words
            assert "-pool: 5" in shown
            assert "+pool: 6" in shown

    with_commands(body)
