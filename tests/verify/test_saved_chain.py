"""A replay that was kept goes on as if it had never ended, and is held against the journal in what counts."""

from __future__ import annotations

import hashlib
from typing import Any

import msgspec
import pytest

from stele.verify.chain import Chain
from stele.verify.errors import Malformed, Mismatch, VerificationError
from stele.verify.saved_chain import OtherVersion, head_of, mark, restored, saved, take_up
from stele.verify.state_map import place_of
from stele.verify.store import StateDamaged, Store
from tests.verify.journal import LEDGER, Journal, Write, sample, to_line
from tests.verify.test_state_proofs import node, split
from tests.verify.test_verify_seals import sealed

ID = LEDGER.hex()


def replayed(journal: Journal) -> tuple[Chain, list[bytes]]:
    """The chain after the journal's last block, a seal, and what was kept of it."""
    chain = Chain(ID, journal.name)
    lines = [to_line(block) for block in journal.blocks]
    for line in lines[:-1]:
        chain.append(line)
    at = mark(chain, 4711, bytes(32))
    chain.append(lines[-1])
    return chain, list(saved(chain, at))


def test_it_goes_on_as_if_it_had_never_ended() -> None:
    journal = sealed()
    chain, frames = replayed(journal)
    again, at = restored(frames, ID, journal.name)
    assert (at.size, at.offset_bytes) == (journal.size - 1, 4711)
    again.append(to_line(journal.blocks[-1]))
    assert again.tree.root() == chain.tree.root() == journal.root()
    assert (again.revisions, again.seals, again.next_seq) == (chain.revisions, chain.seals, chain.next_seq)
    assert again.history is not None
    assert chain.history is not None
    assert sorted(again.history.newest()) == sorted(chain.history.newest())

    people = next(table for table, _ in journal.newest if table.startswith("people@"))
    cattle = journal.create_table("cattle")
    journal.append([Write(people, "person-9", {"n": 2}), Write(cattle, "cow", {})])
    journal.seal()
    for served in journal.blocks[-3:]:
        for each in (chain, again):
            each.append(to_line(served))
    assert again.tree.root() == journal.root()
    assert again.state_root == chain.state_root


@pytest.mark.parametrize(
    ("rule", "fault"),
    [
        ({"holds": [{"id": 3, "by": "tester", "reason": "lawsuit"}]}, "on hold 3"),
        ({"retention": {"keep_days": 9}}, "kept for 9 days"),
    ],
)
def test_holds_and_retention_are_kept(rule: dict[str, Any], fault: str) -> None:
    journal = Journal()
    table = journal.create_table("cars")
    journal.append([Write(table, "ada", {"n": 1})])
    entry = {"name": "cars", "indexes": [], "state": "active", "created_seq": 1}
    journal.append([Write("$tables@0", "cars", entry | rule)])
    journal.seal()
    journal.erase(table, "ada", 0)
    erasure = to_line(journal.blocks.pop())
    again, _ = restored(replayed(journal)[1], ID, journal.name)
    again.append(to_line(journal.blocks[-1]))
    with pytest.raises(VerificationError, match=fault):
        again.append(erasure)


def test_a_replay_is_kept_right_after_its_seal_only() -> None:
    journal = sealed()
    chain = Chain(ID, journal.name)
    at = mark(chain, 0, bytes(32))
    for block in journal.blocks:
        chain.append(to_line(block))
    with pytest.raises(Malformed):
        list(saved(chain, at))


@pytest.mark.parametrize("frame", range(10))
def test_a_changed_or_missing_frame_is_found(frame: int) -> None:
    journal = sealed()
    _, frames = replayed(journal)
    assert len(frames) == 10
    changed = bytearray(frames[frame])
    changed[-1] ^= 1
    for wrong in ([*frames[:frame], bytes(changed), *frames[frame + 1 :]], frames[:frame]):
        with pytest.raises(VerificationError):
            restored(wrong, ID, journal.name)
    with pytest.raises(Mismatch):
        restored(frames, "00" * 16, journal.name)


def forged(frames: list[bytes], number: int, change: Any) -> list[bytes]:
    """With a digest that fits: whoever can write to the file can compute one."""
    content = msgspec.msgpack.decode(frames[number])
    change(content)
    made = [*frames[:number], msgspec.msgpack.encode(content), *frames[number + 1 : -1]]
    return [*made, hashlib.sha256(b"".join(made)).digest()]


