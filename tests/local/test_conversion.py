"""Clients wait for the conversion of a folder's store, however long it takes."""

import os
import shutil
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor

import pytest

import stele
from stele.local import folder as files
from stele.local import launcher
from stele.wire.errors import FolderUnusable
from tests.local.processes import wait_for_end
from tests.releases import V0_6, python, tree_of
from tests.waiting import eventually

pytestmark = pytest.mark.system


WRITE = """
import stele, sys
with stele.open(sys.argv[1]) as ledger:
    ledger.create_table("cars")
    ledger.put("cars", "a", {"n": 1})
"""


@pytest.fixture(scope="module")
def written(tmp_path_factory):
    """A folder that 0.6.0 has written."""
    root = tmp_path_factory.mktemp("written")
    with pytest.MonkeyPatch.context() as patch, tempfile.TemporaryDirectory() as sockets:
        patch.setenv("STELE_STATE_DIR", str(root / "state"))
        patch.setenv("STELE_SOCKET_DIR", sockets)
        python(tree_of(V0_6), "-c", WRITE, root / "books")
        wait_for_end(root / "books")
    return root / "books"


@pytest.fixture
def folder(books, written):
    """The descriptor of an unused folder with the format of 0.6.0."""
    shutil.copytree(written, books)
    descriptor = files.open_folder(books)
    yield descriptor
    os.close(descriptor)


def read(books):
    with stele.open(books) as ledger:
        return ledger.get("cars", "a").data


def test_a_conversion_is_logged_once(books, folder, caplog):
    for _ in range(2):
        assert read(books) == {"n": 1}
        wait_for_end(books)
    assert ["converting the ledger" in each for each in caplog.messages] == [True]


def test_a_node_shows_a_conversion_until_it_serves(books, folder):
    log = books / files.LOG
    log.unlink()
    os.mkfifo(log)  # The node waits until its log has a reader.
    with ThreadPoolExecutor(1) as thread:
        reading = thread.submit(read, books)
        try:
            eventually(lambda: files.is_converting(folder), "the node converts")
        finally:
            reader = os.open(log, os.O_RDONLY | os.O_NONBLOCK)
        assert reading.result() == {"n": 1}
        assert not files.is_converting(folder)
    os.close(reader)


def test_only_a_conversion_extends_the_timeout_of_a_start(books, folder, monkeypatch):
    read(books)  # Afterwards no node needs the lock that this test takes.
    wait_for_end(books)
    monkeypatch.setattr(files, "START_TIMEOUT_S", 0.001)
    with pytest.raises(FolderUnusable, match="timed out"):
        read(books)
    wait_for_end(books)
    with files.converting(folder):
        assert read(books) == {"n": 1}


def test_a_second_client_waits_for_the_conversion(folder, monkeypatch):
    monkeypatch.setattr(launcher, "START_TIMEOUT_S", -1)
    answers = [True, True, False]
    monkeypatch.setattr(launcher, "is_converting", lambda _: answers.pop(0))
    lock = files.locked(folder, os.curdir, shared=False)
    with pytest.raises(FolderUnusable, match="another process has locked it"):
        launcher._wins_lock(folder)
    os.close(lock)
    assert not answers


@pytest.mark.real_starts
def test_a_folder_is_converted_once_its_disk_has_room(books, folder, tmp_path, monkeypatch):
    full = "from storage.conversion import map_conversion as m; m.DOCUMENT_SIZE_BYTES = 1 << 60"
    (tmp_path / "sitecustomize.py").write_text(full)
    with monkeypatch.context() as patch:
        patch.setenv("PYTHONPATH", os.pathsep.join([str(tmp_path), *filter(None, sys.path)]))
        with pytest.raises(FolderUnusable, match="make room"):
            read(books)
    wait_for_end(books)
    assert read(books) == {"n": 1}
