"""Three nodes and their archiver are lost, with their disks."""

import itertools
import json
import os
import random
import shutil
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from datetime import UTC, datetime, timedelta

import pyrage
import pytest

from chaos.lab.access import TOKEN
from stele.client import BlockingClient, Conflict, Gone, NotFound, TrustPolicy, Unauthenticated, Unavailable
from stele.format.api_token import key_id_of, token_hash
from storage.store import Store
from tests.archive.archiving import NewNode, roots_of, succeeds
from tests.cluster.members import Members
from tests.commands import stele
from tests.minio import minio_server
from tests.node.qldb.journals import use_account
from tests.node.served import ServedNode
from tests.releases import PREVIOUS, tree_of
from tests.waiting import eventually

LOST_S_MAX = 5.0
ACCESS = {"access_control": True, "first_token": f"{key_id_of(TOKEN)}:{token_hash(TOKEN)}"}


@contextmanager
def following(members, place, *options, **environment):
    """Run `stele backup follow` until it has a base. Yields its process, which is killed at the end."""
    log = members.root / "archiver.log"
    endpoints = ",".join(map(members.url, members.http))
    command = [
        sys.executable,
        "-m",
        "stele.cli",
        "backup",
        "follow",
        place,
        "--endpoints",
        endpoints,
        *options,
    ]
    with (
        log.open("wb") as file,
        subprocess.Popen(command, stderr=file, env=os.environ | environment) as process,
    ):
        try:
            eventually(lambda: process.poll() is not None or "stored the base" in log.read_text(), "a base")
            assert process.poll() is None, log.read_text()
            yield process
        finally:
            process.kill()


class Load:
    """Clients that write until the cluster is gone. `acts` has each act's time of success, and its check."""

    def __init__(self, client, rng):
        self.client, self.books, self.rng = client, client.ledger("books"), rng
        self.stopped, self.acts, self.erased, self.receipts = threading.Event(), [], [], []

    def repeat(self, act):
        for number in itertools.count():
            if self.stopped.is_set():
                return
            with suppress(Unavailable):
                check = act(f"{act.__name__}-{number}")
                self.acts.append((time.time(), check))

    def put(self, key):
        seq = self.books.put("t", key, {"key": key}, idempotency_key=key).seq
        time.sleep(0.005)
        return lambda books, _: books.put("t", key, {"key": key}, idempotency_key=key).seq == seq

    def attach(self, key):
        content = self.rng.randbytes(self.rng.choice([1_000, 3_000_000]))
        file = self.books.attach("t", key, content, name="scan.pdf", data={})
        self.stopped.wait(0.3)
        return lambda books, _: [each.sha256 for each in books.attachments("t", key)] == [file.sha256]

    def erase(self, key):
        self.books.put("t", key, {"secret": key})
        seq = self.books.erase("t", key, "all", reason="asked").seq
        while not (self.stopped.wait(0.1) or (found := self.books.erasure(seq)).complete):
            pass
        if not self.stopped.is_set() and found.complete:
            self.erased.append(key)
        return lambda books, _: raises(Gone, books.get, "t", key, version=0)

    def protect(self, key):
        self.books.put("t", key, {})
        self.books.place_hold("t", key=key, reason="a lawsuit")
        token = self.client.create_token(key, datetime.now(UTC) + timedelta(days=1))
        self.client.revoke_token(key_id_of(token))
        seq = self.books.get("t", key, verify=True).seq
        self.stopped.wait(0.3)

        def check(books, url):
            with BlockingClient(url, token=token) as revoked:
                is_revoked = raises(Unauthenticated, revoked.ledgers)
            is_held = raises(Conflict, books.erase, "t", key, "all", reason="asked")
            return is_revoked and is_held and books.get("t", key, verify=True).seq == seq

        return check


def raises(kind, function, *arguments, **options):
    try:
        function(*arguments, **options)
    except kind:
        return True
    except NotFound:
        return False
    return False


