"""Compare generated statements with and without each rewrite: `python -m tests.query.rewrite_judge 40`."""

# ruff: noqa: S608

import argparse
import json
import re
from collections import Counter
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from typing import NamedTuple
from unittest.mock import patch

from msgspec.structs import replace

from node.ledger.transaction import Transaction
from node.query.messages import Postgres, Refusal
from node.stamps import Stamps
from stele.query.bind.dialect import REWRITES
from stele.query.plan import statement as partiql
from stele.query.postgres import statement as postgres_dialect
from stele.query.values.timestamps import Timestamp
from storage.outcomes import Committed
from tests import postgres_server
from tests.query import stored
from tests.query.keyed_tables import UNUSED, KeyedTables, columns_of
from tests.query.postgres_comparison import NOT_SUPPORTED, Connection, Failure
from tests.query.postgres_judge import Disagreement, Verdict
from tests.query.small_answers import Shapes
from tests.query.typed_tables import FIELDS
from tests.storage.driver import LEDGER

STATEMENTS_PER_SEED = 40
_SMALL_BUDGETS = {
    "node.service.written_revisions.COST_AT_ONCE": (2, 256),
    "node.service.written_revisions.SEARCH_COST_MIN": (1, 32, 1_000),
    "stele.query.plan.key_prefixes.LISTED_INTEGERS_MAX": (2, 100),
    "stele.query.plan.ordered_reading.ORDERED_KEYS_MIN": (4, 256),
    "stele.query.plan.ordered_reading.ORDERED_KEY_DOCUMENTS": (1, 32),
    "stele.query.plan.ordered_reading.ORDERED_KEY_ENTRIES": (1,),
    "stele.query.plan.ordered_reading.UNCOUNTED_DOCUMENTS": (2,),
    "stele.query.plan.ordered_reading.WANTED_ROW_DOCUMENTS": (1, 8),
    "stele.query.plan.rewrites.counted_choice.LOOKUP_CAPS_ENTRIES": ((2, 64),),
    "stele.query.plan.rewrites.counted_choice.LOOKUP_DOCUMENTS": (0,),
    "stele.query.plan.rewrites.counted_choice.ROUNDS": (((2, 16), (5, 64)), ((1, 4), (3, 64))),
    "stele.query.plan.rewrites.limit_before_join.PASS_GROWTH": (2,),
    "stele.query.plan.rewrites.narrowed_join.BUDGET_DOCUMENTS_MIN": (2, 8, 256),
    "stele.query.plan.rewrites.narrowed_join.UNCOUNTED_DOCUMENTS": (2,),
}
"""Constants, and values with which small tables reach what only large ones would."""
_PAIR = re.compile("«(.*?)¦(.*?)»")
_TABLE, _NUMBER = re.compile(r"⟦(\w+)⟧"), re.compile(r"⟨(\d+)⟩")


@dataclass
class Findings(Verdict):
    """`effects` counts, for each rewrite, the statements whose plan or reads it has changed."""

    counts: Counter = field(default_factory=Counter)
    effects: Counter = field(default_factory=Counter)


class Case(NamedTuple):
    """A statement in one dialect, and the arguments of `stored.run`."""

    text: str
    parameters: list
    options: dict

    def run(self, tables, rewrites, prefix=""):
        with (
            patch.dict(partiql.plan.__kwdefaults__, rewrites=rewrites),
            patch.dict(postgres_dialect.plan.__kwdefaults__, rewrites=rewrites),
        ):
            try:
                limits = {"writes_max": 1_000, "writes_size_bytes_max": 1 << 20}
                return stored.run(
                    tables.driver, prefix + self.text, *self.parameters, **limits, **self.options
                )
            except Exception as error:  # A crash is reported with its statement, too.
                return stored.Result(Refusal("internal-error", repr(error)), 0, False)


def case_of(text, dice, *, is_postgres, **options):
    text, parameters = _PAIR.sub(r"\2" if is_postgres else r"\1", text), []

    def parameter(number):
        parameters.append(number[1] if is_postgres else int(number[1]))
        return f"${len(parameters)}" if is_postgres else "?"

    text = _NUMBER.sub(parameter if dice.random() < 0.4 else r"\1", text)
    if is_postgres:
        return Case(text, parameters, options | {"postgres": Postgres(("int4",) * len(parameters))})
    hint = "/*+ permissive */ " if dice.random() < 0.2 and "RETURNING" not in text else ""
    return Case(hint + text, parameters, options | ({"strict": True} if dice.random() < 0.1 else {}))


@contextmanager
def tables_of(seed):
    """The tables of a seed. A query reads them in small pages."""
    with TemporaryDirectory() as folder, patch("node.query.table_reader.QUERY_FIRST_PAGE_ROWS", 2):
        tables = KeyedTables(Path(folder) / "store", Random(f"tables {seed}"), is_declared=seed % 5 != 4)
        with closing(tables.driver.store):
            yield tables


@contextmanager
def small_budgets(dice):
    with ExitStack() as stack:
        for name, values in _SMALL_BUDGETS.items() if dice.random() < 0.8 else ():
            stack.enter_context(patch(name, dice.choice(values)))
        yield


