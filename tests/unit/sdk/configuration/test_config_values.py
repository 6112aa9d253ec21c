"""A program gets the value that was typed, or a fault, whichever library declares its model."""

import dataclasses
import enum
import ipaddress
import traceback
from collections.abc import Mapping, Sequence
from dataclasses import InitVar, dataclass, field
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple, NewType, TypedDict
from uuid import UUID

import msgspec
import pydantic
import pytest

from ssgovern.capabilities.configuration.validating.schema import check_fits
from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.configuration.content import type_of
from ssgovern.sdk.configuration.tree import Tagged
from ssgovern.sdk.configuration.value_reader import Reader
from ssgovern.sdk.configuration.values import ConfigVersion

FAULT = object()


def version_of(text: str, type_: str, *, secret: bool = False) -> ConfigVersion:
    content = text.encode()
    return ConfigVersion(
        1, type_, content, len(content), "", 0, "", "", "", {}, False, 0, 1, secret=secret
    )


def read(text: str, model: Any = None, type_: str = "yaml", **options: Any) -> Any:
    version = version_of(text, type_, secret=options.pop("secret", False))
    return Reader(model, **options).read(f"app.{type_}", version)


def layered(items: Mapping[str, str], model: Any = None, **options: Any) -> Any:
    reader = Reader(model, **options)
    layers = [reader.parse(name, version_of(text, type_of(name))) for name, text in items.items()]
    return reader.merge(layers)[0]


def fault_of(text: str, model: Any = None, type_: str = "yaml", **options: Any) -> str:
    with pytest.raises(InvalidArgumentError) as caught:
        read(text, model, type_, **options)
    return caught.value.message


@pytest.fixture(params=["dataclass", "pydantic", "msgspec"])
def record(request: pytest.FixtureRequest) -> Any:
    """Return a function that declares a model; a field is a type, or a type and its default."""

    def declare(**fields: Any) -> Any:
        pairs = {
            name: field_type if type(field_type) is tuple else (field_type, ...)
            for name, field_type in fields.items()
        }
        if request.param == "pydantic":
            return pydantic.create_model("Settings", **pairs)
        is_struct = request.param == "msgspec"
        make = msgspec.field if is_struct else field
        listed = [
            (name, hint)
            if default is ...
            else (name, hint, make(default_factory=lambda d=default: d))
            for name, (hint, default) in pairs.items()
        ]
        return (msgspec.defstruct if is_struct else dataclasses.make_dataclass)("Settings", listed)

    return declare


class Level(enum.Enum):
    OFF = "off"
    READ_ONLY = "ro"


class Code(enum.IntEnum):
    ONE = 1


