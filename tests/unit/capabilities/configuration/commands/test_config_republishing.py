"""Publishing again keeps what the publisher did not state, and never quotes a secret."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from support.config_commands import Command, with_commands
from support.web import Site

from ssgovern import Configuration
from ssgovern.capabilities.configuration.validating import validation
from ssgovern.errors import InvalidArgumentError, LimitExceededError
from ssgovern.sdk.configuration import limits

FACTS = ("yaml", "pools", {"team": "shop"})
SECRET = "hunter2"
INTEGER = '{"properties": {"password": {"type": "integer"}}}'


async def facts(store: Configuration) -> tuple[str, str, dict[str, str]]:
    found = await store.get("orders")
    return found.type, found.description, dict(found.labels)


async def described(store: Configuration) -> None:
    await store.publish("orders", "a: 0\n", type="yaml", description="pools", labels=FACTS[2])


def test_the_sdk_keeps_type_description_and_labels() -> None:
    """Publishes and releases keep them, stated values replace them, and a deletion ends them."""

    async def body(_command: Command, store: Configuration) -> None:
        await described(store)
        assert (await store.publish("orders", "a: 0\n")).version == 1
        await store.publish("orders", "a: 1\n")
        await store.release("r1", {"orders": "a: 2\n"})
        assert await facts(store) == FACTS
        await store.roll_back("r1")
        await store.publish("orders", "a: 3\n", secret=True)
        await store.restore("orders", 2)
        assert await facts(store) == FACTS
        await store.publish("orders", "a: 4\n", secret=False)
        for refused in (store.publish("orders", "a: b: c"), store.check("orders", "a: b: c")):
            with pytest.raises(InvalidArgumentError, match="not valid yaml"):
                await refused
        with pytest.raises(InvalidArgumentError, match="orders: not valid yaml"):
            await store.release("r2", {"orders": "a: b: c"})
        await store.publish("orders", "a: 4\n", description="")
        assert await facts(store) == ("yaml", "", FACTS[2])
        await store.publish("orders", "{}", type="json", labels={})
        assert await facts(store) == ("json", "", {})
        await described(store)
        await store.delete("orders")
        await store.publish("orders", "a: b: c")
        assert await facts(store) == ("text", "", {})

    with_commands(body)


def test_a_data_key_of_nacos_ends_with_its_content() -> None:
    """The label that decrypts one content is not kept for another."""

    async def body(_command: Command, store: Configuration) -> None:
        await store.publish("orders", "1", labels={"encryptedDataKey": "k", "team": "shop"})
        assert (await store.publish("orders", "1")).version == 1
        assert (await store.publish("orders", "2")).labels == {"team": "shop"}

    with_commands(body)


def test_commands_keep_type_description_and_labels(tmp_path: Path) -> None:
    """Every command that publishes keeps them and checks the file against the kept type."""
    file = tmp_path / "orders"
    ways = (
        ("publish", file),
        ("apply", tmp_path),
        ("apply", tmp_path, "--as-release", "r1"),
        ("release", "r2", file),
    )

    async def body(command: Command, store: Configuration) -> None:
        await described(store)
        for number, words in enumerate(ways, 1):
            file.write_text("a: b: c\n")
            with pytest.raises(InvalidArgumentError, match="orders: not valid yaml: line 1"):
                await command(*words)
            file.write_text(f"a: {number}\n")
            assert await command(*words) == 0
            assert (await store.get("orders")).text == f"a: {number}\n"
            assert await facts(store) == FACTS
        await command("publish", file, "-l", "tier=1")
        assert await facts(store) == ("yaml", "pools", {"tier": "1"})
        await command("publish", file, "--description", "", "--no-labels", "--type", "text")
        assert await facts(store) == ("text", "", {})

    with_commands(body)


def test_http_keeps_type_description_and_labels() -> None:
    """A body keeps the fields that it omits, also in a release; empty values clear them."""
    site, root = Site(), "/api/v1/namespaces/prod"

    def after(path: str, **body: object) -> tuple[object, ...]:
        assert site.ask(f"{root}/{path}", "PUT", json=body).is_success
        found = site.ask(f"{root}/config/default/orders").json()
        return found["type"], found["description"], found["labels"]

    item = "config/default/orders"
    assert after(item, content="a: 0", type="yaml", description="pools", labels=FACTS[2]) == FACTS
    assert after(item, content="a: 1") == FACTS
    items = [{"name": "orders", "content": "a: 2"}]
    assert after("config-releases/default/r1", items=items) == FACTS
    assert after(item, content="a: 2", description="", labels={}) == ("yaml", "", {})


def test_stored_content_survives_a_stricter_syntax_check(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A version that was accepted once can be restored, relabelled and applied unchanged."""
    twice = "a: 1\na: 1\n"
    (tmp_path / "a.yaml").write_text(twice)

    async def body(command: Command, store: Configuration) -> None:
        with monkeypatch.context() as lenient:
            lenient.setattr(validation, "check_syntax", lambda _content, _type: None)
            await store.publish("a.yaml", twice)
        await store.publish("a.yaml", "a: 2\n")
        await store.publish("a.yaml.schema.json", "{}")
        with pytest.raises(InvalidArgumentError, match="not valid yaml: line 2"):
            await store.publish("a.yaml", twice)
        assert (await store.restore("a.yaml", 1)).version == 3
        assert (await store.publish("a.yaml", twice, description="d")).version == 4
        assert await command("apply", tmp_path) == 0

    with_commands(body)


