"""Counts the writes of a transaction, to tell what `stele.commit_in_parts` has committed."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field, replace

from stele.client.errors import counted
from stele.format.limits import TRANSACTION_ROWS_ASSURED
from stele.gateway.errors import Refusal
from stele.gateway.settings import COMMIT_IN_PARTS
from stele.wire.postgres import OUTCOME_UNKNOWN, PARTLY_COMMITTED, SERIALIZATION_FAILURE

ADVICE = f"SET {COMMIT_IN_PARTS} = on, which commits in parts"
FAILED_TRANSACTION = "25P02"
PART_ROWS_MAX = TRANSACTION_ROWS_ASSURED
"""The most rows in one commit of a split write. Other clients' writes wait while a node applies it."""

_RETRIED = (SERIALIZATION_FAILURE, "57P03")
"""The SQLSTATEs that promise a client that nothing was written."""

_VERBS = {"INSERT": "inserted", "UPDATE": "updated", "DELETE": "deleted"}


@dataclass
class Tally:
    """Counts write statements, to report how much of a split transaction is committed.

    `counts` has the number of affected rows or of schema changes, by SQL command.
    """

    statements: int = 0
    counts: Counter[str] = field(default_factory=Counter)
    failure: str = ""
    is_uncertain: bool = False
    """Whether a commit had an unknown outcome, so that more may be committed than is counted."""

    def note(self, tag: str) -> None:
        verb, *rest = tag.split()
        command, count = (verb, int(rest[-1])) if verb in _VERBS else (tag, 1)
        if count and verb != "SELECT":  # nextval and setval are not part of the transaction.
            self.statements += 1
            self.counts[command] += count

    def add(self, other: Tally) -> None:
        self.statements += other.statements
        self.counts += other.counts

    def copy(self) -> Tally:
        return replace(self, counts=self.counts.copy())

    def __str__(self) -> str:
        return ", ".join(
            f"{counted(count, 'row')} {_VERBS[command]}" if command in _VERBS else f"{count} {command}"
            for command, count in self.counts.items()
        )

    def explain(self, refusal: Refusal) -> Refusal:
        """Return the error, extended to say what is already committed. Save its text for a later rollback."""
        if refusal.sqlstate != FAILED_TRANSACTION:
            self.failure = str(refusal)
        self.is_uncertain |= refusal.sqlstate == OUTCOME_UNKNOWN
        if not self.statements:
            return refusal
        sqlstate = PARTLY_COMMITTED if refusal.sqlstate in _RETRIED else refusal.sqlstate
        rest = "the next part may be committed, too" if self.is_uncertain else "the rest has failed"
        return Refusal(sqlstate, f"{self._committed_note}; {rest}: {refusal}", **refusal.fields)

    def check_rolled_back(self) -> None:
        """Raise Refusal if a rollback has not undone all writes."""
        cause = f" after this error: {self.failure}" if self.failure else ""
        if self.is_uncertain:
            kept = (
                f"{self._committed_note}, and the next part"
                if self.statements
                else "a part of the transaction"
            )
            raise Refusal(OUTCOME_UNKNOWN, f"{kept} may be committed; the rest was rolled back{cause}")
        if self.statements:
            raise Refusal(PARTLY_COMMITTED, f"{self._committed_note}; only the rest was rolled back{cause}")

    @property
    def _committed_note(self) -> str:
        return f"the transaction's first parts stay committed ({self})"
