"""Describes a program's types in one form, whichever library declares them. Pure.

pydantic and msgspec are never imported here: a program that uses them has done so.
"""

from __future__ import annotations

import collections
import dataclasses
import functools
import sys
import types
import typing
from collections import abc
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Literal, NamedTuple, TypeVar, get_args, get_origin, get_type_hints

from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.configuration.tree import Unconverted

_WRAPPERS = (typing.Annotated, typing.Final, typing.Required, typing.NotRequired)
_READERS = ("BeforeValidator", "PlainValidator", "WrapValidator", "Json")
_LISTS: dict[Any, type] = {
    **{container: container for container in (list, tuple, set, frozenset, collections.deque)},
    **dict.fromkeys((abc.Sequence, abc.MutableSequence, abc.Collection, abc.Iterable), list),
    **dict.fromkeys((abc.Set, abc.MutableSet), set),
}
_MAPPINGS = {
    **dict.fromkeys((dict, abc.Mapping, abc.MutableMapping), dict),
    collections.OrderedDict: collections.OrderedDict,
}


class Field(NamedTuple):
    """A field of a record."""

    hint: Any
    is_required: bool
    aliases: tuple[str, ...] = ()
    has_reader: bool = False


class Kind(NamedTuple):
    """A type without its wrappers. A record has named fields; a tuple has a fixed length."""

    form: Literal["any", "scalar", "literal", "union", "list", "tuple", "mapping", "record"]
    type: Any = None
    args: tuple[Any, ...] = ()
    fields: Mapping[str, Field] = types.MappingProxyType({})
    """The fields of a record, by the key that its constructor or library expects."""
    extra: Literal["ignored", "checked", "allowed"] = "ignored"
    """Whether a record's library needs to see undeclared keys, and whether they are expected."""
    is_optional: bool = False
    has_reader: bool = False
    """Whether the program's own code reads the value before its library does."""
    library: Literal["", "pydantic", "msgspec"] = ""
    model: Any = None
    """The type that `library` validates."""

    def part(self, hint: Any, *, has_reader: bool = False) -> Kind:
        """Describe a field, entry or member. Code that reads the whole also reads its parts."""
        kind = kind_of(hint)
        return kind._replace(has_reader=True) if self.has_reader or has_reader else kind

    def field(self, name: str) -> Kind:
        """Describe a field of a record."""
        return self.part(self.fields[name].hint, has_reader=self.fields[name].has_reader)


def kind_of(hint: Any) -> Kind:
    """Describe a type hint. Raises InvalidArgumentError if a record's hints do not resolve."""
    origin, args = get_origin(hint), get_args(hint)
    if origin is None and isinstance(hint, type):
        return _of_class(hint)
    if origin in _WRAPPERS:
        kind = kind_of(args[0])
        return kind._replace(has_reader=kind.has_reader or _has_reader(args[1:]))
    if origin in (typing.Union, types.UnionType):
        members = tuple(argument for argument in args if argument is not types.NoneType)
        kind = kind_of(members[0]) if len(members) == 1 else Kind("union", args=members)
        return kind._replace(is_optional=kind.is_optional or len(members) < len(args))
    if origin is Literal:
        return Kind("literal", args=args, is_optional=None in args)
    if isinstance(hint, dataclasses.InitVar):
        return kind_of(hint.type)
    if isinstance(hint, typing.NewType):
        return kind_of(hint.__supertype__)
    if type(alias := origin or hint).__name__ == "TypeAliasType":
        return kind_of(
            _bound(alias.__value__, dict(zip(alias.__type_params__, args, strict=False)))
        )
    if origin is tuple and args[-1:] != (...,) and hint is not typing.Tuple:  # noqa: UP006
        return Kind("tuple", tuple, args)
    if not isinstance(origin, type):
        return _of_class(types.NoneType if hint is None else object)
    kind = _of_class(origin)
    if kind.form != "record":
        return kind._replace(args=args or kind.args)
    bound = dict(zip(getattr(origin, "__parameters__", ()), args, strict=False))
    fields = {
        key: field._replace(hint=_bound(field.hint, bound)) for key, field in kind.fields.items()
    }
    return kind._replace(fields=fields, model=hint)


def _bound(hint: Any, bound: Mapping[Any, Any]) -> Any:
    """Replace the type variables in a hint."""
    if isinstance(hint, TypeVar):
        return bound.get(hint, hint)
    if get_origin(hint) and (parameters := getattr(hint, "__parameters__", ())):
        return hint[tuple(bound.get(parameter, parameter) for parameter in parameters)]
    return hint


def _has_reader(metadata: abc.Iterable[Any]) -> bool:
    return any(type(annotation).__name__ in _READERS for annotation in metadata)


