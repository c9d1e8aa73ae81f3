"""The tables of typed_tables.py in a real store, with random keys, indexes, erasures and a past."""

from copy import deepcopy

from node.ledger.transaction import Transaction
from stele.format.canonical import canonicalize
from stele.query.postgres.statement import plan
from stele.query.syntax.schema import Table
from stele.rules.documents import rules_of
from stele.rules.keys import derived_key
from storage.commands import BuildIndex, CreateSqlTable, Erase
from tests.query.typed_expressions import IN_POSTGRES
from tests.query.typed_tables import FIELDS, VALUES
from tests.storage.driver import LEDGER, Driver, committed

IDS = {table: next(iter(fields)) for table, fields in FIELDS.items()}
"""The field that is unique in each table, even if the primary key has several."""
PARENTS = {"b": "n", "c": "ref"}
"""The fields that hold `a.no`."""
ROWS = {"a": 9, "b": 30, "c": 16}
UNUSED = "unused"
"""A table that no statement reads."""

_KEYS = {
    "a": [("no",)],
    "b": [("bid",), ("bid",), ("bid",), ("n", "bid")],
    "c": [("cid",), ("ref", "cid"), ("tag", "cid"), ("tag", "ref", "cid")],
}
_WRONG = ("7", "x", 2.5, True, [1], {"n": 1})


def columns_of(table):
    return ", ".join(f"{name} {IN_POSTGRES.get(kind, kind)}" for name, kind in FIELDS[table].items())


class KeyedTables:
    """`now` and `past` hold the visible documents by table and key, `past` those of block `past_seq`.

    Unless the tables are declared, some of their values have a wrong type.
    """

    def __init__(self, path, dice, *, is_declared):
        self.driver, self.dice, self.is_declared = Driver(path), dice, is_declared
        self.driver.create(UNUSED)
        self.keys = {table: dice.choice(each) for table, each in _KEYS.items()}
        self.definitions, self._declarations, self._erased = [], {}, set()
        self._is_deferred = dice.random() < 0.5
        self.now, self.past = {table: {} for table in FIELDS}, {table: {} for table in FIELDS}
        for table in FIELDS:
            self._create(table)
            numbers = range(0 if table == "c" and dice.random() < 0.1 else ROWS[table])
            self._commit([(table, *self._row(table, each, self.now)) for each in numbers])
        self.past, self.past_seq = deepcopy(self.now), self.view().seq
        for _ in range(8):
            self.change()
        for table in dice.sample([*FIELDS], dice.choice((0, 1, 3))):
            self._erase(table)

    def view(self):
        return self.driver.store.view(LEDGER)

    def change(self):
        """Commit one random change."""
        self._commit([self._changed(self.now, may_dangle=False)])

    def transaction(self):
        """An open transaction with some writes, and the documents that it sees."""
        transaction, seen = Transaction(self.view()), deepcopy(self.now)
        for _ in range(self.dice.choice((0, 1, 4, 8))):
            table, key, document = change = self._changed(seen, may_dangle=self._is_deferred)
            transaction.write(table, key, None if document is None else canonicalize(document))
            _apply(seen, *change)
        return transaction, seen

    def _create(self, table):
        dice, driver = self.dice, self.driver
        parts = [columns_of(table), f"PRIMARY KEY ({', '.join(self.keys[table])})"]
        if table == "b" and dice.random() < 0.7:
            parts[0] = parts[0].replace(" n INT", " n INT NOT NULL")
        if table in PARENTS and dice.random() < 0.8:
            deferred = " DEFERRABLE INITIALLY DEFERRED" * self._is_deferred
            parts.append(f"FOREIGN KEY ({PARENTS[table]}) REFERENCES a{deferred}")
        self.definitions.append(f"CREATE TABLE {table} ({', '.join(parts)})")
        (step,) = plan(self.definitions[-1], self._schemas()).schema_change.steps
        self._declarations[table] = step.declaration
        origin = driver.random_bytes(16), driver.tick(), "tester", driver.random_bytes(32)
        declared = CreateSqlTable(LEDGER, table, *origin, b"", step.declaration, False, step.sql)
        committed(driver.one(declared if self.is_declared else driver.create_table(table)))
        others, share = [*FIELDS[table]][1:], dice.choice((0.3, 0.7, 0.9))
        indexed = [(each,) for each in others if dice.random() < share]
        for fields in [*indexed, tuple(dice.sample(others, 2)), (dice.choice(others), IDS[table])]:
            self.definitions.append(f"CREATE INDEX ON {table} ({', '.join(fields)})")
            created = committed(driver.one(driver.create_index(table, "_".join((table, *fields)), *fields)))
            driver.apply(BuildIndex(LEDGER, table, created.seq))

    def _schemas(self):
        return [Table.new(name, each) for name, each in self._declarations.items()]

    def _row(self, table, number, seen):
        """A key and its document. The few values of each type make many ties."""
        dice, declaration = self.dice, self._declarations[table]
        document = {}
        for field in declaration.fields:
            values = VALUES[field.type]
            if field.name == IDS[table]:
                values = [number]
            elif field.name == PARENTS.get(table):
                values = [each["no"] for each in seen["a"].values()][1:]  # One parent has no child.
            elif field.type == "DECIMAL":
                values = [each for each in values if len(each.partition(".")[2].rstrip("0")) <= field.scale]
            if field.not_null or dice.random() < 0.85:
                document[field.name] = dice.choice(values)
            elif dice.random() < 0.5:
                document[field.name] = None
        document = rules_of(declaration).stored(document)
        key = derived_key([document[each] for each in self.keys[table]])
        if not self.is_declared and dice.random() < 0.06:
            document[dice.choice([*FIELDS[table]][1:])] = dice.choice(_WRONG)
        return key, document

    def _changed(self, seen, *, may_dangle):
        """An insert, update or delete, as (table, key, document or None). `may_dangle` lets parents go."""
        table = self.dice.choice("abbc")
        by_number = {each[IDS[table]]: key for key, each in seen[table].items()}
        number = self.dice.choice(
            [each for each in range(ROWS[table] + 3) if (table, each) not in self._erased]
        )
        key, document = self._row(table, number, seen)
        if number not in by_number:
            return table, key, document
        if key != by_number[number] or (self.dice.random() < 0.3 and (may_dangle or table != "a")):
            return table, by_number[number], None
        return table, key, document

    def _commit(self, changes):
        driver = self.driver
        operations = [
            driver.delete(table, key) if each is None else driver.put(table, key, each)
            for table, key, each in changes
        ]
        if operations:
            committed(driver.one(driver.transact(*operations)))
        for each in changes:
            _apply(self.now, *each)

    def _erase(self, table):
        """Erase a document. Its children stay, although a foreign key names it."""
        driver = self.driver
        for key in self.dice.sample([*self.now[table]], min(1, len(self.now[table]))):
            origin = driver.random_bytes(16), driver.tick(), "tester"
            committed(driver.one(Erase(LEDGER, table, key, None, "asked", *origin)))
            self._erased.add((table, self.now[table].pop(key)[IDS[table]]))
            self.past[table].pop(key, None)


def _apply(tables, table, key, document):
    if document is None:
        del tables[table][key]
    else:
        tables[table][key] = document
