"""Gathering cosignatures: lost, forged, early and contradicting ones, and a crash at the worst moment."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import TypeVar

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from node import limits
from node.ledger.own_ledgers import SYSTEM_LEDGER
from node.notices import Cosigned, Wanted, encode_notice
from node.trust import cosigning
from node.trust.checkpoints import NO_DEMAND, LogKeyMissing
from node.trust.keys.signing_keys import CosignerKeys, next_key_file
from stele.common.files import write_private
from stele.format.cosignature import Cosigner
from stele.format.key_statement import retire_replica_text, set_log_text, set_replica_text
from stele.format.note import SigningKey, sign_note
from stele.key_files.private_keys import encode_private_key
from stele.verify.checkpoint import parse_checkpoint_text
from stele.verify.note import VerifierKey, open_note, split_note
from storage.commands import (
    CreateLedger,
    CreateTable,
    DropLedger,
    Erase,
    Import,
    PlaceHold,
    ReleaseHold,
    Replay,
    Seal,
    SetLedger,
)
from storage.database.engine import Batch
from storage.errors import InvariantBroken
from storage.journal.checkpoints import CheckpointRows, Cosignature
from tests.node.cosigners import LEDGER, CosigningNode, World, at_once, ed25519_of
from tests.storage.index.replica import Replica

T = TypeVar("T")

ALL = ["demo/n0", "demo/n1", "demo/n2"]


@pytest.fixture
def unnamed(tmp_path: Path) -> Iterator[World]:
    """Nobody's key is in the journal."""
    made = World(tmp_path)
    yield made
    made.close()


@pytest.fixture
def world(unnamed: World) -> World:
    unnamed.record_keys()
    return unnamed


def test_a_seal_that_a_reader_waits_for_is_cosigned_although_others_have_followed(world):
    world.write()
    world.turn()
    skipped, awaited = world.write(), world.write()
    leader = world["n0"]
    leader.cosigning.ask_now(leader.info.id, awaited)
    for node_id in ("n1", "n2"):
        world[node_id].cosigning.take("n0", leader.outbox[-1][1])
    newest = world.write()
    world.turn()
    assert (leader.names(skipped), leader.names(awaited), leader.names(newest)) == ([], ALL, ALL)


@pytest.mark.parametrize("restarts", [False, True])
def test_no_request_gets_a_smaller_tree_cosigned_after_a_larger_one(world, restarts):
    skipped, _ = world.write(), world.write()
    world.turn()
    asked = world["n1"]
    if restarts:
        asked.close()
        asked.open()
    asked.cosigning.take("n0", encode_notice(Wanted(asked.info.id, skipped)))
    world.write()
    world.turn()
    assert (asked.names(skipped), asked.names()) == ([], ALL)


def test_every_replica_gathers_every_cosignature(world: World) -> None:
    size = world.write()
    world.turn()
    for node in world.nodes.values():
        assert node.names() == ALL
        sealed = node.store.sealed(LEDGER)
        assert sealed is not None
        keys = [VerifierKey.parse(node.checkpoints.verifier_key(LEDGER))]
        keys += [key for each in node.keys.history().replicas.values() for key in each]
        opened = open_note(at_once(node.checkpoints.of_seal(LEDGER, sealed)), keys)
        assert opened.verified_names == ("demo/sample", *ALL)
        assert parse_checkpoint_text(opened.text).size == size
    before = world["n0"].gathered()
    world.pass_time(60)
    world.turn()
    assert world["n0"].gathered() == before, "nothing is signed twice"


def test_older_checkpoints_and_their_cosignatures_stay(world: World) -> None:
    sizes = []
    for _ in range(3):
        sizes.append(world.write())
        world.turn()
    listed = world["n1"].checkpoints.listed(LEDGER, 0, 10)
    assert [size for size, _ in listed] == sizes
    assert all(note.count("\u2014 demo/n") == 3 for _, note in listed)
    assert [size for size, _ in world["n1"].checkpoints.listed(LEDGER, sizes[1], 1)] == [sizes[1]]


