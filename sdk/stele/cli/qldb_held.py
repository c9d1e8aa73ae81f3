"""Compare the blocks that a ledger has from an earlier `stele import qldb` with those of the export."""

from __future__ import annotations

import re
from collections import defaultdict, deque
from collections.abc import Iterator
from typing import Any

import msgspec
from msgspec import Raw

from stele.cli.imports import is_future
from stele.client import Conflict
from stele.client.blocking import BlockingLedger
from stele.format.canonical import canonicalize
from stele.format.times import parse_time
from stele.qldb.errors import QldbFormatError
from stele.qldb.export.block import check_block
from stele.qldb.export.definitions import Definitions
from stele.qldb.ids import id_bytes
from stele.qldb.ion import read_text
from stele.qldb.original import REDACTED, original_block, with_documents
from stele.qldb.outline import imported_block_hash
from stele.verify.errors import VerificationError
from stele.verify.history import CATALOGUE

Block = dict[str, Any]
"""A block as served: header, info, revisions."""

_COMMANDS_SHOWN_MAX = 100
_RULES = frozenset(("retention", "holds", "approvals"))

_sequence_no = re.compile(r"\bsequenceNo:(\d+)").search


class _Revision(msgspec.Struct):
    id: str
    table: str
    table_id: str
    data: Raw = Raw()


class _Line(msgspec.Struct):
    """The members of a line for POST …/import/qldb that are compared."""

    tx: str
    at: int
    block: str
    revisions: list[_Revision]


_decode_line = msgspec.json.Decoder(_Line).decode


