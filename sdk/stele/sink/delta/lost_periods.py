"""The Delta table `lost_periods`: a rotating series' vanished ledgers, and whether each was fully copied.

With this record, the sink can distinguish a ledger deleted before the sink first ran from a ledger that the
sink has missed. The record also lets users delete the folders with these ledgers' copies.
"""

from __future__ import annotations

import logging
from collections.abc import Collection

import pyarrow as pa

from stele.period.records import Period
from stele.sink.changes import seq_of
from stele.sink.delta import catalogue
from stele.sink.delta.checks import checked_tables
from stele.sink.delta.folders import Folder, storage_errors
from stele.sink.delta.table import Stamp, Table
from stele.sink.errors import DestinationRefused, PeriodMissed

FOLDER = "lost_periods"
SCHEMA = pa.schema({"period": pa.string(), "is_complete": pa.bool_()})

_logger = logging.getLogger("stele.sink")


@storage_errors()
def record_lost(root: Folder, periods: Collection[Period], accepted_gaps: Collection[str]) -> None:
    """Record a series' deleted or inaccessible ledgers in the Delta table `lost_periods` under `root`.

    Raises PeriodMissed if a ledger is not fully copied, unless it is in `accepted_gaps` or was deleted before
    the sink's first run. Raises DestinationDown.
    """
    root.make_private()  # This is the first write of a series.
    table = Table.ensure(root.child(FOLDER), SCHEMA)
    is_first_run = table.seq < 0
    rows = [row for file in table.files() for row in table.open(file).read().to_pylist()]
    recorded, missed = {row["period"] for row in rows}, []
    for period in [period for period in periods if period.name not in recorded]:
        size, last_record = _copied_size(root.child(period.name)), period.deletion or period.end
        is_complete = (
            last_record is not None and size >= last_record.size and _is_intact(root.child(period.name))
        )
        if is_first_run and size == 0 and period.deletion is not None:
            _logger.warning("period %s was deleted before this sink's first run", period.name)
        elif not is_complete and period.name not in accepted_gaps:
            missed.append(period.name)
            continue
        rows.append({"period": period.name, "is_complete": is_complete})
    if is_first_run or len(rows) > len(recorded):
        table.commit(Stamp(0, {}), list(table.write([pa.Table.from_pylist(rows, SCHEMA)])), table.files())
    if missed:
        raise PeriodMissed(
            f"the sink has not copied the end of {', '.join(missed)}: the ledger was deleted or replaced, or "
            "the token has no role on it. To go on with an incomplete copy, which may lack erasures, run "
            f"once with {' '.join(f'--accept-gap {name}' for name in missed)}"
        )


def _is_intact(copy: Folder) -> bool:
    """Whether the Delta tables in `copy` still hold everything that the sink recorded as written."""
    try:
        return all(checked_tables(copy, Table(copy.child(catalogue.FOLDER))))
    except DestinationRefused:
        return False


def _copied_size(copy: Folder) -> int:
    """The number of blocks that a period's folder has."""
    folder = copy.child(catalogue.FOLDER)
    progress = catalogue.read_progress(Table(folder)) if folder.has_log() else None
    return 0 if progress is None else seq_of(progress.position) + 1
