"""Seeded random migrations on filled tables, which a gateway must answer as PostgreSQL does.

Each statement is made up from PostgreSQL's catalogue, and from few names, so that names are used again.
"""

# ruff: noqa: S608

import itertools
from collections import Counter

from tests.gateway.frontend import errors, rows

TABLES, COLUMNS, INDEXES = ("ta", "tb", "tc", "td"), ("a", "b", "c", "d", "e"), ("ia", "ib", "ic", "id", "ie")
VALUES = {
    "integer": ("0", "1", "2", "3", "4", "5", "NULL"),
    "text": ("''", "'x'", "'y'", "'z'", "NULL"),
    "boolean": ("true", "false", "NULL"),
    "numeric": ("1.50", "2.00", "NULL"),
    "inet": ("'9.0.0.1'", "'10.0.0.1/32'", "'10.0.0.1'", "NULL"),
    "USER-DEFINED": ("'sad'", "'ok'", "NULL"),
    "date": ("'2020-01-02'", "'2021-03-04'", "NULL"),
}
TYPES = ("mood", "integer", "integer", "integer", "text", "boolean", "numeric(6,2)", "date", "inet")
ACTIONS = ("NO ACTION", "RESTRICT", "CASCADE", "CASCADE", "SET NULL")
SCHEMA = (
    "CREATE TYPE mood AS ENUM ('sad', 'ok')",
    "CREATE TABLE ta (k int PRIMARY KEY, a text, b int)",
    "CREATE TABLE tb (k int PRIMARY KEY, a int REFERENCES ta ON DELETE CASCADE, b int UNIQUE)",
    "INSERT INTO ta VALUES (0, 'x', 1), (1, 'y', NULL), (2, 'x', 2), (3, NULL, 2)",
    "INSERT INTO tb VALUES (0, 0, 1), (1, 0, 2), (2, 1, NULL), (3, NULL, 3)",
)

OWN = "c.relnamespace = 'public'::regnamespace AND c.relname IN ('ta', 'tb', 'tc', 'td')"
OF_COLUMNS = (
    "SELECT table_name, column_name, data_type, is_nullable = 'YES', "
    "nullif(column_default, 'NULL::numeric') "  # PostgreSQL lists DEFAULT NULL of a numeric(6,2).
    "FROM information_schema.columns WHERE table_schema = 'public' ORDER BY table_name, ordinal_position"
)
OF_INDEXES = "SELECT tablename, indexname, indexdef FROM pg_indexes WHERE schemaname = 'public' ORDER BY 1, 2"
OF_CONSTRAINTS = (
    "SELECT c.relname, conname, pg_get_constraintdef(k.oid) "
    f"FROM pg_constraint k JOIN pg_class c ON c.oid = k.conrelid WHERE {OWN} ORDER BY 1, 2"
)
OF_COMMENTS = (
    "SELECT c.relname, attname, obj_description(c.oid, 'pg_class'), col_description(c.oid, attnum) "
    f"FROM pg_attribute JOIN pg_class c ON c.oid = attrelid WHERE {OWN} AND attnum > 0 AND NOT attisdropped "
    "ORDER BY 1, 2"
)

