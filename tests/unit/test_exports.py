"""The exported classes keep their type hints and pickles, whichever module they print under."""

from __future__ import annotations

import inspect
import pickle
import typing

import pytest

import ssgovern

CLASSES = [name for name in ssgovern.__all__ if inspect.isclass(getattr(ssgovern, name))]


@pytest.mark.parametrize("name", CLASSES)
def test_a_class_prints_under_its_public_module_unless_its_hints_need_its_own(name: str) -> None:
    """Python resolves the hints of a class's fields in the module that the class names."""
    exported = getattr(ssgovern, name)
    assert pickle.loads(pickle.dumps(exported)) is exported
    assert typing.get_type_hints(exported).keys() >= inspect.get_annotations(exported).keys()
    if exported.__module__.startswith("ssgovern.sdk."):
        assert inspect.get_annotations(exported) or hasattr(exported, "__dataclass_fields__")


def test_the_two_clients_print_as_programs_name_them() -> None:
    assert repr(ssgovern.Registry) == "<class 'ssgovern.Registry'>"
    assert repr(ssgovern.blocking.Registry) == "<class 'ssgovern.blocking.Registry'>"
