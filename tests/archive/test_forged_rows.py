"""A restore refuses rows that contradict the signed journal, and the advice for such a store works."""

import shutil

import pytest
from msgspec.structs import replace

from storage import keys, rows
from storage.check import fsck
from storage.erasure.erased_ranges import under
from tests.archive.archiving import NewNode, Site, keys_in, steled, succeeds
from tests.archive.test_forgeries import forging, restore
from tests.commands import stele
from tests.node.served import ServedNode
from tests.storage.check.test_fsck import rows_of, store_row
from tests.storage.check.test_settings import forge

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def made(tmp_path_factory):
    """A lost cluster with a retention that was lengthened, an archive and a backup."""
    site = Site(tmp_path_factory.mktemp("made"))
    try:
        for days in (30, 3650):
            site.books.set_retention("t", keep_days=days)
        site.put("a")
        succeeds(site.stele("verify", "books", "--policy", site.policy))
        site.follow()
        succeeds(site.stele("backup", "create", site.folder / "backups"))
    finally:
        site.stop()
    return site


def putting(monkeypatch, new_rows):
    """Let each backup have the rows that `new_rows` returns for the row of its ledger `books`."""

    def change(store, _):
        batch = store.engine.batch()
        for key, row in new_rows(store.machine.ledgers["books"].row).items():
            batch.put(key, row)
        store.engine.write(batch)

    forging(monkeypatch, change)


@pytest.mark.parametrize("place", ["place", pytest.param("backups", marks=pytest.mark.extended)])
@pytest.mark.parametrize(
    "changes",
    [{"keep_days": 0, "deletion_protection": False}, {"keep_days": 30}, {"importing": True}],
    ids=str,
)
def test_a_ledger_that_could_be_deleted_is_not_restored(made, monkeypatch, place, changes):
    putting(monkeypatch, lambda row: {keys.ledger_row("books"): rows.encode(replace(row, **changes))})
    assert "books: verified" not in restore(made, made.folder / place).refused(1, "books")
    assert steled("check-backup", made.folder / place, "--policy", made.policy).code == 1


@pytest.mark.parametrize(
    "change", [lambda row: row.replace(b'"a"}', b'"b"}'), lambda row: rows.erased_revision(row, 1)]
)
def test_a_signed_content_that_was_changed_or_removed_is_not_restored(made, monkeypatch, change):
    def forge_content(store, _):
        batch = store.engine.batch()
        for key, row in store.engine.walk(*under(b"D")):
            if b'{"key":"a"}' in row:
                batch.put(key, change(row))
        store.engine.write(batch)

    forging(monkeypatch, forge_content)
    restore(made, made.folder / "backups").refused(1, "books")


@pytest.mark.parametrize("place", ["place", pytest.param("backups", marks=pytest.mark.extended)])
def test_saved_scans_are_dropped_and_the_retention_stays(made, monkeypatch, place):
    putting(monkeypatch, lambda row: {keys.learned(row.number): b"forged", keys.EXPIRY_CURSORS: b"forged"})
    restored = restore(made, made.folder / place)
    assert restored.documents() == ["a"]
    assert rows_of(restored.data_dir, keys.LEARNED) == rows_of(restored.data_dir, keys.EXPIRY_CURSORS) == []
    assert rows.decode_ledger(rows_of(restored.data_dir, keys.ledger_row("books"))[0][1]).keep_days == 3650


def test_a_repair_keeps_a_store_with_wrong_settings_unless_it_is_forced_or_damaged(made, tmp_path):
    data = shutil.copytree(made.node.config.data_dir, tmp_path / "data")
    forge(data, "books", keep_days=0)
    for command in ("fsck", "repair"):
        done = steled(command, data)
        assert (done.code, "on another node" in done.err, fsck.is_store(data)) == (1, True, True)
    damaged = shutil.copytree(data, tmp_path / "damaged")
    store_row(damaged, b"stray", b"")
    succeeds(steled("repair", damaged))
    succeeds(steled("repair", data, "--force"))
    assert (len(list(damaged.glob("damaged-*"))), len(list(data.glob("kept-*")))) == (1, 1)


@pytest.mark.extended
def test_a_recovered_ledger_gets_its_retention_back_by_a_move(made, tmp_path):
    node = NewNode(made.folder)
    succeeds(stele("backup", "restore", made.folder / "backups", node.data_dir))
    forge(node.data_dir, "books", keep_days=0)
    recover = "recover", *node.options, "--reason", "a fire"
    refused = steled(*recover)
    assert (refused.code, "--unchecked-ledger" in refused.err) == (2, True)
    succeeds(steled(*recover, "--unchecked-ledger", "books"))
    with (
        ServedNode(made.folder, node.settings) as source,
        ServedNode(tmp_path, {"cluster": "other"}) as target,
    ):
        environment = {"STELE_ENDPOINTS": source.url, "XDG_STATE_HOME": tmp_path / "state"}
        succeeds(stele("ledger", "move", "books", "--to", target.url, "--round-s-max", 60, **environment))
    assert fsck.check(target.config.data_dir).findings == []
    assert keys_in(target.config.data_dir) == ["a"]
