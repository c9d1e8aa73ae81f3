"""The last release runs beside today's code. Clusters of earlier releases stop, upgrade and start."""

import json
import subprocess
import sys
from contextlib import closing
from decimal import Decimal
from http.client import HTTPConnection

import pytest

from node.demo import sample
from stele.client import BlockingClient, Put, SteleError, TrustPolicy
from storage.check import fsck
from tests.background_work import until_built
from tests.cluster.cluster import Cluster
from tests.cluster.members import LEDGER, Members
from tests.forks import environment_of
from tests.releases import FIRST, PREVIOUS, RELEASES, V0_3, V0_4, python, tree_of
from tests.releases.record import PROGRAMS
from tests.releases.writing import stored_writes, writing
from tests.waiting import eventually

pytestmark = pytest.mark.system

POSTINGS = {f"p{n}": {"account": f"a{n % 3}", "amount": (n - 100) / 4} for n in range(300)}
"""More than one step of a build takes."""
PROVABLE = "CREATE PROVABLE INDEX by_account ON postings (account) SUM (amount)"
SERIAL = "CREATE TABLE tickets (id serial PRIMARY KEY, n int UNIQUE)"
NUMBERED = "INSERT INTO tickets (n) SELECT NULL FROM generate_series(1, 40)"


@pytest.fixture(autouse=True)
def _own_memory(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "memory"))


def cluster_of(release, folder):
    members = Members(folder, **({"allow_erasure": True} if release == FIRST else {}))
    members.trees = dict.fromkeys(members.http, tree_of(release)) if release else {}
    return members.running()


@pytest.mark.parametrize("client", [pytest.param(None, marks=pytest.mark.extended), PREVIOUS])
def test_a_program_works_with_both_clients(client, tmp_path):
    with cluster_of(None, tmp_path) as members:
        python(
            client and tree_of(client), PROGRAMS / "application.py", members.url(members.settled()), tmp_path
        )


def test_released_clients_verify_declared_and_restored_tables(tmp_path):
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
        for statement in (SERIAL, NUMBERED, NUMBERED):
            assert in_postgres_dialect(url, statement).get("tag")
        for tree in (tree_of(PREVIOUS), None):
            python(tree, *stele, "verify", LEDGER, "--policy", policy, *where)


def in_postgres_dialect(url, statement):
    with closing(HTTPConnection(url.removeprefix("http://"), timeout=60)) as connection:
        body = json.dumps({"statement": statement, "dialect": "postgres"})
        connection.request("POST", f"/v1/ledgers/{LEDGER}/query", body)
        return json.load(connection.getresponse())


def one_by_one(members):
    for node_id in members.http:
        members.stop(node_id)
        del members.trees[node_id]
        members.start(node_id)
        members.until_whole()
        lead(members, node_id)
        yield


def lead(members, upgraded):
    if members.leader() != upgraded:
        with BlockingClient(members.url(upgraded)) as client:
            client.transfer_leadership(upgraded)


def prove_balance(urls, policy):
    """Index the postings that the release has stored, and prove one account."""
    with BlockingClient(urls, trust=TrustPolicy.parse(policy.read_text())) as client:
        ledger = client.ledger(LEDGER)
        ledger.declare_table("postings", ["account STRING", "amount DECIMAL(12, 2)"])
        ledger.query(PROVABLE)
        until_built(ledger, "postings")
        amounts = [Decimal(each["amount"]) for each in POSTINGS.values() if each["account"] == "a1"]
        for selected, expected in (("SUM(amount)", [sum(amounts)]), ("amount", amounts)):
            statement = f"SELECT VALUE {selected} FROM postings WHERE account = ?"  # noqa: S608
            rows = ledger.query(statement, "a1", complete=True)
            assert (sorted(rows), rows.complete) == (expected, True)


def migrate(urls):
    """Create a table and write to it in one transaction, which the release's nodes cannot apply."""
    with BlockingClient(urls) as client:
        transaction = client.ledger(LEDGER).begin()
        transaction.query("CREATE TABLE migrated")
        transaction.query("INSERT INTO migrated VALUE {'n': 1}")
        transaction.commit()


