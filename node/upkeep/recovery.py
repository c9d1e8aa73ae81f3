"""`steled recover`: make a new cluster of one node, from old data or a backup."""

from __future__ import annotations

import hmac
import time
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from consensus.errors import InvariantBroken, LogCorrupt
from consensus.membership import Member, Membership
from consensus.raft.recovery import make_only_voter, members_of, payloads_after, possible_memberships
from consensus.wire.probe import Presence
from node.config import Config, ConfigInvalid, Peer
from node.fatal import REBUILD_ADVICE
from node.ledger.own_ledgers import SYSTEM_LEDGER
from node.stamps import Stamps
from node.trust.hardware import log_secret
from node.trust.keys.log_key_reset import check_log_key
from node.trust.keys.signing_keys import CosignerKeys
from node.upkeep.expiry_pause import PAUSES_TABLE, WHOLE_CLUSTER, pausing
from node.upkeep.membership import probe_members, with_addresses
from node.upkeep.restored import note_unstarted, rejoin_if_restored
from node.upkeep.restored_indexes import rebuild_unique_indexes
from node.upkeep.retention_expiry import check_time
from node.upkeep.store_watch import check_store_not_lost
from stele.backup.mark import RESTORE_MARK
from stele.common.files import sync_directory
from stele.format.canonical import canonicalize
from stele.format.names import OWN_LEDGERS
from stele.format.times import format_time, parse_time
from stele.verify.key_history import KEYS_TABLE
from storage.commands import (
    Command,
    CreateTable,
    Operation,
    SeparateCopies,
    Transact,
    decode_group,
    encode_group,
)
from storage.conversion.format_upgrade import Progress
from storage.database import directory
from storage.database.cache_sizes import CacheSizes
from storage.errors import ClockBehind, NotAStore
from storage.store import LedgerInfo, Store, lost_writes

RECOVERIES_TABLE = "recoveries"
"""A table of the ledger $system that records recoveries: who, when, lost members and shared blocks."""

RECOVERED_VOTERS = (3, 5)
"""A recovered cluster can grow by itself if `peers` names this many nodes, apart from former members.

With another number, some of the nodes may be meant as standbys.
"""


class NotRecovered(Exception):
    """The recovery was refused, and changed nothing. The message says what to do."""


class Recovery(NamedTuple):
    """The result of a recovery.

    `is_copy`: the data came from another node or from a backup. `lost`: members that were removed.
    `log_key_reset`: the log continues with a new key. `silent`: lost members at whose address something
    accepts connections without answering as that member. `shared`: by ledger, the last block that the old
    cluster certainly has too. `has_unapplied`: the Raft log has unapplied entries, so the two clusters may
    share blocks beyond `shared`. `loss`: a message that says which synced writes the database had lost, and
    where a copy of its files from before the recovery is kept.
    `counters`: the serial and identity columns, which may repeat the numbers of lost writes.
    `joining`: the new nodes that become voters when they start.
    """

    is_copy: bool
    lost: tuple[str, ...]
    log_key_reset: bool = False
    silent: tuple[str, ...] = ()
    shared: Mapping[str, int] = {}
    has_unapplied: bool = False
    loss: str | None = None
    counters: tuple[str, ...] = ()
    joining: tuple[str, ...] = ()


class Rebuilt(NamedTuple):
    """The result of rebuilding a damaged Raft log (node/restore/log_rebuild.py).

    `data_dir` is a temporary directory with the new log. `kept` is where the original files will be saved.
    """

    data_dir: Path
    outcome: str
    kept: Path


class _FutureEntry(NamedTuple):
    number: int
    at_us: int


