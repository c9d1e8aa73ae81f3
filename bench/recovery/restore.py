"""Measures rehearsals, and restores after the loss of all nodes, while an archive grows."""

import re
import shutil
import tempfile
from collections.abc import Sequence
from pathlib import Path
from time import perf_counter
from typing import NamedTuple

from bench import limits
from bench.common import bulk
from bench.common.cluster import NODES, Cluster, of_nodes, started, until
from bench.common.code import Code
from bench.common.connection import BenchmarkError, expect
from bench.common.documents import BULK_PATH, LEDGER, TABLE, random_document
from bench.common.nodes import Node
from bench.common.report import Report, head, ratio, row
from bench.common.rounds import rest
from bench.common.secured import SecuredNode, init
from bench.common.stores import sync
from bench.recovery.archiver import archiving
from bench.recovery.history import History, Rehearsed
from stele.backup.repository import Repository
from stele.backup.restore import restore
from storage.database.directory import STORE

_REHEARSAL_COLUMNS = "new writes", "s", "uploaded, MB", "rehearsed bases, MB", "kept copy, MB"
_RESTORE_COLUMNS = "first read, s", "command, s", "download, s", "then three voters, s", "plain copies, s"
_PLAN_WORDS = "base:", "to replay:", "estimate:", "replayed"


class Restored(NamedTuple):
    """The times of a restore. The download is a part of the command, and is repeated to time it."""

    first_read_s: float
    command_s: float
    download_s: float | None
    voters_s: float
    copies_s: float


async def run(
    codes: Sequence[Code], folder: Path, documents: int, puts: int, interval: int, report: Report
) -> None:
    """The first of `codes` is this checkout, which rehearses after each `interval` of puts.

    Another commit writes the archive, because only the later code is sure to read the other's, and rehearses
    only before the puts. Both losses come equally long after this checkout's last rehearsal.
    """
    this, *others = codes
    distance = puts // 10 % interval or interval
    losses, rehearsed, restored = (puts // 10, puts), list[Rehearsed](), list[Restored]()
    stops = {*range(0, puts - distance, interval), puts - distance}
    with tempfile.TemporaryDirectory(dir=folder) as name:
        async with started(codes[-1], Path(name), 1) as cluster:
            history = History(cluster, documents)
            await bulk.load(cluster.leader, BULK_PATH, documents=documents, source=random_document)
            await rest([cluster], limits.WAIT_S)
            await cluster.nodes[0].stele("policy", "make", LEDGER, "--required", 1, "-o", history.policy)
            async with archiving(cluster, history.place):
                for each in others:
                    await history.check_backup(each, "--temp-dir", name)
                for writes in sorted({*stops, *losses}):
                    await history.write_until(writes)
                    if writes in losses:
                        restored.append(await _restore(history, this, report))
                    if writes in stops:
                        if not rehearsed or writes in losses or history.rehearsed_writes < losses[0] < writes:
                            report(head("rehearsal after writes", *_REHEARSAL_COLUMNS))
                        rehearsed.append(await history.rehearse(this))
                        report(row(writes, *rehearsed[-1]))
            cluster.kill()
            _report_ratios(restored, [each for each in rehearsed if each.writes == interval], report)
            for each in others:
                share = restored[-1].first_read_s / (await _restore(history, each, report)).first_read_s
                report(f"\nUntil the first read, this checkout ÷ {each.name}: {share:.3g}")


def _report_ratios(restored: Sequence[Restored], rehearsed: Sequence[Rehearsed], report: Report) -> None:
    early_s, late_s = (each.download_s and each.first_read_s - each.download_s for each in restored)
    report(head("figure", "ratio"))
    report(row("first read without the download, after all writes ÷ after a tenth", ratio(late_s, early_s)))
    report(row("last rehearsal ÷ first", ratio(rehearsed[-1].elapsed_s, rehearsed[0].elapsed_s)))
    report(row("first read to three voters ÷ plain copies", restored[-1].voters_s / restored[-1].copies_s))


async def _restore(history: History, code: Code, report: Report) -> Restored:
    """Restore three new voters as the runbook does, and read the last write."""
    rehearsals, last = history.rehearsals(code), history.documents + history.writes - 1
    with tempfile.TemporaryDirectory(dir=history.cluster.folder) as name:
        files, numbers = Path(name, "init"), range(1, NODES + 1)
        await init(code, files, numbers, "--log-key", history.cluster.nodes[0].log_key_file)
        nodes: list[Node] = [SecuredNode(code, files, each, None) for each in numbers]
        async with of_nodes(Path(name), nodes, limits.WAIT_S) as cluster:
            first, peers = nodes[0], [each.peer for each in nodes]
            options = ("--config", first.write_settings(peers=peers), "--reason=a benchmark", "--add-peers")
            proofs = ("--policy", history.policy, "--rehearsals", rehearsals)
            began_s = perf_counter()
            printed = await first.steled("restore", history.place, *options, *proofs)
            command_s = perf_counter() - began_s
            for each in nodes[1:]:
                cluster.launch(each)
            await first.start(clock=None, peers=peers)
            async with first.client() as client:
                key = random_document(last)[0].decode()
                found = await client.ledger(LEDGER).get(TABLE, key)
                expect(found and found.key, key)
            first_read_s = perf_counter() - began_s
            await _until_all_vote(cluster)
            voters_s = perf_counter() - began_s - first_read_s
        if "trusted the rehearsal" not in printed:
            raise BenchmarkError(f"the restore has not used the rehearsal: {printed}")
        download_s = _download_s(printed, Path(name, "download"))
        restored = Restored(first_read_s, command_s, download_s, voters_s, _copies_s(first.data / STORE))
    report(head("restore", *_RESTORE_COLUMNS))
    report(row(f"{code.name}, after {history.writes:,} writes", *restored))
    plan = (each for each in printed.splitlines() if each.startswith(_PLAN_WORDS))
    report(f"\nThe command printed: {'; '.join(plan)}")
    return restored


async def _until_all_vote(cluster: Cluster) -> None:
    async def all_vote() -> bool:
        return sum(each.voter for each in (await client.cluster()).members) == NODES

    async with cluster.nodes[0].client() as client:
        await until(all_vote, "three voters", cluster.wait_s)


def _download_s(printed: str, target: Path) -> float | None:
    """The time to download the base that a restore has named. Releases before 0.9.0 name none."""
    if (named := re.search(r"^base: (\S+) in (.+), [\d,]+ MiB", printed, re.MULTILINE)) is None:
        return None
    bases = Repository(named[2])
    base, began_s = bases.get(named[1]), perf_counter()
    restore(bases, base, target, lambda _: None)
    return perf_counter() - began_s


def _copies_s(store: Path) -> float:
    """The time to copy a store for each other node, and to sync the copies."""
    began_s = perf_counter()
    for number in range(1, NODES):
        sync(shutil.copytree(store, store.with_name(f"copy-{number}")))
    return perf_counter() - began_s