class HeldBlocks:
    """The imported blocks of a ledger, compared one by one with those of an export.

    The client reads them with proofs if it has a trust policy. `erased` counts documents of the export whose
    content the ledger has erased since, `redacted` those whose content was redacted before their import.
    """

    def __init__(self, ledger: BlockingLedger, first: int, following: int, *, finished: bool) -> None:
        """The export begins with block `first`, and the ledger lacks the blocks from `following` on.

        `finished`: its import is. Raises Conflict if the ledger has only blocks from before the export.
        """
        self._ledger = ledger
        self._next = first
        self._following = following
        self._finished = finished
        self._blocks = ledger.blocks(1)
        self._imported = self._only_imported()
        self._latest_us = 0
        self._last_us: int | None = None
        self._is_in_step = True
        self._misplaced: int | None = None
        """A block that changes what the ledger had at some time, although its documents are the same."""

        self._created: dict[str, int] = {}
        """By id: the block that has created or restored a table since the last block of QLDB."""

        self._dropped: dict[str, int] = {}
        """By name: the block that has dropped a table since the last block of QLDB."""

        self._active: dict[str, str] = {}
        """By name: the id of each table that exists, as of the last block read."""

        self._unique: dict[str, set[tuple[str, ...]]] = {}
        """By name: the fields of a table's unique indexes."""

        self._filled: dict[str, tuple[str, str]] = {}
        """By name: QLDB's id and the ledger's id of the table that was last written to."""

        self.erased = self.redacted = 0
        self._unredacted: defaultdict[tuple[str, str], list[str]] = defaultdict(list)
        """By table and document: versions whose content only the ledger has."""

        if following <= first:
            held = next(self._imported, None)
            if held is not None:
                raise Conflict(self._difference(held))

    def compare(self, lines: list[bytes]) -> list[bytes]:
        """Check the next blocks of the export, as lines to import them. Returns those that the ledger lacks.

        Raises Conflict at a difference.
        """
        known = max(0, self._following - self._next)
        for line in lines[:known]:
            held = next(self._imported, None)
            if held is None or not self._is_same(_decode_line(line), held):
                raise Conflict(self._difference(held))
            self._next += 1
            if self._next == self._following:
                if self._unredacted:
                    raise Conflict(self._to_redact())
                if self.erased:
                    deque(self._blocks, maxlen=0)  # The client proves erasures after the last block.
        return lines[known:]

    def later_change(self, wanted: Definitions) -> str | None:
        """How the ledger differs from the export apart from its blocks; None if it does not.

        Call this after the last block was compared, if no content is erased.
        """
        for block in self._blocks:
            if not self._follow_tables(block):
                return f"it was changed from block {block['header']['seq']} on"
        self._check_created(set(self._active.values()))
        if self._misplaced is not None:
            return f"its block {self._misplaced} changes a table or the time in a way that no import does"
        filled = {name for name, (_, table) in self._filled.items() if self._active.get(name) == table}
        if filled != wanted.filled.keys() or self._active.keys() != wanted.tables.keys():
            return "it has other tables"
        for name, indexes in wanted.tables.items():
            if not self._unique[name] <= {each.fields for each in indexes if each.unique}:
                return f"table {name} has a unique index that the export lacks"
        return None

    def _only_imported(self) -> Iterator[Block]:
        """Raises Conflict at a block between them that no import makes."""
        foreign: int | None = None
        for block in self._blocks:
            header, outline = block["header"], block["info"].get("qldb")
            if header["kind"] == "tx" and outline and imported_block_hash(outline) is not None:
                if foreign is not None:
                    raise Conflict(
                        f"block {foreign} of ledger {self._ledger.name!r} is not from QLDB, although later "
                        "ones are: find out who has imported it. Import the export into another ledger, "
                        "with --ledger"
                    )
                self._last_us, self._is_in_step = parse_time(header["at"]), True
                yield block
                # An import drops a table only for another one, to which the next block writes.
                for name, seq in self._dropped.items():
                    if name in self._filled and self._active.get(name) != self._filled[name][1]:
                        self._misplaced = seq
                self._dropped.clear()
                # It creates a table only for the next block, or at its end.
                written = {each["leaf"]["table"] for each in block["revisions"]}
                self._check_created(written)
            elif not self._follow_tables(block) and foreign is None:
                foreign = header["seq"]

    def _check_created(self, needed: set[str]) -> None:
        """Any other new table could take the place of one with documents, in reads and for rules."""
        for table in self._created.keys() - needed:
            self._misplaced = self._created[table]
        self._created.clear()

    def _follow_tables(self, block: Block) -> bool:
        """Record a block's changes of tables. Returns False if it changes documents or rules."""
        header = block["header"]
        # Until its end, an import dates blocks of its own one microsecond after the block before.
        at_us = parse_time(header["at"])
        self._is_in_step &= self._last_us in (None, at_us - 1)
        self._last_us = at_us
        if not self._is_in_step and (block["revisions"] or is_future(at_us)):
            self._misplaced = header["seq"]
        for each in block["revisions"]:
            name, entry = each["leaf"]["key"], each.get("data")
            if each["leaf"]["table"] != CATALOGUE or entry is None or not _RULES.isdisjoint(entry):
                return False
            before = self._active.pop(name, None)
            self._unique[name] = {tuple(index["fields"]) for index in entry["indexes"] if index["unique"]}
            if entry["state"] != "active":
                self._dropped[name] = header["seq"]
            else:
                self._active[name] = f"{name}@{entry.get('created_seq', header['seq'])}"
                if self._active[name] != before:
                    self._created[self._active[name]] = header["seq"]
        return header["kind"] in ("tx", "seal")

    def _is_on_time(self, line: _Line, held: Block) -> bool:
        """A block that would not be later than the one before it is dated one microsecond after that."""
        self._latest_us = max(self._latest_us, line.at)
        return bool(line.at <= parse_time(held["header"]["at"]) <= self._latest_us + held["header"]["seq"])

    def _has_tables_of(self, line: _Line, held: Block) -> bool:
        """Whether a new table takes a name exactly where one did in QLDB."""
        for wanted, each in zip(line.revisions, held["revisions"], strict=True):
            ids = wanted.table_id, each["leaf"]["table"]
            before = self._filled.get(wanted.table, ("", ""))
            if (ids[0] == before[0]) != (ids[1] == before[1]):
                return False
            self._filled[wanted.table] = ids
        return True

    def _is_same(self, line: _Line, held: Block) -> bool:
        if held["header"]["tx"] != id_bytes(line.tx).hex() or not self._is_on_time(line, held):
            return False
        revisions = held["revisions"]
        if [(each.table, each.id, "put" if each.data else "delete") for each in line.revisions] != [
            (each["leaf"]["table"].partition("@")[0], each["leaf"]["key"], each["leaf"]["op"])
            for each in revisions
        ]:
            return False
        if not self._has_tables_of(line, held):
            return False
        if any(each["leaf"]["op"] == "put" and not {"data", "erased"} & each.keys() for each in revisions):
            return False  # Withheld content cannot be compared.
        self.erased += sum("erased" in each for each in revisions)
        different = [
            (canonicalize(each["data"]), bytes(wanted.data))
            for wanted, each in zip(line.revisions, revisions, strict=True)
            if "erased" not in each and wanted.data and canonicalize(each["data"]) != bytes(wanted.data)
        ]
        if held["info"]["qldb"] == line.block and not different:
            return True
        # The hash of the block does not cover a document of which the stored text has only the hash.
        if any(REDACTED not in contents for contents in different):
            return False
        # Another format of the export has other text for the same block.
        try:
            contents = [bytes(each.data) for each in line.revisions]
            wanted_hash = check_block(with_documents(read_text(line.block), contents)).hash
            if check_block(original_block(held)).hash != wanted_hash:
                return False
        except (QldbFormatError, VerificationError):
            return False
        self._compare_redactions(line, revisions)
        return True

    def _compare_redactions(self, line: _Line, revisions: list[dict[str, Any]]) -> None:
        """Record contents that only the ledger has, or only the export. Hashes do not tell them apart."""
        for wanted, each in zip(line.revisions, revisions, strict=True):
            if "data" not in each:
                continue  # A deletion, or erased in the ledger since its import.
            is_lacking = canonicalize(each["data"]) == REDACTED
            if is_lacking and bytes(wanted.data) != REDACTED:
                self.redacted += 1
            elif bytes(wanted.data) == REDACTED and not is_lacking:
                leaf = each["leaf"]
                self._unredacted[leaf["table"], leaf["key"]].append(str(leaf["version"]))

    def _to_redact(self) -> str:
        """What to do about contents that only the ledger has."""
        name = self._ledger.name
        count = sum(map(len, self._unredacted.values()))
        what = (
            f"ledger {name!r} has the content of {count} revisions, and the export only its hash. If it was "
            "redacted in QLDB since"
        )
        if not self._finished:
            return (
                f"{what}, delete the unfinished ledger, and repeat the import: stele ledger create {name} "
                f"--no-deletion-protection && stele ledger delete {name}"
            )
        chosen = list(self._unredacted.items())[:_COMMANDS_SHOWN_MAX]
        commands = [
            f"stele erasure create {name} {table} {key} --versions {','.join(versions)} --reason redacted"
            for (table, key), versions in chosen
        ]
        more = len(self._unredacted) - len(chosen)
        others = f", which names {more} more documents" if more else ""
        return f"{what}, erase it, and repeat the import{others}: {' && '.join(commands)}"

    def _difference(self, held: Block | None) -> str:
        name = self._ledger.name
        found = None if held is None else _sequence_no(held["info"]["qldb"])
        if found is not None and int(found[1]) != self._next:
            what = f"ledger {name!r} has block {found[1]} of this journal where the export has {self._next}"
        else:
            what = f"ledger {name!r} does not have block {self._next} as it is in the export"
        return (
            f"{what}: an earlier import was of other files. Import this export into another ledger, with "
            "--ledger"
        )
