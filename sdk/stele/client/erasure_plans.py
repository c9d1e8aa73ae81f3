"""Plans to erase many documents, the approvals of a plan, and its result."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any, Literal

import msgspec
from msgspec.structs import replace

from stele.client.errors import Invalid
from stele.format.erasure import version_ranges
from stele.format.signed_write import ApprovalRule, Signature, erasure_statement
from stele.verify.erasure_list import Erased, Kept, KeptBy, Ranges

Place = tuple[str, str]
"""The id of a table, and the key of a document."""


def versions_in(ranges: Iterable[tuple[int, int]]) -> Iterator[int]:
    for first, last in ranges:
        yield from range(first, last + 1)


class PlannedDocument(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """What a plan does with one document. `table` is an id.

    Each of `parts` becomes one erasure, which needs the signatures that `approval` demands. The versions in
    `kept` stay, and `why` explains `kept_by`. `erased` are gone already. `attachments` is the number of the
    document's files, or None if it is unknown.
    """

    table: str
    key: str
    reason: str
    parts: tuple[Ranges, ...] = ()
    approval: ApprovalRule | None = None
    kept: Ranges = ()
    kept_by: KeptBy | None = None
    hold: int | None = None
    why: str | None = None
    erased: Ranges = ()
    attachments: int | None = None

    @property
    def place(self) -> Place:
        return self.table, self.key

    @property
    def versions(self) -> Ranges:
        """The versions to erase."""
        return version_ranges(version for part in self.parts for version in versions_in(part))


class Selection(msgspec.Struct, frozen=True):
    """The documents of a subject. `only` has the versions and the reason of each, to repeat erasures."""

    reason: str = ""
    prefix: str = ""
    where: str | None = None
    parameters: tuple[Any, ...] = ()
    tables: tuple[str, ...] = ()
    shared_contexts: bool = False
    everything: bool = False
    only: dict[Place, tuple[frozenset[int], str]] | None = None


class ErasurePlan(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The preview of an erasure, as of block `read_seq`.

    `contexts` are those of the blocks that wrote `documents`. Approvals of the plan are valid until
    `expires`. `fingerprint` is a salted, slow hash of the selection.
    """

    erasure_plan: Literal[1]
    ledger: str
    ledger_id: str
    copy_id: str | None
    read_seq: int
    expires: str
    fingerprint: str
    documents: tuple[PlannedDocument, ...]
    contexts: tuple[PlannedDocument, ...]
    warnings: tuple[str, ...] = ()
    selection: Any = None

    @property
    def erasable(self) -> list[PlannedDocument]:
        """The documents and contexts of which it erases something."""
        return [each for each in (*self.documents, *self.contexts) if each.parts]

    def statement(self, document: PlannedDocument, part: Ranges, expires: str) -> bytes:
        """What approvers sign for one erasure."""
        return erasure_statement(
            self.ledger_id, document.table, document.key, part, document.reason, expires, self.copy_id
        )

    def encode(self) -> bytes:
        """The plan as JSON, without the condition and its values: for approvers, and to resume."""
        return msgspec.json.encode(replace(self, selection=None, warnings=())) + b"\n"

    @classmethod
    def decode(cls, text: bytes) -> ErasurePlan:
        """Read what `encode` wrote. Raises Invalid."""
        try:
            return replace(msgspec.json.decode(text, type=cls), selection=None)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise Invalid(f"this is not an erasure plan: {error}") from error


class ApprovedPart(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An approver's signature of one erasure."""

    table: str
    key: str
    versions: Ranges
    signature: Signature


class PlanApproval(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One approver's signatures of all erasures in a plan that need them."""

    erasure_approval: Literal[1]
    expires: str
    parts: tuple[ApprovedPart, ...]

    def encode(self) -> bytes:
        return msgspec.json.encode(self) + b"\n"

    @classmethod
    def decode(cls, text: bytes) -> PlanApproval:
        """Read what `encode` wrote. Raises Invalid."""
        try:
            return msgspec.json.decode(text, type=cls)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise Invalid(f"this is not the approval of an erasure plan: {error}") from error


@dataclass(frozen=True)
class SubjectErasure:
    """What went and what stayed. `rules` describes the proved rule of each entry of `kept`, if one applies.

    `proof` is the erasure list, as JSON text. Store it outside the cluster.
    """

    erased: list[Erased]
    kept: list[Kept]
    rules: list[str | None]
    proof: bytes

    @property
    def missed(self) -> list[Kept]:
        """What was written or released after the preview. A new plan that resumes this one erases it."""
        return [each for each in self.kept if each.by == "later"]
