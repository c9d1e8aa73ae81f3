"""SQLite databases for intermediate results that may not fit in memory."""

from __future__ import annotations

import sqlite3
import weakref
from collections.abc import Iterator
from contextlib import contextmanager


class TemporaryFileFailed(OSError):
    """A temporary file cannot be written or read. The input is not at fault."""


def temporary_database(owner: object, schema: str) -> sqlite3.Connection:
    """A database with one table, which lives as long as `owner`."""
    # Without a name, SQLite creates the file only when its cache is full, and deletes it itself.
    database = sqlite3.connect("", check_same_thread=False)
    weakref.finalize(owner, database.close)
    database.execute("PRAGMA journal_mode = OFF")
    database.execute(schema)
    return database


@contextmanager
def file_errors(what: str) -> Iterator[None]:
    """Context manager: convert SQLite's storage errors to OSError. `what` names the data for the message."""
    try:
        yield
    except (sqlite3.IntegrityError, sqlite3.ProgrammingError):
        raise
    except sqlite3.DatabaseError as error:
        raise TemporaryFileFailed(
            f"cannot keep {what} in a temporary file: {error}; set TMPDIR to a writable directory with free "
            "space"
        ) from error
