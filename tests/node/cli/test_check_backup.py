"""steled check-backup"""

import hashlib
import json
import shutil
import signal
import subprocess
import sys
from contextlib import closing, contextmanager
from unittest.mock import patch

import msgspec
import pyrage
import pytest

from node.cli.main import app
from node.restore import checked_restore, stored_journals
from node.trust.keys.key_rotation import add_log_key, rotate_log, rotate_replica
from node.upkeep.recovery import recover
from stele.backup.repository import BackupFile, Repository
from stele.client import BlockingClient
from stele.rules.provable import RootDocument
from storage import keys
from storage.check import tamper
from storage.database import directory
from storage.database.engine import Batch
from storage.index.provable import StoredTree
from storage.store import Store
from tests.commands import stele
from tests.node.served import ServedNode
from tests.releases import PREVIOUS, RELEASES, unpack

pytestmark = pytest.mark.system


@contextmanager
def served(folder, **settings):
    """A node, and a function that runs `stele` against it. By default it seals only for proofs."""
    with ServedNode(folder, settings) as node, BlockingClient(node.url) as client:

        def run(*arguments):
            done = stele(*arguments, STELE_ENDPOINTS=node.url, XDG_STATE_HOME=folder / f"state-{node.port}")
            assert done.code == 0, done.err

        yield node, client, run


def fill(client, run, folder):
    client.create_ledger("bank")
    bank = client.ledger("bank")
    bank.create_table("postings", ["account STRING", "amount DECIMAL(12, 2)"])
    for key in "abc":
        bank.put("postings", key, {"account": "ada", "amount": "1.50"})
    bank.create_index("postings", "by_account", ["account"], provable=True, sum="amount")
    run("policy", "make", "bank", "--required", 1, "-o", folder / "policy")
    sign(run, folder / "policy")
    return bank


def sign(run, policy, *ledgers):
    for ledger in ("$system", "$access", "bank", *ledgers):
        run("verify", ledger, "--policy", policy)


@pytest.fixture(scope="module")
def made(tmp_path_factory):
    """`backups` and `encrypted` of a cluster with many features, and two unsigned blocks in `bank`."""
    folder = tmp_path_factory.mktemp("made")
    identity = pyrage.x25519.Identity.generate()
    (folder / "identity").write_text(f"{identity}\n")
    with served(folder) as (_, client, run):
        bank = fill(client, run, folder)
        bank.create_table("dropped")
        bank.attach("dropped", "a", b"signed", name="lease.pdf", data={})
        bank.drop_table("dropped")
        for name in ("again", "gone"):
            client.create_ledger(name, deletion_protection=False)
            client.delete_ledger(name)
        client.create_ledger("again")
        sign(run, folder / "policy", "again")
        bank.put("postings", "d", {"account": "bob", "amount": "2.00"})
        bank.erase("postings", "c", "all", reason="asked")
        sign(run, folder / "policy")
        for key in "ef":
            bank.put("postings", key, {"account": "bob", "amount": "2.00"})
        client.create_ledger("new")
        run("backup", "create", folder / "backups")
        run("backup", "create", folder / "encrypted", "--recipient", identity.to_public())
    return folder


@pytest.fixture
def temp(tmp_path):
    (folder := tmp_path / "it's temporary").mkdir()
    return folder


@pytest.fixture
def check(temp, capsys, monkeypatch):
    """Returns the exit code, the report, and the ledgers by name. Nothing may be left behind."""
    monkeypatch.setattr(stored_journals, "SIGNING_DELAY_US", -60_000_000)  # All seals count as old.

    def check(place, *policies, options=()):
        flags = [each for policy in policies for each in ("--policy", policy)]
        arguments = ["check-backup", place, *flags, *options, "--temp-dir", temp, "--json"]
        capsys.readouterr()
        code = app([str(each) for each in arguments], result_action="return_value")
        assert list(temp.iterdir()) == []
        out, err = capsys.readouterr()
        assert bool(out) != bool(err)
        report = json.loads(out or "{}")
        assert report.get("passed", False) == (code == 0)
        return code, report, {each["ledger"]: each for each in report.get("ledgers", ())}

    return check


def forged(made, tmp_path, change):
    """A backup with right hashes of a database that `change(data_dir)` has altered."""
    data, place = tmp_path / "data", tmp_path / "forged"
    assert stele("backup", "restore", made / "backups", data).code == 0
    change(data)
    backup, files = Repository(str(made / "backups")).get(None), []
    for path in (data / "store").iterdir():
        if not path.name.startswith(("LOG", "LOCK")):
            content = path.read_bytes()
            moment_us = path.stat().st_mtime_ns // 1000
            files.append(BackupFile(path.name, len(content), moment_us, hashlib.sha256(content).hexdigest()))
            (target := place / backup.path_of(files[-1])).parent.mkdir(parents=True, exist_ok=True)
            target.write_bytes(content)
    (place / "backups").mkdir()
    manifest = msgspec.structs.replace(backup, files=files).with_hash()
    (place / "backups" / f"{backup.id}.json").write_bytes(msgspec.json.encode(manifest))
    return place


