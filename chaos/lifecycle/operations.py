"""What operators do to a cluster: key rotations, backups, recoveries, imports and moves."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from importlib.util import find_spec

from chaos.checkers.traces import search_bytes
from chaos.lifecycle import archiving, checks, expiry, steps
from chaos.lifecycle.nodes import stele
from chaos.lifecycle.world import LEDGER, Backup, Consumer, Copy, Impossible, Proof, World
from stele.client import TrustPolicy
from stele.journal import Until, VerifiedExport, export_journal, import_export, move_ledger

if find_spec("stele.common"):
    from stele.common.observer import Meter, Observer
else:  # A release is under test.
    from stele.observer import Meter, Observer  # type: ignore[import-not-found, no-redef]


def rotate_keys(world: World) -> None:
    for command in world.pick([["rotate-replica"], ["add-log-key", "rotate-log"]]):
        world.say(f"keys {command}")
        world.live.node.steled("keys", command)
    world.live.connect()


def crash(world: World) -> None:
    """Kills the node, and may make a new cluster of its data."""
    node, recovers = world.live.node, world.chance(0.6)
    world.say("kill and recover" if recovers else "kill and restart")
    node.kill()
    if recovers:
        node.steled("recover", "--reason", "a test")
        world.live.is_expiry_paused = True
    node.start()
    world.live.connect()


def back_up(world: World) -> None:
    """Makes a backup, maybe while erasures are pending, and prunes the earlier ones."""
    live, key, waits = world.live, world.age_key, world.chance(0.5)
    folder = world.folder / f"backups-{live.node.folder.name}"
    world.say("back up")
    if waits:
        checks.wait_for_erasures(live)
    live.node.stele("backup", "create", folder, *(["--recipient", key.recipient] if key else []))
    world.backup = Backup(
        folder, live.node.cluster, live.node.log_key_file.read_bytes(), [*live.past], [*live.policies]
    )
    if waits:
        stele("backup", "prune", folder, "--keep", 1)
        checks.search_backups(world, live, folder)


def restore(world: World) -> None:
    if (backup := world.backup) is None:
        raise Impossible
    with suppress(Impossible):
        expiry.pass_day(world)  # A backup is rarely from the day on which it is needed.
    world.say("restore the latest backup")
    copy = Copy(world.new_node(backup.cluster, backup.log_key), backup.past)
    copy.policies += backup.policies
    if archiving.HAS_ARCHIVE and world.outcome.seed % 2:
        archiving.restore_checked(world, copy, backup.folder)
    else:
        identity = ["--identity", world.age_key.file] if world.age_key else []
        stele("backup", "restore", backup.folder, copy.node.data, *identity)
        copy.node.steled("recover", "--reason", "a test")
    copy.node.start()
    copy.connect()
    _replace_live(world, copy)


def import_journal(world: World) -> None:
    """Imports an export into a new cluster, whole or up to an earlier block."""
    live = world.live
    steps_lost = world.rng.randrange(min(len(live.past), 15)) if world.chance(0.7) else 0
    export = _verified_export(world)
    copy = world.new_cluster(live.past[: len(live.past) - steps_lost])
    until = None
    if steps_lost:
        # If the first lost step is a write, end at any block before its commit, such as within its upload.
        last = copy.state.ledger.last
        commit = min((seq for seq in live.state_at(-steps_lost).transactions if seq > last), default=last + 1)
        until = Until(last + int(world.rng.random() * (commit - last)))
    world.say(f"import into {copy.node.cluster}, without the last {steps_lost} steps")
    if world.attempt("an import", set(), lambda: import_export(copy.client, export, until)):
        copy.state.repeat(live.state.erased(), obeys_rules=False)  # The export lacks these contents.
        _replace_live(world, copy)
    else:
        copy.node.kill()


def _verified_export(world: World) -> VerifiedExport:
    live, key, file = world.live, world.age_key, world.folder / "export.ndjson"
    file.unlink(missing_ok=True)  # It may be encrypted, or have blocks that a restore has lost.
    if key is None:
        export_journal(live.ledger, file)
        return VerifiedExport(file, TrustPolicy.parse(live.policy))
    export_journal(live.ledger, file, recipients=[key.recipient])
    if readable := search_bytes(file.read_bytes(), [each.encode() for each in world.marks]):
        world.violated("an encrypted export shows no content", f"found {sorted(readable)}")
    return VerifiedExport(file, TrustPolicy.parse(live.policy), identities=[key.file])


def _replace_live(world: World, copy: Copy) -> None:
    _list_erasures(world)
    world.live.node.kill()
    copy.is_expiry_paused, copy.lost_holds = True, expiry.lost_holds(world.live, copy)
    world.live, world.consumer, world.pending = copy, Consumer(), {}
    expiry.follow(world, copy)
    _repeat_erasures(world, copy)


def _list_erasures(world: World) -> None:
    world.lists.append(Proof(world.live.ledger.erasure_list().proof, world.live.policy))
    world.listed |= world.live.state.erased()


def _repeat_erasures(world: World, copy: Copy) -> None:
    world.say(f"repeat the erasures in {copy.node.cluster}")
    for policy in dict.fromkeys(each.policy for each in world.lists):
        lists = [each.text for each in world.lists if each.policy == policy]
        plan = copy.ledger.plan_repeat(lists, trust=TrustPolicy.parse(policy).offline())
        if copy is world.source and not plan.documents:
            continue  # A moved ledger refuses an empty plan, because its target may have the documents.
        if not world.attempt(
            "a repeated erasure", set(), partial(copy.ledger.erase_subject, plan, wait_s=None)
        ):
            return
    copy.state.repeat(world.listed)
    copy.state.end_uploads(each for each in world.files if each.mark in world.listed)


def move(world: World) -> None:
    """Moves the ledger to a new cluster, while users write and erase between the rounds of copying."""
    source, target = world.live, world.new_cluster([])
    meanwhile = [steps.erase, steps.attach]
    world.say(f"move to {target.node.cluster}")

    @contextmanager
    def progress(title: str, *_: object, **__: object) -> Iterator[Meter]:
        yield Meter()
        if title.startswith("Copying") and meanwhile:
            with suppress(Impossible):
                meanwhile.pop()(world)
            source.remember()

    observer = Observer(progress=progress)
    move_ledger(source.client, target.client, LEDGER, keep_source=True, round_s_max=60, observer=observer)
    world.say(f"moved from {source.node.cluster}")
    world.expect("a move copies while users write", "steps left", meanwhile, [])
    target.past, target.state = [*source.past], source.state_at(-1)
    target.is_expiry_paused, target.lost_holds = source.is_expiry_paused, [*source.lost_holds]
    if world.source is not None:
        world.source.node.kill()
    world.live, world.source, world.pending = target, source, {}
    checks.run(world, source, [checks.erased_content])


def clear_source(world: World) -> None:
    """Repeats later erasures in the source of a move, maybe after releasing a hold there."""
    if world.source is None:
        raise Impossible
    if world.chance(0.6):
        with suppress(Impossible):
            steps.release(world, world.source)
        expiry.follow(world, world.source)
    _list_erasures(world)
    _repeat_erasures(world, world.source)
    checks.run(world, world.source, [checks.the_past, checks.erased_content, checks.journal])


OPERATIONS: dict[Callable[[World], None], float] = {
    rotate_keys: 2,
    crash: 2,
    restore: 3.5,
    import_journal: 2,
    move: 2.5,
}
"""The operations that end a round, with their weights."""

CHORES: dict[Callable[[World], None], float] = {back_up: 3, clear_source: 4}
"""The operations between users' steps."""