DEFINITIONS = {
    "CREATE TABLE {new_table} (k int PRIMARY KEY, a {type}, b int {references})": 5,
    "CREATE TABLE {new_table} (k int PRIMARY KEY, a int UNIQUE, c int REFERENCES {new_table} {action})": 2,
    "DROP TABLE {table} {cascade}": 1,
    "TRUNCATE {table} {cascade}": 0.5,
    "ALTER TABLE {table} RENAME TO {new_table}": 3,
    "ALTER TABLE {table} ADD {new_column} {type}": 2,
    "ALTER TABLE {table} ADD {new_column} {type} DEFAULT {default} {not_null}": 6,
    "ALTER TABLE {table} ADD {new_column} int DEFAULT 1 {references}": 1,
    "ALTER TABLE {table} DROP {column} {cascade}": 4,
    "ALTER TABLE {table} RENAME {column} TO {new_column}": 4,
    "ALTER TABLE {table} ALTER {column} SET NOT NULL": 1,
    "ALTER TABLE {table} ALTER {column} DROP NOT NULL": 2,
    "ALTER TABLE {table} ALTER {column} SET DEFAULT {value}": 1,
    "ALTER TABLE {table} ALTER {column} DROP DEFAULT": 2,
    "ALTER TABLE {table} ALTER {column} TYPE {type}": 2,
    "ALTER TABLE {table} ALTER {column} DROP DEFAULT, ALTER {column} TYPE {type} USING {column}::{type}": 3,
    "ALTER TABLE {table} ALTER {column} TYPE {type} USING CASE {key} WHEN {k} THEN {default}::{type} END": 2,
    "ALTER TABLE {table} ADD UNIQUE ({column})": 1,
    "ALTER TABLE {table} ADD CHECK ({column} IS NOT NULL OR {key} < 6)": 1,
    "ALTER TABLE {table} ADD FOREIGN KEY ({number}) {references}": 3,
    "ALTER TABLE {table} ADD FOREIGN KEY ({number}) REFERENCES tb (b) {action}": 2,
    "ALTER TABLE {table} DROP CONSTRAINT {constraint}": 2,
    "ALTER TABLE {table} RENAME CONSTRAINT {constraint} TO {new_index}": 1,
    "CREATE INDEX {new_index} ON {table} ({column})": 3,
    "CREATE INDEX {new_index} ON {table} ({column} DESC)": 1,
    "CREATE UNIQUE INDEX {new_index} ON {table} ({column})": 1,
    "CREATE UNIQUE INDEX {new_index} ON {table} ({number}) WHERE {column} IS NULL": 1,
    "CREATE INDEX {new_index} ON {table} ({column}) WHERE {number} > 1": 0.5,
    "CREATE INDEX {new_index} ON {table} ({column}) INCLUDE ({number})": 0.5,
    "ALTER INDEX {index} RENAME TO {new_index}": 1,
    "DROP INDEX {index}": 2,
    "ALTER TYPE mood ADD VALUE '{note}' BEFORE 'ok'": 1,
    "COMMENT ON TABLE {table} IS '{note}'": 0.5,
    "COMMENT ON COLUMN {table}.{column} IS '{note}'": 1,
}
WRITES = {
    "INSERT INTO {table} VALUES ({row}) RETURNING *": 8,
    "INSERT INTO {table} ({key}) VALUES ({k}) ON CONFLICT DO NOTHING": 8,
    "UPDATE {table} SET {column} = {value} WHERE {key} = {k} RETURNING *": 8,
    "UPDATE {table} SET {column} = {value} WHERE {column} IS NULL": 2,
    "UPDATE {table} SET {key} = {k} WHERE {key} = 2": 1,
    "DELETE FROM {table} WHERE {key} = {k}": 6,
    "DELETE FROM {table} WHERE {column} = {value}": 1,
    "SELECT {key} FROM {table} WHERE {column} = {value} ORDER BY 1": 3,
    "SELECT 1 / 0": 0.5,
}
STEPS = DEFINITIONS | WRITES
DEFINING = ("CREATE", "ALTER", "DROP", "COMMENT")
NOT_SUPPORTED, RULE_REFUSED, PENDING_TRIGGERS = "0A000", "55000", "55006"


def answer(client, step):
    found = client.query(step)
    if sqlstates := errors(found):
        # Of several violated constraints, either may be reported.
        return [("E", "ERROR", "23" if sqlstates[0].startswith("23") else sqlstates[0])]
    return [without_own_oids(each) for each in found if each[0] in "TCD"]


def without_own_oids(response):
    """Each database numbers its enums differently."""
    if response[0] != "T":
        return response
    return "T", *[(name, min(oid, 16_384), *rest) for name, oid, *rest in response[1:]]


def texts(responses):
    return [[(each or b"").decode() for each in row] for row in rows(responses)]


