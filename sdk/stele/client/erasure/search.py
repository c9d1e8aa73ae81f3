"""Find a person's documents and attachments to erase, and the holds and other rules that protect them."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Literal

from msgspec.structs import replace

from stele.client.documents.approvals import Approvals
from stele.client.documents.single import Documents
from stele.client.erasure.inventory import Inventories, concurrently
from stele.client.erasure.kept_keys import kept_keys_warning
from stele.client.erasure.migrated_tables import (
    check_column_labels,
    check_initials_ignored,
    untested_initials,
    with_optional_fields,
)
from stele.client.erasure.moved_rows import check_other_keys
from stele.client.erasure.plans import Place, PlannedDocument, Selection, has_version, system_table
from stele.client.errors import Forbidden, Gone, Invalid, NotFound, counted
from stele.client.files.attachments import Attachments
from stele.client.models import Approval, Key, key_text
from stele.client.session import LedgerSession
from stele.client.tables.definitions import Tables
from stele.client.tables.key_values import definition_of, meant_keys, primary_key
from stele.client.tables.retention import Retentions
from stele.format.erasure import CONTEXT_REASON, version_ranges
from stele.format.hold import Hold
from stele.format.names import table_name
from stele.rules.contexts import SOURCE_TABLE
from stele.rules.erasure import Protection
from stele.rules.errors import RuleBroken
from stele.rules.system import ATTACHMENTS_TABLE
from stele.rules.table import Retention
from stele.verify.erasure_list import KeptBy, Ranges
from stele.wire.attachments import Attachment
from stele.wire.inventory import Inventory, StoredRevision, StoredTable


@dataclass(frozen=True)
class ErasureEffects:
    """The side effects of erasing versions of a document.

    `files` are erased with the versions; None if the caller may not read their names.

    `write_once` is True if the table forbids updates and deletions. Users may expect sums and counts over
    such documents to be final, but the erasure changes them.
    """

    files: list[Attachment] | None
    write_once: bool


PLAN_DOCUMENTS_MAX = 100_000

PART_VERSIONS_MAX = 500
PART_SIZE_BYTES_MAX = 4 << 20
SIGNED_PART_VERSIONS_MAX = 32
"""The most versions in one erasure request that approvers sign.

It is low because the server limits the total size of the revisions and of the journal blocks that contain
them, and a request that is too large cannot be split once it is signed.
"""

WHOLE_TABLE_WARNED_DOCUMENTS = 3
WHOLE_TABLE_REFUSED_DOCUMENTS = 100
"""Refuse an erasure condition, as a likely mistake, if it matches a whole table of at least this size."""

_NAMED_MAX = 20

Stored = dict[Place, list[StoredRevision]]


@dataclass(eq=False, repr=False)
class ErasureSearch:
    """Finding what an erasure would affect. The server's answers are not proved."""

    session: LedgerSession
    tables: Tables
    retention: Retentions
    approvals: Approvals
    documents: Documents
    attachments: Attachments
    inventories: Inventories

    async def erasure_effects(
        self, table: str, key: Key, versions: Sequence[int] | Literal["all"] = "all"
    ) -> ErasureEffects:
        """Preview the side effects of erasing these versions, such as erased attachments.

        Changes nothing, and needs no role to erase. A file is erased with the version that attached it, even
        if later versions list it.
        """
        files = await self.files_of(table, key_text(key))
        if files and versions != "all":
            files = [each for each in files if each.version in versions]
        return ErasureEffects(files, await self.is_write_once(table))

    async def files_of(self, table: str, key: str) -> list[Attachment] | None:
        """The files of all versions of a document; None if the sender may not read them."""
        try:
            return await self.attachments.attachments(table, key, superseded=True, verify=False)
        except NotFound:
            return []
        except Forbidden:
            return None

    async def is_write_once(self, table: str) -> bool:
        # The name of a write-once table is never reused, so a former table is not write-once.
        found = await self.tables.unambiguous(table)
        return found.write_once_seq is not None and table in (found.name, found.id)


