"""Save a ledger's checkpoint, after proving that it extends the last saved one."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Collection
from datetime import UTC, datetime
from typing import Literal, NamedTuple

from msgspec.structs import replace

from stele.audit.checkpoint_divergence import find_divergence
from stele.audit.checkpoint_place import CheckpointPlace, Saved
from stele.client import (
    BlockingClient,
    BlockingLedger,
    Conflict,
    Forbidden,
    LedgerInfo,
    NotFound,
    NotTrusted,
    SteleError,
    TrustPolicy,
    Unavailable,
    VerificationFailed,
)
from stele.client.times import is_future, time_text
from stele.client.trust.policy import cluster_of
from stele.common.errors import InputError
from stele.common.observer import Warn
from stele.journal.verifying import present_checkpoint
from stele.period.names import list_name, scheduled_end
from stele.period.verifying import proved_series
from stele.verify.errors import VerificationError
from stele.verify.merkle import verify_consistency
from stele.verify.succession import KEY_LEDGER

_FIRST_USE = "trusting, from now on, the key that the server shows"
_AFTER_MOVE = "After a move, save it to this place once with --endpoints and --policy of its new cluster"
_SHARED_PLACE = (
    "It was saved from another cluster or local folder. Probably two of them share this place: give each a "
    "place of its own. If only one saves here, it was replaced, which may be an attack"
)


class Outcome(NamedTuple):
    """The result of `stele checkpoint save` for one ledger, and that ledger's newest saved checkpoint."""

    result: Literal[
        "first", "saved", "unchanged", "fork accepted", "re-created", "deleted", "moved", "importing"
    ]
    saved: Saved | None