def test_a_genuine_backup_passes_as_far_as_it_is_signed(made, check):
    code, report, ledgers = check(made / "backups", made / "policy")
    assert code == 0, report
    results = {name: each["result"] for name, each in ledgers.items()}
    assert results == {
        "$access": "verified",
        "$system": "verified",
        "again": "verified",
        "bank": "verified",
        "new": "unchecked",
    }
    assert (ledgers["bank"]["unsigned_blocks"], ledgers["new"]["signed_blocks"]) == (2, 0)
    assert (
        sum(each["signed_blocks"] + each["unsigned_blocks"] for each in ledgers.values())
        == (report["fsck"]["blocks"])
    )


def test_an_encrypted_backup_needs_its_identity(made, check, tmp_path):
    (tmp_path / "wrong").write_text(f"{pyrage.x25519.Identity.generate()}\n")
    for identity, code in ((made / "identity", 0), (tmp_path / "wrong", 2), (tmp_path / "absent", 2)):
        assert check(made / "encrypted", made / "policy", options=["--identity", identity])[0] == code
    assert check(made / "encrypted", made / "policy")[0] == 2


@pytest.mark.parametrize(
    "release",
    [each if each == PREVIOUS else pytest.param(each, marks=pytest.mark.extended) for each in RELEASES[1:]],
)
def test_backups_of_releases_pass_under_their_own_policy_only(release, made, check, tmp_path):
    old = unpack(release, tmp_path)
    assert check(old / "backups", old / "policy")[0] == 0
    code, report, ledgers = check(old / "backups", made / "policy")
    assert (code, report["fsck"]["sound"]) == (1, True)
    assert {(each["result"], each["signed_blocks"]) for each in ledgers.values()} == {("failed", 0)}


def test_a_changed_file_fails(made, check, tmp_path):
    place = shutil.copytree(made / "backups", tmp_path / "backups")
    file = max(place.glob("files/*/*"), key=lambda each: each.stat().st_size)
    file.write_bytes(file.read_bytes()[::-1])
    code, report, _ = check(place, made / "policy")
    assert code == 1
    assert file.name in report["fsck"]["findings"][0]["what"]


@pytest.mark.parametrize("kind", ["revision", "index"])
def test_a_wrong_row_in_intact_files_fails(made, check, tmp_path, kind):
    place = forged(
        made, tmp_path, lambda data: tamper.alter(data, tamper.Target(kind, "bank", "postings", "a"))
    )
    assert stele("backup", "verify", place).code == 0
    code, report, _ = check(place, made / "policy")
    assert (code, report["fsck"]["sound"]) == (1, False)


@pytest.mark.parametrize("kinds", [pytest.param(b"Q", marks=pytest.mark.extended), b"KQ"])
def test_a_ledger_without_the_signatures_fails(made, check, tmp_path, kinds):
    def strip(data):
        with closing(Store.open(data)) as store:
            batch = Batch()
            for prefix in (keys.of_ledger(bytes([each]), store.ledger("again").number) for each in kinds):
                batch.delete_range(prefix, keys.end_of(prefix))
            store.engine.write(batch)

    code, _, ledgers = check(forged(made, tmp_path, strip), made / "policy")
    assert (code, ledgers["again"]["result"], ledgers["bank"]["result"]) == (1, "failed", "verified")


@pytest.mark.parametrize("is_newest", [True, False])
def test_a_signed_but_wrong_index_root_fails(check, tmp_path, is_newest):
    """fsck recomputes the newest root, and the verifier the earlier ones."""
    with served(tmp_path) as (_, client, run):
        bank = fill(client, run, tmp_path)
        with patch.object(StoredTree, "document", lambda _: RootDocument(0, "0" * 64)):
            bank.put("postings", "d", {"account": "bob", "amount": "2.00"})
            run("document", "get", "bank", "postings", "d", "--policy", tmp_path / "policy")
        if not is_newest:
            bank.put("postings", "e", {"account": "bob", "amount": "2.00"})
            run("document", "get", "bank", "postings", "e", "--policy", tmp_path / "policy")
        run("backup", "create", tmp_path / "backups")
    code, report, _ = check(tmp_path / "backups", tmp_path / "policy")
    assert (code, report["fsck"]["sound"]) == (1, not is_newest)
    assert "by_account" in json.dumps(report)


