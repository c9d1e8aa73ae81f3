"""Keep a load from replacing its own records, or another file's documents by keys with the number {#}.

Equal contents pass, so that a load can be repeated.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from decimal import MAX_PREC, Context, Decimal
from hashlib import sha256
from typing import Any

import msgspec

from stele.client.bulk.lines import BulkLine, Line
from stele.client.bulk.target import BulkTarget
from stele.common.errors import InputError
from stele.common.temporary_database import file_errors, temporary_database
from stele.load.columns import stored_document
from stele.load.key_hashes import KeyHashes
from stele.rules.errors import ConstraintViolated
from stele.rules.keys import document_key

_EXACT = Context(prec=MAX_PREC, traps=[])
_WHOLE_DIGITS_MAX = 40


class _Write(msgspec.Struct):
    key: str | int | None = None
    data: Any = None
    table: str | None = None
    op: str = "put"


def _number(text: str) -> Decimal:
    """One spelling for each value, so that 2.0 equals 2, and 9.50 equals 9.5."""
    number = Decimal(text, _EXACT).normalize(_EXACT)
    return Decimal(f"{number:f}") if 0 <= number.adjusted() < _WHOLE_DIGITS_MAX else number


_decode_write = msgspec.json.Decoder(_Write, float_hook=_number).decode
_decode = msgspec.json.Decoder(float_hook=_number).decode
_encode = msgspec.json.Encoder(decimal_format="number", order="sorted").encode


def check_replacements(
    name: str, lines: Iterable[Line], hashes: KeyHashes, target: BulkTarget, *, is_numbered: bool
) -> None:
    """Raise InputError if a line would replace another content. `hashes` are those of the lines' keys.

    The lines are read only if a key may occur twice, or if numbered keys may be in the table.
    """
    if is_numbered and target.documents is None:
        raise InputError(
            f"{name}: keys with {{#}} may replace another file's documents, and you may not read the table; "
            "ask for the role reader, or give --replace if no other file has this --key-template"
        )
    held = iter(
        target.scan(hashes.prefix) if is_numbered and target.documents and hashes.prefix is not None else ()
    )
    document = next(held, None)
    if document is None and not hashes.may_repeat():
        return
    with file_errors(f"the keys of {name}"):
        contents = _Contents(name)
        for number, write in _writes(lines, target):
            contents.note(write, number)
        while document is not None:
            key, data = document
            found = contents.get(target.table, key)
            if found is not None and found[1] != _held_digest(data, target):
                raise InputError(
                    f"{name}: record {found[0]} would replace another document with the key {key!r}, because "
                    "{#} begins at 1 in every file; add a text of its own to --key-template, as in "
                    "'april-{#}', or give --replace"
                )
            document = next(held, None)


class _Contents:
    """The digest of each key's content, in a temporary file."""

    def __init__(self, name: str) -> None:
        self._name = name
        schema = "CREATE TABLE contents (name, key, number, digest, PRIMARY KEY (name, key)) WITHOUT ROWID"
        self._execute = temporary_database(self, schema).execute

    def get(self, table: str, key: str) -> tuple[int, bytes] | None:
        """The number of the first record with this key, and its digest."""
        query = "SELECT number, digest FROM contents WHERE name = ? AND key = ?"
        found: tuple[int, bytes] | None = self._execute(query, (table, key)).fetchone()
        return found

    def note(self, write: _Write, number: int) -> None:
        """Raises InputError if the key has another content already."""
        table, key, digest = str(write.table), str(write.key), _digest(write.data)
        if write.op == "delete":
            self._execute("DELETE FROM contents WHERE name = ? AND key = ?", (table, key))
        elif (earlier := self.get(table, key)) is None:
            self._execute("INSERT INTO contents VALUES (?, ?, ?, ?)", (table, key, number, digest))
        elif earlier[1] != digest:
            raise InputError(
                f"{self._name}: records {earlier[0]} and {number} differ, but have the same key "
                f"{key[:80]!r}; to keep both, choose another --key, or a --key-template with {{#}}; if the "
                "later one is a correction, give --replace"
            )


def _writes(lines: Iterable[Line], target: BulkTarget) -> Iterator[tuple[int, _Write]]:
    """The lines that have a key, with their numbers. The load reports malformed lines."""
    for number, line in enumerate(lines, start=1):
        try:
            write = _decode_write(_encode(line) if isinstance(line, BulkLine) else line)
        except (msgspec.DecodeError, RecursionError):
            continue
        write.table = write.table or target.table
        if write.key is None and write.table == target.table and isinstance(write.data, dict):
            write.key = document_key(target.declaration, write.data)
        if write.key is not None:
            yield number, write


def _held_digest(data: dict[str, Any], target: BulkTarget) -> bytes | None:
    try:
        # A client may have read decimals and times as Python's types.
        stored = stored_document(target.declaration, data, None) if target.declaration else data
    except (ConstraintViolated, ValueError):  # It was written before the declaration.
        return None
    return _digest(_decode(_encode(stored)))


def _digest(data: Any) -> bytes:
    return sha256(_encode(data)).digest()
