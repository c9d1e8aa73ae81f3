"""What a crash leaves of a backup or snapshot neither blocks an erasure nor keeps its contents."""

import shutil
from contextlib import nullcontext
from pathlib import Path
from tempfile import mkdtemp

import pytest

from chaos.checkers.traces import files_with
from storage.database import directory, engine
from storage.errors import FilesRemain, RewriteDeferred, StoreDamaged
from storage.snapshot.received.receiver import ReceivedSnapshot
from storage.store import Store
from tests.storage.apply.test_erasure import SECRET, erase, write
from tests.storage.driver import committed

SENT = ("backup", "checkpoint")
EARLIER = "tmp0a_b1c2d"


@pytest.fixture
def data(driver):
    write(driver)
    committed(driver.one(driver.transact(driver.put("cars", "other", {"name": "a control value"}))))
    return driver.path


def crash_in_checks(driver, name, prefix=None):
    """Make a copy, and leave the folders of its checks. `prefix` replaces the start of their names."""

    def kept_folder(**options):
        return nullcontext(mkdtemp(**options | ({"prefix": prefix} if prefix else {})))

    copy = driver.path / name
    driver.store.engine.checkpoint(copy)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(engine, "TemporaryDirectory", kept_folder)
        for file in list(copy.iterdir()):
            engine.check_table_file(file)
        (copy / "000999.sst").write_bytes(SECRET.encode())
        with pytest.raises(StoreDamaged):
            engine.check_table_file(copy / "000999.sst")
    return [each for each in copy.iterdir() if each.is_dir()]


def restart(driver):
    driver.store.close()
    driver.store = Store.open(driver.path)


def clear(driver):
    driver.store.clearing.rewriting(driver.store.clearing.pending())()


def check_erasure(driver):
    committed(driver.one(erase(driver)))
    clear(driver)
    assert not files_with(driver.path, SECRET.encode())
    assert files_with(driver.path, b"a control value")
    assert not directory.unused_databases(driver.path)
    assert [each.name for each in driver.path.iterdir() if each.is_dir()] == ["store"]


@pytest.mark.parametrize("prefix", [None, "tmp"], ids=["this release", "an earlier release"])
@pytest.mark.parametrize("name", SENT)
def test_a_crash_in_the_check_of_a_table(driver, data, name, prefix):
    crash_in_checks(driver, name, prefix)
    restart(driver)
    check_erasure(driver)


@pytest.mark.parametrize("name", [*SENT, "completing"])
def test_a_crash_while_rocksdb_links_the_files(driver, data, name):
    driver.store.engine.checkpoint(data / name)
    (data / name).rename(data / f"{name}.tmp")
    assert not directory.unused_databases(data)  # A running backup raises no alarm.
    restart(driver)
    check_erasure(driver)


def test_a_crash_in_the_check_of_a_received_snapshot(driver, data):
    driver.store.engine.checkpoint(data / "completing")
    (data / "completing/stele-scratch").mkdir()
    (data / "completing/stele-scratch/rows").write_text(SECRET)
    restart(driver)
    check_erasure(driver)


@pytest.mark.parametrize("is_linked", [True, False])
@pytest.mark.parametrize("name", SENT)
def test_checks_that_an_earlier_release_has_set_aside_are_deleted(driver, data, name, is_linked):
    found = data / f"found-{name}-x1y2z3_4"
    for folder in crash_in_checks(driver, name, "tmp"):
        if is_linked:
            found.mkdir(exist_ok=True)
            folder.rename(found / folder.name)
        else:
            shutil.copytree(folder, found / folder.name)
    assert directory.unused_databases(data)
    restart(driver)
    check_erasure(driver)


@pytest.mark.parametrize("folder", [*SENT, "backup.tmp", "found-backup-x1y2z3_4"])
@pytest.mark.parametrize(
    "files",
    [
        ["notes.txt", "files/000012.sst"],
        [EARLIER],
        ["tables/000012.sst"],
        [f"{EARLIER}/000012.sst", f"{EARLIER}/notes.txt"],
        [f"{EARLIER}/lost/notes.txt"],
        [f"{EARLIER}/000012.sst", f"{EARLIER}/000013.sst"],
        [f"{EARLIER}/000012.sst", f"{EARLIER}/000013.log"],
        [f"{EARLIER}/000012.sst", f"{EARLIER}/{directory.TAG}"],
    ],
)
def test_an_operators_files_stay(tmp_path, folder, files):
    for name in [*files, "tmp12345678/LOG"]:
        (tmp_path / folder / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / folder / name).write_text(name)
    for _ in range(2):
        directory.prepare(tmp_path)
    assert sorted(each.read_text() for each in tmp_path.rglob("*") if each.is_file()) == sorted(files)


def test_the_target_of_an_operators_symbolic_link_stays(tmp_path):
    (tmp_path / "own").mkdir()
    (tmp_path / "own/000012.sst").touch()
    (tmp_path / "data/backup").mkdir(parents=True)
    (tmp_path / "data/backup" / EARLIER).symlink_to(tmp_path / "own")
    directory.prepare(tmp_path / "data")
    assert [each.name for each in tmp_path.glob(f"data/found-*/{EARLIER}/*")] == ["000012.sst"]


@pytest.mark.parametrize(
    "name",
    [
        f"found-backup-x1y2z3_4/{EARLIER}",
        "found-backup-x1y2z3_4/store-monday",
        "found-checkpoint.tmp-x1y2z3_4/2027/01/copy",
        "restoring/data-x1y2z3_4/store",
    ],
)
def test_a_nested_copy_that_stays_counts_as_a_former_database(driver, data, name):
    shutil.copytree(data / "store", data / name)
    restart(driver)
    assert directory.unused_databases(data) == [data / name]


def test_a_copy_in_a_temporary_folder_is_reported_but_not_another_ledger(driver, data):
    for name in ("backup/store-monday", "other-ledger/store"):
        shutil.copytree(data / "store", data / name)
    restart(driver)
    assert directory.unused_databases(data) == [*data.glob("found-*/store-monday")] != []


def test_only_a_link_that_the_node_does_not_know_is_an_obstacle(driver, data, monkeypatch):
    committed(driver.one(erase(driver)))
    rewrite = driver.store.engine.rewrite

    def back_up_and_rewrite(ranges):
        driver.store.engine.checkpoint(data / "backup")
        rewrite(ranges)

    monkeypatch.setattr(driver.store.engine, "rewrite", back_up_and_rewrite)
    with pytest.raises(RewriteDeferred):
        clear(driver)
    monkeypatch.undo()
    (data / "backup").rename(data.with_name("elsewhere"))
    with pytest.raises(FilesRemain) as raised:
        clear(driver)
    assert not isinstance(raised.value, RewriteDeferred)


def test_a_snapshot_whose_name_cannot_be_written_leaves_no_folder(tmp_path, monkeypatch):
    def full(*_):
        raise OSError("no space left on device")

    received = ReceivedSnapshot(tmp_path)
    with monkeypatch.context() as patch, pytest.raises(OSError, match="no space"):  # noqa: PT012
        patch.setattr(Path, "write_bytes", full)
        received.offset(bytes(32), 100)
    received.discard()
    assert not (tmp_path / "received").exists()
