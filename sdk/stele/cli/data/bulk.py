"""`stele bulk`: load many documents from a file."""

from __future__ import annotations

import shlex
import subprocess
import sys
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Annotated, Any

from cyclopts import Parameter

from stele.cli.options.connection import SESSION, Flag, InputArgument, Output, Session
from stele.cli.options.signing_keys import AUTHOR, Author
from stele.cli.process.exits import Exit, complain
from stele.cli.terminal.progress import progress_bar
from stele.client import Acknowledgement, BulkReport, IdempotencyKeyReused, Ledger, LinesRefused, SteleError
from stele.client.bridge import blocking
from stele.client.bulk.lines import Line
from stele.client.session import idempotency_key_of
from stele.common.errors import InputError
from stele.format.visible import make_visible
from stele.load.options import LoadOptions
from stele.load.records import LastRecordCut, Records
from stele.query.syntax.declarations import create_table_text

REFUSALS_SHOWN_MAX = 10


@dataclass(frozen=True, kw_only=True)
class _Flags(LoadOptions):
    """The options as flags. Only the one that is on by default has a negative form."""

    refuse_growth: Annotated[bool, Parameter(negative="--no-refuse-growth")] = True


_DEFAULTS = _Flags()


def bulk(
    ledger: str,
    table: str,
    file: InputArgument,
    /,
    *,
    flags: Annotated[_Flags, Parameter(name="*", negative="")] = _DEFAULTS,
    declare: Flag = False,
    idempotency_key: str | None = None,
    author: Author = AUTHOR,
    session: Session = SESSION,
) -> int:
    """Load many documents from CSV, JSON, xlsx or Parquet.

    The load resumes after disconnects. Refused records do not stop it, but the ledger's quota does. In both
    cases, the command ends with exit code 4. To finish an interrupted load, or to load corrected records,
    repeat the command with the flags that it printed: nothing is written twice. Correct records in place; do
    not remove any.

    Columns get the types that the table declares, or else those that it already holds. In a new column,
    integers and amounts such as 9.50 become numbers, and codes such as 007 stay text. A file that does not
    fit, or that has two readings, is refused before any of it is written, and the error names the flag that
    decides. The file may be compressed with gzip. Standard input is read to its end first.

    Parameters
    ----------
    file
        The file; - is standard input.
    declare
        Print a CREATE TABLE statement that fits the file, and write nothing.
    idempotency_key
        Identifies this load, so that it can be finished later; by default random. A job that may be killed
        before it prints the key needs its own.
    """
    records = Records(file, flags, warn=complain)
    if declare:
        sys.stdout.write(make_visible(create_table_text(table, records.propose(), False)) + "\n")
        return Exit.OK
    load_key, signer = idempotency_key_of(idempotency_key, expires=False), author.key()
    started = is_sent = False

    def sent(lines: Iterable[Line]) -> Iterator[Line]:
        nonlocal is_sent
        for line in lines:
            is_sent = True
            yield line

    def acknowledged(acknowledgements: list[Acknowledgement]) -> None:
        nonlocal started
        started = True
        bar.update(acknowledgements[-1].line, completed=source.position_bytes())

    try:
        with (
            records.open() as source,
            progress_bar("loading", "documents", total=source.size_bytes) as bar,
            session.open() as client,
        ):
            reached = client.ledger(ledger, signer=signer)
            records.follow(blocking(Ledger._bulk_target, stepwise=True)(reached, table))
            try:
                report = reached.bulk(
                    sent(records.lines(source)),
                    table=table,
                    idempotency_key=load_key,
                    on_acknowledged=acknowledged,
                )
            except LinesRefused as refused:
                report = refused.report
    except BaseException as error:
        if isinstance(error, IdempotencyKeyReused) and records.inferred:
            complain(
                "if the line has not changed, a correction has changed the type of a CSV column: repeat the "
                "load with the flags --inferred that it printed at first"
            )
        # Lines may be committed before their acknowledgement arrives.
        is_in_doubt = isinstance(error, SteleError) and error.may_have_happened
        may_have_loaded = started or (
            is_sent and (is_in_doubt or isinstance(error, InputError | KeyboardInterrupt))
        )
        if isinstance(error, IdempotencyKeyReused | LastRecordCut):
            complain("what was loaded stays, and a load with another key writes those records a second time")
        elif may_have_loaded:
            complain(
                f"what was loaded stays; repeat with {_repeat_flags(load_key, records)} to load the rest"
            )
        raise
    if records.added_bytes:
        complain(f"repeat with {_repeat_flags(load_key, records)} to load the rest")
    return _print_report(report, records, session)


def _print_report(report: BulkReport, records: Records, output: Output) -> int:
    refused = records.refusals(report)
    item: dict[str, Any] = {
        "accepted": report.accepted,
        "refused": report.refused,
        "duplicates": report.duplicates,
        "reconnections": report.reconnections,
        "idempotency_key": report.idempotency_key,
        "replaced": report.replaced,
        "left_out": records.left_out,
    }
    if output.format == "json":
        item["refusals"] = refused
    output.printer().item(item)
    sys.stdout.flush()
    for refusal in refused[:REFUSALS_SHOWN_MAX]:
        complain(f"record {refusal.line} was refused: {refusal.problem.detail}")
    if report.refused > REFUSALS_SHOWN_MAX:
        complain(f"{report.refused - REFUSALS_SHOWN_MAX} more records were refused")
    if report.refused:
        again = _repeat_flags(report.idempotency_key, records)
        complain(f"correct them in place, and repeat with {again} to load only them")
    return Exit.REFUSED if report.refused else Exit.OK


def _repeat_flags(load_key: str, records: Records) -> str:
    """The flags that repeat a load, to add to its command."""
    flags = ["--idempotency-key", load_key, *(f"--inferred={each}" for each in records.inferred)]
    return subprocess.list2cmdline(flags) if sys.platform == "win32" else shlex.join(flags)
