"""Checkpoints against the journal, leaks, and the disk that fails on command."""

from __future__ import annotations

import json
import os
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from chaos.checkers import checkpoints, leaks
from chaos.checkers.leaks import AtRest, Sample
from chaos.lab.disk import Disk, DiskMode
from chaos.lab.shim import build
from chaos.workloads.verifying import Held
from stele.verify.checkpoint import Checkpoint

EXPORT = [b"{}", *(json.dumps({"header": {"seq": seq}, "revisions": []}).encode() for seq in range(9))]
ROOTS = checkpoints.roots_of(EXPORT[1:])


def held(size: int, root: bytes, node: str = "n0") -> Held:
    return Held(node, Checkpoint("c/l", size, root))


def promises(*seen: Held) -> list[str]:
    return [each.promise for each in checkpoints.check(seen, [], EXPORT[1:])]


def test_checkpoints_of_the_journal_are_right() -> None:
    assert promises(*(held(size, root) for size, root in enumerate(ROOTS))) == []


def test_wrong_checkpoints_are_found() -> None:
    assert promises(held(3, ROOTS[4])) == ["every pair of checkpoints is consistent"]
    assert promises(held(10, ROOTS[4])) == ["a checkpoint is of what is committed"]
    assert "no two roots for one size" in promises(held(3, ROOTS[3]), held(3, ROOTS[4], "n1"))


def test_what_grows_for_ever_leaks() -> None:
    def life(length: int = 240, **growth: int) -> list[Sample]:
        first = Sample("n0", 1, 9, 100 << 20)._asdict()
        return [
            Sample(
                **{name: value + growth.get(name, 0) * at for name, value in first.items() if name != "node"},
                node="n0",
            )
            for at in range(length)
        ]

    def of_one_process(length: int = 240, **growth: int) -> list[Sample]:
        return [each._replace(pid=1) for each in life(length, **growth)]

    assert leaks.check(of_one_process()) == []
    assert "threads" in leaks.check(of_one_process(threads=2))[0].what
    assert "memory" in leaks.check(of_one_process(memory_bytes=20 << 20))[0].what
    # The caches of a new process fill up, but only so far.
    assert leaks.check(of_one_process(60, memory_bytes=10 << 20)) == []
    assert "memory" in leaks.check(of_one_process(60, memory_bytes=20 << 20))[0].what


def test_what_is_left_over_at_rest_leaks() -> None:
    follower = AtRest(tasks=13, sockets=12, table_files=0, deleted_files=0, other_descriptors=20)
    before = {"n0": follower, "n1": follower._replace(tasks=17, sockets=16), "n2": follower}
    # One that was a follower may lead by now.
    assert leaks.check_rest(before, {**before, "n0": before["n1"], "n1": before["n0"]}) == []
    (leak,) = leaks.check_rest(before, {**before, "n2": follower._replace(tasks=40)})
    assert leak.what == "n2: from 13 to 40 tasks while idle"
    assert leaks.check_rest(before, {**before, "n2": follower._replace(table_files=200)}) == []
    for kind, count in {
        "sockets": 40,
        "table_files": 5000,
        "deleted_files": 1,
        "other_descriptors": 60,
    }.items():
        (leak,) = leaks.check_rest(before, {**before, "n2": follower._replace(**{kind: count})})
        assert f"{count} {kind.replace('_', ' ')}" in leak.what
    (silent,) = leaks.check_rest(before, {"n0": before["n0"], "n2": before["n2"]})
    assert "n1" in silent.what


def test_descriptors_are_counted_by_kind(tmp_path: Path) -> None:
    (tmp_path / "store").mkdir()
    with (
        socket.socket() as connection,
        (tmp_path / "store/1.sst").open("wb") as table,
        (tmp_path / "store/1.sst").open("rb") as again,
        (tmp_path / "store/2.sst").open("wb") as deleted,
        (tmp_path / "1.sst").open("wb") as copy,
        subprocess.Popen(
            ["cat"],
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            pass_fds=[each.fileno() for each in (connection, table, again, deleted, copy)],
        ) as holder,
    ):
        Path(deleted.name).unlink()
        # After its first echo, the program opens no more libraries.
        holder.stdin.write(b"x")
        holder.stdout.read(1)
        found = leaks.at_rest(holder.pid, tasks=0)
    assert found == AtRest(tasks=0, sockets=1, table_files=1, deleted_files=1, other_descriptors=5)


def test_this_process_can_be_sampled() -> None:
    found = leaks.sample("me", os.getpid())
    assert found is not None
    assert found.threads > 0
    assert found.memory_bytes > 1 << 20


WRITE = """
import os, sys
file = os.open(sys.argv[1], os.O_CREAT | os.O_WRONLY)
try:
    os.write(file, b"12345678")
    os.fsync(file)
    print("done")
except OSError as error:
    print(os.strerror(error.errno))
"""


@pytest.mark.skipif(shutil.which("gcc") is None, reason="the shim needs gcc")
def test_a_disk_fails_on_command(tmp_path: Path) -> None:
    library = build(tmp_path)
    assert library is not None
    (tmp_path / "data").mkdir()
    disk = Disk(library, tmp_path / "control", tmp_path / "data")

    def written(mode: DiskMode, path: str) -> str:
        disk.set(mode)
        command = [sys.executable, "-c", WRITE, str(tmp_path / path)]
        return subprocess.check_output(command, env={**os.environ, **disk.environment}, text=True).strip()

    assert written("none", "data/file") == "done"
    assert disk.hits == 0
    assert written("full", "data/file") == "No space left on device"
    assert written("write fails", "data/file") == "Input/output error"
    assert written("sync fails", "data/file") == "Input/output error"
    assert disk.hits == 1
    assert written("slow", "data/file") == "done"
    assert disk.hits == 2
    assert written("full", "elsewhere") == "done"
