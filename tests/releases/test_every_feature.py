"""A release's cluster that uses its features is upgraded. programs/features.py is its client.

A cluster of the last release is half upgraded under writes, goes back, and is then upgraded. Earlier clusters
and their clients stop, upgrade and start. As a release, None stands for this checkout.

The test checks the rules and the answers about the past after each step. Its HSM is SoftHSM, and Kafka, S3
and Kinesis are mocks.
"""

import json
import os
import re
import shlex
import shutil
import ssl
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from urllib.request import Request, urlopen

import psycopg
import pytest
from pyrage import x25519

from chaos.lab import shim
from chaos.lab.access import FIRST_TOKEN, TOKEN
from chaos.lab.clock import Clock
from stele.client import BlockingClient, ConstraintViolation
from stele.common.files import write_private
from storage.check import fsck
from tests import commands, postgres_server
from tests.cluster.members import Members
from tests.forks import environment_of
from tests.hardware.softhsm import MODULE, SoftHsm
from tests.node.provider import Provider
from tests.node.qldb import driver
from tests.node.qldb.aws import serving
from tests.node.qldb.journals import SETTINGS, use_account
from tests.node.trust.test_timestamping import Authority
from tests.ports import free_port
from tests.qldb.export.synthetic import write_sample
from tests.releases import (
    PREVIOUS,
    V0_2,
    V0_3,
    V0_4,
    V0_5,
    V0_6,
    V0_7,
    V0_8,
    outside,
    python,
    services,
    tree_of,
)
from tests.releases.record import PROGRAMS
from tests.releases.services import MIRROR, PAYMENTS
from tests.releases.writing import stored_writes, writing
from tests.required import lacking
from tests.sink.test_events import SECRETS, mock_brokers, receiving
from tests.waiting import eventually

pytestmark = pytest.mark.slow

STANDBY = "n4"
DAY_S = 86_400
LOGS, ARCHIVE = "logs", "archive"
"""Two series. This checkout ends the first period of LOGS, and the release that of ARCHIVE."""
SEATS = 10_500
"""More rows than one transaction can change."""
NOT_FOUND, CONFLICT, KEPT = 3, 4, 8
STELED = (
    "import node.upkeep.{0} as expiry, runpy; expiry.EXPIRY_INTERVAL_S = 0.5; "
    "runpy.run_module('node.cli.main', run_name='__main__')"
)


class Secured(Members):
    """Nodes with TLS and access control, which share a clock and look for expired contents often."""

    def __init__(self, root, clock, release):
        super().__init__(root, insecure=False, access_control=True, first_token=FIRST_TOKEN)
        self.clock, self.release, self.voters = clock, release, tuple(self.http)
        self.trees = dict.fromkeys(self.http, tree_of(release))
        self.configure(
            **{f"{each}_ca_file": f"{root}/tls/ca.pem" for each in ("raft", "http", "http_client")},
            **{f"{each}_certificate_file": f"{root}/tls/NODE.pem" for each in ("raft", "http")},
            **{f"{each}_key_file": f"{root}/tls/NODE-key.pem" for each in ("raft", "http")},
        )

    def url(self, node_id):
        return f"https://127.0.0.1:{self.http[node_id]}"

    def configure(self, **settings):
        text = "".join(f"{name} = {json.dumps(value)}\n" for name, value in settings.items())
        for node_id in self.http:
            with (self.root / f"{node_id}.toml").open("a") as file:
                file.write(text.replace("NODE", node_id))

    def start(self, *node_ids):
        for node_id in node_ids or self.http:
            tree = self.trees.get(node_id)
            program = STELED.format("expiring" if tree and self.release == V0_2 else "retention_expiry")
            with (self.root / f"{node_id}.log").open("ab") as log:
                self._processes[node_id] = subprocess.Popen(
                    [sys.executable, "-Pc", program, "serve", "--config", self.root / f"{node_id}.toml"],
                    stdout=log,
                    stderr=log,
                    env={**(environment_of(tree) or os.environ), **self.clock.environment},
                )
        self.until_whole()

    def until_whole(self):
        stele("cluster status --wait --wait-s 90")

    def add_standby(self):
        self.trees[STANDBY] = tree_of(self.release)
        own = {"read_log_file": f"{self.root}/{STANDBY}.reads"}
        for protocol in ("raft", "http"):
            own[f"{protocol}_certificate_file"] = f"{self.root}/tls/{STANDBY}.pem"
            own[f"{protocol}_key_file"] = f"{self.root}/tls/{STANDBY}-key.pem"
        place = "{id} --zone {zone} --raft {raft} --http {http}".format_map(self.join(STANDBY, "n0", **own))
        run(self.release, "stele.cli", f"cluster add {place} --standby")

    def journal(self, node_id, ledger):
        """The blocks that this node has itself."""
        address = f"{self.url(node_id)}/v1/ledgers/{ledger}/export?consistency=snapshot"
        request = Request(address, headers={"Authorization": f"Bearer {TOKEN}"})  # noqa: S310
        with urlopen(request, context=ssl.create_default_context(cafile="tls/ca.pem")) as response:  # noqa: S310
            return response.readlines()[1:]


