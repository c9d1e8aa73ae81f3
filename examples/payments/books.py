"""Double-entry books in one currency. The tables enforce the rules, for this program and any other."""

from decimal import Decimal
from typing import Any

from stele.client import Ledger, NotFound, Transaction

STATEMENT = """SELECT number, reference, amount, balance FROM postings
    WHERE account = ? AND number > ? ORDER BY number LIMIT ?"""


class Refused(Exception):
    """The payment or account breaks a rule. Nothing was written."""


class AlreadyUsed(Refused):
    """The reference or name belongs to another payment or account."""


async def open_account(ledger: Ledger, name: str, *, external: bool = False) -> bool:
    """Open an account; return False if it is already open. Raises AlreadyUsed."""

    async def work(transaction: Transaction) -> bool:
        if earlier := await _find(transaction, "accounts", name):
            if earlier["external"] != external:
                raise AlreadyUsed(f"{name} is another kind of account")
            return False
        await transaction.put("accounts", name, {"balance": 0, "external": external, "last_posting": 0})
        return True

    return await ledger.transact(work)


async def transfer(ledger: Ledger, reference: str, payer: str, payee: str, amount: Decimal) -> bool:
    """Book a payment; return False if it is already booked.

    Raises Refused, and ConstraintViolation for an overdraft or a fraction of a cent.
    """
    if payer == payee or not amount.is_finite() or amount <= 0:
        raise Refused("a payment needs two different accounts and a positive amount")
    legs: list[dict[str, Any]]
    legs = [{"account": payer, "amount": amount.copy_negate()}, {"account": payee, "amount": amount}]

    async def work(transaction: Transaction) -> bool:
        if earlier := await _find(transaction, "entries", reference):
            if earlier["legs"] != legs:
                raise AlreadyUsed(f"{reference} is the reference of another payment")
            return False
        await transaction.put("entries", reference, {"legs": legs})
        for leg in legs:
            account = await _add(transaction, leg["account"], leg["amount"])
            number, balance = account["last_posting"], account["balance"]
            posting = {**leg, "number": number, "reference": reference, "balance": balance}
            await transaction.put("postings", f"{leg['account']}:{number}", posting)
        return True

    return await ledger.transact(work)


async def statement(ledger: Ledger, account: str, *, after: int, limit: int) -> list[dict[str, Any]]:
    """The postings that follow number `after`, oldest first. Raises NotFound."""
    await ledger.get("accounts", account)
    return await ledger.query(STATEMENT, account, after, limit)


async def receipt(ledger: Ledger, reference: str) -> bytes:
    """The proof of a payment, for `stele verify`. Raises NotFound."""
    return await ledger.receipt("entries", reference, version=0)


async def _add(transaction: Transaction, name: str, amount: Decimal) -> dict[str, Any]:
    # The ledger adds: it never rounds, whereas Python's Decimal does beyond 28 digits.
    try:
        return (await transaction.update("accounts", name, add={"balance": amount, "last_posting": 1})).data
    except NotFound:
        raise Refused(f"there is no account {name}") from None


async def _find(transaction: Transaction, table: str, key: str) -> dict[str, Any] | None:
    try:
        return (await transaction.get(table, key)).data
    except NotFound:
        return None
