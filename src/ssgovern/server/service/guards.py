"""The one place that checks an operation's right and makes its audit entry.

Each operation that changes something or reveals a secret has a `Guard`, which all interfaces pass.
An interface only supplies the `Actor`. It also audits every `PermissionDeniedError` that ends a
request, as it does for reads.

Invariants: the node that received a request checks it, so the primary's version does not matter. A
change that this node forwards within a `Permit` is not audited again. One that a request tries
to forward outside of any is refused (`check_forwarded`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import NamedTuple

from ssgovern.errors import OutcomeUnknownError, PermissionDeniedError, SsGovernError
from ssgovern.model import ServiceKey
from ssgovern.server.service.access import Access, Principal
from ssgovern.server.service.audit import Audit, Changed, OperationDeniedError

GUARDED = "guarded"
"""The `action` of a native operation whose handler passes a guard. No role can grant it."""
NO_GUARD = "this operation has no guard, so nobody may use it"
SOMEWHERE = ServiceKey("", "", "")
"""Stands for any service, where only a search can tell which one a request is about."""

_is_guarded: ContextVar[Sequence[bool]] = ContextVar("is_guarded", default=())
_author: ContextVar[str] = ContextVar("author", default="")


class Actor(NamedTuple):
    """The caller of a request, at any interface."""

    access: Access | None = None
    """None allows everything."""
    principal: Principal | None = None
    audit: Callable[[Permit], None] = lambda _: None
    """Calls `Permit.write`, at once or when the request has been answered."""

    @property
    def name(self) -> str:
        """Empty without access control."""
        return "" if self.principal is None else self.principal.name

    def allows(self, right: str, key: ServiceKey) -> bool:
        """Whether the caller has a right. Raises UnauthenticatedError."""
        return self.access is None or self.access.allows(self.principal, right, key)

    def check(self, right: str, key: ServiceKey | None) -> None:
        """Raise unless the caller has a right for a key; for None, it needs it everywhere."""
        if self.access is None:
            return
        if key is None:
            self.access.check_everywhere(self.principal, right)
        elif key is SOMEWHERE:
            self.access.check_somewhere(self.principal, right)
        else:
            self.access.check(self.principal, right, *key)


@dataclass(frozen=True, slots=True)
class Guard:
    """An operation, named `AREA.VERB`, and the right that it needs."""

    operation: str
    right: str
    other_right: str = ""
    """The right that suffices for a caller's own thing, such as its instance or its proposal."""

    def check(
        self, actor: Actor, key: ServiceKey | None = None, subject: str = "", *, right: str = ""
    ) -> None:
        """Raise unless the actor has the operation's right, or the given one, for a key."""
        try:
            actor.check(right or self.right, key)
        except PermissionDeniedError as error:
            raise OperationDeniedError(error, self.operation, subject or _named(key)) from None

    def admit(
        self, actor: Actor, key: ServiceKey | None = None, subject: str = "", *, right: str = ""
    ) -> Permit:
        """Like `check`, and begin the operation."""
        self.check(actor, key, subject, right=right)
        return Permit(actor, self.operation, subject or _named(key))


@dataclass(slots=True)
class Permit:
    """An operation that has passed its guard. Run it in a `with` block, or call `end` once."""

    actor: Actor
    operation: str
    subject: str
    detail: str = ""
    changes: Sequence[Changed] | Callable[[], Sequence[Changed]] | None = None
    """None if they are not known."""
    has_effect: bool = True
    """Whether a success is worth an entry."""
    error: SsGovernError | None = None
    _block: ExitStack = field(init=False, repr=False, compare=False)

    @property
    def verb(self) -> str:
        """The operation without its area."""
        return self.operation.partition(".")[2]

    def end(self, error: SsGovernError | None = None) -> None:
        """Audit the outcome."""
        self.error = error
        if self.has_effect or error is not None:
            self.actor.audit(self)

    def write(self, audit: Audit, origin: str, way: str, action: str, target: str = "") -> None:
        """Store the entry, with the fields in which the interfaces differ."""
        audit.note(
            self.actor.principal,
            origin,
            way,
            action,
            target or self.subject,
            error=self.error,
            detail=self.detail,
            changes=self.changes or (),
            operation=self.operation,
            subject=self.subject,
        )

    def __enter__(self) -> Permit:
        self._block = ExitStack()
        self._block.enter_context(forwarding(is_guarded=True))
        self._block.callback(_author.reset, _author.set(self.actor.name))
        return self

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        self._block.close()
        if isinstance(error, PermissionDeniedError):
            raise OperationDeniedError(error, self.operation, self.subject) from None
        if error is not None and not isinstance(error, SsGovernError):
            # The primary may still apply the change, and will not audit it.
            error = OutcomeUnknownError("the request was interrupted")
        self.end(error)


@contextmanager
def forwarding(*, is_guarded: bool) -> Iterator[None]:
    """Mark a block as work for a caller, before or after a guard."""
    token = _is_guarded.set(mark := [is_guarded])
    try:
        yield
    finally:
        # A task that outlives the block has inherited the mark, but works for the node.
        mark.clear()
        _is_guarded.reset(token)


def check_forwarded(*, is_change: bool) -> bool:
    """Return whether this node audits a request that it sends. Raises for an unguarded change."""
    mark = _is_guarded.get()
    if is_change and not all(mark):
        raise PermissionDeniedError(NO_GUARD)
    return any(mark)


def forwarded_author() -> str:
    """Return the caller within whose `Permit` this node sends a request; empty for its own work."""
    return _author.get() if any(_is_guarded.get()) else ""


def _named(key: ServiceKey | None) -> str:
    return "" if key is None or key is SOMEWHERE else str(key)