def stele(command, code=0):
    done = commands.stele(*shlex.split(command))
    assert done.code == code, done.err
    return done.out


def run(release, module, command):
    return python(release and tree_of(release), "-m", module, *shlex.split(command))


def features(release, *steps):
    return python(release and tree_of(release), PROGRAMS / "features.py", *steps)


@contextmanager
def old_process(release, *arguments, **options):
    command = [sys.executable, "-P", *map(str, arguments)]
    with subprocess.Popen(command, env=environment_of(tree_of(release)), **options) as process:
        try:
            yield process
        finally:
            process.kill()


def rotate_keys(steled):
    steled("keys rotate-replica --config n1.toml")
    steled("keys add-log-key --config n0.toml")
    steled("keys rotate-log --config n0.toml")


def add_other_keys(release, hsm):
    """Give each node an ML-DSA key, and move the other key of n2 into hardware."""
    uri = hsm.uri(hsm.token(), "n2")
    run(release, "node.cli.main", f"keys create {uri}")
    for options in ("n0.toml", "n1.toml", f"n2.toml --uri {uri}"):
        run(release, "node.cli.main", f"keys rotate-replica --ml-dsa --config {options}")
    with Path("n2.toml").open("a") as file:
        file.write(f"cosigner_key_file = {json.dumps(uri)}\n")
    run(release, "stele.cli", "policy make bank --required 3 -o all.policy")
    run(release, "stele.cli", "policy make bank --required 3 --ml-dsa -o ml-dsa.policy")


def start_witness(release, stack):
    """Returns the line of a policy that names it."""
    port, name = free_port(), "witness.example/w1"
    command = f"-m stele.cli witness --name {name} --logs policy --data witness --port {port}"
    witness = stack.enter_context(old_process(release, *command.split(), stderr=subprocess.PIPE, text=True))
    key = re.search(rf"{name}\S+", witness.stderr.readline())[0]
    return f"witness w1 {key} http://127.0.0.1:{port}\n"


@pytest.fixture
def aws(monkeypatch):
    with serving() as server:
        use_account(monkeypatch, server.account)
        yield server