def test_a_replay_is_resumed_only_under_its_own_name():
    with pytest.raises(Mismatch, match="journal of"):
        restored(replayed(sealed())[1], ID, "other")


def test_a_frame_of_another_shape_is_refused():
    journal = sealed()
    with pytest.raises(Malformed, match="cannot be read"):
        restored(forged(replayed(journal)[1], 1, lambda keys: keys.append(0)), ID, journal.name)


def test_a_replay_of_another_format_is_not_resumed():
    journal = sealed()

    def next_format(head):
        head[0] += 1

    with pytest.raises(OtherVersion):
        restored(forged(replayed(journal)[1], 0, next_format), ID, journal.name)


def test_a_bucket_has_whole_rows():
    journal = sealed()

    def one_more_byte(buckets):
        buckets[0] += b"\0"

    with pytest.raises(Malformed, match="rows"):
        restored(forged(replayed(journal)[1], 3, one_more_byte), ID, journal.name)


@pytest.mark.parametrize("part", ["node", "bucket"])
def test_a_damaged_state_map_is_not_blamed_on_the_journal(part):
    journal, store = Journal(), Store(budget_bytes=0)
    table = journal.create_table("cars")
    for count in (20, 1):
        journal.append([Write(table, f"k{number}", {}) for number in range(count)])
        journal.seal()
    *before, seal, update, last_seal = journal.export()[1:]
    chain = Chain(ID, journal.name, store=store)
    for line in before:
        chain.append(line)
    at = mark(chain, 0, b"")
    chain.append(seal)
    head, rows = head_of(chain, at), journal.state_rows(at.size)
    # The hash of a child of the root that the update does not enter, or the leaf hash that it replaces.
    place = place_of(ID, table, "k0")
    sibling = split(sorted(rows.items()), 0)[place[0] >> 6 ^ 1]
    intact = node(sibling, 2) if part == "node" else rows[place][16:]
    for number in range(store.add(b"")):
        store.write(number, store.read(number).replace(intact, intact[::-1]))

    resumed = Chain(ID, journal.name, store=store)
    take_up(resumed, head)
    with pytest.raises(StateDamaged):
        list(map(resumed.append, [seal, update, last_seal]))


def test_a_forged_version_does_not_fit_the_map() -> None:
    journal = sealed()
    _, frames = replayed(journal)

    def other_version(keys: list[list[Any]]) -> None:
        keys[0][2] += 1

    for change in (
        other_version,
        lambda keys: keys.pop(),
        lambda keys: keys.append(["cars@1", "x", 0, 1, None]),
    ):
        with pytest.raises(Mismatch):
            restored(forged(frames, 1, change), ID, journal.name)


def test_a_forged_map_does_not_fit_the_seal() -> None:
    """Map and versions agree with each other, and not with what was signed."""
    journal = sealed()
    _, frames = replayed(journal)

    def other_leaf(buckets: list[Any]) -> None:
        buckets[0] = buckets[0][:-1] + bytes([buckets[0][-1] ^ 1])

    again, _ = restored(forged(frames, 3, other_leaf), ID, journal.name)
    with pytest.raises(Mismatch, match="state root"):
        again.append(to_line(journal.blocks[-1]))


def test_a_forged_tree_does_not_lead_to_the_signed_root() -> None:
    journal = sealed()
    _, frames = replayed(journal)

    def other_subtree(head: list[Any]) -> None:
        first, *rest = head[3]["subtrees"]
        head[3]["subtrees"] = [bytes([first[0] ^ 1]) + first[1:], *rest]

    again, _ = restored(forged(frames, 0, other_subtree), ID, journal.name)
    again.append(to_line(journal.blocks[-1]))
    assert again.tree.root() != journal.root()

    def too_few(head: list[Any]) -> None:
        head[3]["subtrees"] = head[3]["subtrees"][1:]

    with pytest.raises(Malformed):
        restored(forged(frames, 0, too_few), ID, journal.name)


def test_a_journal_without_seals_is_not_kept() -> None:
    journal = sample()
    chain = Chain(ID, journal.name, history=False)
    at = mark(chain, 0, bytes(32))
    chain.append(to_line(journal.blocks[0]))
    with pytest.raises(Malformed):
        list(saved(chain, at))
