"""Outcomes of commands. An outcome is the same on every replica."""

from __future__ import annotations

from typing import Literal

import msgspec

RefusalReason = Literal[
    "ledger-unknown",
    "ledger-replaced",
    "ledger-limit",
    "table-limit",
    "table-unknown",
    "table-dropped",
    "table-exists",
    "version-mismatch",
    "condition-failed",
    "read-too-old",
    "document-missing",
    "idempotency-key-reused",
    "idempotency-key-expired",
    "malformed",
    "stream-gap",
    "transaction-id-used",
    "deletion-protected",
    "quota-exceeded",
    "retained",
    "held",
    "hold-unknown",
    "rule-refused",
    "approval-required",
    "signature-invalid",
    "approval-unknown",
    "approval-limit",
    "approval-refused",
    "approval-not-needed",
    "approval-not-yours",
    "revision-unknown",
    "already-erased",
    "erasure-too-large",
    "nothing-to-seal",
    "overloaded",
    "time-not-ahead",
    "time-corrections-limit",
    "import-refused",
    "ledger-importing",
    "ledger-read-only",
    "move-refused",
    "index-exists",
    "index-unknown",
    "index-limit",
    "index-invalid",
    "index-value-too-large",
    "unique-violation",
    "constraint-violation",
    "write-once",
]


class Missing(msgspec.Struct, array_like=True, frozen=True):
    """A delete of a document that does not exist. `version` and `seq` are of its deletion, if any."""

    index: int
    version: int | None = None
    seq: int | None = None

    def refused(self, table: str, key: str) -> Refused:
        """Build the refusal for a transaction that deletes a missing or already deleted document."""
        if self.seq is None:
            return Refused("document-missing", f"there is no document {key!r} in table {table!r}")
        detail = f"document {key!r} was already deleted in block {self.seq}"
        return Refused("document-missing", detail, current_version=self.version)


class Committed(msgspec.Struct, array_like=True, frozen=True, tag="committed"):
    """The transaction was committed in block `seq`.

    `versions` has one version per operation, in order; for an erasure, the erased versions, ascending.
    `repeated`: this repeats the first outcome for an idempotency key, or nothing was written.

    A bulk load may skip operations, which then have no item in `versions`. They are listed by cause:
    `duplicates` (committed before), `overtaken` (a later line has written the document), `missing` (deletes
    of documents that do not exist), and `forbidden` (by an index or a rule of the table).
    """

    seq: int
    at: int
    tx: bytes
    versions: tuple[int, ...]
    repeated: bool = False
    duplicates: tuple[int, ...] = ()
    overtaken: tuple[int, ...] = ()
    missing: tuple[Missing, ...] = ()
    forbidden: tuple[tuple[int, Refused], ...] = ()


class Updated(Committed, array_like=True, frozen=True, tag="updated"):
    """A transaction with updates was committed. `documents` has the resulting document of each operation.

    This outcome is never stored, because contents must not outlive their erasure.
    """

    documents: tuple[bytes, ...] = ()


class Refused(msgspec.Struct, array_like=True, frozen=True, tag="refused"):
    """Nothing was written.

    `condition` is the index of the condition that failed, if one did. `current_version` of a missing document
    is that of its deletion.
    """

    reason: RefusalReason
    detail: str
    condition: int | None = None
    current_version: int | None = None


KEY_OF_UNKNOWN_REQUEST = Refused(
    "idempotency-key-reused",
    "a write with this idempotency key was committed, and may be this one. The two cannot be compared, "
    "because its content is erased or was imported: check before you send it with another key",
)
"""The refusal of a reused idempotency key whose first request was erased or imported.

The two requests cannot be compared, so the committed write may have been this one.
"""


class Violated(Refused, array_like=True, frozen=True, tag="violated"):
    """A document does not obey its table's declaration (stele.rules.errors.ConstraintViolated)."""

    field: str = ""
    rule: str = ""


class StepRefused(Refused, array_like=True, frozen=True, tag="step-refused"):
    """A step of `Steps` was refused, and with it the whole command.

    `step` is its position; the command's own operations come last. `constraint` is the name of an index, a
    foreign key or a check of `table`. `field` and `rule` are as in `Violated`. What is unknown is empty.
    """

    field: str = ""
    rule: str = ""
    step: int = 0
    table: str = ""
    constraint: str = ""

    def stored(self) -> Refused:
        """The refusal without the step and its names, for which the store's format has no place."""
        common = self.reason, self.detail, self.condition, self.current_version
        return Violated(*common, self.field, self.rule) if self.field or self.rule else Refused(*common)


def located(refused: Refused, table: str, constraint: str = "") -> StepRefused:
    """A step's refusal with the names of its table and constraint, unless it has them already."""
    if isinstance(refused, StepRefused):
        return refused
    return StepRefused(**msgspec.structs.asdict(refused), table=table, constraint=constraint)


class LedgerChanged(msgspec.Struct, array_like=True, frozen=True, tag="ledger"):
    """A command other than a transaction succeeded. `created`: it made a new object, such as a ledger."""

    created: bool


Outcome = Committed | Refused | LedgerChanged
