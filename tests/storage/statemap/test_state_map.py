"""The state map against its definition: any rows, in any batches, also when buckets split."""

from __future__ import annotations

import base64
import random
from collections.abc import Sequence

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from chaos.simulation.disk import Fate, SimulatedDisk
from stele.format import state_map
from stele.format.state_map import EMPTY, pack_row
from stele.verify import state_map as verifier
from stele.verify.errors import InvalidProof, Malformed, VerificationError
from stele.verify.state_map import StateRow, verify_state
from storage import limits
from storage.rows import Sealed
from storage.statemap.nodes import NodeCache, lay_out
from storage.statemap.state_map import StateMap
from storage.statemap.stored import POSITIONS_END, checked_part, load_tree, rows_of
from tests.storage.driver import Driver
from tests.storage.near import as_json, stored_nodes

HASH = 32


class Rows:
    """A map on a disk in memory: `put` a batch of rows, as a seal does."""

    def __init__(self, cache_size_bytes: int = 1 << 20) -> None:
        self.disk = SimulatedDisk(random.Random(1), lambda synced, deletes: Fate.DONE)
        self.cache = NodeCache(cache_size_bytes)
        self.map = StateMap(self.disk, 1, self.cache)
        self.rows: dict[bytes, bytes] = {}

    def put(self, rows: Sequence[bytes]) -> None:
        newest = {row[:HASH]: row for row in rows}
        self.map.stage(list(newest.values()))
        self.seal(newest)

    def seal(self, newest: dict[bytes, bytes]) -> None:
        """Of what is staged."""
        self.rows |= newest
        self.map.seal().add_to(batch := self.disk.batch())
        self.disk.write(batch)
        self.cache.evict()

    def restart(self) -> None:
        """Load the map from its rows, and check its root, as a start after a kill does."""
        self.cache.drop(list(self.cache.rows))
        tree = load_tree(self.disk, "sample", 1, Sealed(1, b"", self.map.root))
        self.map = StateMap(self.disk, 1, self.cache, tree)

    def stored(self) -> dict[int, bytes]:
        return stored_nodes(self.disk, 1)

    def proof(self, key_hash: bytes) -> dict[str, object]:
        return as_json(self.map.proof(key_hash))

    def expected(self, key_hash: bytes) -> StateRow | None:
        row = self.rows.get(key_hash)
        return None if row is None else StateRow(*state_map.unpack_rows(row)[0][1:])


def test_siblings_without_rows_are_left_out() -> None:
    """A proof has one form."""
    rows = Rows()
    rows.put(near(3, 20))
    for key_hash in [next(iter(rows.rows)), bytes(HASH)]:
        proof = rows.map.proof(key_hash)
        whole = as_json(proof) | {"siblings": base64.b64encode(b"".join(proof.siblings)).decode()}
        del whole["empty"]
        with pytest.raises(Malformed, match="siblings"):
            verify_state(whole, key_hash, rows.map.root)
        assert verify_state(as_json(proof), key_hash, rows.map.root) == rows.expected(key_hash)


def near(seed: int, count: int) -> list[bytes]:
    """Rows of one bucket, some of them closer together still, so that splits go deep."""
    chosen = random.Random(seed)
    prefixes = [bytes(3), bytes(5), b"\0\0\x0f\xff" * 4, bytes(20)]
    hashes = {(p := chosen.choice(prefixes)) + chosen.randbytes(HASH - len(p)) for _ in range(count)}
    return [row_of(each, chosen.randrange(5)) for each in sorted(hashes)]


def row_of(key_hash: bytes, version: int) -> bytes:
    return pack_row(key_hash, version, version * 3, bytes([version % 256]) * HASH)


_hashes = st.one_of(
    st.binary(min_size=HASH, max_size=HASH),
    st.binary(min_size=2, max_size=2).map(lambda tail: bytes(HASH - 2) + tail),
    st.binary(min_size=1, max_size=1).map(lambda tail: b"\xff" * (HASH - 1) + tail),
)
_batches = st.lists(st.lists(st.builds(row_of, _hashes, st.integers(0, 300)), max_size=40), max_size=6)


@pytest.mark.system
@settings(deadline=None, max_examples=60)
@given(_batches, st.lists(_hashes, max_size=4))
def test_any_batches_make_the_root_of_the_definition(batches: list[list[bytes]], others: list[bytes]) -> None:
    rows = Rows()
    for batch in batches:
        rows.put(batch)
        assert rows.map.root == state_map.state_root(list(rows.rows.values()))
        rows.restart()
    for key_hash in [*list(rows.rows)[:10], *others]:
        assert verify_state(rows.proof(key_hash), key_hash, rows.map.root) == rows.expected(key_hash)


