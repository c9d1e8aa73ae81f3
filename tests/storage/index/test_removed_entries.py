"""An index as of an earlier block: what it shows, and how many blocks it reads."""

from __future__ import annotations

from random import Random

import pytest

from storage import keys
from storage.commands import Erase
from storage.index import removed_entries
from tests.storage.index.replica import LEDGER, TABLE, Replica, read


def indexed():
    replica = Replica()
    replica.apply(replica.create_index("by_n", "n"))
    replica.apply(replica.build("by_n"))
    return replica


def erase(replica, key, versions=None):
    tx = replica.random.randbytes(16)
    replica.apply(Erase(LEDGER, TABLE, key, versions, "a request", tx, replica.now, "tester"))


def append(replica, prefix, count):
    replica.apply(*[replica.write((f"{prefix}{each}", {"n": each})) for each in range(count)])
    return replica.state.size - 1


def check(replica, view):
    assert read(view, "by_n") == [key for _, _, key in replica.expected(("n",), view.seq)]


def blocks_read(replica, seq):
    """Checks the index as of a block, and counts the blocks whose keys were needed."""
    view, seqs, block = replica.view(seq), set(), keys.block
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(keys, "block", lambda ledger, seq: seqs.add(seq) or block(ledger, seq))
        assert view.hold_former_index(replica.view(), TABLE, "by_n", 10_000) is True
    check(replica, view)
    return len(seqs)


@pytest.mark.parametrize("later", [20, 200])
def test_the_search_ends_at_the_oldest_correction(later):
    replica = indexed()
    seq = append(replica, "a", 5)
    append(replica, "b", later)
    erase(replica, "a0")
    assert blocks_read(replica, seq) == 0
    replica.apply(replica.write(("a1", {"n": 9}), ("a2", None), ("a3", None)))
    replica.apply(replica.write(("a2", {"n": 7})))
    assert blocks_read(replica, seq) <= 4


@pytest.mark.parametrize("later", [20, 200])
def test_new_documents_and_erasures_need_no_further_block(later):
    replica = indexed()
    seq = append(replica, "a", 5)
    replica.apply(replica.write(("a1", {"n": 9}), ("a2", {"n": 8})))
    append(replica, "b", later)
    assert blocks_read(replica, seq) > later
    erase(replica, "a0")
    erase(replica, "a1")
    append(replica, "c", later)
    assert blocks_read(replica, seq) == 0
    table = replica.state.tables[TABLE]
    kept = removed_entries.departures_of(replica.disk, table, table.indexes["by_n"], seq)
    assert [key for _, key in kept.places(b"", b"", seq, descending=False)] == ["a2"]


@pytest.mark.parametrize("seed", range(12))
def test_open_and_new_views_show_what_a_scan_shows(seed, monkeypatch):
    monkeypatch.setattr(removed_entries, "_RELOADED_BLOCKS_MAX", 2 + seed)
    dice, replica, views = Random(seed), indexed(), []
    first_seq = replica.state.size - 1
    for step in range(100):
        names = [f"k{each}" for each in range(step // 8, step // 8 + 6)]
        if dice.random() < 0.3:
            erase(replica, dice.choice(names), dice.choice([None, (0,), (1,), (2,), (3,)]))
        else:
            documents = [None, {"n": 0}, {"n": 0}, {"n": 1}, {"n": 2}]
            replica.apply(replica.write(*[(key, dice.choice(documents)) for key in dice.choices(names, k=2)]))
        view = replica.view(dice.randrange(first_seq, replica.state.size))
        for _ in range(dice.choice([0, 1, 200])):
            if view.hold_former_index(replica.view(), TABLE, "by_n", 2) is True:
                views.append(view)
                break
        for each in views[-3:]:
            check(replica, each)
    assert len(views) > 20
