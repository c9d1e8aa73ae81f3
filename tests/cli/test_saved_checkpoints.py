"""Saved checkpoints expose another history, and raise no false alarm."""

import shutil
import subprocess
import sys
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace
from obstore.store import MemoryStore

from node.trust.keys.key_rotation import add_log_key, remove_former, rotate_log, rotate_replica
from stele import open as open_ledger
from stele.audit import checkpoint_saving
from stele.audit.checkpoint_place import CheckpointPlace
from stele.client import BlockingClient
from tests.advice.following import advised
from tests.client.test_cosigned_answers import running_cluster
from tests.commands import stele
from tests.node.qldb.journals import use_account
from tests.node.served import ServedNode
from tests.period.conftest import ANY_TIME, Calendar, Log, connect
from tests.s3 import s3_server

pytestmark = pytest.mark.system


class Desk:
    """An auditor's machine, and a node whose folder can go back in time."""

    def __init__(self, folder):
        self.folder, self.place = folder, folder / "saved"
        self.variables = {"STELE_STATE_DIR": folder / "state", "STELE_OUTPUT": "json"}

    def run(self, *words, code=0):
        done = stele(*words, **self.variables)
        assert done.code == code, done.err
        return done

    def save(self, *words, code=0):
        done = self.run("checkpoint", "save", self.place, *words, code=code)
        return {row["ledger"]: row["result"] for row in done.json if not row["ledger"].startswith("$")}

    def verify(self, *words, code=0):
        return self.run("verify", *(words or ["books"]), "--checkpoints", self.place, code=code)

    def create(self, name="books"):
        self.run("ledger", "create", name, "--no-deletion-protection")
        self.run("table", "create", name, "t")

    def pay(self, *amounts):
        for amount in amounts:
            self.run("document", "put", "books", "t", "k", f'{{"amount":{amount}}}')

    def export(self, name):
        self.run("export", "books", "-o", self.folder / name)
        return "--file", self.folder / name

    def newest(self):
        return CheckpointPlace(self.place).newest("books")[-1]

    @contextmanager
    def serving(self, name="node", **settings):
        (self.folder / name).mkdir(exist_ok=True)
        with ServedNode(self.folder / name, {"allow_erasure": True, **settings}) as node:
            self.variables["STELE_ENDPOINTS"] = node.url
            yield node


@pytest.fixture
def desk(tmp_path):
    return Desk(tmp_path)


@pytest.fixture
def node(desk):
    with desk.serving() as served:
        desk.create()
        yield served


@pytest.fixture(params=["folder", pytest.param("s3", marks=pytest.mark.extended)])
def each_place(request, desk, monkeypatch):
    if request.param == "folder":
        yield
        return
    with s3_server(desk.folder / "s3") as server:
        client = server.client()
        client.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
        rule = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}
        client.put_object_lock_configuration(
            Bucket="locked", ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule}
        )
        use_account(monkeypatch, server)
        desk.place = "s3://locked/saved"
        yield
        versions = client.list_object_versions(Bucket="locked")
        assert all(each["IsLatest"] for each in versions["Versions"])
        assert not versions.get("DeleteMarkers")


@pytest.mark.usefixtures("each_place")
def test_a_folder_is_rolled_back_and_its_history_rewritten(desk):
    with desk.serving():
        desk.create()
        desk.create("Other")
        desk.save()
        held, early = desk.newest(), desk.export("early")
    shutil.copytree(desk.folder / "node", desk.folder / "copy")
    with desk.serving():
        desk.pay(1, 2, 3)
        assert desk.verify().json["uncovered_blocks"].startswith(f"{held.checkpoint.size} to ")
        desk.save()
        lost, genuine = desk.newest(), desk.export("genuine")
        assert desk.verify().json["uncovered_blocks"] == "none"
    assert desk.verify(*early).json["checkpoints_later"] == 1
    with desk.serving("copy"):
        for amounts in ((), (9,), (2, 3, 4)):
            desk.pay(*amounts)
            assert desk.save(code=6) == {"books": "FAILED", "Other": "unchanged"}
            said = desk.verify(code=6).err
            assert said.index(str(held)) < said.index(str(lost))
            desk.verify(*desk.export("forged"), code=6 if amounts else 0)
        assert desk.save("--accept-fork", "books")["books"] == "fork accepted"
        desk.run("checkpoint", "forget", "books")
        done = desk.verify()
        assert (done.json["accepted_forks"], str(lost) in done.err) == (1, True)
    assert desk.verify(*genuine).json["checkpoints_held"] == 2
    with desk.serving():
        desk.save("--accept-fork", "books", code=6)
        desk.verify(code=6)
        desk.pay(5)
        desk.verify(*desk.export("continued"), code=6)
        desk.save("--accept-fork", "books@2")


