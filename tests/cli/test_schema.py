"""`stele schema show` and `stele schema apply`."""

# ruff: noqa: S608

import asyncio
import re
from contextlib import suppress
from itertools import count
from random import Random

import msgspec
import pytest

from stele.client import BlockingClient, Client, Put
from stele.client.schema import deployment
from stele.client.schema.files import read_folder
from stele.client.session import LedgerSession
from stele.format.limits import TRANSACTION_ROWS_MAX
from stele.query.syntax.schema import CreateTable
from tests.client.conftest import url_of
from tests.query.generated_tables import generated_table

pytestmark = pytest.mark.system

POSTGRES, PARTIQL = "\\dialect postgres\n", "\\dialect partiql\n"
PADDING = {"padding": "x" * 4_000}
"""With this, 1,100 rows exceed a transaction."""


@pytest.fixture(autouse=True)
def impatient(monkeypatch):
    monkeypatch.setattr(deployment, "QUIET_S", 0.01)
    monkeypatch.setattr(deployment, "INDEX_POLL_S", 0.01)


@pytest.fixture
def client(single):
    with BlockingClient(url_of(single)) as opened:
        yield opened


@pytest.fixture
def books(client, ledger):
    return client.ledger(ledger)


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "schema").mkdir()
    return tmp_path / "schema"


@pytest.fixture
def apply(stele, ledger, folder):
    def run(text, *options, name="1.sql", to=ledger, code=0):
        (folder / name).write_bytes(text.encode())
        done = stele("schema", "apply", to, folder, *options)
        assert done.code == code, done.err
        return done

    return run


def load(books, rows):
    padding = PADDING if rows < TRANSACTION_ROWS_MAX else {}
    books.create_table("big", ["id INT PRIMARY KEY", "n INT CHECK (n < 9)"])
    for start in range(0, rows, 550):
        books.write(
            [
                Put("big", str(each), {"id": each, "n": 0, **padding})
                for each in range(rows)[start : start + 550]
            ]
        )


def counts(books):
    return dict(books.query("SELECT VALUE [n, COUNT(*)] FROM big GROUP BY n"))


def schema_of(books):
    return {
        table.name: (
            table.declaration,
            table.write_once_seq is None,
            sorted((each.name, each.fields, each.unique, each.provable, each.sum) for each in table.indexes),
        )
        for table in books.tables()
    }


MIXED = f"""{POSTGRES}CREATE TABLE "Or-der" (id serial PRIMARY KEY, b text, note text DEFAULT $$a;'b$$);
ALTER TABLE "Or-der" ALTER id TYPE bigint;
{PARTIQL}CREATE TABLE "select" (id STRING PRIMARY KEY, n INT);
ALTER TABLE "Or-der" ADD o OBJECT<"x y" INT>, ADD FOREIGN KEY (b) REFERENCES "select";
CREATE INDEX ON "Or-der" (o."x y"); CREATE PROVABLE INDEX ON "select" (id) SUM (n);
{POSTGRES}ALTER TABLE "select" ALTER n SET DEFAULT 4, ADD a bigint REFERENCES "Or-der";
CREATE TYPE "Mood" AS ENUM ('o''k'); ALTER TABLE "select" ADD m "Mood"[] DEFAULT ARRAY['o''k']::"Mood"[];
"""


@pytest.mark.parametrize("tables", [10, pytest.param(200, marks=pytest.mark.slow)])
def test_a_shown_schema_is_applied_as_an_equal_schema(stele, apply, client, books, tables):
    text = MIXED
    for seed in range(tables):
        table = generated_table(Random(seed), f"g{seed}", is_postgres=bool(seed % 2))
        text += f"{POSTGRES if seed % 2 else PARTIQL}{table.statement};\n"
    # The default name of an index is invalid if its column has a name like a/b.
    apply(re.sub(r"(?<!_u\d) UNIQUE", lambda found: f" CONSTRAINT u{found.start()} UNIQUE", text))
    shown = stele("schema", "show", books.name).out
    copy = client.create_ledger(f"{books.name}-copy").name
    apply(shown, to=copy)
    copied = schema_of(client.ledger(copy))
    for name, table in schema_of(books).items():
        assert copied[name] == table
    assert stele("schema", "show", copy).out == shown


def test_the_script_of_an_empty_ledger_can_be_applied(stele, apply, client, books):
    empty = client.create_ledger(f"{books.name}-empty").name
    apply(stele("schema", "show", empty).out, to=empty)


def test_show_names_what_it_leaves_out(stele, books):
    books.set_retention("t", keep_days=1)
    shown = stele("schema", "show", books.name)
    assert "retention" in shown.out
    assert "retention" in shown.err


