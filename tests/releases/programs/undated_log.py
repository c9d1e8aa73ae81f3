"""For store formats 5 and 6: write a random log, and the stores after half and all of it."""

import random
import shutil
import sys
from pathlib import Path

import msgspec

from storage import commands
from storage.store import Store

ENTRIES = 400
folder, rng = Path(sys.argv[1]), random.Random(int(sys.argv[2]))
store = Store.open(folder / "whole")


def unique(size_bytes):
    return rng.randbytes(4).rjust(size_bytes, b"\0")  # Compresses well.


def command(index):
    ledger, table = rng.choice("aaaab"), rng.choice("tttu")
    stamp = unique(16), 1_790_000_000_000_000 + index * 10 + rng.randrange(30), "anonymous"
    state, kind = store.machine.ledgers.get(ledger), rng.randrange(100)
    if state is None:
        return commands.CreateLedger(ledger, unique(16), *stamp, ledger == "a")
    if kind < 8:
        return (commands.CreateTable if kind else commands.DropTable)(ledger, table, *stamp, unique(32))
    if kind < 10:
        return commands.DropLedger(ledger)
    if kind < 16:
        return commands.Seal(ledger, state.row.id, *stamp, 0, b"")
    documents = ["k1", "k2", "m1", "m2"]
    key = rng.choice([None, f"key-{index // 4 + rng.randrange(12)}"])
    if kind < 32:
        versions = rng.choice([None, None, (rng.randrange(9),)])
        return commands.Erase(ledger, table, rng.choice(documents), versions, "asked", *stamp, key, b"e" * 32)
    operations = tuple(
        commands.Operation(op, table, rng.choice(documents), b'{"n":%d}' % index * (op == "put"), unique(32))
        for op in rng.choices(["put", "delete"], [6, 1], k=rng.randint(1, 3))
    )
    if kind < 44:
        line = index // 8 + rng.randint(1, 4)
        if hasattr(commands, "StreamPart"):
            line = commands.StreamPart(3 * index)
        return commands.Transact(ledger, *stamp, operations, (), None, key or "load", b"l" * 32, line)
    conditions = [
        commands.Condition(table, rng.choice(documents), None, rng.randrange(4), "version"),
        commands.Condition(table, rng.choice(documents), None, None, "absent"),
        commands.Condition(table, rng.choice(documents), None, None, "unchanged"),
        commands.Condition(table, None, rng.choice(["", "k"]), None, "unchanged"),
    ]
    chosen, read_seq = tuple(rng.sample(conditions, rng.randrange(2))), max(state.size - rng.randrange(5), 0)
    return commands.Transact(ledger, *stamp, operations, chosen, read_seq, key, b"t" * 32)


entries = []
for index in range(1, ENTRIES + 1):
    entries.append(
        commands.join_group([commands.encode_command(command(index)) for _ in range(rng.randrange(5))])
    )
    store.machine.apply(index, entries[-1])
    if index == ENTRIES // 2:
        store.close()
        shutil.copytree(folder / "whole", folder / "half")
        store = Store.open(folder / "whole")
roots = {name: state.tree.root(state.size) for name, state in store.machine.ledgers.items()}
store.close()
(folder / "log").write_bytes(msgspec.msgpack.encode([entries, roots]))
