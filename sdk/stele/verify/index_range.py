"""Verify the rows, count and sum of ranges of a provable index.

Each node is checked against its parent when it arrives, so a row is proved before the proof ends. The request
alone decides which nodes and entries must come. docs/reference/formats.md has the tree.
"""

from __future__ import annotations

from dataclasses import dataclass
from hashlib import sha256
from itertools import pairwise
from typing import Any, NamedTuple

import msgspec
from msgspec import UNSET

from stele.format.index_keys import scalars_size_bytes
from stele.rules.errors import RuleBroken
from stele.rules.index_layout import Document
from stele.rules.provable import Provable
from stele.rules.table import IndexDefinition, TableEntry
from stele.verify import shape
from stele.verify.approvals import RequiredSigners, check_approved, signers_of_leaf
from stele.verify.checkpoint import Checkpoint
from stele.verify.entry import committed_payload
from stele.verify.errors import Incomplete, InvalidProof, Malformed, Mismatch, Unapproved
from stele.verify.evidence import Evidence
from stele.verify.limits import INDEX_BUCKET_ENTRIES_MAX
from stele.verify.merkle import leaf_hash
from stele.verify.range_shape import Bucket, Inner, KeyRange, RangeRequest, Shown

_TAG, _ITEM, _BUCKET, _INNER, _ROOT = b"\x05", b"\x06", b"\x07", b"\x08", b"\x09"
_EMPTY_ROOT = sha256(_ROOT).digest()


@dataclass(frozen=True, slots=True)
class ProvenIndex:
    """The verified root and definition of an index of the table with the id `table`, as of the time `at`.

    `erased` counts the table's documents whose newest revision was erased; no range has them. `signers` are
    the signatures that the caller requires on the table's revisions.
    """

    evidence: Evidence
    at: str
    table: str
    entry: TableEntry
    provable: Provable
    root: bytes
    erased: int
    signers: tuple[RequiredSigners, ...]

    @property
    def checkpoint(self) -> Checkpoint:
        return self.evidence.checkpoint

    @property
    def definition(self) -> IndexDefinition:
        return self.provable.definition


class Row(NamedTuple):
    """The current revision of a document, in its stored form."""

    key: str
    data: dict[str, Any]
    leaf: shape.Leaf
    tree_key: bytes


class Total(NamedTuple):
    """The entry count of an index range, and the total of its summed field, unscaled (1.50 is 150)."""

    entries: int
    units: int


Groups = dict[bytes, Total]
"""The count and sum of each group in a range, keyed by the encoded leading index fields (GROUP BY)."""


class _Opened(NamedTuple):
    """An index entry that the proof discloses, rather than only its hash. `key` is in hex."""

    key: str
    hash: bytes
    row: Row | None