STEPS = f"""ALTER TABLE t ADD n INT, ADD CHECK (n > 0); ALTER TABLE t ADD CHECK (n < 5);
UPDATE big SET n = n + 1;
CREATE TABLE again; DROP TABLE again;
{POSTGRES}CREATE TABLE again (n int UNIQUE);
BEGIN; INSERT INTO again VALUES (1);
{PARTIQL}INSERT INTO t VALUE {{'n': 1}}; COMMIT;
CREATE INDEX i ON t (n); DROP INDEX i ON t;
"""


async def deploy(single, ledger, folder):
    async with Client(url_of(single)) as client:
        return [
            each async for each in deployment.Deployment(client.ledger(ledger)).apply(read_folder(folder))
        ]


def check_steps_ran_once(books, rows):
    assert counts(books) == {1: rows}
    assert len(books.table("t").declaration.checks) == 2
    assert books.query("SELECT VALUE n FROM t") == books.query("SELECT VALUE n FROM again") == [1]


class Killed(BaseException):
    pass


@pytest.mark.parametrize("rows", [1_100, pytest.param(100_000, marks=pytest.mark.slow)])
def test_a_run_is_killed_after_each_step(single, books, folder, monkeypatch, rows):
    load(books, rows)
    (folder / "1.sql").write_text(STEPS)
    call, seen = LedgerSession.call, set()

    async def dying(session, request):
        answer = await call(session, request)
        if request.path.endswith("/commit") or b"; -- " in (request.body or b""):
            record = (await asyncio.to_thread(books.get, "stele_schema", "1")).data
            step = record["done"], record["begun"] and str(record["begun"]["after_key"])
            if (step := (step, (request.body or b"")[:30])) not in seen:
                seen.add(step)
                raise Killed
        return answer

    monkeypatch.setattr(LedgerSession, "call", dying)
    for _ in range(1_000):
        with suppress(Killed):
            asyncio.run(deploy(single, books.name, folder))
            break
    assert len(seen) > 12 + rows // deployment.BATCH_DOCUMENTS_MAX
    check_steps_ran_once(books, rows)


@pytest.mark.parametrize(
    "held", [b"DROP TABLE", pytest.param(b"n < 5", marks=pytest.mark.extended), b"stele_batch_key"]
)
def test_a_paused_run_repeats_nothing(single, books, folder, monkeypatch, held):
    rows = 1_100 if b"batch" in held else 3
    load(books, rows)
    (folder / "1.sql").write_text(STEPS)
    call, pauses = LedgerSession.call, count()

    async def pausing(session, request):
        if held in (request.body or b"") and next(pauses) == 0:
            await asyncio.to_thread(lambda: asyncio.run(deploy(single, books.name, folder)))
        return await call(session, request)

    monkeypatch.setattr(LedgerSession, "call", pausing)
    asyncio.run(deploy(single, books.name, folder))
    assert next(pauses) > 1
    check_steps_ran_once(books, rows)


def test_concurrent_runs_lose_no_write_of_the_application(single, books, folder, monkeypatch):
    monkeypatch.setattr(deployment, "QUIET_S", 0.2)
    load(books, 1_100)
    (folder / "1.sql").write_text(STEPS)

    def write():
        for key in range(0, 1_100, 20):
            books.update("big", str(key), set={"seen": 1})

    async def together():
        await asyncio.gather(
            asyncio.to_thread(write), *[deploy(single, books.name, folder) for _ in range(3)]
        )

    asyncio.run(together())
    check_steps_ran_once(books, 1_100)
    assert books.query("SELECT VALUE SUM(seen) FROM big") == [55]


def test_only_unapplied_statements_can_change(apply, books, folder):
    first = "INSERT INTO t VALUE {'n': 1};\n"
    for _ in range(2):
        apply(first + "CREATE TABLE t", name="9.sql", code=4)
    apply(first.replace("1", "2") + "CREATE TABLE u", name="9.sql", code=4)
    (folder / "10.sql").write_text("DROP TABLE u")
    apply(first + "CREATE TABLE u", name="9.sql")
    apply("\ufeff" + first.replace("\n", "\r\n") + "CREATE TABLE u", name="9.sql")
    apply(first, name="8.sql", code=4)
    (folder / "8.sql").unlink()
    apply(first + "CREATE TABLE u;" + first, name="9.sql", code=4)
    (folder / "9.sql").unlink()
    apply(first, name="11.sql", code=4)
    assert books.query("SELECT VALUE n FROM t") == [1]


