"""The two documents in which a source keeps its state. Journals depend on these forms."""

from __future__ import annotations

import hmac
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

import msgspec

from stele.client import Conflict, Ledger, NotFound, VersionIs
from stele.errors import UsageError
from stele.source.pgoutput import parse_lsn
from stele.source.tables import Table, describe

if TYPE_CHECKING:
    from psycopg2.extensions import connection as Connection

STATE_TABLE = "_postgres"
POSITION = "position"
SETTINGS = "settings"
NO_LSN = "0/0"


class Position(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """Every block of the source writes this document.

    The ledger has each transaction whose commit record starts before `lsn`. It has `parts` blocks with the
    first `changes` of the transaction at `lsn`. `commit_lsn` and `xid` name the last transaction recorded.
    """

    lsn: str
    commit_lsn: str = NO_LSN
    xid: int = 0
    changes: int = 0
    parts: int = 0


class Followed(msgspec.Struct, frozen=True, omit_defaults=True):
    """A table of the database, with its quoted `sql_name`.

    `columns` has every name that was recorded, and `excluded` every name of the columns `excluded_numbers`.
    `shape` changes with the columns, the key and the partitions. `is_pending`: it awaits a reconcile.
    """

    oid: int
    sql_name: str
    key: tuple[str, ...] = ()
    columns: tuple[str, ...] = ()
    excluded: tuple[str, ...] = ()
    excluded_numbers: tuple[int, ...] = ()
    former_oids: tuple[int, ...] = ()
    former_keys: tuple[tuple[str, ...], ...] = ()
    shape: str = ""
    is_pending: bool = False
    is_published: bool = False
    is_removed: bool = False

    def describe(self, connection: Connection) -> Table | None:
        """The table in the catalogue, or None if it was dropped."""
        return describe(connection, self.oid, self.excluded)


class Settings(msgspec.Struct, frozen=True, omit_defaults=True):
    """What the source follows. `slot` also names the publication. `tables` has the names in the ledger.

    `cause` marks the revisions of pending tables. `is_rewound` is as in Gap, until they are reconciled.
    """

    slot: str
    system_id: str
    database_oid: int
    timeline: int
    publication_oid: int = 0
    tables: dict[str, Followed] = {}
    schemas: tuple[str, ...] = ()
    key_secret_check: str = ""
    cause: str = ""
    is_rewound: bool = False

    @property
    def pending(self) -> list[str]:
        return [name for name, each in self.tables.items() if each.is_pending and each.is_published]

    def check_key_secret(self, secret: bytes | None) -> None:
        """Raise UsageError unless the keys in the ledger were made with this secret."""
        if secret_check(secret) != self.key_secret_check:
            raise UsageError("give the same --key-secret-file as at the first start, or none if it had none")


def secret_check(secret: bytes | None) -> str:
    """A value that recognizes a secret and does not reveal it. No key has a slash."""
    return "" if secret is None else hmac.digest(secret, b"/check", "sha256").hex()[:16]


@dataclass
class State:
    """Both documents, with their versions. The position is NO_LSN until the slot exists."""

    settings: Settings
    position: Position = field(default_factory=lambda: Position(NO_LSN))
    settings_version: int | None = None
    position_version: int | None = None

    @property
    def lsn(self) -> int:
        return parse_lsn(self.position.lsn)

    def conditions(self, ahead: int = 0) -> list[VersionIs]:
        """The conditions of the block that follows the next `ahead` ones.

        Each run first writes the settings, so the blocks of two runs cannot interleave.
        """
        version = None if self.position_version is None else self.position_version + ahead
        return [
            VersionIs(STATE_TABLE, SETTINGS, self.settings_version),
            VersionIs(STATE_TABLE, POSITION, version),
        ]


async def read_state(ledger: Ledger) -> State | None:
    """The state as of one block; None if no source has written to the ledger."""
    try:
        position = await ledger.get(STATE_TABLE, POSITION, verify=False)
    except NotFound:
        return None
    settings = await ledger.get(STATE_TABLE, SETTINGS, as_of_seq=position.read_seq, verify=False)
    try:
        return State(
            msgspec.convert(settings.data, Settings),
            msgspec.convert(position.data, Position),
            settings.version,
            position.version,
        )
    except msgspec.ValidationError as error:
        raise Conflict(f"table {STATE_TABLE} has a document that no source wrote: {error}") from error


def encoded(document: Any) -> msgspec.Raw:
    """A state document as the data of a Put."""
    return msgspec.Raw(msgspec.json.encode(document))
