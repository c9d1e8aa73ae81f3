"""All seals are checked in one descent, in bounded memory, and the earliest wrong one is named."""

import random
from collections import Counter
from hashlib import sha256
from types import SimpleNamespace

import msgspec
import pytest

from stele.verify import state_replay, state_tree
from stele.verify.chain import Chain
from stele.verify.errors import Mismatch
from stele.verify.export import ExportVerifier, verify_export
from stele.verify.state_map import StateReplay, StateRow, place_of
from stele.verify.store import StateDamaged, Store
from stele.verify.withheld import LateErasure
from storage.statemap.nodes import NodeCache
from storage.statemap.state_map import StateMap
from tests.verify.journal import LEDGER, VERIFIER, Journal, Write

TABLE = "t@1"
WAITING = 200
KEYS_FOR_BATCHES = 2_000


@pytest.fixture(autouse=True)
def small_batches(monkeypatch):
    monkeypatch.setattr(state_replay, "WAITING_CHANGES_MAX", WAITING)


class Model:
    """Writes to a replay, and takes the roots of its seals from the map that nodes use."""

    def __init__(self, keys=KEYS_FOR_BATCHES, on_wrong_seal=None):
        self.store, self.on_wrong_seal = Store(), on_wrong_seal
        self.map = StateMap(SimpleNamespace(get_many=lambda keys: [None] * len(keys)), 1, NodeCache(1 << 30))
        self.seq, self.newest = 0, {}
        self.resume()
        self.put(*range(keys))
        self.seal()
        self.replay.root()

    def resume(self):
        self.replay = StateReplay(LEDGER.hex(), self.store, self.on_wrong_seal)

    def put(self, *keys):
        rows = []
        for key in map(str, keys):
            version, prev_seq = self.newest.get(key, (0, None))
            self.newest[key] = version + 1, self.seq
            if self.replay.is_resumed:
                self.replay.expect(SimpleNamespace(table=TABLE, key=key, version=version, prev_seq=prev_seq))
            row = StateRow(version, self.seq, sha256(f"{key} {version}".encode()).digest())
            self.replay.put(TABLE, key, row)
            place = place_of(LEDGER.hex(), TABLE, key)
            rows.append(place + version.to_bytes(8) + self.seq.to_bytes(8) + row.leaf_hash)
        self.map.stage(rows)

    def seal(self, claimed=None):
        self.seq += 1
        self.map.seal()
        self.replay.seal(self.seq, claimed or self.map.root)
        return self.seq, self.map.root, claimed


@pytest.mark.parametrize("keys", [0, KEYS_FOR_BATCHES])
@pytest.mark.parametrize("is_resumed", [False, True])
def test_exactly_the_wrong_seals_are_found(keys, is_resumed):
    draw, found, wrong = random.Random(keys), [], []
    model = Model(keys, lambda *seal: found.append(seal))
    if is_resumed:
        model.resume()
    for number in range(400):
        count = 450 if number % 97 == 0 else draw.choice([0, 1, 1, 30])
        model.put(*(draw.choice(["hot", draw.randrange(8_000)]) for _ in range(count)))
        # An earlier root is wrong only if the map has changed since.
        if (seal := model.seal(model.map.root if number % 7 == 0 else None))[2] not in (None, seal[1]):
            wrong.append(seal)
    model.put("unsealed")
    model.map.seal()
    assert model.replay.root() == model.map.root
    assert found == wrong != []
    assert model.replay.rows == len(model.newest)
    assert model.replay.checked_row(TABLE, "hot").version + 1 == model.newest["hot"][0]


def test_a_page_below_the_runs_is_written_once(monkeypatch):
    model, written, write = Model(), Counter(), Store.write
    monkeypatch.setattr(
        Store, "write", lambda store, at, page: written.update([at]) or write(store, at, page)
    )
    for first in range(0, 4_000, 20):
        model.put(*range(first, first + 20))
        model.seal()
    assert not written
    model.replay.root()
    above_runs = 1 + 1 + 4 + 16 + 64
    assert sum(count > 1 for count in written.values()) == above_runs < len(written) / 2


@pytest.mark.parametrize("keys", [0, KEYS_FOR_BATCHES])
@pytest.mark.parametrize("written", [[], ["hot"]])
def test_neither_seals_nor_a_hot_key_are_loaded_at_once(monkeypatch, keys, written):
    model, loaded, fill = Model(keys), [0], state_tree._fill
    monkeypatch.setattr(state_tree, "_fill", lambda *given: loaded.append(len(given[1])) or fill(*given))
    for _ in range(4 * WAITING):
        model.put(*written)
        model.seal()
        assert len(model.replay._seals) < WAITING
    assert model.replay.root() == model.map.root
    assert max(loaded) < 2 * WAITING