def test_a_wrong_folder_runs_nothing(stele, apply, books, folder):
    size = books.info().size
    assert stele("schema", "apply", books.name, folder).code == 1
    (folder / "0.sql").write_text("CREATE TABLE u")
    for name in ("00_twin.sql", "tables.sql", "1.1_more.sql", "2_users.down.sql"):
        apply("SELECT 1", name=name, code=1)
        (folder / name).unlink()
    for text in (
        "",
        "BEGIN",
        "COMMIT",
        "\\quit",
        "UPDATE t SET",
        "-- migrate:up\nSELECT 1;\n-- migrate:down\nDROP TABLE u;",
        "SELECT 1;\r\n-- +goose Down\r\nDROP TABLE u;",
        "SELECT 1;\r\n-- Down Migration\r\nDROP TABLE u;",
        "CREATE TABLE v (a int",
        "ALTER TABLE u ADD a int,, b",
        "CREATE INDEX ON u (a",
    ):
        apply(text, code=1)
        apply(text and POSTGRES + text, code=1)
    (folder / "2_more").mkdir()
    apply("SELECT 1", code=1)
    assert books.info().size == size


def test_batches_keep_the_meaning_of_a_statement(apply, books):
    load(books, 1_100)
    for rest in ("n = (SELECT MAX(b.n) + 1 FROM big b)", "n = 1 LIMIT 1050", "n = 1, seen = UTCNOW()"):
        assert "batches" in apply(f"UPDATE big SET {rest}", code=1).err
    apply(f"{POSTGRES}UPDATE big AS b SET n = n + 1 WHERE id > 9 OR b.id = 0 -- most\n RETURNING id")
    assert counts(books) == {0: 9, 1: 1_091}
    apply("DELETE FROM big b BY k WHERE k <> '5'", name="2.sql")
    assert counts(books) == {0: 1}


@pytest.mark.extended
def test_batches_may_compare_the_key_but_not_set_it(apply, books):
    load(books, 1_100)
    assert "primary key" in apply(f"{POSTGRES}UPDATE big SET (id, n) = (id + 5000, 1)", code=1).err
    apply(f"{POSTGRES}UPDATE big SET n = CASE WHEN id = 3 THEN 1 ELSE 2 END")
    apply("UPDATE big AS b SET n = n + 1 WHERE b.big IS NULL", name="2.sql")
    assert counts(books) == {2: 1, 3: 1_099}


def test_a_half_done_fill_is_corrected_only_on_request(apply, books):
    load(books, 1_100)
    books.update("big", "999", set={"n": 8})
    apply("UPDATE big SET n = n + 1", code=1)
    apply("UPDATE big SET n = n + 1 WHERE n < 8", code=4)
    apply("UPDATE big SET n = n + 1 WHERE n < 8", "--continue-fill")
    assert counts(books) == {1: 1_099, 8: 1}


@pytest.mark.parametrize("dialect", [pytest.param(PARTIQL, marks=pytest.mark.extended), POSTGRES])
def test_no_other_statement_takes_over_a_half_done_fill(apply, books, dialect):
    load(books, 1_100)
    books.update("big", "999", set={"n": 8})
    fill, later = "UPDATE big SET n = n + 1", "UPDATE big SET n = n + 2 WHERE n = 0"
    apply(f"{dialect}{fill}; {later}", code=1)
    half_done = counts(books)
    repair = "UPDATE big SET n = 0 WHERE id = 999"
    for edited in (
        f"{repair}; {fill}; {later}",
        f"{repair}; {fill} WHERE n < 8; {later}",
        f"{repair}; {fill}",
        f"{later}; {fill}",
        later,
        "-- given up",
    ):
        apply(dialect + edited, "--continue-fill", code=4)
    assert counts(books) == half_done
    later = later.replace("2", "3")
    apply(f"{dialect}{fill}; {later}", code=1)
    apply(f"{dialect}{fill} WHERE FALSE; {later}", "--continue-fill")
    assert counts(books) == {1: half_done[1], 3: half_done[0], 8: 1}


def test_a_half_done_fill_cannot_move_to_a_later_file(apply, books, folder):
    load(books, 1_100)
    books.update("big", "999", set={"n": 8})
    fill = "UPDATE big SET n = n + 1"
    apply(fill, code=1)
    half_done = counts(books)
    (folder / "2.sql").write_text(fill)
    apply("UPDATE big SET n = 0 WHERE id = 999", "--continue-fill", code=4)
    assert counts(books) == half_done
    (folder / "2.sql").unlink()
    books.query("UPDATE big SET n = 0 WHERE id = 999")
    apply(fill)
    assert counts(books) == {1: 1_100}


def test_a_fill_changes_a_row_whose_earlier_version_was_erased_meanwhile(apply, books):
    load(books, 1_100)
    wrong = books.update("big", "999", set={"n": 8})
    apply("UPDATE big SET n = n + 1", code=1)
    books.update("big", "999", set={"n": 0})
    books.erase("big", "999", [wrong.version], reason="corrected")
    apply("UPDATE big SET n = n + 1")
    assert counts(books) == {1: 1_100}