def test_the_error_of_a_restored_secret_is_hidden() -> None:
    """A secret version that no longer fits is not quoted, although its item is in clear now."""

    async def body(_command: Command, store: Configuration) -> None:
        await store.publish("db.yaml", f"password: {SECRET}\n", secret=True)
        await store.publish("db.yaml", "password: 1\n", secret=False)
        await store.publish("db.yaml.schema.json", INTEGER)
        with pytest.raises(InvalidArgumentError, match="Details are hidden") as caught:
            await store.restore("db.yaml", 1)
        assert SECRET not in caught.value.message
        assert caught.value.fields == {"field": "content"}

    with_commands(body)


@pytest.mark.parametrize("state", ["new", "secret", "deleted"])
@pytest.mark.parametrize("text", [f"a: 1\npassword: {SECRET}: x\n", f"a: 1\npassword: {SECRET}\n"])
def test_commands_name_only_the_line_of_a_faulty_secret(
    tmp_path: Path, state: str, text: str
) -> None:
    """Neither a syntax error nor a schema error quotes a file that is or becomes a secret."""
    file = tmp_path / "db.yaml"
    file.write_text(text)
    (tmp_path / "db.yaml.schema.json").write_text(INTEGER)
    marked = ("--secret", "db.*") if state == "new" else ()
    ways = [
        ("publish", file, *marked[:1]),
        ("apply", tmp_path, *marked),
        ("apply", tmp_path, "--dry-run", *marked),
    ]

    async def body(command: Command, store: Configuration) -> None:
        await store.publish("db.yaml.schema.json", INTEGER)
        if state != "new":
            ways.append(("release", "r", file))
            await store.publish("db.yaml", "password: 1\n", secret=True)
        if state == "deleted":
            await store.delete("db.yaml")
        for words in ways:
            with pytest.raises(InvalidArgumentError, match=r"db\.yaml .*line 2") as caught:
                await command(*words)
            assert SECRET not in f"{caught.value.message} {caught.value.fields}"

    with_commands(body)


def test_apply_marks_items_secret(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """`--secret` encrypts the items that it names, even unchanged ones, and shows no diff."""
    (tmp_path / "db.yaml").write_text(f"password: {SECRET}\n")
    (tmp_path / "db.yaml.schema.json").write_text("{}")
    (tmp_path / "web.yaml").write_text("a: 1\n")

    async def body(command: Command, store: Configuration) -> None:
        with pytest.raises(InvalidArgumentError, match="matches no item"):
            await command("apply", tmp_path, "--secret", "bd*")
        assert await store.items() == []
        await command("apply", tmp_path)
        await command("apply", tmp_path, "--secret", "db*")
        assert [item.name for item in await store.items() if item.version.secret] == ["db.yaml"]
        (tmp_path / "db.yaml").write_text(f"password: {SECRET}-2\n")
        await command("apply", tmp_path, "--dry-run")
        await command("apply", tmp_path, "--as-release", "r")
        assert (await store.get("db.yaml")).secret
        printed = capsys.readouterr()
        assert SECRET not in printed.out + printed.err
        assert "3 added.\n1 changed, 2 unchanged.\n" in printed.err
        await command("apply", tmp_path, "--json")
        assert json.loads(capsys.readouterr().out)["unchanged"] == 3

    with_commands(body)


@pytest.mark.parametrize("times", [1, 8])
def test_size_is_checked_before_syntax(tmp_path: Path, times: int) -> None:
    """A file that is too long and also invalid is refused for its size."""
    file, text = tmp_path / "a.yaml", "a: b: c\n".ljust(times * limits.CONFIG_CONTENT_BYTES_MAX + 1)
    file.write_text(text)

    async def body(command: Command, store: Configuration) -> None:
        for words in (("publish", file), ("apply", tmp_path), ("release", "r", file)):
            with pytest.raises((LimitExceededError, InvalidArgumentError), match="512 KiB"):
                await command(*words)
        for call in (store.check, store.publish):
            with pytest.raises(LimitExceededError, match="524288"):
                await call("a.yaml", text)

    with_commands(body)


def test_a_new_secret_names_the_right_that_programs_need(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Programs without the right stop following the item, and notice it only at their restart."""
    file = tmp_path / "orders"
    file.write_text("a: 1\n")

    async def body(command: Command, store: Configuration) -> None:
        await described(store)
        await command("publish", file, "--secret")
        assert "config-read-secret" in capsys.readouterr().err
        file.write_text("a: 2\n")
        await command("publish", file, "--to", "10.0.0.9:80")
        assert capsys.readouterr().err == ""

    with_commands(body)
