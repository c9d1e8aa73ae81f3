"""The process that `bench instructions` runs under valgrind: one node and its clients.

Node and clients have an event loop each, and take turns on one thread. So requests always arrive in the same
groups, and each instruction belongs to one side. No timer fires while instructions are counted, which leaves
out heartbeats and seals. Each caller has its own client, so that its writes are requests of their own.
"""

import asyncio
import gc
import math
import os
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from pathlib import Path
from typing import Any, NamedTuple, TypeVar
from weakref import WeakSet

import uvloop

from bench import bank_stele, limits, processes
from bench.bank_load import Transfer, transfers
from bench.connection import BenchmarkError
from bench.documents import DOCUMENT, key
from bench.instructions import APPLY, CLIENT, HANDLING, SEALED
from consensus import limits as consensus_limits
from node import limits as node_limits
from node.app import Node, freeze_objects
from node.config import Config
from node.query import in_node
from node.telemetry import configure_logging
from node.trust.keys.signing_keys import create_log_key
from stele.client import Client, Ledger, TrustPolicy
from stele.client.queries.postgres import Statement
from storage.apply.machine import LedgerMachine

T = TypeVar("T")
_NEVER_S = 86_400.0
_BODY_SIZE_BYTES_MAX = 1 << 20
_BANK, _KEYED, _AUDITED = "bank", "keyed", "audited"
_KEYED_ROWS = 100


class Case(NamedTuple):
    call: Callable[[Ledger, Iterator[Transfer]], Awaitable[object]]
    callers: int = limits.BANK_CLIENTS
    operations_a_call: int = 1
    rounds: int = 2
    ledger: str = _BANK


def _without_conflicts() -> Iterator[Transfer]:
    """Transfers between pairs of accounts in turn. The retry of a conflict would wait for a timer."""
    for each in transfers(busy=False):
        payer = limits.BANK_ACCOUNTS - 2 * (1 + each.posting % limits.BANK_TRANSFERS_A_REQUEST)
        yield each._replace(payer=payer, payee=payer + 1)


async def _put(ledger: Ledger, work: Iterator[Transfer]) -> None:
    await ledger.put("documents", key(next(work).payer), DOCUMENT)


async def _select_columns(ledger: Ledger, work: Iterator[Transfer]) -> None:
    (_,) = await ledger.query("SELECT id, balance FROM accounts WHERE id = ?", next(work).payer % _KEYED_ROWS)


async def _select_in_postgres(ledger: Ledger, work: Iterator[Transfer]) -> None:
    statement = Statement("SELECT * FROM accounts WHERE id = $1", [str(next(work).payer % _KEYED_ROWS)])
    async for _ in ledger.postgres().run(statement):
        pass


CASES = {
    "put": Case(_put),
    "transfer": Case(bank_stele.FORMS["update"]),
    "get": Case(bank_stele.FORMS["get"]),
    SEALED: Case(bank_stele.FORMS["get"], ledger=_AUDITED),
    "select": Case(bank_stele.FORMS["select"]),
    "select columns": Case(_select_columns, ledger=_KEYED),
    "select in PostgreSQL": Case(_select_in_postgres, ledger=_KEYED),
    "transfer in a batch": Case(bank_stele.FORMS["write_many"], 1, limits.BANK_TRANSFERS_A_REQUEST, rounds=1),
    "transact": Case(bank_stele.FORMS["transact"], 8),
    "put alone": Case(_put, 1, rounds=4),
}


class _Loop(uvloop.Loop):
    """An event loop whose timers can be stopped."""

    def __init__(self) -> None:
        super().__init__()
        self._started: WeakSet[asyncio.TimerHandle] | None = WeakSet()

    def call_later(self, delay: float, *arguments: Any, **options: Any) -> asyncio.TimerHandle:  # type: ignore[override]
        if self._started is None:
            return super().call_later(delay if delay <= 0 else _NEVER_S, *arguments, **options)
        timer = super().call_later(delay, *arguments, **options)
        if delay > 0:
            self._started.add(timer)
        return timer

    def stop_timers(self) -> None:
        for timer in [*(self._started or ())]:
            timer.cancel()
        self._started = None

    def turn(self) -> None:
        """Run a fixed number of iterations, which is enough to handle what has arrived."""
        self.call_soon(self._count_down, limits.INSTRUCTIONS_TURN_ITERATIONS)
        self.run_forever()

    def _count_down(self, left: int) -> None:
        if left:
            self.call_soon(self._count_down, left - 1)
        else:
            self.stop()


