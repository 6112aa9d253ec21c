"""Makes slow transfers from SQLAlchemy's database to Django's, as ../transactions.py describes."""

from __future__ import annotations

import os
import random
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import django.conf
import django.db
import sqlalchemy.orm

import ssgovern

_PAUSE_S = 0.5
django.conf.settings.configure(
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "python_west"}}
)
session = sqlalchemy.orm.sessionmaker(sqlalchemy.create_engine("postgresql+psycopg:///python_east"))
registry = ssgovern.blocking.connect()
registry.open()
east = registry.resource("bank.east", database=session)
west = registry.resource("bank.west", database=lambda: django.db.connection)


def book(db: Any, move: Any, sign: int) -> None:
    amount = sign * move["amount"]
    for statement in (
        f"update account set balance = balance + {amount} where id = {random.randrange(1000)}",
        f"insert into ledger (transfer, amount) values ('{move['id']}', {amount})",
    ):
        if isinstance(db, sqlalchemy.orm.Session):
            db.execute(sqlalchemy.text(statement))
        else:
            db.cursor().execute(statement)
    time.sleep(_PAUSE_S)


@east.do
@east.undo
@east.confirm
def withdraw(step: ssgovern.Step, db: Any) -> None:
    book(db, step.json, {"do": -1, "undo": 1, "confirm": 0}[step.order])


@west.do
@west.undo
@west.confirm
def deposit(step: ssgovern.Step, db: Any) -> None:
    move = step.json
    signs = {"confirm": 1} if move["kind"] == "tcc" else {"do": 1, "undo": -1}
    book(db, move, signs.get(step.order, 0))
    if move["amount"] % 5 == 0:
        raise ssgovern.Refused("the account is closed")


def saga(move: Any) -> str:
    outcome = registry.saga(move["id"], [("bank.east", move), ("bank.west", move)])
    return "committed" if outcome.committed else "undone" if outcome.undone else "unknown"


def tcc(move: Any) -> str:
    with registry.transaction("transfer"):
        east.join(move)
        west.join(move)
    return "committed"


def message(move: Any) -> str:
    with session() as db, east.message(move["id"], [("bank.west", move)], db):
        book(db, move, -1)
        if move["amount"] % 5 == 0:
            raise ssgovern.Refused("no funds")
    return "committed"


def work(transfer: Callable[[Any], str]) -> None:
    while True:
        move = {
            "kind": transfer.__name__,
            "id": os.urandom(8).hex(),
            "amount": random.randint(1, 49),
        }
        try:
            told = "idle" if Path(os.environ["IDLE_FILE"]).exists() else transfer(move)
        except ssgovern.Refused:
            told = "undone"
        except (ssgovern.SsGovernError, sqlalchemy.exc.DBAPIError, django.db.Error) as error:
            os.write(2, f"{error!r}\n".encode())
            told = "unknown"
        # Django does this at the end of each request.
        django.db.close_old_connections()
        os.write(1, f"{move['kind']}: {told} {move['id']}\n".encode())
        time.sleep(_PAUSE_S)


for transfer in (saga, tcc, message):
    threading.Thread(target=work, args=[transfer]).start()
threading.Event().wait()
