"""An erasure that could miss contents of its subject fails before it erases."""

import re
import shlex

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from stele.cli.main import run
from stele.client import ApprovalRule, BlockingClient, Invalid, Put, SigningKey
from tests.background_work import until_built
from tests.node.served import ServedNode

pytestmark = pytest.mark.system

MOVES = (
    "INSERT INTO claims VALUES ('B-1', 'r', 'Ada') ON CONFLICT (ref) DO UPDATE SET no = excluded.no",
    "UPDATE claims SET no = 'B-1' WHERE no = 'A-1'",
    "UPDATE claims SET no = 'B-' || substr(no, 3), name = 'other'",
)
UUID = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("node")) as served:
        yield served


@pytest.fixture
def books(node, request):
    with BlockingClient(node.url) as client:
        yield client.ledger(node.ledger(f"l{request.session.items.index(request.node)}", "t"))


@pytest.fixture
def erase_subject(node, books, tmp_path):
    def erase(*selection):
        options = "--reason=asked", f"--list-file={tmp_path / 'list'}", "--yes", "--no-wait"
        return run(["erasure", "subject", books.name, *selection, *options, "--endpoints", node.url])

    return erase


@pytest.fixture
def sql(node, books):
    def execute(statement):
        body = {"statement": statement, "dialect": "postgres"}
        assert node.ask("POST", f"/v1/ledgers/{books.name}/query", body).status == 200

    execute("CREATE TABLE claims (no text PRIMARY KEY, ref text UNIQUE, name text)")
    execute("INSERT INTO claims VALUES ('A-1', 'r', 'Ada')")
    return execute


def with_contents(books, table):
    statement = f"SELECT VALUE h.metadata.id FROM history({table}) AS h WHERE h.data IS NOT MISSING"  # noqa: S608
    return sorted(set(books.query(statement)))


@pytest.mark.parametrize("is_indexed", [False, True])
@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_condition_that_meets_another_type_erases_nothing(books, erase_subject, is_indexed, is_deleted):
    if is_indexed:
        books.create_index("t", "by_patient", ["patient"])
        until_built(books, "t")
    values = {"number": 17, "text": "17", "other": 18, "null": None}
    books.write([Put("t", "none", {}), *(Put("t", key, {"patient": each}) for key, each in values.items())])
    if is_deleted:
        books.delete("t", "text")
    for condition, value, other in [
        ("patient = ?", 17, "text"),
        ("patient = ?", "17", "number|other"),
        ("patient IN (?, 99)", 17, "text"),
        ("patient BETWEEN ? AND 17", 17, "text"),
    ]:
        with pytest.raises(Invalid, match=f"'({other})'"):
            books.plan_erasure(where=condition, parameters=[value], reason="asked")
    assert erase_subject("--where=patient = ?", "--parameter=17") != 0
    assert erase_subject("--where=CAST(patient AS TEXT) = ?", "--parameter=17") != 0
    assert len(with_contents(books, "t")) == 5
    assert erase_subject("--where=CAST(patient AS TEXT) = ?", '--parameter="17"') == 0
    assert with_contents(books, "t") == ["none", "null", "other"]


def advised(error):
    """The condition and the options that an error offers."""
    condition, options = re.search(r"(EXISTS \(.*\?\)).*?(--parameter .*?)\. ", str(error)).groups()
    return condition, shlex.split(options)


