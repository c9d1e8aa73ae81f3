"""Replication slots, and whether one continues the ledger without a gap."""

from __future__ import annotations

import re
import secrets
import time
from collections.abc import Callable
from hashlib import sha256
from typing import NamedTuple

from psycopg2.extensions import connection as Connection

from stele.runner.retries import DatabaseDown
from stele.source.database import query
from stele.source.errors import Gap
from stele.source.pgoutput import lsn_text, parse_lsn
from stele.source.state import Settings, State

_FAILOVER_FROM_VERSION = 17_00_00
_RELEASE_WAIT_S = 2.0


class Server(NamedTuple):
    """The identity of a database. `forks` has the LSN at which each earlier timeline ended."""

    system_id: str
    database_oid: int
    timeline: int
    lsn: int
    forks: dict[int, int]

    def has(self, settings: Settings) -> bool:
        """Whether this is the database that the settings describe."""
        return (settings.system_id, settings.database_oid) == (self.system_id, self.database_oid)


class Slot(NamedTuple):
    """A slot of the connection's server. `retained_bytes` is the WAL that it keeps."""

    confirmed_lsn: int
    is_usable: bool
    is_active: bool
    retained_bytes: int


def database_oid(connection: Connection) -> int:
    return int(query(connection, "SELECT oid FROM pg_database WHERE datname = current_database()")[0][0])


def default_slot(connection: Connection, ledger: str) -> str:
    """A name that differs for each ledger and database of a server."""
    plain = re.sub("[^a-z0-9]", "_", ledger.lower())[:32]
    if plain != ledger:
        plain += "_" + sha256(ledger.encode()).hexdigest()[:8]
    return f"stele_{plain}_{database_oid(connection)}"


def try_lock(connection: Connection, slot: str) -> bool:
    """Take the advisory lock that admits one source to a slot, until the connection ends."""
    number = int.from_bytes(sha256(slot.encode()).digest()[:8], signed=True)
    return bool(query(connection, "SELECT pg_try_advisory_lock(%s)", number)[0][0])


def identify(replication: Connection) -> Server:
    ((system_id, timeline, lsn, _),) = query(replication, "IDENTIFY_SYSTEM")
    forks = {}
    if int(timeline) > 1:
        ((_, history),) = query(replication, f"TIMELINE_HISTORY {int(timeline)}")
        found = re.findall(r"^(\d+)\t(\w+/\w+)", history, re.MULTILINE)
        forks = {int(number): parse_lsn(end) for number, end in found}
    return Server(system_id, database_oid(replication), int(timeline), parse_lsn(lsn), forks)


def find_slot(connection: Connection, name: str) -> Slot | None:
    for confirmed, is_usable, is_active, retained_bytes in query(
        connection,
        "SELECT coalesce(confirmed_flush_lsn, '0/0')::text, wal_status <> 'lost' AND plugin = 'pgoutput' "
        "AND database = current_database() AND to_jsonb(s) ->> 'invalidation_reason' IS NULL, active, "
        "pg_current_wal_lsn() - restart_lsn FROM pg_replication_slots s WHERE slot_name = %s",
        name,
    ):
        return Slot(parse_lsn(confirmed), bool(is_usable), is_active, int(retained_bytes or 0))
    return None


def create_slot(replication: Connection, name: str | None = None) -> tuple[int, str]:
    """Create a slot, or a temporary one without a name. Waits for the transactions that are running.

    Returns its position and its snapshot, which lasts until the connection's next command.
    """
    options = "EXPORT_SNAPSHOT"
    if name is None:
        name = f"stele_snapshot_{secrets.token_hex(8)} TEMPORARY"
    elif replication.server_version >= _FAILOVER_FROM_VERSION:
        options = "(SNAPSHOT 'export', FAILOVER true)"
    ((_, lsn, snapshot, _),) = query(
        replication, f"CREATE_REPLICATION_SLOT {name} LOGICAL pgoutput {options}"
    )
    return parse_lsn(lsn), snapshot


