"""Pages of a table's documents and revisions, as of a block.

A document's rows are adjacent, the newest first. A scan steps over a few older rows, and seeks past many.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Generic, Literal, NamedTuple, TypeVar

from stele.query.values.key_ranges import KeyRange
from stele.query.values.needles import Needle
from storage import keys, limits, rows
from storage.database.disk import Disk

LEAF_BITS = 32
LEAF_MAX = (1 << LEAF_BITS) - 1

_STEPS_MAX = 8
_STEPPED_SIZE_BYTES_MAX = 16 << 10
"""Stepping over older revisions is cheaper than a seek, up to this estimated size and `_STEPS_MAX` rows."""

_BACKWARD_COST_ROWS = 4
"""The cost of one document backwards, which may need two seeks, measured in rows of a forward scan."""

_SUFFIX = keys.REVISION_SUFFIX_SIZE_BYTES
_HEAD = rows.REVISION_HEAD_SIZE_BYTES
_FIRST_VERSION = bytes(8)
_CONTROL = re.compile("[\x00-\x1f]")
_ALL_KEYS = KeyRange()

_new_tuple = tuple.__new__
"""Makes a named tuple in half the time of its constructor."""

_T = TypeVar("_T")
_Row = tuple[bytes, bytes]

Content = tuple[str, bytes]
"""A document's key and its canonical JSON."""

Make = Callable[[str, bytes, bytes], _T]
"""Builds a result from a document's key, and the key and value of a revision's row."""


class Revision(NamedTuple):
    """One revision of a document. `payload` is canonical JSON, empty for a delete; `at` is in
    microseconds since the epoch. `erased_by` is the block that erased `payload` and `salt`, if one did.
    `is_signed`: its leaf has signatures."""

    key: str
    version: int
    seq: int
    op: Literal["put", "delete"]
    tx: bytes
    at: int
    payload: bytes
    salt: bytes
    prev_seq: int | None
    leaf_index: int
    erased_by: int | None = None
    is_signed: bool = False


class RevisionPage(NamedTuple):
    """Revisions by key, oldest first.

    `after` is the revision after which the next page begins, None on the last page. A page may be short or
    empty without being the last one.
    """

    revisions: list[Revision]
    after: RevisionPlace | None


class RevisionPlace(NamedTuple):
    key: str
    seq: int
    leaf_index: int


class Sifted(NamedTuple, Generic[_T]):
    """A page of a scan. `after` continues it, or is None at the end. `skipped` counts keys left out."""

    found: list[_T]
    after: str | None
    skipped: int


def content_of(key: str, place: bytes, row: bytes) -> Content:
    return key, row[_HEAD:]


def revision_of(key: str, place: bytes, row: bytes) -> Revision:
    seq, leaf_index = keys.place_of(place[-_SUFFIX:])
    version, _, op, at, prev_seq, tx, salt, payload, erased_by, is_signed = rows.revision_fields(row)
    name = rows.OPS[op]
    return _new_tuple(
        Revision, (key, version, seq, name, tx, at, payload, salt, prev_seq, leaf_index, erased_by, is_signed)
    )


