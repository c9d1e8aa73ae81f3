"""Ask the cluster about the table of a load."""

from __future__ import annotations

from stele.client import Forbidden, Ledger, NotFound
from stele.client.bridge import blocking
from stele.client.bulk_target import BulkTarget

SAMPLE_DOCUMENTS_MAX = 500


async def read_target(ledger: Ledger, table: str) -> BulkTarget:
    """The declaration and the first documents of a table, as far as the caller may read them."""
    declaration = None
    try:
        declaration = (await ledger.table(table)).declaration
        documents = [each.data async for each in ledger.scan(table, limit=SAMPLE_DOCUMENTS_MAX)]
    except Forbidden:
        return BulkTarget(table, declaration, None)
    except NotFound:  # The load reports it, unless its lines name other tables.
        return BulkTarget(table)
    return BulkTarget(table, declaration, documents)


read_target_blocking = blocking(read_target, stepwise=True)
"""As `read_target`, for a BlockingLedger."""