@settings(deadline=None, max_examples=40)
@given(_batches, _batches)
def test_what_is_staged_shows_in_the_next_seal_only(
    sealed: list[list[bytes]], staged: list[list[bytes]]
) -> None:
    rows = Rows()
    for batch in sealed:
        rows.put(batch)
    root = rows.map.root
    for forgotten in (True, False):
        for batch in staged:
            rows.map.stage(batch)
            for row in [*batch[:3], *rows.rows.values()][:6]:
                key_hash = row[:HASH]
                assert verify_state(rows.proof(key_hash), key_hash, root) == rows.expected(key_hash)
        if forgotten:
            rows.map.forget()
            assert rows.map.staged_rows == 0
    assert rows.map.root == root
    rows.seal({row[:HASH]: row for batch in staged for row in batch})
    assert rows.map.root == state_map.state_root(list(rows.rows.values()))


@pytest.mark.parametrize("cache_size_bytes", [0, 1 << 20])
@pytest.mark.parametrize("top", [0, 1, 2, 3, 9])
def test_roots_proofs_and_rows_follow_the_documents_at_any_depth(
    monkeypatch: pytest.MonkeyPatch, top: int, cache_size_bytes: int
) -> None:
    """The key hashes share up to 31 bytes."""
    monkeypatch.setattr(limits, "STATE_TOP_LEVEL", top)
    rows, chosen = Rows(cache_size_bytes), random.Random(top + cache_size_bytes)
    stem = chosen.randbytes(HASH)
    hashes = [
        (stem[: chosen.choice((0, 0, 1, 3, 9, 31))] + chosen.randbytes(HASH))[:HASH] for _ in range(300)
    ]
    for version, count in enumerate((1, 20, 0, 150, 5, 150, 1, 300)):
        staged = [row_of(chosen.choice(hashes), version * 1_000 + n) for n in range(count)]
        rows.map.stage(staged[: count // 2])
        rows.map.stage(staged[count // 2 :])
        for key_hash in chosen.sample(hashes, 10):
            assert verify_state(rows.proof(key_hash), key_hash, rows.map.root) == rows.expected(key_hash)
        rows.seal({row[:HASH]: row for row in staged})
        assert rows.map.root == state_map.state_root(list(rows.rows.values()))
        laid_out: dict[int, bytes | bytearray] = {}
        lay_out(1, b"".join(sorted(rows.rows.values())), top, laid_out)
        assert rows.stored() == laid_out
        if version % 3 == 0:
            rows.restart()
    assert max(rows.map.proof(each).bucket_depth for each in hashes) > 248
    position, scrubbed = 0, []
    while position < POSITIONS_END:
        buckets, position = checked_part(rows.disk, 1, rows.map.tree, position)
        scrubbed += map(rows_of, buckets)
    assert b"".join(scrubbed) == b"".join(sorted(rows.rows.values()))


@pytest.mark.parametrize("top", [0, 1, 9])
def test_a_second_seal_in_one_batch_finds_the_rows_of_the_first(
    monkeypatch: pytest.MonkeyPatch, top: int
) -> None:
    """The cache has no room, and the disk has neither seal yet."""
    monkeypatch.setattr(limits, "STATE_TOP_LEVEL", top)
    rows, at_once, drawn = Rows(cache_size_bytes=0), Rows(), near(1, 300)
    at_once.put(drawn)
    rows.put(drawn[::30])
    assert not rows.cache.rows
    batch = rows.disk.batch()
    for part in (drawn[::2], drawn[1::2]):
        rows.map.stage(part)
        rows.map.seal().add_to(batch)
    rows.disk.write(batch)
    assert (rows.map.root, rows.stored()) == (at_once.map.root, at_once.stored())


@pytest.mark.parametrize("count", [11, 12, 13, 300, 2_000])
def test_full_buckets_split_by_the_rule(count: int) -> None:
    """One after the other or all at once: the tree is a function of the rows alone."""
    drawn = near(count, count)
    at_once, one_by_one = Rows(), Rows()
    at_once.put(drawn)
    chosen = random.Random(7)
    for start in range(0, count, 100):
        part = drawn[start : start + 100]
        chosen.shuffle(part)
        one_by_one.put(part)
    assert at_once.map.root == one_by_one.map.root == state_map.state_root(drawn)
    depths = set()
    for row in drawn[:: max(1, count // 50)]:
        absent = row[: HASH - 1] + bytes([row[HASH - 1] ^ 0x80])
        for key_hash in (row[:HASH], absent):
            proof = at_once.proof(key_hash)
            assert verify_state(proof, key_hash, at_once.map.root) == at_once.expected(key_hash)
            depths.add(proof["bucket_depth"])
    assert (max(int(str(depth)) for depth in depths) > 0) == (count > 12)


def test_the_verifier_replays_what_the_store_makes() -> None:
    """Two implementations, one of which the other never saw, over the same revisions."""
    ledger, chosen = bytes(range(16)), random.Random(5)
    rows, replay = Rows(), verifier.StateReplay(ledger.hex())
    assert replay.root() == rows.map.root == EMPTY
    for batch in range(8):
        changed = []
        for _ in range(200):
            key, version = f"k{chosen.randrange(500)}", batch
            hashed = state_map.key_hash(ledger, "cars@1", key)
            assert hashed == verifier.place_of(ledger.hex(), "cars@1", key)
            leaf = chosen.randbytes(HASH)
            changed.append(pack_row(hashed, version, batch, leaf))
            replay.put("cars@1", key, StateRow(version, batch, leaf))
        rows.put(changed)
        assert replay.root() == rows.map.root


def test_the_tree_is_rebuilt_from_the_buckets(driver: Driver) -> None:
    for n in range(30):
        driver.one(driver.transact(*(driver.put("cars", f"k{n}-{i}", {}) for i in range(20))))
        if n % 7 == 0:
            driver.one(driver.seal())
    driver.one(driver.seal())
    root = driver.store.machine.ledgers["sample"].map.root
    driver.reopen()
    assert driver.store.machine.ledgers["sample"].map.root == root


@pytest.mark.parametrize("count", [3, 500])
def test_no_changed_proof_is_accepted(count: int) -> None:
    rows = Rows()
    rows.put(near(1, count))
    chosen = random.Random(count)
    key_hash = next(iter(rows.rows))
    honest = rows.proof(key_hash)
    siblings = base64.b64decode(str(honest["siblings"]))
    for _ in range(300):
        altered = dict(honest)
        match chosen.randrange(6):
            case 0:
                altered["rows"] = flipped(str(honest["rows"]), chosen)
            case 1 if siblings:
                altered["siblings"] = flipped(str(honest["siblings"]), chosen)
            case 2:
                altered["bucket_depth"] = chosen.randrange(300)
            case 3 if siblings:
                place = chosen.randrange(len(siblings) // HASH) * HASH
                altered["siblings"] = base64.b64encode(siblings[:place] + siblings[place + HASH :]).decode()
            case 4 if "empty" in honest:
                altered["empty"] = flipped(str(honest["empty"]), chosen)
            case _:
                packed = base64.b64decode(str(honest["rows"]))
                place = chosen.randrange(len(packed) // 80) * 80
                altered["rows"] = base64.b64encode(packed[:place] + packed[place + 80 :]).decode()
        if altered != honest:
            with pytest.raises(VerificationError):
                verify_state(altered, key_hash, rows.map.root)
    elsewhere = bytes([key_hash[0] ^ 0x80]) + key_hash[1:]
    if honest["bucket_depth"]:
        with pytest.raises((InvalidProof, Malformed)):
            verify_state(honest, elsewhere, rows.map.root)
    else:
        assert verify_state(honest, elsewhere, rows.map.root) is None


def flipped(text: str, chosen: random.Random) -> str:
    """One character of the base64 text changed: also the bits at its end that carry nothing."""
    place = chosen.randrange(len(text))
    other = chosen.choice("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/=\n")
    return text[:place] + other + text[place + 1 :]


@pytest.mark.parametrize(
    "wrong",
    [
        {"bucket_depth": 0},
        {"bucket_depth": 18},
        {"bucket_depth": 21},
        {"bucket_depth": 258},
        {"bucket_depth": -20},
        {"rows": "A" * 1_284},
        {"rows": "AAAA"},
        {"rows": None},
        {"siblings": "A" * 16_388},
        {"siblings": "AAAA"},
        {"siblings": ["A" * 43 + "="] * 30},
        {"empty": "AAAAAA=="},
        {"empty": "////"},
        {"empty": "/////w=="},
        {"empty": "AAAAAAAAAAA="},
        {"empty": ""},
        {"empty": "A" * 68},
        {"empty": 7},
        {"more": 1},
    ],
    ids=str,
)
def test_proofs_out_of_bounds_are_malformed(wrong: dict[str, object]) -> None:
    rows = Rows()
    rows.put([row_of(bytes(HASH), 1), *near(4, 20)])
    with pytest.raises(Malformed):
        verify_state(rows.proof(bytes(HASH)) | wrong, bytes(HASH), rows.map.root)