def drop_slot(connection: Connection, name: str) -> bool:
    """Drop a logical slot of this database, and return whether it existed."""
    dropped = query(
        connection,
        "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots "
        "WHERE slot_name = %s AND database = current_database()",
        name,
    )
    return bool(dropped)


def newest_lsn(connection: Connection) -> int:
    return parse_lsn(query(connection, "SELECT pg_current_wal_flush_lsn()::text")[0][0])


def clock_us(connection: Connection) -> int:
    """The time on the clock that dates the database's commits."""
    return int(query(connection, "SELECT extract(epoch FROM clock_timestamp()) * 1000000")[0][0])


def flushed_lsn(connection: Connection) -> int:
    """Flush the WAL, and return an LSN after every commit so far, including asynchronous commits."""
    query(connection, "SELECT pg_logical_emit_message(true, 'stele.flush', '')")
    return newest_lsn(connection)


def gaps_of(state: State | None, server: Server, slot: Slot | None, name: str) -> list[Gap]:
    """Check whether replication slot `name` can resume at the ledger's position without missing changes.

    Returns [] if it can, and otherwise a list of one `Gap` error with the reason.
    """
    if state is None:
        reason = (
            f"the replication slot {name} exists, and the ledger has no position: it was restored or "
            "replaced. If another cluster uses that slot, give --slot"
        )
        return [] if slot is None else [Gap(reason)]
    try:
        _check_database(state, server)
        if state.lsn:
            check_slot(state, slot)
    except Gap as gap:
        return [gap]
    return []


def _check_database(state: State, server: Server) -> None:
    """Raise Gap unless the database has the history that the ledger has recorded."""
    settings, at = state.settings, state.position.lsn
    if not server.has(settings):
        reason = (
            f"the ledger follows database {settings.database_oid} of system {settings.system_id}, and this "
            f"is another database: {server.database_oid} of system {server.system_id}"
        )
    elif server.timeline != settings.timeline and server.forks.get(settings.timeline, -1) < state.lsn:
        reason = f"the database is on timeline {server.timeline}, which lacks {at} of {settings.timeline}"
    elif server.lsn < state.lsn:
        reason = f"the database was restored: its WAL ends at {lsn_text(server.lsn)}, the ledger at {at}"
    else:
        return
    raise Gap(reason, is_rewound=True)


def check_slot(state: State, slot: Slot | None) -> Slot:
    """Raise Gap unless the slot can send everything after the ledger's position."""
    name = state.settings.slot
    if slot is None:
        raise Gap(f"the replication slot {name} does not exist")
    if not slot.is_usable:
        raise Gap(f"the replication slot {name} is lost, for example through max_slot_wal_keep_size")
    if slot.confirmed_lsn > state.lsn:
        raise Gap(
            f"the replication slot {name} is at {lsn_text(slot.confirmed_lsn)} and the ledger at "
            f"{state.position.lsn}: the slot was advanced, or the ledger was restored",
            keeps_slot=True,
            resume_lsn=slot.confirmed_lsn,
        )
    return slot


def wait_for_lock(connection: Connection, name: str) -> bool:
    """Take the slot's advisory lock, waiting briefly for a source that has just ended. True if taken."""
    return _soon(lambda: try_lock(connection, name))


def wait_until_idle(connection: Connection, name: str) -> Slot | None:
    """The slot, once no connection reads it. Raises DatabaseDown if that takes more than a moment."""
    if not _soon(lambda: not ((slot := find_slot(connection, name)) and slot.is_active)):
        raise DatabaseDown(f"the replication slot {name} is in use")
    return find_slot(connection, name)


def _soon(holds: Callable[[], bool]) -> bool:
    deadline_s = time.monotonic() + _RELEASE_WAIT_S
    while not holds():
        if time.monotonic() > deadline_s:
            return False
        time.sleep(0.02)
    return True
