"""Creating provable indexes on a real node, and the totals that it reads from them."""
# ruff: noqa: S608

import json
from random import Random

import pytest

from stele.cli.main import run
from stele.qldb.ion import write_text
from tests.node.qldb.driver import Driver
from tests.node.served import ServedNode
from tests.waiting import eventually

CREATE = "CREATE PROVABLE INDEX by_account ON postings (account, day) SUM (amount)"
SETTINGS = {"name": "by_account", "fields": ["account", "day"], "provable": True, "sum": "amount"}
BALANCE = "SELECT COUNT(*), SUM(amount), AVG(amount) FROM postings WHERE account IN (?, ?) AND day < ?"
OF_A = "SELECT VALUE SUM(amount) FROM postings WHERE account = 'a'"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    directory = tmp_path_factory.mktemp("node")
    settings = {
        "read_log_file": directory / "reads.jsonl",
        "read_log_tables": ("logged/postings", "counted/*"),
    }
    with ServedNode(directory, settings) as served:
        yield served


class Books:
    """The tables `postings` and `plain`, which get the same writes."""

    def __init__(self, node, ledger):
        self.node, self.path = node, f"/v1/ledgers/{ledger}"
        self.indexes = f"{self.path}/tables/postings/indexes"
        for table in ("postings", "plain"):
            self.rows(f"CREATE TABLE {table} (account STRING, day DATE, amount DECIMAL(38, 2), tags ARRAY)")

    def ask(self, statement, *parameters, within="", options=""):
        body = {"statement": statement, "parameters": parameters}
        return self.node.ask("POST", f"{self.path}{within}/query{options}", body)

    def rows(self, *given, **options):
        answer = self.ask(*given, **options)
        assert answer.status == 200, answer.body
        return answer.json["rows"]

    def put(self, key, account, amount, day="2026-01-01", within=""):
        for table in ("postings", "plain"):
            path = f"{self.path}{within}/tables/{table}/documents/{key}"
            assert self.node.ask("PUT", path, {"account": account, "day": day, "amount": amount}).status < 300

    def begin(self):
        return "/sessions/" + self.node.ask("POST", f"{self.path}/sessions").json["session"]

    def listed(self):
        return self.node.ask("GET", self.indexes).json["indexes"]

    def documents_read(self):
        observed = self.node.ask("GET", f"{self.path}/query-statistics").json["observed"]
        return sum(each["documents"] for each in observed if each["table"] == "postings")


@pytest.fixture
def books(node, ledger):
    return Books(node, ledger)


@pytest.mark.system
def test_totals_equal_a_scan_and_read_no_documents(node, ledger, books):
    books.rows("CREATE INDEX ON postings (account, day)")
    books.rows(CREATE)
    assert "TOTAL postings USING PROVABLE INDEX by_account" in books.rows(f"EXPLAIN {BALANCE}")[0]["step"]
    dice = Random(4)

    def change(count, within=""):
        for _ in range(count):
            key, amount = dice.randrange(50), f"{dice.randint(-(10**30), 10**30)}.5"
            books.put(key, dice.choice([*"abc", None]), amount, f"2026-01-0{dice.randint(1, 8)}", within)
            for table in ("postings", "plain") if dice.random() < 0.2 else ():
                node.ask("DELETE", f"{books.path}{within}/tables/{table}/documents/{key}")

    def check(**options):
        for day in (1, 4, 9):
            given = *dice.sample("abcd", 2), f"2026-01-0{day}"
            found, expected = (
                books.ask(each, *given, **options) for each in (BALANCE, BALANCE.replace("postings", "plain"))
            )
            assert (found.status, found.json | {"read_seq": 0}) == (200, expected.json | {"read_seq": 0})

    change(60)
    check()
    session, seq = books.begin(), node.size(ledger) - 1
    change(15, session)
    change(10)
    check(within=session)
    check(options=f"?as_of_seq={seq}")
    check()
    driver, given = Driver(node.url, ledger), ('"a"', "b", "2026-01-05")
    expected = driver.run(BALANCE.replace("postings", "plain"), *given)
    assert write_text(driver.run(BALANCE, *given)) == write_text(expected)
    many = f"SELECT SUM(amount) FROM plain WHERE account IN {[*map(str, range(40)), 'c']}"
    assert books.rows(many) == books.rows(many.replace("plain", "postings"))
    assert books.documents_read() == 0
    assert books.ask(OF_A, options="?reads=true").json["reads"]["postings"]
    assert books.documents_read() > 0


@pytest.mark.parametrize(
    ("key", "account", "status"), [("k", "a", 409), ("new", "a", 409), ("new", "b", 200)]
)
def test_a_total_conflicts_only_with_writes_in_its_range(node, books, key, account, status):
    books.rows(CREATE)
    books.put("k", "a", 5)
    session = books.begin()
    assert books.rows(OF_A, within=session) == ["5.00"]
    books.put("withdrawal", "a", -5, within=session)
    books.put(key, account, 1)
    assert books.rows(OF_A, within=session) == ["0.00"]
    assert node.ask("POST", f"{books.path}{session}/commit").status == status


def test_a_transaction_reads_its_unfit_write(books):
    books.rows(CREATE)
    session = books.begin()
    books.put("k", "a", None, within=session)
    assert books.rows("SELECT VALUE [COUNT(*), COUNT(amount)] FROM postings", within=session) == [[1, 0]]


