"""What RocksDB promises us, and what it must not do silently."""

from __future__ import annotations

import itertools
import os
import random
import shutil
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing, suppress
from pathlib import Path
from unittest.mock import Mock

import pytest

from chaos.checkers.traces import files_with, search_files
from storage import keys, limits
from storage.check import fsck
from storage.database import directory
from storage.database.engine import Batch, Engine
from storage.errors import FormatUnknown, StorageFailed, StoreDamaged, StoreInUse
from storage.store import Store

WRITER = """
import os, signal, sys
from pathlib import Path
from storage.database.engine import Batch, Engine
engine = Engine(Path(sys.argv[1]))
for n in range(50):
    batch = Batch()
    batch.put(b"row%03d" % n, b"x" * 100)
    engine.write(batch)
    engine.raft_rows.write([(b"raft%03d" % n, b"y" * 100)])
os.kill(os.getpid(), signal.SIGKILL)
"""
REOPENER = """
import sys
from pathlib import Path
from storage.database.engine import Engine
for _ in range(2):
    engine = Engine(Path(sys.argv[1]))
    engine.raft_rows.write([(b"raft", b"y")])
    engine.flush()
    engine.close()
"""


@pytest.fixture
def killed(tmp_path: Path) -> Path:
    """A database whose writer was killed: everything is in the write-ahead log only."""
    path = tmp_path / "db"
    subprocess.run([sys.executable, "-c", WRITER, str(path)], check=False, timeout=200)
    return path


def log_file(path: Path) -> Path:
    return max(path.glob("*.log"), key=lambda file: file.stat().st_size)


def test_a_killed_writer_loses_nothing_it_synced(killed: Path) -> None:
    engine = Engine(killed)
    assert len(list(engine.scan(b"row", b"rox"))) == 50
    assert len(list(engine.raft_rows.scan(b"raft", b"rafu"))) == 50
    engine.close()


def test_a_torn_end_of_the_log_is_what_a_power_cut_leaves(killed: Path) -> None:
    file = log_file(killed)
    file.write_bytes(file.read_bytes()[:-7])
    engine = Engine(killed)
    assert len(list(engine.raft_rows.scan(b"raft", b"rafu"))) == 49
    assert len(list(engine.scan(b"row", b"rox"))) == 50
    engine.close()


def test_bit_rot_inside_the_log_is_refused_and_never_dropped(killed: Path) -> None:
    """RocksDB's default mode would open here and silently lose every record behind the flipped bit."""
    file = log_file(killed)
    data = bytearray(file.read_bytes())
    data[len(data) // 2] ^= 1
    file.write_bytes(data)
    with pytest.raises(StorageFailed, match="cannot open"):
        Engine(killed)


@pytest.mark.parametrize("pattern", ["*.log", "MANIFEST-*"])
@pytest.mark.parametrize("is_first", [True, False])
def test_a_flipped_record_type_is_refused(killed: Path, pattern: str, is_first: bool) -> None:
    """RocksDB would ignore the whole log if it is in the first record, and otherwise never return."""
    file = max(killed.glob(pattern), key=lambda each: each.stat().st_size)
    data = bytearray(file.read_bytes())
    start = 0 if is_first else 7 + int.from_bytes(data[4:6], "little")
    data[start + 6] ^= 4
    file.write_bytes(data)
    with pytest.raises(StoreDamaged, match=file.name):
        Engine(killed)


@pytest.mark.system
@pytest.mark.parametrize("pattern", ["*.log", "MANIFEST-*"])
@pytest.mark.parametrize("record", [0, -2, -1])
def test_a_flipped_record_length_is_not_taken_for_a_torn_end(killed: Path, pattern: str, record: int) -> None:
    file = max(killed.glob(pattern), key=lambda each: each.stat().st_size)
    data = bytearray(file.read_bytes())
    starts = [0]
    while starts[-1] < len(data):
        starts.append(starts[-1] + 7 + int.from_bytes(data[starts[-1] + 4 : starts[-1] + 6], "little"))
    data[starts[:-1][record] + 5] ^= 0x40
    file.write_bytes(data)
    with pytest.raises(StoreDamaged, match=file.name):
        Engine(killed)


def test_zeros_are_a_torn_end_only_at_the_end(killed: Path) -> None:
    file = log_file(killed)
    data = file.read_bytes()
    second = 7 + int.from_bytes(data[4:6], "little")
    file.write_bytes(data[:second] + bytes(512) + data[second + 512 :])
    with pytest.raises(StoreDamaged, match=file.name):
        Engine(killed)
    file.write_bytes(data + bytes(100_000))
    Engine(killed).close()


@pytest.mark.parametrize("read_only", [False, True])
def test_a_deleted_log_is_refused_every_time(killed: Path, read_only: bool) -> None:
    log_file(killed).unlink()
    for _ in range(2):
        with pytest.raises(StoreDamaged, match=r"write-ahead log .* is missing"):
            Engine(killed, read_only=read_only)


def test_an_empty_log_opens_what_was_flushed(killed: Path) -> None:
    """docs/runbooks/damage.md gives this as the last resort."""
    Engine(killed).close()
    log_file(killed).unlink()
    (killed / "000001.log").touch()
    engine = Engine(killed)
    assert len(list(engine.raft_rows.scan(b"raft", b"rafu"))) == 50
    engine.close()


def test_a_copy_has_a_log_even_if_it_is_empty(killed: Path, tmp_path: Path) -> None:
    """Older versions of RocksDB left empty logs out. Snapshots and backups would then be refused."""
    engine = Engine(killed)
    engine.checkpoint(tmp_path / "copy")
    engine.close()
    assert log_file(tmp_path / "copy").stat().st_size == 0
    Engine(tmp_path / "copy").close()


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("strace") is None, reason="needs strace")
@pytest.mark.parametrize("call", ["fsync", "fdatasync", "rename", "unlink"])
def test_no_kill_looks_like_a_deleted_log(tmp_path: Path, call: str) -> None:
    """Kills at each such call of the first open, a switch of logs, and the next open."""
    for number in itertools.count(1):
        path = tmp_path / str(number)
        strace = ["strace", "-f", "-o", os.devnull, "-e", f"inject=/^{call}:signal=KILL:when={number}"]
        ended = subprocess.run([*strace, sys.executable, "-c", REOPENER, path], check=False, timeout=200)
        Engine(path).close()
        if ended.returncode != -signal.SIGKILL:
            assert (ended.returncode, number > 1) == (0, True)
            break


