"""Marks the request that is being served as failed, whatever status it gets.

    from ssgovern.failures import mark_failed

    @app.errorhandler(DatabaseError)
    def on_error(error):
        mark_failed(error)
        return {"code": 500}, 200

A process that has imported this module reports that it marks failures. Rollouts count such
failures only if both versions do, so import it at the start, and not inside a handler.
"""

from __future__ import annotations

from ssgovern.sdk.calls.context import CURRENT

__all__ = ["mark_failed"]


def mark_failed(error: BaseException | None = None) -> None:
    """Count the present request as failed, keep its trace, and add the header `ssg-failed`.

    Call it before the response begins, or callers do not see the mark. The span names the class of
    `error`. Outside a governed request, such as in a unit test of a handler, it does nothing.
    """
    context = CURRENT.get()
    if context.identity is not None:
        context.marks.append("marked" if error is None else type(error).__qualname__)
