"""A damaged bucket or page of the state map is found, and never gives a wrong root or proof."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing, suppress
from itertools import islice
from pathlib import Path

import pytest

from stele.format.state_map import BUCKET_HEAD_SIZE_BYTES, ROW_SIZE_BYTES, key_hash, state_root, unpack_rows
from stele.verify.state_map import StateRow, verify_state
from storage import keys
from storage.apply import seal as sealing
from storage.check import fsck
from storage.check.fsck import unsealed
from storage.database import directory
from storage.database.disk import Disk
from storage.database.engine import Engine
from storage.errors import InvariantBroken
from storage.statemap.nodes import BUCKET, GROUP_AT, GROUP_SIZE_BYTES, HEADS, PAGE_SIZE_BYTES, name_of
from storage.statemap.tree import level_of
from tests.storage.driver import Driver
from tests.storage.near import LEDGER, Replica, as_json, commands_of, moved_near, near, stored_nodes

HEAD = BUCKET_HEAD_SIZE_BYTES
STEPS = [list(range(200))]
NUMBER = 1
TOP = 9

Nodes = dict[int, bytes]
Damage = Callable[[Nodes], dict[int, bytes | None]]
Choice = Callable[[int, bytes], bool]

BUCKETS: dict[str, Choice] = {
    "upper bucket": lambda node, row: row[0] == BUCKET and level_of(node) < TOP,
    "deep bucket": lambda node, row: row[0] == BUCKET and level_of(node) > TOP + 2,
}
PAGES: dict[str, Choice] = {
    "top page": lambda node, row: is_long_page(row) and level_of(node) == TOP,
    "deep page": lambda node, row: is_long_page(row) and level_of(node) > TOP,
}
ROWS = BUCKETS | PAGES | {"short page": lambda _, row: row[0] != BUCKET and len(row) == GROUP_SIZE_BYTES}


def is_long_page(row: bytes) -> bool:
    return row[0] != BUCKET and len(row) == PAGE_SIZE_BYTES


def with_byte(row: bytes, at: int, value: int) -> bytes:
    return row[:at] + bytes([value]) + row[at + 1 :]


def flipped(row: bytes, at: int) -> bytes:
    return with_byte(row, at, row[at] ^ 1)


def group_of(page: bytes, *, is_inner: bool) -> int:
    return next(at for at in GROUP_AT if bool(page[at]) == is_inner)


ROW_CHANGES: dict[str, Callable[[bytes], bytes | None]] = {
    "missing": lambda _: None,
    "emptied": lambda _: b"",
    "one byte": lambda row: row[:1],
    "truncated": lambda row: row[:-1],
    "extended": lambda row: row + bytes(40),
    "zeroed": lambda row: bytes(len(row)),
    "another kind": lambda row: flipped(row, 0),
    "flipped second byte": lambda row: flipped(row, 1),
    "flipped bit": lambda row: flipped(row, 70),
}
BUCKET_CHANGES: dict[str, Callable[[bytes], bytes | None]] = {
    "without rows": lambda row: row[:HEAD],
    "a row less": lambda row: row[:-ROW_SIZE_BYTES],
    "a row twice": lambda row: row + row[-ROW_SIZE_BYTES:],
    "many times one row": lambda row: row[:HEAD] + row[-ROW_SIZE_BYTES:] * 20,
    "another order": lambda row: row[:HEAD] + row[-ROW_SIZE_BYTES:] + row[HEAD:-ROW_SIZE_BYTES],
}
GROUP_CHANGES: dict[str, Callable[[bytes], bytes | None]] = {
    "lost groups": lambda row: row[:GROUP_SIZE_BYTES],
    "zeroed group flag": lambda row: with_byte(row, group_of(row, is_inner=True), 0),
    "set group flag": lambda row: with_byte(row, group_of(row, is_inner=False), row[0]),
    "flipped bit in a group": lambda row: flipped(row, group_of(row, is_inner=True) + 70),
}


def changing(is_chosen: Choice, change: Callable[[int, bytes], dict[int, bytes | None]]) -> Damage:
    """Damage the longest of the chosen rows."""

    def damage(nodes: Nodes) -> dict[int, bytes | None]:
        return change(
            *max((each for each in nodes.items() if is_chosen(*each)), key=lambda each: len(each[1]))
        )

    return damage


def not_split(nodes: Nodes) -> dict[int, bytes | None]:
    """A bucket with all rows below a page replaces the page."""
    node = next(each for each, row in nodes.items() if ROWS["short page"](each, row))
    rows = b"".join(nodes.get(child, b"")[HEAD:] for child in range(4 * node, 4 * node + 4))
    return {node: HEADS[level_of(node)] + rows}


READ_DAMAGES: dict[str, Damage] = {
    f"{place}: {name}": changing(is_chosen, lambda node, row, change=change: {node: change(row)})
    for places, changes in ((ROWS, ROW_CHANGES), (BUCKETS, BUCKET_CHANGES), (PAGES, GROUP_CHANGES))
    for place, is_chosen in places.items()
    for name, change in changes.items()
} | {
    "upper bucket: moved": changing(BUCKETS["upper bucket"], lambda node, row: {node: None, node ^ 1: row}),
    "deep bucket: moved": changing(BUCKETS["deep bucket"], lambda node, row: {node: None, node ^ 1: row}),
    "short page: not split": not_split,
    "upper bucket: all missing": dict.fromkeys,
}
"""Damage on the path of a document."""

DAMAGES: dict[str, Damage] = READ_DAMAGES | {
    "upper bucket: stray child": changing(BUCKETS["upper bucket"], lambda node, row: {4 * node: row}),
    "upper bucket: stray parent": changing(BUCKETS["upper bucket"], lambda node, row: {node >> 2: row}),
    "deep bucket: stray child": changing(BUCKETS["deep bucket"], lambda node, row: {4 * node: row}),
    "deep page: stray row of an inner child": changing(
        PAGES["deep page"], lambda node, row: {4 * node + GROUP_AT.index(group_of(row, is_inner=True)): row}
    ),
    "deep page: flipped bit in an unused group": changing(
        PAGES["deep page"], lambda node, row: {node: flipped(row, group_of(row, is_inner=False) + 70)}
    ),
}


def damage_with(disk: Disk, damage: Damage) -> list[int]:
    """Returns the nodes whose rows were changed."""
    batch, changes = disk.batch(), damage(stored_nodes(disk, NUMBER))
    for node, row in changes.items():
        key = keys.state_node(NUMBER, node)
        batch.delete(key) if row is None else batch.put(key, row)
    disk.write(batch)
    return list(changes)


@pytest.fixture
def replica(monkeypatch: pytest.MonkeyPatch) -> Replica:
    """A running replica that has no row in its cache."""
    monkeypatch.setattr(sealing, "_packed", near)
    made = Replica()
    for command in commands_of(made, STEPS):
        made.apply(command)
    made.restart()
    return made


def served(replica: Replica) -> bool:
    """Check that each proof is true or refused. Returns whether all were served."""
    root, are_all_served = replica.state.map.root, True
    for (row,) in map(unpack_rows, sorted(replica.rows())[::4]):
        absent = row.key_hash[:31] + bytes([row.key_hash[31] ^ 1])
        for hashed, expected in ((row.key_hash, StateRow(*row[1:])), (absent, None)):
            try:
                proof = replica.state.map.proof(hashed)
            except InvariantBroken:
                are_all_served = False
            else:
                assert verify_state(as_json(proof), hashed, root) == expected
    return are_all_served


def never_sealed_wrongly(replica: Replica) -> None:
    """Stage new versions of some documents, and check that a seal fails or has the right root."""
    state_map, rows = replica.state.map, replica.rows()
    for at in range(0, len(rows), 10):
        changed = flipped(rows[at], ROW_SIZE_BYTES - 1)
        try:
            state_map.stage([changed])
        except InvariantBroken:
            state_map.forget()
        else:
            rows[at] = changed
            state_map.seal()
    assert state_map.root == state_root(rows)


@pytest.mark.system
@pytest.mark.parametrize("name", DAMAGES)
def test_the_scrub_finds_damage_and_no_root_or_proof_is_wrong(replica: Replica, name: str) -> None:
    damage_with(replica.disk, DAMAGES[name])
    with pytest.raises(InvariantBroken, match=r"state map node \d+/\d+ is not the one"):
        replica.scrub()
    # A proof needs neither the hashes on its own path nor the groups beside that path.
    is_needed = name in READ_DAMAGES and not name.endswith(("page: flipped second byte", "set group flag"))
    assert not (served(replica) and is_needed)
    never_sealed_wrongly(replica)


@pytest.mark.parametrize("name", READ_DAMAGES)
def test_a_write_finds_damage_on_its_path(replica: Replica, name: str) -> None:
    damage_with(replica.disk, DAMAGES[name])
    with pytest.raises(InvariantBroken, match=r"state map node \d+/\d+ is not the one"):
        replica.state.map.stage(replica.rows())


@pytest.mark.parametrize("name", DAMAGES)
def test_a_start_finds_damage_in_what_it_hashes(replica: Replica, name: str) -> None:
    """A start hashes the upper buckets, and the first group of each top page."""
    root = replica.state.map.root
    damage_with(replica.disk, DAMAGES[name])
    place, change = name.split(": ")
    is_in_first_group = change not in (*GROUP_CHANGES, "truncated", "extended")
    if place == "upper bucket" or (place == "top page" and is_in_first_group):
        with pytest.raises(InvariantBroken, match="fsck names"):
            replica.restart()
    else:
        with suppress(InvariantBroken):
            replica.restart()
        assert replica.state.map.root == root


def test_a_start_finds_a_stray_row_above_the_buckets(replica: Replica) -> None:
    damage_with(replica.disk, DAMAGES["upper bucket: stray parent"])
    with pytest.raises(InvariantBroken, match="fsck names"):
        replica.restart()


@pytest.mark.system
def test_fsck_names_each_damaged_row(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sealing, "_packed", near)
    monkeypatch.setattr(unsealed, "key_hash", lambda *place: moved_near(key_hash(*place)))
    driver = Driver(tmp_path / "store")
    driver.create("cars")
    driver.apply(driver.transact(*(driver.put("cars", f"k{n}", {}) for n in range(200))), driver.seal())
    sound = stored_nodes(driver.store.engine, NUMBER)
    driver.store.close()
    assert fsck.check(driver.path).findings == []
    for name, damage in DAMAGES.items():
        with closing(Engine(driver.path / directory.STORE)) as engine:
            damage_with(engine, lambda nodes: dict.fromkeys(nodes) | sound)
            changed = damage_with(engine, damage)
        named = {each.where for each in fsck.check(driver.path).findings}
        assert named == {f"ledger 'sample' {name_of(node)}" for node in changed}, name


def test_a_ledger_without_a_seal_has_no_buckets() -> None:
    replica = Replica()
    for command in islice(commands_of(replica, []), 2):
        replica.apply(command)
    replica.restart()
    batch = replica.disk.batch()
    batch.put(keys.state_node(replica.machine.ledgers[LEDGER].number, 1), b"\2\0" + bytes(ROW_SIZE_BYTES))
    replica.disk.write(batch)
    with pytest.raises(InvariantBroken, match="nothing is sealed"):
        replica.restart()