def shaped(tables, dice):
    seqs = range(tables.past_seq - 1, tables.view().seq + 1)
    moments = [(seq, Timestamp.at(tables.driver.now - 1_000 * (seqs[-1] - seq)).in_json) for seq in seqs]
    return Shapes(dice, tables.keys, moments).statement()


def judge(seeds, *, turns_each_off=True):
    """Start PostgreSQL, and compare the statements of each seed.

    Without `turns_each_off`, single rewrites are turned off only to explain a difference.
    """
    findings = Findings()
    with (
        postgres_server.running("timezone=UTC", "jit=off") as server,
        closing(Connection(server.dsn)) as postgres,
    ):
        for table in FIELDS:
            postgres.run(
                f"CREATE TABLE {table} ({columns_of(table)}); CREATE TABLE past_{table} (LIKE {table})"
            )
        for seed in seeds:
            with tables_of(seed) as tables:
                trial = _Trial(seed, tables, postgres, findings, turns_each_off)
                for number in range(STATEMENTS_PER_SEED):
                    with small_budgets(dice := Random(f"{seed} {number}")):
                        trial.judge(dice)
    return findings


@dataclass
class _Trial:
    seed: int
    tables: KeyedTables
    postgres: Connection
    findings: Findings
    turns_each_off: bool

    def judge(self, dice):
        tables, statement = self.tables, shaped(self.tables, dice)
        situation = dice.choice(
            ["now"] * 4 + ["transaction"] * 3 + ["as of", "as of", "old view", "restricted"]
        )
        options, seen = {}, tables.now
        if situation == "transaction":
            options["transaction"], seen = tables.transaction()
        elif situation == "old view" and "RETURNING" not in statement.text:
            options["seq"], seen = tables.past_seq, tables.past
        elif situation == "restricted":
            denied = dice.choice(("read", "read", "write")), dice.choice([*FIELDS])
            principal = SimpleNamespace(may=lambda action, _, table: (action, table) != denied)
            options["sender"] = SimpleNamespace(names=[LEDGER], principal=principal)
        past = dice.sample([*FIELDS], dice.choice((1, 3))) if situation == "as of" else ()
        ours = _TABLE.sub(lambda t: t[1] + f" AS OF SEQ {tables.past_seq}" * (t[1] in past), statement.text)
        theirs = _TABLE.sub(lambda t: "past_" * (t[1] in past) + t[1], statement.text)
        for is_postgres in (False, True) if tables.is_declared else (False,):
            case = case_of(ours, dice, is_postgres=is_postgres, **options)
            answer, problem = self._with_and_without(case, statement)
            is_judged = is_postgres and not statement.reads_history
            if not problem and is_judged and not (situation == "restricted" and isinstance(answer, Refusal)):
                problem = self._beside_postgres(theirs, statement, seen, answer)
            if problem:
                about = f"{situation}; {'PostgreSQL' if is_postgres else 'PartiQL'}; {case.parameters}"
                details = f"  {about}{'; strict' * ('strict' in case.options)}\n  {problem[1]}"
                self.findings.disagreements.append(Disagreement(self.seed, case.text, problem[0], details))

    def _with_and_without(self, case, statement):
        """The answer without rewrites, and the first problem as (kind, details)."""

        def outcome(rewrites):
            result = case.run(self.tables, rewrites)
            plan = case.run(self.tables, rewrites, "EXPLAIN ").answer if self.turns_each_off else None
            return _comparable(result.answer, statement), (plan, result.documents)

        expected, plain = outcome(frozenset())
        found, rewritten = outcome(REWRITES)
        counts, answers = self.findings.counts, {"all rewrites": found}
        counts["statements"] += 1
        counts["refused" if isinstance(expected, Refusal) else "answered"] += 1
        counts["rewritten"] += rewritten != plain
        if (self.turns_each_off and rewritten != plain) or _difference(found, expected):
            for each in sorted(REWRITES, key=lambda each: each.name):
                answers[f"all but {each.name}"], work = outcome(REWRITES - {each})
                self.findings.effects[each] += work != rewritten
        for title, answer in answers.items():
            if kind := _difference(answer, expected):
                cures = [name for name, each in answers.items() if not _difference(each, expected)]
                cure = f"; right with {', '.join(cures)}" if cures and title == "all rewrites" else ""
                return expected, (f"{kind} with {title}{cure}", f"with:    {answer}\n  without: {expected}")
        return expected, None

    def _beside_postgres(self, text, statement, seen, answer):
        self.postgres.run("BEGIN")
        for prefix, tables in (("", seen), ("past_", self.tables.past)):
            for table, documents in tables.items():
                rows = f"json_populate_recordset(NULL::{table}, $1)"
                given = [json.dumps([*documents.values()])]
                loaded = self.postgres.run(f"INSERT INTO {prefix}{table} SELECT * FROM {rows}", given)
                assert not isinstance(loaded, Failure), loaded
        expected = self.postgres.run(_NUMBER.sub(r"\1", _PAIR.sub(r"\2", text)))
        self.postgres.run("ROLLBACK")
        if isinstance(expected, Failure) or isinstance(answer, Refusal):
            # SQL leaves the order of evaluation open, so only one of the databases may meet a bad value.
            codes = [each.sqlstate for each in (expected, answer) if isinstance(each, Failure | Refusal)]
            if all(each == NOT_SUPPORTED or (statement.may_fail and str(each)[:2] == "22") for each in codes):
                self.findings.left_out += 1
                return None
            return "an error beside PostgreSQL", f"Stele:      {answer}\n  PostgreSQL: {expected}"
        ours, theirs = _rows(answer), expected.rows
        self.findings.with_rows += bool(theirs)
        if not statement.is_sorted:
            ours, theirs = sorted(ours, key=repr), sorted(theirs, key=repr)
        if statement.tied_by:
            ours, theirs = _sort_keys(ours, statement), _sort_keys(theirs, statement)
        if ours == theirs:
            return None
        return "other rows than PostgreSQL's", f"Stele:      {ours}\n  PostgreSQL: {theirs}"