@pytest.fixture
def members(release, tmp_path, monkeypatch, aws):
    """The old cluster after a key rotation, with contents that are three days old."""
    library = shim.build(tmp_path)
    if library is None or shutil.which("openssl") is None or MODULE is None:
        lacking("needs a C compiler, openssl and softhsm2")
    hsm = SoftHsm(tmp_path)
    clock = Clock(library, tmp_path / "clock")
    members = Secured(tmp_path, clock, release)
    (tmp_path / "other").mkdir()
    other = Members(tmp_path / "other", ids=["n9"], cluster="other")
    other.trees = {"n9": tree_of(release)}
    monkeypatch.chdir(tmp_path)
    for name, value in {
        "XDG_STATE_HOME": tmp_path / "memory",
        "STELE_ENDPOINTS": ",".join(map(members.url, members.http)),
        "STELE_TOKEN_FILE": tmp_path / "admin.token",
        "STELE_CA_FILE": tmp_path / "tls/ca.pem",
        "AWS_CA_BUNDLE": tmp_path / "tls/ca.pem",
        "SOFTHSM2_CONF": hsm.settings,
        "STELE_WEBHOOK_SECRET": " ".join(SECRETS),
        "OTHER": other.url("n9"),
    }.items():
        monkeypatch.setenv(name, str(value))
    Path("admin.token").touch(0o600)
    Path("admin.token").write_text(TOKEN)
    write_sample(tmp_path / "exports")

    clock.set(-3 * DAY_S)
    with monkeypatch.context() as earlier:
        for name, value in clock.environment.items():
            earlier.setenv(name, value)
        nodes = *members.http, STANDBY
        hosts = ",".join(f"{each}=127.0.0.1" for each in nodes)
        run(
            release,
            "node.cli.main",
            f"certificates create --cluster stele --out tls --nodes {','.join(nodes)} --hosts {hosts}",
        )
    run(release, "node.cli.main", "certificates client loader --cluster stele --out tls")

    with ExitStack() as stack:
        stack.enter_context(other.running())
        stack.enter_context(members.running())
        features(release, "past")
        if release in (V0_4, V0_5, V0_6, V0_7, V0_8):
            for series in (LOGS, ARCHIVE):
                run(release, "stele.cli", f"period rotate {series} --by day --keep-days 30")
        members.stop_everything()
        clock.set(0)
        members.start()
        rotate_keys(lambda command: run(release, "node.cli.main", command))
        add_other_keys(release, hsm)
        run(release, "stele.cli", "policy update policy -o policy")

        witness = start_witness(release, stack)
        Path("witnesses").write_text(f"{witness}quorum w1\n")
        replicas, _, _ = Path("policy").read_text().rpartition("quorum ")
        Path("witnessed.policy").write_text(f"{replicas}{witness}group both all replicas w1\nquorum both\n")
        provider, authority = (
            stack.enter_context(Provider()),
            stack.enter_context(Authority(tmp_path / "authority")),
        )
        stack.callback(authority.shutdown)
        Path("nurse.jwt").write_text(provider.token(groups=["nurses"]))
        members.configure(
            **{name: value for name, value in provider.settings.items() if name.startswith("oidc")},
            **SETTINGS,
            witnesses_file=str(tmp_path / "witnesses"),
            timestamp_url=authority.url,
            timestamp_ca_file=str(authority.ca_file),
            timestamp_interval_s=3,
            read_log_tables=["bank/accounts"],
            read_log_file=f"{tmp_path}/NODE.reads",
        )
        members.stop_everything()
        members.start()
        yield members


def aws_credentials():
    key_id, secret = (line.partition("=")[2] for line in Path("aws").read_text().split())
    return {"key_id": key_id, "secret": secret}


def move_under_writes(members, release, node_ids):
    """Restart these nodes with a release, and yield after each."""
    with connect() as client:
        earlier = stored_writes(client.ledger("books"))
    with writing(tree_of(members.release), Path("policy"), map(members.url, members.voters)) as writer:
        for node_id in node_ids:
            members.stop(node_id)
            if release is not None:
                run(release, "node.cli.main", f"fsck {members.root / node_id}")
            members.trees[node_id] = release and tree_of(release)
            members.start(node_id)
            if node_id != STANDBY:
                lead(node_id)
            writer.write_more()
            yield
    with connect() as client:
        assert stored_writes(client.ledger("books")) == earlier + writer.acknowledged()


