"""Ion hashes, digests and proofs against those that Amazon QLDB and its drivers published."""

import base64
import hashlib
from typing import Any

import pytest

from stele.qldb import commit_digest, tree
from stele.qldb.errors import InvalidIon
from stele.qldb.ion import read_binary, read_text, write_binary, write_text
from stele.qldb.ion_hash import ion_hash, serialize
from tests.vectors import load

QLDB = load("qldb-vectors")


def decode(text: str) -> bytes:
    return base64.b64decode(text, validate=True)


def decode_all(texts: list[str]) -> list[bytes]:
    return [decode(text) for text in texts]


@pytest.mark.parametrize("case", QLDB["ion_hash"], ids=lambda case: case.get("ion", "binary")[:24])
def test_ion_hash(case: dict[str, str]) -> None:
    value = read_text(case["ion"]) if "ion" in case else read_binary(bytes.fromhex(case["ion_binary_hex"]))
    for same in (value, read_binary(write_binary(value)), read_text(write_text(value))):
        assert serialize(same).hex() == case.get("serialized_hex", serialize(same).hex())
        assert ion_hash(same) == decode(case["sha256"])


@pytest.mark.parametrize("case", QLDB["dot"])
def test_dot(case: dict[str, str]) -> None:
    left, right = decode(case["a"]), decode(case["b"])
    assert tree.dot(left, right) == tree.dot(right, left) == decode(case["dot"])


@pytest.mark.parametrize("case", QLDB["journal"]["trees"], ids=lambda case: f"{case['blocks']} blocks")
def test_journal_tree(case: dict[str, Any]) -> None:
    size = case["blocks"]
    hashes = [hashlib.sha256(bytes([index])).digest() for index in range(size)]

    def read(level: int, index: int) -> bytes:
        return tree.root(hashes[index << level : (index + 1) << level])

    assert tree.root(hashes) == tree.root_of(size, read) == decode(case["digest"])
    for index, proof in case["proofs"].items():
        assert tree.path(hashes, int(index)) == tree.path_of(int(index), size, read) == decode_all(proof)


@pytest.mark.parametrize("case", QLDB["revision"], ids=lambda case: case["name"])
def test_revision(case: dict[str, str]) -> None:
    metadata, data = ion_hash(read_text(case["metadata"])), ion_hash(read_text(case["data"]))
    assert (metadata, data) == (decode(case["metadata_hash"]), decode(case["data_hash"]))
    assert tree.dot(metadata, data) == decode(case["hash"])


@pytest.mark.parametrize("case", QLDB["block"], ids=lambda case: case["name"])
def test_block(case: dict[str, Any]) -> None:
    entries = decode_all(case["entriesHashList"])
    assert tree.root(entries) == decode(case["entriesHash"])
    assert tree.dot(tree.root(entries), decode(case["previousBlockHash"])) == decode(case["blockHash"])
    if "transactionInfo" in case:
        assert ion_hash(read_text(case["transactionInfo"])) == entries[3]


@pytest.mark.parametrize("case", QLDB["proof"], ids=lambda case: f"{case['name']}, tip {case['tip']}")
def test_proof(case: dict[str, Any]) -> None:
    assert tree.follow(decode(case["leaf"]), decode_all(case["proof"])) == decode(case["digest"])


@pytest.mark.parametrize("case", QLDB["statement_digest"], ids=lambda case: case["statement"][:30])
def test_statement_digest(case: dict[str, str]) -> None:
    assert commit_digest.statement_digest(case["statement"], []) == decode(case["digest"])


@pytest.mark.parametrize("case", QLDB["commit_digest"], ids=lambda case: case["transactionId"])
def test_commit_digest(case: dict[str, Any]) -> None:
    digest = commit_digest.begin(case["transactionId"])
    for each in case["statements"]:
        digest = commit_digest.add_statement(digest, each["statement"], map(read_text, each["parameters"]))
    assert digest == decode(case["digest"])


@pytest.mark.parametrize("case", QLDB["hostile_ion"], ids=lambda case: case["hex"][-12:])
def test_hostile_ion_is_refused(case: dict[str, str]) -> None:
    with pytest.raises(InvalidIon):
        read_binary(bytes.fromhex(case["hex"]))
