"""Rounds that an archiver follows. Each ends with the loss of the node, and a restore from the archive.

Between the users' steps, rehearsals keep a copy, keys are rotated, and the archive is pruned. None of this is
drawn, because a draw would change the steps of every seed.
"""

from __future__ import annotations

from collections.abc import Callable
from importlib.util import find_spec
from pathlib import Path

from chaos.checkers.traces import search_files
from chaos.lifecycle import checks
from chaos.lifecycle.nodes import stele, steled, wait_until
from chaos.lifecycle.world import Copy, World

HAS_ARCHIVE = find_spec("node.upkeep.archiver") is not None
HAS_KEPT_COPY = HAS_ARCHIVE and find_spec("node.restore.kept_copy") is not None
"""A release may be under test."""


def is_archived(seed: int, round_number: int) -> bool:
    """One round in seven."""
    return HAS_ARCHIVE and (seed - round_number) % 7 == 2


def follow(world: World) -> None:
    world.say("start an archiver")
    world.live.node.follow(_place(world), *_recipient(world))


def rehearse(world: World) -> None:
    """The kept copy must then have exactly the contents that are not erased."""
    checks.wait_for_erasures(world.live)
    _wait_for_archive(world)
    world.say("rehearse")
    _check_backup(world, *_recipient(world))
    checks.search_folder(world, world.live, _kept(world), "a rehearsal's copy")


def check_rehearsed_base(world: World) -> None:
    world.say("check the archive and the newest rehearsed base wholly")
    _check_backup(world, "--whole", "--temp-dir", world.folder)


def _check_backup(world: World, *options: object) -> None:
    proofs = *_proofs(world, world.live), *_rehearsals(world)
    steled("check-backup", _place(world), *proofs, "--keep", _kept(world), *options)


def rotate_archived_keys(world: World) -> None:
    world.say("rotate all keys")
    for command in ("rotate-replica", "add-log-key", "rotate-log"):
        world.live.node.steled("keys", command)
    world.live.connect()


def prune_archive(world: World) -> None:
    world.say("prune the archive")
    stele("backup", "prune", _place(world), "--keep-days", 0)


BETWEEN_STEPS: dict[int, Callable[[World], None]] = {
    2: rehearse,
    7: rehearse,
    9: rotate_archived_keys,
    13: rehearse,
    16: prune_archive,
    20: rehearse,
    22: check_rehearsed_base,
}
"""By the number of the step that each follows."""


def after_step(world: World, number: int) -> None:
    if HAS_KEPT_COPY and (chore := BETWEEN_STEPS.get(number)):
        chore(world)
        world.outcome.steps[chore.__name__] += 1


def restore_archive(world: World) -> None:
    """The copy must equal the lost ledger, although no erasure is repeated and no hold is placed again."""
    live, place = world.live, _place(world)
    size = live.ledger.info().size
    _wait_for_archive(world)
    world.say("kill the node and the archiver, and restore the archive")
    live.node.kill()
    if world.age_key and (readable := search_files(place, [each.encode() for each in world.marks])):
        world.violated("an encrypted archive shows no content", f"found {sorted(readable)}")
    copy = Copy(world.new_node(live.node.cluster, live.node.log_key_file.read_bytes()), live.past)
    copy.policies += live.policies
    trusts = HAS_KEPT_COPY and world.outcome.seed % 4 != 3
    printed = restore_checked(world, copy, place, *(_rehearsals(world) if trusts else []))
    world.expect("only its file proves a rehearsed base", printed, "archive/rehearsed" in printed, trusts)
    copy.node.start()
    copy.connect()
    if (restored := copy.ledger.info().size) < size:
        world.violated("an archive restores every block", f"found {restored} of {size}")
    # Only an earlier restore from a backup can have lost these holds.
    copy.is_expiry_paused, copy.lost_holds = True, live.lost_holds
    world.live = copy


def restore_checked(world: World, copy: Copy, place: Path, *options: object) -> str:
    return copy.node.steled("restore", place, *_proofs(world, copy), "--reason", "a test", *options)


def _proofs(world: World, copy: Copy) -> list[object]:
    """The options for the newest policy of the archived cluster, and for the identity."""
    policy = copy.node.folder / "archived.policy"
    policy.write_text(copy.policies[-1])
    return ["--policy", policy, *(["--identity", world.age_key.file] if world.age_key else [])]


def _recipient(world: World) -> list[object]:
    return ["--recipient", world.age_key.recipient] if world.age_key else []


def _kept(world: World) -> Path:
    return _place(world).with_suffix(".kept")


def _rehearsals(world: World) -> list[object]:
    return ["--rehearsals", _place(world).with_suffix(".rehearsals")]


def _wait_for_archive(world: World) -> None:
    from chaos.lab.archive import restorable_index

    index = world.live.client.cluster().commit_index
    wait_until(lambda: restorable_index(_place(world)) >= index, f"the archive has a base and entry {index}")


def _place(world: World) -> Path:
    return world.folder / f"archive-{world.live.node.folder.name}"
