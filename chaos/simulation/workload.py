"""Requests of simulated clients. They use few documents and keys, so that they conflict."""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from datetime import date, timedelta
from typing import Literal, TypeAlias

from msgspec.structs import replace

from chaos.simulation.model import Place
from chaos.simulation.reviewers import KEYS
from chaos.simulation.rules import DAY_US
from node.stamps import Stamps
from stele.format.index_keys import between
from stele.format.signed_write import ApprovalRule
from storage.commands import (
    BuildIndex,
    ChangeApprovals,
    CloseTime,
    Command,
    Condition,
    CorrectTime,
    CreateIndex,
    CreateLedger,
    CreateTable,
    DropIndex,
    DropLedger,
    DropTable,
    EndApproval,
    Erase,
    Expiry,
    ForgetRequests,
    MoveLedger,
    Operation,
    PlaceHold,
    PlaceHoldById,
    ReleaseHold,
    RequestApproval,
    RequestApprovalOnce,
    SetApprovals,
    SetLedger,
    SetRetention,
    Transact,
    UndropTable,
)
from storage.outcomes import Committed, Outcome, Refused

LEDGERS = ("alpha", "beta")
# Comes and goes, so that the rows of a whole ledger are deleted now and then.
_PASSING_LEDGER = "gamma"
TABLES = ("cars", "people")
_DOCUMENTS = ("a", "b", "c1", "c2")
_MARKS = 12
_FIRST_EXPIRY = date(1980, 1, 1)
RULED = LEDGERS[-1]
"""The ledger whose tables have retentions, holds and approval rules. They forbid much in it."""
_HOLDERS = ("simulation", "auditor", "clerk")
_LONG_REASON = "simulation" * 100
_APPROVERS = tuple([key.verifier_key() for key in KEYS[:-1]])
_APPROVAL_RULES = (
    ApprovalRule("delete", 1, _APPROVERS[:1]),
    ApprovalRule("erase", 2, _APPROVERS),
    ApprovalRule("put", 1, _APPROVERS[1:]),
)

Make: TypeAlias = Callable[[Stamps], Sequence[Command]]


