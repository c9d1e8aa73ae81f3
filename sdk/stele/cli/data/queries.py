"""`stele query`: run a PartiQL statement, and print its result."""

from __future__ import annotations

import sys
import warnings
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from importlib import import_module
from typing import Annotated, Any, Literal

import msgspec
from cyclopts import Parameter

from stele.cli.connectors.source_time import NOW, SourceMoment, tables_in
from stele.cli.data.query_progress import QueryProgress
from stele.cli.options.connection import CONNECTION, Connection, Flag, InputArgument, Unverified
from stele.cli.options.context import Context, context_of
from stele.cli.options.signing_keys import AUTHOR, Author
from stele.cli.process.exits import Exit, UsageError, complain
from stele.cli.proofs.verdicts import report_verified
from stele.cli.series.option import OfSeries, hinting_at_series
from stele.cli.terminal.output import Format, Printer
from stele.client import BlockingLedger, QueryNotice, QueryWarning, Rows
from stele.client.results.table import ResultTable
from stele.format.wording import plural
from stele.load.sources import read_whole
from stele.query.syntax.tokens import first_word, may_change, spans

STATEMENT_SIZE_BYTES_MAX = 1 << 20


QueryTimeout = Annotated[
    float | None,
    Parameter(
        env_var="STELE_QUERY_TIMEOUT_S",
        help="Seconds that a query may take, instead of 30. 0 asks for as much as the node allows.",
    ),
]
RowFormat = Annotated[Literal[Format, "parquet"], Parameter(name=["--output", "-o"], env_var="STELE_OUTPUT")]


def query(
    ledger: str,
    statement: InputArgument,
    /,
    *parameters: str,
    series: OfSeries = False,
    moment: SourceMoment = NOW,
    strict: Flag = False,
    verify: Flag = False,
    complete: Flag = False,
    cosigned: Flag = False,
    unverified: Unverified = False,
    query_timeout_s: QueryTimeout = None,
    idempotency_key: str | None = None,
    context: Context = (),
    author: Author = AUTHOR,
    output: RowFormat = "table",
    session: Connection = CONNECTION,
) -> int:
    """Run a PartiQL statement: SELECT … FROM … WHERE …, or UPDATE … SET …

    With --verifier-key, --policy or --verify, the query is evaluated here, on proved documents. That no
    document is missing is proved only if a provable index serves the query, or if it states their keys.
    Standard error says whether it is, and how many documents of the tables are erased.

    A value of a wrong type is an error, unless a query begins with /*+ permissive */.

    Parameters
    ----------
    statement
        The text itself, @FILE, or - for standard input.
    parameters
        Values for the question marks, in order. Valid JSON is taken as such, anything else as text.
    strict
        Treat a missing field as an error instead of MISSING.
    verify
        Verify the answer. Without a key, trust the server's key on first use.
    complete
        As --verify, but fail unless it is proved that no document is missing.
    cosigned
        Have the replicas of --policy each run the query, and check their signatures. It needs no index.
    idempotency_key
        A repeated statement with the same key does not write again.
    output
        table (plain when piped), json, csv or parquet. csv puts ' before a text that a spreadsheet would take
        for a formula; raw-csv does not.
    """
    if output == "parquet":
        _check_parquet()
    if complete and unverified:
        raise UsageError("give either --complete or --unverified")
    if cosigned:
        check_cosigned(session, is_excluded=complete or unverified)
    verify = verify or complete
    text = statement_text(statement)
    values = [*map(value_of, parameters)]
    if series:
        from stele.cli.series.queries import check_for_series, print_rows

        check_for_series(text, moment)
        if output == "parquet":
            raise UsageError("periods can have different columns: give -o json or csv, or name a period")
        proves = verify or (session.trusts and not unverified and can_be_proved(text))
        view = moment.options() | {"strict": strict, "complete": complete, "timeout_s": query_timeout_s}
        with session.open(first_use=verify) as client:

            def rows_of(period: str) -> Iterator[Any]:
                if verify:
                    session.trusted_key(client, period)
                return _period_rows(
                    client.ledger(period), text, values, view, proves=proves, cosigned=cosigned
                )

            code = print_rows(client, ledger, text, rows_of, Printer(output), columns_of(text), proves=proves)
            if code == Exit.OK and (proves or cosigned):
                report_verified(session, output)
            return code
    signer = author.key() if may_change(text) else None
    with (
        session.open(first_use=verify, typed=output == "parquet") as client,
        hinting_at_series(client, ledger),
        showing_warnings(),
    ):
        found = client.ledger(ledger, signer=signer).with_context(context_of(context))
        proves = verify or (session.trusts and not unverified and can_be_proved(text))
        past = moment.resolved(found, tables_in(text), node_warns=not (cosigned or proves)).options()
        view = past | {
            "strict": strict,
            "complete": complete,
            "timeout_s": timeout_for(text, query_timeout_s),
        }
        if not proves and not cosigned and session.trusts and not unverified and signer is None:
            refuse_unproved_rows(text)
        if cosigned or idempotency_key is not None:
            with QueryProgress():
                options = {"cosigned": cosigned, "verify": verify, "idempotency_key": idempotency_key}
                answer = found.query(text, *values, **(view | options))
            if output == "parquet":
                from stele.client.results.arrow import write_parquet

                write_parquet(ResultTable(found.columns(text, *values, **past), answer), sys.stdout.buffer)
            else:
                Printer(output).rows(answer, columns_of(text))
            if cosigned:
                report_verified(session, output)
                report_cosigned(answer)
            return Exit.OK
        if verify:
            session.trusted_key(client, ledger)
        if output == "parquet":
            from stele.client.results.arrow import write_parquet

            with QueryProgress() as progress:
                table = found.tabulate(text, *values, verify=proves, on_progress=progress.on_progress, **view)
            write_parquet(table, sys.stdout.buffer)
            if proves:
                report_completeness(table)
            report_erased(table)
        else:
            with QueryProgress() as progress:
                parts = progress.before(
                    found.rows_together(
                        text, *values, verify=proves, on_progress=progress.on_progress, **view
                    )
                )
                rows = VerifiedRows(parts) if proves else StreamedRows(parts)
                Printer(output).rows(rows, () if output == "json" else columns_of(text))
            if proves:
                report_verified(session, output)
                report_completeness(rows.last)
            report_erased(rows.last)
    return Exit.OK


