"""Password hashing with argon2id, in worker threads because a hash takes tens of milliseconds.

Users from Nacos keep their bcrypt hashes, which are verified in the same threads. The libraries are
imported on first use, since clients and simulations lack them. The queue is bounded by
`limits.ACCESS_PASSWORDS_WAITING_MAX`, so logins cannot pile up.
"""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor

from ssgovern import limits
from ssgovern.core.controller.access import BCRYPT_HASH, SIGNED_ON
from ssgovern.errors import OverloadedError
from ssgovern.server.service.access import check_password

_THREADS = 2
_BCRYPT_BYTES = 72
"""bcrypt reads no more of a password, so Nacos has ignored the rest."""


def hash_now(password: str, salt: bytes | None = None) -> str:
    """Hash a password, blocking. For callers without an event loop."""
    from argon2 import PasswordHasher

    check_password(password)
    return PasswordHasher().hash(password, salt=salt)


def verify_now(hashed: str, password: str) -> bool:
    """Verify a password, blocking."""
    if BCRYPT_HASH.fullmatch(hashed):
        import bcrypt

        return bcrypt.checkpw(password.encode()[:_BCRYPT_BYTES], hashed.encode())

    from argon2 import PasswordHasher
    from argon2.exceptions import InvalidHashError, VerificationError

    hasher = PasswordHasher()
    try:
        # For an unknown user, verify a dummy hash, so that the response time does not reveal which
        # users exist.
        hasher.verify(hashed or _dummy_hash(), password)
        return bool(hashed)
    except VerificationError, InvalidHashError:
        return False


_DUMMY_HASH: list[str] = []


def _dummy_hash() -> str:
    if not _DUMMY_HASH:
        from argon2 import PasswordHasher

        _DUMMY_HASH.append(PasswordHasher().hash("nobody has this password"))
    return _DUMMY_HASH[0]


class Passwords:
    """Hashes and verifies passwords off the event loop. Must be closed."""

    def __init__(self) -> None:
        self._threads: ThreadPoolExecutor | None = None
        self._waiting: list[float] = []
        """When each unfinished job was submitted; oldest first."""

    def delay_s(self) -> float:
        """Return how long the oldest job has waited that no thread has started yet."""
        if len(self._waiting) <= _THREADS:
            return 0.0
        return asyncio.get_running_loop().time() - self._waiting[_THREADS]

    async def hash(self, password: str) -> str:
        """Return the hash of a password. Raises InvalidArgumentError, OverloadedError."""
        check_password(password)
        return str(await self._run(hash_now, password))

    async def verify(self, hashed: str, password: str) -> bool:
        """Verify a password; an empty hash never matches. Raises OverloadedError."""
        if len(password.encode()) > limits.ACCESS_PASSWORD_BYTES_MAX:
            return False
        # Like an unknown user, so that the response time does not reveal who has signed on.
        hashed = "" if hashed.startswith(SIGNED_ON) else hashed
        return bool(await self._run(verify_now, hashed, password))

    async def _run(self, function: object, *args: str) -> object:
        if len(self._waiting) >= limits.ACCESS_PASSWORDS_WAITING_MAX:
            raise OverloadedError(
                "too many password checks are queued: try again in a moment",
                limit=limits.ACCESS_PASSWORDS_WAITING_MAX,
            )
        if self._threads is None:
            self._threads = ThreadPoolExecutor(_THREADS, thread_name_prefix="ssgovern-password")
        assert callable(function)
        loop = asyncio.get_running_loop()
        self._waiting.append(submitted_s := loop.time())
        try:
            return await loop.run_in_executor(self._threads, function, *args)
        finally:
            self._waiting.remove(submitted_s)

    def close(self) -> None:
        """Stop the threads after their current jobs."""
        if self._threads is not None:
            self._threads.shutdown(wait=True, cancel_futures=True)
