"""Times the commands of redis-py, which has no events for them, by wrapping its public methods."""

from __future__ import annotations

import functools
import inspect
import re
import time
from collections.abc import Callable
from importlib import import_module
from typing import Any

from ssgovern.sdk.telemetry.statements import STATEMENTS, Database, database_at

_LEFT_OUT = frozenset((
    "AUTH", "HELLO", "CLIENT", "COMMAND", "CLUSTER", "SENTINEL", "SELECT", "READONLY", "ASKING",
    "BLPOP", "BRPOP", "BRPOPLPUSH", "BLMOVE", "BLMPOP", "BZPOPMIN", "BZPOPMAX", "BZMPOP",
    "XREAD", "XREADGROUP", "WAIT", "WAITAOF", "MONITOR", "SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE",
))  # fmt: skip
"""The commands by which a driver sets up its connections, and those whose duration is a wait."""
_NAME = re.compile(r"[A-Za-z][A-Za-z._]{1,31}(?= |\Z)").match
_PIPELINE = "PIPELINE"


def record_commands() -> None:
    """Report the Redis commands of this process, without their keys and values.

    It applies to all blocking and asynchronous clients of redis-py, including those that Django's
    cache creates. A pipeline counts as one call. Calling this function again does nothing.
    """
    for package in ("redis", "redis.asyncio"):
        client, cluster = import_module(f"{package}.client"), import_module(f"{package}.cluster")
        _wrap(client.Redis, "execute_command")
        _wrap(client.Pipeline, "immediate_execute_command")
        _wrap(client.Pipeline, "execute", _PIPELINE)
        _wrap(cluster.RedisCluster, "execute_command")
        _wrap(cluster.ClusterPipeline, "execute", _PIPELINE)


@functools.cache
def _wrap(kind: type, method: str, name: str = "") -> None:
    original: Callable[..., Any] = getattr(kind, method)

    def blocking(client: Any, /, *args: Any, **options: Any) -> Any:
        started_s = time.monotonic()
        try:
            result = original(client, *args, **options)
        except BaseException as error:
            _record(client, name or _name_in(args), started_s, error)
            raise
        _record(client, name or _name_in(args), started_s, None)
        return result

    async def awaiting(client: Any, /, *args: Any, **options: Any) -> Any:
        started_s = time.monotonic()
        try:
            result = await original(client, *args, **options)
        except BaseException as error:
            _record(client, name or _name_in(args), started_s, error)
            raise
        _record(client, name or _name_in(args), started_s, None)
        return result

    wrapper = awaiting if inspect.iscoroutinefunction(inspect.unwrap(original)) else blocking
    setattr(kind, method, functools.wraps(original)(wrapper))


def _name_in(args: tuple[Any, ...]) -> str:
    """Return the first word only, because a program may pass a whole command as one text."""
    first = args[0] if args else ""
    found = _NAME(first[:40].decode("latin-1") if isinstance(first, bytes) else str(first))
    return found[0].upper() if found else "OTHER"


def _record(client: Any, name: str, started_s: float, error: BaseException | None) -> None:
    if name not in _LEFT_OUT:
        STATEMENTS.record_command(_database(*_place_of(client)), name, started_s, error)


def _place_of(client: Any) -> tuple[object, object]:
    """Return a server's host and port, a cluster's first node, or the name of Sentinel's master."""
    if (pool := getattr(client, "connection_pool", None)) is not None:
        if master := getattr(pool, "service_name", ""):
            return master, None
        settings = getattr(pool, "connection_kwargs", {})
        return settings.get("host"), settings.get("port", 6379)
    nodes = getattr(getattr(client, "cluster_client", client), "nodes_manager", None)
    host, _, port = min(list(getattr(nodes, "startup_nodes", ())), default="").rpartition(":")
    return host, port


@functools.lru_cache(maxsize=256)
def _database(host: object, port: object) -> Database:
    return database_at("redis", host, port, "redis")
