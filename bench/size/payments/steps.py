"""The measured operations. They run in their order on one copy of a store, and check their results."""

import heapq
import shutil
import signal
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import cached_property
from pathlib import Path

import msgspec

from bench import limits
from bench.common import payments as workload
from bench.common.code import THIS
from bench.common.connection import expect
from bench.common.nodes import UNLIMITED_MIB_S, Node
from bench.common.payments import LEDGER, TABLE, Payment
from bench.size.costs import Case, Costs
from bench.size.payments.fill import expired
from stele.backup.repository import BackupFile, Repository, id_at

_SORTED_PAGE = "SELECT reference AS found FROM payments ORDER BY reference LIMIT 10"
_COUNTED = 25_000
_NEW_PAYMENTS = 1_000
_TIMED_PAYMENTS_MAX = 30_000
_POLLS = 100
_KILLS = 5


@dataclass
class Trial:
    """A node on a copy of a store with `payments`. `paid` also counts the payments of the steps."""

    node: Node
    payments: int
    paid: int
    costs: Costs

    @cached_property
    def lowest_references(self) -> list[str]:
        """Of the payments that have not expired."""
        numbers = range(expired(self.payments), self.payments)
        return heapq.nsmallest(_COUNTED, (Payment.of(each).reference for each in numbers))

    def on_nodes(self, operation: str, *nodes: Node, repeats: int = 1) -> AbstractContextManager[None]:
        """Measure an operation, with the memory of the first node."""
        case = Case(self.node.code.name, self.payments, operation)
        return self.costs.measured(case, nodes, nodes[0].memory_bytes, repeats)

    def in_command(self, operation: str) -> AbstractContextManager[None]:
        case = Case(self.node.code.name, self.payments, operation)
        return self.costs.measured(case, [self.node], lambda: self.node.command_memory_bytes)

    async def query(
        self,
        node: Node,
        operation: str,
        statement: str,
        expected: Sequence[object],
        *values: str | int,
        repeats: int = 1,
    ) -> None:
        """Measure a statement with the one column `found`."""
        async with node.client() as client:
            ledger = client.ledger(LEDGER)
            await ledger.query("SELECT * FROM accounts")  # It starts a worker.
            with self.on_nodes(operation, node, repeats=repeats):
                for _ in range(repeats):
                    rows = await ledger.query(statement, *values, timeout_s=limits.WAIT_S)
                    expect([row["found"] for row in rows], expected)

    async def pay(self, count: int) -> None:
        await workload.pay(self.node.http, range(self.paid, self.paid + count))
        self.paid += count


async def _restart(trial: Trial) -> None:
    node, page = trial.node, trial.lowest_references[:10]
    await trial.query(node, "the first sorted page after a clean start", _SORTED_PAGE, page)
    await node.settle()
    for _ in range(_KILLS):
        node.stop(signal.SIGKILL)
        await node.start(catch_up_rate_mib_s=UNLIMITED_MIB_S)
        await trial.query(node, "the first sorted page after a kill", _SORTED_PAGE, page)


async def _poll(trial: Trial) -> None:
    """Compactions have removed the tombstones of the fill, so all jobs are opened and settled again."""
    keys = [Payment.of(each).key for each in range(0, trial.payments, workload.PAYMENTS_A_JOB)]
    async with trial.node.client() as client:
        for status in ("pending", "settled"):
            lines = (msgspec.json.encode({"key": key, "data": {"status": status}}) for key in keys)
            expect((await client.ledger(LEDGER).bulk(lines, table="jobs")).refused, 0)
    await trial.node.settle()
    statement = "SELECT id AS found FROM jobs BY id WHERE status = 'pending' LIMIT 10"
    await trial.query(trial.node, "the first poll", statement, [])
    await trial.query(trial.node, "a poll of a status index", statement, [], repeats=_POLLS)


async def _revisions(trial: Trial) -> None:
    statement = (
        "SELECT h.data.payments AS found FROM history(accounts) AS h BY id WHERE id = 'bank' "
        "ORDER BY h.metadata.version DESC LIMIT 10"
    )
    newest = [*reversed(range(1, trial.payments, workload.PAYMENTS_A_JOB)[-10:])]
    await trial.query(trial.node, "the newest ten revisions of a document", statement, newest, repeats=_POLLS)


async def _count(trial: Trial) -> None:
    references = trial.lowest_references
    statement = "SELECT COUNT(*) AS found FROM payments WHERE reference <= ?"
    await trial.query(
        trial.node,
        "a count of 25,000 rows through an index",
        statement,
        [len(references)],
        references[-1],
        repeats=20,
    )


