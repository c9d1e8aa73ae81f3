"""`steled recover --rebuild-log`: copy a database whose Raft log is damaged, and give the copy a new log.

Recovery works on the copy, which then replaces the damaged database as a snapshot does. So a refused or
interrupted recovery never leaves a node that votes in its former cluster after losing log entries.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from consensus.errors import LogCorrupt
from consensus.log.durable_log import DurableLog
from consensus.membership import Member, Membership
from consensus.raft.recovery import begin_log, copy_later_entries
from node.config import Config
from node.trust.keys.key_journal import RecordedKeys
from node.upkeep.recovery import NotRecovered, Rebuilt, check_has_database, holds_own_key
from storage import keys
from storage.conversion.format_upgrade import reading_rows
from storage.conversion.map_conversion import write_new_maps
from storage.database import directory
from storage.database.engine import Batch, Engine, RaftRows
from storage.database.sync_mark import read_mark
from storage.erasure.erased_ranges import under
from storage.errors import StoreDamaged
from storage.store import Store

_BATCH_SIZE_BYTES = 4 << 20


def fault_of_log(rows: RaftRows, applied_index: int) -> str | None:
    """Describe the damage of a Raft log, if any. Opening it reads every record."""
    try:
        DurableLog(rows).check_applied(applied_index)
    except LogCorrupt as error:
        return str(error)
    return None


@contextmanager
def rebuilt_store(config: Config) -> Iterator[Rebuilt]:
    """Yield a database with a new log, and make it the node's database unless the caller raises.

    Raises NotRecovered, StorageError and OSError.
    """
    data_dir, work = config.data_dir, config.data_dir / directory.COMPLETING
    check_has_database(data_dir)
    with directory.DirectoryLock(data_dir):
        database = directory.prepare(data_dir)
        directory.check_room(data_dir, sum(each.stat().st_size for each in database.glob("*.sst")))
        kept = directory.kept_path(data_dir, datetime.now(UTC), "log")
        try:
            _copy_state(database, work / directory.STORE)
            with closing(Store.open(work, ignore_mark=True)) as store:
                outcome = _write_log(config, store)
            yield Rebuilt(work, outcome, kept)
            directory.keep_copy(data_dir, kept)
            directory.complete(data_dir, database=work / directory.STORE)
        finally:
            directory.remove(work)
    Store.open(data_dir).close()


def _copy_state(source: Path, destination: Path) -> None:
    """Copy all rows but those of the Raft log. Deleting a damaged row would make a compaction read it."""
    opened = partial(Engine, source, read_only=True, with_log=False)
    with closing(Engine(destination)) as new:
        with closing(opened(with_maps=False)) as old:
            _write_rows(new, old.scan(*keys.EVERYTHING))
        try:
            with closing(opened()) as old:
                _write_rows(new, old.scan(*under(keys.STATE_NODES)))
        except StoreDamaged as error:
            logging.getLogger(__name__).warning("%s; computing the state maps from the journals", error)
            new.drop_map_family()
            with reading_rows():
                write_new_maps(new, lambda _: None)


def _write_rows(engine: Engine, rows: Iterable[tuple[bytes, bytes]]) -> None:
    batch, size_bytes = Batch(), 0
    for key, row in rows:
        batch.put(key, row)
        size_bytes += len(key) + len(row)
        if size_bytes >= _BATCH_SIZE_BYTES:
            engine.write(batch)
            batch, size_bytes = Batch(), 0
    engine.write(batch, sync=True)


def _write_log(config: Config, store: Store) -> str:
    """Create a Raft log that starts after the store's last applied entry.

    Copies the later entries that are readable in the old log. Returns a message on whether entries were lost.
    """
    marked, database = read_mark(config.data_dir), config.data_dir / directory.STORE
    term = 1 if marked is None else marked.log.last_term
    log = begin_log(store.raft_rows, store.machine.applied_index, term, _recorded_members(config, store))
    with (
        suppress(StoreDamaged, LogCorrupt),
        closing(Engine(database, read_only=True, with_maps=False)) as old,
    ):
        copy_later_entries(old.raft_rows, log)
    log.sync()
    rebuilt = f"the Raft log was rebuilt up to entry {log.last_index}"
    if marked is None:
        return f"{rebuilt}; it is unknown whether later entries are lost"
    if marked.log.last_index > log.last_index:
        return f"{rebuilt}; later entries up to {marked.log.last_index} are lost, and may have had writes"
    return f"{rebuilt}; no later entry is known"


def _recorded_members(config: Config, store: Store) -> Membership:
    """Derive the members, without addresses, from the replica keys in the journal. Raises NotRecovered."""
    history = RecordedKeys(store).history()
    ids = set(history.replicas)
    if not ids:
        raise NotRecovered("the database has no journal of a cluster. Recover another node, or use a backup")
    if holds_own_key(config, store):
        named = {peer.id for peer in config.peers}
        if unnamed := sorted(ids - named):
            raise NotRecovered(
                f"peers: add {', '.join(unnamed)}. The recovery checks that all other members have stopped, "
                "and cannot take their addresses from the damaged log"
            )
        ids |= named  # A standby has no key in the journal.
    retired = {node_id for node_id, _ in history.retired} - ids
    return Membership(tuple(Member(each, "", "", 0) for each in sorted(ids)), tuple(sorted(retired)))
