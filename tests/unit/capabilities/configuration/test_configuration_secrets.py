"""Secret items are encrypted at rest and revealed only to authorized callers."""

from __future__ import annotations

import logging
from pathlib import Path
from typing import Any

import pytest
from support.native_access import command, new_token, set_up
from support.nodes import Stage, config_of, run_world, serving
from support.waiting import until

import ssgovern
from ssgovern.capabilities.configuration.secrets import id_of
from ssgovern.capabilities.configuration.settings import ConfigurationSettings
from ssgovern.errors import (
    ConfigError,
    InvalidArgumentError,
    PermissionDeniedError,
    UnavailableError,
)
from ssgovern.sdk.configuration import limits
from ssgovern.server.node.config.keys import ServerConfig
from ssgovern.wire.pb import access_pb2
from ssgovern_sim.world.runtime import SimRuntime

OLD, NEW = "0a" * 32, "0b" * 32
SECRET = "the-password-of-orders"


def having(*keys: str, file: str = "", **sections: Any) -> ServerConfig:
    return config_of(
        "/data", config=ConfigurationSettings(keys=" ".join(keys), keys_file=file), **sections
    )


def connect(runtime: SimRuntime, stage: Stage, **options: str) -> ssgovern.Registry:
    address = f"127.0.0.1:{stage.ready.port}"
    return ssgovern.connect(address, runtime=runtime, **options)  # type: ignore[arg-type]


def bytes_on_disk(runtime: SimRuntime, *directories: str) -> bytes:
    disks = [runtime.open_disk(directory) for directory in directories]
    return b"".join(disk.read(name) for disk in disks for name in disk.names())


def test_secrets_are_never_on_disk_in_plaintext() -> None:
    """A client receives a secret and its updates, but no node or client file has the plaintext."""

    async def life(runtime: SimRuntime) -> None:
        async with (
            serving(having(OLD), runtime) as stage,
            connect(runtime, stage, cache_dir="/kept") as registry,
        ):
            configuration = registry.configuration
            published = await configuration.publish("db.txt", SECRET, secret=True)
            assert (published.secret, published.checksum) == (True, "")
            password = await registry.config("db.txt", str)
            assert password.value == SECRET
            # The item stays secret without repeating the flag.
            await configuration.publish("db.txt", f"{SECRET}-2")
            assert await password.changed() == f"{SECRET}-2"
            await configuration.delete("db.txt")
            await configuration.publish("db.txt", f"{SECRET}-3")
            assert await password.changed() == f"{SECRET}-3"
            await configuration.restore("db.txt", 1)
            assert await password.changed() == SECRET
            told = await configuration.history("db.txt")
            assert [(version.secret, version.content, version.checksum) for version in told] == [
                (True, None, "")
            ] * 2 + [(True, b"", "")] + [(True, None, "")] * 2

    async def later(runtime: SimRuntime) -> None:
        kept = bytes_on_disk(runtime, "/data", "/data/wal", "/data/snapshots", "/kept")
        assert b"db.txt" in kept
        assert SECRET.encode() not in kept
        async with serving(having(OLD), runtime) as stage, connect(runtime, stage) as registry:
            assert (await registry.configuration.get("db.txt")).text == SECRET
            assert (await registry.configuration.get("db.txt", 2)).text == f"{SECRET}-2"

    run_world(0, life, later)


def test_a_secret_is_not_there_without_servers() -> None:
    """With no node reachable, a client loads ordinary items from disk but waits for secrets."""

    async def life(runtime: SimRuntime) -> None:
        async with (
            serving(having(OLD), runtime) as stage,
            connect(runtime, stage, cache_dir="/kept") as registry,
        ):
            await registry.configuration.publish("a.txt", "1")
            await registry.configuration.publish("db.txt", SECRET, secret=True)
            for name in ("a.txt", "db.txt"):
                await registry.config(name, str)

    async def alone(runtime: SimRuntime) -> None:
        async with ssgovern.connect(
            "127.0.0.1:7420", runtime=runtime, cache_dir="/kept"
        ) as registry:
            assert (await registry.config("a.txt", str)).value == "1"
            with pytest.raises(UnavailableError):
                await registry.config("db.txt", str, timeout=2.0)

    run_world(0, life, alone)


