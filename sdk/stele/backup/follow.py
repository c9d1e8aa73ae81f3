"""The archiver: stores the leader's log as segments, and takes the base backups that they continue.

It keeps no state of its own. The cluster's registration names the chain, and the destination shows how far
that chain has come. So two archivers with one destination only store some entries twice.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import closing
from dataclasses import dataclass
from itertools import takewhile

import msgspec

from stele.backup.archive import Archive, SegmentName
from stele.backup.chains import Base, Chain, needed_by, reach_of, read_chains
from stele.backup.recipients import (
    RecipientsOutdated,
    is_new,
    mark_if_mixed,
    recipients_of_chain,
    recipients_so_far,
    unrecorded_recipients,
)
from stele.backup.repository import Backup, BackupInvalid, ChainLink, Lineage, RepositoryFailed
from stele.backup.segment import Head, SegmentInvalid, Served, check_body
from stele.client import BlockingClient, ServerFailed, SteleError, Unavailable
from stele.common.errors import UsageError
from stele.encryption import Recipients
from stele.format.times import format_time
from stele.wire.cluster import ArchivePosition

POLL_S = 1.0
HEARTBEAT_S = 300.0
"""Without writes, an empty segment is stored this often, so that a restore can tell idle from dead."""

BASE_INTERVAL_S = 86_400.0
BASE_AFTER_SIZE_BYTES = 1 << 30
"""A base is also taken after this many bytes of entries, which bounds the time of a replay."""

BASE_LOOKUP_S = 3_600.0
"""How often the archiver checks that the destination still has a base, and all segments after it."""

BASE_CHECK_S = 10.0
"""While there are writes, the archiver checks this often that its base was not deleted."""

_RETRY_S_MIN = 0.25
_RETRY_S_MAX = 5.0
_BASE_RETRY_S_MIN = 2.0
_BASE_RETRY_S_MAX = 600.0
_REPORT_INTERVAL_S = 60.0
_JOIN_ATTEMPTS_MAX = 8

_FAILURES = (SteleError, RepositoryFailed, BackupInvalid, UsageError)


@dataclass
class _Chain:
    """The archiver's progress in one chain. The thread of bases shares it."""

    position: ArchivePosition
    base: Base | None = None
    """The newest base from which the chain can be restored up to `position`."""

    is_looked_up: bool = False
    """Whether the archiver has looked for such a base."""

    stored: SegmentName | None = None
    stored_s: float = 0.0
    checked_s: float = 0.0
    size_bytes: int = 0
    """The size of the entries since the base with the link `sized_from`."""

    sized_from: ChainLink | None = None

    wanted: Future[Head] | None = None
    """A base waits here for a stored segment that has the roots of all journals."""