@pytest.mark.parametrize("fault", ["version", "new key", "node above the runs", "bucket"])
def test_batches_check_a_resumed_map(fault):
    model = Model()
    _, page = msgspec.msgpack.decode(model.store.read(model.store.extents["state"].pages[0]))
    hashes, children = msgspec.msgpack.decode(model.store.read(page))
    if fault == "version":
        model.newest["7"] = 2, 0
    elif fault == "new key":
        del model.newest["7"]
    elif fault == "bucket":
        leaf_hash = sha256(b"7 0").digest()
        model.store._pages[:] = [each.replace(leaf_hash, bytes(32)) for each in model.store._pages]
    else:
        model.store.write(page, msgspec.msgpack.encode((hashes[::-1], children)))
    model.resume()
    model.put(*range(3 * WAITING))
    with pytest.raises(StateDamaged, match="contradicts the state root"):
        model.replay.root()


def test_no_root_follows_a_wrong_seal():
    model = Model(1)
    model.seal(bytes(32))
    for _ in range(2):
        with pytest.raises(Mismatch, match="block 2: state root"):
            model.replay.root()
        model.seal()


def test_no_root_follows_a_failed_descent(monkeypatch):
    model = Model(1)
    model.put("a")
    model.seal()
    with monkeypatch.context() as patch:
        patch.setattr(Store, "write", lambda *_: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            model.replay.root()
    with pytest.raises(StateDamaged, match="interrupted"):
        model.replay.root()


def wrongly_sealed():
    """Blocks 3 and 5 have wrong state roots, and the last seal is right."""
    journal = Journal()
    table = journal.create_table("t")
    for key, state_root in ("a", b"1" * 32), ("b", b"2" * 32), ("c", None):
        journal.append([Write(table, key, {})])
        journal.seal(state_root=state_root)
    return journal


def cut_off(lines):
    yield from lines[:-1]
    raise ConnectionError


LATER_FAULTS = {
    "broken connection": cut_off,
    "none": lambda lines: lines,
    "altered block": lambda lines: [*lines[:-2], lines[-2].replace(b'"c"', b'"d"'), lines[-1]],
    "unknown form": lambda lines: [*lines[:-1], lines[-1].replace(b'"seal"', b'"newer"')],
    "missing block": lambda lines: lines[:-1],
    "further block": lambda lines: [*lines, lines[-1]],
}


@pytest.mark.parametrize("fault", LATER_FAULTS.values(), ids=LATER_FAULTS)
def test_the_earliest_wrong_block_is_named(fault):
    with pytest.raises(Mismatch, match="block 3: state root"):
        verify_export(fault(wrongly_sealed().export()), VERIFIER)


def test_a_full_disk_does_not_hide_a_later_fault(monkeypatch):
    def full(*_):
        raise OSError("no space")

    monkeypatch.setattr(state_tree.ReplayedMap, "insert", full)
    with pytest.raises(Mismatch, match="block 6: "):
        verify_export(LATER_FAULTS["altered block"](wrongly_sealed().export()), VERIFIER)


def test_seals_are_deferred_only_on_request():
    journal = wrongly_sealed()
    chain, verifier, lines = Chain(LEDGER.hex(), journal.name), ExportVerifier(VERIFIER), journal.export()
    for take, first in (chain.append, 1), (verifier.feed, 0):
        for line in lines[first:4]:
            take(line)
        with pytest.raises(Mismatch, match="block 3: state root"):
            take(lines[4])


def test_a_seal_before_a_late_erasure_is_checked():
    journal = Journal()
    table = journal.create_table("t")
    journal.append([Write(table, "a", {})])
    journal.seal()
    verifier = ExportVerifier(VERIFIER, defers_seals=True)
    for line in journal.export():
        verifier.feed(line)
    verifier.finish()
    journal.seal(state_root=bytes(32))
    seq = journal.erase(table, "a", 0)
    late = LateErasure(seq=2, erased_by=seq, block_hash=sha256(b"\0" + journal.headers[seq]).hexdigest())
    with pytest.raises(Mismatch, match="block 4: state root"):
        verifier.check_late([late], journal.export)
