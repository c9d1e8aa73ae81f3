"""A folder that has gone back in time, or is gone, is refused on every way in."""

import shutil

import pytest

import stele
from stele.client import BlockingClient
from stele.client.errors import FolderUnusable
from tests.advice.following import advised
from tests.commands import stele as command
from tests.local.processes import end_node

pytestmark = pytest.mark.system


def write(folder, value, **options):
    with stele.open(folder, **options) as ledger:
        ledger.create_table("t")
        ledger.put("t", "a", {"v": value})


def put_back(copy, books):
    end_node(books)
    shutil.rmtree(books)
    copy.rename(books)


@pytest.fixture
def copy(books):
    """An older copy of `books`, whose node runs."""
    write(books, 1)
    end_node(books)
    return shutil.copytree(books, books.with_name("copy"))


def test_an_older_copy_is_refused_until_it_is_forgotten(books, copy):
    assert command("document", "put", "books", "t", "a", '{"v": 2}', "--local", books).code == 0
    put_back(copy, books)
    with pytest.raises(FolderUnusable):
        stele.open(books)
    with BlockingClient(books.as_uri()) as client, pytest.raises(FolderUnusable):
        client.ledger("books").put("t", "a", {"v": 3})
    refused = command("document", "put", "books", "t", "a", '{"v": 3}', "--local", books)
    assert refused.code == 1
    assert command(*advised("`stele (checkpoint forget .*?)`", refused.err)).code == 0
    with stele.open(books) as ledger:
        assert ledger.get("t", "a").data == {"v": 1}


@pytest.mark.extended
def test_a_copy_from_before_another_ledger_is_refused(books, copy):
    write(books, 2, name="other")
    put_back(copy, books)
    with pytest.raises(FolderUnusable, match="'other'"):
        stele.open(books)


@pytest.mark.extended
def test_a_longer_fork_is_refused_although_its_node_runs(books, copy):
    write(books, 2)
    end_node(books)
    shutil.rmtree(books)
    with stele.open(copy) as ledger:
        for value in range(5):
            ledger.put("t", "a", {"v": value})
        copy.rename(books)
        with pytest.raises(FolderUnusable):
            stele.open(books)


def test_a_deleted_folder_does_not_reopen_empty(books, monkeypatch):
    monkeypatch.setenv("STELE_STATE_DIR", "relative")
    write(books, 1)
    end_node(books)
    shutil.rmtree(books)
    with pytest.raises(FolderUnusable):
        stele.open(books)
    assert not books.exists()
    books.mkdir()
    with pytest.raises(FolderUnusable) as refusal:
        stele.open(books, name="other")
    assert not list(books.iterdir())
    books.rmdir()
    assert command(*advised("`stele (checkpoint forget .*?)`", str(refusal.value))).code == 0
    with stele.open(books) as ledger:
        assert not ledger.tables()


@pytest.mark.extended
def test_a_deleted_ledger_and_an_unusable_state_directory_are_no_rollback(books, monkeypatch):
    write(books, 1)
    with BlockingClient(books.as_uri()) as client:
        client.create_ledger("other", deletion_protection=False)
        client.delete_ledger("other")
    end_node(books)
    write(books, 2)
    end_node(books)
    (file := books.with_name("file")).touch()
    monkeypatch.setenv("STELE_STATE_DIR", str(file))
    write(books, 3)