def stop_upgrade_start(members, running=()):
    """Upgrade all nodes and the `running` services at once, between writes of the old and the new client."""
    urls = [*map(members.url, members.voters)]
    with writing(tree_of(members.release), Path("policy"), urls) as writer:
        writer.write_more()
    with connect() as client:
        earlier = stored_writes(client.ledger("books"))
    assert earlier[-len(writer.acknowledged()) :] == writer.acknowledged()
    for service in running:
        service.stop()
    for node_id in members.http:
        members.stop(node_id)
    members.trees.clear()
    members.start()
    for service in running:
        service.start(None)
    with writing(None, Path("policy"), urls) as writer:
        for node_id in members.voters:
            lead(node_id)
            writer.write_more()
    with connect() as client:
        assert stored_writes(client.ledger("books")) == earlier + writer.acknowledged()


def client_after_upgrade(release):
    """The oldest client that a cluster of this release may have after its upgrade."""
    return release if release == PREVIOUS else None


def connect():
    tls = ssl.create_default_context(cafile="tls/ca.pem")
    return BlockingClient(os.environ["STELE_ENDPOINTS"], token=TOKEN, tls=tls)


def lead(node_id):
    with connect() as client:
        if client.cluster(consistency="strong").leader != node_id:
            client.transfer_leadership(node_id)


def use_features_of_0_3():
    for statement in (
        "CREATE TABLE fees (id INT, account STRING REFERENCES accounts, PRIMARY KEY (id))",
        "INSERT INTO fees (id, account) VALUES (1, 'ada')",
    ):
        stele(f'query bank "{statement}"')
    with connect() as client, pytest.raises(ConstraintViolation):
        client.ledger("bank").query("INSERT INTO fees (id, account) VALUES (2, 'nobody')")
    assert "300" in stele(
        """query bank "SELECT COUNT(*) FROM postings WHERE account < 'a9'" --cosigned --policy policy"""
    )
    stele("hold conceal bank patients")
    stele("erasure create bank patients case.1 --all --reason asked", CONFLICT)
    rotate_keys(lambda command: commands.steled(*command.split()))
    stele("policy update policy -o newest.policy")
    stele("verify bank --policy newest.policy")


def revert_and_encrypt():
    """The tools for a recovery also work on expired contents and moved ledgers."""
    with connect() as client:

        def revert(ledger, table, key, code):
            newest = next(iter(client.ledger(ledger).history(table, key)))
            stele(f"document revert {ledger} {table} {newest.seq}", code)

        client.ledger("bank").put("visits", "expired", {"guest": "another"})
        revert("bank", "visits", "expired", CONFLICT)
        assert client.ledger("bank").get("visits", "expired").data == {"guest": "another"}
        revert("arrived", "t", "k", 0)
        assert client.ledger("arrived").get("t", "k").data == {"in": "arrived"}
        left = client.ledger("left")
        kept = left.get("t", "k", as_of_seq=left.info().size - 1)
        stele(f"document revert left t {kept.seq}", CONFLICT)
        assert left.get("t", "k", as_of_seq=left.info().size - 1).data == {"in": "left"}

    identity = x25519.Identity.generate()
    write_private(Path("identity"), str(identity).encode())
    recipient, reader = f"--recipient {identity.to_public()}", "--identity identity --policy newest.policy"
    for ledger in ("bank", "arrived", "left"):
        stele(f"export {ledger} -o {ledger}.age {recipient} --policy newest.policy")
        stele(f"verify --file {ledger}.age {reader}")
    stele(f"backup create vault --token-file backup.token {recipient}")
    commands.steled("check-backup", "vault", *reader.split())


