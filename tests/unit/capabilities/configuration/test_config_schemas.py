"""JSON Schemas for items: non-conforming items and invalid schemas are rejected."""

from __future__ import annotations

import asyncio
import json
import random
from pathlib import Path
from typing import Any

import pytest
from support.logless_nodes import Lites, simulate_lites
from support.nodes import config_of, run_world, serving

import ssgovern
from ssgovern.capabilities.configuration.settings import ConfigurationSettings
from ssgovern.capabilities.configuration.validating.positions import place_of
from ssgovern.capabilities.configuration.validating.validation import Text, Validation, validate
from ssgovern.errors import (
    DeadlineExceededError,
    InvalidArgumentError,
    LimitExceededError,
    RevisionConflictError,
    SsGovernError,
    UnavailableError,
)
from ssgovern.model import ServiceKey, shard_of
from ssgovern.model.topics import topic_of
from ssgovern.runtime.real import RealRuntime
from ssgovern.sdk.configuration import limits as config_limits
from ssgovern_sim.world.runtime import SimRuntime

SETTINGS = {
    "type": "object",
    "required": ["pool"],
    "properties": {
        "pool": {
            "type": "object",
            "properties": {"size": {"type": "integer", "minimum": 1}},
            "additionalProperties": False,
        },
        "hosts": {"items": {"type": "string", "pattern": "^[a-z]+$"}},
        "since": {"type": "string"},
        "ports": {"patternProperties": {"^[0-9]+$": {"type": "string"}}},
    },
}


SCHEMA = "a.json.schema.json"


def schema(said: Any = SETTINGS, name: str = "orders.yaml") -> Text:
    return Text(f"{name}.schema.json", "json", json.dumps(said).encode())


def refusal(look: Validation) -> InvalidArgumentError:
    with pytest.raises(InvalidArgumentError) as caught:
        validate(look)
    return caught.value


@pytest.mark.parametrize(
    ("type_", "text", "wrong"),
    [
        ("yaml", "pool:\n  size: many\n", "pool.size (line 2, column 3): 'many' is not of type"),
        ("yaml", "pool: {}\nhosts: [a, B]\n", "hosts[1] (line 2, column 12): 'B' does not match"),
        ("yaml", "a: 1\n", "top level (line 1, column 1): 'pool' is a required property"),
        ("yaml", "pool:\n  siz: 1\n", "pool (line 1, column 1): Additional properties are not"),
        ("yaml", "pool: {}\nports: {80: 1}\n", "ports.80 (line 2, column 9): 1 is not of type"),
        ("json", '{"pool": {},\n\t"hosts": ["a", "B"]}', "hosts[1] (line 2, column 17): 'B' does"),
        ("toml", "[pool]\nsize = 0\n", "pool.size (line 2, column 1): 0 is less than the minimum"),
        ("properties", "pool = 1\n", "pool: '1' is not of type 'object'"),
    ],
)
def test_a_violation_is_reported_with_its_location(type_: str, text: str, wrong: str) -> None:
    error = refusal(Validation(Text("orders.yaml", type_, text.encode()), schema()))
    assert error.message.startswith(f"orders.yaml does not fit orders.yaml.schema.json: {wrong}")


def test_a_conforming_item_passes() -> None:
    """YAML keys and dates are validated as the strings they would be in JSON."""
    text = b"pool: {size: 3}\nsince: 2024-05-01\nports: {80: web}\n"
    validate(Validation(Text("orders.yaml", "yaml", text), schema()))


def test_a_text_has_no_values_to_compare() -> None:
    error = refusal(Validation(Text("a.txt", "text", b"x"), schema(name="a.txt")))
    assert error.message.startswith("a.txt has the type text, which a.txt.schema.json cannot")


@pytest.mark.parametrize(
    ("path", "place"),
    [
        (("a", "b c"), (3, 1)),
        (("a", "d", "e"), (4, 3)),
        (("list", 1, "x"), (8, 1)),
        (("list", 1), (7, 1)),
        (("a", "none"), (2, 1)),
        (("none",), (0, 0)),
    ],
)
def test_places_in_toml(path: tuple[str | int, ...], place: tuple[int, int]) -> None:
    text = "# a\n[a]\n'b c' = 1\n  d.e = 1\n[[list]]\nx = 1\n[[list]]\nx = 2\n"
    assert place_of(text, "toml", path) == place


def test_a_merged_value_is_located_at_the_merge() -> None:
    text = "base: &base {size: 0}\npool: {<<: *base}\n"
    assert place_of(text, "yaml", ("pool", "size")) == (2, 1)


