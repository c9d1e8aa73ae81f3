"""A node neither deletes nor replaces the only store, and a damaged Raft log does not lock a journal away."""

import os
import shutil
from contextlib import closing
from dataclasses import replace
from types import SimpleNamespace

import pytest
from structlog.testing import capture_logs

from consensus.log.durable_log import DurableLog
from consensus.log.record import Kind
from consensus.wire.probe import Presence
from node.cli.main import main
from node.config import Peer
from node.fatal import FATAL_EXIT_CODE, ending_of
from node.stamps import Stamps
from node.upkeep.recovery import open_store
from node.upkeep.store_watch import warn_if_peers_are_missing
from storage import keys
from storage.commands import CreateLedger, encode_group
from storage.conversion.format_upgrade import silent
from storage.database import directory
from storage.database.engine import Batch, Engine
from storage.errors import StoreMissing
from storage.snapshot.copy import StoreCopy
from storage.store import Store
from tests.node.served import ServedNode
from tests.storage.near import stored_nodes
from tests.storage.test_sync_mark import contents

pytestmark = pytest.mark.system

PEERS = [f"n{n},z{n},127.0.0.1:{n + 1},http://127.0.0.1:1{n}" for n in range(3)]


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    folder = tmp_path_factory.mktemp("original")
    with ServedNode(folder) as node:
        node.ledger("cars")
    return folder


@pytest.fixture
def node(original, tmp_path):
    """A stopped node that has a ledger."""
    return ServedNode(shutil.copytree(original, tmp_path / "node"))


@pytest.fixture
def data(node):
    return node.config.data_dir


def has_ledger(config):
    with closing(open_store(config, silent)) as store:
        return store.ledger("cars") is not None


@pytest.mark.parametrize("name", [*directory.COPIES, "../elsewhere"])
@pytest.mark.parametrize("is_emptied", [False, True])
def test_a_lone_node_refuses_to_start_until_its_store_is_back(node, data, name, is_emptied):
    moved = (data / "store").rename(data / name)
    if is_emptied:
        (data / "store").mkdir()
    before = contents(data)
    with pytest.raises(StoreMissing) as refusal:
        has_ledger(node.config)
    assert ending_of(refusal.value, data).exit_code == FATAL_EXIT_CODE
    assert contents(data) == before
    moved.rename(data / "store")
    assert has_ledger(node.config)


@pytest.mark.parametrize("name", directory.COPIES)
@pytest.mark.parametrize("slip", [shutil.move, shutil.copytree])
def test_a_member_keeps_a_database_that_has_a_temporary_name(node, data, name, slip):
    member = replace(node.config, peers=tuple(map(Peer.parse, PEERS)), log_key_file=node.config.log_key_path)
    before = sorted(contents(data / "store").values())
    slip(data / "store", data / name)
    for _ in range(2):
        assert has_ledger(member) == (slip is shutil.copytree)
    (kept,) = data.glob("kept-*")
    assert sorted(contents(kept).values()) == before


@pytest.mark.parametrize("loss", ["moved", "emptied", "misplaced", "repaired", "repaired by 0.6.0"])
def test_a_member_remembers_the_loss_of_its_database(node, data, tmp_path, loss):
    member = replace(node.config, peers=tuple(map(Peer.parse, PEERS)), log_key_file=node.config.log_key_path)
    assert has_ledger(member)
    assert not directory.must_rejoin(data)
    if loss == "repaired":
        directory.set_aside(data, directory.KEPT).rename(tmp_path / "away")
    else:
        to = {"misplaced": data / "backup", "repaired by 0.6.0": data / "kept-1"}.get(loss, tmp_path / "away")
        (data / "store").rename(to)
    if loss == "emptied":
        (data / "store").mkdir()
    if loss in ("misplaced", "repaired by 0.6.0"):
        (data / "synced").unlink()
    for _ in range(2):
        assert not has_ledger(member)
        for each in data.glob("kept-*"):
            each.rename(tmp_path / "away")
        assert directory.must_rejoin(data)


