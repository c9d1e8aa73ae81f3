"""`stele query --series` and `stele receipt query --series`: run one query on each ledger of a series."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

import msgspec

from stele.cli.connectors.source_time import SourceMoment, tables_in
from stele.cli.process.exits import Exit, UsageError, complain
from stele.cli.series.option import Periods
from stele.cli.terminal.output import Printer
from stele.client import BlockingClient, Invalid, NotFound, VerificationFailed
from stele.client.trust.policy import parse_key
from stele.common.outputs import output_file
from stele.period.listing import SeriesList
from stele.period.names import RECORDS_TABLE, list_name
from stele.period.receipts import SeriesReceipt, record_key, verify_absence, verify_list, with_period
from stele.period.records import Period, Series
from stele.query.syntax.tokens import may_change
from stele.verify.limits import ANSWER_RECEIPT_SIZE_BYTES_MAX
from stele.verify.policy import TrustPolicy

_RECORDS_MAX = 100_000
_SCOPE = "totals, order and limits apply to each period"


def check_for_series(statement: str, moment: SourceMoment) -> None:
    if may_change(statement):
        raise UsageError("--series is for queries: name a period to change it")
    if (moment.as_of, moment.as_of_seq, moment.as_of_source_time) != (None, None, None):
        raise UsageError("--series reads the present: name a period to read its past")


def print_rows(
    client: BlockingClient,
    name: str,
    statement: str,
    rows_of: Callable[[str], Iterable[Any]],
    printer: Printer,
    columns: Sequence[str],
    *,
    proves: bool,
) -> Exit:
    """Run a query on each ledger of the series `name`, and print all rows as one result."""
    periods = Periods(client, name, _proved_list(client, name)[0] if proves else None)

    def rows() -> Iterator[dict[str, Any]]:
        for period in periods.names:
            with periods.attempt(period):
                try:
                    yield from (with_period(period, row) for row in rows_of(period))
                except (Invalid, NotFound) as error:
                    table = _absent_table(client, periods, period, statement, error)
                    if proves:
                        _absence_receipt(client, periods.series.periods[period], table)

    printer.rows(rows(), list(with_period("", dict.fromkeys(columns))) if columns else ())
    complain(_SCOPE)
    return periods.finish()


def write_receipt(
    client: BlockingClient, name: str, statement: str, receipt_of: Callable[[str], bytes], file: str | None
) -> Exit:
    """Write one receipt for a query on all ledgers of a series. Writes nothing if any ledger fails."""
    series, records = _proved_list(client, name)
    periods, parts = Periods(client, name, series), {}
    for period in periods.names:
        with periods.attempt(period):
            try:
                parts[period] = msgspec.Raw(receipt_of(period))
            except (Invalid, NotFound) as error:
                table = _absent_table(client, periods, period, statement, error)
                parts[period] = _absence_receipt(client, series.periods[period], table)
    if code := periods.finish():
        return code
    text = msgspec.json.encode(SeriesReceipt("series", name, records, parts))
    if len(text) > ANSWER_RECEIPT_SIZE_BYTES_MAX:
        raise UsageError("the receipt would be too large to verify: select fewer rows or fields")
    with output_file(file, "a receipt") as out:
        out.write(text)
    complain(_SCOPE)
    return Exit.OK


def _absent_table(
    client: BlockingClient, periods: Periods, period: str, statement: str, error: Exception
) -> str:
    """Return the name of the query's table if the ledger `period` never had it; otherwise raise `error`.

    The query must read only one table, and another ledger of the series must have that table.
    """
    from stele.query.syntax.parser import parse  # It is slow to import.
    from stele.query.syntax.tree import Name, sources_in

    sources = sources_in(parse(statement)[0]) if any(tables_in(statement)) else ()
    names = {each.expression.text.lower() if isinstance(each.expression, Name) else None for each in sources}
    tables = (each.name for other in (period, *periods.names[::-1]) for each in client.ledger(other).tables())
    if len(names) == 1 and (table := next((each for each in tables if each.lower() in names), None)):
        try:
            client.ledger(period).table(table)  # Unlike a query, this tells a forbidden table from none.
        except NotFound as absence:
            if absence.slug == "table-unknown":
                complain(f"{period} never had the table {table!r}, and adds no rows")
                return table
    raise error


def _absence_receipt(client: BlockingClient, period: Period, table: str) -> msgspec.Raw:
    ledger = client.ledger(period.name)
    text = ledger.receipt(table, "any")
    verify_absence(period, text, TrustPolicy((parse_key(ledger.verifier_key()),)))
    return msgspec.Raw(text)


def _proved_list(client: BlockingClient, name: str) -> tuple[Series, list[msgspec.Raw]]:
    """Fetch and verify the list of a series' ledgers. Return it with the receipts of its records.

    `client` checks each receipt against the user's trust policy while fetching it.
    """
    count = SeriesList(client, name).read().record_count
    listed, records = client.ledger(list_name(name)), []
    for number in range(_RECORDS_MAX):
        records.append(msgspec.Raw(listed.receipt(RECORDS_TABLE, record_key(number))))
        if msgspec.json.decode(records[-1])["kind"] == "absence":
            break
    if len(records) <= count:
        raise VerificationFailed(f"{listed.name} has records that no rotation wrote: run stele period verify")
    return verify_list(name, records, TrustPolicy((parse_key(listed.verifier_key()),))), records