@pytest.mark.parametrize(
    ("hint", "typed", "wanted"),
    [
        *((str, text, text) for text in ("123456", "0123", "1.10", "NO", "on", "true", "1e3")),
        *((str, text, text) for text in ("22:30", "2026-01-02", "0x1F", "1_000", "+49", "=")),
        (str, "null", FAULT),
        (str, "#comment", FAULT),
        (str, "!secret name", FAULT),
        (str | None, "~", None),
        (str | None, "0123", "0123"),
        (int, "1e3", 1000),
        (int, "0o644", 420),
        (int, "08", 8),
        (int, "'010'", 10),
        (int, "0644", FAULT),
        (int, "22:30", FAULT),
        (int, "yes", FAULT),
        (int, "1.5", FAULT),
        (int | None, "''", None),
        (float, "1e3", 1000.0),
        (float, "1:30.5", FAULT),
        (bool, "OFF", False),
        (bool, "2", FAULT),
        (Decimal, "0.10000000000000000001", Decimal("0.10000000000000000001")),
        (time, "22:30", time(22, 30)),
        (time, "9:05:10", time(9, 5, 10)),
        (time, "2230", FAULT),
        (time, "22.30", FAULT),
        (date, "2026-01-02", date(2026, 1, 2)),
        (date, "2026-01-02 03:04:05", FAULT),
        (datetime, "2026-01-02T03:04:05Z", datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC)),
        (datetime, "2026", FAULT),
        (timedelta, "30s", timedelta(seconds=30)),
        (timedelta, "1h30m", timedelta(minutes=90)),
        (timedelta, "1.5ms", timedelta(microseconds=1500)),
        (timedelta, "PT15M", timedelta(minutes=15)),
        (timedelta, "1:30:00", timedelta(minutes=90)),
        (timedelta, "01:30", FAULT),
        (timedelta, "1M", FAULT),
        (Path, "2026", Path("2026")),
        (UUID, "0" * 31 + "9", UUID(int=9)),
        (ipaddress.IPv4Address, "10.0.0.1", ipaddress.IPv4Address("10.0.0.1")),
        (Level, "off", Level.OFF),
        (Level, "read-only", Level.READ_ONLY),
        (Code, "'1'", Code.ONE),
        (Code, "true", FAULT),
        (Literal["on", "off"], "on", "on"),
        (Literal["1.1", "1.10"], "1.10", "1.10"),
        (Literal[0, 1], "no", FAULT),
        (NewType("Port", int), "80", 80),
        (Annotated[str, "a note"], "007", "007"),
        (int | str, "7", 7),
        (str | int, "7", 7),
        (int | str, "007", "007"),
        (float | int, "1", 1),
        (bool | str, "'NO'", "NO"),
        (str | list[str], "a, b", "a, b"),
        (tuple[str, int], "[1.10, '5']", ("1.10", 5)),
        (tuple[str, int], "[a]", FAULT),
        (tuple[time, ...], "[22:30]", (time(22, 30),)),
        (frozenset[str], "[NO, no]", frozenset({"NO", "no"})),
        (Sequence[int], "1, 2", [1, 2]),
        (list[str], "'[a, b]'", FAULT),
        (list[str], "!If [a, b]", FAULT),
        (dict[int, list[str]], "{'404': [1.10]}", {404: ["1.10"]}),
        (dict[str, int], "{on: 1, 1.10: 2, 5: 3}", {"on": 1, "1.10": 2, "5": 3}),
        (dict[int, int], "{1: 1, '01': 2}", FAULT),
    ],
)
def test_a_field_gets_what_was_typed(record: Any, hint: Any, typed: str, wanted: Any) -> None:
    model = record(value=hint)
    if wanted is FAULT:
        assert "value" in fault_of(f"value: {typed}\n", model)
    else:
        got = read(f"value: {typed}\n", model).value
        assert (got, type(got)) == (wanted, type(wanted))


@pytest.mark.parametrize(
    ("type_", "text"),
    [
        ("json", '{"pin": 123456, "release": 1.10, "price": 1.10}'),
        ("toml", "pin = 123456\nrelease = 1.10\nprice = 1.10"),
        ("properties", "pin=123456\nrelease=1.10\nprice=1.10"),
    ],
)
def test_numbers_keep_their_text_in_every_format(record: Any, type_: str, text: str) -> None:
    got = read(text, record(pin=str, release=str, price=Decimal), type_)
    assert (got.pin, got.release, str(got.price)) == ("123456", "1.10", "1.10")
    assert type(got.pin) is str


def test_typed_formats_get_no_other_value(record: Any) -> None:
    """`true` is not the number 1, and TOML's `0x10` is not the text `16`."""
    assert "size" in fault_of('{"size": true}', record(size=int), "json")
    assert "pin" in fault_of("pin = 0x10", record(pin=str), "toml")


def test_without_a_model_only_clear_spellings_are_converted() -> None:
    texts = ["22:30", "0123", "1e3", "=", "2024-13-45", "2024_01"]
    values = {"1": 1, "1_000": 1000, "0x10": 16, "1.5": 1.5, "OFF": False, "true": True, "~": None}
    got = read("".join(f"- {text}\n" for text in [*texts, *values]))
    assert list(map(repr, got)) == list(map(repr, [*texts, *values.values()]))
    assert read("on: 2026-01-02\n404: !Ref x\n") == {
        "on": date(2026, 1, 2),
        404: Tagged("!Ref", "x"),
    }


