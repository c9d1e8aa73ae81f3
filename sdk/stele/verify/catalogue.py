"""Read entries of the catalogue, and report broken rules as errors of verification."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import msgspec

from stele.format.errors import InvalidSignedWrite
from stele.rules import changes
from stele.rules.errors import RuleBroken, Waiver
from stele.rules.table import Table, TableEntry
from stele.verify import shape
from stele.verify.errors import InvalidSignature, Malformed, Unapproved

CATALOGUE: Final = "$tables@0"
"""The table of tables. Its documents have the tables' names as keys."""

_entry_decoder = msgspec.json.Decoder(TableEntry)


def parse_table(name: str, payload: bytes, seq: int, prev_seq: int | None) -> Table:
    """Decode a revision of the catalogue in block `seq`. Raises VerificationError."""
    entry = shape.decode(_entry_decoder, payload, f"block {seq}: entry of table {name!r}")
    return table_of(name, entry, seq, prev_seq)


def table_of(name: str, entry: TableEntry, seq: int, prev_seq: int | None) -> Table:
    """Build a Table from a catalogue entry, checking the entry in isolation. Raises VerificationError."""
    with rules_checked(f"block {seq}: entry of table {name!r} in the catalogue"):
        return changes.table_of(name, entry, seq, prev_seq)


def check_change(before: Table, after: Table, seq: int) -> None:
    """Raise VerificationError if block `seq` makes a forbidden table change. Does not check signatures."""
    with rules_checked(f"block {seq}: table {before.id}"):
        changes.check_step(before, after, seq, Waiver.NONE)


@contextmanager
def rules_checked(where: str) -> Iterator[None]:
    """A context manager that converts errors of `stele.rules` to VerificationError, prefixed by `where`."""
    try:
        yield
    except RuleBroken as error:
        kind = Malformed if error.code in ("malformed", "index-exists") else Unapproved
        raise kind(f"{where}: {error.fact}") from None
    except InvalidSignedWrite as error:
        raise InvalidSignature(f"{where}: {error}") from None
