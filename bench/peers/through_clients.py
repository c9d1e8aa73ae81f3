"""Compares Stele with immudb, through each product's Python client. Both check a credential, without TLS.

immudb runs twice: with its defaults, and with its best settings. Each row compares Stele with the better run.
"""

import asyncio
import json
import os
import signal
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from itertools import count
from pathlib import Path
from statistics import fmean
from subprocess import PIPE
from time import perf_counter
from typing import Any, NamedTuple

from bench import limits
from bench.common import cluster, processes
from bench.common.code import ROOT, Code
from bench.common.connection import BenchmarkError, expect
from bench.common.report import Report, head, row
from bench.common.rounds import came_to_rest, take_turns
from bench.peers import immudb, shop
from bench.peers.immudb import Programs
from bench.peers.sustained import Plan

_CLIENTS, _LOADERS = 32, 4
_ONE_NODE = (
    ("writes", "write", 1),
    (f"writes, {_CLIENTS} clients", "write", _CLIENTS),
    ("verified writes", "verified_write", 1),
    (f"verified writes, {_CLIENTS} clients", "verified_write", _CLIENTS),
    ("verified reads", "verified_read", 1),
    (f"transfers, {_CLIENTS} clients", "transfer", _CLIENTS),
    (f"queries of {shop.TENANT_ROWS} rows by an index", "indexed", 1),
    ("queries of the newest ten rows", "newest", 1),
    ("filters without an index", "filter", 1),
)
_THREE_NODES = (
    (f"three nodes: writes, {_CLIENTS} clients", "write", _CLIENTS),
    ("three nodes: verified writes", "verified_write", 1),
)
WORKS = ("load", *dict.fromkeys(operation for _, operation, _ in _ONE_NODE), "restart")
_NEED_EVENTS = frozenset({"load", "indexed", "newest", "filter", "restart"})
_BLOCK_SIZE_BYTES = 1 << 16


