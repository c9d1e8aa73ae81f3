"""Seeded random transactions with savepoints, which a gateway must answer as PostgreSQL does."""

import itertools
import re

from pygwire import messages as pg

from tests.gateway.frontend import errors, rows

SCHEMA = (
    "CREATE TABLE parents (id int PRIMARY KEY, note text)",
    "CREATE TABLE children (id int PRIMARY KEY, parent int REFERENCES parents, code int UNIQUE, note text)",
    "CREATE TABLE events (id serial PRIMARY KEY, note text)",
    "CREATE TABLE guard (id int PRIMARY KEY, n int)",
    "INSERT INTO guard VALUES (1, 0)",
    "INSERT INTO parents VALUES (0, ''), (1, ''), (2, '')",
)
CONTENTS = (
    "SELECT * FROM parents ORDER BY id",
    "SELECT * FROM children ORDER BY id",
    "SELECT note FROM events ORDER BY id",
)
WRITES = (
    "INSERT INTO parents VALUES ({a}, '{note}')",
    "INSERT INTO children VALUES ({a}, {b} % 4, {c}, '{note}')",
    "INSERT INTO children VALUES ({a}, {b}, NULL, '{note}'), ({c}, 0, NULL, '{note}')",
    "INSERT INTO children VALUES ({a}, 1, NULL, '{note}') ON CONFLICT (id) DO UPDATE SET note = '{note}'",
    "INSERT INTO events (note) VALUES ('{note}') RETURNING {serial}",
    "UPDATE children SET note = '{note}' WHERE id >= {a}",
    "UPDATE children SET code = {b}, note = '{note}' WHERE id = {a}",
    "UPDATE children SET id = {b}, note = '{note}' WHERE id = {a}",
    "UPDATE parents SET note = '{note}' WHERE id = {a}",
    "DELETE FROM children WHERE id = {a} OR code = {b}",
    "COPY children FROM STDIN;{a}\t0\t\\N\t{note}\n{b}\t1\t{c}\t{note}\n",
)
READS = (
    *CONTENTS,
    "SELECT id FROM children WHERE code = {a}",
    "SELECT count(*) FROM children",
    "SELECT 1 / {a}",
)
CONFLICT = "40001"


def answer(client, step):
    """The responses to a statement. The data of a COPY follows its semicolon."""
    if not step.startswith("COPY"):
        found = client.query(step)
    else:
        statement, data = step.split(";")
        client.send(pg.Query(statement), pg.CopyData(data.encode()), pg.CopyDone())
        found = client.exchange()
    return [each for each in found if each[0] in ("EZ" if errors(found) else "CDZ")]


class Judge:
    """`ours` and `theirs` are connections to empty databases."""

    def __init__(self, ours, theirs, dice, *, compares_serials=True):
        self.ours, self.theirs, self.dice = ours, theirs, dice
        self.serial = "id" if compares_serials else "note"
        self.numbers = itertools.count()
        self.kept = set()
        """The notes that PostgreSQL has had after any commit."""
        self.seen = set()
        self.has_failed = self.is_disturbed = False
        for each in SCHEMA:
            self.both(each)

    def both(self, step):
        found = answer(self.ours, step)
        is_lost = self.is_disturbed and errors(found) == [CONFLICT] and not step.startswith(("ROLL", "REL"))
        if is_lost and step.startswith("INSERT INTO events"):
            answer(self.theirs, "SELECT nextval('events_id_seq')")  # The lost row has taken a number.
        wanted = answer(self.theirs, "SELECT 1 / 0" if is_lost else step)
        assert is_lost or found == wanted, step
        self.has_failed = found[-1] == ("Z", b"E")
        self.seen.update(errors(found))
        return found

    def transaction(self, disturb=None):
        """Play one transaction. `disturb` must keep it from committing."""
        dice, names = self.dice, []
        self.both("BEGIN")
        disturbed_at = dice.randrange(20)
        for count in range(25):
            if disturb and count >= disturbed_at and not self.has_failed and not self.is_disturbed:
                answer(
                    self.ours, "SAVEPOINT g; UPDATE guard SET n = 0 - n RETURNING n; ROLLBACK TO g; RELEASE g"
                )
                disturb()
                self.is_disturbed = True
            self.both(self._step(names))
            if self.has_failed and not names:
                break
        if self.has_failed and names:
            self.both(f"ROLLBACK TO {names[-1]}")
        self._end()

    def _step(self, names):
        dice = self.dice
        kind = dice.choices(["SAVEPOINT", "RELEASE", "ROLLBACK TO", WRITES, READS], [5, 2, 3, 9, 2])[0]
        if self.has_failed and dice.random() < 0.8:
            kind = "ROLLBACK TO"
        if not isinstance(kind, str):
            a, b, c = (dice.randrange(8) for _ in range(3))
            return dice.choice(kind).format(
                a=a, b=b, c=c, note=f"note-{next(self.numbers)}", serial=self.serial
            )
        if kind == "SAVEPOINT" or not names:
            name = dice.choice("abc")
            names += [] if self.has_failed else [name]
            return f"SAVEPOINT {name}"
        name = dice.choice(names)
        place = len(names) - 1 - names[::-1].index(name)
        if kind == "ROLLBACK TO" or not self.has_failed:
            del names[place + (kind == "ROLLBACK TO") :]
        return f"{kind} {name}"

    def _end(self):
        if self.is_disturbed and not self.has_failed:
            found = answer(self.ours, "INSERT INTO parents VALUES (99, ''); COMMIT")
            assert errors(found) == [CONFLICT]
            self.seen.add(CONFLICT)
            for each in (self.ours, self.theirs):
                each.query("ROLLBACK")
        else:
            self.both("COMMIT")
        self.is_disturbed = False
        for each in CONTENTS:
            self.kept |= {row[-1].decode() for row in rows(self.both(each))}

    def check_journal(self, export):
        """The journal has the committed notes, and no others."""
        assert set(re.findall(r"note-\d+", export)) == self.kept - {""}
        assert len(self.kept) > 5