def test_a_suffix_is_replaced_in_one_batch(tmp_path: Path) -> None:
    engine = Engine(tmp_path / "db")
    engine.raft_rows.write([(b"e1", b"a"), (b"e2", b"b"), (b"e3", b"c")])
    engine.raft_rows.write([(b"e2", b"new")], [(b"e2", b"f")])
    assert list(engine.raft_rows.scan(b"e", b"f")) == [(b"e1", b"a"), (b"e2", b"new")]
    engine.close()


def test_a_scan_stops_at_its_end(tmp_path: Path) -> None:
    engine = Engine(tmp_path / "db")
    batch = Batch()
    for name in (b"a", b"b\0x", b"b\1", b"c"):
        batch.put(name, name)
    engine.write(batch)
    for _ in range(1_000):
        assert engine.cursor(b"b\1").seek(b"b\0y") is None
        assert [key for key, _ in engine.scan(b"b", b"b\1")] == [b"b\0x"]
    engine.close()


def test_reads_do_not_take_a_bad_block_for_missing_rows(tmp_path: Path) -> None:
    engine = Engine(tmp_path / "db")
    batch = engine.batch()
    for n in range(2_000):
        batch.put(b"a%05d" % n, random.Random(n).randbytes(100))
    engine.write(batch)
    engine.flush()
    assert sum(1 for _ in engine.walk(b"a00010", b"b")) == 1_990
    wanted = [b"a%05d" % (n * 7 % 2_100) for n in range(3_000)] + [b"a%05d" % n for n in range(2_000)]
    assert engine.get_many(wanted) == [*map(engine.get, wanted)]
    engine.close()
    table = max((tmp_path / "db").glob("*.sst"), key=lambda each: each.stat().st_size)
    content = bytearray(table.read_bytes())
    content[len(content) // 2] ^= 1
    table.write_bytes(content)
    engine = Engine(tmp_path / "db")
    with pytest.raises(StorageFailed):
        engine.get_many(wanted)
    with pytest.raises(StorageFailed):
        list(engine.walk(b"a", b"b"))
    engine.close()


def test_a_data_directory_has_one_owner_and_one_format(tmp_path: Path) -> None:
    path = tmp_path / "store"
    store = Store.open(path)
    with pytest.raises(StoreInUse):
        Store.open(path)
    store.close()
    engine = Engine(path / directory.STORE)
    batch = Batch()
    batch.put(b"Mformat", b"stele-store-99")
    engine.write(batch)
    engine.close()
    with pytest.raises(FormatUnknown, match="written by another version: its format is 'stele-store-99'"):
        Store.open(path)
    (finding,) = fsck.check(path).findings
    assert (finding.where, "stele-store-99" in finding.what) == ("store format", True)


def test_ranges_near_to_each_other_are_rewritten_together(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Ranges with few files between them share a compaction; others must not drag in those files."""
    monkeypatch.setattr(limits, "FILE_SIZE_BYTES", 1 << 10)
    monkeypatch.setattr(limits, "COMPACTION_FILES_MAX", 30)
    monkeypatch.setattr(limits, "BASE_LEVEL_SIZE_BYTES", 100_000)
    engine = Engine(tmp_path)
    batch = Batch()
    for n in range(80):
        batch.put(b"%02d" % n, random.Random(n).randbytes(20_000))
    engine.write(batch)
    engine.rewrite([keys.EVERYTHING])
    assert len(list(tmp_path.glob("*.sst"))) >= 40
    ranges = [(b"%02d" % n, b"%02d!" % n) for n in (1, 2, 3, 10, 17, 18)]
    assert engine._merged(ranges) == [(b"01", b"03!"), (b"10", b"10!"), (b"17", b"18!")]
    before = set(tmp_path.glob("*.sst"))
    engine.rewrite(ranges)
    assert 3 <= len(before - set(tmp_path.glob("*.sst"))) <= 6, "the files between the ranges stay"
    engine.close()


@pytest.fixture
def layered(tmp_path, monkeypatch):
    """An engine with rows under the prefixes 000 to 399, in many files and several levels."""
    monkeypatch.setattr(limits, "FILE_SIZE_BYTES", 6 << 10)
    monkeypatch.setattr(limits, "BASE_LEVEL_SIZE_BYTES", 80_000)
    rng = random.Random("other bytes than any test's")
    with closing(Engine(tmp_path)) as engine:
        write_rows(engine, {b"%03d" % n: rng.randbytes(4_000) for n in range(400)})
        engine.rewrite([keys.EVERYTHING])
        yield engine


def write_rows(engine, rows):
    batch = Batch()
    for key, value in rows.items():
        if value is None:
            batch.delete(key)
        else:
            batch.put(key, value)
    engine.write(batch)


def test_the_compactions_of_distant_ranges_begin_together(layered, monkeypatch):
    """One after the other, each would flush the latest writes, and rewrite the base level again."""
    ranges = [(b"%03d" % n, b"%03d!" % n) for n in (10, 150, 390)]
    database, together = layered._database, threading.Barrier(len(ranges), timeout=60)
    met = set()

    def compact_range(start, end, options):
        if len(met) < len(ranges):
            together.wait()
            met.add((start, end))
        database.compact_range(start, end, options)

    with monkeypatch.context() as patch:
        patch.setattr(layered, "_database", Mock(wraps=database, compact_range=compact_range))
        layered.rewrite(ranges)
    assert met == set(ranges)


@pytest.mark.system
@pytest.mark.parametrize(
    "seed", [each if each == 0 else pytest.param(each, marks=pytest.mark.extended) for each in range(3)]
)
def test_many_ranges_lose_their_deleted_rows_while_others_are_written(layered, tmp_path, seed):
    rng = random.Random(seed)
    prefixes = [b"%03d" % n for n in range(rng.randrange(20), 400, 20)]
    secrets = {}
    for depth in range(3):
        rows = {prefix + b"/" + rng.randbytes(24): rng.randbytes(24) for prefix in prefixes}
        write_rows(layered, rows)
        secrets |= rows
        if depth < 2:
            layered.rewrite([(b"0", b"001") if depth else keys.EVERYTHING])
    wanted = [*(key[4:] for key in secrets), *secrets.values()]
    assert len(search_files(tmp_path, wanted)) == len(wanted)
    write_rows(layered, dict.fromkeys(secrets))
    kept = dict(layered.scan(*keys.EVERYTHING))
    with ThreadPoolExecutor(1) as thread:
        rewriting = thread.submit(layered.rewrite, [(each, keys.end_of(each)) for each in prefixes])
        while wait([rewriting], timeout=0.002).not_done:
            rows = {rng.choice(prefixes) + b"+": rng.randbytes(2_000)}
            write_rows(layered, rows)
            kept |= rows
        rewriting.result()
    assert dict(layered.scan(*keys.EVERYTHING)) == kept
    assert search_files(tmp_path, wanted) == {}


def test_a_range_without_rows_is_rewritten_like_any_other(tmp_path: Path) -> None:
    """RocksDB would skip the file that spans it, which looks like a failed compaction."""
    engine = Engine(tmp_path)
    batch = Batch()
    for key in (b"a", b"z"):
        batch.put(key, b"")
    engine.write(batch)
    engine.flush()
    engine.rewrite([(b"n", b"o")])
    assert [key for key, _ in engine.scan(*keys.EVERYTHING)] == [b"a", b"z"]
    engine.close()


@pytest.mark.parametrize("size_bytes", [20, 100, 1_000])
def test_the_bounds_of_a_range_are_in_no_file_after_its_rewrite(tmp_path: Path, size_bytes: int) -> None:
    """RocksDB logs them in hex, and cuts long lines short."""
    secret = random.Random(1).randbytes(size_bytes)
    engine = Engine(tmp_path)
    engine.rewrite([(b"P" + secret, b"P" + secret + b"\1")])
    engine.close()
    assert b"Manual compaction from" in (tmp_path / "LOG").read_bytes()
    assert files_with(tmp_path, secret[:16]) + files_with(tmp_path, secret[:16].hex().upper().encode()) == []


def test_a_large_database_gets_larger_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "FILE_SIZE_BYTES", 1 << 10)
    monkeypatch.setattr(limits, "FILES_WANTED_MAX", 5)
    counts = []
    for _ in range(2):
        engine = Engine(tmp_path)
        batch = Batch()
        for n in range(80):
            batch.put(b"%02d" % n, random.Random(n).randbytes(20_000))
        engine.write(batch)
        engine.rewrite([keys.EVERYTHING])
        engine.close()
        counts.append(len(list(tmp_path.glob("*.sst"))))
    assert counts[0] >= 40
    assert counts[1] <= 10


@pytest.mark.parametrize("compacts_automatically", [True, False])
def test_no_file_has_a_deleted_key_after_a_rewrite(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, compacts_automatically: bool
) -> None:
    """Keys of indexes have contents. RocksDB notes those at the ends of its files, also in hex.

    Its info log gets a key when a manual compaction is split. Automatic compactions race for the same files,
    so a split is certain only without them.
    """

    def files_with_a_key() -> set[str]:
        forms = b"@example.com", b"@example.com".hex().upper().encode()
        return {name[:3] for each in forms for name in files_with(tmp_path, each)}

    monkeypatch.setattr(limits, "FILE_SIZE_BYTES", 1 << 10)
    monkeypatch.setattr(limits, "COMPACTION_FILES_MAX", 100)
    monkeypatch.setattr(limits, "BASE_LEVEL_SIZE_BYTES", 100_000)
    engine = Engine(tmp_path)
    if not compacts_automatically:
        engine._database.set_options({"disable_auto_compactions": "true"})
    emails = [b"%02d@example.com" % n for n in range(80)]
    puts, deletes = Batch(), Batch()
    for email in emails:
        puts.put(email, random.Random(email).randbytes(20_000))
        deletes.delete(email)
    for batch in (puts, Batch(), deletes):
        assert batch is puts or "MAN" in files_with_a_key()
        engine.write(batch)
        engine.rewrite([keys.EVERYTHING])
    assert files_with_a_key() == set()
    if not compacts_automatically:
        assert b"will stop at '" in (tmp_path / "LOG").read_bytes(), "a compaction was split"
    engine.close()


@pytest.mark.system
def test_a_rewrite_does_not_need_space_for_a_second_database(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def size_bytes() -> int:
        total = 0
        for file in tmp_path.glob("*.sst"):
            with suppress(FileNotFoundError):
                total += file.stat().st_size
        return total

    monkeypatch.setattr(limits, "FILE_SIZE_BYTES", 1 << 20)
    monkeypatch.setattr(limits, "COMPACTION_FILES_MAX", 2)
    engine = Engine(tmp_path)
    batch = engine.batch()
    for number in range(4_096):
        batch.put(number.to_bytes(4, "big"), os.urandom(16 << 10))
    engine.write(batch)
    engine.rewrite([(b"", b"\xff")])
    before_bytes = peak_bytes = size_bytes()
    with ThreadPoolExecutor(1) as thread:
        rewriting = thread.submit(engine.rewrite, [(b"", b"\xff")])
        while not rewriting.done():
            peak_bytes = max(peak_bytes, size_bytes())
        rewriting.result()
    engine.close()
    assert peak_bytes < 1.2 * before_bytes


@pytest.mark.parametrize("lost", range(3))
def test_the_loss_of_one_of_several_logs_is_noticed(tmp_path: Path, lost: int) -> None:
    with closing(Engine(tmp_path / "running")) as engine:
        for number in range(3):
            engine._database.flush()  # The Raft log's rows keep the previous log.
            batch = Batch()
            batch.put(b"row", b"%d" % number)
            engine.write(batch)
            engine.raft_rows.write([(b"%d" % number, b"acknowledged")])
            engine.raft_rows.sync()
        crashed = shutil.copytree(tmp_path / "running", tmp_path / "crashed")
    with closing(Engine(crashed, read_only=True)) as whole:
        assert len(list(whole.raft_rows.scan(b"0", b"9"))) == 3
    sorted(crashed.glob("*.log"))[lost].unlink()
    for read_only in (True, False):
        with pytest.raises(StoreDamaged):
            Engine(crashed, read_only=read_only)
    for each in crashed.glob("*.log"):
        each.unlink()
    (crashed / "000001.log").touch()
    for _ in range(2):
        Engine(crashed).close()
        assert not (crashed / "000001.log").exists()
