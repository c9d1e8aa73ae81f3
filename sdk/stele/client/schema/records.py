"""The records of a ledger's schema files, and their comparison with a folder."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from stele.client.errors import Conflict
from stele.client.schema.effects import Effect, Tables, has_happened
from stele.client.schema.files import Script, hash_with
from stele.wire.schema_claims import RECORDS


class Begun(msgspec.Struct, frozen=True):
    """An unfinished statement that began at block `seq`.

    It is DDL with the expected `effects`, or a batched UPDATE or DELETE of `table_id`.
    """

    hash: str
    seq: int
    effects: str = "[]"
    """The expected schema changes.

    As JSON text, because declarations may nest more deeply than documents.
    """
    table_id: str = ""
    after_key: str | None = None
    later_hash: str = ""
    """The hash of the statements that follow a batched UPDATE or DELETE.

    If they are unchanged, the batched statement was not moved, so it can be resumed with an edited text.
    """

    def expected(self) -> list[Effect]:
        return msgspec.json.decode(self.effects, type=list[Effect])

    def is_shown_by(self, tables: Tables) -> bool:
        """Whether the table definitions show that this DDL statement has made at least its first change."""
        return any(has_happened(each, tables, self.seq) for each in self.expected()[:1])


class Record(msgspec.Struct, frozen=True):
    """The progress of one SQL file, as stored in the ledger.

    `sha256` is set once the file is applied. `turn` is a counter that makes each revision differ.
    """

    file: str
    turn: int = 0
    sha256: str = ""
    done: int = 0
    done_hash: str = ""
    begun: Begun | None = None

    @property
    def has_progress(self) -> bool:
        """Whether some of the SQL file is known to have run, without inspecting the tables."""
        return bool(self.sha256 or self.done or self.is_filling)

    @property
    def is_filling(self) -> bool:
        """Whether a batched UPDATE or DELETE has committed only some of its batches."""
        return self.begun is not None and self.begun.after_key is not None

    @property
    def is_blank(self) -> bool:
        """Whether no statement of the SQL file has run or is recorded as started."""
        return not self.has_progress and self.begun is None

    @property
    def is_in_doubt(self) -> bool:
        """Whether the SQL file's first statement is recorded as started, but its outcome is not recorded."""
        return not self.has_progress and self.begun is not None


def record_of(data: Any) -> Record:
    try:
        return msgspec.convert(data, Record)
    except msgspec.ValidationError as error:
        raise Conflict(f"table {RECORDS} has a document that is not a file's record: {error}") from error


def check_unchanged(script: Script, record: Record) -> None:
    """Raise Conflict if the applied part of a file has changed."""
    if record.sha256 not in ("", script.sha256):
        raise Conflict(f"{script.name} has changed since it was applied: restore it, and add a new file")
    if record.done > len(script.units) or script.hashes[record.done] != record.done_hash:
        raise Conflict(
            f"{script.name} is applied up to statement {record.done}, and that part has changed: restore it"
        )


def _check_fill_stays(script: Script, record: Record, pending: Sequence[Script]) -> None:
    """Raise Conflict if a partly applied UPDATE or DELETE is now in another file: rows would change twice."""
    if record.begun is None or not record.is_filling or record.begun.hash in script.hashes:
        return
    for other in pending:
        hashes = (hash_with(record.done_hash, unit) for unit in other.units)
        if other is not script and record.begun.hash in hashes:
            raise Conflict(
                f"statement {record.done + 1} of {script.name} is partly applied, and {other.name} would "
                "change the finished rows twice: restore the statement in its place, and correct the failing "
                f"rows with `stele query`. If it must run twice, apply the folder without {other.name} first"
            )


def compare(scripts: Sequence[Script], ran: Mapping[str, Record]) -> tuple[list[Script], list[Record]]:
    """Return (scripts still to apply, records of files that ran and are numbered after all `scripts`).

    If the second list is not empty, every script has run with the same text. Raises Conflict if the scripts
    contradict the ledger's records.
    """
    missing = sorted(ran.keys() - {each.key for each in scripts}, key=int)
    pending = [each for each in scripts if each.key not in ran or not ran[each.key].sha256]
    if missing and (pending or not scripts or int(missing[0]) < int(scripts[-1].key)):
        names = ", ".join(ran[key].file for key in missing)
        raise Conflict(
            f"the ledger has run files that the folder lacks: {names}. Restore them; "
            "to give up a failed file, delete only its unapplied statements"
        )
    last = max(map(int, ran), default=0)
    for script in scripts:
        if script.key in ran:
            check_unchanged(script, ran[script.key])
            _check_fill_stays(script, ran[script.key], pending)
        elif int(script.key) < last:
            advice = "give it a higher number"
            if not ran[str(last)].sha256:
                advice += f". File {last} is unfinished: if its rows need a repair, use `stele query`"
            raise Conflict(f"{script.name} is new, but file {last} has run: {advice}")
    return pending, [ran[key] for key in missing]
