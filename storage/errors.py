"""Typed errors of the storage package."""

from __future__ import annotations

from typing import Literal, Never, NoReturn


class StorageError(Exception):
    """Base of the errors below."""


class StorageFailed(StorageError):
    """RocksDB or the disk below it failed. The node stops, and does not write any more.

    `errno` is the error of the operating system, and `file` the name of the file, where they are known.
    """

    def __init__(self, message: str, *, errno: int | None = None, file: str | None = None) -> None:
        super().__init__(message)
        self.errno = errno
        self.file = file


class StoreDamaged(StorageFailed):
    """Data on the disk is damaged. `steled repair` gets another copy from the other nodes."""


class StoreRemoved(StorageFailed):
    """The database was deleted or moved while it was open."""


class StoreMissing(StorageError):
    """The node has had a database, lacks it now, and has no peer from which to copy one."""


class FilesRemain(StorageError):
    """RocksDB has not removed files that it no longer needs; something else may use them."""


class RewriteDeferred(FilesRemain):
    """Files cannot be rewritten now: a snapshot or backup uses them, or the store is being closed."""


class StoreInUse(StorageError):
    """Another process has the data directory open."""


class OwnedByOther(StorageError):
    """This process is root, and the data directory belongs to another user."""


class RestoreUnfinished(StorageError):
    """The data directory has a part of a backup, and no database."""


class RecoveryNeeded(StorageError):
    """The database is a restored backup, and no majority of its cluster is running for it to rejoin."""


class NotAStore(StorageError):
    """The directory is not the data directory of a node."""


class FormatUnknown(StorageError):
    """The data directory or the log was written by a version of Stele that this one does not understand."""


class InvariantBroken(StorageError):
    """The stored state contradicts itself or the journal. The node stops before it answers wrongly."""


class JournalOutvoted(InvariantBroken):
    """This replica's journal differs from the others', and no majority has it."""


SnapshotFault = Literal[
    "approvals",
    "block",
    "contents",
    "copy-id",
    "deletion",
    "hold",
    "identity",
    "import",
    "journal",
    "nonce",
    "origin",
    "protocol",
    "retention",
    "rows",
    "signatures",
    "table-change",
    "unwritable",
]


class RulesViolated(InvariantBroken):
    """The leader's snapshot lacks data or signatures that this node's rules demand. `code` says which."""

    def __init__(self, code: SnapshotFault, message: str) -> None:
        super().__init__(message)
        self.code = code


class ClockBehind(StorageError):
    """This node's clock is far behind a time that an erasure relies on. Nothing is damaged."""


class BlockBackdated(StorageError):
    """A new block's timestamp is too far in the past, which would shorten retention periods.

    The timestamp is long before that of an earlier Raft entry, whose time this node's clock has confirmed.
    """

    def __init__(self, ledger: str, seq: int, at: str) -> None:
        super().__init__(
            f"block {seq} of ledger {ledger!r} is dated back to {at}, which would shorten a retention. If "
            "the clocks of a majority were wrong, set accept_blocks_from to the earliest time that is in "
            "question: see docs/runbooks/clocks.md. Otherwise the leader was compromised: see "
            "docs/runbooks/attack.md"
        )


class SnapshotInvalid(StorageError):
    """A snapshot does not match its digest, or is malformed. It is deleted."""


class DiskSpaceShort(StorageError):
    """Too little disk space is free to make or receive a snapshot, or to start a node."""


class LedgerUnknown(StorageError):
    def __init__(self, ledger: str) -> None:
        super().__init__(f"there is no ledger {ledger!r}")
        self.ledger = ledger


class LedgerReplaced(StorageError):
    """The ledger with the given id was deleted, and another one has its name."""

    def __init__(self, ledger: str, wanted: bytes, found: bytes) -> None:
        super().__init__(
            f"ledger {ledger!r} is not {wanted.hex()} but {found.hex()}: it was deleted and created again"
        )
        self.ledger = ledger


class LedgerImporting(StorageError):
    """The ledger is being imported, and takes only what belongs to the import."""

    def __init__(self, ledger: str, effect: str = "takes no other changes") -> None:
        super().__init__(
            f"ledger {ledger!r} is being imported, and {effect} until that is finished. If the "
            "import was interrupted, repeat it with a `stele` as new as the nodes; to give it up, delete the "
            "ledger"
        )
        self.ledger = ledger


class TableUnknown(StorageError):
    def __init__(self, table: str) -> None:
        super().__init__(f"there is no table {table!r}")
        self.table = table


class TableDropped(StorageError):
    """The table was dropped. `replaced`: another one has its name now."""

    def __init__(self, table: str, *, replaced: bool = False) -> None:
        super().__init__(
            f"the table {table!r} that was read or written before was dropped, and another one has its name "
            "now: begin again"
            if replaced
            else f"table {table!r} was dropped; its history stays readable"
        )
        self.table = table


class IndexUnknown(StorageError):
    def __init__(self, table: str, index: str) -> None:
        super().__init__(f"table {table!r} has no index {index!r}")
        self.index = index


class NotSealed(StorageError):
    """No seal covers the block yet, so nothing about it can be proven."""

    def __init__(self, ledger: str, seq: int) -> None:
        super().__init__(f"no seal of ledger {ledger!r} covers block {seq} yet")
        self.ledger = ledger
        self.seq = seq


class BlockUnknown(StorageError):
    def __init__(self, seq: int, size: int) -> None:
        super().__init__(f"there is no block {seq}: the journal has blocks 0 to {size - 1}")
        self.seq = seq
        self.size = size


def no_branch_for(value: Never) -> NoReturn:
    """End an exhaustive dispatch, as `assert_never` does. Raises InvariantBroken.

    The message names only the type, because a command can contain documents.
    """
    raise InvariantBroken(f"the state machine has no branch for this {type(value).__name__}")