@dataclass
class Box[T]:
    content: list[T]


class Point(NamedTuple):
    x: int
    label: str = ""


class Limits(TypedDict, total=False):
    wait: timedelta


@dataclass
class Disk:
    path: str = "/"


@dataclass
class Bucket:
    name: str = ""


def test_other_records_are_filled() -> None:
    """Generic dataclasses, named tuples, typed dicts and unions of records get their types."""

    @dataclass
    class Settings:
        box: Box[time]
        point: Point
        limits: Limits
        store: Disk | Bucket
        token: pydantic.SecretStr
        seed: InitVar[int]

    text = (
        "box.content: [22:30]\npoint: [1, 02]\nlimits.wait: 1s\nstore.name: 7\ntoken: 012\nseed: 1"
    )
    assert read(text, Settings) == Settings(
        Box([time(22, 30)]),
        Point(1, "02"),
        {"wait": timedelta(seconds=1)},
        Bucket("7"),
        pydantic.SecretStr("012"),
        1,
    )


def test_a_duration_needs_its_unit() -> None:
    assert "wait: a duration such as 30s" in fault_of("wait: 30", Limits)


def test_pydantic_keeps_its_own_features() -> None:
    """Aliases, extra keys, constraints and validators that parse text work as in pydantic."""

    class Settings(pydantic.BaseModel, extra="allow"):
        size: int = pydantic.Field(1, alias="pool.size", gt=0)
        first: int = pydantic.Field(0, validation_alias=pydantic.AliasPath("ports", 0))
        hosts: list[str] = []
        wait: timedelta = timedelta()
        token: pydantic.SecretStr | None = None

        @pydantic.field_validator("hosts", mode="before")
        @classmethod
        def split(cls, text: str) -> list[str]:
            return text.split(";")

    got = read("pool.size: 5\nports: [8]\nhosts: a,1;b\nwait: 30\ntoken: 1.10\nmore: 1", Settings)
    assert (got.size, got.first, got.hosts, got.wait.seconds) == (5, 8, ["a,1", "b"], 30)
    assert (got.token.get_secret_value(), got.model_extra) == ("1.10", {"more": 1})
    assert fault_of("pool.size: 0", Settings) == "pool.size: Input should be greater than 0"
    assert read("a: 1.10", pydantic.RootModel[dict[str, str]]).root == {"a": "1.10"}


def test_a_validator_of_pydantic_sees_undeclared_keys() -> None:
    class Settings(pydantic.BaseModel):
        disks: Annotated[
            list[Disk],
            pydantic.BeforeValidator(lambda old: [{"path": values["dir"]} for values in old]),
        ]

    assert read("disks: [{dir: /a}]", Settings).disks == [Disk("/a")]


def test_a_tagged_union_prepares_the_member_that_its_tag_names() -> None:
    class Count(msgspec.Struct, tag="count"):
        value: int

    class Name(msgspec.Struct, tag="name"):
        value: str

    class Settings(msgspec.Struct, rename="camel"):
        sort_by: Count | Name

    assert read("sort-by: {type: name, value: 1.10}", Settings) == Settings(Name("1.10"))