@pytest.mark.parametrize(("term", "is_torn"), [(0, False), (0, True), (1, False)])
def test_a_node_that_never_met_its_peers_has_lost_nothing(tmp_path, original, term, is_torn):
    peers = tuple(map(Peer.parse, PEERS))
    first = ServedNode(original).config
    member = replace(first, peers=peers, log_key_file=first.log_key_path, data_dir=tmp_path / "data")
    with closing(open_store(member, silent)) as store:
        log = DurableLog(store.raft_rows)
        log.append_new(0, Kind.NO_OP, b"")
        log.identity.draw(os.urandom)
        if term:  # A node that has lost its vote could vote twice in that term.
            log.set_hard_state(term, "n1")
            log.sync()
        store.raft_rows.sync()
    shutil.rmtree(member.data_dir / "store")
    if is_torn:
        os.truncate(member.data_dir / "synced", 9)
    assert not has_ledger(member)
    assert directory.must_rejoin(member.data_dir) == (is_torn or term > 0)


def test_a_store_inside_the_store_is_named(node, data):
    moved = (data / "store").rename(data / "backup")
    (data / "store").mkdir()
    shutil.move(moved, data / "store")
    with pytest.raises(StoreMissing, match="store/backup"):
        has_ledger(node.config)


@pytest.mark.parametrize("join", [False, True])
def test_a_repaired_sole_voter_names_its_old_database_which_can_return(node, data, join):
    config = replace(node.config, join=join, log_key_file=node.config.log_key_path)
    assert steled(["repair", str(data), "--force"]) == 0
    (kept,) = data.glob("kept-*")
    if join:
        with pytest.raises(StoreMissing, match=kept.name):
            has_ledger(config)
    else:
        with capture_logs() as logs:
            assert not has_ledger(config)
        assert [each["old_databases"] for each in logs] == [str(kept)]
        shutil.rmtree(data / "store")
    kept.rename(data / "store")
    with node:
        assert node.size("cars") == 2


@pytest.mark.parametrize(
    ("name", "is_running"),
    [(directory.BACKUP, False), (directory.CHECKPOINT, False), (directory.BACKUP, True)],
)
def test_an_operators_files_in_a_temporary_folder_are_saved(node, data, name, is_running):
    files = ["files/000012.sst", "20270102.tar", ".note"]
    with closing(open_store(node.config, silent)) as store:
        (data / name / "files").mkdir(parents=True)
        for each in [*files, "000013.sst"]:
            (data / name / each).write_text(each)
        if is_running:
            StoreCopy(store.engine, data)
    assert has_ledger(node.config)
    (saved,) = data.glob("found-*")
    assert sorted(each.read_text() for each in saved.rglob("*") if each.is_file()) == sorted(files)
    assert not (data / name).exists()


@pytest.mark.parametrize(("peers", "voters", "warnings"), [(1, 1, 0), (1, 2, 1), (2, 3, 0)])
def test_the_first_node_of_a_grown_cluster_warns_of_its_settings(node, peers, voters, warnings):
    members = tuple(map(Peer.parse, PEERS))
    config = replace(node.config, peers=members[:peers], log_key_file=node.config.log_key_path)
    with capture_logs() as logs:
        warn_if_peers_are_missing(config, SimpleNamespace(voters=members[:voters]))
    assert len(logs) == warnings


def log_tables(data):
    return sorted(each for each in data.glob("store/*.sst") if b"raft" in each.read_bytes()[-2000:])


def seal_a_document(data):
    with ServedNode(data.parent) as node:
        assert node.ask("PUT", "/v1/ledgers/cars/tables/cars/documents/k", {}).status == 201
        assert node.ask("GET", "/v1/ledgers/cars/checkpoint").status == 200


def map_table(data):
    with closing(Engine(data / "store", read_only=True)) as engine:
        files = engine._database.live_files()
    name = max(each["name"] for each in files if each["start_key"].startswith(keys.STATE_NODES))
    return data / "store" / name.lstrip("/")


def flip(file, offset=10):
    content = bytearray(file.read_bytes())
    content[offset] ^= 1
    file.write_bytes(content)


def steled(arguments):
    with pytest.raises(SystemExit) as exited:
        main(arguments)
    return exited.value.code


def recover(node, *flags):
    config = node.config
    settings = ["--insecure", f"--data-dir={config.data_dir}", f"--log-key-file={config.log_key_path}"]
    return steled(
        ["recover", "--reason=decay", "--node-id=n0", f"--cluster={config.cluster}", *settings, *flags]
    )


