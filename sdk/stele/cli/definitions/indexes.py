"""`stele index`: create, list and drop indexes, and give advice on them."""

from __future__ import annotations

import asyncio

from cyclopts import App

from stele.cli.options.connection import SESSION, Session, Unverified
from stele.cli.options.member_addresses import with_reachable_addresses
from stele.cli.process.exits import complain
from stele.cli.terminal.waiting import Headway, wait_until
from stele.client import ClusterStatus, Conflict, ConstraintViolation, IndexInfo, Ledger, SteleError
from stele.client.bridge import blocking
from stele.client.tables.definitions import unless_failed
from stele.common.observer import Meter
from stele.query.plan.advice import advise
from stele.query.syntax.schema import Index, index_name
from stele.wire.ledgers import QueryStatistics

COLUMNS = ("name", "fields", "unique", "state", "documents_done", "documents_total", "detail")
PROVABLE_COLUMNS = ("provable", "sum")

ADVICE_COLUMNS = ("kind", "statement", "reason")

index_app = App(name="index", help="Create, list and drop indexes of tables, and get advice on them.")


@index_app.command(name="create")
def create_index(
    ledger: str,
    table: str,
    /,
    *fields: str,
    name: str | None = None,
    unique: bool = False,
    provable: bool = False,
    sum: str | None = None,
    wait: bool = False,
    wait_s: float | None = None,
    session: Session = SESSION,
) -> None:
    """Create an index of some fields. Idempotent for the same definition.

    Reads and writes continue while it is built. The command waits for a unique or provable index. If
    documents violate it, the index is dropped, and the exit code is 4.

    Parameters
    ----------
    ledger
        The ledger's name.
    table
        The table's name.
    fields
        Paths into the documents, such as vin or address.city, the most selective first.
    name
        The index's name; by default made from the fields, such as by_address_city.
    unique
        Refuse documents whose fields have the same values as another one's, unless one is null or missing.
    provable
        Prove that answers are complete, and their counts. The fields must be declared.
    sum
        With --provable, the INT or DECIMAL field whose sums the index keeps and proves.
    wait
        Wait until the index is ready, even if it is neither unique nor provable.
    wait_s
        Timeout for the wait, in seconds. By default, it gives up after an hour without progress.
    """
    with session.open() as client:
        opened = client.ledger(ledger)
        name = name or index_name(fields, provable=provable, sum=sum)
        request = blocking(Ledger._request_index)

        def create() -> IndexInfo:
            try:
                return request(opened, table, name, fields, unique=unique, provable=provable, sum=sum)
            except ConstraintViolation as error:  # The cause is in the ledger, not in the command.
                raise Conflict(str(error), problem=error.problem) from error

        made, headway, restricts_writes = create(), Headway(), unique or provable

        def look(bar: Meter) -> IndexInfo | str:
            index = create() if restricts_writes else unless_failed(table, opened.index(table, made.name))
            headway.note("documents", index.documents_done)
            bar.update(index.documents_done, completed=index.documents_done / max(index.documents_total, 1))
            return f"{index.documents_total:,} documents" if index.state == "building" else index

        if made.state == "building" and (wait or restricts_writes):
            late = f"the index is built in the background, and is not ready: {made.name}"
            made = wait_until(f"building {made.name}", "documents", look, wait_s, late, headway=headway)
    session.printer().item(made)


@index_app.command(name="list")
def list_indexes(
    ledger: str, table: str, /, *, unverified: Unverified = False, session: Session = SESSION
) -> None:
    """List the indexes of a table, and the progress of building them."""
    with session.open_unproved("a list of indexes", unverified=unverified) as client:
        found = client.ledger(ledger).indexes(table)
    has_provable = any(each.provable for each in found)
    session.printer().items(found, (*COLUMNS, *PROVABLE_COLUMNS) if has_provable else COLUMNS)


@index_app.command(name="drop")
def drop_index(ledger: str, table: str, index: str, /, *, session: Session = SESSION) -> None:
    """Drop an index."""
    with session.open() as client:
        client.ledger(ledger).drop_index(table, index)


@index_app.command(name="advise")
def advise_on_indexes(ledger: str, /, *, unverified: Unverified = False, session: Session = SESSION) -> None:
    """Report missing, unused and redundant indexes, with reasons.

    Based on the statements that the nodes have run since they started. Each advice comes with a statement for
    `stele query` that carries it out.
    """
    with session.open_unproved("advice on indexes", unverified=unverified) as client:
        opened = client.ledger(ledger)
        tables = [each.name for each in opened.tables() if each.state == "active"]
        indexes = {
            table: [
                Index(each.name, tuple(each.fields), each.unique, provable=each.provable, sum=each.sum)
                for each in opened.indexes(table)
                if each.state != "failed"
            ]
            for table in tables
        }
        status = client.cluster()
    found = asyncio.run(_statistics(session, ledger, status))
    observed = [each for statistics in found for each in statistics.observed if each.table in indexes]
    since = max((each.since for each in found), default="")
    session.printer().items(advise(observed, indexes, since), ADVICE_COLUMNS)


async def _statistics(session: Session, ledger: str, status: ClusterStatus) -> list[QueryStatistics]:
    """The statistics of all nodes that answer."""

    async def ask(node: str, endpoint: str) -> QueryStatistics | None:
        try:
            async with session.open_one(endpoint) as client:
                return await client.ledger(ledger).query_statistics()
        except SteleError as error:
            complain(f"advice without the statements of node {node}: {error}")
            return None

    status = await with_reachable_addresses(session, status)
    answers = await asyncio.gather(*(ask(each.id, each.http) for each in status.members))
    return [each for each in answers if each is not None]