def test_the_advised_condition_finds_the_subject_in_each_type(books, sql, erase_subject):
    columns = {"int": "{}", "bigint": "{}", "numeric(9,2)": "{}", "text": "'{}'", "int[]": "'{{{}}}'"}
    for number, (column, form) in enumerate(columns.items()):
        sql(f"CREATE TABLE t{number} (id int PRIMARY KEY, patient {column})")
        sql(f"INSERT INTO t{number} VALUES (1, {form.format(17)}), (2, {form.format(170)})")  # noqa: S608
    own, others = [17, 17.0, "17", [18, 17], ["17"]], [18, "n/a", True, None, [], [18, "170"]]
    books.write([Put("t", f"own{at}", {"patient": each}) for at, each in enumerate(own)])
    books.write([Put("t", f"other{at}", {"patient": each}) for at, each in enumerate(others)])
    for where, value in [("patient = ?", "17"), ("CAST(patient AS TEXT) = ?", 17), ("? IN patient", 17)]:
        with pytest.raises(Invalid) as refused:
            books.plan_erasure(where=where, parameters=[value], reason="asked")
        condition, options = advised(refused.value)
    assert (
        books.plan_erasure(where=condition, parameters=["n/a"] * 2, reason="asked").documents[0].key
        == "other1"
    )
    assert erase_subject("--where", condition, *options) == 0
    assert with_contents(books, "t") == [f"other{at}" for at in range(len(others))]
    assert [with_contents(books, f"t{number}") for number in range(len(columns))] == [["2"]] * len(columns)
    books.put("t", "object", {"patient": {"id": 17}})
    assert erase_subject("--where", condition, *options) != 0


def test_json_in_a_text_is_searched_with_like(books, sql, erase_subject):
    sql("CREATE TABLE notes (id int PRIMARY KEY, details json)")
    sql("""INSERT INTO notes VALUES (1, '{"who": "P-17"}'), (2, '{"who": "P-18"}')""")
    assert erase_subject("--where=details.who = ?", "--parameter=P-17") != 0
    assert erase_subject("--where=details LIKE ?", '--parameter=%"P-17"%') == 0
    assert with_contents(books, "notes") == ["2"]


@pytest.mark.parametrize("spelt", [UUID.upper(), UUID.replace("-", ""), f"{{{UUID}}}"])
def test_a_uuid_in_another_spelling_is_refused_beside_a_uuid_column(books, sql, erase_subject, spelt):
    sql("CREATE TABLE ids (u uuid PRIMARY KEY, many uuid[], n int)")
    sql("CREATE TABLE texts (id int PRIMARY KEY, u text)")
    sql(f"INSERT INTO ids VALUES ('{spelt}', ARRAY['{spelt}'::uuid], 1)")  # noqa: S608
    sql(f"INSERT INTO texts VALUES (1, '{spelt}'), (2, 'other')")  # noqa: S608
    sql(f"UPDATE ids SET n = 2 WHERE u = '{spelt}' AND u::text <> '{spelt}'")  # noqa: S608
    for condition in ("u = ?", "u IN (?)", "u >= ?", "u IS NOT DISTINCT FROM ?", "? IN many"):
        select = f"SELECT VALUE n FROM ids WHERE {condition}"  # noqa: S608
        assert books.query(select, UUID) == [2]
        for statement in (select, f"DELETE FROM ids WHERE {condition}"):  # noqa: S608
            with pytest.raises(Invalid):
                books.query(statement, spelt)
            with pytest.raises(Invalid):
                books.query(statement.replace("?", f"'{spelt}'"))
    with pytest.raises(Invalid):
        books.query("SELECT * FROM ids WHERE u IN ?", [UUID, spelt])
    assert erase_subject("--where=u = ?", f"--parameter={spelt}") != 0
    assert (
        erase_subject("--where=CAST(u AS TEXT) IN (?, ?)", f"--parameter={spelt}", f"--parameter={UUID}") == 0
    )
    assert (with_contents(books, "ids"), with_contents(books, "texts")) == ([], ["2"])


def test_a_condition_reads_declared_types(books):
    books.query("CREATE TABLE u (id INT, born DATE, fee DECIMAL(9, 2), PRIMARY KEY (id))")
    books.add("u", {"id": 1, "born": "1990-05-01", "fee": "9.50"})
    for condition, value in [("id = ?", 1), ("born = ?", "1990-05-01"), ("fee = ?", 9.5), ("fee > ?", 9)]:
        assert len(books.plan_erasure(where=condition, parameters=[value], reason="asked").documents) == 1