def _period_rows(
    period: BlockingLedger,
    text: str,
    values: Sequence[object],
    view: dict[str, Any],
    *,
    proves: bool,
    cosigned: bool,
) -> Iterator[Any]:
    with showing_warnings(f"{period.name}: "):
        if cosigned:
            answer = period.query(text, *values, cosigned=True, **view)
            yield from answer
            complain(f"{period.name}:")
            report_cosigned(answer)
            return
        rows = StreamedRows(period.rows_together(text, *values, verify=proves, **view))
        yield from rows
        if proves or rows.last.erased:
            complain(f"{period.name}:")
        if proves:
            report_completeness(rows.last)
        report_erased(rows.last)


def timeout_for(statement: str, query_timeout_s: float | None) -> float | None:
    """The timeout to request: `query_timeout_s` for a query, None for a write.

    A user may set the query timeout for a whole script. Writes then keep the default timeout of 30 seconds.
    """
    return None if may_change(statement) else query_timeout_s


def check_cosigned(connection: Connection, *, is_excluded: bool = False) -> None:
    """Raise UsageError if --cosigned lacks --policy, or comes with a conflicting flag (`is_excluded`)."""
    if is_excluded:
        raise UsageError("give only one of --cosigned, --complete and --unverified")
    if connection.policy is None:
        raise UsageError("--cosigned needs --policy, which names the replicas: see `stele policy make`")


def statement_text(argument: str) -> str:
    """The statement itself, or the one in @FILE or on standard input. Raises UsageError."""
    if argument != "-" and not argument.startswith("@"):
        return argument
    source = argument.removeprefix("@")
    try:
        return read_whole(source, STATEMENT_SIZE_BYTES_MAX).decode()
    except UnicodeDecodeError as error:
        raise UsageError(f"the query in {source} is not UTF-8: {error}") from error


class StreamedRows:
    """The rows of an answer that arrives in parts. The `last` part describes the answer."""

    def __init__(self, parts: Iterator[Rows]) -> None:
        self._parts = parts
        self.last = Rows()

    def __iter__(self) -> Iterator[Any]:
        yield from self.last
        for part in self._parts:
            self.last = part
            yield from part