def restore(folder):
    """Make a cluster of the backup from before the upgrade, and repeat the later erasures there."""
    restored = Members(folder, ids=["n3"])
    stele(f"backup restore {folder}/backups {folder}/n3")
    commands.steled("recover", "--config", folder / "n3.toml", "--reason", "a fire")
    with restored.running():
        there = f"--endpoints {restored.url('n3')}"
        stele(f"cluster status --wait {there}")
        assert "P-18" in stele(f"document get bank patients later {there}")
        stele(f"erasure repeat bank erasures.list --list-policy policy --yes {there}", KEPT)
        stele(f"document get bank patients later {there}", NOT_FOUND)
        stele(f"document get bank visits held {there}")  # The backup has its hold.
    assert fsck.check(folder / "n3").findings == []


@pytest.fixture
def destinations():
    with receiving() as receiver, mock_brokers() as brokers:
        yield receiver, brokers


@contextmanager
def features_in_use(members, aws, destinations):
    """Use the features of 0.2.0 before and after an upgrade. Yields a check for the time between."""
    release = members.release
    before = json.loads(features(release, "use", "answers"))
    shutil.copytree("backups", "restored/backups")
    shutil.copy("log-key.pem", "restored")
    session = driver.Driver(members.url("n0"), "dmv", **aws_credentials())
    session.run("CREATE TABLE Person")
    session.run("INSERT INTO Person ?", "{name: ada, born: 1815-12-10T, height: 1.650}")
    people = session.run("SELECT * FROM _ql_committed_Person")
    begun = [
        outside.approve_by_passkey(members.url("n0")),
        outside.send_events(tree_of(release), *destinations),
        outside.export_and_stream(members.url("n0"), aws, aws_credentials()),
    ]
    for each in begun:
        next(each)

    client = client_after_upgrade(release)

    def check_answers():
        assert json.loads(features(client, "answers")) == before

    yield check_answers
    reads = Path("n2.reads").stat().st_size
    assert json.loads(features(None, "answers")) == before
    assert Path("n2.reads").stat().st_size > reads
    session = driver.Driver(members.url("n0"), "dmv", **aws_credentials())  # Sessions end with their node.
    assert session.run("SELECT * FROM _ql_committed_Person") == people
    session.run("UPDATE Person SET height = 1.66")

    features(client, "finish")
    for each in begun:
        next(each, None)
    if client is not None:
        features(client, "verify")
    features(None, "verify")
    use_features_of_0_3()
    revert_and_encrypt()
    for node_id in members.http:
        members.stop(node_id)
        assert fsck.check(members.root / node_id).findings == []
    restore(members.root / "restored")


@pytest.mark.parametrize("release", [V0_2])
def test_every_feature_survives_an_upgrade(members, aws, destinations):
    with features_in_use(members, aws, destinations) as check_answers:
        stop_upgrade_start(members)
        check_answers()


def write_files(release):
    """Write receipts, and encrypted exports and backups. Returns functions that verify them."""
    identity = x25519.Identity.generate()
    write_private(Path("old.identity"), str(identity).encode())
    recipient, reader = f"--recipient {identity.to_public()}", "--identity old.identity --policy policy"
    released = partial(run, release, "stele.cli")
    released(f"backup create old.vault --token-file backup.token {recipient}")
    checks = [partial(commands.steled, "check-backup", "old.vault", *reader.split())]
    for ledger in (MIRROR, PAYMENTS):
        total = "'SELECT SUM(amount) FROM transfers'"
        released(f"receipt query {ledger} {total} --cosigned -o {ledger}.cosigned --policy policy")
        released(f"receipt get {ledger} accounts 1 --history -o {ledger}.receipt --policy policy")
        released(f"export {ledger} -o {ledger}.age {recipient} --policy policy")
        checks += [
            partial(stele, f"verify {ledger}.cosigned --policy policy"),
            partial(stele, f"verify {ledger}.receipt --policy policy"),
            partial(stele, f"verify --file {ledger}.age {reader}"),
        ]
    return checks


