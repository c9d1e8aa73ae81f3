"""Move a ledger to another cluster while it is in use.

This is a two-phase commit, and the source cluster records the decision. Before the decision, the copy is an
unfinished import, which rejects writes. After it, the source rejects writes of documents. The clusters hold
all progress, so a move can be repeated from any machine.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from itertools import islice

import msgspec

from stele.client import (
    BlockingClient,
    BlockingLedger,
    Conflict,
    Forbidden,
    Ledger,
    LedgerInfo,
    NotFound,
    SteleError,
    Unavailable,
    VerificationFailed,
)
from stele.client.bridge import blocking
from stele.client.trust.policy import cluster_of
from stele.common.copies import warning_of_copies
from stele.common.errors import UsageError
from stele.common.observer import LOGGING, Observer
from stele.format.names import OWN_LEDGERS
from stele.format.wording import plural
from stele.journal.exporting import lacks_contents
from stele.journal.importing import chunks, wait_for_indexes
from stele.verify.succession import KEY_LEDGER

ROUND_S_MAX = 1.0
"""By default, the source's writes are paused for the cutover once a copy pass takes at most this long."""

_ERASING_S_MAX = 600.0
_ERASING_POLL_S = 0.1

_ROUNDS_MAX = 100
_SLOW_ROUNDS_MAX = 5
"""Moving a ledger fails after this many consecutive copy passes without a new fastest pass."""


class MovedLedger(msgspec.Struct, frozen=True):
    """The result of moving a ledger to another cluster. `proved` if both clients have a trust policy.

    `size` counts the blocks that both clusters share. `pause_s` is the time from pausing the source's writes
    to the end of the cutover; None if an earlier, interrupted call had already paused the writes.
    """

    ledger: str
    ledger_id: str
    size: int
    pause_s: float | None
    proved: bool


@warning_of_copies(None)
def move_ledger(
    source: BlockingClient,
    target: BlockingClient,
    name: str,
    *,
    switch: Callable[[], None] = lambda: None,
    keep_source: bool = False,
    open_target: bool = False,
    round_s_max: float = ROUND_S_MAX,
    observer: Observer = LOGGING,
    consent: Callable[[str], bool] | None = None,
) -> MovedLedger:
    """Move a ledger, or finish its move, as `stele ledger move` does.

    `switch` redirects the clients once the target is live; a repeated move may call it again. `keep_source`
    accepts that retention, holds or approval rules keep the source from being deleted. Without it, holds and
    approval rules refuse the move. For a retention, `consent` gets a description and decides; the default is
    to warn and move. `open_target` accepts a target without access control, although the source has it.
    Raises UsageError, Conflict, Forbidden, Unavailable, VerificationFailed.
    """
    if name in OWN_LEDGERS:
        raise UsageError(f"ledger {name!r} belongs to its cluster, and cannot move")
    if not round_s_max > 0:
        raise UsageError("--round-s-max must be above 0")
    mover, paused_s = _Mover(source, target, name, observer), None
    state = mover.check()
    if state == "live":
        if not open_target:
            mover.check_access_control()
        if not keep_source:
            mover.check_deletable(consent)
        mover.prepare(round_s_max)
        paused_s = time.monotonic()
    if state in ("live", "paused"):
        mover.commit()
    size = mover.finish()
    if state != "moved":
        switch()
    else:
        observer.warn("warning: the move was finished before, so clients are not switched again")
    pause_s = None if paused_s is None else round(time.monotonic() - paused_s, 3)
    info = mover.original.set_move("moved", mover.destination)
    if waiting := mover.original.approvals():
        ids = ", ".join(each.id for each in waiting)
        observer.warn(f"warning: make these requests for approval again in the target: {ids}")
    mover.wait_for_erasures()
    return MovedLedger(name, info.id, size, pause_s, mover.original.verifies and mover.copy.verifies)


def abort_move(ledger: BlockingLedger) -> LedgerInfo:
    """Let the source of an interrupted move take writes again. It does not stop a running move.

    Raises Conflict if the move is committed.
    """
    info = ledger.info()
    if info.move is None:
        return info
    if info.move.state != "paused":
        raise Conflict(
            f"the move of ledger {ledger.name!r} is committed, and cluster {info.move.target} may have taken "
            "writes: repeat the move to finish it"
        )
    return ledger.set_move("live", info.move.target)


