"""Advice about erasures that a node has not cleared from its files."""

import json
import shutil
import subprocess
import time
from pathlib import Path

import pytest

from chaos.checkers.traces import files_with
from node.upkeep.erasing_pause import PAUSE_FILE
from stele.client import BlockingClient
from tests.advice.following import advised, succeeds, written
from tests.node.served import ServedNode
from tests.releases import PREVIOUS, python, tree_of
from tests.waiting import eventually

pytestmark = pytest.mark.system

SECRET, CONTROL = "Erika Mustermann, Heidestrasse 17", "a control value"


@pytest.fixture(autouse=True)
def _short_pauses(monkeypatch):
    monkeypatch.setattr("node.upkeep.erasing.ERASURE_RETRY_S", 0.01)
    monkeypatch.setattr("node.upkeep.retention_expiry.EXPIRY_POLL_S", 0.02)


def is_cleared(node):
    assert files_with(node.config.data_dir, CONTROL.encode())
    return not files_with(node.config.data_dir, SECRET.encode())


def block(site, copy):
    """Erase a document while `copy` has hard links to the tables. Returns the block and the alarm."""
    site.books.put("t", "kept", {"name": CONTROL})
    site.books.put("t", "erased", {"name": SECRET})
    site.node.node.services.store.engine.checkpoint(copy)
    seq = site.books.erase("t", "erased", "all", reason="asked").seq
    alarm = eventually(lambda: site.node.alarms().get("erasure-blocked"))
    assert not site.books.erasure(seq).complete
    return seq, alarm


@pytest.mark.parametrize("name", ["copy", "data/kept-20270104T120000Z-behind"])
def test_a_copy_with_hard_links_is_moved_to_another_file_system(site, tmp_path, name):
    data = site.node.config.data_dir
    copy = tmp_path / name
    seq, alarm = block(site, copy)
    assert "erasure-blocked" in site.stele("cluster", "check", "-o", "json").out
    script = f"from stele.client import BlockingClient as C; print(*C({site.node.url!r}).alarms())"
    assert alarm.strip() in python(tree_of(PREVIOUS), "-c", script)
    (table,) = advised(r"(/\S+) has a hard link", alarm)
    links = subprocess.check_output(["find", tmp_path, "-xdev", "-samefile", table], text=True).split()
    assert {Path(each).parent for each in links} == {data / "store", copy}
    assert ("former-database" in site.node.alarms()) == (copy.parent == data)
    shutil.copytree(copy, tmp_path / "other-disk")  # As mv does between file systems.
    shutil.rmtree(copy)
    eventually(lambda: site.books.erasure(seq).complete)
    assert is_cleared(site.node)
    assert not site.node.alarms()
    assert written(site.books) == [{"name": CONTROL}, None]


def test_a_restart_deletes_a_copy_that_nothing_uses(site, tmp_path, monkeypatch):
    monkeypatch.setattr("node.upkeep.erasing.DEFERRED_S_MAX", 0.0)
    seq, alarm = block(site, site.node.config.data_dir / "backup")
    advised("a copy of a database in (backup)", alarm)
    site.stop()
    site._start(ServedNode(tmp_path))
    eventually(lambda: site.books.erasure(seq).complete)
    assert is_cleared(site.node)
    assert written(site.books) == [{"name": CONTROL}, None]


@pytest.mark.parametrize("restarts", [False, True])
def test_the_pause_for_expired_contents_is_ended(alone, tmp_path, monkeypatch, restarts):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("node.upkeep.retention_expiry.DAY_US", 1)
    node = ServedNode(tmp_path)
    node.config.data_dir.mkdir()
    pause = {"began_s": time.time() - 600, "length_s": 80_000}
    (node.config.data_dir / PAUSE_FILE).write_text(json.dumps(pause))

    def erase_subject(node, wait_s):
        options = "--prefix=P-17", "--reason=asked", "--list-file=list.json", "--yes", f"--wait-s={wait_s}"
        return alone("erasure", "subject", "books", *options, f"--endpoints={node.url}")

    with node, BlockingClient(node.url) as client:
        books = client.ledger(node.ledger("books", "t"))
        books.create_table("u")
        books.put("u", "kept", {"name": CONTROL})
        books.put("u", "other", {})
        books.put("t", "P-17", {"name": SECRET})
        retention = {"keep_days": 0, "erase_after_days": 1}
        assert node.ask("PUT", "/v1/ledgers/books/tables/t/retention", retention).status == 200
        eventually(lambda: written(books) == [None])
        error = erase_subject(node, 0.1).err
        assert not is_cleared(node)
        if not restarts:
            advised("any requested (erasure) ends that pause", error)
            books.erase("u", "other", "all", reason="asked")
            succeeds(erase_subject(node, 60))
    if restarts:
        name, _, value = advised(r"with the setting (\w+ = \d+), and remove the setting", error)
        with ServedNode(tmp_path, {name: float(value)}) as node:
            succeeds(erase_subject(node, 60))
    with ServedNode(tmp_path) as node:
        succeeds(erase_subject(node, 60))
        assert is_cleared(node)