class Judge:
    """`ours` and `theirs` are connections to empty databases. `ledger` is the ledger behind `ours`."""

    def __init__(self, ours, theirs, ledger, dice):
        self.ours, self.theirs, self.ledger, self.dice = ours, theirs, ledger, dice
        self.notes = itertools.count()
        self.outcomes = Counter()
        self.log = []
        self.past = []
        """After each commit, its block and the rows of each table."""
        for each in SCHEMA:
            assert not errors(self.both(each))

    def both(self, step):
        """Run a statement in both. If only one supports it, fail it in the other."""
        wanted = answer(self.theirs, step)
        is_refused = errors(wanted) == [PENDING_TRIGGERS]
        found = answer(self.ours, "SELECT 1 / 0" if is_refused else step)
        self.log.append(f"{step};  -- {errors(found)}")
        if errors(found) == ["23"] and not errors(wanted) and step.startswith(DEFINING):
            # Stele checks deferred keys before a definition.
            wanted = answer(self.theirs, "SET CONSTRAINTS ALL IMMEDIATE")
        keeps_referenced_key = errors(found) == [RULE_REFUSED] and " USING " in step
        if is_refused or keeps_referenced_key or errors(found) == [NOT_SUPPORTED]:
            answer(self.theirs, "SELECT 1 / 0")
        else:
            assert found == wanted, "\n".join([*self.log, f"found {found}", f"wanted {wanted}"])
        if not errors(found) and step.startswith("SELECT"):
            self.log.pop()
        return found

    def transaction(self):
        dice, before = self.dice, self._written_seq()
        self.both("BEGIN")
        has_savepoint = has_failed = False
        for _ in range(dice.randrange(1, 12)):
            if dice.random() < (0.2 if has_savepoint else 0.7):
                has_savepoint = bool(self.both("SAVEPOINT s"))
            sqlstates = errors(self.both(self._step()))
            self.outcomes[sqlstates[0] if sqlstates else "done"] += 1
            if has_savepoint and (sqlstates or dice.random() < 0.05):
                self.both("ROLLBACK TO s")
            elif has_failed := bool(sqlstates):
                break
        if not has_failed and dice.random() < 0.4:
            self.compare()
        end = self.both("COMMIT" if dice.random() < 0.9 else "ROLLBACK")
        contents = self.compare()
        if end == [("C", b"COMMIT\0")]:
            self.past.append((self._written_seq(), contents))
        else:
            assert self._written_seq() == before, "a failed migration has left a block"

    def compare(self):
        """Compare the catalogue, and the rows by scan and by each value. Return the rows."""
        for each in (OF_COLUMNS, OF_INDEXES, OF_CONSTRAINTS, OF_COMMENTS):
            assert not errors(self.both(each))
        contents = {}
        for table, columns in self._tables().items():
            contents[table] = self.both(f"SELECT * FROM {table} ORDER BY 1")
            assert not errors(contents[table])
            parts = [
                f"SELECT '{name} = ' || {value}, count(*), min({columns[0][0]}) FROM {table} WHERE {name} "
                + ("IS NULL" if value == "NULL" else f"= {value}")
                for name, kind in columns[1:]
                for value in self.dice.sample(VALUES[kind], 2)
            ]
            assert not errors(self.both("; ".join(parts)))
        return contents

    def check_past(self):
        """Each committed state can still be read, under the names that it had."""
        for seq, contents in self.past:
            for table, wanted in contents.items():
                step = f"SELECT * FROM {table} AS OF SEQ {seq} ORDER BY 1"
                assert answer(self.ours, step) == wanted, "\n".join([*self.log, step])

    def _written_seq(self):
        """The newest block with revisions, which seals lack."""
        since = self.past[-1][0] if self.past else 0
        blocks = self.ledger.blocks(since, verify=False)
        return max([since, *(each["header"]["seq"] for each in blocks if each["revisions"])])

    def _tables(self):
        """(name, type) of each table's columns. The first is the primary key."""
        found = {}
        for table, column, kind, *_ in texts(self.theirs.query(OF_COLUMNS)):
            found.setdefault(table, []).append((column, kind))
        return found

    def _step(self):
        dice, tables = self.dice, self._tables()
        if not tables:
            return SCHEMA[1]
        table = dice.choice([*tables])
        (key, _), *columns = tables[table]
        columns = columns or [("a", "integer")]
        column, kind = dice.choice(columns)
        indexes = [name for _, name, _ in texts(self.theirs.query(OF_INDEXES))]
        constraints = [
            name
            for owner, name, text in texts(self.theirs.query(OF_CONSTRAINTS))
            if owner == table and not text.startswith("PRIMARY")
        ]
        action = f"ON DELETE {dice.choice(ACTIONS)} ON UPDATE {dice.choice(ACTIONS)}"
        deferral = dice.choice(["", "", "DEFERRABLE INITIALLY DEFERRED"])
        new_type, k = dice.choice(TYPES), str(dice.randrange(8))
        [step] = dice.choices([*STEPS], [*STEPS.values()])
        return step.format(
            table=table,
            key=key,
            k=k,
            column=key if "RENAME" in step and dice.random() < 0.2 else column,
            number=dice.choice([name for name, kind in columns if kind == "integer"] or [key]),
            value=dice.choice(VALUES[kind]),
            row=", ".join([k, *(dice.choice(VALUES[kind]) for _, kind in tables[table][1:])]),
            index=dice.choice(indexes or INDEXES),
            # Not the name of an index: only Stele takes a unique index for a constraint.
            constraint=dice.choice(constraints or [f"no_{each}" for each in INDEXES]),
            new_table=self._free(TABLES, tables),
            new_column=self._free(COLUMNS, dict(tables[table])),
            new_index=self._free(INDEXES, [*indexes, *constraints]),
            type=new_type,
            default=dice.choice(VALUES[new_type.partition("(")[0].replace("mood", "USER-DEFINED")]),
            not_null=dice.choice(["", "NOT NULL"]),
            cascade=dice.choice(["", "CASCADE"]),
            action=action,
            references=f"REFERENCES {dice.choice([*tables])} {action} {deferral}",
            note=f"note-{next(self.notes)}",
        )

    def _free(self, names, taken):
        free = [each for each in names if each not in taken]
        return self.dice.choice(free if free and self.dice.random() < 0.95 else names)
