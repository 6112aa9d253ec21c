"""The object that `govern` returns: in everything but a request, it is the application itself."""

from __future__ import annotations

import functools
import inspect
from typing import Any

_OWN = ("_ssgovern_app", "_ssgovern_serve")


class AppProxy:
    """Forwards reads, assignments and `isinstance` to an application. Subclasses add `__call__`,
    which calls `_ssgovern_serve`.
    """

    __slots__ = (*_OWN, "__weakref__")

    def __init__(self, app: Any, serve: Any) -> None:
        self._ssgovern_app = app
        self._ssgovern_serve = serve

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._ssgovern_app!r}>"

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        app = self._ssgovern_app
        # Servers choose the calling convention by inspecting functions and classes, and must find
        # that of the proxy.
        is_plain = inspect.isroutine(app) or isinstance(app, (type, functools.partial))
        return type(self) if is_plain else app.__class__

    def __getattr__(self, name: str) -> Any:
        return getattr(self._ssgovern_app, name)

    def __setattr__(self, name: str, value: Any) -> None:
        if name in _OWN:
            object.__setattr__(self, name, value)
        elif name == "__call__":
            raise AttributeError("a governed application ignores __call__: set it before govern()")
        else:
            setattr(self._ssgovern_app, name, value)

    def __delattr__(self, name: str) -> None:
        delattr(self._ssgovern_app, name)

    def __dir__(self) -> list[str]:
        return dir(self._ssgovern_app)

    def __eq__(self, other: object) -> bool:
        return other is self or bool(self._ssgovern_app == other)

    def __hash__(self) -> int:
        return hash(self._ssgovern_app)

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self._ssgovern_app, self._ssgovern_serve)
