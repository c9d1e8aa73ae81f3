"""Cut an exported journal off at a chosen block, for a point-in-time import.

Blocks after the cut may have erased earlier contents, which the file therefore lacks. Those erasures are
appended after the cut, with their principals, reasons and times, as ordinary blocks that must obey all rules.
The result depends only on the file and the chosen block, so an interrupted import can be repeated.
"""

from __future__ import annotations

from collections.abc import Iterator
from hashlib import sha256
from itertools import islice

import msgspec
from msgspec import UNSET, Raw
from msgspec.structs import replace

from stele.client import Conflict
from stele.common.errors import InputError
from stele.common.observer import Observer
from stele.format.block import commitment
from stele.format.hold import Hold
from stele.format.limits import SALT_SIZE_BYTES
from stele.format.merkle import leaf_hash, root_of_leaves
from stele.format.names import table_number
from stele.format.times import format_time, parse_time
from stele.journal.export_summary import Change, ExportSummary, decode_block
from stele.journal.spilled_rows import SpilledRows
from stele.journal.spilled_store import spilled_store
from stele.journal.verifying import VerifiedExport
from stele.rules.errors import RuleBroken
from stele.rules.holds import conceal, is_replaced
from stele.rules.table import Table, TableEntry
from stele.verify import shape
from stele.verify.chain import Chain, settling
from stele.verify.errors import VerificationError

_encode = msgspec.json.Encoder(order="sorted").encode


