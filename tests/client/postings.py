"""Tables with provable indexes, for tests of complete answers."""

import json
import random

from stele.client import NotProvable
from tests.background_work import until_built

FIELDS = (
    "account STRING, day DATE, booked TIMESTAMP, n INT, rate FLOAT, flag BOOL, price DECIMAL(12, 3), "
    "amount DECIMAL(38, 2) NOT NULL, units INT NOT NULL"
)
VALUES = {
    "account": ["ada", "bob", "", "4711", "10", "9", "é\0", "2026-01-02T00:30+02:00", "2026-01-01T23:00Z"],
    "day": ["0001-01-01", "2025-12-31", "2026-01-01", "2026-01-02", "2026-06-30", "9999-12-31"],
    "booked": ["2026-01-01T00:00:00Z", "2026-01-01T00:00:00.000001Z", "2026-01-02T01:00:00+02:00"],
    "n": [-(2**53) + 1, -1, 0, 1, 2, 10, 2**53 - 1],
    "rate": [-0.5, 0, 0.1, 1, 1.5, 1e-300],
    "flag": [True, False],
    "price": ["-1.5", "0", "0.1", "1", "1.001", "10"],
}


def postings(count, seed=1):
    chance = random.Random(seed)
    for number in range(count):
        data = {name: chance.choice([*each, None]) for name, each in VALUES.items() if chance.random() < 0.9}
        amounts = {"amount": f"{chance.randrange(-999, 9999)}.50", "units": chance.randrange(2**52)}
        yield f"k{number}", data | amounts | {"memo": number % 7}


def load(ledger, table, documents, *indexes):
    ledger.query(f"CREATE TABLE {table} ({FIELDS})")
    for number, each in enumerate(indexes):
        ledger.query(f"CREATE PROVABLE INDEX i{number} ON {table} {each}")
    if indexes:
        until_built(ledger, table)
    ledger.bulk((json.dumps({"key": key, "data": data}).encode() for key, data in documents), table=table)


def refusal(ledger, statement, *parameters, **options):
    """Why the answer is not complete; None if it is."""
    try:
        assert ledger.query(statement, *parameters, complete=True, **options).complete
    except NotProvable as error:
        return error
    return None
