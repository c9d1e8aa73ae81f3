"""Measures what five declared fields and a check cost a write, and then a primary key and a reference."""

import json
from collections import defaultdict
from collections.abc import Callable, Mapping

from bench import bulk, limits, throughput
from bench.connection import Address, BenchmarkError, ask, measure, request
from bench.documents import DOCUMENT, OWN_KEY, key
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


KEYED_HEAD = "| per second | declared | with a primary key and a reference | ratio |\n|:--|--:|--:|--:|"
KEYED_TABLES = {
    "unkeyed": [*FIELDS, "id STRING NOT NULL"],
    "keyed": [*FIELDS, "id STRING PRIMARY KEY", 'FOREIGN KEY ("from") REFERENCES payers'],
}


async def run(stele: Stele, seconds: float, documents: int, report: Callable[[str], None]) -> None:
    """The tables take turns in one cluster."""
    leader = await stele.leader()
    for table, fields in {"undeclared": [], "declared": FIELDS, "payers": [], **KEYED_TABLES}.items():
        await _create(leader, table, {"fields": fields} if fields else {})
    await _create(leader, f"payers/documents/{DOCUMENT['from']}", {})
    keyed = {form: {**document, "id": OWN_KEY} for form, document in DOCUMENTS.items()}
    for head, tables, forms in (
        (HEAD, ["undeclared", "declared"], DOCUMENTS),
        (KEYED_HEAD, [*KEYED_TABLES], keyed),
    ):
        report(head)
        await _compare(stele, tables, forms, seconds, documents, report)
        report("")


async def _create(leader: Address, path: str, settings: object) -> None:
    status, body = await ask(leader, request("PUT", f"{LEDGER}/tables/{path}", json.dumps(settings).encode()))
    if status != 201:
        raise BenchmarkError(f"{path}: {status} {body[:300]!r}")


async def _compare(
    stele: Stele,
    tables: list[str],
    forms: Mapping[str, object],
    seconds: float,
    documents: int,
    report: Callable[[str], None],
) -> None:
    leader = await stele.leader()
    loaded = limits.KEYS
    for form, document in forms.items():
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
                    stele.leader,
                    path,
                    streams=1,
                    documents=documents,
                    first=loaded,
                    source=bulk.copies_of(payload),
                )
                rates["bulk load"][table] += share * done.documents / done.elapsed_s
            loaded += documents
        for case, found in rates.items():
            plain, declared = (found[each] for each in tables)
            report(f"| {case}, values {form} | {plain:,.0f} | {declared:,.0f} | {declared / plain:.2f} |")


async def _puts_per_s(leader: Address, table: str, payload: bytes, seconds: float) -> float:
    puts = [
        request(
            "PUT",
            f"{LEDGER}/tables/{table}/documents/{key(each)}",
            payload.replace(OWN_KEY.encode(), key(each).encode()),
        )
        for each in range(limits.KEYS)
    ]
    measured = await measure(leader, puts, connections=limits.DECLARED_CONNECTIONS, seconds=seconds)
    if measured.refused:
        raise BenchmarkError(measured.first_refusal)
    return measured.answered_per_s
