"""Nodes of an earlier version apply the commands that they know as this version does.

An upgraded node applies the rest of an old log. Its journals would otherwise differ for good.
"""

from __future__ import annotations

import random
from pathlib import Path

import msgspec
import pytest

from chaos.simulation.workload import Workload
from node.stamps import Stamps
from storage.commands import Command, Load, StreamPart, Transact, encode_group
from storage.store import Store
from tests.releases import RELEASES, python, tree_of
from tests.storage.apply.test_restarts import seals
from tests.storage.first_versions import first_version

ENTRIES = 3_000

APPLY = """
import sys
from pathlib import Path
from storage.store import Store

store = Store.open(Path(sys.argv[1]))
for index, line in enumerate(sys.stdin, 1):
    outcomes = store.machine.apply(index, bytes.fromhex(line))
    print([(type(each).__name__, getattr(each, "reason", None)) for each in outcomes], end=" ")
    print({name: state.tree.root(state.size).hex() for name, state in store.machine.ledgers.items()})
"""
"""Applies entries, and prints outcomes and the roots of all journals, which cover the state maps."""


@pytest.mark.system
@pytest.mark.parametrize(
    "release",
    [
        each if each == RELEASES[-1] else pytest.param(each, marks=pytest.mark.extended)
        for each in RELEASES[1:]
    ],
)
def test_a_release_applies_its_commands_in_the_same_way(release: str, tmp_path: Path) -> None:
    earlier = tree_of(release)
    package = "storage.versions" if (earlier / "storage/versions").is_dir() else "storage"
    version = int(python(earlier, "-c", f"from {package}.command_versions import *; print(LATEST_VERSION)"))
    rng, now = random.Random(version), 1_790_000_000_000_000
    workload, stamps = Workload(rng), Stamps(lambda: now * 1000, rng.randbytes)
    store, entries = Store.open(tmp_path / "generated"), list[str]()
    while len(entries) < ENTRIES:
        now += rng.randrange(200_000)
        commands = [_perhaps_loaded(each, rng) for each in workload.request()(stamps)]
        if len(entries) % 5 == 0:
            commands += seals(store.machine, stamps)
        known = [each for each in commands if first_version(each) <= version]
        payload = encode_group(known, now)
        workload.learn(store.machine.apply(len(entries) + 1, payload))
        entries.append(payload.hex())
    store.close()

    def applied(tree: Path | None) -> list[str]:
        folder = tmp_path / ("new" if tree is None else "old")
        return python(tree, "-c", APPLY, folder, text="\n".join(entries)).splitlines()

    for number, (new, old) in enumerate(zip(applied(None), applied(earlier), strict=True), 1):
        assert new == old, f"entry {number}"


def _perhaps_loaded(command: Command, rng: random.Random) -> Command:
    """Some transactions as lines of a bulk load."""
    if not isinstance(command, Transact) or command.conditions or rng.random() < 0.8:
        return command
    load = Load(*msgspec.structs.astuple(command))
    part, key = StreamPart(rng.randrange(1, 30)), f"load-{rng.randrange(6)}"
    return msgspec.structs.replace(load, idempotency_key=key, request_digest=b"d", stream=part)