@pytest.mark.parametrize(
    ("type_", "text"),
    [
        (
            "properties",
            (
                "pool.max-size=5\nhosts[1]=b\nhosts[0]=a\nlevels.com.shop=OFF\n"
                "peers.a.example.maxSize=6\npools[0].MAX_SIZE=7\n"
            ),
        ),
        (
            "yaml",
            (
                "pool.maxSize: 5\nhosts: a, b\nlevels: {'[com.shop]': OFF}\n"
                "peers: {a.example: {max_size: 6}}\npools: [!!com.shop.Pool {max-size: 7}]\n"
            ),
        ),
    ],
)
def test_keys_are_spelt_as_in_spring(record: Any, type_: str, text: str) -> None:
    pool = record(max_size=(int, 10))
    model = record(
        pool=pool, hosts=list[str], levels=dict[str, str], peers=dict[str, pool], pools=list[pool]
    )
    assert read(text, model, type_) == model(
        pool=pool(max_size=5),
        hosts=["a", "b"],
        levels={"com.shop": "OFF"},
        peers={"a.example": pool(max_size=6)},
        pools=[pool(max_size=7)],
    )


@pytest.mark.parametrize(
    ("text", "wrong"),
    [
        ("pool.size: 1\npool: {size: 2}", "pool.size: it is set twice"),
        ("hosts[0]: a\nhosts[2]: c", "hosts: the list has a gap"),
        ("hosts: [a]\nhosts[1]: b", "hosts: it is set twice"),
    ],
)
def test_keys_that_contradict_each_other_are_a_fault(record: Any, text: str, wrong: str) -> None:
    model = record(pool=(record(size=int) | None, None), hosts=(list[str], []))
    assert wrong in fault_of(text, model)


def test_a_later_layer_wins_however_it_spells_a_key(record: Any) -> None:
    model = record(pool=record(max_size=int, host=str))
    base = {"base.yaml": "pool: {max-size: 3, host: 007}"}
    got = layered(base | {"top.properties": "pool.maxSize=5"}, model).pool
    assert (got.max_size, got.host) == (5, "007")
    assert layered(base | {"top.yaml": "pool.max-size: 5"})["pool"]["max-size"] == 5


def test_an_empty_section_erases_nothing(record: Any) -> None:
    """An empty section keeps lower layers and defaults; `null` and `[]` erase."""
    pool = record(size=(int, 10))
    model = record(pool=(pool | None, pool(size=2)), hosts=(list[str], ["x"]))
    base, empty = "pool: {size: 5}\nhosts: [a]", "pool:\n  # size: 9\nhosts:\n  # - b\n"
    items = {"base.yaml": base, "top.yaml": empty}
    assert layered(items) == {"pool": {"size": 5}, "hosts": ["a"]}
    assert layered(items, model) == model(pool=pool(size=5), hosts=["a"])
    assert read(empty, model) == read("# nothing", model) == model()
    erased = items | {"top.yaml": "pool: null\nhosts: []"}
    assert layered(erased, model) == model(pool=None, hosts=[])


def test_misspelt_keys_are_reported_at_any_depth_and_in_any_layer(
    record: Any, caplog: pytest.LogCaptureFixture
) -> None:
    pool = record(size=(int, 10))
    model = record(pool=pool | None, pools=list[pool], named=dict[str, pool])
    items = {
        "base.yaml": "pools: [{sise: 1}]\nnamed: {a: {x: 1}}",
        "top.properties": "pool.sized_=2\npoll.size=3",
    }
    layered(items, model)
    assert caplog.messages == [
        (
            "base.yaml: version 1 has keys that Settings does not declare:"
            " pools[0].sise (did you mean size?), named.a.x"
        ),
        (
            "top.properties: version 1 has keys that Settings does not declare:"
            " poll.size (did you mean pool?), pool.sized_ (did you mean size?)"
        ),
    ]


def test_a_key_that_a_placeholder_reads_is_not_reported(
    record: Any, caplog: pytest.LogCaptureFixture
) -> None:
    """A key whose placeholder names only the key itself is still unused."""
    items = {"db.yaml": "db: {pass-word: x}\nport: ${PORT:80}", "top.yaml": "url: ${db.password}"}
    assert layered(items, record(url=str), variables={}).url == "x"
    assert caplog.messages == ["db.yaml: version 1 has keys that Settings does not declare: port"]


