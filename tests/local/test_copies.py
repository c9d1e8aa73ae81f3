"""Waiting for a folder's node to end, and opening copies and backups of the folder."""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

import stele
from stele.client import BlockingClient, FolderUnusable, Invalid, NotFound, SteleError
from stele.local import user
from storage.database.clean_end import has_ended_cleanly, record_clean_end
from storage.database.engine import Engine, linked
from storage.errors import StoreDamaged
from tests.commands import stele as command
from tests.local.processes import end_node
from tests.local.test_open import read, write

pytestmark = pytest.mark.system


def copy_contents(folder, name):
    """Copy without modes, times, empty files, empty folders and *.log."""
    for each in folder.rglob("*"):
        if each.is_file() and each.stat().st_size and each.suffix != ".log":
            target = name / each.relative_to(folder)
            target.parent.mkdir(parents=True, exist_ok=True)
            target.write_bytes(each.read_bytes())
    return Path(name)


def test_a_closed_folder_needs_no_empty_file_but_a_later_write_needs_its_log(books):
    with stele.open(books) as ledger:
        write(books)
    ledger.close(wait=True)
    copy = copy_contents(books, "copy")
    with linked(copy / "store") as links:
        Engine(links, read_only=True).close()
    assert read(copy).data == {"amount": 120}
    write(copy, "later")
    end_node(copy.absolute())
    with pytest.raises(FolderUnusable, match=r"\d+\.log"):
        stele.open(copy_contents(copy, "killed"))
    shutil.copy(books / "synced", "killed")  # After a power cut, the mark may lag.
    shutil.copy(copy / "synced", copy_contents(books, "older-store"))
    for each in ("killed", "older-store"):
        with pytest.raises(StoreDamaged):
            Engine(Path(each, "store"), read_only=True)


@pytest.mark.parametrize(("logs", "is_clean"), [([b""], True), ([b"write", b""], False), ([], False)])
def test_only_empty_logs_make_a_clean_end(tmp_path, logs, is_clean):
    (store := tmp_path / "store").mkdir()
    for each in (store / "CURRENT", store / "MANIFEST-000005", tmp_path / "synced"):
        each.write_bytes(b"state")
    for number, content in enumerate(logs):
        (store / f"{number:06}.log").write_bytes(content)
    record_clean_end(tmp_path)
    assert has_ended_cleanly(store) == is_clean


@pytest.mark.extended
async def test_waiting_fails_while_another_client_has_the_folder_and_follows_a_rename(books):
    first, second = await stele.open_async(books), await stele.open_async(books)
    with pytest.raises(FolderUnusable, match="other clients"):
        await first.close(wait=True, timeout_s=0)
    await second.create_table("fees")
    renamed = books.rename("renamed")
    assert await second.backup("backups", keys=False)
    assert "keys" not in os.listdir("backups")
    await second.with_context({"user": "u"}).close(wait=True)
    Engine(copy_contents(renamed, "copy") / "store").close()


def test_one_call_stores_all_that_a_restore_needs(books, monkeypatch):
    Path("other/keys").mkdir(parents=True)
    Path("other/keys/log-key.pem").write_text("another key")
    with stele.open(books) as ledger, monkeypatch.context() as patch:
        write(books)
        patch.setenv("STELE_POLICY", "of-a-cluster.policy")
        backup_id = ledger.backup(Path("backups"))
        for place in ("other", books / "backup", books.with_name("url").as_uri()):
            with pytest.raises(Invalid):
                ledger.backup(place)
        with pytest.raises(SteleError, match="log-key"):
            ledger.backup("other/keys/log-key.pem")
        patch.setenv("STELE_BACKUP_RECIPIENTS", "age1recipient")
        with pytest.raises(Invalid, match="keys=False"):
            ledger.backup("encrypted")
    assert Path(f"backups/backups/{backup_id}.json").exists()
    assert not any(each.stat().st_mode & 0o077 for each in Path("backups").rglob("*"))
    shutil.rmtree(books)
    assert command("backup", "restore", "backups", "restored").code == 0
    shutil.copytree("backups/keys", "restored/keys")
    assert read("restored").data == {"amount": 120}


def test_a_waiting_user_lets_a_node_with_another_socket_end(books, monkeypatch):
    write(books)
    with tempfile.TemporaryDirectory() as sockets:
        monkeypatch.setenv("STELE_SOCKET_DIR", sockets)
        assert read(books).data == {"amount": 120}


def test_an_unknown_ledger_names_those_of_the_folder(books):
    with stele.open(books, name="custody-data"), BlockingClient(books.as_uri()) as client:
        misspelt = client.ledger("custody")
        with pytest.raises(NotFound, match="custody-data"):
            misspelt.tables()


def test_a_failed_start_shows_the_command_and_its_last_output(books, monkeypatch):
    monkeypatch.setattr(user, "module_command", lambda *_: ["/bin/sh", "-c", "seq 50000; expr 6 + 70000 >&2"])
    with pytest.raises(FolderUnusable, match=r"(?s)/bin/sh -c.*50000\s70006") as failed:
        stele.open(books)
    assert len(str(failed.value)) < 3000
    assert "node.log" not in str(failed.value)


def test_a_user_is_collected_quietly_after_modules_were_cleared(books):
    program = (
        "import contextlib, pathlib; from stele.local import user; "
        "kept = user.FolderUser(pathlib.Path()); kept._opened(); user.os = contextlib.sys = None; del kept"
    )
    assert not subprocess.run([sys.executable, "-c", program], capture_output=True, check=True).stderr