def test_a_failed_index_is_built_after_a_repair(apply, books):
    load(books, 2)
    apply("CREATE UNIQUE INDEX ON big (n)", code=4)
    books.delete("big", "0")
    apply("CREATE UNIQUE INDEX ON big (n)")
    assert [each.state for each in books.indexes("big")] == ["ready"]
    apply("DROP INDEX IF EXISTS by_n ON big;" * 2, name="2.sql")
    assert not books.indexes("big")


@pytest.mark.parametrize("dialect", [PARTIQL, POSTGRES])
def test_a_repeated_check_warns(apply, books, dialect):
    load(books, 0)
    assert "n_check" in apply(f"{dialect}ALTER TABLE big ADD CHECK (n < 9)").err


def test_a_resumed_fill_takes_keys_with_quotes_and_leaves_out_later_rows(apply, books):
    books.create_table("big", ["n INT CHECK (n < 9)"])
    for name in ("d'Arc", "O'Neil"):
        books.write([Put("big", f"{name}{each}", {"n": 0, **PADDING}) for each in range(550)])
    books.put("big", "y", {"n": 8})
    apply("UPDATE big SET n = n + 1", code=1)
    books.put("big", "y", {"n": 0})
    for _ in range(2):
        books.put("big", "z", {"n": 5})
    apply("UPDATE big SET n = n + 1")
    assert counts(books) == {1: 1_101, 5: 1}


def test_the_file_of_a_deleted_record_does_not_run_again(stele, apply, books, folder):
    apply("INSERT INTO t VALUE {'n': 1}")
    books.delete("stele_schema", "1")
    assert stele("schema", "apply", books.name, folder).code != 0
    assert books.query("SELECT VALUE n FROM t") == [1]


@pytest.mark.extended
def test_a_default_that_reads_the_clock_does_not_run_in_batches(apply, books):
    load(books, 1100)
    added = f"{POSTGRES}ALTER TABLE big ADD at timestamptz; ALTER TABLE big ALTER at SET DEFAULT now();"
    apply(f"{added} UPDATE big SET at = DEFAULT;", code=1)
    apply(f"{added} UPDATE big SET at = '2026-01-01 00:00:00+00';")


@pytest.fixture
def interrupt(single, ledger, folder, monkeypatch):
    """Runs CREATE INDEX as the first file, and kills the run before it records the result."""

    async def die(*_):
        raise Killed

    def run(text):
        (folder / "1.sql").write_text(text)
        with monkeypatch.context() as patch:
            patch.setattr(deployment._FileRun, "_wait_for_indexes", die)
            with pytest.raises(Killed):
                asyncio.run(deploy(single, ledger, folder))

    return run


def test_a_definition_that_took_effect_before_a_kill_cannot_change(interrupt, apply, books):
    interrupt("CREATE INDEX u ON t (n)")
    assert "has changed" in apply("CREATE INDEX v ON t (n)", code=4).err
    apply("CREATE INDEX u ON t (n)")
    assert [each.name for each in books.indexes("t")] == ["u"]


def test_a_definition_commits_with_its_record(apply, books):
    apply("ALTER TABLE t ADD n INT")
    record = min(books.history("stele_schema", "1"), key=lambda each: each.seq)
    assert books.block(record.seq - 1)["header"]["tx"] == record.tx


@pytest.mark.parametrize("has_happened", [False, True])
def test_a_definition_that_an_earlier_release_has_begun_runs_once(apply, books, folder, has_happened):
    (folder / "1.sql").write_text("CREATE TABLE u")
    books.create_table("stele_schema")
    effects = msgspec.json.encode([CreateTable("u")]).decode()
    begun = {"hash": read_folder(folder)[0].hashes[1], "seq": books.info().size - 1, "effects": effects}
    books.put("stele_schema", "1", {"file": "1.sql", "done_hash": "", "begun": begun})
    if has_happened:
        books.create_table("u")
    apply("CREATE TABLE u")
    assert books.table("u").state == "active"


def test_a_numbered_file_is_not_skipped(apply, books, folder):
    (folder / "1.sql~").write_text("a backup")
    (folder / "2.psql").write_text("CREATE TABLE second")
    assert "end its name with .sql" in apply("CREATE TABLE first", code=1).err
    (folder / "2.psql").rename(folder / "2.sql")
    assert "warning" not in apply("CREATE TABLE first").err
    assert {"first", "second"} <= {each.name for each in books.tables()}


def test_a_transaction_of_a_file_defines_all_or_nothing(apply, books):
    text = "BEGIN; CREATE TABLE u (n int UNIQUE); INSERT INTO u VALUES (1), ({}); COMMIT"
    assert "u_n_key" in apply(POSTGRES + text.format(1), code=1).err
    assert "u" not in {each.name for each in books.tables()}
    apply(POSTGRES + text.format(2))
    assert sorted(books.query("SELECT VALUE n FROM u")) == [1, 2]
