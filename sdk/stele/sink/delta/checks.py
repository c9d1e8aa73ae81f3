"""Check that a copy still holds what the sink has written."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import product

from stele.client import LedgerReplaced, PositionLost
from stele.sink.delta.catalogue import read_entries
from stele.sink.delta.columns import PARTS
from stele.sink.delta.folders import Folder
from stele.sink.delta.table import Table
from stele.sink.errors import DestinationRefused

BEGIN_AGAIN = "begin again in a new folder"

_logger = logging.getLogger("stele.sink")


def checked_table(root: Folder, catalogue: Table, name: str) -> Table:
    """Open a table that the catalogue lists. Raises DestinationRefused if it has lost changes."""
    folder = root.child(name)
    if not folder.has_log():
        raise DestinationRefused(f"{folder.url} was deleted: {BEGIN_AGAIN}")
    table = Table(folder)
    if table.seq < (written_seq := catalogue.seq_of_table(name)):
        raise DestinationRefused(
            f"{folder.url} ends with block {table.seq}, but the sink wrote block {written_seq} to it. "
            f"This older copy lacks changes, and may hold erased contents: {BEGIN_AGAIN}"
        )
    if {each.name for each in table.files()} - folder.data_files().keys():
        raise DestinationRefused(f"{folder.url} has lost data files: unless another sink runs, {BEGIN_AGAIN}")
    foreign = list(table.foreign_file_actions())
    if any(each["dataChange"] for each in foreign):
        raise DestinationRefused(f"another program has changed rows in {folder.url}: {BEGIN_AGAIN}")
    if foreign:
        _logger.warning(
            "another program has rewritten files in %s, where only the sink may write", folder.url
        )
    return table


def checked_tables(root: Folder, catalogue: Table) -> Iterator[tuple[str, Table]]:
    """Check and yield (name, Delta table) for each table in `catalogue`. A dropped table may be absent."""
    for entry, part in product(read_entries(catalogue).values(), PARTS):
        name = f"{entry.folder}/{part}"
        if entry.state == "active" or root.child(name).has_log():
            yield name, checked_table(root, catalogue, name)
        else:
            _logger.warning("the copy lacks %s, whose table was dropped", name)


@contextmanager
def advising_new_folder() -> Iterator[None]:
    """Reword PositionLost and LedgerReplaced to advise a new folder: a Delta copy cannot be rolled back."""
    try:
        yield
    except PositionLost as error:
        error.args = (
            f"the cluster was recovered and may lack blocks after {error.kept_seq}: {BEGIN_AGAIN}. "
            "If the sink has a policy or key, have the operators confirm the recovery, and first run "
            "`stele checkpoint forget LEDGER` with that policy or key",
        )
        raise
    except LedgerReplaced as error:
        error.args = (
            f"the copy is of another ledger, or of an earlier ledger with this name: {BEGIN_AGAIN}",
        )
        raise