def test_the_warning_about_a_secret_says_why_it_names_no_key(
    record: Any, caplog: pytest.LogCaptureFixture
) -> None:
    read("url: a\nhunter2: b", record(url=str), secret=True)
    assert caplog.messages == [
        (
            "app.yaml: version 1 has keys that Settings does not declare: <name hidden>"
            " (the keys of a secret item are not logged)"
        )
    ]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (
            "size: hunter2",
            "size: Input should be a valid integer, unable to parse string as an integer",
        ),
        ("size: -77", "size: Input should be greater than 0"),
        (
            "id: hunter2",
            "id: it fails the check uuid_parsing (the details are not shown: they may be secret)",
        ),
    ],
)
def test_a_secret_value_that_pydantic_rejects_is_explained_and_not_quoted(
    text: str, expected: str
) -> None:
    class Settings(pydantic.BaseModel):
        size: int = pydantic.Field(default=1, gt=0)
        id: UUID | None = None

    assert fault_of(text, Settings, secret=True) == expected


@pytest.mark.parametrize(
    "text",
    ["timout: 1", "timeuot: 1", "Time-outs: 1", "timeoud: 1", "pol.size: 1", "pool: {szie: 1}"],
)
def test_a_typo_does_not_leave_a_field_at_its_earlier_value(record: Any, text: str) -> None:
    model = record(timeout=(int, 5), pool=(record(size=(int, 10)) | None, None))
    assert "did you mean" in fault_of(text, model)
    with pytest.raises(InvalidArgumentError, match=r"top\.yaml: misspelt keys"):
        layered({"base.yaml": "{timeout: 2, pool.size: 2}", "top.yaml": text}, model)


def test_an_item_may_be_shared_with_spring(record: Any) -> None:
    """Other programs' keys, placeholders and profiles are no faults, even if they look alike."""
    text = """\
server: {port: "${PORT}"}
spring.datasource.password: ${DB_PASSWORD}
min-size: 1
node: a
oauth2: b
read-timeout: 3
hosts: c
host: d
---
spring.config.activate.on-profile: prod
server.port: 80
"""
    names = ("servers", "max_size", "mode", "oauth", "timeout", "host")
    got = read(text, record(**dict.fromkeys(names, (str, "default"))))
    assert [getattr(got, name) for name in names] == [*["default"] * 5, "d"]


def test_a_placeholder_without_variables_is_a_fault(record: Any) -> None:
    text = "password: ${DB_PASSWORD}"
    for model in (None, record(password=str)):
        assert "password has a placeholder" in fault_of(text, model)
    assert "password" not in fault_of(text, secret=True)
    assert read(text, str) == read(text, None, "text") == text


PROFILES = """\
size: 1
spring.profiles.active: ${STAGE:dev}
spring.profiles.group.live: prod, eu
---
spring: {profiles: dev}
size: 2
---
spring.config.activate.on-profile: prod & !(us | asia)
size: 3
---
"""


@pytest.mark.parametrize(
    ("options", "size"),
    [
        ({"variables": {}}, 2),
        ({"variables": {"STAGE": "live"}}, 3),
        ({"profiles": ["prod"]}, 3),
        ({"profiles": ["prod", "us"]}, 1),
        ({"profiles": []}, 1),
    ],
)
def test_profiles_select_documents(options: dict[str, Any], size: int) -> None:
    assert read(PROFILES, **options)["size"] == size


def test_a_document_for_a_profile_never_applies_by_chance() -> None:
    assert "pass `variables=` or `profiles=`" in fault_of(PROFILES)
    text = "size=1\n#---\nspring.config.activate.on-profile=prod\nsize=2\n"
    assert "none is chosen" in fault_of(text, None, "properties")
    assert "none is chosen" in fault_of(f"spring.profiles.include=a\n{text}", None, "properties")
    assert read(text, None, "properties", profiles=[]) == {"size": "1"}
    assert read(text, None, "properties", profiles=["prod"]) == {"size": "2"}
    assert "no document" in fault_of("spring.profiles: a\n---\nspring.profiles: b")
    assert "malformed" in fault_of("a: 1\n---\nspring.profiles: a & b | c")


