"""Read all blocks of an export in order, and check them."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator
from contextlib import suppress

import msgspec

from stele.qldb.errors import InvalidIon
from stele.qldb.export.block_times import BlockTimes
from stele.qldb.export.checking import FilePiece, checked
from stele.qldb.export.errors import ExportUnreadable
from stele.qldb.export.journal import Journal
from stele.qldb.export.listing import DataFile, Listing
from stele.qldb.export.location import ExportPlace
from stele.qldb.export.reading import Wanted
from stele.qldb.export.redactions import Address, has_redactions, redactions_in
from stele.qldb.export.splitting import cut
from stele.verify.errors import Incomplete, Malformed, VerificationError

_Searched = dict[str, "hashlib._Hash"]
"""The SHA-256 of each file as searched for redactions, by path. The later, verifying read must match."""


def read_journal(
    place: ExportPlace, listing: Listing, journal: Journal, wanted: Wanted
) -> Iterator[list[bytes]]:
    """Verify all blocks. Yields batches of blocks encoded for import, empty unless `wanted.lines` is set.

    Raises VerificationError, which names the file, the block and the mismatch, and ExportUnreadable.
    """
    searched: _Searched = {}
    wanted = msgspec.structs.replace(wanted, redactions=_find_redactions(place, listing, searched))
    file, number = listing.files[0], listing.files[0].first
    times = BlockTimes()
    try:
        for of, (blocks, lines, failure) in checked(_pieces(place, listing, searched), wanted):
            if of != file:
                _check_end(file, number)
                file, number = of, of.first
            new = 0
            for block in blocks:
                # Skip blocks that an earlier file has. The next one's previousBlockHash shows any difference.
                if number >= journal.next or block.sequence_no != number:
                    journal.append(block)
                    new += 1
                number += 1
            known = len(blocks) - new
            yield times.add(blocks[known:], lines[known:]) if wanted.lines else []
            if failure is not None:
                raise failure
    except VerificationError as error:
        raise type(error)(
            f"{file.item.path}: block {number}: {error.what}", expected=error.expected, found=error.found
        ) from error
    _check_end(file, number)
    yield times.rest()


def _find_redactions(place: ExportPlace, listing: Listing, searched: _Searched) -> dict[Address, bool]:
    """Search all files, including redundant copies, for redacted revisions.

    A revision maps to True if a block records its redaction, and to False if it only appears redacted.
    Raises ExportUnreadable for a damaged copy, because redactions may follow the damage.
    """
    found: dict[Address, bool] = {}
    for file in listing.files:
        with suppress(InvalidIon):  # The file is read again, which names the block.
            for address, is_recorded in _redactions_in(place, file, searched):
                found[address] = is_recorded or found.get(address, False)
    for file in listing.copies:
        try:
            for address, _ in _redactions_in(
                place, file, searched
            ):  # Nothing verifies what this file records.
                found.setdefault(address, False)
        except InvalidIon as error:
            raise ExportUnreadable(
                f"{file.item.path}: {error}. Other files have its blocks: copy it again, or remove it "
                "from the export's folder. Keep it until the import has verified the other files. "
                "Without it, contents that only this file shows as redacted are imported: erase them"
            ) from error
    return found


def _redactions_in(place: ExportPlace, file: DataFile, searched: _Searched) -> Iterator[tuple[Address, bool]]:
    if has_redactions(place.read(file.item)):
        digest = searched[file.item.path] = hashlib.sha256()
        yield from redactions_in(_hashed(place.read(file.item), digest))


def _hashed(stream: Iterable[bytes], digest: hashlib._Hash) -> Iterator[bytes]:
    for data in stream:
        digest.update(data)
        yield data


def _pieces(place: ExportPlace, listing: Listing, searched: _Searched) -> Iterator[FilePiece]:
    for file in listing.files:
        is_empty, stream = True, place.read(file.item)
        digest, before = hashlib.sha256(), searched.get(file.item.path)
        try:
            for piece in cut(stream if before is None else _hashed(stream, digest)):
                yield FilePiece(file, piece)
                is_empty = False
        except InvalidIon as error:
            yield FilePiece(file, Malformed(str(error)))
            return
        if is_empty:
            yield FilePiece(file, Incomplete("the file is empty"))
            return
        if before is not None and before.digest() != digest.digest():
            yield FilePiece(file, Malformed("the file has changed while it was being read"))
            return


def _check_end(file: DataFile, number: int) -> None:
    if number != file.last + 1:
        raise Incomplete(f"{file.item.path}: last block", expected=file.last, found=number - 1)