def recover(
    config: Config,
    reason: str,
    check: Callable[[], str | None],
    *,
    add_peers: bool = False,
    reset_log_key: bool = False,
    discard_future: bool = False,
    discard_unapplied: bool = False,
    rebuilt: Rebuilt | None = None,
) -> Recovery:
    """Make this node the only member of a new cluster that has its data.

    With `add_peers`, two or four new nodes in `peers` become voters when they start.
    `check` verifies copied data before it is used, and returns the first damage found. `reset_log_key`: if
    log_key_file lacks the current checkpoint signing key, adopt the new key in that file. `discard_future`:
    truncate the Raft log at the first unapplied entry that is dated ahead of this clock. `discard_unapplied`:
    drop all unapplied entries, in case one of them stops every node that applies it. `rebuilt` is verified
    and recovered in place of the node's database. Raises NotRecovered, StorageError, ConsensusError,
    SigningKeyInvalid, HardwareKeyError and OSError.
    """
    own = check_request(config, reason)
    data_dir = config.data_dir if rebuilt is None else rebuilt.data_dir
    check_has_database(data_dir)
    note_unstarted(data_dir)
    loss = _keep_if_behind(data_dir)
    store = Store.open(data_dir, ignore_mark=True)
    try:
        members = _members_of(config, store)
        others = _other_members(config, store)
        _check_cluster(config, store)
        log_key = check_log_key(config, store, reset=reset_log_key, discards_unapplied=discard_unapplied)
        future = None if discard_unapplied else _first_future_entry(config, store)
        discard_from = None if future is None else future.number
        if discard_unapplied:
            unapplied = payloads_after(store.raft_rows, store.machine.applied_index)
            discard_from = next((index for index, _ in unapplied), None)
        if future is not None and not discard_future:
            raise NotRecovered(
                f"log entry {future.number} is dated {format_time(future.at_us)}, ahead of this clock, and "
                "may erase contents before their time. If this clock is wrong, correct it. If those of a "
                "majority were, set accept_erasures_until. If the leader was compromised, add "
                "--discard-future-entries"
            )
        joining = _joining(config, members) if add_peers else ()
        # Recovered, and not started since.
        is_recovered = members.ids == {config.node_id} and store.checkpoints.cosigner_keys() is None
        if is_recovered and log_key is None and discard_from is None and loss is None and rebuilt is None:
            return Recovery(True, (), joining=_recorded_joining(store))
        is_copy = not holds_own_key(config, store)
        silent: tuple[str, ...] = ()
        if not is_recovered and is_copy:
            _check_new(config, members)
        elif not is_recovered:
            silent = _check_stopped(config, members, others)
        if is_copy:
            _check_key(config, store)
    finally:
        store.close()
    fault = check() if is_copy or rebuilt is not None else None
    if fault is not None:
        raise NotRecovered(f"the data is damaged: {fault}")
    if (data_dir / directory.STORE / RESTORE_MARK).exists():
        rebuild_unique_indexes(data_dir)
    store = Store.open(data_dir, ignore_mark=True)
    try:
        if is_copy:
            store.checkpoints.forget_cosigner_keys()
        # No leader will ever replace it, and erasures wait while it exists.
        directory.remove(config.data_dir / directory.RECEIVED)
        lost = [each.id for each in others]
        if future is not None:
            reason += f" (log entries were discarded, the first one dated {format_time(future.at_us)})"
        if loss is not None:
            reason += " (the database had lost synced writes)"
        if rebuilt is not None:
            reason += f" ({rebuilt.outcome})"
        unapplied_us = None
        if not discard_unapplied:
            unapplied = payloads_after(store.raft_rows, store.machine.applied_index)
            unapplied_us = min((decode_group(payload).at for _, payload in unapplied), default=None)
        elif discard_from is not None:
            reason += f" (unapplied log entries were discarded, from index {discard_from} on)"
        ledgers = [each for each in store.ledgers() if each.name not in OWN_LEDGERS]
        counters = tuple(_counted_columns(store))
        note = _note(own, lost, joining, reason, log_key, unapplied_us, ledgers)
        make_only_voter(store.raft_rows, _member(own), note, discard_from=discard_from)
        if rebuilt is None:
            store.raft_rows.keep_mark(data_dir)
        (data_dir / directory.STORE / RESTORE_MARK).unlink(missing_ok=True)
        sync_directory(data_dir / directory.STORE)
    finally:
        store.close()
    shared = {each.name: each.size - 1 for each in ledgers}
    is_reset, has_unapplied = log_key is not None, unapplied_us is not None
    return Recovery(is_copy, tuple(lost), is_reset, silent, shared, has_unapplied, loss, counters, joining)


def _member(peer: Peer) -> Member:
    return Member(id=peer.id, zone=peer.zone, host=peer.raft_host, port=peer.raft_port, http=peer.http_url)