def use_features_of_0_4(payer):
    payer.sql("CREATE TABLE tickets (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, n int)")
    assert payer.sql("INSERT INTO tickets (n) VALUES (7), (8) RETURNING id") == [(1,), (2,)]
    with connect() as client:
        inserted = "SELECT VALUE key FROM changes() WHERE table_name = 'transfers' AND operation = 'insert'"
        assert set(client.ledger(PAYMENTS).rows(inserted)) >= set(map(str, payer.acknowledged))
        (opened,) = json.loads(stele("period rotate audit --by year -o json"))
        client.ledger(opened["ledger"]).put("events", "first", {"upgraded": True})
    stele("period verify audit --policy policy")


@contextmanager
def services_in_use(members, aws, destinations):
    """Add the features of 0.3.0 to those of 0.2.0.

    Yields a function that upgrades the nodes and services, and the gateway's application. The
    function also takes other services that must stop with all nodes.
    """
    release = members.release
    members.add_standby()
    run(release, "stele.cli", f"ledger create {PAYMENTS}")
    with (
        features_in_use(members, aws, destinations) as check_answers,
        postgres_server.running() as postgres,
        services.source(tree_of(release), postgres) as (source, shop),
        services.gateway(tree_of(release)) as (gateway, payer),
        connect() as client,
    ):

        def check_services(comparing_release):
            for service, application in ((source, shop), (gateway, payer)):
                application.transfer_more()
                service.check()
            compare = "source", "compare", MIRROR, postgres.dsn, "--policy", "policy", "-o", "json"
            tree = comparing_release and tree_of(comparing_release)
            assert json.loads(python(tree, "-m", "stele.cli", *compare))["rows"] > 1

        def is_copied():
            source.check()
            return commands.stele("document", "get", MIRROR, "accounts", "1").code == 0

        eventually(is_copied, "the source has copied its tables")
        check_services(release)
        file_checks = write_files(release)

        def upgrade(*others):
            if release != PREVIOUS:
                stop_upgrade_start(members, (source, gateway, *others))
                check_services(None)
                check_answers()
                return
            some = members.voters[:-1]  # A cluster cannot return once all of its nodes are upgraded.
            for target, node_ids in ((None, some), (release, some), (None, members.http)):
                for _ in move_under_writes(members, target, node_ids):
                    check_services(release)
                    check_answers()
            for service in (source, gateway):
                service.restart(None)
                check_services(None)

        yield upgrade, payer
        shop.stop()
        payer.stop()
        stele(f"source compare {MIRROR} {postgres.dsn} --policy policy")
        shop.check_transfers(client.ledger(MIRROR))
        payer.check_transfers(client.ledger(PAYMENTS))
        for check in file_checks:
            check()
        use_features_of_0_4(payer)

        def standby_has_the_journals():
            ledgers = MIRROR, PAYMENTS, "books", "bank", "audit-periods"
            return all(
                members.journal(STANDBY, name) == members.journal("n0", name) != [] for name in ledgers
            )

        eventually(
            lambda: client.cluster(consistency="strong").member(STANDBY).lag_s == 0, "it has caught up"
        )
        eventually(standby_has_the_journals, "the standby has the same journals")
        assert client.cluster(consistency="strong").member(STANDBY).role == "standby"
        for ledger in (MIRROR, PAYMENTS):
            run(client_after_upgrade(release), "stele.cli", f"verify {ledger} --policy policy")


@pytest.mark.parametrize("release", [V0_3])
def test_a_source_a_gateway_and_a_standby_are_upgraded(members, aws, destinations):
    with services_in_use(members, aws, destinations) as (upgrade, _):
        upgrade()


