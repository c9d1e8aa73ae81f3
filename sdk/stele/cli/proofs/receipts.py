"""`stele receipt`: fetch and timestamp receipts, which are proofs that can be verified offline."""

from __future__ import annotations

from pathlib import Path

from cyclopts import App
from msgspec import UNSET

from stele.cli.connectors.source_time import NOW, SourceMoment, tables_in
from stele.cli.data.key_hints import hinting_at_key
from stele.cli.data.queries import (
    QueryTimeout,
    check_cosigned,
    showing_warnings,
    statement_text,
    value_of,
)
from stele.cli.offline.checks import OF_EARLIER_VERSION
from stele.cli.offline.inputs import read_authorities
from stele.cli.options.connection import CONNECTION, Connection, File, Flag, InputArgument
from stele.cli.process.exits import Exit, UsageError, complain
from stele.cli.series.option import OfSeries, hinting_at_series
from stele.cli.series.queries import check_for_series, write_receipt
from stele.client.queries.changes import quoted
from stele.common.files import write_whole
from stele.common.outputs import output_file
from stele.load.sources import read_whole
from stele.verify.limits import RECEIPT_SIZE_BYTES_MAX
from stele.verify.receipt import parse_receipt

receipt_app = App(name="receipt", help="Receipts: proofs in one file that anybody can check offline.")


@receipt_app.command(name="get")
def get_receipt(
    ledger: str,
    table: str,
    key: str,
    /,
    *,
    version: int | None = None,
    as_of_seq: int | None = None,
    as_of: str | None = None,
    as_of_source_time: str | None = None,
    history: Flag = False,
    without_data: Flag = False,
    file: File = None,
    connection: Connection = CONNECTION,
) -> None:
    """Get and check a receipt of the current document, or of its absence.

    Parameters
    ----------
    version
        A receipt of this version instead.
    as_of_seq
        A receipt as of this block instead.
    as_of
        A receipt as of this time instead.
    as_of_source_time
        A receipt as of this commit time in PostgreSQL instead, for a mirrored table.
    history
        A receipt of the complete history instead.
    without_data
        Leave out the content, which the role auditor may not read. For the current document only.
    """
    with connection.open(first_use=True) as client, hinting_at_key(client, ledger, table, key):
        connection.trusted_key(client, ledger)
        moment = SourceMoment(as_of_seq=as_of_seq, as_of=as_of, as_of_source_time=as_of_source_time)
        with showing_warnings():
            past = moment.resolved(client.ledger(ledger), [quoted(table)])
        text = client.ledger(ledger).receipt(
            table,
            key,
            version=version,
            as_of_seq=past.as_of_seq,
            as_of=past.as_of,
            history=history,
            data=not without_data,
            warn=lambda notice: complain(f"warning: {notice}"),
        )
    with output_file(file, "a receipt") as out:
        out.write(text)


@receipt_app.command(name="block")
def get_block_receipt(
    ledger: str, seq: int, /, *, file: File = None, connection: Connection = CONNECTION
) -> None:
    """Get and check a receipt of a block with all its revisions."""
    with connection.open(first_use=True) as client:
        connection.trusted_key(client, ledger)
        text = client.ledger(ledger).block_receipt(seq)
    with output_file(file, "a receipt") as out:
        out.write(text)


@receipt_app.command(name="query")
def get_query_receipt(
    ledger: str,
    statement: InputArgument,
    /,
    *parameters: str,
    series: OfSeries = False,
    cosigned: Flag = False,
    query_timeout_s: QueryTimeout = None,
    moment: SourceMoment = NOW,
    file: File = None,
    connection: Connection = CONNECTION,
) -> int:
    """Get and check a receipt of a query's complete answer, such as a closing balance.

    Without --cosigned, the query needs a provable index, and the receipt discloses more than the answer:
    give it only to readers of the whole table.

    Parameters
    ----------
    statement
        The text itself, @FILE, or - for standard input.
    parameters
        Values for the question marks, in order. Valid JSON is taken as such, anything else as text.
    cosigned
        Have the replicas of --policy each run the query and sign the answer. The receipt discloses only its
        rows, and may be about the past.
    """
    if cosigned:
        check_cosigned(connection)
    elif (moment.as_of, moment.as_of_seq, moment.as_of_source_time) != (None, None, None):
        raise UsageError("a receipt about the past needs --cosigned: an index proves only the present")
    query = statement_text(statement)
    with connection.open(first_use=True) as client:

        def receipt_of(name: str) -> bytes:
            with showing_warnings(f"{name}: " if series else ""), hinting_at_series(client, name):
                connection.trusted_key(client, name)
                past = moment.resolved(client.ledger(name), tables_in(query))
                return client.ledger(name).query_receipt(
                    query,
                    *map(value_of, parameters),
                    cosigned=cosigned,
                    as_of_seq=past.as_of_seq,
                    as_of=past.as_of,
                    timeout_s=query_timeout_s,
                )

        if series:
            check_for_series(query, moment)
            if code := write_receipt(client, ledger, query, receipt_of, file):
                return code
        else:
            text = receipt_of(ledger)
            with output_file(file, "a receipt") as out:
                out.write(text)
    if cosigned:
        return Exit.OK
    complain(
        "warning: the receipt also discloses the table's total, subtotals, neighbouring keys and amounts, "
        "and all fields of the documents read. Give it only to readers of the whole table"
    )
    return Exit.OK


@receipt_app.command(name="timestamp")
def timestamp_receipt(
    ledger: str,
    path: str,
    /,
    *,
    timestamp_ca_file: Path | None = None,
    accept_text_timestamp: Flag = False,
    connection: Connection = CONNECTION,
) -> None:
    """Add the timestamp of an outside authority to a receipt.

    It proves that the receipt existed at that time, even if the cluster's keys are compromised later. The
    cluster requests timestamps at intervals (timestamp_url). Exit code 3: none covers the receipt yet.

    Parameters
    ----------
    path
        The receipt's file, which is replaced. A timestamp that it has already is kept.
    timestamp_ca_file
        PEM file of the authorities whose timestamps are accepted. Without it, the signature is not checked.
    accept_text_timestamp
        Take the first timestamp, even if it does not cover the signatures that the policy demands.
    """
    authorities = read_authorities(timestamp_ca_file)
    text = read_whole(path, RECEIPT_SIZE_BYTES_MAX)
    with connection.open(first_use=True) as client:
        connection.trusted_key(client, ledger)
        stamped = client.ledger(ledger).timestamped(text, authorities, accept_text=accept_text_timestamp)
    if stamped == text:
        complain(f"{path} already has a timestamp, and is unchanged")
    else:
        write_whole(Path(path), stamped)
    timestamp = parse_receipt(stamped).timestamp
    if timestamp is not UNSET and timestamp.note is UNSET:
        complain(f"warning: {OF_EARLIER_VERSION}, so stele verify --before needs --accept-text-timestamp")
