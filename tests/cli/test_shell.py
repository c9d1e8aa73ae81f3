"""`stele shell`, at a terminal and with a script."""

from __future__ import annotations

import json
import stat
import urllib.request
from pathlib import Path

import pytest

from stele.client.queries.script import is_complete, steps_of
from tests.cli.conftest import Stele, start
from tests.cli.terminal import Terminal
from tests.client.conftest import url_of
from tests.cluster.cluster import Cluster
from tests.waiting import eventually

pytestmark = pytest.mark.system

TIMEOUT_S = 60


@pytest.fixture
def cars(stele: Stele, ledger: str) -> str:
    """A ledger with two documents in table "t"."""
    for key, document in (("vin-1", {"make": "Saab", "year": 1998}), ("vin-2", {"make": "Volvo"})):
        assert stele("document", "put", ledger, "t", key, json.dumps(document)).code == 0
    return ledger


def enter(terminal: Terminal, ledger: str, typed: str) -> None:
    """Type something once the shell asks for it."""
    terminal.until(f"\n{ledger}>")
    terminal.type(typed)


def answer(terminal: Terminal, ledger: str, typed: str, shown: str) -> None:
    """Type a line once the shell asks for one, and wait for its answer."""
    enter(terminal, ledger, typed)
    terminal.until(shown)


def test_a_session_at_a_terminal(cars: str, tmp_path: Path) -> None:
    state = {"STELE_STATE_DIR": str(tmp_path), "PAGER": ""}
    with Terminal("shell", cars, **state) as terminal:
        enter(terminal, cars, "sel\t")
        terminal.until_line("select")
        terminal.type(" make, year\r")
        terminal.until("\n...")
        terminal.type("FROM t ORDER BY make;\r")
        assert "Saab" in terminal.until("(2 rows)")
        answer(terminal, cars, " SELECT 'secret';\r", "(1 row)")
        answer(terminal, cars, "\\history vin-1\r", '"Saab"')
        answer(terminal, cars, "\\verify vin-2\r", "proved as of block")
        answer(terminal, cars, "SELECT * FORM t;\r", "did you mean FROM?")
        enter(terminal, cars, "\\qu\t")
        terminal.until_line("\\quit")
        terminal.type("\r")
        assert terminal.ended() == 0
    history = tmp_path / "shell-history"
    assert stat.S_IMODE(history.stat().st_mode) == 0o600
    assert "secret" not in history.read_text()
    with Terminal("shell", cars, **state) as terminal:
        enter(terminal, cars, "\x1b[A" * 5)
        terminal.until_line("FROM t ORDER BY make;")
        terminal.type("\x03")
        enter(terminal, cars, "\x04")
        assert terminal.ended() == 0


def test_ctrl_c_ends_the_query_and_not_the_shell(single: Cluster, cars: str, tmp_path: Path) -> None:
    def is_answering() -> bool:
        with urllib.request.urlopen(url_of(single) + "/metrics", timeout=TIMEOUT_S) as metrics:  # noqa: S310
            return b"stele_http_requests_in_flight 2.0" in metrics.read()

    tables = ", ".join(f"t AS t{number}" for number in range(40))
    with Terminal("shell", cars, STELE_STATE_DIR=str(tmp_path)) as terminal:
        enter(terminal, cars, f"SELECT COUNT(*) FROM {tables};\r")  # noqa: S608
        eventually(is_answering, "the query runs")
        terminal.type("\x03")
        answer(terminal, cars, "SELECT 7 AS seven;\r", "(1 row)")
        eventually(lambda: not is_answering(), "the query has ended")
        enter(terminal, cars, "\x04")
        assert terminal.ended() == 0


@pytest.mark.extended
def test_a_transaction_shows_in_the_prompt(stele: Stele, cars: str, tmp_path: Path) -> None:
    with Terminal("shell", cars, STELE_STATE_DIR=str(tmp_path), PAGER="") as terminal:
        enter(terminal, cars, "BEGIN;\r")
        terminal.until(f"\n{cars} (transaction)>")
        terminal.type("SELECT make FROM t WHERE year = 1998;\r")
        terminal.until("Saab")
        assert stele("document", "put", cars, "t", "vin-1", "{}").code == 0
        terminal.until(f"\n{cars} (transaction)>")
        terminal.type("COMMIT;\r")
        answer(terminal, cars, "ROLLBACK;\r", "no transaction is open")


@pytest.mark.extended
def test_long_output_goes_through_the_pager(cars: str, tmp_path: Path) -> None:
    with Terminal("shell", cars, STELE_STATE_DIR=str(tmp_path), PAGER="sed s/^/paged/") as terminal:
        many = "SELECT VALUE 1 FROM t AS a, t AS b, t AS c, t AS d, t AS e, t AS f;\r"
        answer(terminal, cars, many, "paged(64 rows)")
        answer(terminal, cars, "SELECT 1;\r", "\n(1 row)")


