"""Checks accounts against the write-once postings that moved their money."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import NamedTuple

from chaos.checkers.anomaly import Anomaly
from chaos.checkers.journal import Journal

ACCOUNTS, POSTINGS = "accounts", "postings"

_MEMBERS = {ACCOUNTS: {"balance"}, POSTINGS: {"payer", "payee", "amount"}}
_is_amount = re.compile(r"-?[0-9]{1,36}\.[0-9]{2}").fullmatch


class Returned(NamedTuple):
    """The new balance that an update has returned, and the block of its transaction."""

    seq: int
    account: str
    balance: str


def check_returned(journal: Journal, returned: Iterable[Returned]) -> Iterator[Anomaly]:
    for each in returned:
        block = journal.blocks.get(each.seq, [])
        found = [one.data for one in block if (one.table, one.key) == (ACCOUNTS, each.account)]
        if found != [{"balance": each.balance}]:
            yield Anomaly("an update returns what it has written", f"{each}, but the block has {found}")


def check(
    journal: Journal,
    opening_cents: Mapping[str, int],
    acknowledged: Mapping[str, Mapping[str, str]],
    refused: Collection[str],
) -> Iterator[Anomaly]:
    """`acknowledged` has postings by their keys, and `refused` the keys of those that must not exist."""
    for key, posting in acknowledged.items():
        found = journal.revision(POSTINGS, key, 0)
        if found is None or found.data != posting:
            yield Anomaly("an acknowledged posting is kept as it was sent", f"{key} was {posting}: {found}")
    for (table, key), revisions in journal.documents.items():
        if table == POSTINGS and len(revisions) > 1:
            yield Anomaly("a write-once key has one revision", f"{key} has {len(revisions)}")
        if table == POSTINGS and key in refused:
            yield Anomaly("a refused transfer has no effect", f"{key} is in block {revisions[0].seq}")
    yield from _first_wrong_block(journal, opening_cents)


def _first_wrong_block(journal: Journal, opening_cents: Mapping[str, int]) -> list[Anomaly]:
    """After every block, each balance must be the opening one plus its postings."""
    expected, balances = dict(opening_cents), dict[str, int]()
    for seq, revisions in sorted(journal.blocks.items()):
        for revision in revisions:
            data = revision.data
            if data is None or not _fits(revision.table, data):
                return [Anomaly("every document obeys its declaration", str(revision))]
            if revision.table == ACCOUNTS:
                balances[revision.key] = _cents(data["balance"])
            else:
                expected[str(data["payer"])] -= _cents(data["amount"])
                expected[str(data["payee"])] += _cents(data["amount"])
        shown = f"{balances} cents after block {seq}"
        if any(each < 0 for each in balances.values()):
            return [Anomaly("no balance is negative", shown)]
        if sum(balances.values()) != sum(opening_cents.values()):
            return [Anomaly("money is neither made nor lost", shown)]
        if balances != expected:
            return [Anomaly("a transfer happens once, with its posting", f"{shown}, not {expected}")]
    return []


def _fits(table: str, data: Mapping[str, object]) -> bool:
    amount = data.get("balance" if table == ACCOUNTS else "amount")
    return data.keys() == _MEMBERS[table] and isinstance(amount, str) and _is_amount(amount) is not None


def _cents(amount: object) -> int:
    return int(str(amount).replace(".", ""))
