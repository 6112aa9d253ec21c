"""Finds the system's own error under those that an HTTP library wraps around it."""

from __future__ import annotations


def first_cause(error: BaseException) -> BaseException:
    """Return the innermost error that has a number; `error` itself if there is none."""
    cause: BaseException | None = error
    while cause is not None:
        if isinstance(cause, OSError) and cause.errno:
            error = cause
        if isinstance(cause, BaseExceptionGroup):
            cause = cause.exceptions[0]
        else:
            cause = cause.__cause__ or cause.__context__
    return error
