"""A start keeps a database that an operator has moved into a temporary folder."""

import shutil

import pytest

from storage.database import directory
from storage.store import Store
from tests.storage.test_sync_mark import contents


@pytest.mark.parametrize("name", directory.COPIES)
def test_a_store_that_was_moved_into_an_existing_folder_is_kept(tmp_path, name):
    Store.open(tmp_path).close()
    before = sorted(contents(tmp_path / directory.STORE).values())
    (tmp_path / name).mkdir()
    shutil.move(tmp_path / directory.STORE, tmp_path / name)
    directory.prepare(tmp_path)
    (kept,) = tmp_path.glob(f"{directory.KEPT}*")
    assert sorted(contents(kept / directory.STORE).values()) == before
    assert directory.unused_databases(tmp_path) == [kept]
