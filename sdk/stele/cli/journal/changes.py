"""`stele changes`: show what changed in a ledger, when, and who changed it."""

from __future__ import annotations

import re
import sys
import warnings
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from itertools import groupby
from pathlib import Path
from typing import Annotated

from cyclopts import Parameter, validators

from stele.cli.data.key_hints import key_hint
from stele.cli.data.queries import (
    QueryTimeout,
    check_cosigned,
    report_cosigned,
    showing_warnings,
)
from stele.cli.data.query_progress import QueryProgress
from stele.cli.journal.change_search import ChangeSearch
from stele.cli.options.connection import SESSION, Flag, Session, Unverified
from stele.cli.process.exits import UsageError, complain
from stele.cli.series.option import naming_periods
from stele.cli.terminal.output import Item, Printer, escaped
from stele.client import BlockingLedger, NotFound
from stele.client.journal.blocks import has_role
from stele.client.queries.changes import ACT_COLUMNS, COLUMNS, ChangeFilter, bound_of, quoted
from stele.common.cells import cell_text
from stele.common.files import write_whole
from stele.common.outputs import check_output
from stele.format.names import OWN_LEDGERS
from stele.rules.contexts import SOURCE_TABLE
from stele.rules.system import SYSTEM_TABLES
from stele.wire.acts import ONLY_READABLE

_TIME_MARKS = {"source": "PostgreSQL's commit", "origin": "stated by a replication origin"}
_NOT_COSIGNED = (
    "signatures and receipts cover only the revisions in tables that you may read: not erasures, files, "
    "changes of tables and rules, or times in which a source did not follow a table"
)


def changes(
    ledger: str,
    /,
    *,
    since: str | None = None,
    until: str | None = None,
    table: str | None = None,
    key: str | None = None,
    by: str | None = None,
    limit: Annotated[int, Parameter(validator=validators.Number(gte=1))] | None = None,
    newest: Flag = False,
    all_acts: Annotated[Flag, Parameter(name="--all")] = False,
    cosigned: Flag = False,
    receipt: Path | None = None,
    unverified: Unverified = False,
    query_timeout_s: QueryTimeout = None,
    session: Session = SESSION,
) -> None:
    """Show what changed, when, and who changed it, as far as you may see it.

    Parameters
    ----------
    since
        From this block, date, time such as "2026-03-31 17:00" (UTC), or age such as 12h or 7d. Inclusive.
    until
        Up to this block, date, time or age. Inclusive: a date includes its whole day.
    table
        Only changes of this table.
    key
        Only changes of documents with this key.
    by
        Only changes by this principal, or by this user as claimed in a context or in PostgreSQL.
    limit
        Maximum number of changes, and separately of other acts.
    newest
        Begin with the newest change.
    all_acts
        Also in JSON and CSV, list erasures, files, changes of tables, and writes that you may not read.
    cosigned
        Have the replicas of --policy each list the changes, and check their signatures.
    receipt
        As --cosigned, and save the signed answer in this file, for `stele verify`.
    """
    is_signed = cosigned or receipt is not None
    if is_signed:
        check_cosigned(session, is_excluded=unverified)
    elif session.trusts and not unverified:
        raise UsageError("a policy or key asks for proofs: give --cosigned, or --unverified to do without")
    start, end = bound_of(since), bound_of(until, is_end=True)
    with (
        session.open() as client,
        showing_warnings(),
        naming_periods(session, ledger),
        _naming_acts_on_ledgers(),
    ):
        warnings.filterwarnings("ignore", re.escape(ONLY_READABLE))
        found, who = client.ledger(ledger), client.whoami()
        if (ledger, table) == ("$access", "ledgers") and not has_role(who, ("admin", "auditor"), ledger):
            complain("acts on whole ledgers need the role auditor or admin on the cluster")
        name = None
        if table is not None:
            # Signatures cover no keys of unreadable tables, so they would confirm an empty list.
            sees_keys = not is_signed and has_role(who, ("auditor", "eraser"), ledger)
            name = _readable_name(found, table, sees_keys=sees_keys)
        wanted = ChangeFilter(since=start, until=end, table=name, key=key, by=by, limit=limit, newest=newest)
        shows_acts = all_acts or session.format == "table"
        columns = ACT_COLUMNS if all_acts else COLUMNS
        if is_signed:
            text, values = wanted.statement()
            with QueryProgress():
                answer, signed = found.query_with_receipt(text, *values, timeout_s=query_timeout_s)
            if receipt is not None:
                check_output(receipt, "a receipt")
                write_whole(receipt, signed)
            search = ChangeSearch(found, wanted, answer.read_seq or 0, shows_acts=shows_acts)
            _print(search.with_acts(answer), session, columns, act_mark="  (not cosigned)")
            report_cosigned(answer)
            complain(_NOT_COSIGNED)
            search.note_unsigned_warnings(query_timeout_s)
        else:
            search = ChangeSearch(found, wanted, found.info().size - 1, shows_acts=shows_acts)
            with QueryProgress() as progress:
                items = search.with_acts(search.rows(progress, query_timeout_s))
                _print(progress.before(items), session, columns)
        sys.stdout.flush()
        for note in search.notes():
            complain(note)
        sees_grants = has_role(who, ("admin", "auditor", "reader", "eraser"), "$access")
        if sees_grants and table is None and key is None and ledger not in OWN_LEDGERS:
            complain("for grants, tokens and acts on whole ledgers, see `stele changes '$access'`")
        if name is not None and key is not None and (hint := key_hint(client, ledger, name, key)):
            complain(hint)