class EarlyEnd:
    """An export truncated at an earlier block, for a point-in-time import.

    Later erasures of the retained revisions are appended, because the file lacks their contents.
    """

    def __init__(self, export: VerifiedExport, end_seq: int, observer: Observer) -> None:
        """Plan the import of `export` up to block `end_seq`, plus the later erasures it needs.

        Raises InputError, and Conflict if the rules as of `end_seq` forbid one of the erasures.
        """
        self._export = export
        self._end_seq = end_seq
        self._count = end_seq + 1 - export.report.first_seq
        self._outline = outline = ExportSummary(self._read(), end_seq)
        self._last = decode_block(next(islice(self._read(), self._count - 1, None))).header
        self._appended: list[bytes] = []
        self._new_seqs: dict[int, int] = {}
        """Maps each appended erasure's block number in the file to its new block number."""
        self._changed: dict[str, Change] = {}
        self.warnings = [
            f"warning: hold {seq} on table {name} was placed after block {end_seq}, so the ledger lacks it: "
            "place it again"
            for name, seq in outline.later_holds(end_seq)
        ]
        needed = {seq for seq, erased in outline.erased.items() if erased.revisions[0].seq <= end_seq}
        if not needed:
            return
        if export.report.first_seq or not needed <= outline.records.keys():
            raise InputError(
                f"{export.path} is only a part of the journal, and block {max(needed)} has erased contents "
                "of it: export the whole ledger. Nothing was imported"
            )
        try:
            self._append_erasures(needed)
        except RuleBroken as error:
            before, after = ExportSummary(self._read(), -1).nearest_ends(end_seq)
            raise Conflict(
                f"the import cannot end with block {end_seq}, because a later erasure was not signed for the "
                f"versions and rules of that time: {error.fact}. The nearest ends are --until-seq {before} "
                f"and --until-seq {after}. Nothing was imported"
            ) from error
        self._verify(observer)

    @property
    def erasures(self) -> int:
        """The number of erasures from after the cut-off block that are appended to the truncated journal."""
        return len(self._new_seqs)

    def lines(self, blocks: Iterator[bytes]) -> Iterator[bytes]:
        """Yield the export's blocks up to the cut-off block, then the blocks that replay later erasures."""
        for line in islice(blocks, self._count):
            block = decode_block(line)
            for each in block.revisions:
                if each.erased is not UNSET:  # No hash covers this member.
                    each.erased = self._new_seqs.get(each.erased, each.erased)
            yield _encode(block)
        yield from self._appended

    def _read(self) -> Iterator[bytes]:
        with self._export.open() as source:
            yield from islice(self._export.reread(source), 1, None)

    def _append_erasures(self, needed: set[int]) -> None:
        outline = self._outline
        releases = {each[0].seq: each for seq in needed for each in outline.releases(seq, self._end_seq)}
        for seq in sorted({*outline.records, *releases}):
            if seq in releases:
                self._release(*releases[seq])
                continue
            block = outline.records[seq]
            if seq in needed:
                self._append(block.header, outline.information(seq, self._end_seq), [])
                self._new_seqs[seq] = self._last.seq
            elif block.info.correction is not UNSET and block.header.at <= self._last.at:
                correction = replace(block.info.correction, previous_at=self._last.at)
                self._append(block.header, replace(block.info, correction=correction), [])
        for _, (release, hold) in sorted(releases.items()):
            entry = outline.change_at(release.table.id, self._end_seq).table.entry
            if not is_replaced(hold, entry.holds):
                self._place_again(entry.name, hold)

    def _release(self, release: Change, hold: Hold) -> None:
        signed = release.table.entry
        entry = self._newest(signed.name).table.entry
        holds = tuple(each for each in entry.holds if each.id != hold.id)
        entry = replace(entry, holds=holds, released_by=signed.released_by, released_in=signed.released_in)
        self._change(release.block.header, release.block.info, entry)

    def _place_again(self, name: str, hold: Hold) -> None:
        """Append a block that restores a legal hold which was released to allow an erasure.

        The hold was in force at the point in time being restored, and may protect other contents too.
        """
        entry, seq = self._newest(name).table.entry, self._last.seq + 1
        terms, salt = self._outline.terms(name, hold)
        again = replace(terms if salt is None else conceal(terms, salt), id=seq)
        entry = replace(entry, holds=(*entry.holds, again), released_by=(), released_in=None)
        tx = sha256(shape.canonical(self._last)).hexdigest()[: len(self._last.tx)]
        self._change(
            replace(self._last, kind="tx", tx=tx), self._outline.change_at(name, hold.id).block.info, entry
        )
        self.warnings.append(
            f"warning: hold {hold.id} on table {name} was released after block {self._end_seq}, and contents "
            f"that it covered were erased. It is in force again as hold {seq}"
        )

    def _newest(self, name: str) -> Change:
        return self._changed.get(name) or self._outline.change_at(name, self._end_seq)

    def _change(self, like: shape.Header, information: shape.Information, entry: TableEntry) -> None:
        """Add a block to the import that sets a table's definition. Its header is modelled on `like`."""
        before = self._newest(entry.name)
        entry = replace(entry, created_seq=table_number(before.table.id), indexes=entry.live_indexes)
        # Every reader gets the catalogue, so its salts need not be secret.
        salt, payload = sha256(shape.canonical(self._last)).digest()[:SALT_SIZE_BYTES], entry.encode()
        leaf = before.block.revisions[0].leaf
        leaf = replace(
            leaf, commitment=commitment(salt, payload).hex(), prev_seq=before.seq, version=leaf.version + 1
        )
        block = self._append(like, information, [shape.Revision(leaf, salt.hex(), Raw(payload))])
        self._changed[entry.name] = Change(block.header.seq, Table(before.table.id, entry), block)

    def _append(
        self, like: shape.Header, information: shape.Information, revisions: list[shape.Revision]
    ) -> shape.Block:
        """Append a block with the kind, transaction id and time of the header `like`.

        The original time matters, because a retention may forbid an earlier erasure.
        """
        information = replace(information, idempotency_key=UNSET)
        at = (
            like.at if like.kind == "correction" else max(like.at, format_time(parse_time(self._last.at) + 1))
        )
        self._last = replace(
            like,
            at=at,
            info=sha256(shape.canonical(information)).hexdigest(),
            prev=leaf_hash(shape.canonical(self._last)).hex(),
            revision_count=len(revisions),
            revision_root=root_of_leaves([leaf_hash(shape.canonical(each.leaf)) for each in revisions]).hex(),
            seq=self._last.seq + 1,
        )
        block = shape.Block(self._last, information, revisions)
        self._appended.append(_encode(block))
        return block

    def _verify(self, observer: Observer) -> None:
        """Verify the truncated journal, with its replayed erasures, before importing it. Raises Conflict.

        A cluster that refused one of those erasures would be left with an import that cannot finish.
        """
        report = self._export.report
        chain = Chain(
            report.ledger, report.name, store=spilled_store(), new_rows=SpilledRows, defers_seals=True
        )
        try:
            with (
                observer.progress("verifying the end", "blocks", total=self._last.seq) as bar,
                settling(chain.settle),
            ):
                for seq, line in enumerate(self.lines(self._read())):
                    chain.append(line)
                    bar.update(seq, completed=seq)
        except VerificationError as error:
            raise Conflict(
                f"the import cannot end with block {self._end_seq}, because a later erasure would "
                f"break a rule ({error}): choose another end. Nothing was imported"
            ) from error
