"""Random ledgers: declared, undeclared and half-declared tables, whose documents have differing fields."""

from typing import NamedTuple

# The first field is unique. `city` and `since` are in two tables, so that a subquery can mean either.
DEFINITIONS = {
    "people": "no INT, city STRING, cap DECIMAL(9,2), score FLOAT, ok BOOL, since DATE, tags ARRAY",
    "orders": "num INT, buyer INT, city STRING, qty INT, price DECIMAL(10,2), due DATE, paid TIMESTAMP",
    "notes": "nid INT, buyer INT, memo STRING, fee DECIMAL(6,1), weight FLOAT, since DATE, seen TIMESTAMP",
}
REPORT = "report"
"""An empty, undeclared table that statements insert into."""

VALUES = {
    "INT": (-1, 0, 1, 2, 3, 7),
    "FLOAT": (-1.5, 0.1, 0.2, 0.25, 1, 2.5),
    "DECIMAL": ("-2.5", "0", "0.1", "1", "2.5", "9.5", "100"),
    "STRING": ("", "9", "10", "Bern", "Basel", "bern"),
    "BOOL": (False, True),
    "DATE": ("2025-12-31", "2026-01-31", "2026-02-28", "2026-03-01"),
    "TIMESTAMP": ("2026-01-31T00:00:00Z", "2026-01-31T10:00:00Z", "2026-02-01T00:30:00.5Z"),
    "ARRAY": ([], ["Bern"], ["9", "Basel"]),
}
BLOCKS = ("early", "middle", "late")
"""The blocks that write documents. Some fields are declared between the first two."""


class Field(NamedTuple):
    """`presence` is the share of documents that have it."""

    table: str
    name: str
    type: str
    is_declared: bool
    is_declared_late: bool
    presence: float

    @property
    def kind(self):
        return self.type.partition("(")[0]


class Ledger:
    """`steps` create it, in the form that programs/answers.py takes."""

    def __init__(self, dice):
        self._dice = dice
        self.closed = set()
        self.fields = {table: self._fields(table) for table in DEFINITIONS}
        self.steps = [("statement", f"CREATE TABLE {REPORT}"), *map(self._creation, self.fields)]
        self._write("early", range(4))
        for fields in self.fields.values():
            for each in fields:
                if each.is_declared_late:
                    self.steps.append(("statement", f"ALTER TABLE {each.table} ADD {each.name} {each.type}"))
            for each in dice.sample(fields[:-1], dice.choice((0, 1, 3))):
                self.steps.append(("index", each.table, f"by_{each.name}", [each.name]))
        self._write("middle", (1, 4, 5), deleted=2)
        self._write("late", (0, 6), deleted=dice.choice((3, 4)))

    def _fields(self, table):
        dice = self._dice
        declared_share = dice.choice((0, 0.5, 0.5, 1, 1))
        if declared_share == 1 and dice.random() < 0.4:
            self.closed.add(table)
        fields = []
        for place, definition in enumerate(DEFINITIONS[table].split(", ")):
            is_declared = dice.random() < declared_share or (place == 0 and declared_share > 0)
            is_late = is_declared and place > 0 and table not in self.closed and dice.random() < 0.15
            presence = dice.choice((0, 0.5, 0.8, 0.8, 1)) if place else 1
            fields.append(Field(table, *definition.split(), is_declared, is_late, presence))
        return fields

    def _creation(self, table):
        first = [each for each in self.fields[table] if each.is_declared and not each.is_declared_late]
        listed = f" ({', '.join(f'{each.name} {each.type}' for each in first)})" if first else ""
        return "statement", f"CREATE TABLE {table}{listed}{' WITH (closed = TRUE)' * (table in self.closed)}"

    def _write(self, block, numbers, deleted=None):
        operations = [(table, f"k{n}", self._document(table, n)) for table in self.fields for n in numbers]
        operations += [(table, f"k{deleted}", None) for table in self.fields if deleted is not None]
        self.steps.append(("write", block, operations))

    def _document(self, table, number):
        dice, (key, *others) = self._dice, self.fields[table]
        document = {key.name: number}
        for each in others:
            # At every block, one document has each field that any has, and one lacks each that any lacks.
            if {0: 0, 1: 0.99}.get(number, dice.random()) >= each.presence:
                continue
            value = dice.choice(VALUES[each.kind])
            if not each.is_declared and dice.random() < 0.05:
                value = dice.choice(VALUES[dice.choice([*VALUES])])
            elif each.kind == "DECIMAL" and not each.is_declared and dice.random() < 0.8:
                value = float(value)
            name = each.name.upper() if not each.is_declared and dice.random() < 0.05 else each.name
            document[name] = value if dice.random() < 0.9 else None
        return document