class Saver:
    """Saves the checkpoints of one cluster in `place`, a folder or object store.

    `connect` opens a client that caches no keys or checkpoints, so that new checkpoints are compared only
    with the saved checkpoints. Without `trust`, the key of the last saved checkpoint is trusted. `accepted`
    has the values of --accept-fork.
    """

    def __init__(
        self,
        place: CheckpointPlace,
        connect: Callable[[TrustPolicy | None], BlockingClient],
        trust: TrustPolicy | None,
        accepted: Collection[str],
        warn: Warn,
    ) -> None:
        self._place, self._connect, self._trust = place, connect, trust
        self._accepted, self._warn = accepted, warn

    def save(self, name: str) -> Outcome:
        """Save the current checkpoint of ledger `name`, if it extends the last saved checkpoint.

        Raises VerificationFailed if the journal has diverged, and SteleError, VerificationError, InputError.
        """
        remembered = self._place.remembered_count(name)
        # Read the place first: a simultaneous run may save a later checkpoint than this one will get.
        known = self._place.newest(name)
        self._place.check_count(name, known[-1].number + 1 if known else 0, remembered)
        with self._connect(self._trust_after(known)) as client:
            try:
                info = client.ledger(name).info()
            except NotFound as error:
                if not known or error.slug != "ledger-unknown":
                    raise
                return Outcome("moved", known[-1]) if self._has_left(client, known) else self._missing(known)
            if info.move is not None and self._has_left(client, known):
                return Outcome("moved", known[-1])
            if info.importing and not known:
                self._warn(f"warning: ledger {name!r} is not saved until its import is finished")
                return Outcome("importing", None)
            try:
                new = self._fetch(client.ledger(name))
            except VerificationFailed:
                if self._trust is not None or not known:
                    raise
            else:
                return self._extend(client.ledger(name), known, new, has_trusted_key=True)
        # The saved key does not lead to the present one. Find out whether the history differs too.
        with self._connect(TrustPolicy.on_first_use()) as client:
            ledger = client.ledger(name)
            return self._extend(ledger, known, self._fetch(ledger), has_trusted_key=False)

    def _trust_after(self, known: list[Saved]) -> TrustPolicy:
        return self._trust or (TrustPolicy(known[-1].verifier_key) if known else TrustPolicy.on_first_use())

    def _fetch(self, ledger: BlockingLedger) -> Saved:
        checkpoint = present_checkpoint(ledger)
        key = ledger.verifier_key()
        seal = ledger.block(checkpoint.size - 1, verify=True)["header"]
        return Saved(
            ledger=ledger.name,
            ledger_id=seal["ledger"],
            saved_at=_now(),
            sealed_at=None if seal.get("corrections") else seal["at"],
            note=checkpoint.note,
            verifier_key=key,
        )

    def _extend(
        self, ledger: BlockingLedger, known: list[Saved], new: Saved, *, has_trusted_key: bool
    ) -> Outcome:
        info, is_accepted = ledger.info(), _acceptance(new.ledger, known) in self._accepted
        new = replace(new, acceptances=_acceptances(known) + is_accepted)
        if not known:
            if self._trust is None:
                self._warn(f"{_FIRST_USE}: {new.verifier_key}")
            first = self._add(replace(new, has_series=self._has_series(new.ledger)), info)
            self._warn(f"note: {self._place} had no checkpoint of {new.ledger!r}, so nothing was compared")
            return Outcome("first", first)
        last = known[-1]
        new = replace(new, number=last.number + 1, forks=last.forks, has_series=last.has_series)
        for old in known:
            if (difference := _difference(ledger, info, old, new)) is not None:
                is_successor = last.deletion == "accepted" and new.ledger_id != last.ledger_id
                held, facts = self._locate(last, lambda each: _difference(ledger, info, each, new) is None)
                if not (is_accepted or is_successor):
                    is_foreign = new.ledger_id != last.ledger_id and self._is_other_cluster(last)
                    advice = _SHARED_PLACE if is_foreign else _advice(known)
                    detail = f"{difference} ({old}). {facts}. {advice}"
                    raise VerificationFailed(detail, remembered=old.note, seen=new.note)
                if not has_trusted_key:
                    self._warn(f"{_FIRST_USE}: {new.verifier_key}")
                added = self._add(_first_of_branch(new, held), info)
                if is_successor:
                    return Outcome("re-created", added)
                self._warn(f"warning: accepted a fork of {new.ledger!r}. {facts}")
                return Outcome("fork accepted", added)
        if not (has_trusted_key or is_accepted):
            raise NotTrusted(
                f"the journal extends the saved checkpoint, but nothing proves its key {new.verifier_key}. "
                "If the operators confirm a move or a recovery, give the new --policy or --verifier-key"
            )
        clusters = {*last.former_clusters, cluster_of(last.verifier_key)} - {cluster_of(new.verifier_key)}
        is_same = (new.checkpoint, new.verifier_key) == (last.checkpoint, last.verifier_key)
        if is_same and not is_accepted and last.deletion is None:
            return Outcome("unchanged", last)
        return Outcome("saved", self._add(replace(new, former_clusters=tuple(sorted(clusters))), info))

    def _locate(self, last: Saved, holds: Callable[[Saved], bool]) -> tuple[Saved | None, str]:
        """Return the last saved checkpoint that `holds`, if one is found, and a description for the user.

        A failed search is only described, because its error would hide that the journal has diverged.
        """
        try:
            found = find_divergence(self._place, last, holds)
        except (SteleError, InputError) as error:
            return None, f"The last checkpoint that holds could not be determined: {error}"
        if found.first_failed is not None and found.first_failed.forks < last.forks:
            return found.last_held, f"{found}, before an earlier accepted fork that may have lost it"
        return found.last_held, str(found)

    def _add(self, new: Saved, info: LedgerInfo) -> Saved:
        if info.departure is not None and new.checkpoint.size > info.departure.size:
            # The target of a move lacks these blocks, so it would seem to have rewritten them.
            raise Conflict(f"not saved, because the cluster says that the ledger has moved. {_AFTER_MOVE}")
        self._place.add(new)
        return new

    def _has_series(self, name: str) -> bool:
        """Whether the ledger belongs to a series of rotated ledgers.

        For example, audit-2027-02 does if the ledger audit-periods exists. Checked only at the first save: an
        attacker could create audit-periods later, to make a deletion look like a scheduled rotation.
        """
        if (scheduled := scheduled_end(name)) is None:
            return False
        with self._connect(None) as client:
            return is_shown(client, list_name(scheduled[0]))

    def _has_left(self, client: BlockingClient, known: list[Saved]) -> bool:
        """Whether the saved checkpoints record a verified move of the ledger away from this cluster."""
        if not known or not known[-1].former_clusters:
            return False
        key = None if self._trust is None else self._trust.key_of(known[-1].ledger)
        return cluster_of(key or client.ledger(KEY_LEDGER).info().verifier_key) in known[-1].former_clusters

    def _is_other_cluster(self, last: Saved) -> bool:
        """Whether the cluster's name differs from that in `last`. Unverified, so used only for advice."""
        with self._connect(None) as client:
            shown = [client.ledger(KEY_LEDGER).info()] if is_shown(client, KEY_LEDGER) else client.ledgers()
            return any(cluster_of(each.verifier_key) != cluster_of(last.verifier_key) for each in shown)

    def _missing(self, known: list[Saved]) -> Outcome:
        last = known[-1]
        end = replace(last, number=last.number + 1, saved_at=_now(), acceptances=_acceptances(known))
        if _acceptance(last.ledger, known) in self._accepted:
            self._place.add(replace(end, deletion="accepted", acceptances=end.acceptances + 1))
            _, facts = self._locate(last, lambda _: False)
            self._warn(f"warning: accepted that {last.ledger!r} has vanished. {facts}")
        elif last.deletion is None:
            if (deleted_at := self._period_deleted_at(last)) is None:
                advice = _SHARED_PLACE if self._is_other_cluster(last) else f"{_AFTER_MOVE}. {_advice(known)}"
                _, facts = self._locate(last, lambda _: False)
                detail = f"the ledger has vanished ({last}). {facts}. {advice}"
                raise VerificationFailed(detail, remembered=last.note)
            if is_future(deleted_at):
                self._warn(
                    f"warning: the deletion of {last.ledger} is dated {deleted_at}, so its retention may "
                    "have ended early"
                )
            else:
                self._place.add(replace(end, deletion="period"))
        return Outcome("deleted", last)

    def _period_deleted_at(self, last: Saved) -> str | None:
        """Return the time at which a scheduled rotation deleted the ledger of checkpoint `last`.

        Returns None unless the verified records of the ledger's series (NAME-periods) confirm the deletion.
        """
        if not last.has_series or (scheduled := scheduled_end(last.ledger)) is None:
            return None
        name = list_name(scheduled[0])
        known = self._place.newest(name)
        with self._connect(self._trust_after(known or [last])) as client:
            ledger = client.ledger(name)
            try:
                new = self._fetch(ledger)
            except NotFound:
                return None
            if any(_difference(ledger, ledger.info(), old, new) for old in known):
                return None
            period = proved_series(ledger).periods.get(last.ledger)
        if period is None or period.deletion is None or period.deleted_at is None:
            return None
        saved = last.checkpoint
        roots = {each.root for each in (period.end, period.deletion) if each and each.size == saved.size}
        if (
            period.ledger_id != last.ledger_id
            or period.deletion.size < saved.size
            or roots - {saved.root.hex()}
        ):
            return None
        if new.sealed_at is None:
            self._warn(
                f"warning: the time of {name} was set back, so the retention of {last.ledger} may have "
                "ended early"
            )
        return None if period.deletion.was_missing else time_text(period.deleted_at)


