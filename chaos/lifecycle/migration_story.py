"""Four migrations that make every kind of change, and what the ledger must answer after each."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from chaos.model.exchange import Wrong

Post = Callable[[str, dict[str, Any]], Any]
"""Sends a body to a path below the ledger's, and returns the JSON of the response, even of a problem."""


class Migration(NamedTuple):
    """One transaction. Afterwards, each query has its rows, and each refused statement its SQLSTATE."""

    statements: str
    rows: Mapping[str, str]
    refused: Mapping[str, str]


MIGRATIONS = (
    Migration(
        """CREATE TABLE draft (id serial PRIMARY KEY, title text);
        ALTER TABLE draft RENAME TO teams;
        ALTER TABLE teams RENAME title TO name;
        INSERT INTO teams (name) VALUES ('red'), ('blue'), ('green');
        CREATE TABLE players (id int PRIMARY KEY, team int REFERENCES teams ON DELETE CASCADE, mail text);
        INSERT INTO players VALUES (1, 1, 'p1@x'), (2, 1, 'p2@x'), (3, 2, 'p3@x'), (4, 3, 'p4@x');
        CREATE INDEX by_team ON players (team);
        UPDATE players SET team = 2 WHERE id = 4;
        CREATE TABLE fans (id int PRIMARY KEY, team int REFERENCES teams ON DELETE SET NULL);
        CREATE TABLE scores (id int PRIMARY KEY);
        INSERT INTO fans VALUES (7, 1), (8, 2);
        INSERT INTO scores VALUES (1)""",
        {
            "SELECT id, name FROM teams": "1 red, 2 blue, 3 green",
            "SELECT id, mail FROM players WHERE team = 2": "3 p3@x, 4 p4@x",
            "SELECT * FROM scores": "1",
        },
        {"INSERT INTO fans VALUES (9, 9)": "23503"},
    ),
    Migration(
        """DROP TABLE scores;
        CREATE TABLE scores (id int PRIMARY KEY, goals int);
        INSERT INTO scores VALUES (2, 20);
        ALTER TABLE players RENAME mail TO email;
        ALTER INDEX by_team RENAME TO of_team;
        ALTER TABLE teams RENAME TO clubs;
        ALTER TABLE fans RENAME TO spare;
        ALTER TABLE scores RENAME TO fans;
        ALTER TABLE spare RENAME TO scores;
        INSERT INTO scores VALUES (9, 3)""",
        {
            "SELECT name FROM clubs": "blue, green, red",
            "SELECT id, email FROM players WHERE team = 1": "1 p1@x, 2 p2@x",
            "SELECT id, goals FROM fans": "2 20",
            "SELECT id, team FROM scores": "7 1, 8 2, 9 3",
        },
        {"INSERT INTO scores VALUES (10, 9)": "23503", "SELECT * FROM teams": "42P01"},
    ),
    Migration(
        """ALTER TABLE players ADD level int NOT NULL DEFAULT 5;
        CREATE INDEX by_level ON players (level) INCLUDE (id);
        UPDATE players SET level = 6 WHERE id = 2;
        ALTER TABLE clubs ADD land text DEFAULT 'nl';
        CREATE UNIQUE INDEX one_name ON clubs (land, name);
        ALTER TABLE players DROP email;
        ALTER TABLE players ADD mail text;
        UPDATE players SET mail = 'new@x' WHERE id = 3;
        CREATE TABLE games (starts time PRIMARY KEY, lasts interval, host text, fee int);
        INSERT INTO games VALUES ('9:30', '90 minutes', '::0:1', 5);
        ALTER TABLE games ALTER host TYPE inet USING host::inet,
            ALTER fee TYPE decimal(65, 30) USING fee / 2.0;
        CREATE UNIQUE INDEX one_mail ON players (lower(mail)) WHERE level = 5;
        CREATE TYPE medal AS ENUM ('silver', 'gold');
        CREATE TABLE prizes (id int PRIMARY KEY, won medal DEFAULT 'gold');
        INSERT INTO prizes VALUES (1, 'silver'), (2, DEFAULT);
        CREATE TABLE kits (id int PRIMARY KEY, code text UNIQUE);
        CREATE TABLE bibs (id int PRIMARY KEY, kit text REFERENCES kits (code));
        INSERT INTO kits VALUES (1, 'home');
        INSERT INTO bibs VALUES (1, 'home');
        COMMENT ON TABLE clubs IS 'the league';
        COMMENT ON COLUMN players.level IS 'from 1 to 9'""",
        {
            "SELECT * FROM players": "1 1 5 None, 2 1 6 None, 3 2 5 new@x, 4 2 5 None",
            "SELECT id FROM players WHERE level = 5": "1, 3, 4",
            "SELECT min(won), enum_range(NULL::medal) FROM prizes": "silver {silver,gold}",
            "SELECT id FROM clubs WHERE land = 'nl' AND name = 'red'": "1",
            "SELECT starts + lasts, host, scale(fee) FROM games": "11:00:00 ::1 30",
        },
        {"INSERT INTO clubs VALUES (9, 'red')": "23505", "UPDATE players SET level = NULL": "23502"},
    ),
    Migration(
        """DELETE FROM clubs WHERE id = 1;
        TRUNCATE fans;
        ALTER TYPE medal ADD VALUE 'tin' BEFORE 'silver';
        ALTER TYPE medal RENAME TO award;
        INSERT INTO prizes VALUES (3, 'tin');
        SELECT setval(pg_get_serial_sequence('clubs', 'id'), 500);
        ALTER TABLE clubs RENAME name TO title;
        INSERT INTO clubs (title) VALUES ('red')""",
        {
            "SELECT id > 500, title, land FROM clubs": "f blue nl, f green nl, t red nl",
            "SELECT id FROM players WHERE level = 5": "3, 4",
            "SELECT id FROM players WHERE level + 0 = 5": "3, 4",
            "SELECT id FROM players WHERE lower(mail) = 'new@x'": "3",
            "SELECT id, team FROM scores": "7 None, 8 2, 9 3",
            "SELECT * FROM fans": "",
            "SELECT id FROM prizes WHERE won < 'gold'::award": "1, 3",
        },
        {
            "INSERT INTO clubs VALUES (9, 'blue')": "23505",
            "INSERT INTO players VALUES (9, 1)": "23503",
            "INSERT INTO bibs VALUES (2, 'away')": "23503",
            "UPDATE kits SET code = 'away'": "23503",
            "UPDATE players SET mail = 'NEW@x' WHERE id = 4": "23505",
        },
    ),
)


