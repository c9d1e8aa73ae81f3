"""The tree of provable indexes, against a direct reading of its format."""

import random
from hashlib import sha256
from itertools import groupby

import pytest

from stele.format import index_tree
from stele.format.index_tree import Bucket, IndexTree, TreeDamaged, built, opened, root_of


def summary(entries):
    """Of sorted (key, amount, tag)."""
    if len(entries) <= 32:
        items = [a.to_bytes(32, signed=True) + sha256(b"\6" + tag + key).digest() for key, a, tag in entries]
        hashed = b"\7" + b"".join(items)
    else:
        first, last = entries[0][0].hex(), entries[-1][0].hex()
        at = next(at for at in range(len(first)) if first[at] != last[at])
        hashed = b"\x08" + at.to_bytes(2) + first[:at].encode()
        for digit, group in groupby(entries, lambda each: int(each[0].hex()[at], 16)):
            hashed += bytes([digit]) + summary(list(group))
    total = sum(amount for _, amount, _ in entries)
    return len(entries).to_bytes(8) + total.to_bytes(32, signed=True) + sha256(hashed).digest()


def expected_root(entries):
    return sha256(b"\x09" + (summary(entries) if entries else b"")).digest()


def some_key(chance):
    stem = chance.choice([b"", b"\x11", b"\x11" * 9, b"\x11" * 8 + b"\x12", b"\xff\xff"])
    return stem + bytes(chance.choices(b"\x01\x10\x11\x1f\xf1\xff", k=chance.randint(0, 4))) + b"\0"


@pytest.mark.system
@pytest.mark.parametrize("seed", range(8))
def test_any_history_gives_the_tree_of_its_entries(seed, monkeypatch):
    chance, stored, model = random.Random(seed), {}, {}
    monkeypatch.setattr(index_tree, "_BUILT_AT_ONCE", chance.choice([7, 50]))
    tree = IndexTree(stored.get)
    for _ in range(30):
        kept, share = some_key(chance)[: chance.randint(1, 9)], chance.choice([0, 0.1, 0.9, 1])
        changes = {key: None for key in model if not key.startswith(kept) and chance.random() < share}
        for _ in range(chance.choice([0, 1, 30, 300])):
            entry = chance.randint(-(10**38), 10**38), chance.randbytes(32)
            changes[some_key(chance)] = entry if chance.random() < 0.9 else None
        tree.update(changes)
        model = {key: each for key, each in (model | changes).items() if each}
        entries = sorted((key, *each) for key, each in model.items())
        assert tree.root == expected_root(entries)
        if chance.random() < 0.6:
            stored |= tree.take_changed()
            assert sorted((path, row) for path, row in stored.items() if row) == sorted(built(entries))
        for _ in range(5):
            low, high = (some_key(chance)[: chance.randint(0, 14)] for _ in range(2))
            within = [each for each in entries if low <= each[0] and (not high or each[0] < high)]
            assert tree.total(low, high) == (len(within), sum(amount for _, amount, _ in within))
            nodes = [each for _, each in opened(tree.read, low, high, rows=True) if isinstance(each, Bucket)]
            assert [key for each in nodes for key in each.keys[each.within(low, high)]] == [
                e[0] for e in within
            ]


def test_keys_that_are_chosen_for_depth():
    texts = [("1" * depth + "2").ljust(510, "3") + "00" for depth in range(510)]
    entries = sorted((bytes.fromhex(each), 1, bytes(32)) for each in texts)
    stored = dict(built(entries))
    assert root_of(stored[""]) == expected_root(entries)
    assert len(list(opened(stored.get, entries[0][0], b""))) > 470
    tree = IndexTree(stored.get)
    tree.update({key: None for key, _, _ in entries})
    assert tree.take_changed() == dict.fromkeys(stored)


def test_a_missing_node_is_not_taken_for_an_empty_one():
    stored = dict(built((bytes([each, 0]), 1, bytes(32)) for each in range(1, 99)))
    del stored["1"]
    with pytest.raises(TreeDamaged):
        IndexTree(stored.get).update({b"\x11\0": None})
