"""Encodes the nodes of a range proof as lines of JSON, from stored bytes."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Generator, Iterator
from dataclasses import dataclass, field
from operator import attrgetter

import msgspec
from msgspec.json import encode

from node.service.proofs import PlacedLeaves
from stele.format.index_keys import Range
from stele.format.index_tree import Bucket, Inner, Node, cuts, opened
from stele.verify.range_shape import KeyRange, RangeRequest
from storage.index.sealed import SealedIndex
from storage.journal.blocks import Journal
from storage.subtotals import group_of, opened_for_groups
from storage.view import View


class _Leaf(msgspec.Struct):
    key: str


_decode_leaf = msgspec.json.Decoder(_Leaf).decode


@dataclass
class RangeNodes:
    """Encodes the index tree's nodes for one range proof. `view` shows the same state as `index`.

    The table requires signed writes from block `signed_since_seq` on. Older rows get a journal inclusion
    path, which proves that they predate that rule.
    """

    index: SealedIndex
    request: RangeRequest
    journal: Journal
    view: View
    table: str
    signed_since_seq: int
    shown_keys: list[str] = field(default_factory=list)
    """The keys of the documents written to the proof so far."""

    def fragments(self) -> Generator[bytes, None, None]:
        """Yield the proof's JSON lines in small parts, because a bucket may have 32 MiB of documents."""
        request, rows = self.request, 0
        for bounds in request.ranges:
            low, high = bytes.fromhex(bounds.low), bytes.fromhex(bounds.high)
            for path, node in self._opened(Range(low, high)):
                if isinstance(node, Inner):
                    yield _inner(node)
                    continue
                within = node.within(low, high)
                documents = range(within.start, within.stop) if request.rows else range(0)
                keys = _neighbours(path, bounds, within)
                if request.group_fields and group_of(path, request.group_fields) is None:
                    keys.update(range(within.start, within.stop))
                yield from self._bucket(node, documents, keys)
                rows += len(documents)
                if request.limit is not None and rows >= request.limit:
                    return

    def _opened(self, wanted: Range) -> Iterator[tuple[str, Node]]:
        read, request = self.index.read, self.request
        if not request.group_fields:
            return opened(read, *wanted, rows=request.rows, descending=request.descending)
        nodes = opened_for_groups(read, wanted, request.group_fields, descending=request.descending)
        return ((each.path, each.node) for each in nodes)

    def _bucket(self, node: Bucket, documents: range, keys: set[int]) -> Iterator[bytes]:
        shown = {at for at in (*documents, *keys) if 0 <= at < len(node.keys)}
        places = yield from self._places(node, documents)
        hashes = b64encode(b"".join([each for at, each in enumerate(node.hashes) if at not in shown]))
        yield b'{"amounts":%b,"hashes":"%b","shown":[' % (encode([*map(str, node.amounts)]), hashes)
        comma = b""
        for at in sorted(shown):
            if at in documents:
                leaf, salt, payload = self.index.document(node.keys[at])
                self.shown_keys.append(_decode_leaf(leaf).key)
                members = comma, at, leaf, salt.hex().encode(), payload, places.get(at, b"")
                yield b'%b{"at":%d,"leaf":%b,"salt":"%b","data":%b%b}' % members
            else:
                yield comma + encode({"at": at, "key": node.keys[at].hex(), "tag": node.tags[at].hex()})
            comma = b","
        yield b"]}\n"

    def _places(self, node: Bucket, documents: range) -> Generator[bytes, None, dict[int, bytes]]:
        """Return inclusion paths for the documents written before the table required signed writes.

        The result maps positions in `node` to JSON fragments. Yields b"" wherever the caller may pause.
        """
        if not self.signed_since_seq:
            return {}
        older = {}
        for at in documents:
            revision = self.view.get(self.table, _decode_leaf(self.index.document(node.keys[at])[0]).key)
            if revision is not None and revision.seq < self.signed_since_seq:
                older[at] = revision
            yield b""
        leaves, revisions = PlacedLeaves(), sorted(older.values(), key=attrgetter("seq"))
        while leaves.place(self.journal, revisions):
            yield b""
        return {
            at: b',"place":' + encode(leaves.under(self.journal, each, self.view.seq + 1).place)
            for at, each in older.items()
        }


def _inner(node: Inner) -> bytes:
    children = node.children
    counts, sums, hashes = zip(*children.values(), strict=True)
    members = {"prefix": node.prefix, "digits": "".join(children), "counts": counts}
    return encode({**members, "sums": [*map(str, sums)], "hashes": b"".join(hashes)}) + b"\n"


def _neighbours(path: str, bounds: KeyRange, within: slice) -> set[int]:
    """Return the positions of the entries just before and after each bound of a range.

    Only bounds inside the index leaf (bucket) at `path` count. `within` selects its entries in the range.
    """
    ends = (bounds.low, within.start), (bounds.high, within.stop)
    return {at for bound, end in ends if cuts(bound, path) for at in (end - 1, end)}