class _Mover:
    """The stages of moving one ledger from a source cluster to a target cluster."""

    def __init__(self, source: BlockingClient, target: BlockingClient, name: str, observer: Observer) -> None:
        self._source, self._target, self._name, self._observer = source, target, name, observer
        self.original, self.copy = source.ledger(name), target.ledger(name)
        self.destination = _identity(target)
        self._size = 0
        """The number of blocks in the copy."""

    def check(self) -> str:
        """Check that both clusters allow the move and match their trust policies.

        Returns the move's state: "live" (not begun), "paused", "committed" or "moved".
        """
        if self.destination == _identity(self._source):
            raise Conflict("source and target are the same cluster: give the other one's addresses with --to")
        info = self.original.info()
        state = "live" if info.move is None else info.move.state
        if info.move is not None and info.move.target != self.destination:
            raise Conflict(f"ledger {self._name!r} is {state}, and has another target, {info.move.target}")
        if state in ("live", "paused"):  # Proved reads, which fail with a wrong policy.
            self.original.block(0)
            self._target.ledger(KEY_LEDGER).block(0)  # Replicas do not cosign the copy until it is live.
        try:
            copied = self.copy.info()
        except NotFound:
            copied = None
        if copied is not None:
            if copied.id != info.id or (not copied.importing and state in ("live", "paused")):
                raise Conflict(f"the target has a ledger {self._name!r} already: move to another cluster")
            self._size = copied.size
        if state == "live":  # Changes nothing, but needs the permission and the version that a pause needs.
            self.original.set_move("live", self.destination)
        return state

    def check_access_control(self) -> None:
        """Raise Conflict if the move would open a protected ledger to everybody."""
        if self._source.whoami().access_control and not self._target.whoami().access_control:
            raise Conflict(
                "the target has no access control, unlike the source, so everybody who reaches it could read "
                "and change the ledger: turn on access_control there, or accept that with --open-target"
            )

    def check_deletable(self, consent: Callable[[str], bool] | None) -> None:
        """Raise Conflict if a table's rule would prevent deleting the original ledger after the move.

        For a retention rule, `consent` gets a description and may accept it; if it is None, this only warns.
        """
        lasting = next(self._keeping_rules(), None)
        if not (rule := lasting or self._longest_retention()):
            return
        fact = f"{rule}. While the source exists, repeat each later erasure there with `stele erasure repeat`"
        if lasting or (consent is not None and not consent(fact)):
            raise Conflict(f"{fact}: accept that with --keep-source")
        if consent is None:  # A program may move such a ledger without `keep_source`.
            self._observer.warn(f"warning: {fact}. --keep-source accepts that")

    def _keeping_rules(self) -> Iterator[str]:
        for table in self.original.tables():
            if table.state == "active" and self.original.approval_rules(table.name, verify=False).rules:
                yield f"table {table.name!r} has approval rules, so the source can never be deleted"
            if self.original.retention(table.name, verify=False).holds:
                yield f"table {table.name!r} has holds, which keep the source until they are released there"

    def _longest_retention(self) -> str | None:
        # The inventory also has dropped tables whose name another table has taken.
        ids = [each.id for each in blocking(Ledger._inventory)(self.original).tables]
        kept = [(self.original.retention(each, verify=False).keep_days or 0, each) for each in ids]
        days, table = max(kept, default=(0, ""))
        period = plural(days, "day")
        reason = f"the retention of {table!r} keeps the source for up to {period} after the move"
        return reason if days else None

    def wait_for_erasures(self) -> None:
        """Wait until the source finishes the erasures that were interrupted when its writes were paused."""
        deadline_s = time.monotonic() + _ERASING_S_MAX
        while self.original.info().erasing:
            if time.monotonic() > deadline_s:
                raise Unavailable(
                    "the ledger has moved, but the source has not finished its erasures: repeat the move "
                    "to wait again"
                )
            time.sleep(_ERASING_POLL_S)

    def prepare(self, round_s_max: float) -> None:
        """Copy blocks and build indexes with the source live, until a pass takes at most `round_s_max`."""
        self._warn_of_grants()
        self._round()
        self.copy.import_blocks(b"", index=True)
        wait_for_indexes(self.copy, self._observer, only_unique=False)
        shortest_s, slow_rounds = float("inf"), 0
        for _ in range(_ROUNDS_MAX):
            began_s = time.monotonic()
            self._round()
            took_s = time.monotonic() - began_s
            if took_s <= round_s_max:
                return
            shortest_s, slow_rounds = (took_s, 0) if took_s < shortest_s else (shortest_s, slow_rounds + 1)
            if slow_rounds == _SLOW_ROUNDS_MAX:
                break
        raise Unavailable(
            f"the copy does not catch up: its shortest round took {shortest_s:.1f} s. Writes were not "
            "stopped. Repeat the move under less load, or accept a longer pause with --round-s-max"
        )

    def commit(self) -> None:
        """Pause writes, copy the last blocks, and commit the move in the source cluster.

        After a failure, writes resume.
        """
        try:
            info = self.original.set_move("paused", self.destination)
            self._round()
            self._target.create_ledger(self._name, quota_size_bytes=info.quota_size_bytes)
            self._compare(self._size - 1, verify_copy=False)
            self.original.set_move("committed", self.destination, size=self._size)
        except (Exception, KeyboardInterrupt):
            try:
                self.original.set_move("live", self.destination)
            except SteleError as error:
                self._observer.warn(f"warning: writes may still be stopped, so repeat the move: {error}")
            raise

    def finish(self) -> int:
        """Open the copy for writes, and check it against the source. Return the number of blocks moved."""
        info = self.original.info()
        size = (info.departure or info).size
        if self._size < size:
            raise Conflict(
                f"the target has lost blocks of ledger {self._name!r} since the move was committed: restore "
                "it, or use stele export and stele import"
            )
        # A source whose expiry is paused may still lack holds, so the copy is paused too.
        self.copy.import_blocks(self._line(size - 1), finish=True, moved=not info.expiry_paused)
        if info.expiry_paused:
            self._observer.warn(
                "warning: expiry is paused in the source, and so in the target: place the lost holds there, "
                "then run stele retention resume"
            )
        self._compare(size - 1, verify_copy=self.copy.verifies)
        wait_for_indexes(self.copy, self._observer)
        return size

    def _compare(self, seq: int, *, verify_copy: bool) -> None:
        """Raise VerificationFailed if block `seq` has different headers in source and target.

        The header covers all earlier blocks, which each replica of the target has checked.
        """
        if self.copy.block(seq, verify=verify_copy)["header"] != self.original.block(seq)["header"]:
            raise VerificationFailed(f"the target has another block {seq} than the source: do not use it")

    def _round(self) -> None:
        """Copy the blocks that the target lacks, up to a seal that covers all writes so far."""
        with self._observer.progress(f"Copying {self._name}", "blocks") as bar:
            for chunk, seq in chunks(self._lines(max(self._size - 1, 0)), self._size, None):
                self._size = self.copy.import_blocks(chunk)
                bar.update(seq)

    def _lines(self, from_seq: int) -> Iterator[bytes]:
        for seq, line in enumerate(islice(self.original.export(from_seq), 1, None), from_seq):
            # An export does not name erasures after its seal. That of a single block does.
            yield self._line(seq) if lacks_contents(line) else line

    def _line(self, seq: int) -> bytes:
        _, line = self.original.export(seq, seq + 1)
        return line

    def _warn_of_grants(self) -> None:
        """Warn that grants are not copied: a name may belong to another principal in the target."""
        if not (self._source.whoami().access_control and self._target.whoami().access_control):
            return
        try:
            grants, present = self._source.grants(), self._target.grants()
        except Forbidden as error:
            self._observer.warn(f"warning: grants do not move, and cannot be compared: {error}")
            return
        for each in grants:
            if each.ledger in (None, self._name) and each not in present:
                scope = "/".join(filter(None, (each.ledger, each.table))) or "the cluster"
                self._observer.warn(f"warning: {each.principal} lacks {each.role} on {scope} in the target")


def _identity(client: BlockingClient) -> str:
    """A cluster's name, with an id that no other one has, and that outlasts changes of keys and nodes."""
    info = client.ledger(KEY_LEDGER).info()
    return f"{cluster_of(info.verifier_key)}#{info.copy_id or info.id}"