def _rows(answer):
    """The rows, without the line that describes PostgreSQL's columns."""
    return [json.loads(each) for each in answer[0] if b'{"name"' not in each]


def _sort_keys(rows, statement):
    places = statement.tied_by
    return [[row.get(f"c{at}") if isinstance(row, dict) else row[at] for at in places] for row in rows]


def _comparable(answer, statement):
    """Without ORDER BY, rows come in the order of the plan."""
    if isinstance(answer, Refusal):
        return answer
    lines, warnings = answer
    # In PartiQL, a line states the types of its values only if the line before has others.
    rows = [each.partition(b"\t")[0] for each in lines]
    return rows if statement.is_sorted else sorted(rows), sorted(warnings)


def _difference(found, expected):
    match isinstance(found, Refusal), isinstance(expected, Refusal):
        case True, _ if found.kind == "internal-error":
            return "a crash"
        case True, True:  # The message shows the first bad value, of which there may be several.
            return "another error" if replace(found, message="") != replace(expected, message="") else None
        case True, False:
            return "a new error"
        case False, True:
            return "a lost error"
    if found[0] != expected[0]:
        return "another order" if sorted(found[0]) == sorted(expected[0]) else "other rows"
    return "other warnings" if found[1] != expected[1] else None


def judge_conflicts(seeds):
    """A transaction must not commit if a later commit has changed the answer to its statement."""
    findings = Findings()
    for seed in seeds:
        with tables_of(seed) as tables:
            dice, waiting = Random(f"conflicts {seed}"), []
            for _ in range(STATEMENTS_PER_SEED):
                statement, transaction = shaped(tables, dice), Transaction(tables.view())
                if statement.reads_history:
                    continue
                case = case_of(_TABLE.sub(r"\1", statement.text), dice, is_postgres=tables.is_declared)
                within = case._replace(options=case.options | {"transaction": transaction})
                with small_budgets(dice):
                    answer = within.run(tables, REWRITES).answer
                if not isinstance(answer, Refusal):
                    waiting.append((statement, case, transaction, _comparable(answer, statement)))
            for _ in range(4):
                tables.change()
                waiting = [each for each in waiting if not _is_overtaken(seed, tables, findings, *each)]
    return findings


def _is_overtaken(seed, tables, findings, statement, case, transaction, before):
    after = _comparable(case.run(tables, REWRITES).answer, statement)
    if isinstance(after, Refusal) or after[0] == before[0]:
        return False
    driver = tables.driver
    transaction.write(UNUSED, driver.random_bytes(8).hex(), b"{}")
    command = replace(transaction.draft("tester", Stamps()), tx=driver.random_bytes(16), at=driver.tick())
    findings.counts["overtaken"] += 1
    if isinstance(driver.one(command), Committed):
        details = f"  {case.parameters}\n  before: {before}\n  after:  {after}"
        findings.disagreements.append(Disagreement(seed, case.text, "a lost conflict", details))
    return True


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("count", type=int, help="number of seeds; with 1, the tables are printed too")
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument("--show", type=int, default=10, help="number of disagreements to print")
    parser.add_argument("--matching", default="", help="print only problems with this text: 'other rows'")
    parser.add_argument("--together", action="store_true", help="turn all rewrites off at once: faster")
    given = parser.parse_args()
    seeds = range(given.seed, given.seed + given.count)
    findings = judge(seeds, turns_each_off=not given.together)
    findings.disagreements += judge_conflicts(seeds).disagreements
    if given.count == 1:
        with tables_of(given.seed) as tables:
            print(*tables.definitions, sep="\n")
            for table, documents in tables.now.items():
                print(table, *documents.values(), sep="\n  ")
    print(findings.shortest(given.show, given.matching))
    print(dict(Counter(each.problem for each in findings.disagreements)))
    print(
        f"{dict(findings.counts)}; PostgreSQL: {findings.with_rows} with rows, {findings.left_out} left out"
    )
    print("plans changed:", {each.name: findings.effects[each] for each in sorted(REWRITES, key=str)})
    return bool(findings.disagreements)


if __name__ == "__main__":
    raise SystemExit(main())
