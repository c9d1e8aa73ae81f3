"""Measures `stele sink delta` beside `stele bulk`."""

import json
from collections.abc import AsyncIterator
from decimal import Decimal
from pathlib import Path

import duckdb
from deltalake import DeltaTable

from bench import limits
from bench.common.cluster import Cluster
from bench.common.connection import expect
from bench.common.documents import DOCUMENT, key
from bench.integrations.rates import BULK, Plan, Rates

_FIELDS = (
    "amount DECIMAL(38, 2) NOT NULL CHECK (amount >= 0)",
    '"at" TIMESTAMP NOT NULL',
    "currency STRING NOT NULL",
    '"from" STRING NOT NULL',
    '"to" STRING NOT NULL',
)


async def measure(cluster: Cluster, plan: Plan) -> AsyncIterator[Rates]:
    """DuckDB checks the copy's count and sum."""
    await cluster.client.create_ledger("copied")
    table = await cluster.client.ledger("copied").create_table("transfers", _FIELDS)
    source, lake = cluster.folder / "transfers.ndjson", cluster.folder / "lake"
    spread = range(0, plan.rows, max(1, plan.rows // limits.SINK_UPDATES))
    cases = {"new documents": range(plan.rows), f"{len(spread):,} updates in all files": spread}
    for added_cents, (case, numbers) in enumerate(cases.items()):
        _write_documents(source, numbers, added_cents)
        bulk_s = await cluster.timed("bulk", "copied", "transfers", source)
        sink_s = await cluster.timed("sink", "delta", "copied", lake, "--once")
        yield Rates(f"Delta sink, {case}", BULK, len(numbers) / sink_s, len(numbers) / bulk_s)
    files = DeltaTable(lake / f"transfers-{table.created_seq}" / "current").file_uris()
    found = duckdb.execute("SELECT count(*), sum(amount) FROM read_parquet(?)", [files]).fetchone()
    expect(found, (plan.rows, Decimal(sum(range(plan.rows)) + len(spread)).scaleb(-2)))


def _write_documents(path: Path, numbers: range, added_cents: int) -> None:
    with path.open("w") as file:
        for number in numbers:
            data = DOCUMENT | {"amount": str(Decimal(number + added_cents).scaleb(-2))}
            file.write(json.dumps({"key": key(number), "data": data}) + "\n")
