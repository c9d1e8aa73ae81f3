"""Statistics on how statements have read the tables of a ledger."""

from __future__ import annotations

from msgspec.structs import replace

from node.api.edge.answers import WholeAnswer, answer_struct
from node.api.edge.parameters import LedgerQuery
from node.api.edge.route import Call, Routes
from node.service.query_workers import QueryWorkers
from stele.format.times import format_time
from stele.wire.ledgers import QueryStatistics
from storage.store import Store

ROUTES = Routes("queries", "/v1/ledgers/{ledger}/query-statistics")


@ROUTES("GET", "", "The statistics of this node.", permission="verify", leader="never")
async def get_query_statistics(
    call: Call, query: LedgerQuery, store: Store, workers: QueryWorkers
) -> WholeAnswer[QueryStatistics]:
    """Get statistics on how statements have read tables through this node.

    Shows only tables on which the sender has a role. `conditions` and `missing` are empty unless the sender
    may read the table. `stele index advise` asks all nodes, and reports missing, unused and redundant
    indexes.
    """
    (ledger,) = call.names
    if query.wanted_ledger:
        store.check_identity(ledger, query.wanted_ledger)
    found = workers.statistics.of(store.id_of(ledger))
    # The name of a field can be content, as in owners['ada@example.com'].
    shown = [
        each if call.principal.may("read", ledger, each.table) else replace(each, conditions="", missing=())
        for each in found
        if call.principal.may("verify", ledger, each.table)
    ]
    return answer_struct(QueryStatistics(format_time(workers.statistics.since_us), shown))
