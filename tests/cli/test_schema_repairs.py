"""Failed schema files, their repairs, older folders, and `Ledger.apply_schema`."""

# ruff: noqa: F811, S608

import asyncio
import re
from contextvars import ContextVar
from itertools import count
from random import Random

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

import stele as package
from stele.client import Client, Conflict, Invalid, SchemaReport, SigningKey, UniqueViolation
from stele.client.schema import deployment
from stele.client.session import LedgerSession
from tests.cli.test_schema import (  # noqa: F401
    PARTIQL,
    POSTGRES,
    Killed,
    apply,
    books,
    client,
    folder,
    impatient,
    interrupt,
    load,
)
from tests.client.conftest import url_of

pytestmark = pytest.mark.system

UNIQUE, DEDUPE = "CREATE UNIQUE INDEX u ON big (n)", "DELETE FROM big WHERE id = 1"
INSERT = "INSERT INTO t VALUE {'n': 1}"


@pytest.fixture
def folder_of(tmp_path):
    numbers = count()

    def write(files):
        path = tmp_path / f"release-{next(numbers)}"
        path.mkdir()
        for name, text in files.items():
            (path / f"{name}.sql").write_text(text)
        return path

    return write


@pytest.mark.parametrize(
    "repaired", [{2: DEDUPE, 3: UNIQUE}, {"3_new": DEDUPE, 4: UNIQUE}, {4: DEDUPE, 5: POSTGRES + UNIQUE}]
)
def test_a_definition_that_changed_nothing_has_not_run(books, folder_of, repaired):
    load(books, 2)
    with pytest.raises(UniqueViolation, match=r"3\.sql, line 1"):
        books.apply_schema(folder_of({3: UNIQUE}))
    names, size = [f"{each}.sql" for each in repaired], books.info().size
    assert books.apply_schema(folder_of(repaired), preview=True) == SchemaReport(pending=names)
    assert books.info().size == size
    assert books.apply_schema(folder_of(repaired)) == SchemaReport(applied=names)
    assert books.apply_schema(folder_of(repaired)) == SchemaReport()
    assert books.index("big", "u").state == "ready"


def test_a_definition_that_took_effect_before_a_kill_has_run(interrupt, books, folder_of):
    interrupt("CREATE INDEX u ON t (n)")
    for files in ({2: INSERT}, {0: INSERT, 1: "CREATE INDEX u ON t (n)"}):
        for preview in (True, False):
            with pytest.raises(Conflict):
                books.apply_schema(folder_of(files), preview=preview)
    assert not books.query("SELECT * FROM t")


@pytest.mark.parametrize("options", [(), ("--preview",)])
def test_only_an_older_folder_may_lack_files(stele, books, folder_of, options):
    books.apply_schema(folder_of({2: INSERT, 9: INSERT, 10: INSERT}))
    size = books.info().size
    older = stele("schema", "apply", books.name, folder_of({2: INSERT}), *options)
    assert (older.code, "9.sql, 10.sql" in older.err) == (0, True)
    for wrong in ({}, {1: INSERT}, {2: DEDUPE}, {9: INSERT}, {2: INSERT, 10: INSERT}, {2: INSERT, 3: INSERT}):
        assert stele("schema", "apply", books.name, folder_of(wrong), *options).code == (4 if wrong else 1)
    assert books.info().size == size


def test_a_half_done_fill_cannot_be_renumbered(books, folder_of):
    load(books, 1_100)
    books.update("big", "999", set={"n": 8})
    fill = "UPDATE big SET n = n + 1"
    with pytest.raises(Invalid):
        books.apply_schema(folder_of({1: fill}))
    books.update("big", "999", set={"n": 0})
    with pytest.raises(Conflict):
        books.apply_schema(folder_of({2: fill}))
    books.apply_schema(folder_of({1: fill}))
    assert books.query("SELECT DISTINCT VALUE n FROM big") == [1]


async def test_a_failed_deployment_has_a_place(single, books, folder_of):
    async with Client(url_of(single)) as opened:
        run = deployment.Deployment(opened.ledger(books.name))
        with pytest.raises(Invalid):
            await anext(run.apply(deployment.read_folder(folder_of({1: "\nSELECT * FROM nowhere"}))))
    assert run.place == "1.sql, line 2"


def test_a_preview_of_a_new_ledger_writes_nothing(apply, books):
    size = books.info().size
    assert apply(INSERT, "--preview").out == "pending 1.sql\n"
    assert books.info().size == size


