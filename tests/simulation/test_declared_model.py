"""Histories of declared and write-once tables, with updates, on a real store, compared with the model.

The store restarts, and is replaced by its snapshot. Afterwards fsck and the verifier must accept it.
"""

from __future__ import annotations

import gc
import random
from collections import Counter
from types import SimpleNamespace

import pytest

from chaos.simulation.contents import check_contents
from chaos.simulation.declared_workload import DeclaredWorkload
from chaos.simulation.model import Model
from chaos.simulation.promises import answer_of
from chaos.simulation.provable_workload import BUILD_DOCUMENTS, ProvableWorkload
from chaos.simulation.reviewers import review
from chaos.simulation.stepped_workload import SteppedWorkload
from chaos.simulation.workload import RULED
from node.api.v1.journal import block_body
from node.stamps import Stamps
from stele.verify.chain import Chain
from storage import limits
from storage.check import fsck
from storage.commands import Group, RequireVersion
from storage.store import Store
from storage.versions.command_versions import LATEST_VERSION
from tests.storage.driver import Driver
from tests.storage.snapshot.test_snapshot import NEVER, made, own, send

pytestmark = pytest.mark.system

ENTRIES = 400
AUDITOR = SimpleNamespace(names=("",), principal=SimpleNamespace(may=lambda *_: True))


def restart(driver):
    gc.collect()  # A finished step may still have a cursor, which keeps the store locked.
    driver.reopen()


def continue_from_snapshot(driver, path):
    snapshots, snapshot = made(driver)
    follower = Store.open(path)
    received = send(snapshots, snapshot, path)
    received.check(snapshot.applied_index, NEVER)
    received.complete(follower, own)
    follower.close()
    snapshots.release()
    driver.path = path
    restart(driver)


def verify(store, name):
    journal = store.journal(name)
    chain = Chain(journal.ledger_id.hex(), name)
    for seq in range(journal.size):
        chain.append(block_body(journal, journal.block(seq), AUDITOR))
    assert chain.erasures.awaited == 0


def play(seed, folder, kind=DeclaredWorkload, seal_period=25):
    """Plays one history, and counts the outcomes by kind of command."""
    rng, driver, model, counts = random.Random(seed), Driver(folder / "first"), Model(), Counter()
    workload, stamps = kind(rng, model), Stamps(lambda: driver.tick() * 1_000, rng.randbytes)
    commands = [RequireVersion(LATEST_VERSION)]
    try:
        for index in range(1, ENTRIES):
            outcomes = driver.apply(*commands)
            answers = model.apply(index, Group(driver.now, commands))
            for command, outcome, answer in zip(commands, outcomes, answers, strict=True):
                assert answer_of(outcome) == answer, (seed, index, command, outcome)
                counts[type(command).__name__, answer.kind] += 1
            workload.learn(outcomes)
            if index == ENTRIES // 2:
                continue_from_snapshot(driver, folder / "second")
                check_contents(model, driver.store.machine)
            elif index % 130 == 0:
                restart(driver)
            if index % 10 == 0:
                check_contents(model, driver.store.machine, blocks_max=2)
            commands = [each for _ in range(rng.choice((1, 1, 3))) for each in workload.request()(stamps)]
            commands += review(driver.store.machine, stamps, RULED, rng)
            if index % seal_period == 0:
                commands.append(driver.seal(workload.place()[0]))
        check_contents(model, driver.store.machine)
        for name in model.ledgers:
            verify(driver.store, name)
        for ledger in model.ledgers.values():
            for root in (each for roots in ledger.root_blocks.values() for each in roots.values()):
                counts[
                    "root", "deleted" if root is None else "split" if len(root.entries) > 32 else "bucket"
                ] += 1
                counts["root", "erased"] += bool(root and root.erased)
    finally:
        gc.collect()
        driver.store.close()
    assert fsck.check(driver.path).findings == [], seed
    return counts


@pytest.fixture(autouse=True)
def _small_holds(monkeypatch):
    """The model measures only the reason of a hold."""
    monkeypatch.setattr(limits, "HOLD_SIZE_BYTES_MAX", 1_000)


@pytest.mark.parametrize("seeds", [range(2), pytest.param(range(2, 100), marks=pytest.mark.slow)])
def test_the_store_agrees_with_the_model(seeds, tmp_path):
    counts = sum((play(seed, tmp_path / str(seed)) for seed in seeds), Counter())
    reached = {
        "Transact": ("committed", "constraint-violation", "write-once", "unique-violation"),
        "Updating": ("committed", "constraint-violation", "document-missing"),
        "DeclareTable": ("committed", "condition-failed", "write-once"),
        "UndropWithIndexes": ("committed",),
        "Erase": ("committed",),
    }
    assert [(name, kind) for name, kinds in reached.items() for kind in kinds if not counts[name, kind]] == []


@pytest.mark.extended
@pytest.mark.parametrize("seeds", [range(2), pytest.param(range(2, 50), marks=pytest.mark.slow)])
def test_provable_indexes_agree_with_the_model(seeds, tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "INDEX_BUILD_DOCUMENTS", BUILD_DOCUMENTS)
    counts = sum((play(seed, tmp_path / str(seed), ProvableWorkload, 7) for seed in seeds), Counter())
    reached = {
        "CreateProvableIndex": ("committed", "rule-refused"),
        "BuildIndex": ("unchanged",),
        "DeclareTable": ("rule-refused",),
        "root": ("bucket", "split", "erased", "deleted"),
    }
    assert [(name, kind) for name, kinds in reached.items() for kind in kinds if not counts[name, kind]] == []


@pytest.mark.parametrize("seeds", [range(1), pytest.param(range(1, 50), marks=pytest.mark.slow)])
def test_steps_agree_with_the_model(seeds, tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "INDEX_BUILD_DOCUMENTS", BUILD_DOCUMENTS)
    counts = sum((play(seed, tmp_path / str(seed), SteppedWorkload, 7) for seed in seeds), Counter())
    reached = "committed", "table-unknown", "constraint-violation", "malformed"
    assert [kind for kind in reached if not counts["Steps", kind]] == []
