"""A supply chain: lots made from lots, recalls, invoices without gaps, and answers that others can check.

Keys are permanent, so a customer's key is a pseudonym. Only the table `customers` has names.
"""

from collections.abc import Sequence
from datetime import date
from decimal import Decimal
from typing import NamedTuple

from stele.client import BlockingLedger, BlockingTransaction, NotFound, Rows

# UNION visits each lot once, even if lots were blended back into each other.
ORIGINS = """
    WITH RECURSIVE trace (id) AS (
        SELECT i.source FROM inputs i WHERE i.lot = ?
        UNION SELECT i.source FROM trace t JOIN inputs i ON i.lot = t.id
    ) SELECT VALUE t.id FROM trace t ORDER BY t.id"""
RECALL = """
    WITH RECURSIVE trace (id) AS (
        SELECT l.id FROM lots l WHERE l.id = ?
        UNION SELECT i.lot FROM trace t JOIN inputs i ON i.source = t.id
    ) SELECT v.number, v.customer, v.lot FROM trace t JOIN invoices v ON v.lot = t.id ORDER BY v.number"""
REVENUE = "SELECT COUNT(*) AS invoices, SUM(total) AS total FROM invoices WHERE day BETWEEN ? AND ?"
STATEMENT = "SELECT number, day, lot, quantity, price, total FROM invoices WHERE customer = ? ORDER BY number"


class Order(NamedTuple):
    """An order as the shop stores it. `id` is unique, and has no personal data."""

    id: str
    day: date
    customer: str
    lot: str
    quantity: int
    price: Decimal


def make_lot(ledger: BlockingLedger, lot: str, product: str, sources: Sequence[str] = ()) -> None:
    """Record a lot with the lots that it was made from. Raises ConstraintViolation for an unknown source."""

    def record(transaction: BlockingTransaction) -> None:
        transaction.put("lots", lot, {"id": lot, "product": product})
        for source in sources:
            transaction.query("INSERT INTO inputs VALUE {'lot': ?, 'source': ?}", lot, source)

    ledger.transact(record)


def origins(ledger: BlockingLedger, lot: str) -> list[str]:
    """The lots that went into a lot, directly or not."""
    return list(ledger.query(ORIGINS, lot))


def recall(ledger: BlockingLedger, lot: str) -> Rows:
    """The invoices for a lot and for everything that was made from it."""
    return ledger.query(RECALL, lot)


def add_customer(ledger: BlockingLedger, customer: str, name: str) -> None:
    ledger.put("customers", customer, {"id": customer, "name": name}, if_absent=True)


def erase_customer(ledger: BlockingLedger, customer: str, *, ticket: str) -> None:
    """Erase the customer's name. The key stays, so the invoices and their references do too."""
    ledger.erase("customers", customer, versions="all", reason=f"ticket {ticket}")


def issue_invoice(ledger: BlockingLedger, order: Order) -> int:
    """Invoice an order, and return the number. After a crash, call it again with the same order."""

    def issue(transaction: BlockingTransaction) -> int:
        number = _last_number(transaction) + 1
        invoice = {**order._asdict(), "number": number, "total": order.quantity * order.price}
        del invoice["id"]
        # Both writes commit or neither does, so a refused invoice leaves no gap.
        transaction.put("counters", "invoices", {"last": number})
        transaction.put("invoices", str(number), invoice)
        return number

    return ledger.transact(issue, idempotency_key=f"invoice-for-{order.id}")


def _last_number(transaction: BlockingTransaction) -> int:
    try:
        return int(transaction.get("counters", "invoices").data["last"])
    except NotFound:
        return 0


def close_quarter(ledger: BlockingLedger, quarter: str, first_day: date, last_day: date) -> None:
    """Refuse further invoices up to `last_day`, and record the closing.

    If such an invoice is issued meanwhile, the check is refused: call this again.
    """
    last = ledger.transact(_last_number)
    ledger.query(f"ALTER TABLE invoices ADD CHECK (number <= {last:d} OR day > '{last_day:%Y-%m-%d}')")
    ledger.put("quarters", quarter, {"first_day": first_day, "last_day": last_day})


def revenue(ledger: BlockingLedger, quarter: str) -> Rows:
    """A closed quarter's total as of the block of its closing, cosigned by the replicas."""
    closing = ledger.get("quarters", quarter)
    days = closing.data["first_day"], closing.data["last_day"]
    return ledger.query(REVENUE, *days, as_of_seq=closing.seq, cosigned=True)


def statement(ledger: BlockingLedger, customer: str) -> bytes:
    """A receipt with all invoices of one customer, and nothing about other customers."""
    return ledger.query_receipt(STATEMENT, customer, cosigned=True)
