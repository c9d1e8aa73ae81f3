"""The differences between a snapshot of PostgreSQL and the ledger, in bounded memory."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from hashlib import sha256
from typing import Any, Literal, NamedTuple, Self, TypeVar

from stele.client import Ledger
from stele.common.temporary_database import file_errors, temporary_database
from stele.format.canonical import canonicalize
from stele.source import erasures
from stele.source.database import blocking, in_thread
from stele.source.pgoutput import Texts
from stele.source.reasons import Reason
from stele.source.rows import Converter, ValueMissing
from stele.source.snapshots import Snapshot
from stele.source.state import Followed

T = TypeVar("T")

HASH_LENGTH = 32
"""The length of the row hash that ends each key of an insert-only table."""

_WHAT = "the rows to compare"

# Both sides are appended and sorted once, because keys arrive in any order. In `ledger`, the last row of a
# key counts, and its digest is NULL if its content was erased. `aliases` has other keys of the snapshot's
# rows, under which they may have been erased. Two rows can share a key if an encoding has two codes for one
# character: one of them is then missing.
_DIFFERENCES = """
CREATE TABLE found AS WITH current AS (
    SELECT name, key, max(rowid) AS recorded, is_put, digest FROM ledger GROUP BY name, key
), paired AS (
    SELECT name, key, max(is_put) AS is_put, max(digest) AS digest, max(recorded) AS recorded,
        max(copied) AS copied, max(place) AS place, count(place) AS copies
    FROM (
        SELECT name, key, is_put, digest, recorded, NULL AS copied, NULL AS place FROM current
        UNION ALL SELECT name, key, 0, NULL, NULL, digest, rowid FROM snapshot
    ) GROUP BY name, key
)
SELECT name, key, place, recorded, is_put AND digest IS NULL AS is_erased, is_put AND copies < 2 AS is_put,
    EXISTS (SELECT 1 FROM erased WHERE (name, key) = (paired.name, paired.key))
        OR place IN (SELECT place FROM aliases JOIN erased USING (name, key)) AS has_erasure
FROM paired WHERE (is_put OR copies) AND (NOT is_put OR digest IS NULL OR digest IS NOT copied OR copies > 1)
"""
_FOUND = f"""
SELECT is_erased, found.is_put, has_erasure, place, found.name, found.key, snapshot.data, ledger.data,
    partition_oid, place IS NULL AND has_erasure AND NOT EXISTS (
        SELECT 1 FROM aliases
        WHERE name = found.name AND key IN (found.key, substr(found.key, -{HASH_LENGTH}))
    )
