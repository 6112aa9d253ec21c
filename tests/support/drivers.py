"""Opens a test database through each library that the barrier supports."""

from __future__ import annotations

import sqlite3
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, closing
from typing import Any, NamedTuple

import aiosqlite
import asyncpg
import psycopg
import sqlalchemy
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session, scoped_session, sessionmaker

from ssgovern.sdk.transactions.sync_adapter import resolved


class SqliteFile(NamedTuple):
    """What these tests use of `Database`."""

    name: str
    kind: str = "sqlite"

    def connect(self, *, autocommit: bool = True) -> sqlite3.Connection:
        return sqlite3.connect(self.name, timeout=60, isolation_level=None if autocommit else "")


def query(database: Any, *statements: str) -> list[tuple[Any, ...]]:
    with closing(database.connect()) as connection, closing(connection.cursor()) as cursor:
        for statement in statements:
            cursor.execute(statement)
        return list(cursor.fetchall()) if cursor.description else []


Execute = Callable[[str], Awaitable[object]]


@asynccontextmanager
async def connected(database: Any, library: str) -> AsyncIterator[tuple[Any, Execute]]:
    """Yield a library's connection, and a function that runs a statement on it."""
    async with AsyncExitStack() as stack:
        db: Any
        if library.startswith("SQLAlchemy"):
            _, face, driver, *level = library.split()
            url = f"sqlite:///{database.name}" if database.kind == "sqlite" else database.url
            url = url.replace(":", f"+{driver}:", 1)
            engine: Any = (create_async_engine if "Async" in face else sqlalchemy.create_engine)(
                url, **({"isolation_level": level[0]} if level else {})
            )
            stack.push_async_callback(lambda: resolved(engine.dispose()))
            faces = {
                "Session": Session,
                "AsyncSession": AsyncSession,
                "scoped_session": lambda bind: scoped_session(sessionmaker(bind)),
            }
            db = faces[face](engine) if face in faces else await resolved(engine.connect())
            stack.push_async_callback(lambda: resolved(db.close()))
            yield db, lambda sql: resolved(db.execute(sqlalchemy.text(sql)))
            return
        match library:
            case "Django" | "Django manual":
                from django.db import connections

                db = connections[database.kind]
                stack.callback(db.close)
                db.set_autocommit(library == "Django")
                yield db, lambda sql: resolved(db.cursor().execute(sql))
                return
            case "sqlite3 always open" | "sqlite3 never open":
                opened = sqlite3.connect(database.name, timeout=60, autocommit="never" in library)
                db = stack.enter_context(closing(opened))
            case "asyncpg":
                pool = asyncpg.create_pool(database.url, min_size=1, max_size=1)
                db = await stack.enter_async_context(
                    (await stack.enter_async_context(pool)).acquire()
                )
            case "aiosqlite":
                db = await stack.enter_async_context(aiosqlite.connect(database.name))
            case "psycopg async":
                db = await psycopg.AsyncConnection.connect(
                    database.url, row_factory=psycopg.rows.dict_row
                )
                stack.push_async_callback(db.close)
            case _:
                db = stack.enter_context(closing(database.connect(autocommit="auto" in library)))
        yield (
            db,
            lambda sql: resolved(db.query(sql) if database.kind == "mysql" else db.execute(sql)),
        )