def test_what_is_lost_is_asked_for_again(world: World) -> None:
    size = world.write()
    world.turn(lost=lambda source, target, notice: isinstance(notice, Cosigned))
    assert [world[each].names() for each in world.nodes] == [[each] for each in ALL]
    world.write()
    world.turn()
    world.pass_time(limits.ASK_AGAIN_S_MIN)
    world.turn()
    assert all(node.names(size) == ALL for node in world.nodes.values())


def test_a_replica_that_was_away_gets_all_and_gives_its_own(world: World) -> None:
    size = world.write()
    world.turn(lost=lambda source, target, notice: "n2" in (source, target))
    assert world["n0"].names() == ALL[:2]
    for _ in range(12):
        world.pass_time(limits.ASK_AGAIN_S_MAX)
        world.turn(lost=lambda source, target, notice: "n2" in (source, target))
    world.pass_time(limits.ASK_AGAIN_S_MAX)
    world.turn()
    assert all(node.names(size) == ALL for node in world.nodes.values())


def test_nobody_is_asked_for_ever_about_what_is_past(world: World) -> None:
    asked: list[int] = []

    def lost(source: str, target: str, notice: object) -> bool:
        if isinstance(notice, Wanted):
            asked.append(notice.size)
        return True

    past = world.write()
    world.turn(lost)
    newest = world.write()
    for _ in range(40):
        world.pass_time(limits.ASK_AGAIN_S_MAX)
        world.turn(lost)
    assert asked.count(past) <= 6 * limits.ASK_AGAIN_TIMES_MAX
    assert asked.count(newest) >= 6 * 30


def test_cosignatures_that_come_early_are_kept_for_later(world: World) -> None:
    size = world.write(only=("n0",))
    at_once(world["n0"].cosigning.round())
    for _, body in world["n0"].outbox:
        world["n1"].cosigning.take("n0", body)
    at_once(world["n1"].cosigning.round())
    assert world["n1"].store.sealed(LEDGER) is None
    # n1 catches up: the entries of n0, which nobody sends again a cosignature for.
    catch_up(world["n0"], world["n1"])
    at_once(world["n1"].cosigning.round())
    assert world["n1"].sealed_size == size
    assert world["n1"].names() == ALL[:2]


def test_what_was_signed_of_a_skipped_checkpoint_is_gathered(world: World) -> None:
    """A node that applies two seals at once cosigns the second one only, and asks about both."""
    skipped = world.write(only=("n0", "n1"))
    world.turn(lost=lambda source, target, notice: (source, target) == ("n1", "n2"))
    world.write(only=("n0", "n1"))
    catch_up(world["n0"], world["n2"])
    world.turn()
    assert world["n2"].names(skipped) == ["demo/n0"]
    world.pass_time(limits.ASK_AGAIN_S_MIN)
    world.turn()
    assert world["n2"].names(skipped) == ALL[:2]


def catch_up(source: CosigningNode, target: CosigningNode) -> None:
    """Applies at `target` the entries that only `source` has."""
    for payload in source.entries[len(target.entries) :]:
        target.apply(payload)


