"""An archiver beside the workloads. In the end, its archive must restore the journals of the cluster.

A rehearsal keeps a copy from before the load. Afterwards, the next rehearsal is killed while it changes that
copy, and a third must pass. The restore takes its base, and fsck checks the result.
"""

from __future__ import annotations

import asyncio
import os
import random
import shutil
import signal
import sys
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from pathlib import Path

from chaos import limits
from chaos.checkers.anomaly import Anomaly
from chaos.faults.fault import Happened
from chaos.lab import access, commands
from chaos.lab.archive import chains_in, restorable_index
from chaos.lab.cluster import CLUSTER, Cluster
from chaos.workloads.client import LEDGER
from stele.client import Client
from storage.store import Store

NAME = "archive"
"""It is selected like a trial."""


def is_in(packages: Sequence[Path]) -> bool:
    """Whether the nodes of a build can be archived."""
    return (packages[0] / "node/upkeep/archiver.py").exists()


def keeps_copies(packages: Sequence[Path]) -> bool:
    """Whether the rehearsals of a build can keep their copy."""
    return (packages[0] / "node/restore/kept_copy.py").exists()


class Archiver:
    """Runs `stele backup follow` from its creation until `stop`, and restarts it whenever it exits."""

    def __init__(self, cluster: Cluster, folder: Path, python_path: str) -> None:
        self._cluster, self._folder = cluster, folder
        self._place, self._log, self._policy = folder / "place", folder / "archiver.log", folder / "policy"
        self._python = [
            "env",
            *(f"--unset={name}" for name in os.environ if name.startswith("STELE")),
            f"PYTHONPATH={python_path}",
            f"STELE_ENDPOINTS={','.join(cluster.endpoints)}",
            f"STELE_TOKEN={access.TOKEN}",
            f"STELE_STATE_DIR={folder}/client",
            *(sys.executable, "-P", "-m"),
        ]
        self._kept, self._rehearsals = folder / "kept", f"--rehearsals={folder}/rehearsals"
        self._rehearsal = [
            *(*self._python, "node.cli.main", "check-backup", str(self._place), f"--policy={self._policy}"),
            *(f"--keep={self._kept}", self._rehearsals),
        ]
        self._sizes: dict[bytes, int] = {}
        """By ledger id, the number of blocks that the archive must have."""
        self._leader = ""
        self.judged = self.killed = 0
        folder.mkdir()
        self._following = asyncio.create_task(self._follow())

    @property
    def has_caught_up(self) -> bool:
        return bool(self._sizes)

    async def _follow(self) -> None:
        command = "setpriv", "--pdeathsig", "KILL", *self._python, "stele.cli", "backup", "follow"
        with self._log.open("ab", buffering=0) as log:
            while True:
                process = await asyncio.create_subprocess_exec(
                    *command, self._place, stdin=asyncio.subprocess.DEVNULL, stdout=log, stderr=log
                )
                try:
                    log.write(f"the archiver exited with {await process.wait()}\n".encode())
                finally:
                    if process.returncode is None:
                        process.kill()
                        await process.wait()
                await asyncio.sleep(limits.ARCHIVER_RESTART_S)

    async def stop(self) -> None:
        self._following.cancel()
        await asyncio.wait([self._following])

    async def rehearse_first(self) -> None:
        """Call it before the faults. Raises CommandFailed and TimeoutError."""
        await self._make_policy()
        await self._until_archived(1)
        await commands.run(*self._rehearsal)

    async def _make_policy(self) -> None:
        await commands.run(*self._python, "stele.cli", "policy", "make", LEDGER, "-o", str(self._policy))

    async def catch_up(self) -> None:
        """Waits until the archive has all that the healed cluster has now. Raises TimeoutError."""
        await self._make_policy()
        async with Client(self._cluster.endpoints, token=access.TOKEN) as client:
            sizes = {bytes.fromhex(each.id): each.size for each in await client.ledgers()}
            status = await client.cluster(consistency="strong")
            # A segment ends with a write, but the log may end with an election.
            await client.ledger(LEDGER).create_table("archived")
        await self._until_archived(status.commit_index + 1)
        self._sizes, self._leader = sizes, status.leader or ""

    async def _until_archived(self, index: int) -> None:
        try:
            async with asyncio.timeout(limits.CONVERGE_TIMEOUT_S):
                while await asyncio.to_thread(restorable_index, self._place) < index:  # noqa: ASYNC110
                    await asyncio.sleep(limits.ARCHIVER_RESTART_S)
        except TimeoutError as error:
            raise TimeoutError(f"the archive lacks entry {index}; see {self._log}") from error

    async def _kill_rehearsal(self, delay_s: float) -> None:
        before = _times_of(self._kept)
        process = await asyncio.create_subprocess_exec(*self._rehearsal, stdout=asyncio.subprocess.DEVNULL)
        try:
            async with asyncio.timeout(limits.CONVERGE_TIMEOUT_S):
                while process.returncode is None and _times_of(self._kept) == before:  # noqa: ASYNC110
                    await asyncio.sleep(limits.REHEARSAL_POLL_S)
            await asyncio.sleep(delay_s)
        finally:
            with suppress(ProcessLookupError):  # It was quicker.
                process.kill()
            self.killed += await process.wait() == -signal.SIGKILL

    async def judge(self, faults: Sequence[Happened], seed: int) -> list[Anomaly]:
        """Call it after `catch_up`, when the nodes have stopped. Raises CommandFailed."""
        found, data = [], self._folder / "restored"
        if "Traceback" in self._log.read_text(errors="replace"):
            found.append(Anomaly("the archiver does not crash", f"see {self._log}"))
        # A full disk makes a node give up an absent member. No fault lasts for erasure_wait_s, and an
        # archiver that lags by log_retained_mib is too slow.
        if (gaps := len(chains_in(self._place)) - 1) > sum(each.kind == "disk full" for each in faults):
            found.append(Anomaly("the archive has no gap", f"it has {gaps}; see {self._log}"))
        if is_rehearsed := self._kept.exists():
            await self._kill_rehearsal(random.Random(seed).random() * limits.REHEARSAL_KILLED_WITHIN_S)
            await commands.run(*self._rehearsal)
        await commands.run(
            *(*self._python, "node.cli.main", "restore", str(self._place), f"--policy={self._policy}"),
            *("--reason=a test", f"--cluster={CLUSTER}", "--node-id=restored", f"--data-dir={data}"),
            *(f"--log-key-file={self._cluster.log_key}", "--insecure"),
            *([self._rehearsals] if is_rehearsed else []),
            f"--peers=restored,zone-a,127.0.0.1:{limits.RAFT_PORT},http://127.0.0.1:{limits.HTTP_PORT}",
        )
        if is_rehearsed:
            await commands.run(*self._python, "node.cli.main", "fsck", str(data))
        found += self._differences(data, self._cluster.nodes[self._leader].place.data)
        if not found:  # Each may take gigabytes.
            for each in filter(Path.exists, (data, self._place, self._kept)):
                shutil.rmtree(each)
        return found

    def _differences(self, restored_data: Path, data: Path) -> Iterator[Anomaly]:
        """Compares by roots. Seals may have made either journal longer since `catch_up`."""
        with (
            closing(Store.open(restored_data, ignore_mark=True)) as restored,
            closing(Store.open(data, ignore_mark=True)) as store,
        ):
            copies, originals = ({each.name: each for each in one.ledgers()} for one in (restored, store))
            for name in copies.keys() - originals:
                yield Anomaly("the archive restores every journal", f"the cluster lacks {name}")
            for name, original in originals.items():
                size = min(original.size, copies[name].size) if name in copies else 0
                if size < self._sizes.get(original.id, original.size):
                    yield Anomaly("the archive restores every journal", f"{name} has only {size} blocks")
                elif size and restored.journal(name).root(size) != store.journal(name).root(size):
                    yield Anomaly("the archive restores every journal", f"{name} has another root")
                self.judged += size


def _times_of(folder: Path) -> dict[Path, int] | None:
    """When each file was last changed. None if one has just gone."""
    try:
        return {each: each.stat().st_mtime_ns for each in folder.rglob("*")}
    except FileNotFoundError:
        return None