class VerifiedRows(StreamedRows):
    """The rows of a verified result. The first part is read at once, so a refusal precedes any output."""

    def __init__(self, parts: Iterator[Rows]) -> None:
        super().__init__(parts)
        self.last = next(parts)


def cosigned_words(answer: Rows) -> str:
    return f"cosigned by {len(answer.cosigned_by)} of {plural(answer.replicas, 'replica')}"


def report_cosigned(answer: Rows) -> None:
    sys.stdout.flush()
    erased = plural(answer.erased or 0, "erased document")
    complain(f"{cosigned_words(answer)} as of block {answer.read_seq}; {erased}")


def report_erased(answer: Rows | ResultTable) -> None:
    """Print the node's count of erased documents on standard error, unless the count is proved."""
    if not answer.erased_proved:
        report_erased_count(answer.erased or 0)


def report_erased_count(count: int) -> None:
    if count:
        sys.stdout.flush()
        complain(f"the node reports {plural(count, 'erased document')} in the tables read, not included")


def report_completeness(answer: Rows | ResultTable) -> None:
    """Say on standard error what is proved of a verified answer."""
    block = "" if answer.read_seq is None else f" as of block {answer.read_seq}"
    sys.stdout.flush()
    if not answer.complete:
        complain(
            f"verified{block}, but documents may be missing; --complete proves that none is, or says why not"
        )
    elif not answer.erased_proved:
        complain(f"proved complete{block}")
    else:
        complain(f"proved complete{block}; {plural(answer.erased or 0, 'erased document')}")


def _check_parquet() -> None:
    """Raise UsageError if Parquet output is impossible: stdout is a terminal, or a package is missing."""
    if sys.stdout.isatty():
        raise UsageError("Parquet is binary: redirect it to a file, as in -o parquet > rows.parquet")
    try:
        import_module("stele.client.results.arrow")
    except ImportError as error:
        raise UsageError(str(error)) from error


@contextmanager
def showing_warnings(prefix: str = "") -> Iterator[None]:
    """Print the warnings of the queries in this context, after their rows."""
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", QueryWarning)
        warnings.simplefilter("always", QueryNotice)
        yield
    for message in dict.fromkeys(str(each.message) for each in caught):
        option = " (--as-of-source-time)" if message.endswith("AS OF SOURCE TIME") else ""
        complain(f"warning: {prefix}{message}{option}")


def refuse_unproved_rows(statement: str) -> None:
    """Raise UsageError for an unsigned write with RETURNING, whose rows a trust policy cannot verify."""
    words = [statement[begin:end].upper() for _, begin, end in spans(statement)]
    if may_change(statement) and "RETURNING" in words:
        raise UsageError(
            "the rows of RETURNING cannot be proved, so nothing was written: sign the statement, or leave "
            "out RETURNING and query the rows afterwards, or give --unverified"
        )


def can_be_proved(statement: str) -> bool:
    """Whether a statement is a query. The answers to other statements have no proofs."""
    return not may_change(statement) and first_word(statement) != "EXPLAIN"


def columns_of(statement: str) -> Sequence[str]:
    """The columns that a query names; empty if they depend on the documents."""
    if may_change(statement):
        return ()
    # Imported on demand, because the parser is slow to import.
    from stele.query.errors import QueryError
    from stele.query.syntax.parser import parse
    from stele.query.syntax.tree import Select, column_names

    try:
        tree = parse(statement).tree
    except QueryError:
        return ()  # The node reports the error, or has a newer parser.
    columns = tree.columns if isinstance(tree, Select) else None
    names = column_names(columns) if isinstance(columns, tuple) else []
    return () if None in names else [name for name in dict.fromkeys(names) if name is not None]


def value_of(text: str) -> object:
    """Convert a query parameter: valid JSON stays raw, so numbers are not rounded; other text is a string.

    Raises UsageError for JSON that is nested too deeply.
    """
    try:
        return msgspec.json.decode(text, type=msgspec.Raw)
    except (msgspec.DecodeError, UnicodeEncodeError):
        return text
    except RecursionError:
        raise UsageError(f"the parameter {text[:40]!r}… is nested too deeply") from None
