"""Compares generated COPY statements with PostgreSQL's, in both directions."""

import re
from collections import Counter
from random import Random
from typing import NamedTuple

from psycopg import pq

from tests.query.postgres_expressions import EDGES, VALUES

STATEMENTS_PER_TABLE = 20
_TYPES = {kind: kind for kind in VALUES if kind != "interval"} | {
    "varchar(3)": "text",
    "char(4)": "text",
    "varchar(2)[]": "text[]",
    "numeric(12, 2)": "numeric",
    "real": "float8",
    "timestamptz(2)": "timestamptz",
    "json": "jsonb",
}
_HARD_TEXTS = [
    "\\.",
    "\\N",
    "\\",
    "a\tb",
    "\r",
    "a\r\nb\n",
    '"',
    'a"b,c',
    "'",
    "|",
    "\b\f\v\1",
    "x\n\\.\n",
    "NULL",
]
_HARD_TIMES = ["2026-03-08 02:30", "2026-11-01 01:30", "2026-10-25 02:30", "1880-01-01 12:00+00"]
_ZONES = ["UTC", "UTC", "America/New_York", "Europe/Berlin", "Asia/Kathmandu", "Australia/Lord_Howe"]
_KEYS = ["int PRIMARY KEY", "serial PRIMARY KEY", "bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY", "int"]
_INSERTED = [
    *(
        b"\\",
        b"\\.",
        b"\\.\n",
        b"\n\\.\n",
        b"\r\n\\.\r\n",
        b"\n",
        b"\r",
        b"\r\n",
        b"\t",
        b",",
        b'"',
        b'""',
        b"'",
    ),
    *(b"\\N", b"\\101", b"\\x4", b"\\xff", b"\\0", b"\\\n", b"\0", b"\xff", b"\xc3", b" ", b"x", b"7", b"|"),
]


class Outcome(NamedTuple):
    """`place` is the line and column in the error's context."""

    tag: str = ""
    messages: tuple = ()
    sqlstate: str = ""
    place: str = ""
    text: str = ""


class Client:
    def __init__(self, dsn):
        self.libpq = pq.PGconn.connect(dsn.encode())
        assert self.libpq.status == pq.ConnStatus.OK, self.libpq.error_message
        self.libpq.notice_handler = lambda _: None

    def run(self, text, pieces=(), *, is_extended=False):
        libpq, messages = self.libpq, []
        result = libpq.exec_params(text.encode(), []) if is_extended else libpq.exec_(text.encode())
        if result.status == pq.ExecStatus.COPY_IN:
            for piece in pieces:
                libpq.put_copy_data(piece)
            libpq.put_copy_end()
        elif result.status == pq.ExecStatus.COPY_OUT:
            while (found := libpq.get_copy_data(0))[0] > 0:
                messages.append(bytes(found[1]))
        while (later := libpq.get_result()) is not None:
            result = later
        if result.status != pq.ExecStatus.FATAL_ERROR:
            return Outcome(result.command_status.decode(), tuple(messages))
        context = result.error_field(pq.DiagnosticField.CONTEXT) or b""
        place = re.search(rb"^COPY \w+, line \d+(, column \w+)?", context, re.MULTILINE)
        return Outcome(
            sqlstate=(result.error_field(pq.DiagnosticField.SQLSTATE) or b"08006").decode(),
            place=place[0].decode() if place else "",
            text=result.error_message.decode(errors="replace"),
        )


def literal(text):
    return "NULL" if text is None else "'" + text.replace("'", "''") + "'"


def value(random, kind):
    hard = EDGES[kind] + {"text": _HARD_TEXTS * 2, "timestamptz": _HARD_TIMES}.get(kind, [])
    return random.choice(random.choices([VALUES[kind], hard, [None]], [5, 4, 1])[0])