async def _as_of(trial: Trial) -> None:
    """The blocks after the moment have 1,000 payments, a correction, and all expiries."""
    payment = Payment.of(trial.payments - _NEW_PAYMENTS + 1)
    async with trial.node.client() as client:
        seq = (await client.ledger(LEDGER).get(TABLE, payment.key)).seq
    statement = "SELECT memo AS found FROM payments AS OF SEQ ? WHERE reference = ?"
    memos = [payment.document()["memo"]]
    await trial.query(trial.node, "AS OF before a correction", statement, memos, seq, payment.reference)


async def _back_up(trial: Trial) -> None:
    place = trial.node.folder / "backups"
    place.mkdir()
    with trial.in_command("a full backup"):
        await trial.node.stele("backup", "create", place)
    add_earlier = _earlier_backups(place)
    for operation, days in (
        ("a backup after ten earlier ones", range(1, 10)),
        ("a backup after 1,000 earlier ones", range(10, 1_000)),
    ):
        add_earlier(days)
        await trial.node.stele("backup", "create", place)  # The backup of the night before.
        with trial.in_command(operation):
            await trial.node.stele("backup", "create", place)
    shutil.rmtree(place)


def _earlier_backups(place: Path) -> Callable[[range], None]:
    """A function that copies the only backup's manifest to earlier days, with the files of a large store."""
    repository = Repository(str(place))
    first = repository.get(None)
    lineage = (place / "lineage" / f"{first.id}.json").read_bytes()
    numbers = range(10**9, 10**9 + limits.PAYMENTS_MANIFEST_FILES)
    files = [BackupFile(f"{each}.sst", 2**22, each, f"{each:064x}") for each in numbers]

    def add(days: range) -> None:
        for day in days:
            backup_id = id_at(datetime.now(UTC) - timedelta(days=day))
            backup = msgspec.structs.replace(first, id=backup_id, files=files).with_hash()
            (place / backup.manifest_path).write_bytes(msgspec.json.encode(backup))
            (place / "lineage" / f"{backup_id}.json").write_bytes(lineage)

    return add


async def _add_member(trial: Trial) -> None:
    first = trial.node
    with Node(first.code, first.folder / "n1", first.log_key_file, "n1") as new:
        await new.start(join=True, peers=[first.peer, new.peer])
        raft, http = (f"{each.host}:{each.port}" for each in (new.raft, new.http))
        addresses = "--zone", f"zone-{new.id}", "--raft", raft, "--http", http
        with trial.on_nodes("a new member, until it votes", new, first):
            await first.stele("cluster", "add", new.id, *addresses, "--promote")
        async with first.client() as client:
            await client.transfer_leadership(new.id)
        await trial.query(
            new, "the first sorted page on a new leader", _SORTED_PAGE, trial.lowest_references[:10]
        )
        async with new.client() as client:
            await client.transfer_leadership(first.id)
        await first.stele("cluster", "remove", new.id)
    shutil.rmtree(new.folder)


async def _pay(trial: Trial) -> None:
    count = min(trial.payments // 10, _TIMED_PAYMENTS_MAX)
    with trial.on_nodes("a payment", trial.node, repeats=count):
        await trial.pay(count)


async def _erase(trial: Trial) -> None:
    node, key = trial.node, Payment.of(trial.payments - 1).key
    with trial.on_nodes("a requested erasure", node):
        await node.stele("erasure", "create", LEDGER, TABLE, key, "--all", "--reason", "bench", "--wait")
    if node.code.name == THIS:  # Release 0.6.0 lacks these options.
        options = ("--list-file", node.folder / "erasures.json", "--without-expiries")
        for operation in ("an erasure list without expiries", "extending that list"):
            with trial.in_command(operation):
                await node.stele("erasure", "export", LEDGER, *options)


async def _audit(trial: Trial) -> None:
    command = ("audit", LEDGER, "--copy", trial.node.folder / "copy")
    with trial.in_command("a first audit"):
        await trial.node.stele(*command, timeout_s=limits.WHOLE_STORE_WAIT_S)
    await trial.pay(_NEW_PAYMENTS)
    await trial.node.settle()
    with trial.in_command("an audit of 1,000 new payments"):
        await trial.node.stele(*command)


async def _fsck(trial: Trial) -> None:
    trial.node.stop()
    with trial.in_command("steled fsck"):
        await trial.node.steled("fsck", trial.node.data)


STEPS: dict[str, Callable[[Trial], Awaitable[None]]] = {
    "restart": _restart,
    "revisions": _revisions,
    "count": _count,
    "as-of": _as_of,
    "backup": _back_up,
    "member": _add_member,
    "pay": _pay,
    "erase": _erase,
    "poll": _poll,
    "audit": _audit,
    "fsck": _fsck,
}
"""New payments would change the results of the first steps, and the last step stops the node."""