FROM found LEFT JOIN snapshot ON snapshot.rowid = place LEFT JOIN ledger ON ledger.rowid = recorded
ORDER BY found.rowid
"""  # noqa: S608 - a constant
_LAST_PUTS = """
SELECT name, key, max(rowid), digest IS NULL, is_marked FROM ledger
WHERE is_put AND (name, key) IN (SELECT name, key FROM ledger WHERE digest IS NULL OR is_marked) GROUP BY 1, 2
"""
# Of the rows with one hash, the n-th of the snapshot gets the key of the n-th in the ledger.
_PAIR = f"""
WITH current AS (
    SELECT key, max(rowid), is_put, digest, data, substr(key, -{HASH_LENGTH}) AS hash FROM ledger
    WHERE name = :name GROUP BY key
), recorded AS MATERIALIZED (
    SELECT key, hash, row_number() OVER (
        PARTITION BY hash ORDER BY digest IS NULL, sort_key(digest, data, NULL)
    ) AS number FROM current WHERE is_put
), copied AS MATERIALIZED (
    SELECT rowid AS place, substr(key, -{HASH_LENGTH}) AS hash, row_number() OVER (
        PARTITION BY substr(key, -{HASH_LENGTH}) ORDER BY sort_key(digest, data, partition_oid)
    ) AS number
    FROM snapshot WHERE name = :name
)
UPDATE snapshot SET key = recorded.key FROM copied JOIN recorded USING (hash, number)
WHERE snapshot.rowid = place
"""  # noqa: S608 - a constant
_ALIAS = (
    f"INSERT OR IGNORE INTO erased SELECT :name, substr(key, -{HASH_LENGTH}) FROM erased WHERE name = :name"  # noqa: S608
)

Kind = Literal["missing", "extra", "altered", "erased"]


class Difference(NamedTuple):
    """A row that differs between PostgreSQL and the ledger.

    It is "missing" from the ledger, "extra" in the ledger, "altered", or "erased" in the ledger. `data` is
    the document for PostgreSQL's row and `recorded` is the ledger's, if documents were kept. `is_lost`: the
    document is wholly or partly erased, and matches no PostgreSQL row by the row's current or former key.
    """

    kind: Kind
    table: str
    key: str
    data: bytes | None
    recorded: bytes | None = None
    partition_oid: int | None = None
    is_lost: bool = False


class Recorded(NamedTuple):
    """A revision in the ledger. `data` is canonical JSON, or None for a delete and for erased content."""

    table: str
    key: str
    is_put: bool
    data: bytes | None


def placed_key(lsn: int, number: int, row_hash: str) -> str:
    """The key of a row in an insert-only table, where equal rows can occur."""
    return f"{lsn:016X}.{number:08X}-{row_hash}"


def copied_key(snapshot: Snapshot, number: int, row_hash: str) -> str:
    """The document key for a row that is copied from a snapshot of an insert-only table.

    The LSN in the key is odd, so it cannot equal the commit LSN in a streamed row's key.
    """
    return placed_key(snapshot.lsn - 1, number, row_hash)


class Differences:
    """Compares PostgreSQL's rows with the ledger's documents in a temporary SQLite file.

    Load both sides in any order, call `find`, then iterate. All methods raise OSError. `keeps_data` stores
    whole documents, not only their digests. `sparse` is `Settings.sparse_fields`.
    """

    def __init__(self, *, keeps_data: bool = False, sparse: Mapping[str, set[str]] = {}) -> None:
        self.rows: dict[str, int] = {}
        self._keeps_data, self._sparse = keeps_data, sparse
        with file_errors(_WHAT):
            database = temporary_database(
                self, "CREATE TABLE snapshot (name, key, digest, data, partition_oid)"
            )
            database.execute("CREATE TABLE ledger (name, key, is_put, digest, is_marked, data)")
            database.execute("CREATE TABLE aliases (name, key, place)")
            database.execute("CREATE TABLE erased (name, key, PRIMARY KEY (name, key)) WITHOUT ROWID")
        self._database = database

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._database.close()

    async def in_thread(self, call: Callable[..., T], *arguments: Any) -> T:
        """Run `call` in a thread. Cancelling interrupts SQLite and waits for the thread."""
        return await in_thread(partial(call, *arguments), self._database.interrupt)

    async def read_table(
        self, snapshot: Snapshot, name: str, entry: Followed, key_secret: bytes | None, has_erasures: bool
    ) -> None:
        """Load PostgreSQL's rows for the ledger table `name`. Raises Unread and Yielded."""
        converter, database = Converter(snapshot.table(entry), key_secret=key_secret), self._database
        keys = [*entry.former_keys, *[entry.key] * entry.is_insert_only] if has_erasures else []
        aliases = [converter.with_key(each) for each in keys if converter.table.fields.keys() >= {*each}]
        with_partitions = (
            bool(entry.reason and entry.reason.partitions) and snapshot.catalogue.tables[entry.oid].may_read
        )
        rows = 0

        def add(texts: Texts) -> None:
            nonlocal rows
            key, _, data = converter.row(texts)
            key = copied_key(snapshot, rows, key) if entry.is_insert_only else key
            is_kept = self._keeps_data or (has_erasures and len(data) >= erasures.MARKED_SIZE_BYTES_MIN)
            partition_oid = int(texts[-1] or 0) if with_partitions else None
            row = name, key, _digest(data), data if is_kept else None, partition_oid
            place = database.execute("INSERT INTO snapshot VALUES (?, ?, ?, ?, ?)", row).lastrowid
            for each in aliases:
                with suppress(ValueMissing):  # A row with a null never had that key.
                    database.execute("INSERT INTO aliases VALUES (?, ?, ?)", (name, each.key(texts), place))
            rows += 1

        with file_errors(_WHAT):
            await blocking(
                snapshot.connection, lambda _: snapshot.read(entry, add, with_partitions=with_partitions)
            )
        self.rows[name] = rows

    def add_recorded(self, revisions: Iterable[Recorded]) -> None:
        """Load revisions as the ledger's side of the comparison. Pass each key's revisions oldest first."""
        rows = []
        for name, key, is_put, stored in revisions:
            is_marked = stored is not None and erasures.is_marked(stored)
            # In a marked document, an absent field may be the new name of an erased one.
            fields = None if is_marked else self._sparse.get(name)
            data = _with_nulls(stored, fields) if stored and fields else stored
            digest = _digest(data) if data is not None else None if is_put else b""
            rows.append(
                (name, key, is_put, digest, is_marked, data if is_marked or self._keeps_data else None)
            )
        with file_errors(_WHAT):
            self._database.executemany("INSERT INTO ledger VALUES (?, ?, ?, ?, ?, ?)", rows)

    def row_keys(self) -> list[str]:
        """The document keys of the PostgreSQL rows loaded for this comparison."""
        with file_errors(_WHAT):
            return [key for (key,) in self._database.execute("SELECT key FROM snapshot")]

    def forget_unread(self) -> None:
        """Stop reporting ledger documents for which no PostgreSQL row was loaded.

        Call this after `find` if only some rows were read, so that the unread rows do not look deleted.
        """
        with file_errors(_WHAT):
            self._database.execute("DELETE FROM found WHERE place IS NULL")

    def forget_recorded(self, name: str) -> None:
        with file_errors(_WHAT):
            self._database.execute("DELETE FROM ledger WHERE name = ?", (name,))

    async def find(self, ledger: Ledger, entries: dict[str, Followed]) -> None:
        """Compute the differences between the loaded PostgreSQL rows and ledger documents.

        The caller must also have loaded the erasures of other ledger tables that held the same rows
        (`Followed.relatives`).
        """
        database = self._database
        with file_errors(_WHAT):
            for name, key, _, is_erased, is_marked in await self.in_thread(database.execute, _LAST_PUTS):
                if is_erased or (is_marked and await erasures.has_erasure(ledger, name, key)):
                    database.execute("INSERT INTO erased VALUES (?, ?)", (name, key))
            await self.in_thread(self._pair, entries)

    def _pair(self, entries: dict[str, Followed]) -> None:
        database = self._database
        inherit = "INSERT OR IGNORE INTO erased SELECT ?, key FROM erased WHERE name = ?"
        for name, entry in entries.items():
            database.executemany(inherit, [(name, each) for each in entry.relatives])
            if entry.is_insert_only:
                reason = entry.reason if self._keeps_data else None
                database.create_function("sort_key", 3, partial(_sort_key, reason))
                database.execute(_ALIAS, {"name": name})
                database.execute(_PAIR, {"name": name})
        database.execute("CREATE INDEX by_key ON aliases (name, key)")
        database.execute(_DIFFERENCES)
        others = "DELETE FROM found WHERE name NOT IN (SELECT value FROM json_each(?))"
        database.execute(others, (json.dumps([*entries]),))

    def __iter__(self) -> Iterator[Difference]:
        with file_errors(_WHAT):
            for is_erased, is_put, has_erasure, place, *members in self._database.execute(_FOUND):
                found = Difference(
                    "missing" if not is_put else "extra" if place is None else "altered", *members
                )
                if is_erased or (found.kind == "missing" and has_erasure):
                    found = found._replace(kind="erased")
                elif found.kind == "altered" and has_erasure and found.data and found.recorded:
                    data = erasures.with_marks(found.data, found.recorded)
                    found = found._replace(kind="erased" if data == found.recorded else "altered", data=data)
                yield found


def _sort_key(
    reason: Reason | None, digest: bytes | None, data: bytes | None, partition_oid: int | None
) -> bytes:
    """A content-based sort key, used to match an insert-only table's rows with equal ledger documents.

    It ignores the columns that are expected to differ (`reason.fields`). Rows of new partitions sort last.
    """
    if reason is None or data is None:
        return digest or b""
    kept = {name: value for name, value in json.loads(data).items() if name not in reason.fields}
    return bytes([partition_oid in reason.partitions]) + ascii(kept).encode()


def _with_nulls(data: bytes, fields: set[str]) -> bytes:
    document = json.loads(data)
    return data if fields <= document.keys() else canonicalize(dict.fromkeys(fields) | document)


def _digest(data: bytes) -> bytes:
    return sha256(data).digest()