class RangeVerifier:
    """Verifies the nodes of one proof in order. Raises VerificationError, and then accepts nothing more."""

    def __init__(self, index: ProvenIndex, request: RangeRequest) -> None:
        self._index = index
        self._request = shape.convert(msgspec.to_builtins(request), RangeRequest, "request")
        if index.signers and request.ranges and not request.rows:
            raise Unapproved(f"totals of {index.table} show no signatures of authors: prove the rows")
        if request.group_fields > len(index.definition.fields):
            raise Malformed("request: group_fields", expected=f"<= {len(index.definition.fields)}")
        self.totals = [Total(0, 0)] * len(request.ranges) if index.root == _EMPTY_ROOT else []
        """The count and sum of each requested range that has been fully verified so far."""
        self.groups: list[Groups] = [{} for _ in request.ranges] if request.group_fields else []
        """For each range, the count and sum by group. Partial until the range is fully verified."""
        self.is_cut_short = False
        """Whether the request's limit has ended the proof, so that there may be more rows."""
        self._expected: list[tuple[str, bytes]] = []
        """Paths and summaries of the nodes that must follow, the next one last."""
        self._entries = self._units = self._rows = 0
        self._has_failed = False

    @property
    def is_finished(self) -> bool:
        """Whether the proof is complete."""
        return self.is_cut_short or len(self.totals) == len(self._request.ranges)

    def take(self, node: object) -> list[Row]:
        """Verify the next node, given as parsed JSON, and return its rows in the requested order."""
        self._check_intact()
        self._has_failed = True
        if self.is_finished:
            raise InvalidProof("the proof has a node after its end")
        bounds, rows = self._request.ranges[len(self.totals)], []
        if isinstance(node, dict) and "prefix" in node:
            self._inner(shape.convert(node, Inner, "inner node"), bounds)
        else:
            rows = self._bucket(shape.convert(node, Bucket, "bucket"), bounds)
        if not self._expected:
            self.totals.append(Total(self._entries, self._units))
            self._entries = self._units = 0
        self._rows += len(rows)
        if self._request.limit is not None and self._rows >= self._request.limit:
            self.is_cut_short = not self.is_finished
        self._has_failed = False
        return rows

    def finish(self) -> None:
        """Raise Incomplete if the proof has ended before covering all requested ranges."""
        self._check_intact()
        if not self.is_finished:
            raise Incomplete(f"the proof ends within range {len(self.totals)}")

    def _check_intact(self) -> None:
        if self._has_failed:
            raise InvalidProof("an earlier node of the proof was refused")

    def _path_of(self, entries: int, units: int, content: bytes) -> str:
        """Check a node's count, sum and hash against its parent or the root. Returns the node's path."""
        found = _summary(entries, units, sha256(content).digest())
        if not self._expected:
            if (root := sha256(_ROOT + found).digest()) != self._index.root:
                raise Mismatch("root of the index", expected=self._index.root, found=root)
            return ""
        path, summary = self._expected.pop()
        if found != summary:
            raise InvalidProof("a node lacks the count, sum or hash that its parent commits to")
        return path

    def _inner(self, node: Inner, bounds: KeyRange) -> None:
        prefix, counts, sums = node.prefix, node.counts, [*map(int, node.sums)]
        hashes = shape.decode_hashes(node.hashes, "hashes of an inner node")
        if not len(node.digits) == len(counts) == len(sums) == len(hashes):
            raise Malformed("an inner node needs a count, a sum and a hash for each digit")
        if sum(counts) <= INDEX_BUCKET_ENTRIES_MAX:
            raise Malformed(f"an inner node has more than {INDEX_BUCKET_ENTRIES_MAX} entries")
        content, opened = [_INNER, len(prefix).to_bytes(2), prefix.encode()], []
        low, high, fields = bounds.low, bounds.high, self._request.group_fields
        common = _group_of(prefix, fields) if fields else None
        for digit, entries, units, hashed in zip(node.digits, counts, sums, hashes, strict=True):
            path, summary = prefix + digit, _summary(entries, units, hashed)
            content += int(digit, 16).to_bytes(), summary
            is_inside = low <= path and (not high or path < high)
            group = (common or _group_of(path, fields)) if fields else None
            needs_entries = self._request.rows or (fields and not group)
            if _cuts(low, path) or _cuts(high, path) or (is_inside and needs_entries):
                opened.append((path, summary))
            elif is_inside:
                self._entries += entries
                self._units += units
                if fields:
                    self._add_to_group(group, entries, units)
        if not prefix.startswith(self._path_of(sum(counts), sum(sums), b"".join(content))):
            raise InvalidProof("the prefix of an inner node does not begin with its path")
        self._expected += opened if self._request.descending else reversed(opened)

    def _add_to_group(self, group: bytes | None, entries: int, units: int) -> None:
        if group is None:
            raise InvalidProof("the key of an entry lacks fields of the index")
        groups = self.groups[len(self.totals)]
        before = groups.get(group, (0, 0))
        groups[group] = Total(before[0] + entries, before[1] + units)

    def _bucket(self, node: Bucket, bounds: KeyRange) -> list[Row]:
        amounts, hashes = [*map(int, node.amounts)], shape.decode_hashes(node.hashes, "hashes of a bucket")
        size = len(amounts)
        if len(hashes) + len(node.shown) != size:
            raise Malformed("entries of a bucket", expected=size, found=len(hashes) + len(node.shown))
        if any(one >= other for one, other in pairwise([*(each.at for each in node.shown), size])):
            raise Malformed("the shown entries are out of order, or outside their bucket")
        shown = {each.at: self._opened(each, amounts[each.at]) for each in node.shown}
        for at, each in shown.items():
            hashes.insert(at, each.hash)
        items = [each.to_bytes(32, signed=True) + hashes[at] for at, each in enumerate(amounts)]
        path = self._path_of(size, sum(amounts), _BUCKET + b"".join(items))
        fields = self._request.group_fields
        common = _group_of(path, fields) if fields else None
        has_keys = bool(fields) and common is None
        inside = _inside(shown, size, path, bounds, has_rows=self._request.rows, has_keys=has_keys)
        for at in inside if fields else ():
            self._add_to_group(common or _group_of(shown[at].key, fields), 1, amounts[at])
        self._entries += len(inside)
        self._units += sum(amounts[inside.start : inside.stop])
        rows = [each.row for each in shown.values() if each.row is not None]
        return rows[::-1] if self._request.descending else rows

    def _opened(self, shown: Shown, amount: int) -> _Opened:
        leaf, salt, data, row = shown.leaf, shown.salt, shown.data, None
        if shown.key is not UNSET and shown.tag is not UNSET and leaf is salt is data is shown.place is UNSET:
            key = shape.decode_hex(shown.key, len(shown.key) // 2, "key of an entry")
            tag = shape.decode_hex(shown.tag, shape.HASH_SIZE_BYTES, "tag of an entry")
        elif leaf is UNSET or salt is UNSET or data is UNSET or not shown.key is shown.tag is UNSET:
            raise Malformed("a shown entry has either key and tag, or leaf, salt and data")
        else:
            hashed = leaf_hash(shape.canonical(leaf))
            row = self._row(leaf, committed_payload(leaf, salt, data), amount)
            self._check_signers(shown, leaf, hashed)
            created_seq = self._index.definition.created_seq.to_bytes(8)
            key, tag = row.tree_key, sha256(_TAG + bytes.fromhex(salt) + hashed + created_seq).digest()
        return _Opened(key.hex(), sha256(_ITEM + tag + key).digest(), row)

    def _row(self, leaf: shape.Leaf, payload: bytes, amount: int) -> Row:
        if leaf.table != self._index.table:
            raise Mismatch("table of a row", expected=self._index.table, found=leaf.table)
        try:
            key, units = self._index.provable.entry(leaf.key, Document(payload))
        except RuleBroken as error:
            raise InvalidProof(f"document {leaf.key!r} cannot be in the index: {error.fact}") from None
        if units != amount:
            raise Mismatch(f"amount of document {leaf.key!r}", expected=units, found=amount)
        # Not the data as sent: 1.0 has the commitment of 1, and divides differently.
        return Row(leaf.key, msgspec.json.decode(payload), leaf, key)

    def _check_signers(self, shown: Shown, leaf: shape.Leaf, hashed: bytes) -> None:
        """Check that a row has the signatures that the table's rules and the caller require.

        A row without an inclusion path counts as written in the newest block, where all requirements apply.
        """
        index = self._index
        seq, at = index.checkpoint.size - 1, None
        if shown.place is not UNSET:
            index.evidence.check_place(hashed, shown.place, "row")
            seq, at = shown.place.header.seq, shown.place.header.at
        signers = signers_of_leaf(index.evidence.ledger, leaf, at)
        revision = index.entry.name, leaf.key, leaf.version
        check_approved(index.entry.approvals, revision, leaf.op, seq, signers)
        for wanted in index.signers:
            wanted.check(*revision, seq, signers)


def _summary(entries: int, units: int, hashed: bytes) -> bytes:
    return entries.to_bytes(8) + units.to_bytes(32, signed=True) + hashed


def _cuts(bound: str, path: str) -> bool:
    """Whether a range's endpoint `bound` splits the subtree of keys with the hex prefix `path`."""
    return bound.startswith(path) and bound != path


def _group_of(path: str, fields: int) -> bytes | None:
    """The first `fields` encoded values of the hex key prefix `path`; None if the prefix is too short."""
    start = bytes.fromhex(path[: len(path) // 2 * 2])
    try:
        size_bytes = scalars_size_bytes(start, fields)
    except ValueError:  # A text or decimal has not ended.
        return None
    return start[:size_bytes] if size_bytes <= len(start) else None


def _inside(
    shown: dict[int, _Opened], size: int, path: str, bounds: KeyRange, *, has_rows: bool, has_keys: bool
) -> range:
    """The positions of a bucket's entries within the bounds.

    The proof must show exactly the needed entries: the neighbours of each bound, and with `has_rows` or
    `has_keys`, all entries within the bounds.
    """
    keys = [each.key for each in shown.values()]
    if any(one >= other for one, other in pairwise(keys)) or not all(each.startswith(path) for each in keys):
        raise InvalidProof("the keys of a bucket are out of order, or do not begin with its path")
    neighbours: set[int] = set()

    def position(bound: str) -> int:
        if not _cuts(bound, path):
            return 0 if bound <= path else size
        found = max([at + 1 for at, each in shown.items() if each.key < bound], default=0)
        neighbours.update(range(max(found - 1, 0), min(found + 1, size)))
        return found

    inside = range(position(bounds.low), position(bounds.high) if bounds.high else size)
    rows = set(inside if has_rows else ())
    needed = neighbours.union(inside if has_keys else rows)
    documents = {at for at, each in shown.items() if each.row is not None}
    if rows - documents or needed - shown.keys():
        raise Incomplete("a bucket hides a row of the range, or an entry next to a bound")
    if documents != rows or shown.keys() != needed:
        raise InvalidProof("a bucket shows entries that do not belong to the proof of this range")
    return inside