def is_shown(client: BlockingClient, ledger: str) -> bool:
    """Whether the ledger exists, and the client may see it."""
    try:
        client.ledger(ledger).info()
    except (NotFound, Forbidden):
        return False
    return True


def _difference(ledger: BlockingLedger, info: LedgerInfo, old: Saved, new: Saved) -> str | None:
    """Why `new` does not extend `old`; None if it is proved to."""
    before, after = old.checkpoint, new.checkpoint
    if old.ledger_id != new.ledger_id:
        return f"the ledger was replaced: its id is {new.ledger_id}, and was {old.ledger_id}"
    if after.size < before.size:
        if info.size >= before.size or info.importing:
            raise Unavailable(f"the cluster has not yet signed as many blocks as were saved ({old})")
        return "the journal is shorter than its saved checkpoint"
    try:
        path = [] if before.size == after.size else ledger.consistency(before.size, after.size).path
        verify_consistency(before.size, after.size, [*map(bytes.fromhex, path)], before.root, after.root)
    except (VerificationError, ValueError):
        return "the journal does not extend its saved checkpoint"
    return None


def _first_of_branch(new: Saved, held: Saved | None) -> Saved:
    """Make `new` begin a branch, which is proved to share the blocks of `held` with an earlier branch."""
    new = replace(new, forks=new.forks + 1)
    return new if held is None else replace(new, shared_forks=held.forks, shared_size=held.checkpoint.size)


def _acceptances(known: list[Saved]) -> int:
    return max((each.acceptances for each in known), default=0)


def _acceptance(ledger: str, known: list[Saved]) -> str:
    """The next valid value of --accept-fork: LEDGER, then LEDGER@2, and so on.

    Each value works once, so that an option forgotten in a scheduled job accepts no further forks.
    """
    used = _acceptances(known)
    return f"{ledger}@{used + 1}" if used else ledger


def _advice(known: list[Saved]) -> str:
    return (
        "This may be an attack. Accept a recovery only if no checkpoint from before the end of the "
        "recovered data fails, and a replacement or a deletion only if the operators confirm it. To accept, "
        f"run again with --accept-fork {shlex.quote(_acceptance(known[-1].ledger, known))}"
    )


def _now() -> str:
    return time_text(datetime.now(UTC))
