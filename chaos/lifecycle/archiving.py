"""Rounds that an archiver follows. Each ends with the loss of the node, and a restore from the archive."""

from __future__ import annotations

from importlib.util import find_spec
from pathlib import Path

from chaos.checkers.traces import search_files
from chaos.lifecycle.nodes import wait_until
from chaos.lifecycle.world import Copy, World

HAS_ARCHIVE = find_spec("node.upkeep.archiver") is not None
"""A release may be under test."""


def is_archived(seed: int, round_number: int) -> bool:
    """One round in seven. It is not drawn, because a draw would change the steps of every seed."""
    return HAS_ARCHIVE and (seed - round_number) % 7 == 2


def follow(world: World) -> None:
    world.say("start an archiver")
    key = world.age_key
    world.live.node.follow(_place(world), *(["--recipient", key.recipient] if key else []))


def restore_archive(world: World) -> None:
    """The copy must equal the lost ledger, although no erasure is repeated and no hold is placed again."""
    from chaos.lab.archive import restorable_index

    live, place = world.live, _place(world)
    size, index = live.ledger.info().size, live.client.cluster().commit_index
    wait_until(lambda: restorable_index(place) >= index, f"the archive has a base and entry {index}")
    world.say("kill the node and the archiver, and restore the archive")
    live.node.kill()
    if world.age_key and (readable := search_files(place, [each.encode() for each in world.marks])):
        world.violated("an encrypted archive shows no content", f"found {sorted(readable)}")
    copy = Copy(world.new_node(live.node.cluster, live.node.log_key_file.read_bytes()), live.past)
    copy.policies += live.policies
    restore_checked(world, copy, place)
    copy.node.start()
    copy.connect()
    if (restored := copy.ledger.info().size) < size:
        world.violated("an archive restores every block", f"found {restored} of {size}")
    # Only an earlier restore from a backup can have lost these holds.
    copy.is_expiry_paused, copy.lost_holds = True, live.lost_holds
    world.live = copy


def restore_checked(world: World, copy: Copy, place: Path) -> None:
    """Runs `steled restore` with the newest policy of the lost cluster."""
    policy = copy.node.folder / "lost.policy"
    policy.write_text(copy.policies[-1])
    identity = ["--identity", world.age_key.file] if world.age_key else []
    copy.node.steled("restore", place, "--policy", policy, "--reason", "a test", *identity)


def _place(world: World) -> Path:
    return world.folder / f"archive-{world.live.node.folder.name}"