def prepare(members, release, policy):
    """Store the postings, and let the release make a policy. Returns the URLs of the nodes."""
    members.create(members.settled())
    urls = [members.url(each) for each in members.http]
    with BlockingClient(urls) as loader:
        loader.ledger(LEDGER).create_table("postings")
        loader.ledger(LEDGER).write([Put("postings", *each) for each in POSTINGS.items()])
    python(
        tree_of(release), "-m", "stele.cli", "policy", "make", LEDGER, "-o", policy, "--endpoints", urls[0]
    )
    return urls


def write_before(release, policy, urls):
    """Write to a release's cluster, and return the acknowledged writes."""
    if release != FIRST:
        with writing(tree_of(release), policy, urls) as writer:
            writer.write_more()
        return writer.acknowledged()
    # The writer's verified reads need a later node.
    writes = [(f"k{number % 16}", number) for number in range(60)]
    with BlockingClient(urls) as client:
        for key, number in writes:
            client.ledger(LEDGER).put("cars", key, {"n": number})
    return writes


def check_writes(members, urls, acknowledged, policy):
    """The cluster has exactly the acknowledged writes. Stops it, to check the stores."""
    with BlockingClient(urls) as reader:
        assert stored_writes(reader.ledger(LEDGER)) == acknowledged
    python(tree_of(PREVIOUS), "-m", "stele.cli", "verify", LEDGER, "--policy", policy, "--endpoints", urls[0])
    members.settled()
    assert members.export("n0") == members.export("n1") == members.export("n2")
    members.stop_everything()
    for node_id in members.http:
        assert fsck.check(members.root / node_id).findings == []


@pytest.mark.timeout(300)
def test_an_upgrade_under_writes_loses_and_doubles_nothing(tmp_path):
    policy = tmp_path / "policy"
    with cluster_of(PREVIOUS, tmp_path) as members:
        urls = prepare(members, PREVIOUS, policy)
        with writing(tree_of(PREVIOUS), policy, urls) as writer:
            for _ in one_by_one(members):
                writer.write_more()
                if members.trees:
                    with pytest.raises(SteleError) as refusal:
                        migrate(urls)
                    assert refusal.value.problem.slug == "upgrade-incomplete"
            migrate(urls)
            prove_balance(urls, policy)
            writer.write_more()
        check_writes(members, urls, writer.acknowledged(), policy)


@pytest.mark.timeout(300)
@pytest.mark.extended
@pytest.mark.parametrize("release", RELEASES[:-1])
def test_an_earlier_cluster_stops_upgrades_and_starts(release, tmp_path):
    policy = tmp_path / "policy"
    with cluster_of(release, tmp_path) as members:
        urls = prepare(members, release, policy)
        earlier = write_before(release, policy, urls)
        for node_id in members.http:
            members.kill(node_id)  # Unlike a clean stop, this can leave unapplied entries.
        members.trees.clear()
        members.start()
        members.until_whole()
        with writing(None, policy, urls) as writer:
            prove_balance(urls, policy)
            writer.write_more()
        check_writes(members, urls, earlier + writer.acknowledged(), policy)


@pytest.mark.extended
@pytest.mark.parametrize("release", [V0_3, V0_4])
def test_a_node_that_is_upgraded_alone_says_to_upgrade_all(release, tmp_path):
    """0.3.0 speaks an older version of the protocol, and 0.4.0 reads an older revision of messages."""
    with cluster_of(release, tmp_path) as members:
        members.create(members.settled())
        members.stop("n0")
        del members.trees["n0"]
        members.start("n0")
        eventually(lambda: "Stop all nodes, upgrade them" in members.log("n0"), "it refuses the others")
        for node_id in members.http:
            members.stop(node_id)
        members.trees.clear()
        members.start()
        members.until_whole()
        assert members.stele("document", "put", LEDGER, "cars", "k", "{}").code == 0


@pytest.mark.extended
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
