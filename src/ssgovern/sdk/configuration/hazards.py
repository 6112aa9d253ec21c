"""The severity of each review code, and the refusal of changes that are known to be harmful.

A code is a hazard only if it is almost never a false alarm, because a refusal that is often wrong
teaches people to accept everything.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterable
from enum import Enum

from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.configuration.values import ChangeWarning

_NAMED_MAX = 5


class Severity(Enum):
    """What a node does with a change that has a warning."""

    ADVICE = "advice"
    """It publishes the change."""
    EXPOSURE = "exposure"
    """It refuses the change that brings this about, unless its caller or the rule accepts it."""
    REVERSAL = "reversal"
    """It refuses a change that undoes an operator's decision, unless its caller accepts it."""
    LOSS = "loss"
    """It refuses a change that leaves programs with nothing, unless its caller accepts it."""


KEY_REVIVED, SWITCH_OFF = "key-revived", "switch-off"
OPEN_ENTRY, ANY_AUDIENCE, ANY_CONSUMER = "open-entry", "any-audience", "any-consumer"
EMPTY_SECRET, LAST_INSTANCE = "empty-secret", "last-instance"
SEVERITIES = {
    EMPTY_SECRET: Severity.LOSS,
    LAST_INSTANCE: Severity.LOSS,
    KEY_REVIVED: Severity.REVERSAL,
    SWITCH_OFF: Severity.REVERSAL,
    OPEN_ENTRY: Severity.EXPOSURE,
    ANY_AUDIENCE: Severity.EXPOSURE,
    ANY_CONSUMER: Severity.EXPOSURE,
}
"""Every other code is advice, including those of extensions."""


def severity_of(code: str) -> Severity:
    """Return the severity of a review code."""
    return SEVERITIES.get(code, Severity.ADVICE)


def codes_in(accept: str | Iterable[str]) -> list[str]:
    """Return the codes that a caller has named, also if they are joined by commas."""
    joined = accept if isinstance(accept, str) else ",".join(accept)
    return sorted({*joined.lower().replace(",", " ").split()})


def check_accepted(warnings: Iterable[ChangeWarning], accepted: Collection[str]) -> None:
    """Raise InvalidArgumentError if a warning needs an acceptance that the caller has not given.

    The error's field `hazards` has the missing codes, joined by commas.
    """
    refused = {
        f"{warning.message} [{warning.code}]": warning.code
        for warning in warnings
        if warning.needs_acceptance and warning.code not in accepted
    }
    if refused:
        codes, lines = ",".join(sorted({*refused.values()})), [*refused][:_NAMED_MAX]
        if more := len(refused) - len(lines):
            lines.append(f"and {more} more")
        remedy = f"If you intend this, pass `--accept {codes}`, or `accept` in the API"
        raise InvalidArgumentError(
            "\n".join(["this change is harmful, and was refused:", *lines, remedy]),
            field="accept",
            hazards=codes,
        )


def refuse_unless_accepted(code: str, message: str, accepted: Collection[str]) -> None:
    """Like `check_accepted`, for one hazard that no review has found."""
    assert severity_of(code) is not Severity.ADVICE, "every hazard is in the table"
    check_accepted([ChangeWarning(code, message, needs_acceptance=True)], accepted)


async def refusal_of(change: Awaitable[object]) -> InvalidArgumentError | None:
    """Make a change. Return its error if it is refused as harmful, and raise any other."""
    try:
        await change
    except InvalidArgumentError as error:
        if "hazards" not in error.fields:
            raise
        return error
    return None


async def in_safe_order[T](changes: Iterable[T], make: Callable[[T], Awaitable[object]]) -> None:
    """Make changes one by one, postponing each that is harmful only until the others are made."""
    pending = [*changes]
    while pending:
        refused = [
            (change, error) for change in pending if (error := await refusal_of(make(change)))
        ]
        if len(refused) == len(pending):
            raise refused[0][1]
        pending = [change for change, _ in refused]
