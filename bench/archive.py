"""Measures writes beside `stele backup follow`, and the archiver's memory."""

import asyncio
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path

from bench import bulk, limits, processes, throughput
from bench.connection import BenchmarkError
from bench.growth import document
from bench.stele import LEDGER, Stele

_STELE = str(Path(sys.executable).with_name("stele"))
_BASE_STORED = "stored the base"


class Archived(Stele):
    """A cluster with an archiver, which writes to a folder on the same disk."""

    name = "with an archiver"
    archiver: subprocess.Popen[bytes] | None = None

    async def follow(self) -> None:
        """Start the archiver, and wait for its new base."""
        self.stop_following()
        log, leader = self.folder / "archiver.log", await self.leader()
        log.unlink(missing_ok=True)
        command = [_STELE, "backup", "follow", str(self.folder / "place")]
        self.archiver = processes.start([*command, "--endpoints", f"http://{leader.host}:{leader.port}"], log)
        deadline_s = time.monotonic() + limits.BACKUP_TIMEOUT_S
        while _BASE_STORED not in log.read_text():
            if self.archiver.poll() is not None or time.monotonic() > deadline_s:
                raise BenchmarkError(f"the archiver has stored no base; see {log}")
            await asyncio.sleep(0.1)

    def stop_following(self) -> None:
        if self.archiver is not None:
            processes.stop([self.archiver])

    def stop(self) -> None:
        self.stop_following()
        super().stop()

    def pids(self) -> Sequence[int]:
        return [*super().pids(), *([self.archiver.pid] if self.archiver else [])]


async def run(
    folder: Path, documents: int, seconds: float, rounds: int, report: Callable[[str], None]
) -> None:
    """The writes go to two clusters in turns. The memory is measured beside a third."""
    with ExitStack() as stack:
        # A cluster chooses its ports when it is created, so the first must run by then.
        await _start(stack, plain := Stele(_made(folder / "plain")))
        await _start(stack, archived := Archived(_made(folder / "archived")))
        await archived.follow()
        await _compare(plain, archived, documents // rounds, seconds, rounds, report)
    with ExitStack() as stack:
        await _start(stack, loaded := Archived(_made(folder / "loaded")))
        await _fill(loaded, documents, report)


def _made(folder: Path) -> Path:
    folder.mkdir()
    return folder.resolve()


async def _start(stack: ExitStack, peer: Stele) -> None:
    stack.callback(peer.stop)
    await peer.start()


async def _compare(
    plain: Stele,
    archived: Archived,
    documents: int,
    seconds: float,
    rounds: int,
    report: Callable[[str], None],
) -> None:
    peers = [plain, archived]
    report("| | a second, alone | with an archiver | ratio |\n|:--|--:|--:|--:|")
    for connections in (1, limits.ARCHIVE_CONNECTIONS, None):
        rates: dict[Stele, list[float]] = {each: [] for each in peers}
        for peer in throughput.in_turns(peers, rounds):
            await throughput.rest(peers)
            if connections is None:
                loaded = await peer.load(peer.loads[0], documents, seconds)
                rates[peer].append(loaded.documents / loaded.elapsed_s)
            else:
                part = await throughput.measure_turn(peer, peer.puts(), connections, seconds)
                rates[peer].append(part.answered_per_s)
        alone, beside = (statistics.median(rates[each]) for each in peers)
        case = "documents of a bulk load" if connections is None else f"puts, connections: {connections}"
        report(f"| {case} | {alone:,.0f} | {beside:,.0f} | {beside / alone:.2f} |")


async def _fill(peer: Archived, documents: int, report: Callable[[str], None]) -> None:
    """Load documents beside the archiver."""
    await peer.follow()
    path = f"{LEDGER}/bulk?table=transfers"
    await bulk.load(peer.leader, path, streams=1, documents=documents, source=document)
    peak_bytes = processes.memory_bytes(peer.pids()[-1])[1]
    report(f"\nThe archiver's peak memory in a load of {documents:,} documents: {peak_bytes / 1e6:.0f} MB")
    share = processes.processor_s(peer.pids()[-1]) / throughput.peer_cpu_s(peer)
    report(f"Its share of the processor time of all four processes: {share:.1%}")