def test_several_documents_are_merged_or_listed() -> None:
    assert read("a: {x: 1}\n--- # more\na: {y: 2}\n---\n") == {"a": {"x": 1, "y": 2}}
    assert read("path: a\n---\npath: b\n", list[Disk]) == [Disk("a"), Disk("b")]
    objects = read("apiVersion: v1\nkind: Service\n---\napiVersion: v1\nkind: Pod\n")
    assert [resource["kind"] for resource in objects] == ["Service", "Pod"]


def test_a_schema_applies_to_every_profile() -> None:
    schema = '{"properties": {"size": {"maximum": 2}, "at": {"type": "string"}}}'
    check_fits("a", "size: 9\nat: 22:30\n---\nsize: !Own 2\n", "yaml", "s", '{"required": ["at"]}')
    with pytest.raises(InvalidArgumentError, match=r"size \(line 9, column 1\): 3 is greater"):
        check_fits("a", PROFILES, "yaml", "s", schema)


@pytest.mark.parametrize(
    ("typed", "wanted"),
    [
        ("${HOST}:${PORT:80}", "db:80"),
        ("${NONE:${HOST:x}}", "db"),
        ("${NONE:http://a:1/{id}}", "http://a:1/{id}"),
        ("${NONE:}${NONE:-1}${NONE:\\-Xmx}", "-1-Xmx"),
        ("${app.the-name}", "1.10"),
        ("${db.user}", "${root}"),
        ("${VALUE:own}", "own"),
        ("\\${HOST}", "${HOST}"),
        ("${NONE}", FAULT),
        ("${NONE:-shell}", FAULT),
        ("${value}", FAULT),
        ("${HOST", FAULT),
    ],
)
def test_placeholders_are_resolved_on_request(typed: str, wanted: Any) -> None:
    text = f"app: {{the_name: 1.10}}\nvalue: {typed}"
    variables = {"HOST": "db", "DB_USER": "${root}"}
    assert read(text, variables=False)["value"] == typed
    if wanted is FAULT:
        assert "the placeholder" in fault_of(text, variables=variables)
    else:
        assert read(text, variables=variables)["value"] == wanted


def test_only_the_placeholders_in_use_are_resolved(record: Any) -> None:
    items = {"base.yaml": "port: ${NONE}\nother: ${NONE}", "top.yaml": "port: ${PORT:80}"}
    assert layered(items, record(port=int), variables={"PORT": "81"}).port == 81


def test_placeholders_that_multiply_are_a_fault() -> None:
    text = "a0: ''\n" + "".join(f"a{n + 1}: ${{a{n}}}${{a{n}}}{'x' * 50}\n" for n in range(40))
    assert "too long" in fault_of(text, variables={})


@dataclass
class Checked:
    word: str = ""
    size: int = 0
    keys: dict[str, int] = field(default_factory=dict)

    def __post_init__(self) -> None:
        if self.word:
            raise RuntimeError(f"{self.word} is too weak")


class CheckedModel(pydantic.BaseModel, extra="forbid"):
    inner: Checked


class CheckedStruct(msgspec.Struct, forbid_unknown_fields=True):
    inner: Checked


@pytest.mark.parametrize("model", [dict[str, Checked], CheckedModel, CheckedStruct])
def test_a_models_own_check_is_a_fault(model: Any) -> None:
    assert "rejects it: abc is too weak" in fault_of("inner.word: abc", model)