def live_documents(
    disk: Disk,
    base: bytes,
    seq: int,
    *,
    prefix: str,
    after: str,
    limit: int,
    size_bytes_max: int,
    make: Make[_T],
    within: KeyRange = _ALL_KEYS,
    needle: Needle | None = None,
) -> Sifted[_T]:
    """A page of a table's live documents as of block `seq`, in key order (`View.scan`).

    `base` is the table's row key prefix. Documents that `needle` does not match are skipped, and count
    towards `limit`. In a bounded range, deleted documents and keys of other lengths count as skipped.
    """
    if _CONTROL.search(prefix):
        return Sifted(
            [], None, 0
        )  # Keys have no control characters, which separate the parts of a row's key.
    first, end = _bounds(base, prefix, within)
    length_min, length_max, long_stem = within.length_min, within.length_max, ""
    newest_place, key_at = keys.revision_suffix(seq, LEAF_MAX), len(base)
    found: list[_T] = []
    size_bytes = lacking = unfit = 0
    search = None if needle is None else needle.search()
    rows_left, read_bytes_left = limits.SCAN_ROWS_MAX, 2 * limits.SCAN_SIZE_BYTES_MAX
    start: bytes | None = max(first, base + _behind(after))
    while start is not None:
        walk, start = disk.walk(start, end), None
        for place, stored in walk:
            if rows_left <= 0 or read_bytes_left <= 0:
                return Sifted(found, after, lacking + unfit)
            rows_left -= 1
            read_bytes_left -= len(stored)
            key = place[key_at : -_SUFFIX - 1].decode()
            if len(key) > length_max:
                after, unfit = key, unfit + 1
                if key.startswith(long_stem) and long_stem:  # A step is cheaper than a seek for a lone key.
                    start = keys.end_of(base + long_stem.encode())
                    break
                long_stem = key[:length_max]
                continue
            if not stored.startswith(_FIRST_VERSION):
                older = _few_older(walk, place, stored)
                if older is None:
                    stem = place[:-_SUFFIX]
                    start = keys.end_of(stem)
                    is_later = place[-_SUFFIX:] < newest_place
                    older = [*islice(disk.walk(stem + newest_place, start), 1)] if is_later else []
                rows_left -= len(older)
                for each in older:
                    read_bytes_left -= len(each[1])
                    if place[-_SUFFIX:] < newest_place:
                        place, stored = each
            if place[-_SUFFIX:] < newest_place or len(key) < length_min or not rows.is_live(stored):
                unfit += within is not _ALL_KEYS
            elif len(found) + lacking >= limit:
                return Sifted(found, after, lacking + unfit)
            elif search and not search(stored, _HEAD):
                lacking += 1
            else:
                size_bytes += len(stored) - _HEAD
                if size_bytes > size_bytes_max and found:
                    return Sifted(found, after, lacking + unfit)
                found.append(make(key, place, stored))
            after = key
            if start is not None:
                break
    return Sifted(found, None, lacking + unfit)


def live_documents_backwards(
    disk: Disk,
    base: bytes,
    seq: int,
    *,
    prefix: str,
    after: str,
    limit: int,
    size_bytes_max: int,
    make: Make[_T],
    within: KeyRange = _ALL_KEYS,
) -> Sifted[_T]:
    """Like `live_documents`, in descending key order. The page begins below the key `after`."""
    if _CONTROL.search(prefix):
        return Sifted([], None, 0)
    start, end = _bounds(base, prefix, within)
    if after:
        end = min(end, base + _from(after))
    newest_place, stored = keys.revision_suffix(seq, LEAF_MAX), disk.frozen()
    found: list[_T] = []
    size_bytes, skipped, read_bytes_left = 0, 0, 2 * limits.SCAN_SIZE_BYTES_MAX
    walk = stored.scan_backwards(start, end)
    following = next(walk, None)
    for _ in range(0, limits.SCAN_ROWS_MAX, _BACKWARD_COST_ROWS):
        if (oldest := following) is None:
            return Sifted(found, None, skipped)
        end, following = oldest[0][:-_SUFFIX], next(walk, None)
        key, shown = end[len(base) : -1].decode(), None
        must_seek = following is not None and following[0].startswith(end)  # It has several revisions.
        if len(key) > within.length_max:
            end, must_seek = base + _behind(key[: within.length_max]), True
        elif len(key) >= within.length_min and must_seek:
            shown = next(stored.scan(end + newest_place, keys.end_of(end)), None)
        elif len(key) >= within.length_min and oldest[0] >= end + newest_place:
            shown = oldest
        if must_seek:
            walk = stored.scan_backwards(start, end)
            following = next(walk, None)
        if shown is None or not rows.is_live(shown[1]):
            skipped += 1
        else:
            size_bytes += len(shown[1]) - _HEAD
            if len(found) >= limit or (size_bytes > size_bytes_max and found):
                break
            found.append(make(key, *shown))
        after = key
        read_bytes_left -= len(oldest[1])
        if read_bytes_left <= 0:
            break
    return Sifted(found, after, skipped)


def _bounds(base: bytes, prefix: str, within: KeyRange) -> tuple[bytes, bytes]:
    """The first row key of the documents with `prefix` in a range, and the row key behind their last."""
    end = keys.end_of(base + prefix.encode())
    first = base + max(prefix.encode(), _from(within.low))
    return first, min(end, base + _behind(within.high)) if within.high else end


