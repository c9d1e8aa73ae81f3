"""Compare a journal with all its saved checkpoints, in one pass and bounded memory."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

import msgspec

from stele.audit.checkpoint_divergence import Divergence
from stele.audit.checkpoint_place import CheckpointPlace, PlaceDamaged, Saved
from stele.client import VerificationFailed
from stele.common.errors import InputError
from stele.common.observer import Warn
from stele.common.temporary_database import file_errors, temporary_database
from stele.format.canonical import canonicalize
from stele.format.wording import plural
from stele.verify.export import ExportReport
from stele.verify.merkle import TreeBuilder, leaf_hash


class _Block(msgspec.Struct):
    header: dict[str, Any]


@dataclass
class _History(Divergence):
    """How a journal compares with the checkpoints saved between two uses of --accept-fork.

    `held` counts the checkpoints that match, and `later` those that are newer than the compared export.
    """

    held: int = 0
    later: int = 0

    @property
    def covered(self) -> int:
        """How many of the journal's blocks the matching checkpoints cover."""
        return 0 if self.last_held is None else self.last_held.checkpoint.size


class Comparison:
    """Compares a journal with the checkpoints that `stele checkpoint save` has stored.

    Call `read` with each verified block, and then `finish`. All methods raise InputError.

    For a cluster, name the `ledger` before its journal is fetched, so that no saved checkpoint is newer than
    the journal. An export names its ledger in the first block.
    """

    def __init__(self, place: CheckpointPlace, ledger: str | None = None) -> None:
        self._place, self._is_export = place, ledger is None
        self._tree = TreeBuilder()
        self._histories: defaultdict[int, _History] = defaultdict(_History)
        self._firsts: dict[int, Saved] = {}
        self._damage: PlaceDamaged | None = None
        self._next: tuple[int, Saved] | None = None
        if ledger is not None:
            self._load(ledger)

    def _load(self, ledger: str) -> None:
        self._pending = self._by_size(ledger)
        self._next = next(self._pending, None)
        if self._next is None:
            raise self._damage or InputError(
                f"{self._place} has no checkpoint of ledger {ledger!r}: see stele checkpoint save"
            )

    def _by_size(self, ledger: str) -> Iterator[tuple[int, Saved]]:
        """Yield (journal size, checkpoint) by size; forks and concurrent runs save them out of order."""
        with self._place.explaining("compare with"), file_errors("the saved checkpoints"):
            database = temporary_database(self, "CREATE TABLE saved (size, content)")
            expected, remembered = 0, self._place.remembered_count(ledger)
            for number, path in self._place.paths(ledger):
                if number > expected:
                    self._damage = PlaceDamaged(self._place, f"object {expected} of {ledger!r} is missing")
                expected = number + 1
                try:
                    saved = self._place.read(path)
                except PlaceDamaged as error:
                    self._damage = error  # The other checkpoints may still expose the journal.
                    continue
                self._firsts.setdefault(saved.forks, saved)
                row = saved.checkpoint.size, msgspec.json.encode(saved)
                database.execute("INSERT INTO saved VALUES (?, ?)", row)
            try:
                self._place.check_count(ledger, expected, remembered)
            except PlaceDamaged as error:
                self._damage = error
            for size, content in database.execute("SELECT * FROM saved ORDER BY size, rowid"):
                yield size, msgspec.json.decode(content, type=Saved)

    def read(self, line: bytes) -> None:
        if self._tree.size and self._next is None:
            return
        header = msgspec.json.decode(line, type=_Block).header
        if self._is_export and not self._tree.size:
            if header.get("seq") != 0:
                raise InputError("saved checkpoints need an export that was made without --from")
            self._load(str(header.get("name")))
        self._tree.append(leaf_hash(canonicalize(header)))
        while self._next is not None and self._next[0] <= self._tree.size:
            saved, self._next = self._next[1], next(self._pending, None)
            history = self._histories[saved.forks]
            if saved.checkpoint.root == self._tree.root():
                history.held += 1
                history.last_held = saved
            else:
                history.first_failed = history.first_failed or saved

    def finish(self, report: ExportReport, warn: Warn) -> dict[str, Any]:
        """Return the result fields to print.

        Raises VerificationFailed if a checkpoint does not match, unless an accepted fork explains that.
        """
        self._judge_later(report)
        self._inherit_failures()
        forks = self._forks_before(report)
        history = self._histories[forks]
        for number, first in sorted(self._firsts.items())[1:]:
            before = self._histories[number - 1]
            detail = before if number <= forks else "This export is of the history before it"
            warn(f"warning: a fork of {report.name!r} was accepted at {first.saved_at}. {detail}")
        if (failed := history.first_failed) is not None:
            if self._damage is not None:
                warn(f"warning: {self._damage}")
            fact = "differs from" if failed.checkpoint.size <= report.size else "is shorter than"
            if failed.ledger_id != report.ledger:
                fact = f"has the id {report.ledger}, and not {failed.ledger_id} as in"
            detail = f"the journal of {report.name!r} {fact} its saved checkpoints. {history}"
            raise VerificationFailed(detail, remembered=failed.note)
        if self._damage is not None:
            raise self._damage
        if history.last_held is None:
            raise self._uncovered(forks)
        if history.later:
            warn(
                f"warning: the export is older than {plural(history.later, 'saved checkpoint')}. If it was "
                "made just now, the journal was shortened: verify the ledger in its cluster"
            )
        covered = history.covered
        return {
            "checkpoints_held": history.held,
            "checkpoints_later": history.later,
            "last_saved_at": history.last_held.saved_at,
            "uncovered_blocks": f"{covered} to {report.blocks - 1}" if covered < report.blocks else "none",
            "accepted_forks": max(self._firsts),
        }

    def _judge_later(self, report: ExportReport) -> None:
        """Count checkpoints beyond the journal's end as failures, unless the journal is an older export."""
        while self._next is not None:
            saved, self._next = self._next[1], next(self._pending, None)
            history = self._histories[saved.forks]
            is_older = saved.sealed_at is None or report.last_at <= saved.sealed_at
            if self._is_export and is_older and saved.ledger_id == report.ledger:
                history.later += 1
            else:
                history.first_failed = history.first_failed or saved

    def _inherit_failures(self) -> None:
        """Count a failed checkpoint also against each later branch that is proved to share its blocks."""
        for number, first in sorted(self._firsts.items()):
            history, parent = self._histories[number], self._histories[first.shared_forks]
            failed = parent.first_failed
            # Simultaneous runs may have saved two roots of one size, of which the branch shares one.
            if failed is not None and failed.checkpoint.size <= first.shared_size > parent.covered:
                history.first_failed = failed
            if first.shared_size and history.first_failed is not None:
                history.last_held = history.last_held or parent.last_held

    def _forks_before(self, report: ExportReport) -> int:
        """Return the number of the branch of history to which the verified journal belongs.

        Each --accept-fork starts a branch. A journal is on the last branch, unless it is an older export.
        Branches share their first blocks, so an export may agree with several. The branch whose checkpoints
        cover the most blocks is chosen. If the journal agrees with none, the last branch is returned.
        """
        numbers = sorted(self._firsts)
        possible = numbers[-1:]
        if self._is_export:
            for number, following in pairwise(numbers):
                # The saving machine's clock decides, unless a checkpoint covers the whole export.
                is_covered = self._histories[number].covered == report.size
                if is_covered or report.last_at <= self._firsts[following].saved_at:
                    possible.append(number)
        agreeing = [number for number in possible if self._histories[number].first_failed is None]
        return max(
            agreeing, key=lambda number: (self._histories[number].covered, number), default=numbers[-1]
        )

    def _uncovered(self, forks: int) -> InputError:
        """The error for an export that ends before the first checkpoint of its only possible branches."""
        failed = next(filter(None, (each.first_failed for each in self._histories.values())), None)
        if failed is None:
            return InputError(
                f"the export ends before the first checkpoint in {self._place}: use a later one"
            )
        return InputError(
            f"the export contradicts a saved checkpoint ({failed}). It is either forged, or from the other "
            f"side of an accepted fork, whose first checkpoint ({self._firsts[forks]}) is too late to tell. "
            "Do not rely on this export: use a later one"
        )