def test_a_total_is_in_the_read_log(node):
    books = Books(node, node.ledger("logged"))
    books.rows(CREATE)
    books.put("k", "a", 5)
    books.rows(OF_A)
    line = json.loads(node.config.read_log_file.read_text().splitlines()[-1])
    assert (line["table"], line["scan"]) == ("postings", True)


def test_only_the_same_definition_counts_as_existing(node, ledger, books):
    assert [node.ask("POST", books.indexes, SETTINGS).status for _ in range(2)] == [201, 200]
    for other in ({"sum": None}, {"sum": None, "provable": False}, {"unique": True}):
        assert node.ask("POST", books.indexes, SETTINGS | other).slug == "index-exists"
    assert books.ask(CREATE).slug == "index-exists"
    optional = CREATE.replace("INDEX", "INDEX IF NOT EXISTS")
    books.rows(optional)
    Driver(node.url, ledger).run(optional)
    assert books.ask(optional.removesuffix("SUM (amount)")).slug == "index-exists"
    assert len(books.listed()) == 1


def test_refusals_leave_no_index(node, books):
    books.put("first", "a", 1)
    books.put("empty", "a", None)
    for rest, slug, named in [
        ("PROVABLE INDEX ON postings (other)", "rule-refused", "other"),
        ("PROVABLE INDEX ON postings (tags)", "rule-refused", "tags"),
        ("PROVABLE INDEX ON postings (account) SUM (day)", "rule-refused", "day"),
        ("PROVABLE INDEX ON postings (account) SUM (amount, day)", "query-invalid", "one field"),
        ("PROVABLE INDEX ON postings (account) SUM (amount)", "constraint-violation", "'empty'"),
        ("UNIQUE PROVABLE INDEX ON postings (account)", "unique-violation", "'first'"),
        ("PROVABLE UNIQUE INDEX ON postings (account)", "query-invalid", "UNIQUE PROVABLE"),
        ("INDEX ON postings (account) SUM (amount)", "query-invalid", "PROVABLE"),
    ]:
        answer = books.ask(f"CREATE {rest}")
        assert (answer.slug, named in answer.json["detail"]) == (slug, True), answer.body
    assert node.ask("POST", books.indexes, SETTINGS | {"provable": False}).slug == "invalid-field"
    assert books.listed() == []


def test_undrop_restores_the_index_of_a_driver(node, ledger, books):
    driver = Driver(node.url, ledger)
    driver.run("CREATE INDEX ON postings (account, day)")
    driver.run(CREATE)
    books.put("k", "a", 5)
    books.rows("DROP TABLE postings")
    books.rows("UNDROP TABLE postings")
    eventually(lambda: books.listed()[0]["state"] == "ready", "the index is rebuilt")
    assert books.listed()[0].items() >= (SETTINGS | {"unique": False}).items()
    assert (books.rows(OF_A), books.documents_read()) == (["5.00"], 0)
    described = "SELECT VALUE [i.provable, i.sum] FROM information_schema.user_tables AS t, t.indexes AS i"
    assert books.rows(described) == driver.run(described) == [[True, "amount"]]


def test_the_command_creates_and_lists_it(node, ledger, books, monkeypatch, tmp_path, capfd):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setenv("STELE_ENDPOINTS", node.url)
    create = ["index", "create", ledger, "postings", "account", "--sum", "amount", "--wait"]
    assert run(create) != 0
    assert run([*create, "--provable", "--name", "x"]) == 0
    assert [(each["provable"], each["sum"]) for each in books.listed()] == [(True, "amount")]
    capfd.readouterr()
    assert run(["index", "list", ledger, "postings"]) == 0
    assert "amount" in capfd.readouterr().out


@pytest.mark.parametrize(("account", "status"), [("a", 409), ("b", 200)])
def test_subtotals_in_a_transaction(node, books, account, status):
    statement = "SELECT VALUE SUM(amount) FROM postings WHERE account = 'a' GROUP BY day"
    books.rows(CREATE)
    books.put("k", "a", 5)
    assert node.ask("POST", f"{books.indexes}/by_account/proof", {"ranges": []}).status == 200  # It seals.
    session = books.begin()
    books.put("later", account, 1)
    assert books.rows(statement, within=session) == ["5.00"]
    assert books.documents_read() == 0
    books.put("own", "c", 2, within=session)
    assert node.ask("POST", f"{books.path}{session}/commit").status == status
    session = books.begin()
    books.put("k", "a", 7, within=session)
    assert books.rows(statement, within=session) == ["8.00" if account == "a" else "7.00"]


def test_a_count_of_entries_still_names_documents_for_proofs_and_the_read_log(node, books):
    count = "SELECT VALUE COUNT(*) FROM postings WHERE account = 'a'"
    for each in (books, Books(node, node.ledger("counted"))):
        each.rows("CREATE INDEX ON postings (account)")
        each.put("k", "a", 5)
        assert each.rows(count) == [1]
    assert [*json.loads(node.config.read_log_file.read_text().splitlines()[-1])["keys"]] == ["k"]
    assert books.documents_read() == 0
    assert books.ask(count, options="?reads=true").json["reads"]["postings"] == ["k"]


def test_a_driver_of_qldb_gets_the_newest_revisions(node, ledger, books):
    for amount in range(20):
        books.put("k", "a", amount)
    newest = "SELECT VALUE metadata.version FROM history(plain) WHERE metadata.id = 'k'"
    newest += " ORDER BY metadata.version DESC LIMIT 2 OFFSET 15"
    assert Driver(node.url, ledger).run(newest) == books.rows(newest) == [4, 3]