def options(random, names):
    """A format, the options of a COPY TO, and those of the COPY FROM that reads its output."""
    format_ = random.choice(["text", "csv", "csv", "binary"])
    chosen = {"FORMAT": random.choice([format_, f'"{format_}"', f"'{format_}'"])}
    choices = {"ENCODING": ["'UTF8'", "'utf-8'"]}
    if format_ != "binary" or random.random() < 0.05:
        choices |= {
            "DELIMITER": ["'|'", "','", "' '", "';'", "'-'", "E'\\t'", "E'\\b'", "']'", "'^'", "'a'", "'N'"],
            "NULL": ["''", "'NULL'", "'a'", "'\\N'", "'1'", "'\\.'"],
            "HEADER": ["", "true", "off", "1"],
        }
    if format_ == "csv" or random.random() < 0.05:
        choices |= {"QUOTE": ["''''", "'|'", "'\"'", "'a'", "'\\'"], "ESCAPE": ["'\\'", "''''", "','"]}
    chosen |= {name: random.choice(each) for name, each in choices.items() if random.random() < 0.35}
    outwards, inwards = dict(chosen), dict(chosen)
    for name, given in (("FORCE_QUOTE", outwards), ("FORCE_NULL", inwards), ("FORCE_NOT_NULL", inwards)):
        if format_ == "csv" and random.random() < 0.25:
            some = f"({', '.join(random.sample(names, random.randint(1, len(names))))})"
            given[name] = random.choice([some, "*"]) if name == "FORCE_QUOTE" else some
    if chosen.get("HEADER") == "true":
        inwards["HEADER"] = "match"
    return format_, _written(random, outwards), _written(random, inwards)


def _written(random, chosen):
    if random.random() < 0.7 or chosen.get("HEADER", ""):
        return f"({', '.join(f'{name} {each}' for name, each in chosen.items())})"
    old = {
        name.replace("_", " "): each.strip("()") if name.startswith("FORCE") else each
        for name, each in chosen.items()
    }
    format_ = old.pop("FORMAT").strip("'\"").replace("text", "")
    return f"WITH {format_} {' '.join(f'{name} {each}' for name, each in old.items())}"


def mutated(random, content):
    at = random.randint(0, len(content))
    match random.randrange(7):
        case 0:
            return content[:at]
        case 1:
            return content[:at] + content[at + 1 :]
        case 2:
            return content.replace(b"\n", random.choice([b"\r", b"\r\n"]))
        case 3:
            return content + random.choice([content, b"\\.\n", b"\\.", b"\\.\r\nrest"])
    return content[:at] + random.choice(_INSERTED) + content[at + random.randrange(2) :]


def split(random, content):
    cuts = sorted(random.choices(range(len(content) + 1), k=random.choice([0, 1, 5, len(content)])))
    return [content[start:end] for start, end in zip([0, *cuts], [*cuts, len(content)], strict=True)]