def revisions_between(
    disk: Disk,
    base: bytes,
    since: int,
    seq: int,
    *,
    key: str | None,
    after: RevisionPlace | None,
    limit: int,
    size_bytes_max: int,
) -> tuple[list[Revision], RevisionPlace | None]:
    """A page of the revisions that were current at some block from `since` to `seq`.

    `base` is the table's row key prefix. Also returns the next page's `after`, None on the last page.
    """
    newest_place, key_at = keys.revision_suffix(seq, LEAF_MAX), len(base)
    end = keys.end_of(base if key is None else base + key.encode() + b"\0")
    start = base if key is None else base + key.encode() + b"\0"
    last = None
    if after is not None:
        last = base + after.key.encode() + b"\0" + keys.revision_suffix(after.seq, after.leaf_index)
    found: list[Revision] = []
    size_bytes, rows_left = 0, limits.SCAN_ROWS_MAX
    for place, stored in _oldest_first(disk, start, end, last, since, newest_place):
        is_shown = place[-_SUFFIX:] >= newest_place
        size_bytes += len(stored) if is_shown else 0
        is_full = is_shown and (len(found) >= limit or (size_bytes > size_bytes_max and found))
        if last is not None and (is_full or rows_left <= 0):
            return found, RevisionPlace(last[key_at : -_SUFFIX - 1].decode(), *keys.place_of(last[-_SUFFIX:]))
        if is_shown:
            found.append(revision_of(place[key_at : -_SUFFIX - 1].decode(), place, stored))
        rows_left -= 1
        last = place
    return found, None


def _oldest_first(
    disk: Disk, first: bytes, end: bytes, behind: bytes | None, since: int, newest_place: bytes
) -> Iterator[_Row]:
    """Yield each document's revision rows, oldest first, from the revision current at block `since`.

    Reads the row keys in [first, end). If `behind` is given, the scan resumes after that row key.
    `newest_place` is the newest journal position wanted, encoded as a row key suffix. Newer revisions may
    be yielded or skipped, so the caller must filter them.
    """
    since_place = keys.revision_suffix(since, LEAF_MAX)
    start: bytes | None = first
    if behind is not None:
        yield from _newer(disk, behind, newest_place)
        start = keys.end_of(behind[:-_SUFFIX])
    while start is not None:
        walk, start = disk.walk(start, end), None
        for row in walk:
            if row[1].startswith(_FIRST_VERSION):
                yield row
                continue
            stem, older = row[0][:-_SUFFIX], _few_older(walk, *row)
            if older is not None:
                own = [row, *older]
                oldest = next((n for n, each in enumerate(own) if each[0] >= stem + since_place), len(older))
                yield from own[oldest::-1]
                continue
            start = keys.end_of(stem)
            current = next(disk.walk(stem + since_place, start), None) or disk.last(stem, start) or row
            yield current
            yield from _newer(disk, current[0], newest_place)
            break


def _newer(disk: Disk, place: bytes, newest_place: bytes) -> Iterator[_Row]:
    """Yield a document's revisions that are newer than the row with the key `place`, oldest first.

    Stops after the first revision beyond the journal position `newest_place`, a row key suffix.
    """
    stem, stored = place[:-_SUFFIX], disk.frozen()
    while place >= stem + newest_place and (row := stored.last(stem, place)) is not None:
        yield row
        place = row[0]


def _few_older(walk: Iterator[_Row], place: bytes, newest: bytes) -> list[_Row] | None:
    """Read a document's older revisions from `walk`, given its newest row's key (`place`) and value.

    Returns None if they are too many or too large to step through. The caller should then seek instead.
    """
    count = rows.version_of(newest)
    if count > _STEPS_MAX or count * len(newest) > _STEPPED_SIZE_BYTES_MAX:
        return None
    older = [*islice(walk, count)]
    return older if older and older[-1][0].startswith(place[:-_SUFFIX]) else None


def _from(key: str) -> bytes:
    """The row key suffix at which the documents from `key` on begin."""
    return _behind(key) if _CONTROL.search(key) else key.encode()


def _behind(key: str) -> bytes:
    """The row key suffix at which the documents after `key` begin.

    `key` plus the byte 1 sorts after every revision of `key` and before any later key, because document keys
    have no control characters. A `key` argument that has any is truncated at its first control character.
    """
    return (_CONTROL.split(key, maxsplit=1)[0].encode() + b"\1") if key else b""