class Archiver:
    """Archives one cluster.

    `copy_base(whole)` stores the files of a backup, and returns its manifest. `check_place` raises if the
    cluster must not use the destination. `report` gets lines for the operator. With `whole`, the archiver
    begins with a base that shares no file with earlier bases. Only with `plain` may it end the archive's
    encryption, and only with `is_confirmed` take the archive back to earlier recipients, or to none again.
    """

    def __init__(
        self,
        client: BlockingClient,
        archive: Archive,
        recipients: Recipients,
        copy_base: Callable[[bool], Backup],
        check_place: Callable[[], None],
        report: Callable[[str], None],
        *,
        whole: bool = False,
        plain: bool = False,
        is_confirmed: bool = False,
    ) -> None:
        self._is_whole_due = whole
        self._is_plain = plain
        self._is_confirmed = is_confirmed
        self._destination = ""
        self._client = client
        self._archive = archive
        self._recipients = recipients
        self._copy_base = copy_base
        self._check_place = check_place
        self._report = report
        self._outlines: dict[str, Backup | None] = {}
        """The manifests that were read, by id."""
        self._warned_until_us = 0

    def run(self, stopped: threading.Event) -> None:
        """Archive until `stopped` is set.

        Raises SteleError, RepositoryFailed and UsageError if it cannot begin, or the cluster refuses it.
        Raises RecipientsOutdated if another archiver has changed the recipients.
        """
        chain, bases = self._joined(), _done()
        ended, failures, reported_s = "", 0, 0.0
        next_base_s = 0.0
        while not stopped.is_set():
            began_s = time.monotonic()
            try:
                if ended:
                    chain, ended, next_base_s = self._joined(chain, ended), "", 0.0
                pause_s = POLL_S if self._step(chain) else 0.0
            except _FAILURES as error:
                slug = error.slug if isinstance(error, SteleError) else None
                if slug == "archiver-refused" or isinstance(error, RecipientsOutdated):
                    raise
                if slug in ("archive-gap", "archiver-unknown"):
                    ended = slug
                elif chain.position.after is None:  # Another archiver may begin the chain meanwhile.
                    ended = ended or "unbegun"
                if not failures or began_s - reported_s >= _REPORT_INTERVAL_S:
                    reported_s = began_s
                    self._report(f"cannot archive; retrying: {error}")
                # After a change of the leader, every second of a pause would risk a second of writes.
                doublings = 0 if isinstance(error, Unavailable) else min(failures, 8)
                failures += 1
                stopped.wait(min(_RETRY_S_MIN * 2**doublings, _RETRY_S_MAX))
                continue
            if failures:
                failures = 0
                self._report("archiving again")
            if bases.done():
                bases.result()  # Raises an unexpected error of that thread.
                if began_s >= next_base_s or _is_base_due(chain):
                    next_base_s = began_s + BASE_LOOKUP_S
                    bases = in_background(self._keep_base, chain, stopped)
            stopped.wait(began_s + pause_s - time.monotonic())

    def _joined(self, former: _Chain | None = None, why: str = "") -> _Chain:
        """Register, and find the end of a chain that has this archiver's recipients."""
        broken = None
        for _ in range(_JOIN_ATTEMPTS_MAX):
            chains = read_chains(self._archive)
            is_change = self._changes_recipients(chains, is_starting=former is None)
            self._check_place()
            self._destination = self._archive.destination_id(self._destination)
            chain_id = self._client.register_archiver(self._destination, broken=broken).chain
            bases = next((each.bases for each in chains if each.id == chain_id), [])
            chain = Chain(chain_id, bases, self._archive.end(chain_id))
            is_over = _has_gap(chain, former, why) or (is_change and chain.end is not None)
            if not is_over and (position := self._position_in(chain, chains)):
                break
            broken = chain_id
        else:
            raise RepositoryFailed(f"other archivers keep beginning chains in {self._archive.place}")
        if is_change:
            names = ", ".join(self._recipients.names) or "none, so new data is readable"
            self._report(f"warning: the archive's recipients are now {names}; archivers with others stop")
        if former is None or former.position.chain != position.chain:
            self._report(f"archiving into {self._archive.place}, chain {position.chain}")
        if former is not None:
            former.position = ArchivePosition("")
        return _Chain(position)

    def _changes_recipients(self, chains: list[Chain], *, is_starting: bool) -> bool:
        """Whether the archive has other recipients. Raises RecipientsOutdated unless they may be replaced."""
        own, so_far = self._recipients.names, recipients_so_far(self._archive, chains)
        if not so_far or so_far[-1] == own:
            return False
        is_meant = is_starting and (bool(own) or self._is_plain)
        if not (is_meant and (self._is_confirmed or is_new(own, so_far))):
            raise RecipientsOutdated(self._archive.place, so_far[-1], own)
        return True

    def _position_in(self, chain: Chain, chains: list[Chain]) -> ArchivePosition | None:
        """Where a chain ends; None if this archiver must not continue it. An empty chain is claimed."""
        archive, position = self._archive, ArchivePosition(chain.id)
        if chain.end is None:
            former = unrecorded_recipients(chains, archive.recorded_recipients())
            archive.record_recipients(chain.id, self._recipients, former)
        try:
            if recipients_of_chain(archive, chain, archive.recorded_recipients()) != self._recipients.names:
                return None
            return _advanced(position, archive.read(chain.end).head, "") if chain.end else position
        except BackupInvalid as error:
            self._report(f"warning: beginning another chain, because {error}")
            return None

    def _step(self, chain: _Chain) -> bool:
        """Fetch the next segment, and store it if it has news. Returns whether the leader has no more."""
        wanted, position = chain.wanted, chain.position
        asked = msgspec.structs.replace(
            position,
            cursor="" if wanted else position.cursor,
            base_at_us=(chain.base.link.at_us if chain.base else 0) if chain.is_looked_up else None,
        )
        served, head = _opened(self._client.archive_segment(asked), asked)
        now_s, previous = time.monotonic(), None
        if served.body or head.has_all_journals or now_s - chain.stored_s >= HEARTBEAT_S:
            self._archive.store(served, head, self._recipients)
            previous, chain.stored, chain.stored_s = chain.stored, SegmentName.of(head), now_s
            chain.size_bytes += len(served.body)
        chain.position = _advanced(position, head, served.cursor)
        if wanted and head.has_all_journals:
            chain.wanted = None
            wanted.set_result(head)
        # A destination that goes back in time loses its newest segment first.
        if previous is not None and not self._archive.has_segment(previous):
            self._report(f"warning: {previous.path} has left {self._archive.place}; checking the archive")
            chain.base = None
        if served.body and (base := chain.base) and now_s - chain.checked_s >= BASE_CHECK_S:
            chain.checked_s = now_s
            if not self._archive.has_base(base.backup) and chain.base is base:
                chain.base = None
        return head.is_current

    def _keep_base(self, chain: _Chain, stopped: threading.Event) -> None:
        """Take a base if the destination lacks a recent one. Retries until the archiver leaves the chain."""
        pause_s = _BASE_RETRY_S_MIN
        while (position := chain.position).chain and not stopped.is_set():
            try:
                chain.base = base = self._newest_base(position)
                chain.is_looked_up = True
                if chain.base and chain.base.backup.recipients != self._recipients.names:
                    mark_if_mixed(self._archive, Chain(position.chain, [chain.base], None))
                    self._report(
                        "warning: an archiver of an earlier release has other recipients: upgrade it"
                    )
                if base and base.link != chain.sized_from:  # Another archiver, or an earlier run, took it.
                    chain.size_bytes = 0
                    stored_size_bytes = self._size_since(base, chain.position.after or 0)
                    chain.size_bytes += stored_size_bytes
                    chain.sized_from = base.link
                if self._is_whole_due or _is_base_due(chain):
                    self._take_base(chain, stopped)
                self._warn_of_other_chains(chain)
            except _FAILURES as error:
                self._report(f"warning: cannot take a base backup; retrying in {pause_s:.0f} s: {error}")
                stopped.wait(pause_s)
                pause_s = min(2 * pause_s, _BASE_RETRY_S_MAX)
            else:
                return

    def _size_since(self, base: Base, last: int) -> int:
        """The size of the stored entries after a base, up to `last`. Stops counting when a base is due."""
        index, size_bytes = base.backup.applied_index, 0
        names = takewhile(lambda each: each.last <= last, needed_by(self._archive, base))
        with closing(self._archive.fetched(each for each in names if each.last > each.after)) as fetched:
            for name, future in fetched:
                if name.last > index:  # Otherwise a second archiver has stored the same entries.
                    try:
                        index, size_bytes = name.last, size_bytes + future.result().head.body_size_bytes
                    except BackupInvalid as error:
                        self._report(f"warning: taking another base, because {error}")
                        return BASE_AFTER_SIZE_BYTES
                if size_bytes >= BASE_AFTER_SIZE_BYTES:
                    break
        return size_bytes

    def _warn_of_other_chains(self, chain: _Chain) -> None:
        """Warn of chains that have grown since this chain's first base, and since the last warning."""
        if len(self._archive.chain_ids()) < 2:  # This saves reading the manifests.
            return
        chains = [each for each in read_chains(self._archive) if each.bases]
        own = next((each for each in chains if each.id == chain.position.chain), None)
        for each in chains:
            if own and each != own and each.until_us > max(own.bases[0].link.at_us, self._warned_until_us):
                self._warned_until_us = each.until_us
                self._report(
                    f"warning: another cluster archives into {self._archive.place}, from {each}. If it is a "
                    "rehearsal, give it a separate destination: see docs/operate/backup.md#diverged-histories"
                )

    def _take_base(self, chain: _Chain, stopped: threading.Event) -> None:
        size_bytes = chain.size_bytes
        self._archive.destination_id(self._destination)  # The bucket may have been emptied.
        self._archive.create_folders()
        if self._recipients and (chain_id := chain.position.chain):
            self._archive.record_recipients(chain_id, self._recipients)
        backup = self._copy_base(self._is_whole_due)
        # The signed roots of a later segment are what proves the base's newest blocks.
        chain.wanted = wanted = Future[Head]()
        while not wanted.done():
            if stopped.wait(_RETRY_S_MIN) or not chain.position.chain:
                return
        head = wanted.result()
        continues = chain.base.link.continues if chain.base else self._continued(head)
        link = ChainLink(head.chain, head.at_us, continues)
        backup = self._archive.bases.complete(msgspec.structs.replace(backup, link=link))
        self._archive.bases.set_lineage(backup, Lineage(destination=self._destination))
        chain.base, chain.sized_from = Base(backup, link), link
        chain.size_bytes -= size_bytes
        self._is_whole_due = False
        self._report(f"stored the base {backup.id}, which restores from {format_time(head.at_us)} on")

    def _continued(self, head: Head) -> dict[str, int]:
        """The other chains whose newest blocks the cluster has, each with the time of this comparison."""
        found = {}
        for each in read_chains(self._archive):
            if each.id != head.chain and each.bases and each.end:
                try:
                    journals = self._archive.read(each.end).head.journals
                except BackupInvalid as error:
                    self._report(
                        f"warning: cannot tell whether the cluster has all writes of {each}: {error}"
                    )
                    continue
                compared = self._client.compare_journals(journals)
                # A ledger that was deleted since is no evidence.
                present = {journal.number for journal in compared.journals}
                if compared.continues and all(journal.number in present for journal in journals):
                    found[each.id] = head.at_us
        return found

    def _newest_base(self, position: ArchivePosition) -> Base | None:
        """The chain's newest base, if it has all its files and its segments reach `position`."""
        bases = self._archive.bases
        for manifest in reversed(bases.manifests().values()):
            if manifest.id not in self._outlines:
                self._outlines[manifest.id] = bases.outline(manifest)
            backup = self._outlines[manifest.id]
            if backup and backup.link and backup.link.chain == position.chain:
                reached = reach_of(self._archive, [base := Base(backup, backup.link)]).get(backup.id)
                is_reached = reached is not None and reached.last >= (position.after or 0)
                return base if is_reached and bases.lists_files(backup) else None
        return None