class Judge:
    """Both databases begin empty. `differences` has those that are not allowed."""

    def __init__(self, stele_dsn, postgres_dsn):
        self.stele, self.postgres = Client(stele_dsn), Client(postgres_dsn)
        self.counts, self.differences = Counter(), []

    def close(self):
        self.stele.libpq.finish()
        self.postgres.libpq.finish()

    def _in_both(self, text):
        """Whether Stele accepts a statement. Only then does PostgreSQL get it."""
        is_accepted = not self.stele.run(text).sqlstate
        assert not is_accepted or not self.postgres.run(text).sqlstate, text
        return is_accepted

    def table(self, seed):
        """Fill a table, and copy from it and into an empty one of the same columns."""
        random = Random(seed)
        types = {
            f"c{place}": random.choice([*_TYPES, *["text"] * 8]) for place in range(random.randint(1, 5))
        }
        columns = [f"id {random.choice(_KEYS)}"]
        for name, type_ in types.items():
            default = f"DEFAULT {literal(random.choice(VALUES[_TYPES[type_]][:2]))}"
            rule = random.choices(["", default, "NOT NULL", f"CHECK ({name} IS NOT NULL)"], [12, 4, 1, 1])[0]
            columns.append(f"{name} {type_} {rule}")
        definition = ", ".join(columns)
        if not self._in_both(f"CREATE TABLE t{seed} ({definition})"):
            self.counts["tables refused"] += 1
            return
        assert self._in_both(f"CREATE TABLE s{seed} (id int PRIMARY KEY, {definition.partition(', ')[2]})")
        for key in range(1, random.randint(1, 9)):
            values = [literal(value(random, _TYPES[each])) for each in types.values()]
            self._in_both(f"INSERT INTO s{seed} VALUES ({key}, {', '.join(values)})")  # noqa: S608
        for _ in range(STATEMENTS_PER_TABLE // 2):
            self._in_both(f"SET TIME ZONE '{random.choice(_ZONES)}'")
            self._round_trip(random, seed, ["id", *types], definition)

    def _round_trip(self, random, seed, names, definition):
        chosen = random.sample(names, random.randint(1, len(names))) if random.random() < 0.4 else names
        listed = "" if chosen is names else f"({', '.join(chosen)})"
        format_, outwards, inwards = options(random, chosen)
        query = f"(SELECT {', '.join(chosen)} FROM s{seed} ORDER BY id)"  # noqa: S608
        text = f"COPY {random.choice([query, f's{seed} {listed}'])} TO STDOUT {outwards}"
        is_extended = random.random() < 0.3
        found, expected = (each.run(text, is_extended=is_extended) for each in (self.stele, self.postgres))
        self._compare(f"seed {seed}: {text} of ({definition})", found, expected)
        content = b"".join(expected.messages)
        for _ in range(random.choice([0, 0, 1, 1, 2, 3])):
            content = mutated(random, content)
        text, pieces = f"COPY t{seed} {listed} FROM STDIN {inwards}", split(random, content)
        shown = ", ".join(names if "id" in chosen else ["id IS NULL", *names[1:]])  # Numbers may have gaps.
        outcomes = []
        for each in (self.stele, self.postgres):
            each.run("BEGIN")
            outcome = each.run(text, pieces, is_extended=is_extended)
            rows = each.run(f"COPY (SELECT {shown} FROM t{seed}) TO STDOUT").messages  # noqa: S608
            outcomes.append(outcome._replace(messages=sorted(rows)))
            each.run("ROLLBACK")
        case = f"seed {seed}: {text} of ({definition}) with {content}"
        self._compare(case, *outcomes, is_binary=format_ == "binary")

    def _compare(self, case, found, expected, *, is_binary=False):
        is_of_value = is_binary or ("column" in found.place and found.sqlstate.startswith("22"))
        if found[:-1] == expected[:-1]:
            kind = "same error" if found.sqlstate else "same rows"
        elif found.sqlstate == "0A000" or re.search(r"syntax for type array: .*\\", found.text):
            kind = "refused"  # The dialect takes a backslash in an array only within quotes.
        elif found.sqlstate == "23505" and _line(found) < _line(expected):
            kind = "an earlier duplicate"  # PostgreSQL finds it only when it flushes its buffer of rows.
        elif found.sqlstate and expected.sqlstate and found.place == expected.place and is_of_value:
            kind = "another SQLSTATE for a value"
        else:
            kind = "different"
            self.differences.append(f"{case}\n  Stele:      {found}\n  PostgreSQL: {expected}")
        self.counts[kind] += 1


def _line(outcome):
    found = re.search(r"line (\d+)", outcome.place)
    return int(found[1]) if found else 0


def judge(stele_dsn, postgres_dsn, statements, first_seed=0):
    found = Judge(stele_dsn, postgres_dsn)
    try:
        for seed in range(first_seed, first_seed + statements // STATEMENTS_PER_TABLE):
            found.table(seed)
    finally:
        found.close()
    return found