@pytest.mark.usefixtures("node", "each_place")
def test_a_ledger_is_deleted_and_created_again(desk):
    desk.verify(code=1)
    desk.save("--accept-fork", "books")
    desk.run("ledger", "delete", "books")
    desk.create("later")
    assert desk.save(code=6) == {"books": "FAILED", "later": "first"}
    desk.save("--accept-fork", "books", code=6)
    desk.verify(code=6)
    desk.create()
    desk.save(code=6)
    desk.verify(code=6)
    desk.verify(*desk.export("other"), code=6)
    desk.save("--accept-fork", "books@2")
    desk.verify()
    desk.run("ledger", "delete", "books")
    desk.save("--accept-fork", "books@3")
    assert desk.save()["books"] == "deleted"
    desk.verify(code=3)
    desk.create()
    assert desk.save()["books"] == "re-created"
    assert desk.verify().json["accepted_forks"] == 2


@pytest.mark.extended
def test_a_backup_of_a_local_ledger_is_restored(desk, monkeypatch):
    monkeypatch.setenv("STELE_STATE_DIR", str(desk.variables["STELE_STATE_DIR"]))
    books, backups, restored = (desk.folder / name for name in ("books", "backups", "restored"))
    with open_ledger(books) as ledger:
        desk.save("--local", books)
        ledger.backup(backups)
        ledger.create_table("t")
        desk.save("--local", books)
    desk.run("backup", "restore", backups, restored)
    shutil.copytree(backups / "keys", restored / "keys")
    with open_ledger(restored) as copy:
        desk.variables["STELE_LOCAL"] = restored
        desk.save(code=6)
        desk.verify(code=6)
        desk.save("--accept-fork", "books")
        desk.verify()
    for each in (ledger, copy):
        each.close(wait=True)


@pytest.mark.extended
@pytest.mark.parametrize("has_policy", [False, True])
def test_an_erasure_and_a_key_rotation(desk, has_policy):
    with desk.serving(seal_interval_s=0.05) as node, connect(node) as client:
        desk.create()
        if has_policy:
            desk.run("policy", "make", "books", "-o", desk.folder / "policy")
            desk.variables["STELE_POLICY"] = desk.folder / "policy"
        desk.pay(1, 2)
        desk.save()
        first = desk.newest()
        client.ledger("books").erase("t", "k", [0], reason="asked")
        rotate_replica(node.config, ml_dsa=False)
        add_log_key(node.config)
        rotate_log(node.config)
        desk.save()
        remove_former(node.config)
    with desk.serving(seal_interval_s=0.05, http_port=node.port, raft_port=node.config.raft_port):
        for amount in (3, 4):
            desk.pay(amount)
            desk.save()
        assert desk.newest().verifier_key != first.verifier_key
        assert desk.verify().json["checkpoints_held"] == 4


def test_an_export_from_before_a_fork_is_covered_by_its_own_history(desk):
    with desk.serving():
        desk.create()
        desk.save("books")
    shutil.copytree(desk.folder / "node", desk.folder / "copy")
    with desk.serving():
        desk.pay(1)
        desk.save("books")
        genuine = desk.export("genuine")
    with desk.serving("copy"):
        desk.save("books", "--accept-fork", "books")
    result = desk.verify(*genuine).json
    assert (result["checkpoints_held"], result["uncovered_blocks"]) == (2, "none")


@pytest.mark.usefixtures("node")
def test_a_lost_newest_object_is_damage_and_crlf_is_no_damage(desk):
    desk.save("books")
    desk.pay(1)
    desk.save("books")
    first, last = sorted(desk.place.rglob("*.json"))
    first.write_bytes(first.read_bytes().replace(b"\n", b"\r\n"))
    assert "object 1" not in desk.verify().err
    last.unlink()
    assert "object 1" in desk.verify(code=1).err
    said = desk.run("checkpoint", "save", desk.place, "books", code=1).err
    Path(*advised(r"on purpose, delete (\S+)\. ", said)).unlink()
    assert desk.save("books") == {"books": "saved"}
    desk.verify()


@pytest.mark.extended
@pytest.mark.usefixtures("node")
def test_a_second_cluster_is_not_advised_to_accept_a_fork(desk):
    desk.save()
    with desk.serving("second", cluster="second"):
        assert "--accept-fork" not in desk.run("checkpoint", "save", desk.place, code=6).err
        desk.place = desk.folder / "own"
        desk.save()


