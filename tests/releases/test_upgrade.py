"""The code of the releases runs beside today's."""

import json
import subprocess
import sys
from collections import defaultdict

import pytest

from node.demo import sample
from stele.client import BlockingClient
from storage.check import fsck
from tests.cluster.cluster import Cluster
from tests.cluster.members import LEDGER, Members
from tests.releases import FIRST, PREVIOUS, environment_of, python, tree_of
from tests.releases.record import PROGRAMS
from tests.waiting import eventually

pytestmark = pytest.mark.system


@pytest.fixture(autouse=True)
def _own_memory(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "memory"))


def cluster_of(release, folder):
    members = Members(folder, **({} if release == PREVIOUS else {"allow_erasure": True}))
    members.trees = dict.fromkeys(members.http, tree_of(release)) if release else {}
    return members.running()


@pytest.mark.parametrize(("client", "nodes"), [(FIRST, FIRST), (None, FIRST), (None, PREVIOUS), (None, None)])
def test_a_program_of_the_first_release_works(client, nodes, tmp_path):
    with cluster_of(nodes, tmp_path) as members:
        python(
            client and tree_of(client), PROGRAMS / "application.py", members.url(members.settled()), tmp_path
        )


def test_the_previous_client_verifies_declared_and_restored_tables(tmp_path):
    with cluster_of(None, tmp_path) as members:
        members.create(members.settled())
        url, policy = members.url(members.settled()), tmp_path / "policy"
        with BlockingClient(url) as client:
            ledger = client.ledger(LEDGER)
            ledger.create_table("books", ["n DECIMAL(5, 2) CHECK (n > 0)"])
            ledger.put("books", "a", {"n": 9.5})
            ledger.create_index("books", "by_n", ["n"], unique=True)
            ledger.declare_table("books", write_once=True)
            ledger.drop_table("books")
            ledger.query("UNDROP TABLE books")
        for tree in (tree_of(PREVIOUS), None):
            stele, where = ("-m", "stele.cli"), ("--endpoints", url)
            if not policy.exists():
                python(tree, *stele, "policy", "make", LEDGER, "-o", policy, *where)
            python(tree, *stele, "verify", LEDGER, "--policy", policy, *where)
            assert "9.50" in python(
                tree, *stele, "document", "get", LEDGER, "books", "a", "--policy", policy, *where
            )


def one_by_one(members):
    for node_id in members.http:
        members.stop(node_id)
        del members.trees[node_id]
        members.start(node_id)
        members.until_whole()
        yield


def all_at_once(members):
    for node_id in members.http:
        members.kill(node_id)
    members.trees.clear()
    members.start()
    yield


@pytest.mark.parametrize(
    ("release", "client", "upgrade"), [(PREVIOUS, PREVIOUS, one_by_one), (FIRST, None, all_at_once)]
)
def test_an_upgrade_under_writes_loses_and_doubles_nothing(release, client, upgrade, tmp_path):
    policy, log, tree = tmp_path / "policy", tmp_path / "acknowledged", client and tree_of(client)
    with cluster_of(release, tmp_path) as members, log.open("w") as output:
        members.create(members.settled())
        urls = [members.url(each) for each in members.http]
        stele = "-m", "stele.cli"
        python(tree_of(release), *stele, "policy", "make", LEDGER, "-o", policy, "--endpoints", urls[0])
        command = [sys.executable, "-P", PROGRAMS / "writer.py", policy, *urls]
        with subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=output, env=environment_of(tree)
        ) as writer:

            def write_more():
                wanted = log.read_text().count("\n") + 30
                eventually(lambda: writer.poll() or log.read_text().count("\n") >= wanted, "it writes")

            write_more()
            for _ in upgrade(members):
                write_more()
        assert writer.returncode == 0
        acknowledged = defaultdict(list)
        for key, number in map(json.loads, log.read_text().splitlines()):
            acknowledged[key].insert(0, number)
        with BlockingClient(urls) as reader:
            for key, numbers in acknowledged.items():
                assert [each.data["n"] for each in reader.ledger(LEDGER).history("cars", key)] == numbers
        python(tree_of(release), *stele, "verify", LEDGER, "--policy", policy, "--endpoints", urls[0])
        members.settled()
        assert members.export("n0") == members.export("n1") == members.export("n2")
    for node_id in members.http:
        assert fsck.check(tmp_path / node_id).findings == []


def test_a_demo_of_the_first_release_continues(tmp_path):
    demo = Cluster(tmp_path, 1)
    command = [sys.executable, "-m", "node.main", "demo", "--nodes=1", f"--port={demo.port}"]
    command += ["--data", demo.data, "--ready-file", demo.ready_file]
    with subprocess.Popen(command, cwd=tmp_path, env=environment_of(tree_of(FIRST))) as first:
        try:
            eventually(demo.ready_file.exists, "the old demo serves")
        finally:
            first.terminate()
    with demo.running(), BlockingClient(demo.nodes()[0].http) as client:
        assert len(list(client.ledger("sample").history("vehicles", sample.FIRST_VIN))) == sum(
            sample.FIRST_VIN.encode() in line for line in sample.lines()
        )