def commit(post: Post, statements: str) -> int:
    """Runs statements as one transaction, and returns its last block. Raises Wrong."""
    session = f"sessions/{post('sessions', {})['session']}"
    for each in statements.split(";"):
        if "rows" not in (answer := post(f"{session}/query", {"statement": each, "dialect": "postgres"})):
            raise Wrong(f"{each}: {answer}")
    if "seq" not in (answer := post(f"{session}/commit", {})):
        raise Wrong(f"the commit: {answer}")
    return int(answer["seq"])


def outcome(post: Post, statement: str, query: str = "") -> str:
    """The sorted rows of a statement as one text, or its SQLSTATE."""
    answer = post(f"query{query}", {"statement": statement, "dialect": "postgres"})
    if "rows" not in answer:
        return str(answer.get("sqlstate", answer))
    return ", ".join(sorted(" ".join(map(str, each)) for each in answer["rows"]))


def wrong_answers(post: Post, seqs: Sequence[int]) -> Iterator[str]:
    """Asks about the past and the present of a ledger whose migrations have ended in the blocks `seqs`."""
    past = [(each.rows, f"?as_of_seq={seq}") for each, seq in zip(MIGRATIONS, seqs, strict=False)]
    last = MIGRATIONS[len(seqs) - 1]
    for answers, query in [*past, (last.rows, ""), (last.refused, "")]:
        for statement, wanted in answers.items():
            if (found := outcome(post, statement, query)) != wanted:
                yield f"{statement} {query}: found {found!r}, expected {wanted!r}"
