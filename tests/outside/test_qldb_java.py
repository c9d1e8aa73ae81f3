"""AWS's Java driver for QLDB, against three nodes under access control."""

import os
import random
import subprocess
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from amazon.ion import simpleion
from amazon.ion.equivalence import ion_equals

from chaos.calls.proxy import FAULTS, Proxy
from stele.client import BlockingClient
from tests.outside.programs import LIGHT_JVM, program
from tests.waiting import eventually

pytestmark = [pytest.mark.extended, pytest.mark.timeout(300)]

TELLER = Path(__file__).parent / "java/qldb/Teller.java"
JVM = *LIGHT_JVM, "-Xmx256m"
VALUES = r"""{
    nulls: [null, null.int, null.struct], truth: true, ints: [0, -1, 123456789012345678901234567890],
    decimals: [1.10, -0.0, 1d3, 25d-30], floats: [2.5e0, -0e0, 1e300, +inf, nan],
    times: [2026T, 2026-03T, 2026-03-29, 2026-03-29T02:30+05:30, 2026-03-29T02:30:00.120-00:00],
    text: "Zo\u00eb \U0001f600\n", symbol: 'a b', blob: {{AP8L}}, clob: {{"\x0b\x0e"}},
    sexp: (a + 1), annotated: usd::cents::5, nested: {list: [[], {}]}
}""".replace("\n", "")


class DriverError(Exception):
    pass


class Teller:
    def __init__(self, process):
        self._process = process

    def ask(self, *words):
        print(*words, sep="\t", file=self._process.stdin, flush=True)
        answer = simpleion.loads(self._process.stdout.readline())
        if isinstance(answer, str):
            raise DriverError(answer)
        return answer

    def connect(self, endpoint, ledger, key):
        self.ask("connect", endpoint, ledger.name, key.access_key_id, key.secret_access_key)


@pytest.fixture(scope="module")
def teller(tmp_path_factory):
    home = f"-Duser.home={tmp_path_factory.mktemp('home')}"  # Without a profile of AWS.
    command = ["java", *JVM, home, "-Dfile.encoding=UTF-8", "-cp", program("qldb") / "*", TELLER]
    environment = {"PATH": os.environ["PATH"], "AWS_EC2_METADATA_DISABLED": "true"}
    with subprocess.Popen(
        command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8"
    ) as process:
        yield Teller(process)
        process.kill()


@pytest.fixture(scope="module")
def cluster(start_for_module):
    return start_for_module(3, access_control=True)


@pytest.fixture(scope="module")
def admin(cluster):
    with BlockingClient(cluster.endpoints, token=cluster.token) as client:
        yield client


@pytest.fixture
def ledger(teller, cluster, admin):
    """A new ledger with the table Transfers, to which the teller is connected."""
    name = f"java{random.getrandbits(32):x}"
    admin.create_ledger(name)
    teller.connect(cluster.endpoints[0], admin.ledger(name), admin.aws_key())
    teller.ask("CREATE TABLE Transfers")
    return admin.ledger(name)


def test_values_return_unchanged_and_long_results_are_complete(teller, ledger):
    [inserted] = teller.ask("INSERT INTO Transfers ?", VALUES)
    [found] = teller.ask("SELECT * FROM _ql_committed_Transfers")
    assert found["metadata"]["id"] == inserted["documentId"]
    assert ion_equals(found["data"], simpleion.loads(VALUES))
    teller.ask("CREATE TABLE Numbers")
    for first in range(0, 1_200, 40):
        teller.ask("INSERT INTO Numbers ?", [{"n": n} for n in range(first, first + 40)])
    assert sorted(teller.ask("SELECT VALUE n FROM Numbers")) == [*range(1_200)]
    assert sorted(teller.ask("tables")) == ["Numbers", "Transfers"]
    with pytest.raises(DriverError, match=r"BadRequestException.*Nothing"):
        teller.ask("SELECT * FROM Nothing")


def test_the_access_key_has_the_rights_of_its_token(teller, cluster, admin, ledger):
    admin.add_grant("clerk", "reader", ledger=ledger.name)
    token = admin.create_token("clerk", datetime.now(UTC) + timedelta(hours=1))
    with BlockingClient(cluster.endpoints, token=token) as clerk:
        key = clerk.aws_key()
    teller.connect(cluster.endpoints[0], ledger, key)
    with pytest.raises(DriverError, match=r"BadRequestException.*but not write it"):
        teller.ask("INSERT INTO Transfers ?", "{n: 1}")
    assert teller.ask("SELECT * FROM Transfers") == []
    teller.ask("connect", cluster.endpoints[0], ledger.name, key.access_key_id, "wrong")
    with pytest.raises(DriverError, match="Status Code: 403"):
        teller.ask("SELECT * FROM Transfers")


def test_no_transfer_is_lost_or_doubled_while_the_leader_changes(teller, admin, ledger):
    chance = random.Random(119)
    orders = [(f"t{n}", *chance.sample(range(8), 2)) for n in range(150)]
    teller.ask("CREATE TABLE Accounts")
    teller.ask("CREATE INDEX ON Accounts (no)")
    teller.ask("INSERT INTO Accounts ?", [{"no": no, "balance": 0} for no in range(8)])
    with ThreadPoolExecutor() as pool:
        running = pool.submit(teller.ask, "transfer", *[" ".join(map(str, each)) for each in orders])
        for count in (10, 40, 70):
            eventually(
                lambda count=count: running.done() or len(ledger.query("SELECT * FROM Transfers")) >= count
            )
            admin.transfer_leadership()
        running.result()
    assert sorted(each.data["name"] for each in ledger.scan("Transfers")) == sorted(n for n, *_ in orders)
    paid, received = Counter(each[1] for each in orders), Counter(each[2] for each in orders)
    assert {each.data["no"]: (each.data["balance"], each.version) for each in ledger.scan("Accounts")} == {
        no: (received[no] - paid[no], received[no] + paid[no]) for no in range(8)
    }


@pytest.mark.parametrize(
    ("fault", "error"),
    [
        *[
            (each, "BadRequestException.*has already committed")
            for each in ("drop-response", "truncated-forwarded", "500-forwarded", "503-forwarded")
        ],
        ("502-forwarded", "Status Code: 502"),
        ("504-forwarded", "Status Code: 504"),
    ],
)
def test_a_commit_whose_response_is_lost_is_not_repeated(teller, cluster, admin, ledger, fault, error):
    with Proxy(cluster.endpoints[0]) as proxy:
        teller.connect(proxy.url, ledger, admin.aws_key())
        armed = proxy.arm(FAULTS[fault], lambda request: b"CommitTransaction" in request.body)
        with pytest.raises(DriverError, match=error):
            teller.ask("INSERT INTO Transfers ?", "{n: 1}")
        assert armed.hits == 1
        assert teller.ask("SELECT VALUE n FROM Transfers") == [1]
        teller.connect(cluster.endpoints[0], ledger, admin.aws_key())  # Ends the sessions through the proxy.
