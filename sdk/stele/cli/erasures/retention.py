"""`stele retention`: set and show how long a table's contents must be kept, and when they expire."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from math import inf
from typing import Literal

from cyclopts import App
from msgspec import UNSET

from stele.cli.data.key_hints import hinting_at_key
from stele.cli.options.connection import SESSION, Flag, Session, Unverified
from stele.cli.process.exits import Exit, UsageError, complain
from stele.cli.terminal.confirmation import is_agreed
from stele.client import BlockingLedger, Ledger, LedgerInfo, NotFound, SteleError
from stele.client.bridge import blocking_iterator
from stele.format.names import table_name
from stele.format.wording import plural
from stele.rules.system import CONTEXTS_TABLE
from stele.wire.query_time import LONGEST

retention_app = App(name="retention", help="How long the contents of a table are kept.")

_DAYS_MAX = 36_500


@retention_app.command(name="set")
def set_retention(
    ledger: str,
    table: str,
    /,
    *,
    keep_days: int,
    erase_after_days: Literal["never"] | int | None = None,
    yes: Flag = False,
    session: Session = SESSION,
) -> int:
    """Set for how many days the content of each revision is kept.

    It can only be increased. Shows what cannot be undone, and asks before it does it.

    Parameters
    ----------
    keep_days
        Days after writing a revision during which nobody can erase it.
    erase_after_days
        Erase the contents of documents that have not changed for this many days, or never. By default, the
        present number stays.
    yes
        Do not ask.
    """
    after = UNSET if erase_after_days is None else None if erase_after_days == "never" else erase_after_days
    for days in (keep_days, after):
        if isinstance(days, int) and not 0 <= days <= _DAYS_MAX:
            raise UsageError(f"a retention has 0 to {_DAYS_MAX} days, not {days}")
    with session.open() as client:
        reached = client.ledger(ledger)
        if not yes:
            # Proved, so that a node cannot suppress the question.
            present = reached.retention(table, verify=session.trusts)
            keeps = keep_days if keep_days > (present.keep_days or 0) else None
            expires = after if isinstance(after, int) and after < (present.erase_after_days or inf) else None
            if (keeps, expires) != (None, None) and not is_agreed(
                _effects(reached, table_name(table), keeps, expires),
                "Set this retention?",
                otherwise="give --yes to set the retention without confirmation",
            ):
                complain("the retention is unchanged")
                return Exit.ERROR
        rules = reached.set_retention(table, keep_days=keep_days, erase_after_days=after)
        if rules.erase_after_days is not None:
            _warn_if_paused(reached.info())
    session.printer().item(
        {"table": table, "keep_days": rules.keep_days, "erase_after_days": rules.erase_after_days}
    )
    return Exit.OK


def _effects(ledger: BlockingLedger, table: str, keeps: int | None, expires: int | None) -> Iterator[str]:
    """Yield warnings about the irreversible effects of a change of retention.

    `keeps` is a raised `keep_days`, and `expires` a lowered `erase_after_days`.
    """
    now = datetime.now(UTC)
    if keeps is not None:
        yield (
            f"The content of a revision cannot be erased for {plural(keeps, 'day')} after it was written: "
            f"if written now, until {now + timedelta(days=keeps):%Y-%m-%d}. This number can never be lowered."
        )
    if expires is not None:
        yield (
            f"A document that has not changed for {plural(expires, 'day')} loses the contents of all "
            "revisions permanently, on all nodes."
        )
        since = now - timedelta(days=expires)
        count = _count_older(ledger, table, since)
        yield (
            f"Not changed since {since:%Y-%m-%d %H:%M} UTC, so erased within minutes: {count} by the "
            "server's unproved count, and the former contents of all that were deleted before then."
        )


def _count_older(ledger: BlockingLedger, table: str, since: datetime) -> str:
    """How many documents have not changed since a time."""
    documents = f'"_ql_committed_{table}"'
    statement = f"SELECT VALUE COUNT(*) FROM {documents} AS d WHERE d.metadata.txTime < ?"  # noqa: S608
    try:
        (count,) = ledger.query(statement, since, timeout_s=LONGEST)
    except SteleError as error:
        return f"an unknown number of documents ({error})"
    return plural(count, "document")


@retention_app.command(name="resume")
def resume_expiry(*, yes: Flag = False, session: Session = SESSION) -> int:
    """Resume expiry in the whole cluster, after a restore, recovery, import or clock step has paused it.

    Restored data lacks any legal holds that were placed later. First place those holds again, and check the
    clocks: expired contents are erased within minutes of resuming. Needs the role admin on the cluster.
    Prints the ledgers in which expiry was waiting.

    Parameters
    ----------
    yes
        Do not ask on the terminal.
    """
    is_asked = not yes and sys.stdin is not None and sys.stdin.isatty()
    effect = "In all ledgers, expired contents that no hold covers will be erased within minutes."
    if is_asked and not is_agreed(
        [effect], "Are all lost holds placed again, and the clocks right?", otherwise="give --yes"
    ):
        complain("nothing was resumed")
        return Exit.ERROR
    with session.open() as client:
        resumed = client.resume_expiry()
    session.printer().items([{"ledger": each, "expiry": "resumed"} for each in resumed], ("ledger", "expiry"))
    if not resumed:
        complain("expiry runs. No ledger with contents that can expire was waiting")
    return Exit.OK


def _warn_if_paused(info: LedgerInfo) -> None:
    if info.expiry_paused:
        complain(
            f"warning: nothing expires in ledger {info.name!r} until an administrator runs stele retention "
            "resume"
        )


@retention_app.command(name="show")
def show_retention(
    ledger: str, table: str, /, *, unverified: Unverified = False, session: Session = SESSION
) -> None:
    """Show the retention of a table.

    Parameters
    ----------
    table
        Its name or id. The id, such as payslips@2, also reaches a dropped table whose name is in use again.
    """
    with session.open_unproved("the retention of a table", unverified=unverified) as client:
        reached = client.ledger(ledger)
        rules = reached.retention(table, verify=False)
        info = reached.info()
    if rules.erase_after_days is not None:
        _warn_if_paused(info)
    session.printer().item(
        {
            "table": table,
            "keep_days": rules.keep_days,
            "erase_after_days": rules.erase_after_days,
            "holds": sum(each.table_id == rules.table_id for each in rules.holds),
        }
    )


@retention_app.command(name="explain")
def explain_retention(
    ledger: str, table: str, key: str, /, *, unverified: Unverified = False, session: Session = SESSION
) -> None:
    """Show when the contents of a document may be, and will be, erased.

    Parameters
    ----------
    table
        Its name or id. The id, such as payslips@2, also reaches a dropped table whose name is in use again.
    """
    name = table_name(table)
    with (
        session.open_unproved("the retention of a table", unverified=unverified) as client,
        hinting_at_key(client, ledger, table, key),
    ):
        reached = client.ledger(ledger)
        rules = reached.retention(table, verify=False)
        info = reached.info()
        present = reached.approval_rules(name, verify=False)
        # A table can only be dropped without approval rules.
        approvals = present.rules if present.table_id == rules.table_id else ()
        # Unlike the history, the inventory also answers in an unfinished import and in the source of a move.
        pages = blocking_iterator(Ledger._stored_pages)(reached, table, None, {"key": key})
        revisions = [each for page in pages for each in page]
        if not revisions:
            raise NotFound(f"there is no document {key!r} in table {table!r}")
        newest = revisions[-1]
        erased: int | None = None
        content_at: datetime | None = None
        unerased_at = newest.at
        # After a correction of the time, an older revision can have the latest one.
        for each in reversed(revisions):
            if not each.is_delete and each.erased is None:
                content_at = max(content_at or each.at, each.at).astimezone(UTC)
            if each.erased is None:
                unerased_at = max(unerased_at, each.at)
            erased = each.erased if erased is None else erased
    last_changed = f"{newest.at.astimezone(UTC):%Y-%m-%d %H:%M} UTC"
    if content_at is None:
        fate = f"erased by block {erased}"
        session.printer().item(
            {"document": key, "last_changed": last_changed, "can_be_erased": fate, "will_be_erased": fate}
        )
        return
    held = [
        each
        for each in rules.holds
        if each.table_id == rules.table_id and _covers(each.key, each.prefix, key)
    ]
    approval = next((each for each in approvals if each.operation == "erase"), None)
    if approval is None:
        corrected = [each.at for each in info.time_corrections or () if each.seq > newest.seq]
        written = min([newest.at, *corrected])
    else:  # Without approvals, each revision expires by its uncorrected time. So do deletions.
        written = unerased_at
    written = written.astimezone(UTC)
    erasable = content_at + timedelta(days=rules.keep_days) if rules.keep_days else None
    expires = None if rules.erase_after_days is None else written + timedelta(days=rules.erase_after_days)
    if expires is not None and erasable is not None:
        expires = max(expires, erasable)
    by = (
        "by a principal with the role eraser"
        if approval is None
        else f"with the approval of {approval.required} of {len(approval.approvers)} approvers"
    )
    wait = ", but not before the import is finished" if info.importing else ""
    expiry_wait = ", but not before stele retention resume" if info.expiry_paused else wait
    if held:
        may = f"no: on hold {held[0].id} ({held[0].reason})"
    elif erasable is not None and erasable > datetime.now(UTC):
        may = f"from {erasable:%Y-%m-%d %H:%M} UTC on{wait}, {by}"
    elif info.importing:
        may = f"once the import is finished, {by}"
    else:
        may = f"now, {by}"
    if name == CONTEXTS_TABLE and not held:
        may += ", unless a hold or retention keeps a revision of its transaction"
    session.printer().item(
        {
            "document": key,
            "last_changed": last_changed,
            "can_be_erased": may,
            "will_be_erased": "never automatically"
            if expires is None
            else f"{expires:%Y-%m-%d %H:%M} UTC{expiry_wait}, if it is not changed or held",
        }
    )


def _covers(held_key: str | None, prefix: str | None, key: str) -> bool:
    return key == held_key if held_key is not None else key.startswith(prefix or "")
