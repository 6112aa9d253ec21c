"""Throttles failed log-ins, to slow down guessing without locking other users out.

Pure. A (name, address) pair is throttled after a few failures. A whole address or a whole name is
throttled only after many more failures, because all clients behind a load balancer share an
address. If the user has logged in from the same browser before, only the limit on the pair applies.
Headers in which a client states its own address are not trusted. Invariant: memory is bounded.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import NamedTuple

from ssgovern import limits
from ssgovern.errors import TooManyAttemptsError
from ssgovern.model.hosts import counted_as

_Key = tuple[str | None, str | None]
"""A (user name, address) pair, in which None is a wildcard."""


class _Failed(NamedTuple):
    times: int
    last_ms: int
    until_ms: int
    """The time at which the failure count resets."""


_NONE = _Failed(0, 0, 0)


class Attempts:
    """Failed log-ins, counted by user name and source address."""

    def __init__(self) -> None:
        self._failed: OrderedDict[_Key, _Failed] = OrderedDict()

    def __len__(self) -> int:
        return len(self._failed)

    def begin(self, user: str, origin: str, now_ms: int, *, is_known: bool = False) -> list[_Key]:
        """Count an attempt as failed before its password is checked.

        Counting in advance keeps concurrent attempts from evading the limit. Set `is_known` if the
        user has logged in before, for example from the same browser; then only the limit on the
        (name, address) pair applies. Return the keys that were counted. Raises
        TooManyAttemptsError while throttled.
        """
        user = user[: limits.ACCESS_NAME_BYTES_MAX]
        origin = counted_as(origin)
        keys: list[_Key] = [(user, origin)]
        if not is_known:
            keys += [(user, None), (None, origin)]
        for key in keys:
            self._check(key, now_ms)
        for key in keys:
            self._count(key, now_ms)
        return keys

    def was_right(self, keys: list[_Key]) -> None:
        """Record a success, and clear earlier failures of this name from this address."""
        self.take_back(keys)
        self._failed.pop(keys[0], None)

    def take_back(self, keys: list[_Key]) -> None:
        """Undo the counting of an attempt, for example because its password was never checked.

        Every attempt is counted as a failure in advance, before its outcome is known.
        """
        for key in keys:
            found = self._failed.get(key, _NONE)
            if found.times > 1:
                self._failed[key] = found._replace(times=found.times - 1)
            else:
                self._failed.pop(key, None)

    def _check(self, key: _Key, now_ms: int) -> None:
        count, last_ms, _ = self._failed.get(key, _NONE)
        over = count - _most(key)
        if over < 0:
            return
        pause_ms = min(1_000 << min(over, 20), limits.HTTP_LOGIN_PAUSE_MS_MAX)
        left_ms = last_ms + pause_ms - now_ms
        if left_ms > 0:
            seconds = left_ms // 1000 + 1
            raise TooManyAttemptsError(
                f"too many log-ins failed: try again in {seconds} s", retry_after_s=seconds
            )

    def _count(self, key: _Key, now_ms: int) -> None:
        count, _, until_ms = self._failed.pop(key, _NONE)
        if now_ms > until_ms:
            count = 0
        if count == 0 or None not in key:
            # A count for one (name, address) pair lasts a fixed time from its latest failure. A
            # count for a whole name or a whole address (a key that contains None) lasts that time
            # from its first failure instead. Many clients share such a key, so its count might
            # otherwise never be reset.
            until_ms = now_ms + limits.HTTP_LOGIN_FAILURES_MS
        self._failed[key] = _Failed(count + 1, now_ms, until_ms)
        while len(self._failed) > limits.HTTP_LOGIN_ATTEMPTS_MAX:
            self._failed.popitem(last=False)


def _most(key: _Key) -> int:
    return limits.HTTP_LOGIN_FAILURES_WIDE_MAX if None in key else limits.HTTP_LOGIN_FAILURES_MAX
