"""An audit writes its copy once, saves ever less often, and keeps nothing behind a wrong seal."""

import random
from itertools import count

import msgspec
import pytest

from stele.audit import auditor, stored_tree
from stele.audit.auditor import Auditor
from stele.audit.journal_copy import Incoming
from stele.audit.state_file import StateFile
from stele.client import VerificationFailed
from stele.verify.errors import Mismatch
from tests.audit.test_auditor import audited, filled, served
from tests.verify.journal import to_line


def blocks_of(log):
    return b"".join(log.journal.export()[1:])


def wrongly_sealed(log):
    seq = log.journal.seal(state_root=bytes(32))
    log.put("later", {})
    return f"block {seq}: state root"


@pytest.mark.parametrize("save_every_s", [0, 60])
@pytest.mark.parametrize("is_first", [True, False])
async def test_nothing_is_kept_behind_a_wrong_seal(tmp_path, monkeypatch, save_every_s, is_first):
    monkeypatch.setattr(auditor, "_SAVE_EVERY_S", save_every_s)
    log = filled(2)
    if not is_first:
        await audited(served(log), tmp_path)
    copied, fault = 0 if is_first else log.size, wrongly_sealed(log)
    for _ in range(2):
        with pytest.raises(VerificationFailed, match=fault):
            await audited(served(log), tmp_path)
    assert len((tmp_path / "journal.ndjson").read_bytes().splitlines()) == 1 + copied
    assert (tmp_path / "evidence-0.ndjson").read_bytes().startswith(to_line(log.journal.blocks[copied]))


async def test_a_wrong_seal_in_the_copy_is_not_blamed_on_the_cluster(tmp_path):
    log = filled(2)
    await audited(served(log), tmp_path)
    size, fault = log.size, wrongly_sealed(log)
    with (tmp_path / "journal.ndjson").open("ab") as file:
        file.writelines(log.journal.export(size)[1:])
    with pytest.raises(Mismatch, match=f"own copy.*{fault}"):
        await audited(served(log), tmp_path)


async def test_a_wrong_seal_is_named_before_a_later_checkpoint_that_differs(tmp_path):
    log, other = filled(2), filled(2)
    fault = wrongly_sealed(log)
    other.journal.seal(state_root=b"1" * 32)
    other.put("later", {})
    with pytest.raises(VerificationFailed, match=fault):
        await audited(served(log, signed=other), tmp_path)


async def test_a_wrong_map_of_an_interrupted_run_is_not_blamed_on_the_cluster(tmp_path, monkeypatch):
    log, save = filled(5), Auditor._save

    def interrupted(self):
        if self._chain.next_seq == 7:
            self._chain.settle()
            empty_map = msgspec.msgpack.encode((bytes(32), b""))
            self._store.write(self._store.extents["state"].pages[0], empty_map)
            save(self)
            self._incoming.close()
            raise InterruptedError

    with monkeypatch.context() as patch:
        patch.setattr(auditor, "_SAVE_EVERY_S", 0)
        patch.setattr(Auditor, "_save", interrupted)
        with pytest.raises(InterruptedError):
            await audited(served(log), tmp_path)
    with pytest.raises(Mismatch, match=r"own copy.*block 6: state root"):
        await audited(served(log), tmp_path)


async def test_an_empty_copy_that_is_a_link_stays_one(tmp_path):
    log, folder, target = filled(2), tmp_path / "audit", tmp_path / "elsewhere"
    await audited(served(log), tmp_path)
    head = (tmp_path / "journal.ndjson").read_bytes().splitlines(keepends=True)[0]
    target.write_bytes(head)
    folder.mkdir()
    (folder / "journal.ndjson").symlink_to(target)
    await audited(served(log), folder)
    assert target.read_bytes() == head + blocks_of(log)


async def test_the_first_download_becomes_the_copy(tmp_path, monkeypatch):
    log, files, close = filled(3), [], Incoming.close
    monkeypatch.setattr(Incoming, "close", lambda self: files.append(self._path.stat().st_ino) or close(self))
    await audited(served(log), tmp_path)
    copy = tmp_path / "journal.ndjson"
    assert copy.stat().st_ino in files
    log.put("more", {})
    assert (await audited(served(log), tmp_path)).new_blocks == 2
    assert copy.read_bytes().partition(b"\n")[2] == blocks_of(log)


async def test_an_interrupted_download_of_0_7_0_is_continued(tmp_path, monkeypatch):
    log, incoming = filled(5), tmp_path / "incoming.ndjson"

    def interrupted(self):
        save(self)
        if self._chain.next_seq == 7:
            self._incoming.close()
            raise InterruptedError

    with monkeypatch.context() as patch:
        save = Auditor._save
        patch.setattr(auditor, "_SAVE_EVERY_S", 0)
        patch.setattr(Auditor, "_save", interrupted)
        with pytest.raises(InterruptedError):
            await audited(served(log), tmp_path)
    incoming.write_bytes(incoming.read_bytes().partition(b"\n")[2])
    assert (await audited(served(log), tmp_path)).new_blocks == log.size - 7
    assert (tmp_path / "journal.ndjson").read_bytes().partition(b"\n")[2] == blocks_of(log)


async def test_the_interval_between_saves_doubles(tmp_path, monkeypatch):
    saves, save = [], Auditor._save
    monkeypatch.setattr(auditor, "monotonic", count(0, 60).__next__)
    monkeypatch.setattr(Auditor, "_save", lambda self: saves.append(self._chain.seals) or save(self))
    await audited(served(filled(40)), tmp_path)
    assert saves == [1, 3, 7, 15, 31, 41]


def test_queued_rows_are_a_dict(tmp_path):
    draw, file, model = random.Random(1), StateFile(tmp_path / "state"), {}
    rows, other = (stored_tree._QueuedRows(file, owner, 1_000) for owner in ("k1", "k2"))
    for number in range(300):
        changes = {f"k{draw.randrange(40)}": draw.choice([None, draw.randbytes(4)]) for _ in range(3)}
        rows.update(changes)
        other.update(dict.fromkeys(changes, b"other"))
        model = {key: row for key, row in (model | changes).items() if row}
        if number % 30 == 20:
            assert {key: rows.read(key) for key in model} == model
    other.delete()
    rows.flush()
    assert dict(file._database.execute("SELECT key, row FROM rows")) == model
    assert not file._database.execute("SELECT * FROM queue").fetchall()
    file.close()
