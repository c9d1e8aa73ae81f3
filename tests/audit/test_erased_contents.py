"""An audit removes erased contents from its copy."""

import random

import pytest

from stele.audit import auditor, erased_contents
from stele.audit.journal_copy import CopyDamaged, JournalCopy
from stele.audit.state_file import StateFile
from stele.verify.errors import Mismatch
from tests.audit.test_auditor import audited, filled, served
from tests.audit.test_saved_trees import files_with


def erase(log, key, *versions):
    log.journal.erase("default@1", key, *versions)
    log.journal.seal()


async def with_an_erased_secret(folder, documents=3):
    log = filled(documents)
    log.put("k1", {"pin": "secret"})
    log.put("k1", {"pin": "kept"})
    await audited(served(log), folder)
    erase(log, "k1", 1)
    return log


async def holds_from_the_start(log, folder):
    (folder / "state.sqlite").unlink()
    report = await audited(served(log), folder)
    return (report.root, report.withheld, report.new_blocks) == (log.journal.root(), 0, 0)


@pytest.mark.parametrize("seed", range(3))
async def test_exactly_the_erased_versions_leave(tmp_path, monkeypatch, seed):
    monkeypatch.setattr(erased_contents, "_ERASURES_TOGETHER_MAX", 2)
    monkeypatch.setattr(erased_contents, "_OVERWRITES_SIZE_BYTES_MAX", 1_500)
    monkeypatch.setattr(auditor, "log_warning", pytest.fail)
    chance, log, counts, kept, erased = random.Random(seed), filled(0), dict.fromkeys("abc", 0), [], []
    for _ in range(4):
        for key in chance.choices("abc", k=6):
            log.put(key, {"pin": f"<{key}{counts[key]}>", "text": "é" * chance.randrange(300)})
            kept.append((key, counts[key]))
            counts[key] += 1
        for _ in range(3):
            erased.append(kept.pop(chance.randrange(len(kept))))
            erase(log, *erased[-1])
        await audited(served(log), tmp_path)
        assert not any(files_with(tmp_path, f"<{key}{version}>") for key, version in erased)
        assert all(files_with(tmp_path, f"<{key}{version}>") for key, version in kept)
        (tmp_path / "journal.ndjson").touch()  # The next run compares the digest.
    assert await holds_from_the_start(log, tmp_path)


async def test_only_the_blocks_of_the_document_are_read_and_written(tmp_path, monkeypatch):
    log, journal = await with_an_erased_secret(tmp_path, 100), tmp_path / "journal.ndjson"
    before, inode, find, found = (
        journal.read_bytes().splitlines(),
        journal.stat().st_ino,
        JournalCopy.find,
        [],
    )
    monkeypatch.setattr(JournalCopy, "find", lambda copy, seq: (found.append(seq), find(copy, seq))[1])
    for _ in range(2):
        await audited(served(log), tmp_path)
    changed = sum(old != new for old, new in zip(before, journal.read_bytes().splitlines(), strict=False))
    assert (len(found), changed, journal.stat().st_ino) == (2, 1, inode)


@pytest.mark.parametrize("step", ["log", "torn", "lines", "state"])
async def test_the_next_run_completes_an_interrupted_removal(tmp_path, monkeypatch, step):
    log, write = await with_an_erased_secret(tmp_path), JournalCopy._write_in_place

    def interrupt(*_):
        raise KeyboardInterrupt

    def tear(copy, overwrites):
        write(copy, [each._replace(line=each.line[:-60]) for each in overwrites])
        interrupt()

    with monkeypatch.context() as patch:
        patch.setattr(
            *{
                "log": (JournalCopy, "overwrite", interrupt),
                "torn": (JournalCopy, "_write_in_place", tear),
                "lines": (StateFile, "commit", interrupt),
                "state": (JournalCopy, "end_overwrites", interrupt),
            }[step]
        )
        with pytest.raises(KeyboardInterrupt):
            await audited(served(log), tmp_path)
    assert (await audited(served(log), tmp_path)).root == log.journal.root()
    assert not files_with(tmp_path, "secret")
    assert await holds_from_the_start(log, tmp_path)


async def test_an_erasure_that_is_dated_in_the_future_waits_for_its_time(tmp_path, monkeypatch):
    log = await with_an_erased_secret(tmp_path)
    with monkeypatch.context() as patch:
        patch.setattr(erased_contents, "is_future", lambda at: True)
        await audited(served(log), tmp_path)
    assert files_with(tmp_path, "secret")
    await audited(served(log), tmp_path)
    assert not files_with(tmp_path, "secret")


async def test_a_later_change_of_the_copy_is_still_found(tmp_path):
    log, journal = await with_an_erased_secret(tmp_path), tmp_path / "journal.ndjson"
    await audited(served(log), tmp_path)
    journal.write_bytes(journal.read_bytes().replace(b"kept", b"lost"))
    with pytest.raises(Mismatch, match="digest"):
        await audited(served(log), tmp_path)


async def test_a_damaged_log_of_overwrites_is_moved_away(tmp_path):
    log = await with_an_erased_secret(tmp_path)
    await audited(served(log), tmp_path)
    (tmp_path / "overwrites").write_bytes(b"junk")
    with pytest.raises(CopyDamaged, match="move it away"):
        await audited(served(log), tmp_path)
    (tmp_path / "overwrites").unlink()
    assert await holds_from_the_start(log, tmp_path)