def lose_under_load(members, client, archiver, rng):
    """Kill leaders, and then everything. Returns the load, and the time of the loss."""
    load = Load(client, rng)
    with ThreadPoolExecutor(4) as threads:
        running = [
            threads.submit(load.repeat, each) for each in (load.put, load.attach, load.erase, load.protect)
        ]
        try:
            eventually(lambda: load.erased or any(each.done() for each in running), "an erasure completes")
            for _ in range(rng.randint(1, 2)):
                members.kill(leader := client.cluster(consistency="strong").leader)
                time.sleep(rng.uniform(0, 2))
                members.start(leader)
                time.sleep(rng.uniform(0, 3))
        finally:
            load.stopped.set()
            archiver.kill()
            lost_s = time.time()
            members.stop_everything()
    for each in running:
        each.result()
    return load, lost_s


def check_prefixes(members, restored):
    """Each restored journal is a prefix of the longest that a lost node has."""
    with ExitStack() as stack:
        stores = [stack.enter_context(closing(Store.open(members.root / each))) for each in members.http]
        longest = max(stores, key=lambda each: each.machine.applied_index)
        for name, (size, root) in roots_of(restored.data_dir).items():
            assert longest.journal(name).root(size) == root


def drill(tmp_path, monkeypatch, seed, place, *, follow=(), restore=(), **environment):
    monkeypatch.setenv("STELE_TOKEN", TOKEN)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    policy = tmp_path / "policy"
    with Members(tmp_path, **ACCESS).running() as members, ExitStack() as stack:
        members.until_whole()
        succeeds(members.stele("ledger", "create", "books"))
        succeeds(members.stele("table", "create", "books", "t"))
        succeeds(members.stele("policy", "make", "books", "-o", str(policy)))
        endpoints, trust = ",".join(map(members.url, members.http)), TrustPolicy.parse(policy.read_text())
        client = stack.enter_context(BlockingClient(endpoints, token=TOKEN, trust=trust, timeout_s=5))
        token = client.create_token("archiver", datetime.now(UTC) + timedelta(days=1))
        client.add_grant("archiver", "backup")
        archiver = stack.enter_context(following(members, place, *follow, STELE_TOKEN=token, **environment))
        load, lost_s = lose_under_load(members, client, archiver, random.Random(seed))

    restored = NewNode(tmp_path).restore(place, "--policy", policy, *restore)
    assert restored.code == 0, restored.text
    check_prefixes(members, restored)
    for each in members.http:
        shutil.rmtree(tmp_path / each)
    complete_s = datetime.fromisoformat(restored.text.partition("complete up to ")[2].split()[0]).timestamp()
    lacking_s = [lost_s - at_s for at_s, _ in load.acts if at_s > complete_s]
    print(
        f"seed {seed}: {len(load.acts)} acts; the oldest that may be lost: {max(lacking_s, default=0):.2f} s"
    )
    assert max(lacking_s, default=0) <= LOST_S_MAX
    log_key_only = TrustPolicy(*map(str, trust.offline().logs))
    with (
        ServedNode(tmp_path, ACCESS | restored.settings | {"seal_interval_s": 0.1}) as node,
        BlockingClient(node.url, token=TOKEN, trust=log_key_only) as client,
    ):
        books = client.ledger("books")
        assert all(raises(Gone, books.get, "t", key, version=0) for key in load.erased)
        for at_s, check in load.acts:
            assert at_s > complete_s or check(books, node.url), check.__qualname__


@pytest.mark.parametrize("seed", [0, *(pytest.param(each, marks=pytest.mark.slow) for each in range(1, 20))])
def test_the_loss_of_everything_costs_only_the_last_seconds(tmp_path, monkeypatch, seed):
    drill(tmp_path, monkeypatch, seed, tmp_path / "place")


