"""Ranks an item among the sources of a pydantic-settings class, just above its `.env` file.

The library receives the item as the constructor's arguments, which normally rank highest. So the
item loses the keys that a source above the `.env` file sets, such as a variable. The library is
never imported here: a program that uses it has done so.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping
from typing import Any

from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.configuration.fields import Kind


def without_overridden(tree: dict[Any, Any], kind: Kind) -> dict[Any, Any]:
    """Return a record's tree without the values that its class takes from a higher source."""
    library, model = sys.modules.get("pydantic_settings"), kind.type
    if library is None or not issubclass(model, library.BaseSettings):
        return tree
    arguments = library.InitSettingsSource(model, {})
    variables = library.EnvSettingsSource(model)
    dotenv = library.DotEnvSettingsSource(model)
    sources = model.settings_customise_sources(
        model,
        init_settings=arguments,
        env_settings=variables,
        dotenv_settings=dotenv,
        file_secret_settings=library.SecretsSettingsSource(model),
    )
    if arguments not in sources:
        raise InvalidArgumentError(
            f"{model.__name__} would ignore the item: return `init_settings` from its"
            " `settings_customise_sources`"
        )
    # A class may drop the file, or wrap the source of variables in a class of its own.
    readers = [
        rank for rank, source in enumerate(sources, 1) if isinstance(source, type(variables))
    ]
    end = sources.index(dotenv) if dotenv in sources else next(iter(readers), 0)
    keys = {alias: key for key, field in kind.fields.items() for alias in (*field.aliases, key)}
    for source in sources[:end]:
        tree = _without(tree, {keys.get(key, key): value for key, value in source().items()})
    return tree


def _without(tree: dict[Any, Any], higher: Mapping[Any, Any]) -> dict[Any, Any]:
    kept = {}
    for key, value in tree.items():
        if key not in higher:
            kept[key] = value
        elif isinstance(value, dict) and isinstance(higher[key], dict):
            kept[key] = _without(value, higher[key])
    return kept