def test_the_same_secret_makes_no_version() -> None:
    """Republishing a secret creates no version, even during key rotation, unless it is made
    public."""

    async def life(runtime: SimRuntime) -> None:
        async with serving(having(OLD), runtime) as stage, connect(runtime, stage) as registry:
            for _ in range(2):
                await registry.configuration.publish("db.txt", SECRET, secret=True)

    async def later(runtime: SimRuntime) -> None:
        async with serving(having(NEW, OLD), runtime) as stage, connect(runtime, stage) as registry:
            configuration = registry.configuration
            assert (await configuration.publish("db.txt", SECRET, if_version=1)).version == 1
            open_now = await configuration.publish("db.txt", SECRET, secret=False)
            assert (open_now.version, open_now.secret, len(open_now.checksum)) == (2, False, 64)
            assert (await configuration.get("db.txt", masked=True)).text == SECRET
            # Old plaintext versions stay readable in the history, but are restored as secrets.
            await configuration.publish("db.txt", "other", secret=True)
            restored = await configuration.restore("db.txt", 2)
            assert restored.secret
            assert (await configuration.get("db.txt")).text == SECRET

    run_world(0, life, later)


def test_a_secret_requires_a_key() -> None:
    """Publishing a secret without a key fails with instructions for creating one."""

    async def life(runtime: SimRuntime) -> None:
        async with serving(config_of(), runtime) as stage, connect(runtime, stage) as registry:
            with pytest.raises(InvalidArgumentError, match="ss-govern config new-key"):
                await registry.configuration.publish("db.txt", SECRET, secret=True)
            assert await registry.configuration.items() == []

    run_world(0, life)


def test_after_a_rotation_the_old_key_is_not_needed(caplog: pytest.LogCaptureFixture) -> None:
    """A missing old key is reported at startup and on reads, until a rotation makes it
    unnecessary."""

    async def write(runtime: SimRuntime) -> None:
        async with serving(having(OLD), runtime) as stage, connect(runtime, stage) as registry:
            configuration = registry.configuration
            for number in range(3):
                await configuration.publish("db.txt", f"{SECRET}-{number}", secret=True)
            await configuration.publish("gone.txt", SECRET, secret=True)
            await configuration.delete("gone.txt")
            await configuration.publish("a.txt", "open")

    async def lacking(runtime: SimRuntime) -> None:
        async with serving(having(NEW), runtime) as stage, connect(runtime, stage) as registry:
            lacks = id_of(bytes.fromhex(OLD))
            assert (
                f"4 secret versions cannot be read here: they are encrypted with the key {lacks}"
                in (caplog.text)
            )
            with pytest.raises(ConfigError, match=f"{lacks}, which this node does not have"):
                await registry.configuration.get("db.txt")
            with pytest.raises(ConfigError, match=lacks):
                await registry.configuration.rotate_key()
            assert (await registry.configuration.get("a.txt")).text == "open"

    async def rotate(runtime: SimRuntime) -> None:
        async with serving(having(NEW, OLD), runtime) as stage, connect(runtime, stage) as registry:
            told: list[int] = []
            assert await registry.configuration.rotate_key(on_progress=told.append) == 4
            assert told[-1] == 4
            assert await registry.configuration.rotate_key() == 0
            # The rotation changed the checksum, but the content is still recognised as unchanged.
            assert (await registry.configuration.publish("db.txt", f"{SECRET}-2")).version == 3

    async def read(runtime: SimRuntime) -> None:
        caplog.clear()
        async with serving(having(NEW), runtime) as stage, connect(runtime, stage) as registry:
            configuration = registry.configuration
            found = [(await configuration.get("db.txt", number)).text for number in (1, 2, 3)]
            assert found == [f"{SECRET}-{number}" for number in range(3)]
            await configuration.restore("gone.txt", 1)
            assert (await configuration.get("gone.txt")).text == SECRET
        assert "cannot be read" not in caplog.text

    with caplog.at_level(logging.INFO):
        run_world(0, write, lacking, rotate, read)