def load_seats(payer):
    """Use the types, counters, deferred keys and COPY that 0.4.0 added to the gateway."""
    payer.sql("""CREATE TABLE seats (
        id serial PRIMARY KEY, fills int NOT NULL, details json, buyer text DEFAULT current_user,
        sold timestamptz DEFAULT now())""")
    payer.sql("""CREATE TABLE moves (
        id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
        seat int REFERENCES seats DEFERRABLE INITIALLY DEFERRED)""")
    with (
        psycopg.connect(payer.dsn, options="-c stele.commit_in_parts=on") as connection,
        connection.cursor().copy("COPY seats (fills, details) FROM STDIN") as copy,
    ):
        for _ in range(SEATS):
            copy.write_row((0, '{"row": 1}'))


def check_seats(payer, fills):
    """Each fill has changed each row once, and the counter and the deferred key still work."""
    with psycopg.connect(payer.dsn) as connection, connection.cursor("seats") as cursor:
        cursor.execute("SELECT id, fills, details FROM seats ORDER BY id")
        assert cursor.fetchall() == [(n + 1, fills, {"row": 1}) for n in range(SEATS)]
    earlier = payer.sql("SELECT id FROM moves")
    with psycopg.connect(payer.dsn) as connection:
        added = connection.execute("INSERT INTO moves (seat) VALUES (0) RETURNING id").fetchone()
        connection.execute("UPDATE moves SET seat = 1 WHERE id = %s", added)
    assert all(each < added for each in earlier)
    with pytest.raises(psycopg.errors.ForeignKeyViolation):
        payer.sql("INSERT INTO moves (seat) VALUES (0)")
    assert payer.sql("SELECT id FROM moves ORDER BY id") == [*sorted(earlier), added]


def add_schema_file(number):
    """Fill a table in batches, and alter the table to which the gateway's application writes."""
    Path("schema").mkdir(exist_ok=True)
    Path(f"schema/{number}.sql").write_text(
        "\\dialect postgres\n"
        f"ALTER TABLE seats ADD price_{number} int;\n"
        f"UPDATE seats SET fills = fills + 1, price_{number} = 7;\n"
        f"ALTER TABLE seats ALTER price_{number} SET NOT NULL;\n"
        f"ALTER TABLE transfers ADD note_{number} text;\n"
        f"CREATE INDEX by_note_{number} ON transfers (note_{number});\n"
    )


def check_receipt_of_changes(release):
    """The offline verifiers of the last release and of this checkout accept a receipt of this release."""
    changes = "SELECT key, operation FROM changes() WHERE table_name = 'moves'"
    options = "changes.receipt --policy policy"
    run(release, "stele.cli", f'receipt query {PAYMENTS} "{changes}" --cosigned -o {options}')
    for tree in (tree_of(PREVIOUS), None):
        python(tree, "-c", "from stele.cli.offline.main import console; console()", *options.split())


@pytest.mark.timeout(2400)
@pytest.mark.parametrize("release", [V0_4, V0_5, V0_6, V0_7, V0_8])
def test_every_feature_and_service_is_upgraded(release, members, aws, destinations):
    with services_in_use(members, aws, destinations) as (upgrade, payer), connect() as client:
        load_seats(payer)
        check_seats(payer, 0)
        run(release, "stele.cli", f"period rotate {ARCHIVE} --policy policy")
        with services.receiver(tree_of(release), LOGS) as (receiver, shipper):
            shipper.ship_more()
            upgrade(receiver)
            run(None, "stele.cli", f"period rotate {LOGS} --policy policy")
            shipper.ship_more()
            receiver.restart(None)
            shipper.ship_more()
            add_schema_file(1)
            stele(f"schema apply {PAYMENTS} schema")
            check_seats(payer, 1)
            check_receipt_of_changes(None)
        periods = [each.name for each in client.ledgers() if re.match(rf"{LOGS}-\d", each.name)]
        assert len(periods) > 1
        shipper.check_records(map(client.ledger, periods))
        for verifier in (PREVIOUS, None):
            for series in (LOGS, ARCHIVE):
                run(verifier, "stele.cli", f"period verify {series} --policy policy")