def test_forged_cosignatures_are_not_kept(world: World) -> None:
    size = world.write()
    node = world["n0"]
    tree = node.checkpoints.tree(node.info, size)
    good = Cosigner("demo/n1", ed25519_of(world["n1"])).cosign(tree.origin, size, tree.root, 1)
    stranger = Cosigner("demo/n1", Ed25519PrivateKey.generate())
    another = world.write()
    forged = [
        (tree.root, stranger.cosign(tree.origin, size, tree.root, 1)),  # Another key under its name.
        (tree.root, good.replace("A", "B", 1)),
        (bytes(32), good),  # The right line under another root: it does not hold for that.
        (tree.root, Cosigner("demo/n9", ed25519_of(world["n1"])).cosign(tree.origin, size, tree.root, 1)),
        (tree.root, good.replace("n1", "n2")),
        (tree.root, good + good),
        (tree.root, "\u2014 demo/n1 AAAA\n"),
        (tree.root, ""),
        (tree.root, "\n\n" + good),
    ]
    for root, line in forged:
        node.cosigning.take("n1", encode_notice(Cosigned(node.info.id, size, root, line)))
    for body in (b"", b"\x00", b"\xff" * 100, encode_notice(Cosigned(bytes(16), size, tree.root, good))):
        node.cosigning.take("n1", body)
    # True, but of another size than it says, and of a size that no seal ends.
    node.cosigning.take("n1", encode_notice(Cosigned(node.info.id, another, tree.root, good)))
    unsealed = node.checkpoints.tree(node.info, size - 1)
    line = Cosigner("demo/n1", ed25519_of(world["n1"])).cosign(tree.origin, size - 1, unsealed.root, 1)
    node.cosigning.take("n1", encode_notice(Cosigned(node.info.id, size - 1, unsealed.root, line)))
    for _ in range(3):
        at_once(node.cosigning.round())
    assert node.gathered(size) == []
    assert node.gathered(size - 1) == []
    assert node.names(another) == ["demo/n0"]
    assert node.cosigning.contradictions.alarms() == []
    # And the good one is kept: the test can tell.
    node.cosigning.take("n1", encode_notice(Cosigned(node.info.id, size, tree.root, good)))
    at_once(node.cosigning.round())
    assert node.names(size) == ["demo/n1"]


def test_nobody_cosigns_before_the_journal_names_his_key(unnamed: World) -> None:
    unnamed.write()
    unnamed.turn()
    assert unnamed["n0"].gathered() == []
    unnamed.record_keys()
    unnamed.turn()
    assert unnamed["n0"].names() == ALL, "then also what is newest"


def contradict(world: World, signer: str, target: str, size: int) -> None:
    """`signer` has cosigned another history, and `target` gets to see it."""
    node = world[target]
    origin = node.checkpoints.origin(node.info)
    line = Cosigner(f"demo/{signer}", ed25519_of(world[signer])).cosign(origin, size, b"x" * 32, 1)
    node.cosigning.take(signer, encode_notice(Cosigned(node.info.id, size, b"x" * 32, line)))


def test_a_replica_that_shows_another_history_raises_an_alarm_that_stays(world: World) -> None:
    size = world.write()
    node = world["n0"]
    world.turn(lost=lambda source, target, notice: True)
    contradict(world, "n2", "n0", size)
    at_once(node.cosigning.round())
    contradictions = node.cosigning.contradictions
    (alarm,) = contradictions.alarms()
    assert all(each in alarm for each in ("demo/n2", "sample", str(size)))
    assert contradictions.count(node.info.id) == 1
    # Alone against one, it cannot tell who is in the right, and says that it is not ready.
    assert "no majority" in (contradictions.outvoted() or "")
    node.close()
    node.open()
    contradictions = node.cosigning.contradictions
    assert "no majority" in (contradictions.outvoted() or "")
    assert contradictions.is_in_doubt()
    (evidence,) = node.store.checkpoints.contradictions(node.info.number, 10)
    assert (evidence.name, evidence.root) == ("demo/n2", b"x" * 32)
    # A majority, without the one that contradicts, settles it for this node; the alarm stays.
    world.write()
    world.turn()
    assert contradictions.outvoted() is None
    assert len(contradictions.alarms()) == 1
    # Until that key no longer counts. The evidence stays even then.
    keys = world["n2"].own.keys.verifier_keys
    world.state(sign_note(retire_replica_text("n2", keys), world.log))
    assert contradictions.alarms() == []
    assert contradictions.count(node.info.id) == 1


def test_a_contradiction_at_a_size_without_a_seal_counts_too(world: World) -> None:
    size = world.write()
    world.turn()
    contradict(world, "n2", "n0", size - 1)
    at_once(world["n0"].cosigning.round())
    assert len(world["n0"].cosigning.contradictions.alarms()) == 1
    # A majority has cosigned a later tree, which commits to this one.
    assert world["n0"].cosigning.contradictions.outvoted() is None
    # Those replicas may have gone back in time since, so only a new block lets this node lead.
    assert [world[each].cosigning.contradictions.is_in_doubt() for each in ("n0", "n1")] == [True, False]
    world.write()
    world.turn()
    assert not world["n0"].cosigning.contradictions.is_in_doubt()


