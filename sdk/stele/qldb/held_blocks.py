"""Compare the blocks that a ledger has from an earlier `stele import qldb` with those of the export."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator
from typing import Any

import msgspec

from stele.client import Conflict
from stele.client.blocking import BlockingLedger
from stele.format.canonical import canonicalize
from stele.format.names import table_name
from stele.format.times import parse_time
from stele.format.wording import plural
from stele.qldb.block_origin import imported_block_hash
from stele.qldb.errors import QldbFormatError
from stele.qldb.export.block import check_block
from stele.qldb.export.definitions import Definitions
from stele.qldb.ids import id_bytes
from stele.qldb.import_layout import Block, ImportLayout, Line, is_of_import
from stele.qldb.ion import read_text
from stele.qldb.original import REDACTED, original_block, with_documents
from stele.verify.errors import VerificationError

_COMMANDS_SHOWN_MAX = 100

_sequence_no = re.compile(r"\bsequenceNo:(\d+)").search


_decode_line = msgspec.json.Decoder(Line).decode


class HeldBlocks:
    """The imported blocks of a ledger, compared one by one with those of an export.

    The client reads them with proofs if it has a trust policy. `erased` counts documents of the export whose
    content the ledger has erased since, `redacted` those whose content was redacted before their import.
    """

    def __init__(
        self, ledger: BlockingLedger, strand: str, first: int, following: int, *, finished: bool
    ) -> None:
        """Prepare to compare a ledger's imported blocks with a QLDB export.

        The export begins with block `first`, and the ledger lacks the blocks from `following` on.

        `finished`: the ledger's import is complete. Raises Conflict if the ledger has only blocks from before
        the export.
        """
        self._ledger = ledger
        self._next = first
        self._following = following
        self._finished = finished
        # Replicas do not cosign an unfinished import.
        self._blocks = ledger.blocks(0) if finished else ledger.blocks(0, verify=False)
        self._imported = self._only_imported()
        self._latest_us = 0
        self._layout = ImportLayout(strand)
        self._filled: dict[str, tuple[str, str]] = {}
        """Maps a table name to (QLDB's table id, Stele's table id), as of the last write to that name."""

        self.erased = self.redacted = 0
        self._unredacted: defaultdict[tuple[str, str], list[str]] = defaultdict(list)
        """By (table, key): the versions that the export has redacted but the ledger still stores."""

        if following <= first:
            held = next(self._imported, None)
            if held is not None:
                raise Conflict(self._difference(held))

    def compare(self, lines: list[bytes]) -> list[bytes]:
        """Compare the export's next encoded blocks with the ledger's. Returns those not yet imported.

        Raises Conflict at a difference.
        """
        known = max(0, self._following - self._next)
        for line in map(_decode_line, lines[:known]):
            held = next(self._imported, None)
            if held is None or not self._is_same(line, held):
                raise Conflict(self._difference(held))
            self._layout.add_imported(held, line)
            self._next += 1
            if self._next == self._following:
                if self._unredacted:
                    raise Conflict(self._to_redact())
                # The client proves erasures after the last block.
                for block in self._blocks if self.erased else ():
                    self._layout.add_own(block)
                    self.erased -= self._layout.erases_stand_in(block)
        return lines[known:]

    def deviation(self, wanted: Definitions) -> str | None:
        """Describe how the ledger differs from a fresh import of the export; None if it does not.

        Call this only after the last block was compared, and only if `self.erased` is zero.
        """
        for block in self._blocks:
            self._layout.add_own(block)
            if not is_of_import(block):
                break  # The ledger may have been in use for long.
        return self._layout.deviation(wanted)

    def _only_imported(self) -> Iterator[Block]:
        """Yield the blocks imported from QLDB. Raises Conflict if an unrelated write precedes one."""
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
                yield block
            else:
                self._layout.add_own(block)
                if foreign is None and not is_of_import(block):
                    foreign = header["seq"]

    def _is_on_time(self, line: Line, held: Block) -> bool:
        """Whether the ledger's block has a time that an import could have given it.

        A block that would not be later than its predecessor is dated one microsecond after it.
        """
        self._latest_us = max(self._latest_us, line.at)
        return bool(line.at <= parse_time(held["header"]["at"]) <= self._latest_us + held["header"]["seq"])

    def _has_tables_of(self, line: Line, held: Block) -> bool:
        """Whether the id behind each table name changes in the ledger exactly when it did in QLDB."""
        for wanted, each in zip(line.revisions, held["revisions"], strict=True):
            ids = wanted.table_id, each["leaf"]["table"]
            before = self._filled.get(wanted.table, ("", ""))
            if (ids[0] == before[0]) != (ids[1] == before[1]):
                return False
            self._filled[wanted.table] = ids
        return True

    def _is_same(self, line: Line, held: Block) -> bool:
        if held["header"]["tx"] != id_bytes(line.tx).hex() or not self._is_on_time(line, held):
            return False
        revisions = held["revisions"]
        if [(each.table, each.id, "put" if each.data else "delete") for each in line.revisions] != [
            (table_name(each["leaf"]["table"]), each["leaf"]["key"], each["leaf"]["op"]) for each in revisions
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

    def _compare_redactions(self, line: Line, revisions: list[dict[str, Any]]) -> None:
        """Note revisions redacted in only the ledger or only the export. Redaction changes no hash."""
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
        """The message that says how to remove contents that the ledger has and the export lacks."""
        name = self._ledger.name
        count = sum(map(len, self._unredacted.values()))
        what = (
            f"ledger {name!r} has the content of {plural(count, 'revision')}, and the export only its hash. "
            "If it was redacted in QLDB since"
        )
        if not self._finished:
            return (
                f"{what} (otherwise the ledger may have the only copy), delete the unfinished ledger, and "
                f"repeat the import: stele ledger create {name} "
                f"--no-deletion-protection && stele ledger delete {name}"
            )
        chosen = list(self._unredacted.items())[:_COMMANDS_SHOWN_MAX]
        commands = [
            f"stele erasure create {name} {table} {key} --versions {','.join(versions)} --reason redacted"
            for (table, key), versions in chosen
        ]
        more = len(self._unredacted) - len(chosen)
        others = f", which names {plural(more, 'more document')}" if more else ""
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
