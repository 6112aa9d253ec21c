"""Pickles a child's messages for a parent process that may predate the installed code."""

from __future__ import annotations

import io
import pickle
import pkgutil
from typing import Any

from ssgovern.moved_modules import ORIGINS, translated


class _Pickler(pickle.Pickler):
    def reducer_override(self, value: object) -> Any:
        if isinstance(value, type):
            path = translated(value.__module__, ORIGINS)
            if path != value.__module__:
                return pkgutil.resolve_name, (f"{path}:{value.__qualname__}",)
        return NotImplemented


def pickle_for_parent(message: object) -> bytes:
    """Name classes by their oldest paths, so that the parent finds those that it has loaded.

    Under a newer path it would import the installed modules, which do not fit its own.
    """
    _Pickler(pickled := io.BytesIO()).dump(message)
    return pickled.getvalue()