class Survey:
    """Finds the documents selected for an erasure, and their erasable versions, as of one block."""

    def __init__(self, search: ErasureSearch, selection: Selection, inventory: Inventory) -> None:
        self.search = search
        self.selection = selection
        self._now_us = _us(inventory.at)
        self._protections: dict[str, Protection] = {}
        self._last_matches: dict[Place, int] = {}
        self._unmatched: Stored = {}
        self.read_seq = inventory.read_seq
        self.tables = {each.id: each for each in inventory.tables}
        self.stored: Stored = {}
        self.warnings: list[str] = []

    def system_table(self, name: str) -> str | None:
        """The id of a system table, if the ledger has it."""
        return system_table(self.tables.values(), name)

    @property
    def last_seq(self) -> int:
        """The newest block that wrote a revision of any document found by this search; 0 if none."""
        return max(
            (each[-1].seq for each in (*self.stored.values(), *self._unmatched.values()) if each), default=0
        )

    async def documents(self, known: Collection[PlannedDocument], from_seq: int = 0) -> list[PlannedDocument]:
        """Find the selected documents, and plan the erasure of each.

        The `known` documents are included even if their contents no longer match. A condition is evaluated
        only on revisions from block `from_seq` on.
        """
        selection = self.selection
        wanted = {each.place for each in known} if selection.only is None else set(selection.only)
        for name in selection.tables:
            await self.search.tables.unambiguous(name)
        tables = self._chosen() if selection.only is None else []
        for table in tables:
            if selection.where is None:
                await self._list(table.id)
            else:
                wanted |= await self._match(table.id, selection.where, from_seq, is_repeated=bool(known))
            _check_size(max(len(wanted), len(self.stored)))
        await self._load(wanted)
        if selection.where is not None:
            earlier = {each.place: each for each in known if each.kept_by != "request"}
            for place in self.stored:
                self._find_unmatched(place, earlier.get(place), from_seq)
        await self._load(await self._uploads({each.id for each in tables}, wanted | self.stored.keys()))
        judged = [await self.judge(place) for place in sorted(self.stored)]
        return judged + await self._requests(tables, judged)

    async def _load(self, wanted: set[Place]) -> None:
        selection = self.selection
        places = sorted(each for each in wanted - self.stored.keys() if each[0] in self.tables)
        found = await concurrently(
            lambda place: self.search.inventories.stored(*place, self.read_seq), places
        )
        for place, revisions in zip(places, found, strict=True):
            only = None if selection.only is None else selection.only[place][0]
            if chosen := [each for each in revisions if only is None or each.version in only]:
                self.stored[place] = chosen

    def _find_unmatched(self, place: Place, earlier: PlannedDocument | None, from_seq: int) -> None:
        """Put a document's revisions that follow its last search match into `self._unmatched`.

        If `self.selection.keep_newer` is set, also remove them from the revisions to erase.
        """
        if self.tables[place[0]].system:
            return
        revisions, keeps = self.stored[place], self.selection.keep_newer
        last = self._last_matches.get(place, -1)
        promised = earlier.unmatched if earlier is not None and keeps else ()
        versions: set[int] = set()
        for each in revisions:
            # Before `from_seq`, the earlier plan has decided. A delete belongs to the content that it ended.
            is_newer = each.version > last and each.seq >= from_seq and each.erased is None
            if has_version(promised, each.version) or (
                is_newer and (not each.is_delete or each.version - 1 in versions)
            ):
                versions.add(each.version)
        if versions:
            self._unmatched[place] = [each for each in revisions if each.version in versions]
        if keeps:
            self.stored[place] = [each for each in revisions if each.version not in versions]

    def _is_reassigned(self, place: Place, seq: int) -> bool:
        """Whether `selection.keep_newer` exempts the document's version at block `seq` from erasure.

        It exempts the versions after the last version that matches the search, because they may describe
        someone other than the person whose data is being erased.
        """
        if not self.selection.keep_newer:
            return False
        others, own = (
            max((each.version for each in stored.get(place, ()) if each.seq <= seq), default=-1)
            for stored in (self._unmatched, self.stored)
        )
        return others > own

    async def _uploads(self, tables: set[str], selected: set[Place]) -> set[Place]:
        """The (table, key) records of unfinished uploads to erase. Erasing a record aborts its upload."""
        files, selection = self.system_table(ATTACHMENTS_TABLE), self.selection
        if files is None or not tables:
            return set()
        found: set[Place] = set()
        unsearched: list[str] = []
        for each in await self.search.inventories.unfinished_uploads():
            if each.table not in tables or not each.key.startswith(selection.prefix):
                continue
            if selection.where is None or (each.table, each.key) in selected:
                (record,) = await self.search.inventories.stored(files, each.record)
                if not self._is_reassigned((each.table, each.key), record.seq):
                    found.add((files, each.record))
            elif not any(
                one.size_bytes for one in await self.search.inventories.stored(each.table, each.key)
            ):
                unsearched.append(repr(each.key))
        if unsearched:
            self.warnings.append(
                f"{len(unsearched)} unfinished uploads have no document that the condition could test, and "
                "stay for up to a day; erase the subject's by prefix, unless that plan also lists longer "
                f"keys of other subjects: {', '.join(unsearched[:_NAMED_MAX])}"
            )
        return found

    async def _requests(
        self, tables: list[StoredTable], judged: list[PlannedDocument]
    ) -> list[PlannedDocument]:
        """Find pending approval requests that would write the subject's data.

        Omits requests that the planned erasure of their document ends anyway.
        """
        for table in tables:
            if (
                not table.may_read
                and (await self.search.approvals.approval_rules(table_name(table.id), verify=False)).rules
            ):
                self.warnings.append(
                    f"without the role reader, requests to write {table.id} are not searched"
                )
        ids, ending = {each.id for each in tables}, {each.place for each in judged if each.parts}
        found = []
        for request in await self.search.approvals.approvals() if tables else ():
            place, version = (request.table_id, request.key or ""), request.version or 0
            if (
                request.op == "put"
                and place[0] in ids
                and place not in ending
                and await self._is_for(request)
            ):
                why = f"request {request.id} of {request.by} waits to write it: withdraw or refuse that"
                kept = ((version, version),)
                found.append(PlannedDocument(*place, "", kept=kept, kept_by="request", why=why))
        return found

    async def _is_for(self, request: Approval) -> bool:
        """Whether a put that awaits approval is for a document that this erasure's criteria select."""
        selection, key = self.selection, request.key or ""
        place = request.table_id, key
        if selection.where is None or (
            place in self.stored and not self._is_reassigned(place, self.read_seq)
        ):
            return key.startswith(selection.prefix)
        # A long list leaves out the contents.
        data = (
            (await self.search.approvals.approval(request.id)).data if request.data is None else request.data
        )
        is_matched = await self.search.inventories.matches_data(data, selection.where, selection.parameters)
        return is_matched and key.startswith(selection.prefix)

    def _chosen(self) -> list[StoredTable]:
        """The tables to search. Raises NotFound, Invalid and Forbidden."""
        named, tables = self.selection.tables, list(self.tables.values())
        for name in named:
            if not any(name in (each.id, table_name(each.id)) for each in tables):
                raise NotFound(f"ledger {self.search.session.name!r} has no table {name!r}")
        chosen = [
            each for each in tables if {each.id, table_name(each.id)} & {*named} or not (named or each.system)
        ]
        if any(each.id == self.system_table(ATTACHMENTS_TABLE) for each in chosen):
            raise Invalid("attachments are erased with their documents: select those")
        if self.selection.where is not None and (hidden := [each.id for each in chosen if not each.may_read]):
            raise Forbidden(
                f"the condition cannot be evaluated without the role reader on {', '.join(hidden)}: ask for "
                "it, or name the tables to search"
            )
        return chosen

    async def _list(self, table: str) -> None:
        async for page in self.search.inventories.stored_pages(
            table, self.read_seq, {"prefix": self.selection.prefix}
        ):
            for each in page:
                self.stored.setdefault((table, each.key), []).append(each)
            _check_size(len(self.stored))

    async def _match(self, table: str, condition: str, from_seq: int, *, is_repeated: bool) -> set[Place]:
        prefix, parameters = self.selection.prefix, self.selection.parameters
        query = {"prefix": prefix, "from_seq": str(from_seq)}
        inventories = self.search.inventories
        if (defined := await definition_of(self.search.session, table)) is not None:
            check_column_labels(defined, condition)
        searched = with_optional_fields(defined, condition, is_repeated=is_repeated)
        found = await inventories.matches(
            table, searched, parameters, self.read_seq, query, PLAN_DOCUMENTS_MAX
        )
        if found.warnings:
            raise Invalid(
                f"the condition may miss documents of {table}: {'; '.join(found.warnings)}. Name those "
                "fields in the condition, to select or to exclude the documents, or search other tables only"
            )
        _check_size(count := len(found.keys))
        batches = await inventories.wrapping_matches(table, condition, parameters, self.read_seq, query)
        if missed := batches - found.keys.keys():
            raise Invalid(
                f"the condition misses a record in an array of {min(missed)!r} in {table}. Name that array: "
                "OR ? IN Records[*].patient erases whole batches, and AND Records IS MISSING keeps them"
            )
        if defined is not None and (initials := untested_initials(defined, condition)):
            filled = await inventories.filled_matches(
                table, condition, parameters, self.read_seq, query, initials
            )
            check_initials_ignored(table, initials, filled ^ found.keys.keys())
        may_be_all = count >= WHOLE_TABLE_WARNED_DOCUMENTS and not (prefix or from_seq)
        if may_be_all and await inventories.are_all(table, found.keys, self.read_seq):
            fact = f"the condition matches all {count} documents of {table}"
            if count >= WHOLE_TABLE_REFUSED_DOCUMENTS and not self.selection.everything:
                raise Invalid(f"{fact}; if you mean that, add `everything`")
            self.warnings.append(fact)
        self._last_matches |= {(table, key): version for key, version in found.keys.items()}
        return {(table, key) for key in found.keys}

    async def judge(self, place: Place) -> PlannedDocument:
        """Divide the stored revisions of a document into erased, kept and erasable ones."""
        (table, key), revisions = place, self.stored[place]
        protection, only = await self.protection(table), self.selection.only
        reason = self.selection.reason
        if only is not None:  # A document that it does not name is a context that follows.
            reason = only[place][1] if place in only else CONTEXT_REASON
        planned = PlannedDocument(table, key, reason)
        going: list[StoredRevision] = []
        kept: list[StoredRevision] = []
        refusal: RuleBroken | None = None
        is_kept = False
        for each in revisions:
            if each.erased is not None:
                continue
            try:
                protection.check_not_kept(key, None if each.is_delete else _us(each.at), self._now_us)
                # A delete stays with the content that it ended, and so does its context.
                is_kept = is_kept and each.is_delete
            except RuleBroken as error:
                refusal, is_kept = error, True
            (kept if is_kept else going).append(each)
        if refusal is not None:
            hold = next((each.id for each in protection.holds if each.covers(key)), None)
            planned = replace(
                planned,
                kept=_ranges(kept),
                kept_by="retention" if hold is None else "hold",
                hold=hold,
                why=str(refusal),
            )
        approval = None
        try:
            if going:
                protection.check_approved(key, (), max(_us(each.at) for each in revisions), self._now_us)
        except RuleBroken:
            approval = protection.rule
        parts = _parts(going, PART_VERSIONS_MAX if approval is None else SIGNED_PART_VERSIONS_MAX)
        erased = _ranges(each for each in revisions if each.erased is not None)
        unmatched = _ranges(self._unmatched.get(place, ()))
        return replace(planned, parts=parts, approval=approval, erased=erased, unmatched=unmatched)

    async def keeping(self, table: str, key: str, written: datetime) -> KeptBy | None:
        """Return "hold" or "retention" if such a rule forbids erasing a revision; otherwise None.

        The revision need not be part of the selection.
        """
        try:
            (await self.protection(table)).check_not_kept(key, _us(written), self._now_us)
        except RuleBroken as error:
            return "hold" if error.code == "held" else "retention"
        return None

    async def protection(self, table: str) -> Protection:
        """Fetch a table's retention, holds and approval rule for erasures, without proofs.

        The server enforces the rules anyway, and the final result proves any rule that prevents an erasure.
        """
        if table not in self._protections:
            rules = await self.search.retention.retention(table, verify=False)
            approvals = await self.search.approvals.approval_rules(table_name(table), verify=False)
            holds = [
                Hold(each.id, each.by, each.reason, each.key, each.prefix)
                for each in rules.holds
                if each.table_id == table
            ]
            own = approvals.rules if approvals.table_id == table else ()
            self._protections[table] = Protection(
                table,
                Retention(rules.keep_days or 0, rules.erase_after_days),
                tuple(holds),
                next((each for each in own if each.operation == "erase"), None),
            )
        return self._protections[table]

    async def with_effects(self, documents: list[PlannedDocument]) -> list[PlannedDocument]:
        """Return `documents` with their attachments; add the erasure's side effects to `self.warnings`."""
        documents = await concurrently(self._with_files, documents)
        going = [each for each in documents if each.parts and not self.tables[each.table].system]
        for table in sorted({each.table for each in going}):
            if await self.search.is_write_once(table):
                self.warnings.append(write_once_warning(table))
        self.warnings += map(
            hidden_files_warning, sorted({each.table for each in going if each.attachments is None})
        )
        if self.selection.only is None:
            await self._check_keys(documents)
        changed = [f"{each.key!r} in {each.table}" for each in documents if each.unmatched]
        if changed and not self.selection.keep_newer:
            self.warnings.append(
                f"the newest version of {counted(len(changed), 'document')} no longer matches, and may be "
                "another subject's; it goes too, unless you add --keep-newer: "
                + ", ".join(changed[:_NAMED_MAX])
            )
        return documents

    async def _check_keys(self, documents: list[PlannedDocument]) -> None:
        """Raise Invalid if the subject may have contents under keys that are not selected.

        Warn if document keys contain the subject's data, which an erasure does not remove.
        """
        prefix = self.selection.prefix
        for table in self._chosen():
            keys = [each.key for each in documents if each.table == table.id and (each.parts or each.erased)]
            if table.system or not (keys or prefix):
                continue
            fields = await primary_key(self.search.session, table.id)
            if keys and (warning := kept_keys_warning(self.selection, table.id, fields, keys)):
                self.warnings.append(warning)
            if keys and not self.selection.keep_other_keys and (fields or await self._is_mirrored(table.id)):
                selected = {key: each for (of, key), each in self.stored.items() if of == table.id}
                await check_other_keys(self.search.session, self.search.inventories, table.id, selected)
            for meant in meant_keys(fields, prefix, is_prefix=True):
                if not meant.startswith(prefix) and not keys and await self._has_contents(table.id, meant):
                    raise Invalid(
                        f"the prefix misses documents of {table.id}, whose primary key gives {meant!r} for "
                        "it: erase in that table with that prefix first, or search other tables only"
                    )

    async def _is_mirrored(self, table: str) -> bool:
        """Whether a table may mirror one of PostgreSQL. It is then declared without its primary key."""
        has_source = any(table_name(each) == SOURCE_TABLE for each in self.tables)
        return has_source and (await self.search.tables.table(table_name(table))).declaration is not None

    async def _has_contents(self, table: str, prefix: str) -> bool:
        pages = self.search.inventories.stored_pages(table, self.read_seq, {"prefix": prefix})
        async with aclosing(pages):
            async for page in pages:
                if any(each.erased is None and not each.is_delete for each in page):
                    return True
        return False

    async def _with_files(self, document: PlannedDocument) -> PlannedDocument:
        table, files = self.tables[document.table], self.system_table(ATTACHMENTS_TABLE)
        if table.id == files and table.may_read and document.parts:
            with suppress(Gone):  # The upload has ended meanwhile.
                read = self.search.documents.get
                record = (
                    await read(ATTACHMENTS_TABLE, document.key, as_of_seq=self.read_seq, verify=False)
                ).data
                document = replace(document, files=(record["name"],) if "name" in record else ())
        if files is None or table.system or not (document.parts or document.kept):
            return replace(document, attachments=0)
        found = await self.search.files_of(*document.place) if table.may_read else None
        if found is None:
            return document
        going = document.versions
        names = tuple(each.name for each in found if has_version(going, each.version))
        return replace(document, attachments=len(found), files=names)