class Lockstep:
    """Runs the two loops in turns, and notes to whom the instructions between two marks belong."""

    def __init__(self) -> None:
        self.node, self.clients = _Loop(), _Loop()
        self.marks: list[tuple[str, str, int]] = []
        self.case: tuple[str, int] | None = None
        """The case that is being counted, and its number of operations."""

    def mark(self, part: str) -> None:
        """End a span of instructions. Those of an empty `part` do not count."""
        if self.case is not None:
            os.getppid()
            self.marks.append((self.case[0], part, self.case[1]))

    def finish(self, loop: _Loop, work: Coroutine[Any, Any, T]) -> T:
        task = loop.create_task(work)
        deadline_s = time.monotonic() + limits.INSTRUCTIONS_STEP_TIMEOUT_S
        while time.monotonic() < deadline_s:
            self.clients.turn()
            self.mark(CLIENT)
            if task.done():
                return task.result()
            self.node.turn()
            self.mark(HANDLING)
            if self.case is None:
                time.sleep(limits.INSTRUCTIONS_PAUSE_S)  # For threads and query workers.
        raise BenchmarkError("the node did not answer")

    def mark_apply(self) -> None:
        apply = LedgerMachine.apply

        def marked(machine: LedgerMachine, index: int, payload: bytes) -> Any:
            self.mark(HANDLING)
            outcomes = apply(machine, index, payload)
            self.mark(APPLY)
            return outcomes

        LedgerMachine.apply = marked  # type: ignore[method-assign, assignment]


async def _start(folder: Path, port: int, *, seals: bool = False) -> Node:
    create_log_key(folder / "log-key.pem")
    node = Node(
        Config(
            node_id="n0",
            data_dir=folder / "data",
            log_key_file=folder / "log-key.pem",
            http_port=port,
            raft_port=port + 1,
            insecure=True,
            seal_interval_s=node_limits.SEAL_INTERVAL_S if seals else 0,
            commit_delay_s=0,
            scrub_rows_per_s=0,
        )
    )
    await node.start()
    return node


async def _open(port: int, name: str) -> list[Ledger]:
    """Create a ledger, and return it once for each caller."""
    trust = TrustPolicy.on_first_use() if name == _AUDITED else None
    clients = [Client(f"http://127.0.0.1:{port}", trust=trust) for _ in range(limits.BANK_CLIENTS)]
    await (_create_keyed if name == _KEYED else _create_bank)(clients[0], name)
    return [each.ledger(name) for each in clients]


async def _create_keyed(client: Client, name: str) -> None:
    await client.create_ledger(name)
    ledger = client.ledger(name)
    await ledger.query("CREATE TABLE accounts (id INT PRIMARY KEY, balance DECIMAL(38, 2) NOT NULL)")
    await ledger.query("INSERT INTO accounts ?", [{"id": each, "balance": 1} for each in range(_KEYED_ROWS)])


async def _create_bank(client: Client, name: str) -> None:
    bank = await bank_stele.open_bank(client, name)
    await bank.create_table("documents")
    await bank.query("SELECT * FROM accounts BY id WHERE id = ?", "0")
    await bank.get("accounts", "0")


async def _round(case: Case, ledgers: dict[str, list[Ledger]], work: Iterator[Transfer]) -> None:
    await asyncio.gather(*[case.call(each, work) for each in ledgers[case.ledger][: case.callers]])


def _instrument() -> None:
    """Let valgrind begin to count. It takes commands only while this process computes."""
    command = ["vgdb", f"--pid={os.getpid()}", "--max-invoke-ms=0", "instrumentation", "on"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as vgdb:
        while vgdb.poll() is None:
            sum(range(10_000))
            time.sleep(limits.INSTRUCTIONS_PAUSE_S)
    if vgdb.returncode:
        raise BenchmarkError("vgdb could not reach valgrind")


def main(folder: Path, names: list[str]) -> None:
    configure_logging("error", "n0")
    consensus_limits.SYNCED_AT_ONCE_S_MAX = math.inf  # Under valgrind, disks seem slow.
    in_node.PLANNING_BURST_S = math.inf  # So does planning, which would leave statements to workers.
    # Large bodies are otherwise read by another process, which is not counted.
    node_limits.CANONICAL_AT_ONCE_SIZE_BYTES_MAX = _BODY_SIZE_BYTES_MAX
    both, port, work = Lockstep(), processes.free_ports(0, 1), _without_conflicts()
    both.mark_apply()
    node = both.finish(both.node, _start(folder, port, seals=SEALED in names))
    needed = sorted({CASES[name].ledger for name in names})
    ledgers = {each: both.finish(both.clients, _open(port, each)) for each in needed}
    both.node.stop_timers()
    both.clients.stop_timers()
    for name in names:  # Open connections, fill caches, and let the interpreter specialize the code.
        # One caller comes first, so that a new statement needs only one worker.
        both.finish(both.clients, _round(CASES[name]._replace(callers=1), ledgers, work))
        for _ in range(limits.INSTRUCTIONS_WARM_UP_ROUNDS * CASES[name].rounds):
            both.finish(both.clients, _round(CASES[name], ledgers, work))
    freeze_objects()
    gc.disable()
    _instrument()
    for name in names:
        case, both.case = CASES[name], None
        both.finish(both.clients, _round(case, ledgers, work))  # Idle connections may have expired.
        both.case = name, case.rounds * case.callers * case.operations_a_call
        both.mark("")
        for _ in range(case.rounds):
            both.finish(both.clients, _round(case, ledgers, work))
    both.case = None
    both.finish(both.node, node.services.workers.close())
    print("\n".join("\t".join(map(str, each)) for each in both.marks), flush=True)
    os._exit(0)  # An orderly shutdown needs timers.


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2:])