@pytest.mark.extended
def test_the_drill_on_a_locked_bucket_with_encryption_and_no_right_to_delete(tmp_path, monkeypatch):
    identity = pyrage.x25519.Identity.generate()
    (tmp_path / "identity").write_text(f"{identity}\n")
    (tmp_path / "minio").mkdir()
    with minio_server(tmp_path / "minio") as server:
        lock = {
            "ObjectLockEnabled": "Enabled",
            "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}},
        }
        server.client().create_bucket(Bucket=server.bucket, ObjectLockEnabledForBucket=True)
        server.client().put_object_lock_configuration(Bucket=server.bucket, ObjectLockConfiguration=lock)
        use_account(monkeypatch, server.account("archiver", ("Deny", "s3:DeleteObject", "*")))
        place = f"s3://{server.bucket}/bank"
        follow, restore = ("--recipient", str(identity.to_public())), ("--identity", tmp_path / "identity")
        drill(tmp_path, monkeypatch, 20, place, follow=follow, restore=restore)
        succeeds(stele("backup", "verify", place))
        versions = server.contents()
        assert all(is_current for _, _, is_current in versions)
        assert not any(b"protect-0" in each for each in versions.values())


def test_a_leader_that_is_cut_off_does_not_vouch_for_the_present(members):
    leader = members.leader()
    _, registered = members.ask(leader, "PUT", "/v1/backup/archiver", b'{"destination": "%b"}' % (b"0" * 32))
    for each in members.http.keys() - {leader}:
        os.kill(members.pid(each), signal.SIGSTOP)
    asked = json.dumps({"chain": registered["chain"]}).encode()
    assert members.ask(leader, "POST", "/v1/backup/segments", asked)[0] == 503


@pytest.mark.extended
def test_an_upgrade_a_new_member_and_its_snapshot_lie_between_base_and_end(tmp_path):
    members, place = Members(tmp_path, log_retained_mib=1), tmp_path / "place"
    members.trees = dict.fromkeys(("n1", "n2"), tree_of(PREVIOUS))

    def lead(node_id):
        eventually(lambda: members.stele("cluster", "transfer", node_id).code == 0, f"{node_id} leads")
        assert members.leader() == node_id

    def put(key):
        succeeds(members.stele("document", "put", "books", "t", key, "{}"))

    with members.running():
        members.until_whole()
        succeeds(members.stele("ledger", "create", "books"))
        succeeds(members.stele("table", "create", "books", "t"))
        succeeds(members.stele("policy", "make", "books", "-o", str(tmp_path / "policy")))
        lead("n0")
        with following(members, place) as archiver:
            lead("n1")
            put("while the release leads")
            for each in ("n1", "n2"):
                members.stop(each)
                del members.trees[each]
                members.start(each)
                members.until_whole()
            put("erased")
            succeeds(
                members.stele("erasure", "create", "books", "t", "erased", "--all", "--reason", "x", "--wait")
            )
            status, answer = members.ask(
                "n0", "POST", "/v1/cluster/members", json.dumps(members.join("n3", "n0")).encode()
            )
            assert status < 300, answer
            eventually(lambda: members.stele("cluster", "promote", "n3").code == 0, "n3 votes")
            lead("n3")
            assert "installing a snapshot" in members.log("n3")
            succeeds(members.stele("cluster", "remove", "n1"))
            members.forget("n1")
            put("last")
            put("awaited")
            succeeds(
                members.stele(
                    "erasure", "create", "books", "t", "awaited", "--all", "--reason", "x", "--wait"
                )
            )
            archiver.send_signal(signal.SIGTERM)
            assert archiver.wait(60) == 0
    (base,) = succeeds(stele("backup", "list", place, "--archive", "-o", "json")).json
    assert base["node"] in ("n1", "n2")
    restored = NewNode(tmp_path).restore(place, "--policy", tmp_path / "policy")
    assert restored.documents() == ["last", "while the release leads"]
    assert "without n0, n2, n3" in restored.text
