"""`stele source`: record the changes of PostgreSQL tables in a ledger."""

from __future__ import annotations

import asyncio
import re
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from cyclopts import App, Parameter

from stele.cli.connectors.key_secret import read_key_secret
from stele.cli.connectors.source_compare import compare_database
from stele.cli.options.connection import SESSION, Flag, Session
from stele.cli.process.exits import UsageError, complain, print_error_line
from stele.cli.process.running import needing_extra, run_until_stopped
from stele.cli.terminal.progress import TERMINAL
from stele.client import TrustPolicy
from stele.source.errors import NotReady

if TYPE_CHECKING:
    from stele.source.options import Options
    from stele.source.postgres import Mode

source_app = App(name="source", help="Record the changes of a PostgreSQL database in a ledger.")
source_app.command(compare_database, name="compare")

Names = Annotated[tuple[str, ...], Parameter(negative="")]


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class SourceOptions:
    """Options shared by `stele source postgres` and `stele source reconcile`."""

    table: Names = ()
    """Mirror this table, or all of SCHEMA.*; may be repeated. Saved for later runs."""

    exclude: Names = ()
    """Never record this TABLE.COLUMN, which need not exist yet; may be repeated. Saved for later runs."""

    include: Names = ()
    """Record this TABLE.COLUMN, although it was excluded or looks like a secret; may be repeated."""

    exclude_table: Names = ()
    """Never mirror this table, or those that begin with PREFIX*; may be repeated. Saved for later runs."""

    insert_only: Names = ()
    """Mirror the inserts of this table, which has no key; may be repeated. Saved for later runs."""

    upgrade_types: Flag = False
    """Declare PostgreSQL's types in the tables that release 0.3.0 has created. Their documents stay."""

    keep_dropped: bool | None = None
    """Keep the documents of tables that are dropped in PostgreSQL. Saved for later runs.

    --no-keep-dropped deletes such documents, including those kept so far. By default, they are kept under a
    hold or retention, and in a ledger that release 0.3.0 has mirrored.
    """

    sparse_columns: bool | None = None
    """When a column is added, write no revision for rows in which it is null. Saved for later runs."""

    slot: str | None = None
    """The name for PostgreSQL's replication slot and publication. It is chosen on the first run."""

    key_secret_file: Annotated[Path | None, Parameter(env_var="STELE_SOURCE_KEY_SECRET_FILE")] = None
    """A private file with a secret. Documents then get keyed hashes as keys."""

    session: Session = SESSION


SOURCE_DEFAULTS = SourceOptions()


@source_app.command
def postgres(
    ledger: str,
    dsn: str,
    /,
    *,
    once: Flag = False,
    preview: Flag = False,
    metrics_listen: Annotated[str | None, Parameter(env_var="STELE_SOURCE_METRICS_LISTEN")] = None,
    how: SourceOptions = SOURCE_DEFAULTS,
) -> None:
    """Copy tables, then record each of their changes exactly once. Ends with exit code 9 at a gap.

    Parameters
    ----------
    dsn
        Such as postgresql://user@host/database. Give the password in PGPASSWORD or ~/.pgpass.
    once
        End when caught up, or after failures for --timeout-s. Fails if a table or column was left out.
    preview
        Change nothing. List the tables, and the keys and columns that look like secrets.
    metrics_listen
        Serve Prometheus metrics at this HOST:PORT.
    """
    if preview:
        asyncio.run(_preview(ledger, dsn, how))
    else:
        asyncio.run(_run(ledger, dsn, how, "once" if once else "follow", metrics_listen))


@source_app.command
def reconcile(ledger: str, dsn: str, /, *, how: SourceOptions = SOURCE_DEFAULTS) -> None:
    """Bring the ledger up to date with the database, accepting that changes may have been missed.

    Each row that differs gets a new revision, which is marked as the result of a reconcile.

    Parameters
    ----------
    dsn
        As for `stele source postgres`.
    """
    counts = asyncio.run(_run(ledger, dsn, how, "reconcile", None))
    found = (
        {} if counts is None else {kind: counts[kind] for kind in ("missing", "altered", "extra", "erased")}
    )
    how.session.printer().item({"result": "reconciled", **found})


@source_app.command
def remove(
    ledger: str, dsn: str, /, *, table: Names = (), slot: str | None = None, session: Session = SESSION
) -> None:
    """Drop the replication slot and the publication. The ledger keeps its history.

    Parameters
    ----------
    dsn
        As for `stele source postgres`.
    table
        Only stop following this table; may be repeated.
    slot
        The name of the slot. With it, the cluster is not needed.
    """
    if table and slot:
        raise UsageError("--table and --slot exclude each other")
    _check_slot(slot)
    with needing_extra("postgres"):
        from stele.source import removal

    async def removed() -> dict[str, object]:
        async with session.open_async() as client:
            if table:
                return await removal.remove_tables(client.ledger(ledger), dsn, table)
            return await removal.remove(client.ledger(ledger), dsn, slot)

    session.printer().item(result := asyncio.run(removed()))
    if isinstance(advice := result.get("advice"), list):  # The table is still published.
        raise NotReady(advice)


async def _run(
    ledger: str, dsn: str, how: SourceOptions, mode: Mode, metrics_listen: str | None
) -> Counter[str] | None:
    options = _options(dsn, how)
    from stele.source.pgoutput import lsn_text
    from stele.source.postgres import Source

    session, ends = how.session, mode != "follow"
    # Without a policy, no checkpoint is remembered, so that a restored ledger can be reconciled.
    trust, memory = session.trust(), session.memory() if session.trusts else None
    async with session.open_async(trust or TrustPolicy.on_first_use(), memory) as client:
        source = Source(client, ledger, options, TERMINAL)
        work = source.run(mode, session.timeout_s) if ends else source.run()
        try:
            if await run_until_stopped(work, source.metrics, metrics_listen, once=ends) and mode == "once":
                complain(
                    f"caught up: ledger {ledger} is at WAL position {lsn_text(source.metrics.position_lsn)}"
                )
        except NotReady as error:
            for line in error.advice:
                print_error_line(line)
            raise
    return source.reconciled


async def _preview(ledger: str, dsn: str, how: SourceOptions) -> None:
    options = _options(dsn, how)
    from stele.source.preview import preview

    async with how.session.open_async() as client:
        found = await preview(client.ledger(ledger), options)
    how.session.printer().items(found.tables, ("table", "state", "ledger_table", "key", "excluded"))
    for each in found.tables:
        if each.advice:
            complain(f"{each.table}: {' '.join(each.advice.splitlines())}")
    for warning in found.warnings:
        complain(warning)
    for line in found.advice:
        print_error_line(line)
    if found.advice:
        raise NotReady(found.advice)


def _options(dsn: str, how: SourceOptions) -> Options:
    _check_slot(how.slot)
    with needing_extra("postgres"):
        from stele.source.options import Options
    secret = read_key_secret(how.key_secret_file)
    return Options(
        dsn,
        how.table,
        how.exclude,
        how.slot,
        secret,
        how.exclude_table,
        how.insert_only,
        how.include,
        how.upgrade_types,
        how.keep_dropped,
        how.sparse_columns,
    )


def _check_slot(slot: str | None) -> None:
    if slot is not None and not re.fullmatch("[a-z_][a-z0-9_]{0,62}", slot):
        raise UsageError("--slot needs 1 to 63 characters a-z 0-9 _, not beginning with a digit")