class Side(NamedTuple):
    """A running system, and two processes with its client."""

    servers: cluster.Cluster | immudb.Immudb
    users: Sequence[asyncio.subprocess.Process]
    data: Path

    async def order(self, *order: object, users: int = 1) -> tuple[list[Any], float]:
        """The results of so many processes, and the seconds of the slowest. Raises BenchmarkError."""
        told = await asyncio.gather(*(_order(each, order) for each in self.users[:users]))
        return [result for result, _ in told], max(seconds for _, seconds in told)

    async def per_s(self, operation: str, clients: int, seconds: float) -> float:
        """Many clients run in one process and in two, and the better rate counts."""
        rates: list[float] = []
        for users in (1, 2)[:clients]:
            await self.order("connect", clients // users, users=users)
            await self.order(
                "repeat", operation, clients // users, seconds * limits.WARM_UP_SHARE, users=users
            )
            done, elapsed_s = await self.order("repeat", operation, clients // users, seconds, users=users)
            rates.append(sum(done) / elapsed_s)
        return max(rates)

    def memory_mb(self) -> float:
        """Of the server, with its workers."""
        pids = [*self.servers.pids()]
        pids += [child for each in pids for child in processes.children(each)]
        return sum(processes.memory_bytes(each)[0] for each in pids) / 1e6

    async def restart_s(self) -> float:
        """From a kill until a write and a query have succeeded."""
        await asyncio.to_thread(self.servers.kill)
        began_s = perf_counter()
        await self.servers.start_all()
        await self.order("reconnect")
        for operation in ("write", "indexed"):
            await self.order("repeat", operation, 1, 0)
        return perf_counter() - began_s


async def _order(user: asyncio.subprocess.Process, order: Sequence[object]) -> Any:
    if user.stdin is None or user.stdout is None:
        raise AssertionError("a user has pipes")
    user.stdin.write(json.dumps(order).encode() + b"\n")
    async with asyncio.timeout(limits.WAIT_S):
        if not (line := await user.stdout.readline()):
            raise BenchmarkError(f"a client has failed in {order}; its error is above")
    return json.loads(line)


async def run(
    code: Code, programs: Programs, folder: Path, plan: Plan, works: Collection[str], report: Report
) -> None:
    """Measures the rows of some WORKS. Raises BenchmarkError for a wrong answer."""

    def add(title: str, rounds: Sequence[Sequence[float]], *, is_rate: bool = True) -> None:
        own, *theirs = map(fmean, rounds)
        report(row(title, own, *theirs, own / (max if is_rate else min)(theirs)))

    async def add_rates(cases: Sequence[tuple[str, str, int]]) -> None:
        for title, operation, clients in cases:
            if operation in works:
                measure = partial(Side.per_s, operation=operation, clients=clients, seconds=plan.seconds)
                add(f"{title}, a second", await _turns(sides, plan.rounds, measure))

    async def add_load() -> None:
        add("rows in bulk with an index, a second", await _load(sides, plan))
        await came_to_rest([each.servers for each in sides], limits.REST_TIMEOUT_S)
        add("memory after that load, MB", [[each.memory_mb()] for each in sides], is_rate=False)
        add("disk after that load, MB", [[_used_bytes(each.data) / 1e6] for each in sides], is_rate=False)

    rows = plan.documents if _NEED_EVENTS.intersection(works) else 0
    report(f"\n{programs.version()}, {rows:,} rows")
    report(head("work", "Stele", "immudb", "immudb, tuned", "÷ the better"))
    async with _started(code, programs, folder, 1, rows) as sides:
        if rows:
            await add_load()
        await add_rates(_ONE_NODE)
        if "restart" in works:
            add("a restart after a kill, s", await _turns(sides, plan.rounds, Side.restart_s), is_rate=False)
        for side in sides:
            expect((await side.order("balance"))[0], [shop.ACCOUNTS * shop.OPENING_BALANCE])
    if any(operation in works for _, operation, _ in _THREE_NODES):
        async with _started(code, programs, folder, cluster.NODES, 0) as sides:
            await add_rates(_THREE_NODES)


async def _load(sides: Sequence[Side], plan: Plan) -> list[list[float]]:
    """Each round loads a share of the rows."""
    done = {id(each): count() for each in sides}

    async def per_s(side: Side) -> float:
        number = next(done[id(side)])
        first, end = (plan.documents * each // plan.rounds for each in (number, number + 1))
        await side.order("connect", _LOADERS)
        return (end - first) / (await side.order("load", first, end))[1]

    return await _turns(sides, plan.rounds, per_s)


async def _turns(
    sides: Sequence[Side], rounds: int, measure: Callable[[Side], Awaitable[float]]
) -> list[list[float]]:
    """A replicated immudb stays busy when it is idle, so it is paused while another system has its turn."""
    servers = [each.servers for each in sides]
    replicated = [each for each in servers if isinstance(each, immudb.Immudb) and len(each.pids()) > 1]

    async def turn(side: Side) -> float:
        for each in replicated:
            each.send(signal.SIGCONT if each is side.servers else signal.SIGSTOP)
        await came_to_rest([each for each in servers if each not in replicated], limits.SETTLING_S_MAX)
        return await measure(side)

    return await take_turns(sides, rounds, turn)


@asynccontextmanager
async def _started(
    code: Code, programs: Programs, folder: Path, nodes: int, rows: int
) -> AsyncIterator[list[Side]]:
    async def start_users(*command: object, **variables: str) -> list[asyncio.subprocess.Process]:
        users = []
        for _ in range(2):
            user = await asyncio.create_subprocess_exec(
                *map(str, command), stdin=PIPE, stdout=PIPE, cwd=ROOT, env=os.environ | variables
            )
            running.push_async_callback(_end, user)
            users.append(user)
        return users

    async with AsyncExitStack() as running:
        place = folder / f"shop-{nodes}"
        own = await running.enter_async_context(cluster.started(code, place, nodes, guards="token"))
        first, endpoints = own.nodes[0], [each.http.url for each in await own.by_role()]
        program = (sys.executable, "-W", "ignore", "-m", "bench.peers.stele_user", rows, *endpoints)
        sides = [Side(own, await start_users(*program, **first.environment(code)), first.data)]
        for is_tuned in (False, True):
            place = folder / f"immudb-{nodes}-{'tuned' if is_tuned else 'default'}"
            other = await running.enter_async_context(
                immudb.started(programs, place, nodes, is_tuned=is_tuned)
            )
            program = (programs.python, "-W", "ignore", "-m", "bench.peers.immudb_user", rows, other.address)
            sides.append(Side(other, await start_users(*program, IMMUDB_PASSWORD=other.password), other.data))
        for side in sides:
            await side.order("connect", 1)
            await side.order("create")
        yield sides


async def _end(user: asyncio.subprocess.Process) -> None:
    with suppress(ProcessLookupError):  # It has failed.
        user.kill()
    await user.wait()


def _used_bytes(folder: Path) -> int:
    """The size of a folder, without the blocks of zeros in files that were allocated in advance."""
    total = 0
    for path in (each for each in folder.rglob("*") if each.is_file()):
        with suppress(FileNotFoundError), path.open("rb") as file:  # A compaction may delete the file.
            blocks = iter(partial(file.read, _BLOCK_SIZE_BYTES), b"")
            total += sum(len(each) for each in blocks if each.count(0) < len(each))
    return total