@pytest.mark.parametrize("move", MOVES)
def test_all_versions_of_a_row_wait_for_those_under_its_former_key(books, sql, move):
    sql(move)
    with pytest.raises(Invalid, match="'A-1'"):
        books.erase("claims", "B-1", "all", reason="asked")
    assert with_contents(books, "claims") == ["A-1", "B-1"]
    for key in ("A-1", "B-1"):
        books.erase("claims", key, "all", reason="asked")
    assert with_contents(books, "claims") == []


def test_each_key_of_a_chain_is_named_in_a_replaced_table(books, sql):
    table = books.table("claims").id
    for key in ("B-1", "C-1"):
        sql(f"UPDATE claims SET no = '{key}'")  # noqa: S608
    books.drop_table("claims")
    books.create_table("claims")
    for key, former in (("C-1", "'B-1'"), ("B-1", "'A-1'")):
        with pytest.raises(Invalid, match=former):
            books.erase(table, key, "all", reason="asked")


def test_named_versions_and_rows_that_kept_their_key_are_erased_alone(books, sql):
    sql("INSERT INTO claims VALUES ('Z-1', 'z', 'Zoe'), ('Y-1', 'y', 'Yan')")
    sql(MOVES[1])
    books.erase("claims", "Z-1", "all", reason="asked")
    books.erase("claims", "B-1", [0], reason="asked")
    assert with_contents(books, "claims") == ["A-1", "Y-1"]


def test_a_statement_cannot_free_and_refill_a_key(node, books, sql):
    sql("CREATE TABLE r (id int PRIMARY KEY)")
    sql("INSERT INTO r VALUES (1), (2)")
    body = {"statement": "UPDATE r SET id = id - 1", "dialect": "postgres"}
    assert node.ask("POST", f"/v1/ledgers/{books.name}/query", body).json["sqlstate"] == "23505"


def test_a_request_for_approval_names_the_former_key(books, sql):
    sql(MOVES[1])
    key = SigningKey("counsel", Ed25519PrivateKey.generate()).verifier_key()
    books.set_approval_rules("claims", [ApprovalRule("erase", 1, (key,))])
    with pytest.raises(Invalid, match="'A-1'"):
        books.request_erasure("claims", "B-1", reason="asked")


@pytest.mark.parametrize(
    ("decided", "left"),
    [(["--where=no IN ('A-1', 'B-1')"], []), (["--prefix=B-1", "--keep-other-keys"], ["A-1"])],
)
def test_a_subject_needs_a_decision_about_other_keys(books, sql, erase_subject, decided, left):
    sql(MOVES[0])
    for selected, other in (("A-1", "'B-1'"), ("B-1", "'A-1'")):
        for selection in ({"prefix": selected}, {"where": "no = ?", "parameters": [selected]}):
            with pytest.raises(Invalid, match=other):
                books.plan_erasure(reason="asked", **selection)
    assert erase_subject(*decided) == 0
    assert with_contents(books, "claims") == left


def test_a_subject_needs_no_decision_about_an_erased_key(books, sql, erase_subject):
    sql(MOVES[0])
    books.erase("claims", "A-1", [0], reason="asked")
    assert erase_subject("--prefix=B-1") == 0


def test_a_prefix_that_a_primary_key_spells_otherwise_erases_nothing(books, sql, erase_subject):
    books.put("t", "50% off", {})
    sql("INSERT INTO claims VALUES ('50% off', 'o', 'Ada')")
    with pytest.raises(Invalid, match="'50%25 o'"):
        books.plan_erasure(prefix="50% o", reason="asked")
    assert erase_subject("--prefix=50%25 o", "--table=claims") == 0
    assert erase_subject("--prefix=50% o") == 0
    assert (with_contents(books, "t"), with_contents(books, "claims")) == ([], ["A-1"])