@pytest.mark.parametrize(
    ("said", "wrong"),
    [
        ({"type": "numbr"}, "is not a valid JSON Schema: type (line 1, column 2)"),
        ({"properties": {"a": {"$ref": "#/$defs/a"}}}, "does not resolve"),
        ({"pattern": "("}, "the pattern '(' cannot be read"),
        ({"patternProperties": {"[": {}}}, "the pattern '[' cannot be read"),
        ({"$ref": "#"}, "it refers to itself endlessly"),
        ({"$schema": "x"}, "$schema 'x' is not a supported draft"),
        ([], "a JSON Schema is an object, true or false"),
    ],
)
def test_a_schema_that_is_not_valid_is_refused(said: Any, wrong: str) -> None:
    assert wrong in refusal(Validation(schema(said))).message


def test_no_reference_is_fetched(tmp_path: Path) -> None:
    """An external `$ref` is rejected, even if it points to an existing local file."""
    (tmp_path / "a.json").write_text("{}")
    error = refusal(Validation(schema({"$ref": f"file://{tmp_path}/a.json"})))
    assert "external schemas are not fetched: copy that schema into $defs" in error.message


def test_schemas_of_all_drafts_are_known() -> None:
    """Schemas of several drafts are accepted, including references to embedded ids."""
    for said in (
        True,
        {"$schema": "http://json-schema.org/draft-04/schema#", "id": "x", "properties": {"id": {}}},
        {
            "$schema": "http://json-schema.org/draft-07/schema#",
            "definitions": {"a": {"type": "string"}},
            "properties": {"a": {"$ref": "#/definitions/a"}, "$ref": {"type": "string"}},
        },
        {"$id": "urn:a", "$defs": {"b": {"$id": "urn:b"}}, "properties": {"c": {"$ref": "urn:b"}}},
    ):
        validate(Validation(schema(said)))


def test_a_schema_that_takes_too_long_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    """A pattern that backtracks excessively hits the CPU limit without blocking the loop."""
    monkeypatch.setattr(ssgovern.limits, "WORKER_CPU_S", 1)
    bad = schema({"items": {"pattern": "^(a+)+$"}})
    look = Validation(Text("orders.yaml", "yaml", b"[" + b"a" * 100 + b"b]"), bad)

    async def main() -> None:
        runtime = RealRuntime()
        await runtime.run_in_worker(validate, Validation(bad))
        looking, turns = runtime.run_in_worker(validate, look), 0
        while not looking.done():
            await asyncio.sleep(0.01)
            turns += 1
        assert turns > 20
        with pytest.raises(LimitExceededError, match="make it simpler"):
            await looking

    asyncio.run(main())


def test_a_schema_is_in_the_shard_of_its_item() -> None:
    def shard(name: str) -> int:
        return shard_of(*topic_of("config", ServiceKey("prod", "default", name)))

    for name in ("orders.yaml", "@orders/rules.yaml", ".schema.json"):
        assert shard(f"{name}.schema.json") == shard(name)
        assert shard(f"{name}.schema.json.schema.json") == shard(name)
    assert shard("a") != shard("b")


def test_a_node_keeps_an_item_and_its_schema_together() -> None:
    """An item is validated against its schema when either of them is published."""

    async def life(runtime: SimRuntime) -> None:
        async with (
            serving(config_of(), runtime) as stage,
            ssgovern.connect(f"127.0.0.1:{stage.ready.port}", runtime=runtime) as registry,
        ):
            configuration = registry.configuration
            publish, said = configuration.publish, json.dumps(SETTINGS)
            name = "orders.yaml"
            await publish(name, "pool: 3\n")
            wrong = r"the present version of orders.yaml does not fit .*: pool \(line 1.*--force"
            with pytest.raises(InvalidArgumentError, match=wrong):
                await publish(f"{name}.schema.json", said)
            await publish(f"{name}.schema.json", said, force=True)

            # The current version stays, but new versions must conform.
            with pytest.raises(InvalidArgumentError, match="does not fit"):
                await publish(name, "pool: 4\n")
            await publish(name, "pool: {size: 4}\n", audience=ssgovern.Audience(percent=10))
            await configuration.abandon(name)
            await publish(name, "pool: {size: 4}\n")
            with pytest.raises(InvalidArgumentError, match="does not fit"):
                await configuration.restore(name, 1)

            await configuration.delete(f"{name}.schema.json")
            assert (await configuration.restore(name, 1)).restores == 1

    run_world(0, life)