@pytest.mark.extended
def test_policies_across_a_rotation_and_a_recovery(check, tmp_path):
    first, rotated, recovered = (tmp_path / each for each in ("policy", "rotated", "recovered"))
    with served(tmp_path, seal_interval_s=0.05) as (node, client, run):
        fill(client, run, tmp_path)
        run("backup", "create", tmp_path / "before")
        rotate_replica(node.config, ml_dsa=False)
        add_log_key(node.config)
        rotate_log(node.config)
        client.create_ledger("later")
        sign(run, first, "later")
        run("policy", "update", first, "-o", rotated)
        run("backup", "create", tmp_path / "after")
    for policy in (first, rotated):
        code, _, ledgers = check(tmp_path / "after", policy)
        assert (code, {each["unsigned_blocks"] for each in ledgers.values()}) == (0, {0})
    assert check(tmp_path / "before", rotated)[0] == 1
    assert check(tmp_path / "before", rotated, first)[0] == 0

    settings = {"node_id": "n3", "data_dir": tmp_path / "n3"}
    assert stele("backup", "restore", tmp_path / "after", tmp_path / "n3").code == 0
    recover(ServedNode(tmp_path, settings).config, "a fire", lambda: None)
    with served(tmp_path, seal_interval_s=0.05, **settings) as (_, client, run):
        client.ledger("bank").put("postings", "d", {"account": "bob", "amount": "2.00"})
        run("policy", "make", "bank", "--required", 1, "-o", recovered)
        sign(run, recovered, "later")
        run("backup", "create", tmp_path / "continued")
    code, _, ledgers = check(tmp_path / "continued", rotated)
    assert (code, ledgers["bank"]["result"], "recovery" in ledgers["bank"]["note"]) == (1, "failed", True)
    code, _, ledgers = check(tmp_path / "continued", recovered)
    assert (code, ledgers["bank"]["unsigned_blocks"], ledgers["bank"]["note"]) == (0, 0, None)


@pytest.mark.extended
def test_imported_and_moved_ledgers_pass(check, tmp_path):
    source, target = tmp_path / "source", tmp_path / "target"
    for each in (source, target):
        each.mkdir()
    with served(source) as (_, client, run), served(target, cluster="other") as (node, other, run_other):
        fill(client, run, source)
        client.create_ledger("partial")
        (partial := client.ledger("partial")).create_table("t")
        seq = partial.put("t", "a", {}).seq
        partial.erase("t", "a", "all", reason="asked")
        other.ledger("partial").import_blocks(b"\n".join(list(partial.export())[1 : seq + 2]))
        run_other("policy", "make", "$system", "--required", 1, "-o", target / "policy")
        policies = "--policy", source / "policy", "--target-policy", target / "policy"
        run("ledger", "move", "bank", "--to", node.url, *policies)
        sign(run, source / "policy", "partial")
        sign(run_other, target / "policy")
        run("backup", "create", source / "backups")
        run_other("backup", "create", target / "backups")
    for folder, result in ((source, "verified"), (target, "unchecked")):
        code, _, ledgers = check(folder / "backups", folder / "policy")
        assert (code, ledgers["bank"]["result"], ledgers["partial"]["result"]) == (0, "verified", result)


def test_wrong_usage_and_a_full_disk_are_not_called_damage(made, check, tmp_path, monkeypatch):
    place, policy = made / "backups", made / "policy"
    for arguments in ([place], [place, tmp_path / "absent"], [place, made / "identity"], [tmp_path, policy]):
        assert check(*arguments)[0] == 2
    assert check(place, policy, options=["--backup", "absent"])[0] == 2
    with patch.object(checked_restore, "upgrade_closed", side_effect=OSError(28, "No space left")):
        assert check(place, policy)[0] == 74
    monkeypatch.setattr(directory, "free_size_bytes", lambda _: 1 << 20)
    assert check(place, policy)[0] == 74


WAITING = """
import sys
from node.cli import main
from node.restore import stored_journals
stored_journals.StoredJournals.check = lambda *_: (print("open", flush=True), sys.stdin.read())
main.main()
"""


@pytest.mark.parametrize("number", [pytest.param(signal.SIGINT, marks=pytest.mark.extended), signal.SIGTERM])
def test_a_signal_leaves_nothing_behind(made, temp, number):
    arguments = ["check-backup", made / "backups", "--policy", made / "policy", "--temp-dir", temp]
    restore_sigint = "import signal; signal.signal(signal.SIGINT, signal.default_int_handler)"
    command = [sys.executable, "-c", restore_sigint + WAITING, *arguments]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout.readline() == b"open\n"
        (folder,) = temp.iterdir()
        assert (folder.stat().st_mode & 0o777, (folder / "store").is_dir()) == (0o700, True)
        process.send_signal(number)
        assert process.wait(60) == 128 + number
    assert list(temp.iterdir()) == []
