"""Measures writes to a table with five declared fields and a check, beside those to an undeclared one."""

import json
from collections import defaultdict
from collections.abc import Callable

from bench import bulk, limits, throughput
from bench.connection import Address, BenchmarkError, ask, measure, request
from bench.documents import DOCUMENT, key
from bench.stele import LEDGER, Stele

HEAD = "| per second | undeclared | declared | ratio |\n|:--|--:|--:|--:|"

FIELDS = [
    "amount DECIMAL(38, 2) NOT NULL CHECK (amount >= 0)",
    '"at" TIMESTAMP NOT NULL',
    "currency STRING NOT NULL",
    '"from" STRING NOT NULL',
    '"to" STRING NOT NULL',
]
_REST = {name: value for name, value in DOCUMENT.items() if name != "amount_cents"}
DOCUMENTS = {
    "in the stored form": {**_REST, "amount": "12995.50", "at": "2026-11-23T13:35:31.000000Z"},
    "to convert": {**_REST, "amount": 12995.5},
}


async def run(stele: Stele, seconds: float, documents: int, report: Callable[[str], None]) -> None:
    """The tables take turns in one cluster."""
    leader = await stele.leader()
    tables = {"undeclared": b"{}", "declared": json.dumps({"fields": FIELDS}).encode()}
    for table, settings in tables.items():
        status, body = await ask(leader, request("PUT", f"{LEDGER}/tables/{table}", settings))
        if status != 201:
            raise BenchmarkError(f"table {table}: {status} {body[:300]!r}")
    report(HEAD)
    loaded = limits.KEYS
    for form, document in DOCUMENTS.items():
        payload = json.dumps(document, separators=(",", ":"), sort_keys=True).encode()
        rates: dict[str, dict[str, float]] = defaultdict(lambda: defaultdict(float))
        for number in range(-1, limits.DECLARED_ROUNDS):  # The first round warms up.
            share = (number >= 0) / limits.DECLARED_ROUNDS
            for table in tables if number % 2 else reversed(tables):
                await throughput.rest([stele])
                rates["put"][table] += share * await _puts_per_s(leader, table, payload, seconds)
                await throughput.rest([stele])
                path = f"{LEDGER}/bulk?table={table}"
                done = await bulk.load(
                    stele.leader, path, streams=1, documents=documents, first=loaded, document=payload
                )
                rates["bulk load"][table] += share * done.documents / done.elapsed_s
            loaded += documents
        for case, found in rates.items():
            plain, declared = found["undeclared"], found["declared"]
            report(f"| {case}, values {form} | {plain:,.0f} | {declared:,.0f} | {declared / plain:.2f} |")


async def _puts_per_s(leader: Address, table: str, payload: bytes, seconds: float) -> float:
    puts = [
        request("PUT", f"{LEDGER}/tables/{table}/documents/{key(each)}", payload)
        for each in range(limits.KEYS)
    ]
    measured = await measure(leader, puts, connections=limits.DECLARED_CONNECTIONS, seconds=seconds)
    if measured.refused:
        raise BenchmarkError(measured.first_refusal)
    return measured.answered_per_s
