"""The two ledger documents with a source's state: its settings and its WAL position.

They are stored in journals, so their format must stay compatible.
"""

from __future__ import annotations

import hmac
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Literal

import msgspec
from msgspec.structs import replace

from stele.client import Conflict, Ledger, NotFound, VersionIs
from stele.common.errors import UsageError
from stele.rules.contexts import SOURCE_POSITION, SOURCE_TABLE
from stele.source.pgoutput import parse_lsn
from stele.source.reasons import Cause, Reason, Shape, merged

STATE_TABLE = SOURCE_TABLE
POSITION = SOURCE_POSITION
SETTINGS = "settings"
NO_LSN = "0/0"
FORM = 2
"""The current format version of the settings document."""


class Position(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """How far the source has recorded the WAL. Every block of the source writes this document.

    The ledger has each transaction whose commit record starts before `lsn`. If the transaction at `lsn` is
    partly recorded, `changes` counts its recorded changes and `parts` counts the blocks that hold them.
    `commit_lsn` and `xid` name the last transaction recorded. In a block without changes, `complete_at` is a
    time up to which the ledger has all commits.
    """

    lsn: str
    commit_lsn: str = NO_LSN
    xid: int = 0
    changes: int = 0
    parts: int = 0
    complete_at: str = ""


class Followed(msgspec.Struct, frozen=True, omit_defaults=True):
    """The settings and status of one ledger table that mirrors a PostgreSQL table.

    `oid` is the OID of the PostgreSQL table, or 0 if that table does not exist.
    """

    oid: int
    sql_name: str
    first_name: str = ""
    """The quoted name under which the table was first followed, if it has been renamed."""
    former_oids: tuple[int, ...] = ()
    relatives: tuple[str, ...] = ()
    """Other ledger tables that have mirrored the same rows. Rows erased there count as erased here."""
    key: tuple[str, ...] = ()
    recorded_key: tuple[str, ...] = ()
    """The old key columns after `key` has changed. Documents use them until the table is reconciled."""
    accepted_key: tuple[str, ...] = ()
    """Key columns that the user has approved for recording, even if they look like secrets."""
    accepted_columns: tuple[str, ...] = ()
    """Columns that are recorded although they look like secrets."""
    undecided_columns: tuple[str, ...] = ()
    """Columns that look like secrets. They are among `excluded` until the user decides."""
    former_keys: tuple[tuple[str, ...], ...] = ()
    excluded: tuple[str, ...] = ()
    """The current and former names of the excluded columns."""
    excluded_numbers: tuple[int, ...] = ()
    former_excluded_numbers: dict[int, tuple[int, ...]] = {}
    columns: tuple[str, ...] = ()
    """All column names seen since the last reconcile. Kept only if the table has excluded columns."""
    type_map: int = 1
    is_insert_only: bool = False
    is_removed: bool = False
    is_kept: bool = False
    """Whether the PostgreSQL table was dropped and the ledger keeps its documents.

    `is_removed` is then set too, as in the settings that are already stored.
    """
    is_recorded: bool = False
    """The table exists in the ledger."""
    is_published: bool = False
    membership: str = ""
    """The "oid:xmin" of the table's row in pg_publication_rel."""
    shape: Shape | None = msgspec.field(default=None, name="definition")
    reason: Reason | None = None
    """Why the table is pending, that is, awaits a reconcile."""
    trouble: str = ""
    """SQL and comments that say what to fix, if the table is not followed or cannot be reconciled."""
    refusal: str = ""
    """Why the last attempt to create or publish the table failed."""
    is_pending: bool = False
    """Release 0.3.0's flag for a table that must be synchronized again. `reason` replaces it."""
    shape_hash: str = msgspec.field(default="", name="shape")
    """The hash of the table's definition, which release 0.3.0 saved instead of the definition."""

    @property
    def names(self) -> tuple[str, str]:
        """The PostgreSQL table's quoted names: (name when first mirrored, current name)."""
        return self.first_name or self.sql_name, self.sql_name

    def has_had(self, oid: int) -> bool:
        """Whether `oid` is this entry's current table, a former table, or a partition."""
        return oid in (self.oid, *self.former_oids) or (
            self.shape is not None and oid in self.shape.partitions
        )

    def excluded_in(self, oid: int) -> tuple[int, ...]:
        """The numbers of the excluded columns in this table or one of its partitions."""
        if self.shape is not None and oid in self.shape.partitions:
            return self.shape.partitions[oid].excluded
        return self.excluded_numbers if oid == self.oid else self.former_excluded_numbers.get(oid, ())


class Published(msgspec.Struct, frozen=True, omit_defaults=True):
    """The saved state of a PostgreSQL publication.

    Tables of which only inserts are mirrored have a separate publication. `lsn` is the first WAL position
    from which that publication can be streamed; 0 if unknown.
    """

    oid: int
    version: str = ""
    owner: int = 0
    lsn: int = 0
    is_owned: bool = False
    """Whether the source's role owns the publication."""


class Settings(msgspec.Struct, frozen=True, omit_defaults=True):
    """A source's saved settings. `slot` also names the publication; `tables` is keyed by ledger table.

    `gap` says why the ledger may have missed changes, if a comparison with PostgreSQL has found that.
    `is_rewound` means that the database may have older contents than the ledger; it stays set until all
    tables are reconciled. `form` is the format version. `publication_oid` and `cause` belong to format 1,
    which release 0.3.0 wrote.
    """

    slot: str
    system_id: str
    database_oid: int
    timeline: int
    form: int = 1
    publications: dict[str, Published] = {}
    tables: dict[str, Followed] = {}
    schemas: tuple[str, ...] = ()
    excluded_prefixes: tuple[str, ...] = ()
    key_secret_check: str = ""
    gap: str = ""
    is_rewound: bool = False
    on_drop: Literal["", "keep", "keep-protected", "delete"] = ""
    """What happens to the documents of a dropped table. Releases up to 0.4.0 leave it out."""
    has_sparse_columns: bool = False
    lists_accepted: bool = False
    """False in the settings of releases up to 0.8.0, whose recorded columns all count as accepted."""
    publication_oid: int = 0
    cause: Cause | Literal[""] = ""

    @property
    def pending(self) -> list[str]:
        return [name for name, each in self.tables.items() if each.reason is not None]

    @property
    def sparse_fields(self) -> dict[str, set[str]]:
        """For each table, the fields that count as null in a document that lacks them."""
        tables = self.tables if self.has_sparse_columns else {}
        return {name: {*each.shape.columns} for name, each in tables.items() if each.shape}

    @property
    def reconcilable(self) -> list[str]:
        """The tables whose pending resynchronization with PostgreSQL can start now.

        The PostgreSQL table must either be published and readable, or no longer exist.
        """
        return [name for name in self.pending if self._is_reconcilable(self.tables[name])]

    def _is_reconcilable(self, entry: Followed) -> bool:
        is_streamed = entry.is_published and self.publication_of(entry) in self.publications
        return not entry.trouble and (is_streamed or not entry.oid)

    @property
    def inserts_publication(self) -> str:
        return f"{self.slot[:55]}_inserts"

    def publication_of(self, entry: Followed) -> str:
        return self.inserts_publication if entry.is_insert_only else self.slot

    def publications_from(self, lsn: int) -> list[str]:
        """The publications that a stream starting at `lsn` can subscribe to.

        A stream fails at a transaction that began before one of its publications existed.
        """
        inserts = self.publications.get(self.inserts_publication)
        return [self.slot, self.inserts_publication] if inserts and 0 < inserts.lsn <= lsn else [self.slot]

    def with_inserts_from(self, before: Settings, lsn: int) -> Settings:
        """Copy the settings, noting that streams from `lsn` on can use the insert-only publication.

        `lsn` is the WAL position of a database snapshot.

        Has no effect unless the publication was the same in `before`, the settings when the snapshot began.
        """
        name = self.inserts_publication
        if (known := self.publications.get(name)) is None or known != before.publications.get(name):
            return self
        known = replace(known, lsn=min(known.lsn or lsn, lsn))
        return replace(self, publications={**self.publications, name: known})

    def with_reason(self, reason: Reason) -> Settings:
        """A copy in which every followed table that exists in the ledger awaits a reconcile for `reason`."""
        tables = {
            name: replace(each, reason=merged(each.reason and each.reason.after(reason), reason))
            for name, each in self.tables.items()
            if each.is_published or (each.is_recorded and not each.oid and not each.is_removed)
        }
        return replace(self, tables=self.tables | tables)

    def with_reconciled(self, entries: Mapping[str, Followed]) -> Settings:
        """A copy with `entries` marked as reconciled. An entry that changed meanwhile stays pending."""
        tables = {
            name: replace(each, reason=None, recorded_key=(), columns=() if each.oid else each.columns)
            if self.tables[name] == each
            else replace(self.tables[name], recorded_key=each.key if self.tables[name].recorded_key else ())
            for name, each in entries.items()
        }
        settings = replace(self, tables=self.tables | tables)
        return replace(settings, is_rewound=self.is_rewound and bool(settings.pending))

    def check_key_secret(self, secret: bytes | None) -> None:
        """Raise UsageError unless the keys in the ledger were made with this secret."""
        if secret_check(secret) != self.key_secret_check:
            raise UsageError("give the same --key-secret-file as at the first start, or none if it had none")


def secret_check(secret: bytes | None) -> str:
    """A fingerprint of the secret with which document keys are hashed; "" without a secret.

    It hashes "/check", which cannot collide with a document key, because keys contain no slash.
    """
    return "" if secret is None else hmac.digest(secret, b"/check", "sha256").hex()[:16]


@dataclass
class State:
    """A source's settings and position, with their versions. The LSN is NO_LSN until the slot exists."""

    settings: Settings
    position: Position = field(default_factory=lambda: Position(NO_LSN))
    settings_version: int | None = None
    position_version: int | None = None

    @property
    def lsn(self) -> int:
        return parse_lsn(self.position.lsn)

    def conditions(self, ahead: int = 0) -> list[VersionIs]:
        """Conditions that fail a write if another process has changed the settings or the position.

        `ahead` counts this process's earlier blocks that are not committed yet. Each process first writes the
        settings, so the blocks of two processes cannot interleave.
        """
        version = None if self.position_version is None else self.position_version + ahead
        return [
            VersionIs(STATE_TABLE, SETTINGS, self.settings_version),
            VersionIs(STATE_TABLE, POSITION, version),
        ]


async def read_state(ledger: Ledger) -> State | None:
    """Read the source's settings and WAL position from one snapshot; None if none were ever saved."""
    try:
        position = await ledger.get(STATE_TABLE, POSITION, verify=False)
    except NotFound:
        return None
    settings = await ledger.get(STATE_TABLE, SETTINGS, as_of_seq=position.read_seq, verify=False)
    try:
        return State(
            msgspec.convert(settings.data, Settings, str_keys=True),
            msgspec.convert(position.data, Position),
            settings.version,
            position.version,
        )
    except msgspec.ValidationError as error:
        raise Conflict(f"table {STATE_TABLE} has a document that no source wrote: {error}") from error


def encoded(document: Any) -> msgspec.Raw:
    """Encode a source's settings or WAL position as JSON, to be written to the ledger."""
    return msgspec.Raw(msgspec.json.encode(document))