def test_an_item_fits_its_schema_however_they_are_published_together() -> None:
    """An item always conforms to its schema, even if both are published concurrently."""

    async def life(runtime: SimRuntime) -> None:
        refused: list[SsGovernError] = []

        async def publisher(number: int, address: str) -> None:
            rng = random.Random(number)
            async with ssgovern.connect(address, runtime=runtime) as registry:
                for _ in range(40):
                    limit = rng.randrange(10)
                    name, said = rng.choice((("a.json", limit), (SCHEMA, {"maximum": limit})))
                    try:
                        await registry.configuration.publish(name, json.dumps(said))
                    except (InvalidArgumentError, RevisionConflictError) as error:
                        refused.append(error)

        async with serving(config_of(), runtime) as stage:
            address = f"127.0.0.1:{stage.ready.port}"
            async with asyncio.TaskGroup() as tasks:
                for number in range(4):
                    tasks.create_task(publisher(number, address))
            async with ssgovern.connect(address, runtime=runtime) as registry:
                configuration = registry.configuration
                published = []
                for name in ("a.json", SCHEMA):
                    for version in await configuration.history(name):
                        text = (await configuration.get(name, version.version)).text
                        published.append((version.revision, name, json.loads(text)))
        present: dict[str, Any] = {}
        for _, name, said in sorted(published, key=lambda entry: entry[0]):
            present[name] = said
            if len(present) == 2:
                assert present["a.json"] <= present[SCHEMA]["maximum"]
        assert len(published) > 10
        assert {type(error) for error in refused} == {InvalidArgumentError, RevisionConflictError}

    run_world(0, life)


def test_check_validates_without_publishing() -> None:
    """`check` validates without publishing, and cannot be used to guess a secret."""

    async def life(runtime: SimRuntime) -> None:
        config = config_of(config=ConfigurationSettings(keys="0a" * 32))
        async with (
            serving(config, runtime) as stage,
            ssgovern.connect(f"127.0.0.1:{stage.ready.port}", runtime=runtime) as registry,
        ):
            configuration = registry.configuration
            await configuration.publish("a.json.schema.json", '{"type": "object"}')
            await configuration.check("a.json", "{}")
            with pytest.raises(InvalidArgumentError, match="does not fit"):
                await configuration.check("a.json", "[]")
            with pytest.raises(InvalidArgumentError, match="not valid yaml"):
                await configuration.check("a.json", "a: b: c", type="yaml")
            assert len(await configuration.items()) == 1
            await configuration.publish("b.json", '"hush"', secret=True)
            for guess in ("hush", "else"):
                await configuration.check("b.json.schema.json", json.dumps({"const": guess}))

    run_world(0, life)


def test_a_schema_of_a_group_holds_for_items_without_their_own() -> None:
    """A group's schema applies to its structured items that have no schema of their own."""

    async def life(runtime: SimRuntime) -> None:
        async with (
            serving(config_of(), runtime) as stage,
            ssgovern.connect(f"127.0.0.1:{stage.ready.port}", runtime=runtime) as registry,
        ):
            publish = registry.configuration.publish
            await publish(".schema.json", '{"required": ["pool"]}')
            with pytest.raises(InvalidArgumentError, match=r"a\.yaml does not fit \.schema\.json"):
                await publish("a.yaml", "b: 1")
            await publish("a.yaml", "b: 1", group="other")
            await publish("a.txt", "b: 1")
            await publish("a.yaml.schema.json", "{}")
            await publish("a.yaml", "b: 1")

    run_world(0, life)


def test_a_schema_of_a_group_is_known_to_nodes_that_do_not_have_it() -> None:
    """Nodes fetch and briefly cache a remote group schema, and keep it if its shard is down."""

    async def body(lites: Lites) -> None:
        item, group = (
            topic_of("config", ServiceKey("default", "default", name))
            for name in ("a.yaml", ".schema.json")
        )
        lites.place(item, 1)
        home = lites.place(group, 2)
        address = f"127.0.0.1:{lites.nodes[1].port}"
        async with ssgovern.connect(address) as registry:
            publish = registry.configuration.publish
            lites.rows[home].is_idle = True
            with pytest.raises((UnavailableError, DeadlineExceededError)):
                await publish("a.yaml", "b: 1", timeout=3.0)
            assert lites.nodes[1].rig.registry.state_of(item).topic(item) is None
            lites.rows[home].is_idle = False
            await publish("a.yaml", "b: 1")
            await publish(".schema.json", '{"required": ["pool"]}')
            await publish("a.yaml", "b: 2")
            await asyncio.sleep(config_limits.CONFIG_GROUP_SCHEMA_MS / 1000.0)
            for is_idle in (False, True):
                lites.rows[home].is_idle = is_idle
                with pytest.raises(InvalidArgumentError, match="does not fit"):
                    await publish("a.yaml", "b: 3")
                await asyncio.sleep(config_limits.CONFIG_GROUP_SCHEMA_MS / 1000.0)

    simulate_lites(2, body)
