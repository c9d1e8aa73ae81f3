"""Carry the proofs of an erasure list over to a later checkpoint, without a request for each."""

from __future__ import annotations

import hashlib
from base64 import b64encode

from stele.format.limits import HASH_SIZE_BYTES
from stele.format.merkle import node_hash
from stele.verify import shape
from stele.verify.checkpoint import Checkpoint
from stele.verify.erasure_list import ErasureList, WritingBlock
from stele.verify.errors import VerificationError
from stele.verify.merkle import leaf_hash, verify_inclusion
from stele.verify.proof_shape import ShownErasure


class ReusedProofs:
    """The entries of an earlier list, with paths to `checkpoint`. `last` proves its last erasure there.

    The path of an earlier block never changes below the level where it joins the path of `last`, and above
    that level the two paths are equal. Raises VerificationError if `last` is not in the checkpoint.
    """

    def __init__(self, earlier: ErasureList, last: WritingBlock, checkpoint: Checkpoint) -> None:
        self._erasures = {each.header.seq: each for each in earlier.erasures}
        self._written = {each.seq: each for each in earlier.written}
        self._last_seq, self._checkpoint = last.seq, checkpoint
        self._upper_paths: dict[int, list[bytes]] = {}
        node = shape.decode_hex(last.hash, HASH_SIZE_BYTES, "hash")
        path = list(shape.decode_hashes(last.path, "path"))
        verify_inclusion(node, last.seq, checkpoint.size, path, checkpoint.root)
        for level in range(last.seq.bit_length()):
            place = last.seq >> level
            if place & 1:
                sibling = path.pop(0)
                self._upper_paths[level] = [node, *path]
                node = node_hash(sibling, node)
            elif (place + 1) << level < checkpoint.size:
                node = node_hash(node, path.pop(0))

    def erasure(self, seq: int) -> ShownErasure | None:
        """The proof of an erasure; None if it must be fetched."""
        found = self._erasures.get(seq)
        if found is None or hashlib.sha256(shape.canonical(found.info)).hexdigest() != found.header.info:
            return None
        block = self._carried(WritingBlock(seq, leaf_hash(shape.canonical(found.header)).hex(), found.path))
        return None if block is None else ShownErasure(found.header, found.info, block.path)

    def written(self, seq: int) -> WritingBlock | None:
        """The proof of a block that wrote erased contents; None if it must be fetched."""
        return self._carried(self._written[seq]) if seq in self._written else None

    def _carried(self, block: WritingBlock) -> WritingBlock | None:
        if block.seq >= self._last_seq:
            return None
        level = (block.seq ^ self._last_seq).bit_length() - 1
        try:
            path = [*shape.decode_hashes(block.path, "path")[:level], *self._upper_paths[level]]
            leaf = shape.decode_hex(block.hash, HASH_SIZE_BYTES, "hash")
            verify_inclusion(leaf, block.seq, self._checkpoint.size, path, self._checkpoint.root)
        except VerificationError:
            return None  # The entry is damaged.
        return WritingBlock(block.seq, block.hash, b64encode(b"".join(path)).decode())
