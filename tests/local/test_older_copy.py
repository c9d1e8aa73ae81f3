"""A folder that goes back in time gets one warning."""

import shutil

import pytest

import stele
from stele.client.trust.local_size import RememberedSize
from tests.local.processes import end_node


@pytest.mark.system
def test_an_older_copy_is_noticed_once(books, caplog):
    with stele.open(books) as ledger:
        ledger.create_table("t")
        ledger.put("t", "a", {"v": 1})
    end_node(books)
    copy = shutil.copytree(books, books.with_name("copy"))
    with stele.open(books) as ledger:
        ledger.put("t", "a", {"v": 2})
    end_node(books)
    assert not caplog.records
    shutil.rmtree(books)
    copy.rename(books)
    for _ in range(2):
        with stele.open(books) as ledger:
            assert ledger.get("t", "a").data == {"v": 1}
        assert [each.levelname for each in caplog.records] == ["WARNING"]


def test_a_new_ledger_and_an_unusable_state_directory_are_silent(tmp_path, monkeypatch, caplog):
    (tmp_path / "file").touch()
    for state in ("state", "file"):
        monkeypatch.setenv("STELE_STATE_DIR", str(tmp_path / state))
        RememberedSize(tmp_path, "books").note_opened("first", 9)
        RememberedSize(tmp_path, "books").note_opened("second", 1)
    assert not caplog.records