@pytest.mark.extended
def test_a_failover_and_narrow_roles(desk):
    with running_cluster(desk.folder) as own:
        own.client.create_ledger("other")
        tokens = {}
        for name, ledger in (("wide", None), ("narrow", "books")):
            tokens[name] = own.client.create_token(name, datetime.now(UTC) + timedelta(hours=1))
            own.client.add_grant(name, "auditor", ledger=ledger)
        desk.variables |= {
            "STELE_ENDPOINTS": ",".join(each.url for each in own.nodes),
            "STELE_POLICY": desk.folder / "trust.policy",
            "STELE_TOKEN": tokens["wide"],
        }
        said = desk.run("checkpoint", "save", desk.place).err
        assert {line.partition(":")[0] for line in said.replace("stele: ", "").splitlines()} == {"note"}
        assert {"$system", "$access"} <= set(CheckpointPlace(desk.place).ledgers())
        own.books.put("wages", "w", {"pay": 2})
        own.client.transfer_leadership("n1")
        own.nodes[0].stop()
        assert desk.save() == {"books": "saved", "other": "unchanged"}
        desk.verify()
        desk.variables["STELE_TOKEN"] = tokens["narrow"]
        desk.save(code=7)
        desk.save("books")
        desk.place = desk.folder / "narrow"
        desk.save(code=7)
        assert desk.save("books") == {"books": "unchanged"}


def test_a_move_counts_once_the_target_has_proved_it(desk, node):
    desk.save()
    desk.pay(1)
    source = ("--endpoints", node.url)
    with desk.serving("target", cluster="target") as target:
        desk.run("ledger", "move", "books", "--to", target.url, *source)
        desk.save(*source)
        desk.pay(2)
        desk.save("books", code=1)
        desk.save("books", "--verifier-key", desk.run("ledger", "show", "books").json["verifier_key"])
        assert desk.verify().json["checkpoints_held"] == 3
        assert desk.save(*source) == {"books": "moved"}
        desk.run("ledger", "delete", "books", *source)
        assert desk.save(*source) == {"books": "moved"}
        desk.create()
        desk.run("ledger", "delete", "books")
        desk.save("books", code=6)


def test_only_a_recorded_deletion_of_a_period_is_regular(desk, monkeypatch):
    with desk.serving(**ANY_TIME) as node, connect(node) as client:
        log = Log(node, Calendar(node), client)
        first = log.rotate(delete_after_days=3)
        desk.save()
        second = log.rotate(1)
        desk.save()
        log.rotate(5)
        assert desk.save()[first] == "deleted"
        assert CheckpointPlace(desk.place).newest(first)[-1].deletion is None
        monkeypatch.setattr(checkpoint_saving, "is_future", lambda _: False)
        desk.save()
        assert CheckpointPlace(desk.place).newest(first)[-1].deletion == "period"
        client.delete_ledger(second)
        assert desk.save(code=6)[second] == "FAILED"


@pytest.mark.usefixtures("node")
def test_damage_is_blamed_on_the_place_and_no_clock_decides_the_order(desk, monkeypatch):
    for year in (2040, 2030, 2020):
        monkeypatch.setattr(checkpoint_saving, "_now", Mock(return_value=f"{year}-01-01T00:00:00.000000Z"))
        desk.pay(year)
        desk.save()
    _, middle, last = sorted((desk.place / "books").rglob("*.json"))
    content = last.read_bytes()
    for damaged in (b"", b"\xff", content.replace(b"2020-", b"2021-"), middle.read_bytes()):
        last.write_bytes(damaged)
        desk.save(code=1)
        assert last.name in desk.verify(code=1).err
    last.write_bytes(content)
    desk.save()
    assert desk.verify().json["last_saved_at"].startswith("2020")
    middle.unlink()
    desk.verify(code=1)


@pytest.mark.extended
@pytest.mark.usefixtures("node")
def test_the_requests_of_a_save_do_not_grow_with_earlier_checkpoints(desk, monkeypatch):
    memory = MemoryStore()
    store = Mock(wraps=memory)
    monkeypatch.setattr("stele.common.place.open_store", lambda _: store)
    desk.place = "s3://mock"

    def requests(amount):
        desk.pay(amount)
        store.reset_mock()
        desk.save("books")
        for call in store.list_with_delimiter.call_args_list:
            assert sum(map(len, memory.list_with_delimiter(*call.args).values())) <= 100
        return [call[0] for call in store.method_calls]

    desk.save()
    few, last, place = requests(1), desk.newest(), CheckpointPlace(desk.place)
    monkeypatch.setenv("STELE_STATE_DIR", str(desk.variables["STELE_STATE_DIR"]))
    for number in range(last.number + 1, 10_000):
        place.add(replace(last, number=number))
    assert requests(2) == requests(3) == few == [*["list_with_delimiter"] * 4, "get", "put"]
    assert desk.newest().number == 10_001