def _joining(config: Config, members: Membership) -> tuple[str, ...]:
    """The ids of the peers that will join the recovered cluster by themselves."""
    new = tuple(peer.id for peer in config.other_peers if peer.id not in {*members.ids, *members.retired})
    return new if 1 + len(new) in RECOVERED_VOTERS else ()


def _recorded_joining(store: Store) -> tuple[str, ...]:
    """The joining peers of a recovery that the log has, but that no start has applied yet."""
    record: dict[str, Any] = {}
    for _, payload in payloads_after(store.raft_rows, store.machine.applied_index):
        for command in decode_group(payload).commands:
            if isinstance(command, Transact) and command.ledger == SYSTEM_LEDGER:
                notes = [each.payload for each in command.operations if each.table == RECOVERIES_TABLE]
                record = msgspec.json.decode(notes[0]) if notes else record
    return tuple(record.get("joining", ()))


def joiners(config: Config, store: Store) -> list[Member]:
    """The peers that the newest recovery expects as voters. They may have joined already."""
    newest: dict[str, Any] = next(reversed(_records(store)), {})
    return [_member(peer) for peer in config.other_peers if peer.id in newest.get("joining", ())]


def check_recoverable(config: Config, store: Store, *, reset_log_key: bool) -> None:
    """Raise what `recover` would raise for wrong keys or a used id, before a restore's long checks."""
    if not reset_log_key:
        check_log_key(config, store, reset=False, discards_unapplied=False)
    if not holds_own_key(config, store):
        _check_new(config, _members_of(config, store))
        _check_key(config, store)


def check_request(config: Config, reason: str) -> Peer:
    """Return this node's entry in `peers`. Raises NotRecovered if that or the reason is missing."""
    if not reason.strip():
        raise NotRecovered("reason: say why the recovery is necessary; the journal records it")
    own = next((peer for peer in config.peers if peer.id == config.node_id), None)
    if own is None:
        raise NotRecovered(
            f"peers: name this node, {config.node_id}, with the addresses where others reach it"
        )
    return own


def _counted_columns(store: Store) -> Iterator[str]:
    """The serial and identity columns of all tables, as "ledger/table.column"."""
    for ledger, state in sorted(store.machine.ledgers.items()):
        for name, table in sorted(state.tables.items()):
            if table.active and (declared := table.entry.declaration) is not None:
                yield from (f"{ledger}/{name}.{each.name}" for each in declared.fields if each.notes.identity)


def check_has_database(data_dir: Path) -> None:
    """Check that `data_dir` has a database. Raises NotAStore and RestoreUnfinished."""
    if not directory.holds_database(data_dir):
        raise NotAStore(
            f"data_dir: {data_dir} has no database: run steled restore instead. If the "
            "database was moved, move it back instead"
        )


def _keep_if_behind(data_dir: Path) -> str | None:
    """If the database has lost synced writes, keep one copy of it, and describe the loss.

    Opening the database deletes the tables that its MANIFEST has lost. The copy has hard links to them.
    """
    with directory.DirectoryLock(data_dir):
        directory.prepare(data_dir)
        loss = lost_writes(data_dir)
        if loss is None:
            return None
        marked_at = datetime.fromtimestamp((data_dir / directory.SYNCED).stat().st_mtime, UTC)
        kept = directory.kept_path(data_dir, marked_at, "behind")
        directory.keep_copy(data_dir, kept)
    return f"{loss}. Its former files are in {kept}"


def recovery_times(store: Store) -> list[int]:
    """For each recovery, newest first, the time up to which the recovered data was certainly committed.

    In microseconds since the epoch. Later blocks may come from log entries that the former cluster never
    committed.
    """
    found = _records(store)
    return sorted((parse_time(each.get("committed_until", each["at"])) for each in found), reverse=True)


def _records(store: Store) -> list[dict[str, Any]]:
    """The documents that record the cluster's recoveries, in the order of the journal."""
    info = store.ledger(SYSTEM_LEDGER)
    view = None if info is None else store.view(SYSTEM_LEDGER)
    if view is None or view.table(RECOVERIES_TABLE) is None:
        return []
    found = sorted(view.scan(RECOVERIES_TABLE).revisions, key=lambda each: each.seq)
    return [msgspec.json.decode(each.payload) for each in found]