def test_a_script_from_a_pipe(stele: Stele, cars: str) -> None:
    script = r"""
        -- What there is; with a semicolon in a comment, and one in a text.
        \output csv
        \tables
        \d t
        SELECT make, ';' AS text
          FROM t ORDER BY make; SELECT VALUE 1;
        \explain SELECT * FROM t
        \output json
        \as-of 2
        SELECT make FROM t"""
    assert stele("index", "create", cars, "t", "year").code == 0
    ended = start("shell", cars)
    out, err = ended.communicate(script.encode(), TIMEOUT_S)
    assert (ended.returncode, err) == (0, b"")
    assert out.decode().splitlines() == [
        "name,state,created_seq,id",
        "t,active,1,t@1",
        "field,types,documents,indexes",
        "make,text,2 of 2,",
        "year,number,1 of 2,by_year",
        "make,text",
        "Saab,;",
        "Volvo,;",
        "_1",
        "1",
        "step",
        "SCAN t",
        "[",
        '{"make":"Saab"}',
        "]",
    ]


def test_a_script_writes_in_a_transaction(stele: Stele, cars: str, tmp_path: Path) -> None:
    script = tmp_path / "s.sql"
    found = "SELECT make FROM t BY id WHERE id = 'vin-3';"
    script.write_text(f"BEGIN; INSERT INTO t VALUE {{'make': 'Tatra'}} AT 'vin-3'; {found} ROLLBACK; {found}")
    undone = stele("shell", cars, "-f", script, "-o", "csv")
    assert (undone.code, undone.out.split()) == (0, ["documentId", "vin-3", "make", "Tatra", "make"])
    script.write_text(script.read_text().replace("ROLLBACK", "COMMIT"))
    assert "committed as block" in stele("shell", cars, "-f", script).err
    assert stele("document", "get", cars, "t", "vin-3", "-o", "json").json["data"] == {"make": "Tatra"}


def test_a_script_ends_at_its_first_error(stele: Stele, cars: str, tmp_path: Path) -> None:
    script = tmp_path / "s.sql"
    for failing, code, said in (
        ("SELECT * FROM nothing;", 1, "there is no table 'nothing'"),
        ("\\history nobody", 3, "no table has a document 'nobody'"),
        ("\\output xml", 2, "table, json, csv"),
        ("\\nonsense", 2, "\\help lists them"),
        ("BEGIN; COMMIT; COMMIT;", 2, "no transaction is open"),
    ):
        script.write_text(f"SELECT 1;\n\n{failing}\nSELECT 2;\n")
        ended = stele("shell", cars, "-f", script)
        assert (ended.code, ended.out) == (code, "_1\n1\n")
        assert ended.err.startswith(f"stele: {script}, line 3: ")
        assert said in ended.err
    assert stele("shell", "nothing", "-f", script).code == 3
    script.write_text("BEGIN")
    left_open = stele("shell", cars, "-f", script)
    assert (left_open.code, "end it with COMMIT" in left_open.err) == (2, True)


def test_statements_end_with_a_semicolon_that_is_none_of_their_text() -> None:
    text = "SELECT ';' -- ;\n;;\n/* ; */ \\no\n; SELECT \"a;\nb\"\n"
    assert [(step.text, step.line) for step in steps_of(text.splitlines(keepends=True))] == [
        ("SELECT ';' -- ;", 1),
        ("\\no", 3),
        ('SELECT "a;\nb"', 4),
    ]
    for typed in ("", "\\d t", "SELECT 1;", "SELECT 1; -- done"):
        assert is_complete(typed)
    for typed in ("SELECT 1", "SELECT ';", "SELECT 1; SELECT", "SELECT 1 /* ;"):
        assert not is_complete(typed)


@pytest.mark.parametrize(
    "script",
    [
        "BEGIN TRANSACTION\nDELETE FROM t WHERE year = 1998;\nDELETE FROM t;\nCOMMIT;",
        "BEGIN; COMMIT\nDELETE FROM t;",
        "BEGIN READ ONLY; DELETE FROM t; COMMIT;",
        "BEGIN; ROLLBACK TO SAVEPOINT s; DELETE FROM t; ROLLBACK;",
        "BEGIN; COMMIT AND CHAIN; DELETE FROM t; ROLLBACK;",
    ],
)
def test_no_part_of_a_statement_is_ignored(stele: Stele, cars: str, tmp_path: Path, script: str) -> None:
    file = tmp_path / "script.sql"
    file.write_text(script)
    assert stele("shell", cars, "--file", file).code == 2
    assert stele("query", cars, "SELECT VALUE COUNT(*) FROM t", "-o", "json").json == [2]


def test_texts_in_a_script_keep_their_line_ends(stele: Stele, cars: str, tmp_path: Path) -> None:
    file = tmp_path / "script.sql"
    file.write_bytes(b"-- first\r\\timing\r\nBEGIN WORK;\r\nSELECT VALUE 'a\r\nb\rc';\r\nCOMMIT;\r\n")
    assert stele("shell", cars, "--file", file, "-o", "json").json == ["a\r\nb\rc"]


def test_the_words_of_other_shells(stele: Stele, cars: str, tmp_path: Path) -> None:
    script = tmp_path / "script.sql"

    def run(text: str) -> str:
        script.write_text(text)
        finished = stele("shell", cars, "--file", script, "--output", "csv")
        assert finished.code == 0, finished.err
        return finished.out

    assert run("help\n") == run("HELP;") == run("\\?") == run("\\help") != ""
    assert run("\\dt") == run("\\dt;") == run("\\d") == run("\\tables") != ""
    assert run("exit\nnonsense;") == run("\\q\nnonsense;") == ""
    assert run("BEGIN; DELETE FROM t; ABORT;\nSELECT COUNT(*) AS\nhelp\nFROM t").endswith("help\n2\n")
    assert is_complete("help")
    assert not is_complete("SELECT\nhelp")