def test_a_replica_whose_own_key_signed_something_else_signs_no_more(world: World) -> None:
    size = world.write()
    world.turn()
    contradict(world, "n0", "n0", size - 1)
    at_once(world["n0"].cosigning.round())
    assert "this node's key" in (world["n0"].cosigning.contradictions.outvoted() or "")
    world.write()
    world.turn()
    assert world["n1"].names() == ALL[1:]


class PowerCut(Exception):
    pass


def test_a_crash_between_persisting_and_signing_never_makes_two_roots(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    size = world.write()
    node = world["n0"]

    def cut(*arguments: object) -> str:
        raise PowerCut

    with monkeypatch.context() as patch:
        patch.setattr(Cosigner, "cosign", cut)
        with pytest.raises(PowerCut):
            at_once(node.cosigning.round())
    note = node.store.checkpoints.note(node.info.number, size)
    assert note is not None, "what is to be signed is on disk before it is signed"
    node.close()
    node.open()
    at_once(node.cosigning.round())
    assert node.names() == ["demo/n0"]
    assert node.store.checkpoints.note(node.info.number, size) == note

    # The same crash, and then the journal on the disk is another one: nothing is signed, the node stops.
    size = world.write()
    with monkeypatch.context() as patch:
        patch.setattr(Cosigner, "cosign", cut)
        with pytest.raises(PowerCut):
            at_once(node.cosigning.round())
    node.close()
    node.open()
    node.outbox.clear()
    tree = node.checkpoints.tree(node.info, size)
    monkeypatch.setattr(node.checkpoints, "tree", lambda info, size: tree._replace(root=b"y" * 32))
    with pytest.raises(InvariantBroken, match="signed here"):
        at_once(node.cosigning.round())
    assert node.gathered() == []
    assert node.outbox == []


def test_the_checkpoint_is_synced_before_anything_leaves(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = world["n0"]
    events: list[str] = []
    keep, cosign = CheckpointRows.keep, Cosigner.cosign

    def kept(rows: CheckpointRows, found: list[tuple[int, int, str]]) -> None:
        events.append("synced")
        keep(rows, found)

    def cosigned(cosigner: Cosigner, origin: str, size: int, root: bytes, timestamp_s: int) -> str:
        events.append("signed")
        return cosign(cosigner, origin, size, root, timestamp_s)

    monkeypatch.setattr(CheckpointRows, "keep", kept)
    monkeypatch.setattr(Cosigner, "cosign", cosigned)
    world.write()
    at_once(node.cosigning.round())
    assert events[:2] == ["synced", "signed"]


def test_one_that_talks_too_much_is_cut_short_and_silences_nobody(world: World) -> None:
    size = world.write()
    node = world["n0"]
    tree = node.checkpoints.tree(node.info, size)
    nonsense = encode_notice(Cosigned(node.info.id, size, tree.root, "\u2014 demo/n1 AAAA\n"))
    for _ in range(10 * cosigning.NOTICES_WAITING_MAX):
        node.cosigning.take("n1", nonsense)
    assert node.cosigning.notices_dropped == 9 * cosigning.NOTICES_WAITING_MAX
    at_once(world["n2"].cosigning.round())
    for _, body in world["n2"].outbox:
        node.cosigning.take("n2", body)
    at_once(node.cosigning.round())
    assert node.names() == ["demo/n0", "demo/n2"]
    assert not node.cosigning.idle


def test_a_ledger_that_takes_the_name_of_a_deleted_one_is_another_log(world: World) -> None:
    world.write()
    world.turn()
    node = world["n0"]
    assert node.checkpoints.origin(node.info) == "demo/sample"
    old_key = node.checkpoints.verifier_key(LEDGER)
    world.apply(SetLedger(LEDGER, False))
    world.apply(DropLedger(LEDGER))
    world.apply(CreateLedger(LEDGER, b"i" * 16, b"t" * 16, 1, "tester", True))
    world.apply(CreateTable(LEDGER, "cars", b"u" * 16, 1, "tester", bytes(32)))
    world.write()
    world.turn()
    for each in world.nodes.values():
        assert each.checkpoints.origin(each.info) == f"demo/sample.{(b'i' * 16).hex()}"
        assert each.checkpoints.verifier_key(LEDGER) != old_key
        assert each.names() == ALL


@pytest.mark.parametrize("signature", [1, 2])
async def test_a_ledger_may_be_deleted_while_a_token_signs(
    world: World, monkeypatch: pytest.MonkeyPatch, signature: int
) -> None:
    """Entries are applied while a key in hardware signs a checkpoint (1) or a cosignature (2)."""
    world.turn()
    world.apply(SetLedger(LEDGER, False))
    size = world.write()
    node = world["n0"]
    number, made = node.info.number, 0
    for source in ("n1", "n2"):
        at_once(world[source].cosigning.round())
        for _, body in world[source].outbox:
            node.cosigning.take(source, body)

    async def sign_with(signers: Iterable[object], work: Callable[[], T]) -> T:
        nonlocal made
        made += 1
        if made == signature:
            world.apply(DropLedger(LEDGER), ("n0",))
        return work()

    monkeypatch.setattr("node.trust.checkpoints.sign_with", sign_with)
    monkeypatch.setattr("node.trust.cosigning.sign_with", sign_with)
    await node.cosigning.round()
    assert node.store.ledger(LEDGER) is None
    kept = node.store.checkpoints.cosignatures(number, size)
    assert "demo/n0" not in [each.name for each in kept]
    await node.cosigning.round()
    assert node.cosigning.idle


async def test_a_checkpoint_that_is_not_on_disk_yet_is_not_shown(world: World) -> None:
    world.write()
    node = world["n0"]
    at_once(node.cosigning.round())
    size = world.write()
    on_disk = asyncio.Event()

    async def sync() -> None:
        await on_disk.wait()

    signing = asyncio.ensure_future(node.checkpoints.sign_beside(node.newest_trees(), sync))
    await asyncio.sleep(0)
    assert node.store.checkpoints.note(node.info.number, size) is not None
    assert size not in dict(node.checkpoints.listed(LEDGER, 0, 10))
    assert node.checkpoints.cosigned(LEDGER, NO_DEMAND, size) is None
    on_disk.set()
    await signing
    assert size in dict(node.checkpoints.listed(LEDGER, 0, 10))
    assert node.checkpoints.cosigned(LEDGER, NO_DEMAND, size) is not None


async def test_who_asks_for_a_checkpoint_that_is_on_its_way_gets_it_from_the_disk(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    size = world.write()
    node = world["n0"]
    sealed = node.store.sealed(LEDGER)
    assert sealed is not None
    on_disk = asyncio.Event()

    async def sync() -> None:
        await on_disk.wait()

    signing = asyncio.ensure_future(node.checkpoints.sign_beside(node.newest_trees(), sync))
    await asyncio.sleep(0)
    synced: list[bool] = []
    write = node.store.engine.write

    def seen(batch: Batch, /, *, sync: bool = False) -> None:
        synced.append(sync)
        write(batch, sync=sync)

    monkeypatch.setattr(node.store.engine, "write", seen)
    note = at_once(node.checkpoints.of_seal(LEDGER, sealed))
    assert synced == [True]
    on_disk.set()
    await signing
    assert note == node.store.checkpoints.note(node.info.number, size)


async def test_a_reader_and_the_cosigning_task_share_one_sync(world: World) -> None:
    world.write()
    node, on_disk, syncs = world["n0"], asyncio.Event(), []
    sealed = node.store.sealed(LEDGER)
    assert sealed is not None

    async def sync() -> None:
        syncs.append(1)
        await on_disk.wait()

    signing = asyncio.create_task(node.checkpoints.sign_beside(node.newest_trees(), sync))
    reading = asyncio.create_task(node.checkpoints.of_seal_beside(LEDGER, sealed, sync))
    await asyncio.sleep(0)
    assert not reading.done()
    on_disk.set()
    await asyncio.gather(signing, reading)
    assert len(syncs) == 1


def served_note(node: CosigningNode) -> str:
    sealed = node.store.sealed(LEDGER)
    assert sealed is not None
    return at_once(node.checkpoints.of_seal(LEDGER, sealed))


def test_a_served_note_follows_seals_replicas_and_witnesses(world: World) -> None:
    node = world["n0"]
    for _ in range(2):
        size = world.write()
        assert served_note(node).splitlines()[1] == str(size)
        assert "demo/n1" not in served_note(node)
        world.turn()
        assert "demo/n1" in served_note(node)
        line = Cosignature(node.info.number, size, b"1234", "witness", "— witness AAAA\n")
        node.store.checkpoints.keep_cosignatures([line])
        assert served_note(node).endswith(line.line)


def test_a_served_note_follows_the_keys_of_the_journal_and_of_the_file(world: World, tmp_path: Path) -> None:
    node, old, new = world["n0"], world.log.private_key, Ed25519PrivateKey.generate()
    world.write()
    served_note(node)

    def is_signed_by(key: Ed25519PrivateKey) -> bool:
        signer = SigningKey(node.checkpoints.origin(node.info), key)
        return signer.sign(split_note(served_note(node))[0]) in served_note(node)

    successor = SigningKey(world.log.name, new)
    world.state(sign_note(set_log_text(successor.verifier_key()), world.log, successor))
    with pytest.raises(LogKeyMissing):
        served_note(node)
    write_private(tmp_path / "log-key.pem", encode_private_key(new))
    assert is_signed_by(new)

    world.write()
    assert not is_signed_by(old)
    write_private(tmp_path / "log-key.pem", encode_private_key(new) + encode_private_key(old))
    node.log_keys.public_keys()  # It reloads the file.
    assert is_signed_by(old)


def signers_of_keys(node: CosigningNode, size: int) -> list[str]:
    info = node.store.ledger(SYSTEM_LEDGER)
    assert info is not None
    return [each.name for each in node.store.checkpoints.cosignatures(info.number, size)]


def test_replicas_vouch_only_for_keys_that_their_nodes_confirm(world: World) -> None:
    """Who has the log's key can have keys of his own recorded for a replica. The others do not sign that."""
    size = world.seal_keys()
    world.turn()
    assert signers_of_keys(world["n0"], size) == ALL
    own = world["n1"].own.keys
    world.state(sign_note(retire_replica_text("n1", own.verifier_keys), world.log))
    thief = CosignerKeys.generate("demo/n1")
    world.state(sign_note(set_replica_text("n1", thief.verifier_keys), world.log, thief.plain))
    size = world.seal_keys()
    for _ in range(3):
        world.turn()
        world.pass_time(60)
    assert signers_of_keys(world["n0"], size) == []
    # Their other ledgers are cosigned as before, and so is this one once the statement is taken back.
    later = world.write()
    world.turn()
    assert world["n0"].names(later) == ["demo/n0", "demo/n2"]
    world.state(sign_note(retire_replica_text("n1", thief.verifier_keys), world.log))
    size = world.seal_keys()
    world.turn()
    assert signers_of_keys(world["n0"], size) == ["demo/n0", "demo/n2"]


def rotate(world: World, node_id: str, folder: Path) -> int:
    """Replace the key of a replica; the size of $system after that."""
    former, following = world[node_id].own.keys, CosignerKeys.generate(f"demo/{node_id}")
    following.write(next_key_file(folder / f"{node_id}.pem"))
    text = set_replica_text(node_id, following.verifier_keys)
    world.state(sign_note(text, world.log, former.plain, following.plain))
    return world.seal_keys()


def test_a_replica_that_was_down_cosigns_the_changes_of_keys_since(world: World, tmp_path: Path) -> None:
    """Otherwise, a policy that needs all replicas could not follow two changes."""
    world.seal_keys()
    world.turn()
    away, sizes = world.nodes.pop("n2"), []

    def settle() -> None:
        for _ in range(3):
            world.turn(lost=lambda source, target, notice: target not in world.nodes)
            world.pass_time(60)

    for _ in range(2):
        sizes.append(rotate(world, "n1", tmp_path))
        settle()
        assert signers_of_keys(world["n0"], sizes[-1]) == ["demo/n0", "demo/n1", "demo/n1"]
    for payload in world["n0"].entries[len(away.entries) :]:
        away.apply(payload)
    world.nodes["n2"] = away
    settle()
    for size in sizes:
        assert signers_of_keys(world["n0"], size) == ["demo/n0", "demo/n1", "demo/n1", "demo/n2"]


def test_a_node_that_joins_vouches_for_a_dead_one_on_the_word_of_the_others(tmp_path: Path) -> None:
    """A voter that is down and still a member cannot confirm its keys to nodes that come later."""
    world = World(tmp_path, ("n0", "n1", "n2", "n3"))
    world.record_keys(but="n3")
    world.seal_keys()
    world.turn(lost=lambda source, target, notice: "n3" in (source, target))
    world.record_replicas("n3")
    size = world.seal_keys()

    def settle() -> None:
        for _ in range(3):
            world.turn(lost=lambda source, target, notice: "n0" in (source, target))
            world.pass_time(60)

    settle()
    assert signers_of_keys(world["n3"], size) == ["demo/n1", "demo/n2", "demo/n3"]
    # Keys that only the log's key has given to the dead node are nobody's word.
    world.state(sign_note(retire_replica_text("n0", world["n0"].own.keys.verifier_keys), world.log))
    thief = CosignerKeys.generate("demo/n0")
    world.state(sign_note(set_replica_text("n0", thief.verifier_keys), world.log, thief.plain))
    size = world.seal_keys()
    settle()
    assert signers_of_keys(world["n3"], size) == []
    world.close()


def test_no_seal_is_cosigned_that_imported_blocks_follow(world: World) -> None:
    """The seal could show a hold that the next block releases without signatures."""
    source = Replica()
    source.apply(PlaceHold(LEDGER, "cars", None, None, "case 17", (), 0, b"h" * 16, 1, "tester", bytes(32)))
    source.apply(Seal(LEDGER, source.state.row.id, b"s" * 16, 1, "tester", 0, bytes(32)))
    source.apply(ReleaseHold(LEDGER, "cars", 2, (), b"r" * 16, 1, "tester", bytes(32)))
    assert not source.state.has_rules
    blocks = tuple([source.exported(seq) for seq in range(source.state.size)])

    def cosigned() -> list[int]:
        world.turn()
        return [node.cosigning.gathered(node.info) for node in world.nodes.values()]

    world.apply(SetLedger(LEDGER, False))
    world.apply(DropLedger(LEDGER))
    for count in (len(blocks) - 1, len(blocks)):
        world.apply(Import(LEDGER, blocks[:count]))
        assert cosigned() == [0, 0, 0]
    world.apply(Import(LEDGER, blocks, finish=True))
    assert cosigned() == [0, 0, 0]
    sealed = source.state.sealed
    assert sealed is not None
    world.apply(Seal(LEDGER, source.state.row.id, b"t" * 16, 1, "tester", sealed.size, sealed.root))
    assert cosigned() == [3, 3, 3]


def test_no_seal_is_cosigned_that_names_an_invented_replica(world: World) -> None:
    """Clients would add it to their policies, although the next statement retires it."""
    world.seal_keys()
    world.turn()
    invented = CosignerKeys.generate("demo/x0")
    world.state(sign_note(set_replica_text("x0", invented.verifier_keys), world.log, invented.plain))
    size = world.seal_keys()
    world.state(sign_note(retire_replica_text("x0", invented.verifier_keys), world.log))

    def cosigners(of_size: int) -> int:
        world.turn()
        store = world["n1"].store
        return len(store.checkpoints.cosignatures(store.machine.ledgers[SYSTEM_LEDGER].number, of_size))

    assert cosigners(size) == 0
    assert cosigners(world.seal_keys()) == 3
    assert cosigners(size) == 0


def test_no_seal_is_cosigned_after_a_statement_was_erased(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The leader could still show it to clients, who would add the invented replica."""
    invented = CosignerKeys.generate("demo/x0")
    world.state(sign_note(set_replica_text("x0", invented.verifier_keys), world.log, invented.plain))
    monkeypatch.setattr("storage.apply.machine.malformed", lambda *_: None)
    world.apply(Erase(SYSTEM_LEDGER, "keys", "key", (4,), "hide it", b"e" * 16, 1, "tester"))
    size = world.seal_keys()
    world.turn(lost=lambda source, target, notice: target not in world.nodes)
    assert "x0" not in world["n1"].keys.history().replicas
    assert signers_of_keys(world["n1"], size) == []


def test_a_former_key_that_a_replica_never_had_confirms_nothing(unnamed: World) -> None:
    """A leader records one before the replica's first key, and cosigns invented replicas with it."""
    world, planted = unnamed, CosignerKeys.generate("demo/n1")
    world.record_keys(but="n1")
    world.state(sign_note(set_replica_text("n1", planted.verifier_keys), world.log, planted.plain))
    own = world["n1"].own.keys
    world.state(sign_note(set_replica_text("n1", own.verifier_keys), world.log, planted.plain, own.plain))
    invented = CosignerKeys.generate("demo/x0")
    world.state(sign_note(set_replica_text("x0", invented.verifier_keys), world.log, invented.plain))
    size, node = world.seal_keys(), world["n1"]
    info = node.store.ledger(SYSTEM_LEDGER)
    assert info is not None
    tree = node.checkpoints.tree(info, size)
    line = planted.cosigners[0].cosign(tree.origin, size, tree.root, 1)
    node.cosigning.take("n0", encode_notice(Cosigned(info.id, size, tree.root, line)))
    world.turn(lost=lambda source, target, notice: target not in world.nodes)
    assert node.store.checkpoints.last_cosigned_by(info.number, "demo/n1") == 0


def test_an_import_from_qldb_is_cosigned_only_once_it_is_finished(world: World) -> None:
    """Until then, it takes further blocks with any time."""
    source = Replica()
    world.apply(SetLedger(LEDGER, False))
    world.apply(DropLedger(LEDGER))
    world.apply(Import(LEDGER, (source.exported(0),)))
    world.apply(Replay(LEDGER, 0, ()))
    world.apply(Seal(LEDGER, source.state.row.id, b"s" * 16, 1, "tester", 0, bytes(32)))
    world.turn()
    assert [node.names() for node in world.nodes.values()] == [[]] * 3
    world.apply(Import(LEDGER, (), finish=True))
    world.turn()
    assert [node.names() for node in world.nodes.values()] == [ALL] * 3


async def test_an_import_that_ends_while_a_token_signs_is_cosigned(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    source = Replica()
    source.apply(PlaceHold(LEDGER, "cars", None, None, "case 17", (), 0, b"h" * 16, 1, "tester", bytes(32)))
    source.apply(Seal(LEDGER, source.state.row.id, b"s" * 16, 1, "tester", 0, bytes(32)))
    blocks = tuple([source.exported(seq) for seq in range(source.state.size)])
    world.apply(SetLedger(LEDGER, False))
    world.apply(DropLedger(LEDGER))
    world.apply(Import(LEDGER, blocks))
    world.seal_keys()
    world.turn()
    # To keep a cosignature of a new checkpoint, n0 signs that first.
    world.apply(CreateTable(SYSTEM_LEDGER, "other", b"o" * 16, 1, "tester", bytes(32)))
    world.seal_keys()
    node = world["n0"]
    at_once(world["n1"].cosigning.round())
    for _, body in world["n1"].outbox:
        node.cosigning.take("n1", body)

    async def sign_with(signers: Iterable[object], work: Callable[[], T]) -> T:
        if node.info.importing:
            world.apply(Import(LEDGER, blocks, finish=True))
        return work()

    monkeypatch.setattr("node.trust.checkpoints.sign_with", sign_with)
    for _ in range(2):
        await node.cosigning.round()
    assert node.names() == ["demo/n0"]
