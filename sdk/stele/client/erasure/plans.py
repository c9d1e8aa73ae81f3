"""Plans to erase many documents, the approvals of a plan, and its result."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any, Literal

import msgspec
from msgspec.structs import replace

from stele.client.errors import Conflict, Invalid
from stele.format.erasure import version_ranges
from stele.format.names import table_name
from stele.format.signed_write import ApprovalRule, Signature, erasure_statement
from stele.verify.erasure_list import Erased, Kept, KeptBy, Ranges
from stele.verify.shape import Count
from stele.wire.inventory import StoredTable

REASON_LENGTH_MAX = 1_000
"""The longest reason for an erasure that the server accepts (docs/reference/limits.md)."""

Place = tuple[str, str]
"""The id of a table, and the key of a document."""

Only = dict[Place, tuple[frozenset[int], str]]
"""The versions to erase of each document, and the reason."""


class PlanOutdated(Conflict):
    """A plan from before a restore, whose keys may belong to other documents now."""


def system_table(tables: Iterable[StoredTable], name: str) -> str | None:
    """The id of a system table, if the ledger has it."""
    return next((each.id for each in tables if each.system and table_name(each.id) == name), None)


def has_version(ranges: Iterable[tuple[int, int]], version: int) -> bool:
    return any(first <= version <= last for first, last in ranges)


def versions_in(ranges: Iterable[tuple[int, int]]) -> Iterator[int]:
    for first, last in ranges:
        yield from range(first, last + 1)


class PlannedDocument(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """What an erasure plan does with one document. `table` is a table id.

    `parts`: the versions to erase, one entry per request. `approval`: who must sign each request.
    `kept`: the versions that stay, with the cause as a code in `kept_by` and as text in `why`.
    `erased`: the versions that are already erased. `attachments`: the number of attached files, or None if
    unknown. `files`: the names of the files to erase, if the caller may read them.

    `unmatched`: versions newer than the last one that meets the search condition, which may belong to
    another person. They are erased too, unless the plan has `keep_newer`.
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
    files: tuple[str, ...] = ()
    unmatched: Ranges = ()

    @property
    def place(self) -> Place:
        return self.table, self.key

    @property
    def versions(self) -> Ranges:
        """The versions to erase."""
        return version_ranges(version for part in self.parts for version in versions_in(part))


class Selection(msgspec.Struct, frozen=True):
    """The criteria that select the documents to erase; most are arguments of `plan_erasure`.

    `only` gives exact versions instead. `is_listed` means that those versions come from a verified list of
    earlier erasures, which a restore has undone.
    """

    reason: str = ""
    prefix: str = ""
    where: str | None = None
    parameters: tuple[Any, ...] = ()
    tables: tuple[str, ...] = ()
    shared_contexts: bool = False
    everything: bool = False
    only: Only | None = None
    keep_newer: bool = False
    is_listed: bool = False
    keep_other_keys: bool = False


class LastBlock(msgspec.Struct, frozen=True):
    """The newest block that wrote any document in an erasure plan.

    If a restored journal contains this block, it also contains all revisions that the plan refers to.
    """

    seq: Count
    hash: str


class ErasurePlan(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The preview of an erasure, as of block `read_seq`.

    `contexts` covers the application metadata of the transactions that wrote `documents`. Approvals of the
    plan are valid until `expires`. `fingerprint` is a salted, slow hash of the search criteria.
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
    keep_newer: bool = False
    last_block: LastBlock | None = None

    @property
    def erasable(self) -> list[PlannedDocument]:
        """The documents and contexts of which the plan erases at least one version."""
        return [each for each in (*self.documents, *self.contexts) if each.parts]

    def statement(self, document: PlannedDocument, part: Ranges, expires: str) -> bytes:
        """What approvers sign for one erasure."""
        return erasure_statement(
            self.ledger_id, document.table, document.key, part, document.reason, expires, self.copy_id
        )

    def encode(self) -> bytes:
        """The plan as JSON, for approval or resuming. Omits the search criteria and attachment names."""
        # Stored plans have the last block in the member `selection`.
        documents = tuple(
            replace(each, files=(), unmatched=each.unmatched if self.keep_newer else ())
            for each in self.documents
        )
        stored = replace(self, documents=documents, warnings=(), selection=self.last_block, last_block=None)
        return msgspec.json.encode(stored) + b"\n"

    @classmethod
    def decode(cls, text: bytes) -> ErasurePlan:
        """Read what `encode` wrote. Raises Invalid."""
        try:
            stored = msgspec.json.decode(text, type=cls)
            last_block = None if stored.selection is None else msgspec.convert(stored.selection, LastBlock)
            return replace(stored, selection=None, last_block=last_block)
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
    """The result of erasing a person's documents: the versions that were `erased` and `kept`.

    `rules[i]` describes the verified rule, such as a hold, that protects `kept[i]`, or is None. `proof` is
    the erasure list, as JSON text. Store it outside the cluster. `warnings` come from the plan, for example
    that document keys, which are never erased, contain personal data. `position` is set by `erasure_list`,
    whose next call can take it.
    """

    erased: list[Erased]
    kept: list[Kept]
    rules: list[str | None]
    proof: bytes = field(repr=False)
    warnings: tuple[str, ...] = ()
    position: bytes = field(default=b"", repr=False, compare=False)

    @property
    def missed(self) -> list[Kept]:
        """The versions not erased because they were written, or became erasable, after planning.

        If there are any, `erase_subject` raises ErasureIncomplete, which has this result.
        """
        return [each for each in self.kept if each.by == "later"]


class ErasureIncomplete(Conflict):
    """`erase_subject` has carried out its plan, but the subject has contents that the plan lacked.

    `result` has the erasures and their proof, and `result.missed` the versions that stay. Make a new plan
    with `resume`, and pass `result.proof` as `extend` when you carry it out.
    """

    code = "erasure-incomplete"
    result: SubjectErasure