def _parts(revisions: list[StoredRevision], versions_max: int) -> tuple[Ranges, ...]:
    """Split a document's revisions into batches that each fit one erasure request; return their versions."""
    parts: list[list[StoredRevision]] = []
    size_bytes = 0
    for each in revisions:
        size_bytes += each.size_bytes
        if (
            not parts
            or each.version - parts[-1][0].version >= versions_max
            or size_bytes > PART_SIZE_BYTES_MAX
        ):
            parts.append([])
            size_bytes = each.size_bytes
        parts[-1].append(each)
    return tuple(map(_ranges, parts))


def _check_size(documents: int) -> None:
    if documents > PLAN_DOCUMENTS_MAX:
        raise Invalid(
            f"the selection has more than {PLAN_DOCUMENTS_MAX} documents: erase them in several steps, by "
            "table or by longer prefixes"
        )


def _ranges(revisions: Iterable[StoredRevision]) -> Ranges:
    return version_ranges(each.version for each in revisions)


def _us(at: datetime) -> int:
    return (at - datetime.fromtimestamp(0, UTC)) // timedelta(microseconds=1)


def write_once_warning(table: str) -> str:
    return f"{table} is write-once: the erasure changes its sums and counts, also as of earlier blocks"


def hidden_files_warning(table: str) -> str:
    return f"files go with the versions that attached them; naming them needs the role reader on {table}"