@pytest.mark.parametrize("model", [dict[str, Checked], CheckedModel, CheckedStruct])
@pytest.mark.parametrize(
    "text",
    [
        "inner: {word: hunter2}",
        "inner: {size: hunter2}",
        "inner: {size: [hunter2], hunter2: 1}",
        "inner: {keys: {hunter2: x}}",
        "inner: {word: !hunter2 }",
        "inner: {word: '${hunter2}'}",
        "inner: {}\nhunter2: 1",
        "inner: hunter2: 1",
        "hunter2: 1\nhunter2: 2",
    ],
)
def test_no_fault_quotes_a_secret(model: Any, text: str, caplog: pytest.LogCaptureFixture) -> None:
    with pytest.raises(InvalidArgumentError) as caught:
        read(text, model, secret=True, variables={})
    assert caught.value.__context__ is None
    assert "hunter2" not in "".join(traceback.format_exception(caught.value)) + caplog.text


@pytest.mark.parametrize("model", [dict[str, Checked], CheckedModel, CheckedStruct])
@pytest.mark.parametrize("key", ["word", "size"])
def test_no_fault_quotes_a_variable(model: Any, key: str) -> None:
    """Faults are reported to the nodes, and a variable may hold a password."""
    assert "hunter2" not in fault_of(f"inner.{key}: ${{A}}", model, variables={"A": "hunter2"})


@pytest.mark.parametrize(
    ("text", "wanted"),
    [
        ("a\\\\=b", {"a\\": "b"}),
        ("a\fb", {"a": "b"}),
        ("\u3000a=\xa0b ", {"\u3000a": "\xa0b "}),
        ("a==b\nc : :d", {"a": "=b", "c": ":d"}),
        ("a=\\ud83d\\ude00", {"a": "😀"}),
        ("# c\\\na=b\\\n  #c\\", {"a": "b#c"}),
        ("a=b\\\n\nc=d", {"a": "b", "c": "d"}),
        ("=b\ra=1\r\na=2", {"": "b", "a": "2"}),
    ],
)
def test_awkward_properties_are_read_as_java_reads_them(text: str, wanted: dict[str, str]) -> None:
    assert read(text, None, "properties") == wanted


def test_a_check_that_exits_is_a_fault() -> None:
    """`sys.exit` in a model's check must not end a program that is already running."""

    @dataclass
    class Exiting:
        def __post_init__(self) -> None:
            raise SystemExit("no workers")

    class Outer(pydantic.BaseModel):
        inner: Exiting

    assert fault_of("{}", Exiting) == "Exiting rejects it: no workers"
    assert fault_of("inner: {}", Outer) == "Outer rejects it: no workers"


@pytest.mark.parametrize(
    ("hint", "wanted"),
    [
        (Literal["dev"], None),
        (enum.StrEnum("Mode", ["dev"]), None),
        (int | Literal["auto"], None),
        (Literal["dev", ""], ""),
        (int | str, ""),
    ],
)
def test_empty_text_is_none_unless_it_is_a_value(record: Any, hint: Any, wanted: Any) -> None:
    assert read("a: ${A:}", record(a=hint | None), variables={}).a == wanted


def test_empty_text_is_none_if_a_type_of_pydantic_rejects_it() -> None:
    class Settings(pydantic.BaseModel):
        dsn: pydantic.HttpUrl | None
        token: pydantic.SecretStr | None

    got = read("dsn=\ntoken=", Settings, "properties")
    assert (got.dsn, got.token) == (None, pydantic.SecretStr(""))


def test_a_dash_stands_for_an_underscore_among_similar_fields(record: Any) -> None:
    model = record(user_name=str, username=str)
    assert read("user-name: a\nusername: b", model) == model(user_name="a", username="b")


def test_a_number_combines_flags(record: Any) -> None:
    rights = enum.Flag("rights", ["READ", "WRITE"])
    assert read("a: 3", record(a=rights)).a == rights.READ | rights.WRITE


def test_a_fault_says_where_and_what_to_do(record: Any) -> None:
    model = record(password=(str, ""), pool=(record(size=int) | None, None))
    assert 'no value: remove the key, or write ""' in fault_of("password:", model)
    assert "publish it with `--type yaml`" in fault_of("password: a", model, "text")
    assert fault_of("pool.size: hunter2", model, secret=True).startswith("pool.size: ")
