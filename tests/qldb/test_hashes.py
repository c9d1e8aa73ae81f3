"""QLDB's hashes, derived from their definitions. tests/vectors has the published ones."""

import re
from hashlib import sha256

import pytest

from stele.qldb import commit_digest, tree
from stele.qldb.ion import read_text
from stele.qldb.ion_hash import ion_hash
from tests.qldb.samples import SERIALIZED


def hashed(hex_text):
    return sha256(bytes.fromhex(hex_text)).digest()


@pytest.mark.parametrize("text", SERIALIZED)
def test_ion_hash(text):
    assert ion_hash(read_text(text)) == hashed(SERIALIZED[text])


def test_a_struct_has_the_sorted_hashes_of_its_fields():
    fields = b"".join(sorted([hashed("0b70610e 0b20010e"), hashed("0b70620e 0b20020e")]))
    escaped = re.sub(b"(?=[\x0b\x0c\x0e])", b"\x0c", fields)
    for text in ("{a: 1, b: 2}", "{b: 2, a: 1}"):
        assert ion_hash(read_text(text)) == hashed(f"0b d0 {escaped.hex()} 0e")


def test_hashes_are_ordered_as_signed_bytes_from_the_end():
    smaller, larger = b"\x7f" * 30 + b"\x80\x05", b"\x00" * 30 + b"\x01\x05"
    assert tree.dot(smaller, larger) == tree.dot(larger, smaller) == sha256(smaller + larger).digest()


def test_an_odd_leaf_moves_up_unchanged():
    a, b, c = hashed("01"), hashed("02"), hashed("03")
    assert tree.root([a, b, c]) == tree.dot(tree.dot(a, b), c) == tree.follow(b, [a, c])
    assert tree.path([a, b, c], 1) == [a, c]


def test_a_commit_digest_covers_id_statement_and_parameters():
    expected = tree.dot(hashed("0b 80 74 0e"), tree.dot(hashed("0b 80 3f 0e"), hashed("0b 20 07 0e")))
    assert commit_digest.add_statement(commit_digest.begin("t"), "?", [read_text("7")]) == expected
