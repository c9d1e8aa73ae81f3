"""The payments that a soak writes, and their sums."""

from collections.abc import Mapping
from decimal import Decimal

from bench.common.payments import TABLE, Payment
from stele.client import Ledger

Sums = dict[str, tuple[int, Decimal]]
"""The number of payments and the sum of their amounts, by account."""


def stored(payment: Payment) -> dict[str, object]:
    """The document as the declared table stores it."""
    data = payment.document()
    return data | {"amount": f"{data['amount']:.2f}", "booked": str(data["booked"]).replace("Z", ".000000Z")}


def add(sums: Sums, data: Mapping[str, object]) -> None:
    number, total = sums.get(str(data["account"]), (0, Decimal()))
    sums[str(data["account"])] = number + 1, total + Decimal(str(data["amount"]))


async def proved_sums(ledger: Ledger, account: str | None = None) -> Sums:
    """The sums of one account or of all, proved complete by the index."""
    where, parameters = ("", ()) if account is None else ("WHERE account = ?", (account,))
    statement = f"SELECT account, COUNT(*) AS n, SUM(amount) AS total FROM {TABLE} {where} GROUP BY account"  # noqa: S608
    rows = await ledger.query(statement, *parameters, complete=True)
    return {row["account"]: (row["n"], Decimal(str(row["total"]))) for row in rows}
