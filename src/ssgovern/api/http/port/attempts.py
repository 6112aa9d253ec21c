"""How often log-ins failed, so that guessing takes time and whoever guesses keeps no others out.

Pure. A name is slowed down after a few failures where they come from; an address, or a name from
anywhere, only after many more: behind a load balancer all come from one address. A browser in
which somebody logged in before is not held back by those. What a request says of where it comes
from is not looked at: anybody may write it. Invariant: what is kept is bounded.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import NamedTuple

from ssgovern import limits
from ssgovern.errors import TooManyAttemptsError
from ssgovern.model.hosts import counted_as

_Key = tuple[str | None, str | None]
"""A name and an address; None: any."""


class _Failed(NamedTuple):
    times: int
    last_ms: int
    until_ms: int
    """From then on they count anew."""


_NONE = _Failed(0, 0, 0)


class Attempts:
    """Log-ins that failed, by whom they named and where they came from."""

    def __init__(self) -> None:
        self._failed: OrderedDict[_Key, _Failed] = OrderedDict()

    def __len__(self) -> int:
        return len(self._failed)

    def begin(self, user: str, origin: str, now_ms: int, *, is_known: bool = False) -> list[_Key]:
        """Count an attempt as failed before it is known: many at once are not let through by that.

        `is_known`: it comes from a browser in which this user logged in before. Return what it
        counts for. Raises TooManyAttemptsError while too many have failed.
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
        """Take note that an attempt did not fail: nor did those before it, of this name there."""
        self.take_back(keys)
        self._failed.pop(keys[0], None)

    def take_back(self, keys: list[_Key]) -> None:
        """Take note that an attempt was none: nothing was compared."""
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
            # Of many people somebody always fails: what they do is counted for a time alone.
            until_ms = now_ms + limits.HTTP_LOGIN_FAILURES_MS
        self._failed[key] = _Failed(count + 1, now_ms, until_ms)
        while len(self._failed) > limits.HTTP_LOGIN_ATTEMPTS_MAX:
            self._failed.popitem(last=False)


def _most(key: _Key) -> int:
    return limits.HTTP_LOGIN_FAILURES_WIDE_MAX if None in key else limits.HTTP_LOGIN_FAILURES_MAX
