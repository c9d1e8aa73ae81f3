"""The command `peers`."""

from collections.abc import Sequence
from contextlib import AsyncExitStack
from pathlib import Path

import uvloop

from bench import limits
from bench.common.cluster import started
from bench.common.code import Code, compared
from bench.common.connection import BenchmarkError
from bench.common.options import Data, Documents, Repeats, Seconds, chosen, data_folder
from bench.common.report import Report, show
from bench.peers import etcd, sustained, through_clients
from bench.peers.immudb import Programs
from bench.peers.peer import Peer, Stele
from bench.peers.sustained import Plan


def peers(
    *,
    quick: bool = False,
    only: str = "",
    work: str = "",
    documents: Documents | None = None,
    seconds: Seconds | None = None,
    rounds: Repeats | None = None,
    against: str | None = None,
    immudb: Path | None = None,
    immudb_python: Path | None = None,
    data: Data = None,
) -> None:
    """Measure puts, gets, loads, memory, disk and restarts, beside etcd if it is installed, and immudb.

    Parameters
    ----------
    quick: measure a small ledger in one short round
    only: one part: stele (alone), etcd or immudb
    work: beside immudb, only the rows of this work, such as verified_write,indexed,newest
    documents: number of documents that each system gets first; by default a million, and a fifth for immudb
    seconds: duration of a round; beside etcd with one connection, a third of it
    rounds: how often the systems take turns in each case
    against: also measure the nodes of this commit, beside etcd
    immudb: the program immudb, with immuadmin beside it
    immudb_python: a Python that has the package immudb-py; by default this one
    """
    parts = chosen(only, ("stele", "etcd", "immudb"))
    works = chosen(work, through_clients.WORKS, "--work")
    server = etcd.program() if "etcd" in parts else None
    if only and "etcd" in parts and server is None:
        raise BenchmarkError(f"etcd is missing: build it with `{etcd.HOW_TO_BUILD}`")
    if only and "immudb" in parts and immudb is None:
        raise BenchmarkError("give the path of immudb's program with --immudb")
    programs = Programs.checked(immudb, immudb_python) if immudb and "immudb" in parts else None

    def plan(usual: tuple[int, float, int]) -> Plan:
        default = Plan(*(limits.PEERS_QUICK if quick else usual))
        return Plan(documents or default.documents, seconds or default.seconds, rounds or default.rounds)

    with data_folder(data) as folder:
        codes = compared(against, folder)
        if parts != ["immudb"]:
            uvloop.run(_beside_etcd(codes, server, folder, plan(limits.PEERS_ETCD), show))
        if programs is not None:
            uvloop.run(
                through_clients.run(codes[0], programs, folder, plan(limits.PEERS_IMMUDB), works, show)
            )


async def _beside_etcd(
    codes: Sequence[Code], server: str | None, folder: Path, plan: Plan, report: Report
) -> None:
    async with AsyncExitStack() as running:
        systems: list[Peer] = [
            Stele(await running.enter_async_context(started(code, folder / f"stele-{at}")))
            for at, code in enumerate(codes)
        ]
        if server is not None:
            systems.append(await running.enter_async_context(etcd.started(server, folder / "etcd")))
        await sustained.run(systems, plan, report)
