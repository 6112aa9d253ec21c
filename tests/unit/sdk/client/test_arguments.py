"""Argument validation, including numbers passed as text."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import pytest
from stage import Stage, connect

import ssgovern
from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.client.connections.addresses import Address, parse_addresses
from ssgovern.sdk.client.connections.credentials import token_of
from ssgovern_sim.world.runtime import SimRuntime

Call = Callable[[Any], Coroutine[Any, Any, object]]

MISTAKES: dict[str, tuple[str, Call]] = {
    "version": ("version is 2.1 ", lambda r: r.register("orders", port=1, version=2.1)),
    "port": ("port is 'http'", lambda r: r.register("orders", port="http")),
    "no port": ("port is None", lambda r: r.register("orders", port=None)),
    "weight": ("weight is 'much'", lambda r: r.register("orders", port=1, weight="much")),
    "host": ("host is b'h' ", lambda r: r.register("orders", port=1, host=b"h")),
    "zone": ("zone is 1 ", lambda r: r.register("orders", port=1, zone=1)),
    "status": ("Status.UP", lambda r: r.register("orders", port=1, status="up")),
    "id": ("instance_id is 7 ", lambda r: r.register("orders", port=1, instance_id=7)),
    "metadata": (
        r"metadata\['a'\] is 1 .*text: '1'",
        lambda r: r.register("orders", port=1, metadata={"a": 1}),
    ),
    "no metadata": ("metadata is 'a'", lambda r: r.register("orders", port=1, metadata="a")),
    "timeout": ("timeout is 'x'", lambda r: r.register("orders", port=1, timeout="x")),
    "later": ("version is 2 ", lambda r: r.register("orders", port=1, version=2, wait=False)),
    "service": ("service is None", lambda r: r.register(None, port=1)),
    "path": ("service is .*Path", lambda r: r.get(Path("orders"))),
    "group": ("group is b'g' ", lambda r: r.get("orders", group=b"g")),
    "pairs": (r"instances\[0\] is 'orders'", lambda r: r.register_all(["orders"])),
    "no id": ("instance_id is None", lambda r: r.deregister("orders", None)),
    "revision": ("if_revision is 'x'", lambda r: r.deregister("orders", "i", if_revision="x")),
    "removed": ("metadata_remove is 'a'", lambda r: r.update("o", "i", metadata_remove="a")),
    "prefix": ("prefix is None", lambda r: r.services(None)),
    "node": ("node_id is 'n1'", lambda r: r.cluster_leave("n1")),
    "shard": ("shard is -1 ", lambda r: r.cluster_transfer(-1, 2)),
    "setting": ("copies is 'all'", lambda r: r.cluster_settings(copies="all")),
    "limit": ("limit is 'all'", lambda r: r.events("orders", limit="all")),
    "session": ("id_prefix is b'a' ", lambda r: r.sessions(id_prefix=b"a")),
    "grace": ("grace is -1 ", lambda r: r.drain("orders", "i", grace=-1)),
}


@pytest.mark.parametrize("mistake", MISTAKES)
def test_an_error_names_the_invalid_argument(mistake: str) -> None:
    """An invalid argument raises an error that names it."""
    words, call = MISTAKES[mistake]

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            with pytest.raises(InvalidArgumentError, match=words):
                await call(registry)

    Stage().play(program)


def test_other_mistakes_are_refused_where_they_are_made() -> None:
    """`connect` and `subscribe` reject invalid arguments when called."""

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            subscribe: Any = registry.subscribe
            for words, options in (
                ("Strategy.ZONE_FIRST", {"strategy": "best"}),
                ("zone is 1 ", {"zone": 1}),
                ("timeout is -1 ", {"timeout": -1}),
            ):
                with pytest.raises(InvalidArgumentError, match=words):
                    subscribe("orders", **options)
        made: Any = ssgovern.connect
        for words, options in (
            ("namespace is None", {"namespace": None}),
            ("timeout is 'x'", {"timeout": "x"}),
            ("token is b'x' ", {"token": b"x"}),
            ("cache_dir is 1 ", {"cache_dir": 1}),
            ("on_connection is 1 ", {"on_connection": 1}),
            (r"addresses\[0\] is 1 ", {"addresses": [1]}),
        ):
            with pytest.raises(InvalidArgumentError, match=words):
                made(**options)

    Stage().play(program)


def test_numbers_may_be_written_as_text() -> None:
    """Numeric arguments may be strings, as they are in `os.environ`."""

    async def program(runtime: SimRuntime) -> None:
        options: Any = {"port": "8080", "weight": "50", "timeout": "5"}
        async with connect(runtime, timeout="3") as registry:
            mine = await registry.register("orders", **options)
            assert (mine.instance.port, mine.instance.weight) == (8080, 50.0)
            assert [order.port for order in await registry.get("orders")] == [8080]
            assert (await mine.update(weight=options["port"])).weight == 8080.0

    Stage().play(program)


def test_the_environment_names_the_nodes_and_the_token(monkeypatch: pytest.MonkeyPatch) -> None:
    """Addresses and token are read from the environment, ignoring the token's trailing newline."""
    monkeypatch.delenv("SS_GOVERN_SERVER", raising=False)
    assert parse_addresses(None) == [Address("127.0.0.1", 7420)]
    monkeypatch.setenv("SS_GOVERN_SERVER", "a:1,b")
    assert parse_addresses(None) == [Address("a", 1), Address("b", 7420)]
    monkeypatch.setenv("SS_GOVERN_TOKEN", "ssg_1_x\n")
    assert token_of(None, b"") == token_of("ssg_1_x\n", b"") == "ssg_1_x"
