"""An item ranks among the sources of a pydantic-settings class where its `.env` file does."""

import pydantic
import pytest
from pydantic_settings import BaseSettings, SettingsConfigDict

from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.configuration.value_reader import Reader
from ssgovern.sdk.configuration.values import ConfigVersion


def read(text, model):
    content = text.encode()
    version = ConfigVersion(1, "yaml", content, len(content), "", 0, "", "", "", {}, False, 0, 1)
    return Reader(model).read("app.yaml", version)


class Pool(pydantic.BaseModel):
    size: int = 0
    wait: int = 0


class Shop(BaseSettings):
    model_config = SettingsConfigDict(env_prefix="SHOP_", env_nested_delimiter="__")
    database: str = "default"
    limit: int = 0
    region: str = pydantic.Field("", validation_alias=pydantic.AliasChoices("AREA", "OLD_AREA"))
    pool: Pool = Pool()


def ordered(*names):
    class Ordered(Shop):
        @classmethod
        def settings_customise_sources(cls, _settings_cls, **sources):
            return tuple(sources[f"{name}_settings"] for name in names)

    return Ordered


def test_a_variable_wins_over_the_item(monkeypatch):
    """That holds under a prefix, under any alias, and for one key of a section."""
    monkeypatch.setenv("SHOP_DATABASE", "scratch")
    monkeypatch.setenv("OLD_AREA", "test")
    monkeypatch.setenv("SHOP_POOL__SIZE", "1")
    shop = read("{database: live, limit: 5, AREA: eu, pool: {size: 9, wait: 9}}", Shop)
    assert type(shop) is Shop
    assert shop.model_dump() == {
        "database": "scratch",
        "limit": 5,
        "region": "test",
        "pool": {"size": 1, "wait": 9},
    }


def test_the_item_wins_over_the_files(tmp_path):
    """The files still supply what the item lacks, and the item may keep the class's prefix."""
    (tmp_path / ".env").write_text("SHOP_DATABASE=file\nSHOP_LIMIT=3\n")
    (tmp_path / "shop_database").write_text("secret file")

    class WithFiles(Shop):
        model_config = SettingsConfigDict(env_file=tmp_path / ".env", secrets_dir=tmp_path)

    shop = read("SHOP_DATABASE: live", WithFiles)
    assert (shop.database, shop.limit) == ("live", 3)


@pytest.mark.parametrize(
    ("order", "winner"),
    [
        (("init", "dotenv", "env"), "item"),
        (("init", "env"), "variable"),
        (("env", "init"), "variable"),
        (("init",), "item"),
    ],
)
def test_a_class_keeps_its_own_order(monkeypatch, order, winner):
    """The item follows the `.env` file to its place, and else ranks below the variables."""
    monkeypatch.setenv("SHOP_DATABASE", "variable")
    assert read("database: item", ordered(*order)).database == winner


def test_a_nested_settings_class_keeps_its_variables(monkeypatch):
    """A settings class that is a field of another model reads its own variables."""
    monkeypatch.setenv("SHOP_DATABASE", "scratch")
    outer = read("shop: {database: live, limit: 5}", pydantic.create_model("Outer", shop=Shop))
    assert (outer.shop.database, outer.shop.limit) == ("scratch", 5)


def test_a_class_that_would_ignore_the_item_is_a_fault():
    """Without `init_settings`, no value of the item would arrive."""
    with pytest.raises(InvalidArgumentError, match="would ignore the item"):
        read("database: item", ordered("env"))