@pytest.mark.usefixtures("node")
def test_only_a_successful_run_for_all_ledgers_is_reported(desk, monkeypatch):
    monkeypatch.setattr(BlockingClient, "report_job", report := Mock())
    desk.save("books")
    report.assert_not_called()
    desk.save()
    desk.run("ledger", "delete", "books")
    desk.save(code=6)
    report.assert_called_once()


@pytest.mark.extended
@pytest.mark.usefixtures("node")
def test_the_unproved_key_of_a_successor_is_shown(desk):
    desk.save("books")
    desk.run("ledger", "delete", "books")
    desk.save("books", "--accept-fork", "books")
    with desk.serving("stranger"):
        desk.create()
        desk.save("books", "--verifier-key", desk.newest().verifier_key, code=6)
        said = desk.run("checkpoint", "save", desk.place, "books").err
        assert desk.newest().verifier_key in said


def test_a_list_that_appears_later_excuses_no_deletion(desk, monkeypatch):
    with desk.serving(**ANY_TIME) as node, connect(node) as client:
        log = Log(node, Calendar(node), client)
        first = log.rotate(delete_after_days=3)
        with monkeypatch.context() as patch:
            patch.setattr(checkpoint_saving, "list_name", lambda _: "absent")
            desk.save(first)
        log.rotate(1)
        desk.save()
        log.rotate(5)
        assert desk.save(code=6)[first] == "FAILED"


@pytest.mark.usefixtures("node")
def test_an_export_that_no_checkpoint_covers_does_not_pass(desk):
    early = desk.export("early")
    desk.pay(1)
    desk.save("books")
    desk.verify(*early, code=1)
    desk.run("export", "books", "--from", "1", "-o", desk.folder / "part")
    assert "--from" in desk.verify("--file", desk.folder / "part", code=1).err
    desk.run("receipt", "get", "books", "t", "k", "-o", desk.folder / "receipt")
    receipt = desk.folder / "receipt", "--key", desk.newest().verifier_key
    desk.run("verify", *receipt)
    desk.verify(*receipt, code=2)


def test_a_deletion_in_a_list_whose_time_was_set_back_gets_a_warning(desk, monkeypatch):
    monkeypatch.setattr(checkpoint_saving, "is_future", lambda _: False)
    with desk.serving(**ANY_TIME) as node, connect(node) as client:
        log = Log(node, Calendar(node), client)
        first = log.rotate(delete_after_days=3)
        desk.save(first)
        log.rotate(1)
        log.calendar._ahead_ns = 0
        client.correct_time(f"{log.name}-periods", reason="the clocks were ahead")
        log.rotate(7)
        assert first in desk.run("checkpoint", "save", desk.place, first).err


def test_a_recorded_deletion_of_another_history_is_not_regular(desk):
    with desk.serving(**ANY_TIME) as node, connect(node) as client:
        log = Log(node, Calendar(node), client)
        first = log.rotate(delete_after_days=3)
    shutil.copytree(desk.folder / "node", desk.folder / "copy")
    for folder, code in (("node", 0), ("copy", 6)):
        with desk.serving(folder, **ANY_TIME) as node, connect(node) as client:
            log.calendar, log.client = Calendar(node), client
            client.ledger(first).create_table(folder)
            log.rotate(1)
            desk.save(first, code=code)
            log.rotate(5)
            desk.save(first, code=code)


@pytest.mark.extended
@pytest.mark.usefixtures("node")
def test_the_example_verifier_reads_crlf_and_suspects_other_keys(desk):
    policy, example = desk.folder / "policy", Path(__file__).parents[2] / "examples/verify_export.py"
    command = [sys.executable, example, desk.folder / "export", "--policy", policy]
    desk.run("policy", "make", "books", "-o", policy)
    desk.run("export", "books", "-o", desk.folder / "export", "--policy", policy)  # Waits for cosignatures.
    policy.write_bytes(policy.read_bytes().replace(b"\n", b"\r\n"))
    subprocess.run(command, check=True)
    with desk.serving("other"):
        desk.create()
        (desk.folder / "export").unlink()
        desk.export("export")
    done = subprocess.run(command, check=False, capture_output=True)
    assert (done.returncode, b"change of keys" in done.stderr) == (6, True)
