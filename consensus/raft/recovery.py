"""Disaster recovery: a new cluster from one server's log, after a majority is lost.

All entries in that log become committed, even those that were not known to be: some may have been
acknowledged. Entries that only the lost servers had are lost.
"""

from __future__ import annotations

import os
from collections.abc import Iterator

from consensus import limits, membership
from consensus.errors import InvariantBroken
from consensus.log import rows
from consensus.log.durable_log import DurableLog
from consensus.log.record import Kind, encode, kind_of, payload_of
from consensus.log.store import LogStore
from consensus.membership import Member, Membership
from consensus.membership_history import MembershipEntry


def members_of(store: LogStore) -> Membership:
    """The newest membership of a log. Raises LogCorrupt, and InvariantBroken when there was never one."""
    latest = DurableLog(store).memberships.latest
    if latest is None:
        raise InvariantBroken("the log has no membership: this node was never in a cluster")
    return latest.membership


def possible_memberships(store: LogStore, applied_index: int) -> list[Membership]:
    """The memberships that other servers may use, the newest last.

    A change that is not applied may be uncommitted, and unknown to a server that it removes. Raises
    LogCorrupt, also for a log that lacks the entry at `applied_index`.
    """
    log = DurableLog(store)
    log.check_applied(applied_index)
    latest = log.memberships.latest
    committed_index = max(applied_index, 0 if latest is None else latest.membership.recovered_at)
    return [each.membership for each in log.memberships.since(committed_index)]


def payloads_after(store: LogStore, index: int) -> Iterator[tuple[int, bytes]]:
    """Index and payload of each regular entry after `index`. Raises LogCorrupt and InvariantBroken."""
    log = DurableLog(store)
    while index < log.last_index:
        records = log.records(
            index + 1,
            count_max=limits.LOG_SCAN_ENTRIES_MAX,
            size_bytes_max=limits.ENTRY_PAYLOAD_SIZE_BYTES_MAX,
        )
        for record in records:
            index += 1
            if kind_of(record) is Kind.REGULAR:
                yield index, payload_of(record)


def begin_log(store: LogStore, applied_index: int, term: int, members: Membership) -> DurableLog:
    """Write a log that begins at `applied_index` into an empty store. Only `make_only_voter` may use it."""
    store.write(
        [
            (rows.entry_key(applied_index, term), encode(applied_index, term, Kind.NO_OP, b"")),
            rows.bounds_row(applied_index, applied_index, term),
            rows.membership_row(MembershipEntry(applied_index, members)),
            rows.hard_state_row(term, None),
        ],
        [],
    )
    log = DurableLog(store)
    log.identity.draw(os.urandom)
    return log


def copy_later_entries(damaged: LogStore, log: DurableLog) -> None:
    """Append to `log` the entries of `damaged` that follow its end, without syncing.

    The copies get the term of the last entry of `log`. Raises at the first entry that is unreadable.
    """
    while True:
        index = log.last_index + 1
        key = rows.entry_key(index, log.last_term)
        # A lookup can avoid a damaged file that a scan would read.
        row = damaged.get(key)
        found = (key, row) if row else next(damaged.scan(rows.entry_key(index), rows.ENTRIES_END), None)
        if found is None:
            return
        key, row = found
        rows.check_entry(key, row, index, None)
        log.append_new(log.last_term, kind_of(row), payload_of(row))


def make_only_voter(
    store: LogStore, member: Member, payload: bytes, *, discard_from: int | None = None
) -> None:
    """Append a membership of `member` alone, then an entry with `payload`, and sync.

    Nothing else may use the log meanwhile. At the next start, the member elects itself and commits its whole
    log. Entries from the index `discard_from` on are removed first; none of them may be applied yet. Raises
    LogCorrupt and InvariantBroken.
    """
    former = members_of(store)
    log = DurableLog(store)
    if discard_from is not None:
        log.truncate_from(discard_from)
    lost = tuple(each.id for each in former.members if each.id != member.id)
    alone = Member(
        id=member.id,
        zone=member.zone,
        host=member.host,
        port=member.port,
        http=member.http,
        incarnation=log.identity.incarnation,
    )
    term = log.current_term + 1
    log.set_hard_state(term, None)
    new = Membership((alone,), (*former.retired, *lost), recovered_at=log.last_index + 1)
    log.append_new(term, Kind.MEMBERSHIP, membership.encode(new))
    log.append_new(term, Kind.REGULAR, payload)
    log.sync()
