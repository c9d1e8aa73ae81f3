"""Runs statements on Stele's gateway and on PostgreSQL, and compares what libpq receives."""

import re
from collections import Counter, defaultdict
from pathlib import Path
from typing import NamedTuple

from psycopg import pq

from tests.query.postgres_statements import Statement

NOT_SUPPORTED = "0A000"
_INTERNAL_ERRORS = ("XX", "08")
_RUN_TIME_ERRORS = ("21", "22")


class Answer(NamedTuple):
    names: list
    types: list
    modifiers: list
    tag: str
    rows: list


class Failure(NamedTuple):
    sqlstate: str
    message: str


class Connection:
    def __init__(self, dsn):
        self._libpq = pq.PGconn.connect(dsn.encode())
        assert self._libpq.status == pq.ConnStatus.OK, self._libpq.error_message
        self._libpq.notice_handler = lambda _: None

    def close(self):
        self._libpq.finish()

    def run(self, text, parameters=()):
        values = [None if each is None else each.encode() for each in parameters]
        result = (
            self._libpq.exec_params(text.encode(), values) if values else self._libpq.exec_(text.encode())
        )
        if result.status == pq.ExecStatus.FATAL_ERROR:
            sqlstate = result.error_field(pq.DiagnosticField.SQLSTATE) or b"08006"
            return Failure(sqlstate.decode(), result.error_message.decode().partition("\n")[0])
        places = range(result.nfields)
        rows = [[result.get_value(row, place) for place in places] for row in range(result.ntuples)]
        return Answer(
            [result.fname(place).decode() for place in places],
            [result.ftype(place) for place in places],
            [result.fmod(place) for place in places],
            result.command_status.decode(),
            [[None if each is None else each.decode() for each in row] for row in rows],
        )

    def described_modifiers(self, text):
        """Those of a result can be narrower, where the planner has folded a CASE to one branch."""
        self._libpq.prepare(b"", text.encode())
        result = self._libpq.describe_prepared(b"")
        return [result.fmod(place) for place in range(result.nfields)]


class Verdict:
    """`counts` has the number of statements, and of each outcome. The others list statements by kind."""

    def __init__(self):
        self.counts = Counter()
        self.differences = defaultdict(list)
        self.refusals = defaultdict(list)
        self.other_errors = defaultdict(list)

    @property
    def refused_share(self):
        return self.counts["refused"] / self.counts["answered by PostgreSQL"]


def shortest(kinds, each_kind=3):
    """The shortest cases of each kind, with the most frequent kind first."""
    lines = []
    for kind, cases in sorted(kinds.items(), key=lambda each: -len(each[1])):
        lines.append(f"{len(cases)} x {kind}")
        for statement, details in sorted(cases, key=lambda each: len(each[0].text))[:each_kind]:
            lines.append(f"  {statement.text} {[*statement.parameters] or ''}\n    {details}")
    return "\n".join(lines)


def traps():
    """Statements that mean something else in Stele's own dialect."""
    lines = Path(__file__).with_name("postgres_traps.sql").read_text().splitlines()
    changed = (re.match(r"(?:CREATE TABLE|INSERT INTO|UPDATE|DELETE FROM) (\w+)", each) for each in lines)
    return [
        Statement(text, is_ordered="ORDER BY" in text, table=table and table[1])
        for text, table in zip(lines, changed, strict=True)
    ]


def compare(statements, stele, postgres, verdict, label):
    """Both databases begin empty. PostgreSQL keeps only the writes that Stele accepts.

    The script ends early if the tables come to differ.
    """
    missing = set()
    for statement in statements:
        found = stele.run(statement.text, statement.parameters)
        is_undone = statement.table and isinstance(found, Failure)
        if is_undone and statement.text.startswith("CREATE TABLE"):
            missing.add(statement.table)  # The later statements on this table count as refused.
        is_undone = is_undone and statement.table not in missing
        if is_undone:
            postgres.run("BEGIN")
        expected = postgres.run(statement.text, statement.parameters)
        if is_undone:
            postgres.run("ROLLBACK")
        if (
            isinstance(found, Answer)
            and isinstance(expected, Answer)
            and found.modifiers != expected.modifiers
        ):
            expected = expected._replace(modifiers=postgres.described_modifiers(statement.text))
        _record(statement, found, expected, verdict, label)
        if statement.table and statement.table not in missing:
            ours, theirs = (each.run(f"SELECT * FROM {statement.table}") for each in (stele, postgres))  # noqa: S608
            if problem := _difference(ours, theirs, is_ordered=False):
                if isinstance(found, Failure) or isinstance(expected, Answer):
                    verdict.differences[f"table: {problem[0]}"].append((statement, f"{label}: {problem[1]}"))
                return


def _record(statement, found, expected, verdict, label):
    counts = verdict.counts
    counts["statements"] += 1
    counts["answered by PostgreSQL"] += isinstance(expected, Answer)
    counts["with rows"] += isinstance(expected, Answer) and bool(expected.rows)
    if isinstance(found, Failure):
        case = statement, f"{label}: {found.message}"
        if found.sqlstate.startswith(_INTERNAL_ERRORS):
            verdict.differences["internal error"].append(case)
        elif isinstance(expected, Answer):
            counts["refused"] += 1
            kind = re.sub(r'"[^"]*"|\d+', "_", found.message)[:90]
            verdict.refusals[f"{found.sqlstate} {kind}"].append(case)
        elif found.sqlstate not in (expected.sqlstate, NOT_SUPPORTED):
            counts["with another SQLSTATE"] += 1
            kind = f"{found.sqlstate} instead of {expected.sqlstate}"
            verdict.other_errors[kind].append((statement, f"{case[1]} instead of {expected.message}"))
    elif (
        isinstance(expected, Failure) and expected.sqlstate[:2] in _RUN_TIME_ERRORS and not statement.is_eager
    ):
        # SQL leaves the order of evaluation open: PostgreSQL's own answer depends on its plan.
        counts["failed only in PostgreSQL's plan"] += 1
        verdict.other_errors[f"answer instead of {expected.sqlstate}"].append(
            (statement, f"{label}: {expected.message}")
        )
    elif problem := _difference(found, expected, is_ordered=statement.is_ordered):
        verdict.differences[problem[0]].append((statement, f"{label}: {problem[1]}"))


def _difference(found, expected, *, is_ordered):
    """The kind and the details of the first difference, if any."""
    if isinstance(expected, Failure):
        return (
            None
            if isinstance(found, Failure)
            else (f"answer instead of {expected.sqlstate}", expected.message)
        )
    if isinstance(found, Failure):
        return "unreadable", found.message
    for part in ("names", "types", "rows", "tag", "modifiers"):
        ours, theirs = getattr(found, part), getattr(expected, part)
        if part == "rows":
            if not is_ordered:
                ours, theirs = sorted(ours, key=repr), sorted(theirs, key=repr)
            if ours != theirs and sorted(ours, key=repr) != sorted(theirs, key=repr):
                ours, theirs = (Counter(map(tuple, each)) for each in (ours, theirs))
                ours, theirs = [*(ours - theirs)][:3], [*(theirs - ours)][:3]
        if ours != theirs:
            return f"other {part}", f"{ours} instead of {theirs}"
    return None
