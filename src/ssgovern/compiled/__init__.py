"""The interface between Python and the optional compiled hot path (ADR 26).

A function marked `@twin` also has a C version in `c/`, called its twin. The twin handles the common
cases and passes all other calls to the Python function, which is called the reference. Without the
extension module, `@twin` changes nothing. A change to a reference, or to code that it calls, may
need the same change in its twin: `tests/unit/compiled` compares the two.

Invariant: a binary is used only if it was built from the current sources in `c/`.
"""

from __future__ import annotations

import os
import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from importlib.util import find_spec
from typing import Any, TypeVar, cast

from ssgovern import limits
from ssgovern.compiled.sources import PURE_VARIABLE, is_pure_wanted, source_digest

F = TypeVar("F", bound=Callable[..., Any])


def _why_pure() -> str:
    """Load the extension module, or return why it cannot be used."""
    if is_pure_wanted(os.environ):
        return f"{PURE_VARIABLE} is set"
    if find_spec(f"{__name__}._twins") is None:
        return "installed without the compiled part"
    try:
        from ssgovern.compiled import _twins
    except ImportError as error:
        reason = f"the compiled part cannot be loaded: {error}"
    else:
        if source_digest() == _twins.SOURCE_DIGEST:
            return ""
        reason = "the compiled part was built from other sources"
    warnings.warn(
        f"{reason}; using pure Python. Install ss-govern again, or in a checkout run"
        " `python scripts/build_compiled.py`",
        RuntimeWarning,
        stacklevel=2,
    )
    return reason


WHY_PURE = _why_pure()
"""The reason why the compiled hot path is not in use; empty if it is."""
HOT_PATH = f"pure Python ({WHY_PURE})" if WHY_PURE else "compiled"
"""A text for operators that says whether the compiled or the pure Python code runs."""

if not WHY_PURE:
    from ssgovern.compiled import _twins


def twin(*classes: type, **objects: object) -> Callable[[F], F]:
    """Replace a function or method by its C twin, if the extension module is loaded.

    The arguments are the Python objects that the C code needs (see `c/twins.h`). `limits` and a
    method's own class are always passed.
    """
    shared = {"limits": vars(limits), **{kind.__name__: kind for kind in classes}, **objects}

    def pair(reference: F) -> F:
        if WHY_PURE:
            return reference
        if "." in reference.__qualname__:
            return cast("F", _MethodTwin(reference, shared))
        return cast("F", _twins.pair(reference.__qualname__, reference, None, shared))

    return pair


class _MethodTwin:
    """A placeholder in a class body. Once the class exists, the method's twin replaces it."""

    def __init__(self, reference: Callable[..., Any], shared: dict[str, object]) -> None:
        self._reference = reference
        self._shared = shared

    def __set_name__(self, owner: type, name: str) -> None:
        reference, shared = self._reference, {**self._shared, owner.__name__: owner}
        setattr(owner, name, _twins.pair(reference.__qualname__, reference, owner, shared))


@contextmanager
def references_only() -> Iterator[None]:
    """Disable the C twins during the block. For tests and the simulator."""
    if WHY_PURE:
        yield
        return
    before = _twins.enable(False)  # noqa: FBT003
    try:
        yield
    finally:
        _twins.enable(before)


def handled_calls() -> dict[str, int]:
    """Return how many calls each C twin has handled, by the name of its Python function."""
    return {} if WHY_PURE else {name: handled for name, (handled, _) in _twins.counts().items()}