def test_a_paused_run_does_not_repeat_a_renumbered_file(single, books, folder_of, monkeypatch):
    text, call, pauses = f"CREATE TABLE IF NOT EXISTS u; {INSERT}", LedgerSession.call, count()

    async def pausing(session, request):
        if b"EXISTS u" in (request.body or b"") and next(pauses) == 0:
            await asyncio.to_thread(books.apply_schema, folder_of({2: text}))
        return await call(session, request)

    monkeypatch.setattr(LedgerSession, "call", pausing)
    with pytest.raises(Conflict):
        books.apply_schema(folder_of({1: text}))
    assert books.query("SELECT VALUE n FROM t") == [1]


def test_a_run_that_another_folder_overtakes_is_repeated(books, folder_of, monkeypatch):
    load(books, 2)

    async def overtaken(run):
        patch.undo()
        with pytest.raises(UniqueViolation):
            await asyncio.to_thread(books.apply_schema, folder_of({3: UNIQUE}))
        await run.finish()

    repaired = folder_of({2: DEDUPE, 3: UNIQUE})
    with monkeypatch.context() as patch:
        patch.setattr(deployment._FileRun, "finish", overtaken)
        with pytest.raises(Conflict, match="repeat"):
            books.apply_schema(repaired)
    assert books.apply_schema(repaired).applied == ["2.sql", "3.sql"]


@pytest.mark.extended
def test_advice_for_a_file_works_on_a_large_table(apply, books):
    load(books, 1_100)

    def follow(name, text, first=""):
        advised = re.search("write ([^,;\n]+)", apply(text, name=name, code=1).err)[1]
        apply(first + re.sub(r"\bt\b", "big", advised).replace("…", "7"), name=name)
        return books.query("SELECT VALUE [COUNT(a), COUNT(b)] FROM big")[0]

    assert follow("1.sql", "ALTER TABLE big ADD a INT NOT NULL DEFAULT 7") == [1_100, 0]
    apply("ALTER TABLE big ADD a INT NOT NULL", name="2.sql")
    first = "ALTER TABLE big ADD b INT, ALTER a DROP NOT NULL;"
    assert follow("3.sql", "ALTER TABLE big RENAME COLUMN a TO b", first) == [0, 1_100]
    assert follow("4.sql", "TRUNCATE big") == [0, 0]


@pytest.mark.parametrize(
    ("files", "said"),
    [
        ({1: "\n\n\n\nCREATE TABLE a (\n  m INT,\n  n INT NOT NUL)"}, "line 7, column 13:"),
        ({1: "\r\nSELECT 1; CREATE TABLE a (n INT NOT NUL)"}, "line 2, column 37:"),
        ({1: f"{POSTGRES}\nCREATE TABLE a (\n  n INT NOT NUL)"}, "line 4, column"),
        ({1: "\n\nSELECT *\nFROM nowhere"}, "line 4, column 6:"),
        ({1: f"{POSTGRES}\nSELECT *\nFROM nowhere"}, "line 4, column 6:"),
        ({1: "CREATE TABLE a (id serial PRIMARY KEY)"}, POSTGRES.strip()),
        ({"0001.create-t": INSERT}, "'_', '-'"),
        ({"2027-01-05_a": INSERT, "2027-02-01_b": INSERT}, "number, 2027"),
    ],
)
def test_an_error_points_at_its_cause(books, folder_of, files, said):
    with pytest.raises(Invalid, match=re.escape(said)):
        books.apply_schema(folder_of(files))


@pytest.mark.filterwarnings("error::UserWarning")
def test_a_program_prepares_its_own_folder(tmp_path, folder_of, capsys):
    files = {1: f"CREATE TABLE t (n INT CHECK (n < 9)); ALTER TABLE t ADD CHECK (n < 9); {INSERT}"}
    with package.open(tmp_path / "books", signer=SigningKey("ada", Ed25519PrivateKey.generate())) as local:
        with pytest.raises(Invalid):
            local.apply_schema(tmp_path / "missing")
        report = local.with_context({"user": "ada"}).apply_schema(str(folder_of(files)))
        assert (report.applied, len(report.warnings)) == (["1.sql"], 1)
        assert local.query("SELECT VALUE n FROM t") == [1]
        assert local._inner._session.signer is not None
    assert capsys.readouterr() == ("", "")