@functools.lru_cache(512)
def _of_class(class_: Any) -> Kind:
    if class_ in (Any, object):
        return Kind("any", is_optional=True)
    if class_ is Unconverted:
        return Kind("any", Unconverted)
    if class_ in _LISTS:
        return Kind("list", _LISTS[class_], (Any,))
    if class_ in _MAPPINGS:
        return Kind("mapping", _MAPPINGS[class_], (Any, Any))
    try:
        if hasattr(class_, "__pydantic_validator__"):
            return _of_pydantic(class_)
        if hasattr(class_, "__struct_fields__"):
            return _of_msgspec(class_)
        if dataclasses.is_dataclass(class_):
            return Kind("record", class_, fields=dict(_dataclass_fields(class_)))
        if hasattr(class_, "__required_keys__") or hasattr(class_, "_field_defaults"):
            return Kind("record", class_, fields=dict(_annotated_fields(class_)))
    except NameError as error:
        raise InvalidArgumentError(
            f"the type hints of {class_.__name__} do not resolve ({error}): define or import that"
            " name at the top level of its module",
            field="model",
        ) from None
    if hasattr(class_, "__get_pydantic_core_schema__") and "pydantic" in sys.modules:
        return Kind("scalar", class_, library="pydantic", model=class_)
    return Kind("scalar", class_, is_optional=class_ is types.NoneType)


def _dataclass_fields(class_: Any) -> Iterator[tuple[str, Field]]:
    hints = get_type_hints(class_, include_extras=True)
    for name, field in class_.__dataclass_fields__.items():
        hint = hints[name]
        if field.init and typing.ClassVar not in (hint, get_origin(hint)):
            yield name, Field(hint, field.default is field.default_factory is dataclasses.MISSING)


def _annotated_fields(class_: Any) -> Iterator[tuple[str, Field]]:
    """Yield the fields of a TypedDict or a NamedTuple."""
    for name, hint in get_type_hints(class_, include_extras=True).items():
        if issubclass(class_, tuple):
            yield name, Field(hint, name not in class_._field_defaults)
        else:
            # `__required_keys__` misses these marks in a module with postponed annotations.
            marks = {typing.Required: True, typing.NotRequired: False}
            yield name, Field(hint, marks.get(get_origin(hint), name in class_.__required_keys__))


def _of_pydantic(class_: Any) -> Kind:
    if not class_.__pydantic_complete__ and hasattr(class_, "model_rebuild"):
        class_.model_rebuild()
    decorators = class_.__pydantic_decorators__
    has_reader = any(
        validator.info.mode != "after" for validator in decorators.model_validators.values()
    )
    read = {
        name
        for validator in decorators.field_validators.values()
        if validator.info.mode != "after"
        for name in validator.info.fields
    } | {
        name
        for validator in decorators.validators.values()
        if validator.info.pre
        for name in validator.info.fields
    }
    config = getattr(class_, "model_config", None) or getattr(class_, "__pydantic_config__", {})
    fields: dict[str, Field] = {}
    for name, field_info in (
        getattr(class_, "__pydantic_fields__", None) or class_.model_fields
    ).items():
        reads = bool(read & {name, "*"}) or _has_reader(field_info.metadata)
        alias = field_info.validation_alias if config.get("validate_by_alias", True) else None
        choices = getattr(alias, "choices", [alias or name])
        paths = [getattr(choice, "path", [choice]) for choice in choices]
        fields |= {path[0]: Field(Any, is_required=False) for path in paths if len(path) > 1}
        if keys := [path[0] for path in paths if len(path) == 1]:
            is_required = field_info.is_required() and len(keys) == len(paths)
            # A `.env` file that became an item still has the prefix of its settings class.
            aliases = (*keys[1:], name, config.get("env_prefix", "") + name)
            fields[keys[0]] = Field(field_info.annotation, is_required, aliases, reads)
    if getattr(class_, "__pydantic_root_model__", False):
        root = fields["root"]
        kind = kind_of(root.hint)
        has_reader |= root.has_reader or kind.has_reader
    else:
        kind = Kind("record", class_, fields=fields)
        if config.get("extra") == "allow":
            kind = kind._replace(extra="allowed")
        elif config.get("extra") == "forbid":
            kind = kind._replace(extra="checked")
    return kind._replace(has_reader=has_reader, library="pydantic", model=class_)


def _of_msgspec(class_: Any) -> Kind:
    config = class_.__struct_config__
    fields = {
        field.encode_name: Field(field.type, field.required, (field.name,))
        for field in sys.modules["msgspec"].structs.fields(class_)
    }
    if config.tag_field is not None:
        fields[config.tag_field] = Field(Literal[config.tag], is_required=False)
    kind = Kind("record", class_, fields=fields, library="msgspec", model=class_)
    return kind._replace(extra="checked") if config.forbid_unknown_fields else kind


def validator_of(kind: Kind, convert: Callable[[Any, Any], Any]) -> Callable[[Any], Any]:
    """Return the function with which a kind's library builds a value.

    `convert(value, hint)` builds the values whose types msgspec does not know, such as paths.
    """
    library = sys.modules[kind.library]
    if kind.library == "msgspec":
        return lambda value: library.convert(
            value, kind.model, strict=False, dec_hook=lambda hint, raw: convert(raw, hint)
        )
    validate: Callable[[Any], Any] | None = getattr(kind.model, "model_validate", None)
    return validate or library.TypeAdapter(kind.model).validate_python
