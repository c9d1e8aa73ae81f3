"""Advice of `steled recover`, and of nodes that cannot start."""

import errno
import shutil
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

import pytest

from consensus.log.durable_log import DurableLog
from consensus.log.record import Kind
from consensus.membership import Member, encode
from consensus.raft.recovery import members_of
from node.cli.main import app as steled
from node.cli.recover_command import recover_cluster
from node.config import Peer
from node.fatal import ending_of
from node.upkeep.recovery import NotRecovered, recover
from stele.client import BlockingClient
from storage.errors import StoreMissing
from storage.store import Store
from tests.advice.following import advised, changes_of, succeeds, written
from tests.commands import stele
from tests.node.served import ServedNode
from tests.node.upkeep.test_recovery import running_n1


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    """The folder of a stopped node with a backup, and the changes of its ledger."""
    folder = tmp_path_factory.mktemp("original")
    with ServedNode(folder) as node, BlockingClient(node.url) as client:
        books = client.ledger(node.ledger("books", "t"))
        books.put("t", "a", {"n": 1})
        sql(node, "CREATE TABLE s (id serial PRIMARY KEY, i int GENERATED ALWAYS AS IDENTITY, v int)")
        sql(node, "INSERT INTO s (v) VALUES (1)")
        place = folder / "backups"
        succeeds(stele("backup", "create", place, STELE_ENDPOINTS=node.url, STELE_STATE_DIR=folder / "state"))
        return folder, changes_of(books)


@pytest.fixture
def old(original, tmp_path, alone, monkeypatch):
    monkeypatch.chdir(shutil.copytree(original[0], tmp_path / "site"))
    return ServedNode(tmp_path / "site")


@pytest.fixture
def new(old):
    return ServedNode(old.directory, {"node_id": "n3", "data_dir": old.directory / "n3"})


@pytest.fixture
def continues(original):
    """Checks that a node starts with the original journal, and appends to it."""

    def check(node):
        with node, BlockingClient(node.url) as client:
            books = client.ledger("books")
            books.put("t", "b", {"n": 2})
            assert changes_of(books)[: len(original[1])] == original[1]
            assert written(books) == [{"n": 1}, {"n": 2}]
            assert books.checkpoint(cosignatures=1).size

    return check


def sql(node, statement):
    answer = node.ask("POST", "/v1/ledgers/books/query", {"dialect": "postgres", "statement": statement})
    assert answer.status == 200, answer.body


def recovered(node):
    recover(node.config, "a fire", lambda: None)
    return node


def refusal(config):
    with pytest.raises(NotRecovered) as refused:
        recover(config, "a fire", lambda: None)
    return refused.value


def restore(node):
    succeeds(stele("backup", "restore", "backups", node.config.data_dir))


def test_a_copy_gets_its_own_id_peers_and_key(old, new, continues):
    restore(new)
    advised(
        "an id other than n0", refusal(ServedNode(old.directory, {"data_dir": new.config.data_dir}).config)
    )
    peers = (*new.config.peers, Peer.parse(f"n0,z,127.0.0.1:{old.config.raft_port},{old.url}"))
    advised("peers: remove n0", refusal(replace(new.config, peers=peers)))
    shutil.copy(old.config.cosigner_key_path, new.config.cosigner_key_path)
    Path(*advised(r"(\S+) is the key of .* Delete this copy", refusal(new.config))).unlink()
    continues(recovered(new))


def test_an_empty_database_is_replaced_by_a_backup(new, continues):
    Store.open(new.config.data_dir).close()
    Path(*advised(r"(\S+) is an empty database: move it away", refusal(new.config))).rename("away")
    restore(new)
    continues(recovered(new))


@pytest.mark.parametrize("way", ["start this node as it is", "stop the others first"])
def test_another_member_still_runs(old, continues, way):
    with running_n1(old) as port:
        with closing(Store.open(old.config.data_dir)) as store:
            log = DurableLog(store.raft_rows)
            both = members_of(store.raft_rows).with_learner(Member("n1", "z", "127.0.0.1", port))
            log.append_new(log.current_term, Kind.MEMBERSHIP, encode(both))
            log.sync()
        advised(way, refusal(old.config))
    continues(old if way.startswith("start") else recovered(old))


def test_a_sound_database_is_set_aside_whole(old, continues, capfd):
    command = ["repair", str(old.config.data_dir)]
    assert steled(command) == 1
    assert steled([*command, *advised(r"(--\w+) sets the database aside", capfd.readouterr().err)]) == 0
    (aside,) = old.config.data_dir.glob("kept-*")
    aside.rename(old.config.data_dir / "store")
    continues(old)


def test_a_counter_is_advanced_after_a_recovery(old, new, capfd):
    with old, BlockingClient(old.url) as client:
        sql(old, "INSERT INTO s (v) VALUES (2)")
        kept, lost = written(client.ledger("books"), "s")
    restore(new)
    assert recover_cluster(new.config, reason="a fire") == 0
    advice = capfd.readouterr().err
    names = {"t": "s", "c": "i", "t_c_seq": "s_id_seq", "n": "1000"}
    with new, BlockingClient(new.url) as client:
        for pattern in ("ALTER TABLE .*? WITH n", "ALTER SEQUENCE .*? WITH n"):
            sql(new, " ".join(names.get(word, word) for word in advised(pattern, advice)))
        sql(new, "INSERT INTO s (v) VALUES (3)")
        first, second = written(client.ledger("books"), "s")
    assert first == kept
    assert second["id"] == second["i"] == 1000 > max(lost["id"], lost["i"])


def cure(node, kind):
    with pytest.raises(kind) as failed:
        node.begin()
    node.halt()
    return ending_of(failed.value, node.config.data_dir).cure


@pytest.mark.parametrize("is_lost", [False, True])
def test_a_missing_database_is_brought_back(old, continues, is_lost):
    store = old.config.data_dir / "store"
    moved = store.rename("moved")
    store.mkdir()
    advice = cure(old, StoreMissing)
    Path(*advised(r"if (\S+) is an empty folder, remove it", advice)).rmdir()
    if is_lost:
        succeeds(stele(*advised("`stele (.*)`", advice.replace("BACKUPS", "backups"))))
    else:
        shutil.move(moved, store)
    continues(ServedNode(old.directory))


def test_a_node_starts_again_when_its_disk_works(old, continues):
    with patch("os.fsync", side_effect=OSError(errno.ENOSPC, "No space left on device")):
        advised("has room, and start the node again", cure(old, Exception))
    continues(ServedNode(old.directory))
