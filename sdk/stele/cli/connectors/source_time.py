"""Read a mirrored ledger as of PostgreSQL's commit time, and warn if the ledger's own time lags."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace

from cyclopts import Parameter

from stele.cli.options.connection import Flag, Moment  # noqa: F401 (cyclopts resolves inherited annotations here)
from stele.cli.options.time_options import as_of_time
from stele.cli.process.exits import UsageError, complain
from stele.client import BlockingLedger, Forbidden, Invalid, NotFound
from stele.client.queries.changes import quoted
from stele.rules.contexts import SOURCE_TABLE

_LAST_BLOCK = "SELECT VALUE c.block FROM changes(NULL, ?) AS c ORDER BY c.block DESC LIMIT 1"


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class SourceMoment(Moment):
    """Options that choose the point in time of a read, which may be a PostgreSQL commit time."""

    as_of_source_time: str | None = None
    """As of this commit time in PostgreSQL, for mirrored tables."""

    def resolved(self, ledger: BlockingLedger, tables: Iterable[str], *, node_warns: bool = False) -> Moment:
        """Convert --as-of-source-time to a block or time of the ledger. `tables` are quoted names.

        Issues QueryWarning if the tables lagged at `as_of`, unless the node warns with the read itself.
        Raises UsageError, and Invalid if a table is not mirrored or its source has not reached the time.
        """
        if self.as_of_source_time is None:
            if self.as_of is None:
                return self
            time = as_of_time("--as-of", self.as_of)
            if not node_warns and (self.snapshot or _may_be_mirrored(ledger)):
                for table in tables:
                    with suppress(NotFound, Forbidden, Invalid):  # The read itself reports these.
                        self._ask(ledger, f"SELECT 1 FROM {table} AS OF TIME ? LIMIT 0", time)  # noqa: S608
            return replace(self, as_of=time)
        if self.as_of is not None or self.as_of_seq is not None:
            raise UsageError("give only one of --as-of, --as-of-seq and --as-of-source-time")
        time = as_of_time("--as-of-source-time", self.as_of_source_time)
        for table in tables:
            self._ask(ledger, f"SELECT 1 FROM {table} AS OF SOURCE TIME ? LIMIT 0", time)  # noqa: S608
        blocks = self._ask(ledger, _LAST_BLOCK, time)
        if not blocks:
            return Moment(as_of=time, snapshot=self.snapshot)
        complain(f"the node reports block {blocks[0]} as the last one with changes up to that time")
        return Moment(as_of_seq=blocks[0], snapshot=self.snapshot)

    def _ask(self, ledger: BlockingLedger, statement: str, time: str) -> list[int]:
        return ledger.query(statement, time, consistency=self.options()["consistency"])


NOW = SourceMoment()


def tables_in(statement: str) -> Iterator[str]:
    """The tables that a query reads without AS OF or history(), quoted as in the query."""
    # Imported on demand, because the parser is slow to import.
    from stele.query.errors import QueryError
    from stele.query.syntax.parser import parse
    from stele.query.syntax.tree import Name, sources_in

    try:
        tree, _, past_tables = parse(statement)
    except QueryError:
        return  # The node reports the error, or has a newer parser.
    found = [each.expression for each in sources_in(tree)]
    names = [each for each in found if isinstance(each, Name) and not (each.is_query or each.scoped)]
    yield from dict.fromkeys(
        quoted(each.text) if each.is_quoted else each.text for each in names if each.text not in past_tables
    )


def _may_be_mirrored(ledger: BlockingLedger) -> bool:
    """Whether the ledger mirrors PostgreSQL tables; also True if the user lacks permission to find out.

    This one small request spares unmirrored ledgers a statement for each table.
    """
    try:
        ledger.table(SOURCE_TABLE)
    except (NotFound, Forbidden) as error:
        return isinstance(error, Forbidden)
    return True