@contextmanager
def _naming_acts_on_ledgers() -> Iterator[None]:
    try:
        yield
    except NotFound as error:
        if error.slug == "ledger-unknown":
            complain("if the ledger was deleted, see `stele changes '$access' --table ledgers`")
        raise


def _readable_name(ledger: BlockingLedger, table: str, *, sees_keys: bool) -> str:
    """Resolve a table's name. Raises UsageError, NotFound or Forbidden if its changes cannot be listed."""
    if table == SOURCE_TABLE or table in SYSTEM_TABLES:
        raise UsageError(f"Stele itself writes the table {table}: query history({table}) for its changes")
    name = ledger.table(table).name
    if not sees_keys:
        ledger.query(f"SELECT 1 FROM history({quoted(name)}) LIMIT 0")  # noqa: S608
    return name


def _print(rows: Iterable[Item], session: Session, columns: Sequence[str], act_mark: str = "") -> None:
    if session.format != "table":
        Printer(session.format).items(rows, columns)
        return
    separator = ""
    for _, block in groupby(rows, lambda row: row["block"]):
        for place, row in enumerate(block):
            if place == 0:
                sys.stdout.write(f"{separator}{escaped(_heading(row))}\n")
            line = _act_line(row) + act_mark if "act" in row else _line(row)
            sys.stdout.write(f"  {escaped(line)}\n")
        separator = "\n"
    if not separator:
        complain("found nothing in what was searched")


def _heading(row: Item) -> str:
    """Format a transaction's heading line: block, time, author and context."""
    parts = [f"block {row['block']}", row["time"]]
    if row["time_from"] in _TIME_MARKS:
        parts[-1] += f" ({_TIME_MARKS[row['time_from']]}; recorded {row['recorded']})"
    if row["principal"]:
        parts.append(f"by {_name(row['principal'])}")
    if row["claimed_user"] is not None:
        parts.append(f"claimed user {_name(row['claimed_user'])}")
    if row["context"] is not None:
        parts.append(f"context {_value(row['context'])}")
    return "  ".join(parts)


def _act_line(act: Item) -> str:
    reason = f"  reason {_value(act['reason'])}" if act["reason"] else ""
    return f"{act['act']}{reason}"


def _line(row: Item) -> str:
    """A revision, with the old and new values of its changed fields."""
    before, after = row["before"], row["after"]
    if row["operation"] != "update":
        contents = after if row["operation"] == "insert" else before
        shown = "(erased)" if contents is None else _fields(contents)
    elif row["changed"] is None:
        shown = " → ".join("(erased)" if each is None else _fields(each) for each in (before, after))
    else:
        fields = (f"{_name(each)}: {_field(before, each)} → {_field(after, each)}" for each in row["changed"])
        shown = ", ".join(fields) or "(no field changed)"
    return f"{row['operation']} {row['table_name']} {_name(row['key'])}  {shown}"


def _fields(contents: Item) -> str:
    return ", ".join(f"{_name(name)}: {_value(value)}" for name, value in contents.items()) or "(no fields)"


def _field(contents: Item, name: str) -> str:
    return _value(contents[name]) if name in contents else "(absent)"


def _name(text: str) -> str:
    """Quote a name unless it is one word, so that it cannot imitate the rest of its line."""
    return text if re.fullmatch(r"[\w.@-]+", text) else _value(text)


def _value(value: object) -> str:
    """Format a value as JSON for display, so that strings are quoted."""
    return cell_text([value])[1:-1]
