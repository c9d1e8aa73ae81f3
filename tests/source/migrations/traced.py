"""A table whose history a trigger also records, while it loses and changes keys and gains secrets.

`id` and `code` have the same few values, so that the keys of different rows collide. `mark` names a row.
"""

# ruff: noqa: S608

import itertools
from collections import defaultdict

import msgspec

from stele.format.names import table_name
from stele.verify import shape
from tests.source.migrations.schema import ROLE, SECRET
from tests.source.migrations.steps import Transaction

TABLE = "traced"
CREATE = [
    "CREATE TABLE traced (id int PRIMARY KEY, code int NOT NULL, mark int, v int)",
    f"ALTER TABLE traced OWNER TO {ROLE}",
    "INSERT INTO traced SELECT n, (n + 1) % 6, n, 0 FROM generate_series(0, 5) n",
    "CREATE SCHEMA audit",
    "CREATE TABLE audit.events (n serial, xid bigint, mark int, v int, is_due bool)",
    """CREATE FUNCTION audit.note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO audit.events VALUES (DEFAULT, txid_current(), coalesce(NEW.mark, OLD.mark), NEW.v,
            current_setting('audit.is_due')::bool);
        RETURN NULL;
    END $$""",
    "CREATE TRIGGER note AFTER INSERT OR UPDATE OR DELETE ON traced "
    "FOR EACH ROW EXECUTE FUNCTION audit.note()",
]
_KEYS = ("id", "code", "id, code", "code, id")


class Tracer:
    """Makes the table's steps. A change `is_due` if the ledger must have it as a transaction."""

    def __init__(self, chance):
        self._chance, self._numbers = chance, itertools.count(6)
        self._rows = {n: (n, (n + 1) % 6) for n in range(6)}
        self._reserved = []
        self._columns = [f"password_hash text DEFAULT '{SECRET}'", "api_token text DEFAULT 'plain'"]
        chance.shuffle(self._columns)

    def among(self, steps):
        """The steps of a round, with those of this table in between."""
        own = [Transaction(each) for each in self._round()]
        turns = [iter(own)] * len(own) + [iter(steps[1:])] * len(steps[1:])
        self._chance.shuffle(turns)
        return [steps[0], *map(next, turns)]

    def _round(self):
        choice = self._chance.choice
        identity, migration = choice(["FULL", "DEFAULT"]), choice(["none", "change", "change", "lose"])
        drop, add = "CALL drop_key('traced')", f"ALTER TABLE traced ADD PRIMARY KEY ({choice(_KEYS)})"
        yield [f"ALTER TABLE traced REPLICA IDENTITY {identity}"]
        yield from self._writes()
        if self._columns:
            yield [f"ALTER TABLE traced ADD {self._columns.pop()}"]
        if migration == "lose":
            # The stream may lack a delete and an insert. With the same key, they would look like an update.
            self._reserved = [*self._rows.values()]
            yield ["ALTER TABLE traced REPLICA IDENTITY FULL", drop]
            yield from self._writes(has_puts=False, has_deletes=False)
            yield [add]
        elif migration == "change":
            yield [drop, add]
        yield from self._writes(has_puts=migration != "lose", has_deletes=migration == "none")
        self._reserved = []

    def _writes(self, *, has_puts=True, has_deletes=True):
        choice, rows, mark = self._chance.choice, self._rows, next(self._numbers)
        del rows[deleted := choice([*rows])]
        yield [f"SET audit.is_due = {has_deletes}", f"DELETE FROM traced WHERE mark = {deleted}"]
        taken = zip(*rows.values(), *self._reserved, strict=True)
        rows[mark] = [choice(sorted({*range(8)} - {*used})) for used in taken]
        if self._reserved:
            self._reserved.append(rows[mark])
        due = f"SET audit.is_due = {has_puts}"
        yield [due, f"INSERT INTO traced VALUES ({rows[mark][0]}, {rows[mark][1]}, {mark}, 0)"]
        yield [due, f"UPDATE traced SET v = v + 1 WHERE mark % 2 = {choice([0, 1])}"]


def check(database, ledger):
    """Each row has the trigger's changes in order, and no others."""
    found, expected = _streamed(ledger), defaultdict(list)
    for xid, mark, value, is_due in database.sql("SELECT xid, mark, v, is_due FROM audit.events ORDER BY n"):
        if is_due or (xid, value) in found.get(mark, ()):
            expected[mark].append((xid, value))
    for mark in found | expected:
        assert found[mark] == expected[mark], f"row {mark} has {found[mark]}, the trigger {expected[mark]}"


def _streamed(ledger):
    """The transactions and values of each row. A delete has no value."""
    changes = []
    for key in {
        each.leaf.key
        for block in _blocks(ledger)
        for each in block.revisions
        if table_name(each.leaf.table) == TABLE
    }:
        before = None
        for each in reversed([*ledger.history(TABLE, key, verify=False)]):
            if xid := each.context.get("xid"):
                mark = (each.data or before)["mark"]
                assert not before or before["mark"] == mark, f"{each.data} replaces another row, {before}"
                changes.append((each.seq, mark, xid, each.data and each.data["v"]))
            before = each.data
    found = defaultdict(list)
    for _, mark, xid, value in sorted(changes, key=lambda each: each[0]):
        found[mark].append((xid, value))
    return found


def _blocks(ledger):
    return [msgspec.json.decode(line, type=shape.Block) for line in [*ledger.export()][1:]]