def unproved_recoveries(store: Store, signed_size: int) -> Iterator[str]:
    """The time, node and reason of each recovery after the first `signed_size` blocks of $system."""
    view = store.view(SYSTEM_LEDGER)
    for each in view.scan(RECOVERIES_TABLE).revisions if view.table(RECOVERIES_TABLE) else ():
        if each.seq >= signed_size:
            found = msgspec.json.decode(each.payload)
            yield f"at {found['at']} on {found['node']}, for the reason {found['reason']!r}"


def recovery_proof(log_key: Ed25519PrivateKey | None, recovered_id: str, lost_id: str) -> bytes:
    """An HMAC that proves to node `lost_id` that a recovery has dropped it from the cluster.

    Empty while this node lacks the current log key. Every node has that key, but gains no power from this
    proof: the key already permits removing members over HTTP (access/node_requests.py).
    """
    secret = log_secret(log_key, b"stele recovery")
    return b"" if secret is None else hmac.digest(secret, f"{recovered_id}\n{lost_id}".encode(), "sha256")


def open_store(config: Config, progress: Progress) -> Store:
    """Open the node's store. A node set up to start from a backup must have run `steled recover` first.

    Raises ConfigInvalid, StorageError and OSError.
    """
    check_store_not_lost(config)
    rejoin_if_restored(config, progress)
    cache_sizes = CacheSizes.within(config.cache_mib)
    if not config.is_restored:
        return Store.open(config.data_dir, progress=progress, cache_sizes=cache_sizes)
    has_database = directory.holds_database(config.data_dir)
    command = "recover" if has_database else "restore"
    missing = ConfigInvalid(
        f"join: {config.data_dir} has no data of {config.node_id}, and peers names no other node. Run "
        f"steled {command} first; to join a running cluster, name its members in peers"
    )
    if not has_database:
        raise missing
    store = Store.open(config.data_dir, progress=progress, cache_sizes=cache_sizes)
    try:
        if config.node_id not in members_of(store.raft_rows).ids:
            raise missing
    except InvariantBroken as error:  # The database is empty.
        store.close()
        raise missing from error
    except BaseException:
        store.close()
        raise
    return store


def _members_of(config: Config, store: Store) -> Membership:
    """The membership in the Raft log. Raises NotRecovered if the node was never in a cluster."""
    try:
        return members_of(store.raft_rows)
    except InvariantBroken as error:
        raise NotRecovered(
            f"data_dir: {config.data_dir / directory.STORE} is an empty database: move it away, and restore "
            "a backup (steled restore)"
        ) from error


def _other_members(config: Config, store: Store) -> list[Member]:
    """The members that a recovery removes: all other nodes, even if an uncommitted entry removes them.

    Raises NotRecovered for a log from which the node could not start.
    """
    try:
        memberships = possible_memberships(store.raft_rows, store.machine.applied_index)
    except LogCorrupt as error:
        raise NotRecovered(
            f"the data is damaged: Raft log: {error}. Recover another node, or use another backup. "
            f"{REBUILD_ADVICE}"
        ) from error
    by_id = {each.id: each for one in memberships for each in with_addresses(one, config.peers).members}
    return [each for each in by_id.values() if each.id != config.node_id]


def _first_future_entry(config: Config, store: Store) -> _FutureEntry | None:
    """The first unapplied log entry dated too far ahead of this node's clock to permit an erasure."""
    for index, payload in payloads_after(store.raft_rows, store.machine.applied_index):
        at_us = decode_group(payload).at
        try:
            check_time(at_us, config.erasures_accepted_until_us)
        except ClockBehind:
            return _FutureEntry(index, at_us)
    return None


def _check_cluster(config: Config, store: Store) -> None:
    """Raise NotRecovered if the cluster name in the stored checkpoints differs from `config.cluster`."""
    cluster = (store.checkpoints.cosigner_keys() or config.cluster).partition("/")[0]
    if cluster != config.cluster:
        raise NotRecovered(f"cluster: the data is of cluster {cluster}, not {config.cluster}: set that name")


def holds_own_key(config: Config, store: Store) -> bool:
    """Whether the data belongs to this node: its cosigner key is the recorded one."""
    return _holds_key_of(f"{config.cluster}/{config.node_id}", config, store)


