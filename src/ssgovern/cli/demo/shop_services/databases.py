"""The services' own databases: SQLite files in the folder `SHOP_DATA`."""

import os
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path


@contextmanager
def database(name: str) -> Iterator[sqlite3.Connection]:
    """Connect to a database. Outside a transaction, each statement commits by itself."""
    path = Path(os.environ.get("SHOP_DATA", ".")) / f"{name}.db"
    with closing(sqlite3.connect(path, timeout=60, isolation_level=None)) as db:
        # The data must survive a killed process, but not a power cut.
        db.execute("pragma synchronous = off")
        yield db