_requests_left = ContextVar("requests_left", default=None)


class Releases:
    """Draws the releases of an application. Every statement leaves a trace that a repeat would change."""

    def __init__(self, random):
        self.random, self.files, self.rows, self.checks = random, {}, [], 0

    def statement(self, number):
        dialect = self.random.choice([PARTIQL, POSTGRES])
        if self.random.random() < 0.5:
            self.checks += 1
            return f"{dialect}ALTER TABLE trace ADD CHECK (n <> {number + 1000});\n"
        self.rows.append(number)
        insert = f"INSERT INTO trace (n) VALUES ({number});\n"
        return dialect + self.random.choice([insert, f"BEGIN; {insert} COMMIT;\n"])

    def draw(self, number):
        """Add a release to `files`, and return its files as they were before their repair."""
        earlier, first, second = dict(self.files), self.statement(number), self.statement(number + 1)
        failing = self.random.choice([PARTIQL, POSTGRES]) + self.random.choice(
            [
                f"CREATE UNIQUE INDEX u{number} ON d{number} (n);\n",
                f"ALTER TABLE d{number} ADD CHECK (id < 2);\n",
            ]
        )
        repair, whole = f"{PARTIQL}DELETE FROM d{number} WHERE id = 2;\n", failing + first + second
        broken, repaired = self.random.choice(
            [
                (whole, {number - 1: repair, number: whole}),
                (whole, {f"{number}_repair": repair, number + 1: whole}),
                (whole, {number + 1: repair, number + 2: whole}),
                (whole, {number + 1: first + second}),
                (whole, {number: repair + whole}),
                (first + failing + second, {number: first + repair + failing + second}),
            ]
        )
        self.files |= repaired
        return earlier | {number: broken}


@pytest.mark.parametrize(
    "seed", [*range(3), *(pytest.param(each, marks=pytest.mark.extended) for each in range(3, 20))]
)
def test_drawn_deployments_run_each_statement_once(single, books, folder_of, monkeypatch, seed):
    random, call = Random(seed), LedgerSession.call
    releases = Releases(random)
    monkeypatch.setattr(deployment, "QUIET_S", 0.15)

    async def mortal(session, request):
        """Kill a run before or after a drawn request. A dead run sends nothing, not even an abort."""
        left = _requests_left.get()
        if left is not None and not next(left, 0):
            raise Killed
        answer = await call(session, request)
        if left is not None and not next(left, 0):
            raise Killed
        return answer

    async def run(files, life):
        _requests_left.set(life and iter(range(1, life)))
        async with Client(url_of(single)) as opened:
            return await opened.ledger(books.name).apply_schema(folder_of(files))

    async def together(*folders, kills):
        lives = [random.randrange(8, 70) if kills and random.random() < 0.7 else None for _ in folders]
        return await asyncio.gather(*map(run, folders, lives), return_exceptions=True)

    def deploy(*folders, allowed):
        for outcome in asyncio.run(together(*folders, kills=Killed in allowed)):
            assert isinstance(outcome, allowed), outcome

    monkeypatch.setattr(LedgerSession, "call", mortal)
    releases.files[1] = "CREATE TABLE trace (n INT)"
    deploy(releases.files, releases.files, allowed=(SchemaReport,))
    for number in (10, 20, 30):
        books.create_table(f"d{number}", ["id INT", "n INT"])
        books.query(f"INSERT INTO d{number} (id, n) VALUES (1, 0), (2, 0)")
        older, broken, corrected = dict(releases.files), releases.draw(number), releases.files
        deploy(*[broken] * random.randint(1, 2), allowed=(Killed, Conflict, Invalid))
        deploy(older, allowed=(SchemaReport,))
        for _ in range(random.randrange(3)):
            if (rival := random.choice([older, broken, corrected])) is broken:
                deploy(corrected, rival, allowed=(Killed, SchemaReport, Conflict, Invalid))
            else:
                deploy(corrected, rival, allowed=(Killed, SchemaReport))
        deploy(corrected, random.choice([older, corrected]), allowed=(SchemaReport,))
        assert sorted(books.query("SELECT VALUE n FROM trace")) == releases.rows
        assert len(books.table("trace").declaration.checks) == releases.checks
        assert len(books.table(f"d{number}").declaration.checks) <= 1
        assert books.apply_schema(folder_of(older)).later == [
            f"{each}.sql" for each in corrected if each not in older
        ]