def _holds_key_of(name: str, config: Config, store: Store) -> bool:
    expected = store.checkpoints.cosigner_keys()
    if expected is None or not config.cosigner_key_path.exists():
        return False
    return "\n".join(CosignerKeys.read(name, config.cosigner_key_path).verifier_keys) == expected


def _check_key(config: Config, store: Store) -> None:
    """Raise NotRecovered if the cosigner key was copied with the data: each node needs its own."""
    former = (store.checkpoints.cosigner_keys() or "").partition("+")[0]
    if _holds_key_of(former, config, store):
        raise NotRecovered(
            f"cosigner_key_file: {config.cosigner_key_path} is the key of {former}, from which the data "
            "came. Delete this copy: the node creates a key of its own when it starts"
        )


def _check_new(config: Config, members: Membership) -> None:
    """Raise NotRecovered if a node with copied data has a former member's id, or names one in `peers`."""
    former = {*members.ids, *members.retired}
    if config.node_id in former:
        raise NotRecovered(
            f"node_id: {config.node_id} was a member of the cluster that the data came from, and ids are "
            f"never used again. Make settings with an id other than {', '.join(sorted(former))}, by steled "
            "init with another --out; the host may keep its name and address. If it is that node itself, "
            f"restore its cosigner key: {config.cosigner_key_path}"
        )
    known = [peer.id for peer in config.peers if peer.id in former]
    if known:
        raise NotRecovered(
            f"peers: remove {', '.join(known)}: the node must not connect to members of the former cluster"
        )


def _check_stopped(config: Config, members: Membership, others: list[Member]) -> tuple[str, ...]:
    """Raise NotRecovered if this node was removed, or if another member still runs and so may be serving.

    Returns the ids of the members at whose address something else listens.
    """
    if config.node_id in members.retired:
        raise NotRecovered(
            f"node_id: {config.node_id} was removed from its cluster, and ids are never used again. To "
            f"recover its data, copy {config.data_dir / directory.STORE} to a node with a new id: see "
            'docs/runbooks/recovery.md, "Recover from the loss of all nodes"'
        )
    found = probe_members(config, others, members.recovered_at)
    running = [each for each in found if found[each] is Presence.RUNS]
    if running:
        ids = sorted([config.node_id, *(each.id for each in others)])
        raise NotRecovered(
            f"{', '.join(running)} still runs: if a majority of the voters among {', '.join(ids)} is alive "
            "and has its data, start this node as it is. Otherwise stop the others first, and never start "
            "them again"
        )
    return tuple(each for each in found if found[each] is Presence.SILENT)


def _note(
    own: Peer,
    lost: list[str],
    joining: tuple[str, ...],
    reason: str,
    log_key: str | None,
    unapplied_us: int | None,
    ledgers: list[LedgerInfo],
) -> bytes:
    """A log entry that records the recovery, the pause of expiry, and the statement that resets the log key.

    `unapplied_us` is the earliest time of the log entries that this node has not applied.
    """
    stamps = Stamps()
    at = stamps.now_us()
    shared = {each.id.hex(): each.size - 1 for each in ledgers}  # Not every reader may know their names.
    members = {
        "node": own.id,
        "lost": lost,
        "reason": reason,
        "at": format_time(at),
        "last_shared_seq": shared,
    }
    if joining:
        members["joining"] = list(joining)
    if unapplied_us is not None and 0 < unapplied_us <= at:
        members["committed_until"] = format_time(unapplied_us - 1)
    document = canonicalize(members)
    operations = [
        Operation("put", RECOVERIES_TABLE, f"{own.id}-{int(time.time())}", document, stamps.salt()),
        pausing(WHOLE_CLUSTER, "recovery", stamps),
    ]
    if log_key is not None:
        statement = canonicalize({"statement": log_key})
        operations.append(Operation("put", KEYS_TABLE, "log", statement, stamps.salt()))
    commands: list[Command] = [
        CreateTable(SYSTEM_LEDGER, RECOVERIES_TABLE, stamps.transaction_id(at), at, "root", stamps.salt()),
        CreateTable(SYSTEM_LEDGER, PAUSES_TABLE, stamps.transaction_id(at), at, "root", stamps.salt()),
        Transact(SYSTEM_LEDGER, stamps.transaction_id(at), at, "root", tuple(operations)),
        SeparateCopies(stamps.salt()),
    ]
    return encode_group(commands, at)