def test_keys_are_read_again_when_their_file_changes(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """A changed key file is reloaded, and an invalid one leaves the keys unchanged."""
    file = tmp_path / "keys"
    file.write_text(OLD, encoding="utf-8")

    async def life(runtime: SimRuntime) -> None:
        async with (
            serving(having(OLD, file=str(file)), runtime) as stage,
            connect(runtime, stage) as registry,
        ):
            configuration = registry.configuration
            await configuration.publish("db.txt", SECRET, secret=True)
            file.write_text("nonsense", encoding="utf-8")
            assert (await configuration.get("db.txt")).text == SECRET
            assert "keeping the previous keys" in caplog.text
            file.write_text(f"# new\n{NEW}\n{OLD}\n", encoding="utf-8")
            assert await configuration.rotate_key() == 1
            file.write_text(f"{NEW}\n", encoding="utf-8")
            assert (await configuration.get("db.txt")).text == SECRET

    run_world(0, life)


def test_a_secret_requires_a_separate_right() -> None:
    """Read and publish rights allow neither reading a secret nor confirming a guess."""

    async def life(runtime: SimRuntime) -> None:
        async with serving(having(OLD), runtime) as stage:
            raw, admin = await set_up(stage)
            async with connect(runtime, stage, token=admin) as registry:
                await registry.configuration.publish("db.txt", SECRET, secret=True)
            publisher = await new_token(raw, "config-publisher")
            async with connect(runtime, stage, token=publisher) as registry:
                configuration = registry.configuration
                with pytest.raises(PermissionDeniedError, match="config-read-secret"):
                    await configuration.get("db.txt")
                with pytest.raises(PermissionDeniedError, match="config-read-secret"):
                    await registry.config("db.txt", str)
                masked = await configuration.get("db.txt", masked=True)
                [listed] = await configuration.items()
                assert await configuration.items(search=SECRET[:4]) == []
                [past] = await configuration.history("db.txt")
                for version in (masked, listed.version, past):
                    assert (version.content, version.checksum) == (None, "")
                await configuration.publish("db.txt", "new")
            grant = access_pb2.AccessGrant(
                namespace="*", service="db.txt", actions=["config-read", "config-read-secret"]
            )
            await command(raw, role=access_pb2.AccessRole(name="orders", grants=[grant]))
            orders = await new_token(raw, "orders")
            async with connect(runtime, stage, token=orders) as registry:
                assert (await registry.config("db.txt", str)).value == "new"

    run_world(0, life)


def test_an_unreadable_secret_does_not_block_other_items() -> None:
    """A client barred from secrets gets the other items, and keeps the last non-secret value."""

    async def life(runtime: SimRuntime) -> None:
        async with serving(having(OLD), runtime) as stage:
            raw, admin = await set_up(stage)
            reader = await new_token(raw, "config-reader")
            async with (
                connect(runtime, stage, token=admin) as owner,
                connect(runtime, stage, token=reader) as registry,
            ):
                configuration = owner.configuration
                await configuration.publish("shop/a.txt", "1")
                await configuration.publish("shop/db.txt", SECRET, secret=True)
                shop = await registry.config_prefix("shop/", str)
                assert dict(shop.values) == {"shop/a.txt": "1"}
                assert "config-read-secret" in shop.faults["shop/db.txt"]
                one = await registry.config("shop/a.txt", str)
                await configuration.publish("shop/b.txt", "x" * limits.CONFIG_PUSH_BYTES_MAX + "y")
                assert len((await shop.changed())["shop/b.txt"]) > limits.CONFIG_PUSH_BYTES_MAX
                await configuration.publish("shop/a.txt", "2", secret=True)
                await until(lambda: "config-read-secret" in one.fault, 3.0)
                assert one.value == "1"
                await configuration.publish("shop/a.txt", "3", secret=False)
                assert await one.changed() == "3"
                assert not one.fault

    run_world(0, life)


def test_errors_do_not_quote_secrets() -> None:
    """Validation errors never quote a secret, and a schema cannot be secret."""

    async def life(runtime: SimRuntime) -> None:
        async with serving(having(OLD), runtime) as stage, connect(runtime, stage) as registry:
            configuration = registry.configuration
            with pytest.raises(InvalidArgumentError) as refused:
                await configuration.publish("db.yaml", f"a: b: {SECRET}", secret=True)
            assert SECRET not in refused.value.message
            await configuration.publish("db.yaml", f"password: {SECRET}", secret=True)
            schema = '{"properties": {"password": {"type": "integer"}}}'
            with pytest.raises(InvalidArgumentError) as refused:
                await configuration.publish("db.yaml.schema.json", schema)
            assert SECRET not in refused.value.message
            with pytest.raises(InvalidArgumentError, match="cannot be secret"):
                await configuration.publish("a.json.schema.json", "{}", secret=True)

    run_world(0, life)
