"""The transactions of a payments service. Each one follows from its number alone."""

import hashlib
import json
from datetime import UTC, datetime, timedelta
from typing import NamedTuple
from uuid import UUID

from bench.common.connection import Address, BenchmarkError, ask_in_turn, request

LEDGER, TABLE = "bank", "payments"
DEFINITIONS = (
    (
        "CREATE TABLE payments (account STRING NOT NULL, booked TIMESTAMP NOT NULL, amount DECIMAL(18, 2) "
        "NOT NULL, currency STRING NOT NULL, payee STRING NOT NULL, reference STRING NOT NULL, memo STRING)"
    ),
    "CREATE INDEX by_reference ON payments (reference)",
    "CREATE PROVABLE INDEX by_account ON payments (account, booked) SUM (amount)",
    "CREATE TABLE jobs (status STRING)",
    "CREATE INDEX by_status ON jobs (status)",
    "CREATE TABLE accounts (payments INT)",
)
PAYMENTS_A_SEAL = 100
PAYMENTS_A_JOB = 20
"""One of so many payments opens a job. The next one settles it, and updates the document `bank`."""
PAYMENTS_A_CORRECTION = 1_000

_ACCOUNTS = 1_000
_BEGIN = datetime(2024, 1, 1, tzinfo=UTC)


class Payment(NamedTuple):
    number: int
    drawn: bytes

    @classmethod
    def of(cls, number: int) -> "Payment":
        return cls(number, hashlib.blake2b(b"%d" % number).digest())

    @property
    def key(self) -> str:
        return str(UUID(bytes=self.drawn[:16], version=4))

    @property
    def idempotency_key(self) -> str:
        return str(UUID(bytes=self.drawn[16:32], version=4))

    @property
    def reference(self) -> str:
        return self.drawn[32:40].hex()

    def document(self, memo: str = "invoice") -> dict[str, object]:
        return {
            "account": f"AC{int.from_bytes(self.drawn[40:44]) % _ACCOUNTS:08}",
            "booked": f"{_BEGIN + timedelta(seconds=self.number):%Y-%m-%dT%H:%M:%SZ}",
            "amount": int.from_bytes(self.drawn[44:46]) / 100,
            "currency": "EUR",
            "payee": f"payee {int.from_bytes(self.drawn[46:48])}",
            "reference": self.reference,
            "memo": f"{memo} {self.number}",
        }


def _put(table: str, key: str, data: dict[str, object]) -> dict[str, object]:
    return {"op": "put", "table": table, "key": key, "data": data}


def _transaction(number: int) -> dict[str, object]:
    payment = Payment.of(number)
    operations = [_put(TABLE, payment.key, payment.document())]
    if number % PAYMENTS_A_JOB == 0:
        operations.append(_put("jobs", payment.key, {"status": "pending"}))
    if number % PAYMENTS_A_JOB == 1:
        operations.append(_put("jobs", Payment.of(number - 1).key, {"status": "settled"}))
        operations.append(_put("accounts", "bank", {"payments": number}))
    if number % PAYMENTS_A_CORRECTION == 2:
        corrected = Payment.of(number - 2)
        operations.append(_put(TABLE, corrected.key, corrected.document("corrected")))
    return {"operations": operations, "idempotency_key": payment.idempotency_key}


async def pay(node: Address, numbers: range) -> None:
    """Commit each payment as a transaction. A repeat writes nothing. Raises BenchmarkError."""
    path = f"/v1/ledgers/{LEDGER}"
    for first in numbers[::PAYMENTS_A_SEAL]:
        some = range(first, min(first + PAYMENTS_A_SEAL, numbers.stop))
        body = json.dumps({"transactions": [*map(_transaction, some)]}).encode()
        # A request for a proof makes the node seal.
        proof = request("GET", f"{path}/tables/{TABLE}/documents/{Payment.of(some[-1]).key}?proof=true")
        for status, response in await ask_in_turn(node, [request("POST", f"{path}/batches", body), proof]):
            if status != 200 or b'"problem":{' in response:
                raise BenchmarkError(f"a payment from {first:,} on was refused: {status} {response[:500]!r}")