@pytest.mark.parametrize("offset", [10, -1])
def test_a_journal_outlives_its_raft_log(node, data, capsys, offset):
    (table,) = log_tables(data)
    flip(table, offset)
    damaged = table.read_bytes()
    assert steled(["fsck", str(data)]) == 1
    said = capsys.readouterr()
    assert "cars: the last block is 1" in said.out
    assert "--rebuild-log" in said.err
    assert recover(node) == 1
    assert "--rebuild-log" in capsys.readouterr().err

    assert recover(node, "--rebuild-log") == 0
    assert "no later entry is known" in capsys.readouterr().err
    (kept,) = directory.unused_databases(data)
    assert (kept / table.name).read_bytes() == damaged
    with node:
        node.ledger("trucks")
        assert node.size("cars") == 2
    assert steled(["fsck", str(data)]) == 0


@pytest.mark.parametrize("damage", ["log", "map block", "map footer", "missing map file"])
def test_a_rebuild_has_the_same_state_map(node, data, damage):
    seal_a_document(data)
    with closing(Store.open(data)) as store:
        number = store.ledger("cars").number
        before = stored_nodes(store.engine, number)
    assert before
    table = log_tables(data)[0] if damage == "log" else map_table(data)
    if damage == "missing map file":
        table.unlink()
    else:
        flip(table, -1 if damage == "map footer" else 10)
    assert steled(["fsck", str(data)]) == 1
    assert recover(node, "--rebuild-log") == 0
    with closing(Store.open(data)) as store:
        assert stored_nodes(store.engine, number) == before


def test_a_recovery_says_when_it_has_not_verified_the_data(node, capsys):
    assert recover(node) == 0
    assert "steled fsck" in capsys.readouterr().err
    assert recover(node, "--rebuild-log") == 0
    assert "steled fsck" not in capsys.readouterr().err


@pytest.mark.parametrize("is_readable", [True, False])
def test_an_unapplied_entry_is_kept_or_reported(node, data, capsys, is_readable):
    seal_a_document(data)
    stamps = Stamps()
    at = stamps.now_us()
    create = CreateLedger("late", stamps.ledger_id(), stamps.transaction_id(at), at, "root", False)
    with closing(Store.open(data)) as store:
        log = DurableLog(store.raft_rows)
        log.append_new(log.current_term, Kind.REGULAR, encode_group([create], at))
        log.sync()
    of_map = map_table(data)
    flip(log_tables(data)[0 if is_readable else -1])
    of_map.unlink()
    assert recover(node, "--rebuild-log") == 0
    assert ("are lost" in capsys.readouterr().err) != is_readable
    with node:
        assert node.ask("GET", "/v1/ledgers/late").status == (200 if is_readable else 404)


def test_a_damaged_journal_gets_no_new_log(node, data, capsys):
    with closing(Store.open(data)) as store:
        batch = Batch()
        batch.delete(keys.block(store.ledger("cars").number, 0))
        store.engine.write(batch)
    before = contents(data)
    assert recover(node, "--rebuild-log") != 0
    assert "block 0" in capsys.readouterr().err
    assert contents(data) == before


def test_a_member_gets_no_new_log_while_another_runs(node, data, capsys, monkeypatch):
    flip(*log_tables(data))
    monkeypatch.setattr("node.upkeep.membership.probe", lambda member, **_: Presence.RUNS)
    before = contents(data)
    assert recover(node, "--rebuild-log", *(f"--peers={each}" for each in PEERS)) == 2
    assert "n1, n2 still runs" in capsys.readouterr().err
    assert contents(data) == before


@pytest.mark.parametrize("step", ["sync_tree", "complete", "_exchange"])
def test_an_interrupted_rebuild_can_be_repeated(node, data, monkeypatch, step):
    def fail(*_, **__):
        raise OSError("interrupted")

    flip(*log_tables(data))
    with monkeypatch.context() as patch:
        patch.setattr(directory, step, fail)
        assert recover(node, "--rebuild-log") == 1
    assert recover(node, "--rebuild-log") == 0
    assert has_ledger(node.config)
