"""Applies entries to a store with the code of any release, and reports what it sees.

The argument is the data directory. Standard input is a `Run`, and standard output a `Report`.
"""

import os
import signal
import sys
from contextlib import closing
from pathlib import Path
from typing import Literal

import msgspec

from storage import keys, limits
from storage.check import fsck
from storage.store import Engine, Store, directory  # Every release has these names there.

LIMITS = {"STATE_REDO_MAX": 400}
"""With these limits, 0.6.0 writes back some of the buckets of a small ledger between entries."""
WRITES_BACK = hasattr(limits, "STATE_REDO_MAX")


class Step(msgspec.Struct):
    """A Raft entry, and the optional work that follows it."""

    payload: bytes
    work_ahead: bool
    write_back: bool


class Run(msgspec.Struct):
    """The whole log so far. An earlier process has reported the first `reported` entries."""

    steps: list[Step]
    reported: int
    ending: Literal["kill", "close"]


class Report(msgspec.Struct):
    code: str
    findings: list[str]
    """What fsck found in the store before this process opened it."""
    entries: dict[int, list[str]]
    rows: dict[bytes, bytes]


def apply(store, index, step):
    """Apply an entry. Returns its outcomes, and the roots and the usage of all ledgers."""
    machine = store.machine
    seen = [*machine.apply(index, step.payload), machine.disputes]
    if step.work_ahead:
        machine.work_ahead(machine.ledgers, 1)
    if step.write_back and WRITES_BACK:
        machine.write_back()
    for name, state in sorted(machine.ledgers.items()):
        seen += [name, state.tree.root(state.size), store.sealed(name), store.usage(name)]
        if store.sealed(name) and "plain" in state.tables:
            seen.append(store.state_proof(name, "plain", f"k{index % 20}"))
    return [*map(repr, seen)]


def main(path, run):
    findings = fsck.check(path).findings if run.reported else []
    store = Store.open(path)
    entries = {}
    for index in range(store.machine.applied_index + 1, len(run.steps) + 1):
        seen = apply(store, index, run.steps[index - 1])
        if index > run.reported:  # A kill may lose entries, which Raft applies again.
            entries[index] = seen
    if run.ending == "kill":
        rows = dict(store.engine.scan(*keys.EVERYTHING))
    else:
        store.close()
        with closing(Engine(path / directory.STORE, read_only=True)) as engine:
            rows = dict(engine.scan(*keys.EVERYTHING))
    report = Report(keys.__file__, [*map(repr, findings)], entries, rows)
    sys.stdout.buffer.write(msgspec.msgpack.encode(report))
    sys.stdout.buffer.flush()
    if run.ending == "kill":
        os.kill(os.getpid(), signal.SIGKILL)


if __name__ == "__main__":
    if sizes := getattr(sys.modules["storage.store"], "CacheSizes", None):  # 0.5.0 evicts nothing here.
        sizes.buckets_size_bytes = 100_000
    if WRITES_BACK:
        vars(limits).update(LIMITS)
    main(Path(sys.argv[1]), msgspec.msgpack.decode(sys.stdin.buffer.read(), type=Run))