def _has_gap(chain: Chain, former: _Chain | None, why: str) -> bool:
    """Whether the leader has reported a gap in a chain, and no other archiver has bridged it."""
    if why != "archive-gap" or former is None or former.position.chain != chain.id:
        return False
    return chain.end is None or chain.end.last <= (former.position.after or 0)


def _is_base_due(chain: _Chain) -> bool:
    if chain.base is None or chain.size_bytes >= BASE_AFTER_SIZE_BYTES:
        return True
    return abs(chain.position.at_us - chain.base.link.at_us) >= BASE_INTERVAL_S * 1_000_000


def _advanced(position: ArchivePosition, head: Head, cursor: str) -> ArchivePosition:
    return ArchivePosition(position.chain, head.last, head.end.hex(), head.at_us, cursor)


def _opened(response: bytes, asked: ArchivePosition) -> tuple[Served, Head]:
    """Decode the leader's response. Raises ServerFailed unless it is the intact next segment."""
    try:
        served = msgspec.msgpack.decode(response, type=Served)
        head = served.head.opened()
        check_body(head, served.body)
    except (msgspec.MsgspecError, SegmentInvalid) as error:
        raise ServerFailed(f"the response is not an intact segment: {error}") from error
    follows = asked.after is None or (head.after, head.previous.hex()) == (asked.after, asked.previous)
    if head.chain != asked.chain or not follows:
        raise ServerFailed(f"the response is not the segment after entry {asked.after}")
    return served, head


def in_background(work: Callable[..., None], *arguments: object) -> Future[None]:
    """Run `work` on a thread that does not delay the exit of the process, unlike an executor's."""
    future: Future[None] = Future()

    def run() -> None:
        try:
            work(*arguments)
        except BaseException as error:
            future.set_exception(error)
        else:
            future.set_result(None)

    threading.Thread(target=run, daemon=True).start()
    return future


def _done() -> Future[None]:
    future: Future[None] = Future()
    future.set_result(None)
    return future