class Workload:
    """All requests of one history. `learn` and `saw` keep what conditions refer to."""

    tables: tuple[str, ...] = TABLES
    indexes: tuple[tuple[str, str, bool], ...] = (("by_n", "n", False), ("by_mark", "mark", True))
    """Of each its name, its field, and whether it is unique."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._count = 0
        self._seq = 0
        self._versions: dict[Place, int] = {}
        self._keys: list[tuple[str, str, bytes]] = []
        # The first requests create the ledgers, whichever client sends them.
        self._setup: list[Make] = [self._creation(name) for name in reversed(LEDGERS)]

    def place(self) -> Place:
        return self._rng.choice(LEDGERS), self._rng.choice(TABLES), self._rng.choice(_DOCUMENTS)

    def learn(self, outcomes: Sequence[Outcome]) -> None:
        for outcome in outcomes:
            if isinstance(outcome, Committed):
                self._seq = outcome.seq
            elif isinstance(outcome, Refused) and not self._setup:
                self._repair(outcome)

    def _repair(self, refused: Refused) -> None:
        """Creates missing ledgers and tables again, sooner or later, so that requests can succeed."""
        of_table = refused.reason in ("table-unknown", "table-dropped")
        if refused.reason == "ledger-unknown" or (of_table and self._rng.random() < 0.3):
            self._setup = [self._creation(name) for name in LEDGERS]

    def saw(self, place: Place, version: int) -> None:
        self._versions[place] = version

    def request(self) -> Make:
        """The next request; called again, what it returns gives the same commands with new stamps."""
        if self._setup:
            return self._setup.pop()
        kind = self._rng.random()
        if kind < 0.03:
            return self._creation(self._rng.choice((*LEDGERS, _PASSING_LEDGER)))
        if kind < 0.06:
            return self._change_of_table()
        if kind < 0.08:
            return self._change_of_ledger()
        if kind < 0.12:
            return self._erasure()
        if kind < 0.16:
            return self._change_of_time()
        if kind < 0.20:
            return self._change_of_index()
        if kind < 0.23:
            return self._change_of_rules()
        if kind < 0.26:
            return self._request_for_approval()
        made = [self._transaction() for _ in range(self._rng.choice((1, 1, 1, 2, 4)))]
        return lambda stamps: [make(stamps) for make in made]

    def _creation(self, name: str) -> Make:
        protected = name != _PASSING_LEDGER

        def make(stamps: Stamps) -> Sequence[Command]:
            at = stamps.now_us()
            ledger_id, tx = stamps.ledger_id(), stamps.transaction_id(at)
            create = CreateLedger(name, ledger_id, tx, at, "simulation", protected)
            return [create, *(self._create_table(name, table, stamps) for table in self.tables)]

        return make

    def _change_of_table(self) -> Make:
        ledger, table, _ = self.place()
        kind, created_seq = self._rng.random(), self._rng.randrange(1, 5)
        if kind < 0.5:
            return lambda stamps: [self._create_table(ledger, table, stamps)]

        def undrop(stamps: Stamps) -> Sequence[Command]:
            at, table_id = stamps.now_us(), f"{table}@{created_seq}"
            tx = stamps.transaction_id(at)
            return [UndropTable(ledger, table, table_id, tx, at, "simulation", stamps.salt())]

        if kind < 0.75:
            return undrop

        def drop(stamps: Stamps) -> Sequence[Command]:
            at = stamps.now_us()
            return [DropTable(ledger, table, stamps.transaction_id(at), at, "simulation", stamps.salt())]

        return drop

    def _change_of_index(self) -> Make:
        ledger, table, _ = self.place()
        name, field, unique = self._rng.choice(self.indexes)
        kind, created_seq = self._rng.random(), self._rng.randrange(20)

        def make(stamps: Stamps) -> Sequence[Command]:
            at = stamps.now_us()
            tx, by = stamps.transaction_id(at), "simulation"
            if kind < 0.7:
                return [CreateIndex(ledger, table, name, (field,), unique, tx, at, by, stamps.salt())]
            if kind < 0.9:
                wanted = created_seq if kind > 0.8 else None
                return [DropIndex(ledger, table, name, tx, at, by, stamps.salt(), created_seq=wanted)]
            return [BuildIndex(ledger, table, created_seq)]

        return make

    def _change_of_rules(self) -> Make:
        _, table, key = self.place()
        ledger = _PASSING_LEDGER if self._rng.random() < 0.1 else RULED
        kind, guessed, held = self._rng.random(), self._seq - self._rng.randrange(6), None
        if self._rng.random() < 0.7:
            held = key
        keep_days, erase_after_days = self._rng.choice(((0, None), (0, None), (0, 1), (1, None), (1, 1)))
        table_id = f"{table}@{self._rng.randrange(1, 5)}"
        rules = self._approval_rules()
        holds = [
            (self._rng.choice(_HOLDERS), self._rng.choice((None, None, key)))
            for _ in range(self._rng.choice((0, 0, 6)))
        ]

        def place(stamps: Stamps, by: str, held: str | None) -> PlaceHold:
            at = stamps.now_us()
            reason = by if at % 8 else _LONG_REASON
            tx, salt = stamps.transaction_id(at), stamps.salt()
            hold = PlaceHold(ledger, table, held, None, reason, (), 0, tx, at, by, salt)
            return hold if salt[0] % 2 else replace(hold, terms_salt=salt[::-1])

        def make(stamps: Stamps) -> Sequence[Command]:
            at = stamps.now_us()
            tx, by, salt = stamps.transaction_id(at), "simulation", stamps.salt()
            if kind < 0.3 and at % 4 == 0:
                return [SetApprovals(ledger, TABLES[-1], rules, None, tx, at, by, salt)]
            if kind < 0.3:
                change = ChangeApprovals(ledger, TABLES[-1], rules, None, tx, at, by, salt)
                return [change if at % 3 else replace(change, replaced=0)]
            if kind < 0.5:
                retention = SetRetention(ledger, table, keep_days, erase_after_days, tx, at, by, salt)
                return [retention if at % 3 else replace(retention, keeps_expiry=True)]
            if kind < 0.7:
                return [place(stamps, *each) for each in ((by, held), *holds)]
            if kind < 0.9:
                # Another table may have the name now, so nothing else reaches these documents.
                hold = PlaceHoldById(
                    ledger, table, held, None, by, (), 0, tx, at, by, salt, table_id=table_id
                )
                tx = stamps.transaction_id(at)
                erase = Erase(ledger, table_id, key, None, by, tx, at, by, ignores_deletions=at % 2 == 0)
                return [hold, erase]
            return [ReleaseHold(ledger, table, guessed, (), tx, at, by, salt)]

        return make

    def _approval_rules(self) -> tuple[ApprovalRule, ...]:
        """Rules of a table. One for writes is rare, because it refuses most requests."""
        shares = (0.5, 0.5, 0.1)
        return tuple(
            [rule for rule, share in zip(_APPROVAL_RULES, shares, strict=True) if self._rng.random() < share]
        )

    def _request_for_approval(self) -> Make:
        """Mostly after setting rules that demand one. Approvers find it at a node (reviewers.py)."""
        place = RULED, TABLES[-1], self.place()[2]
        kind, expires_in_us = self._rng.random(), self._rng.choice((50_000, 3_000_000, 2 * DAY_US))
        op, table, key, payload = self._operation(place)
        rules, withdrawn = self._approval_rules(), self._rng.random() < 0.1

        def make(stamps: Stamps) -> Sequence[Command]:
            at = stamps.now_us()
            tx, by, salt = stamps.transaction_id(at), "simulation", stamps.salt()
            wanted: Transact | Erase | SetApprovals
            if kind < 0.3 and at % 4 == 0:
                wanted = SetApprovals(RULED, table, rules, None, tx, at, by, salt)
            elif kind < 0.3:
                wanted = ChangeApprovals(RULED, table, rules, None, tx, at, by, salt)
            elif kind < 0.6:
                wanted = Erase(RULED, table, key, None, by, tx, at, by)
            elif kind < 0.9:
                wanted = Transact(RULED, tx, at, by, (Operation("delete", table, key, b"", salt),))
            else:
                wanted = Transact(RULED, tx, at, by, (Operation(op, table, key, payload, salt),))
            make_request = RequestApproval if int(kind * 100) % 5 == 0 else RequestApprovalOnce
            commands: list[Command] = [make_request(RULED, wanted, at + expires_in_us)]
            if withdrawn:
                commands.append(EndApproval(RULED, tx, by, by))
            if at % 4:
                tx, salt = stamps.transaction_id(at), stamps.salt()
                commands.insert(0, ChangeApprovals(RULED, table, _APPROVAL_RULES[:2], None, tx, at, by, salt))
            return commands

        return make

    def _change_of_ledger(self) -> Make:
        kind = self._rng.random()
        if kind < 0.5:
            return lambda stamps: [DropLedger(_PASSING_LEDGER)]
        if kind < 0.6:
            return lambda stamps: [MoveLedger(_PASSING_LEDGER, "live", "other")]
        if kind < 0.8:
            # The ledger is small, so one of these sizes is often the right one.
            return lambda stamps: [
                MoveLedger(_PASSING_LEDGER, "paused", "other"),
                *(MoveLedger(_PASSING_LEDGER, "committed", "other", size) for size in range(3, 9)),
                MoveLedger(_PASSING_LEDGER, "moved", "other"),
            ]
        return lambda stamps: [SetLedger(LEDGERS[0], True)]

    def _change_of_time(self) -> Make:
        """A reader asks about the past and old requests are forgotten, or an operator takes the time back."""
        ledger, _, _ = self.place()
        if self._rng.random() < 0.7:
            end_seq = self._seq
            return lambda stamps: [CloseTime(ledger, stamps.now_us()), ForgetRequests(ledger, 0, end_seq)]

        def correct(stamps: Stamps) -> Sequence[Command]:
            return [
                CorrectTime(ledger, stamps.transaction_id(stamps.now_us()), "simulation", "a wrong clock")
            ]

        return correct

    def _erasure(self) -> Make:
        """Erases right after a write of the same document, so that one entry often has both."""
        ledger, table, key = self.place()
        op, _, _, payload = self._operation((ledger, table, key))
        versions = None if self._rng.random() < 0.3 else (self._rng.randrange(4), self._rng.randrange(4))

        def make(stamps: Stamps) -> Sequence[Command]:
            at = stamps.now_us()
            operation = Operation(op, table, key, payload, stamps.salt())
            write = Transact(ledger, stamps.transaction_id(at), at, "simulation", (operation,))
            tx = stamps.transaction_id(at)
            by = "simulation"
            erase = Erase(ledger, table, key, versions, by, tx, at, by, ignores_deletions=at % 2 == 0)
            return [write, erase if at % 3 else replace(erase, expiry=Expiry(1, at % 4))]

        return make

    def _transaction(self) -> Callable[[Stamps], Transact]:
        ledger = _PASSING_LEDGER if self._rng.random() < 0.05 else self._rng.choice(LEDGERS)
        places = [(ledger, *self.place()[1:]) for _ in range(self._rng.choice((1, 1, 2, 5)))]
        operations = [self._operation(place) for place in places]
        conditions = tuple(self._condition(place) for place in places[:2] if self._rng.random() < 0.3)
        read_seq: int | None = max(0, self._seq - self._rng.randrange(3))
        if all(condition.kind != "unchanged" for condition in conditions):
            read_seq = None
        key, digest = self._idempotency(ledger)

        def make(stamps: Stamps) -> Transact:
            at = stamps.now_us()
            stamped = tuple(
                Operation(op, table, document, payload, stamps.salt())
                for op, table, document, payload in operations
            )
            tx = stamps.transaction_id(at)
            return Transact(ledger, tx, at, "simulation", stamped, conditions, read_seq, key, digest)

        return make

    def _operation(self, place: Place) -> tuple[Literal["put", "delete"], str, str, bytes]:
        _, table, document = place
        if self._rng.random() < 0.15:
            return "delete", table, document, b""
        self._count += 1
        return "put", table, document, b'{"mark":%d,"n":%d}' % (self._rng.randrange(_MARKS), self._count)

    def _condition(self, place: Place) -> Condition:
        _, table, document = place
        match self._rng.randrange(6):
            case 0:
                return Condition(table, document, None, None, "absent")
            case 1:
                return Condition(table, document, None, None, "unchanged")
            case 2:
                return Condition(table, None, document[0], None, "unchanged")
            case 3:
                return Condition(table, None, None, None, "unchanged")
            case 4:
                low, high = between([], self._rng.randrange(_MARKS))
                return Condition(table, None, None, None, "unchanged", index="by_mark", low=low, high=high)
            case _:
                version = self._versions.get(place, 0)
                return Condition(table, document, None, version, "version")

    def _idempotency(self, ledger: str) -> tuple[str | None, bytes]:
        """Mostly a new key; sometimes an earlier one, and sometimes that with another request."""
        chance = self._rng.random()
        if chance < 0.2:
            return None, b""
        if chance < 0.35 and self._keys:
            known_ledger, key, digest = self._rng.choice(self._keys[-20:])
            if known_ledger == ledger:
                return key, digest if self._rng.random() < 0.8 else b"other"
        self._count += 1
        key, digest = f"key-{self._count}", self._rng.randbytes(32)
        if self._count % 2:  # Later keys expire later, all of them before the simulated present.
            key = f"expires-{_FIRST_EXPIRY + timedelta(days=self._count)}-{self._count}"
        self._keys.append((ledger, key, digest))
        return key, digest

    def _create_table(self, ledger: str, table: str, stamps: Stamps) -> CreateTable:
        at = stamps.now_us()
        return CreateTable(ledger, table, stamps.transaction_id(at), at, "simulation", stamps.salt())
