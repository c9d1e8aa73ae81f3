"""Plant seeded faults, and print those that the tests miss: `make mutants`.

The operators are Cosmic Ray's. All work happens in a temporary copy of the checkout. An area's tests run once
under coverage.py. Each mutant then gets the tests that reach its line, cheapest first, until one fails.
"""

import argparse
import difflib
import json
import os
import py_compile
import random
import re
import resource
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from importlib import import_module
from pathlib import Path

import coverage
import parso
import pytest
from cosmic_ray.ast import ast_nodes
from cosmic_ray.operators.provider import OperatorProvider

ROOT = Path(__file__).resolve().parents[1]
VERIFY_TESTS = """
    tests/verify tests/rules tests/format tests/vectors tests/audit tests/storage/apply tests/storage/index
    tests/query/test_declarations.py tests/query/test_redeclaration.py tests/query/test_postgres_checks.py
    tests/query/test_index_values.py tests/query/test_totals.py tests/query/test_key_reading.py
    tests/query/test_exact_values.py tests/node/api/test_proofs.py tests/node/api/test_erasures.py
    tests/client/test_guard.py tests/client/test_complete_queries.py tests/client/test_proved_changes.py
    tests/releases/test_recorded.py
"""
SQL_CODE = """
    storage/apply/steps.py storage/apply/declaration_checks.py sdk/stele/rules/sql.py
    sdk/stele/rules/sql_fields.py sdk/stele/rules/references.py sdk/stele/rules/unique_parents.py
    sdk/stele/rules/labels.py sdk/stele/rules/initial_values.py sdk/stele/rules/computed_fields.py
    sdk/stele/rules/column_types.py
"""
SQL_TESTS = """
    -m "not (extended or slow)" tests/storage/apply/test_steps.py tests/storage/apply/test_foreign_keys.py
    tests/storage/apply/test_references.py tests/storage/apply/test_catalogue.py
    tests/storage/index/test_definition.py tests/storage/index/test_declared.py tests/journal/test_runs.py
    tests/storage/apply/test_imported_runs.py tests/storage/apply/test_imported_tables.py
    tests/rules tests/query/test_declarations.py tests/query/test_redeclaration.py
    tests/query/test_renaming.py tests/journal/test_migrated.py tests/gateway/test_foreign_keys.py
    tests/gateway/test_unique_parents.py tests/gateway/test_labels.py tests/gateway/test_renames.py
    tests/gateway/test_initial_values.py tests/gateway/test_column_types.py tests/gateway/test_enums.py
    tests/gateway/test_computed_indexes.py tests/gateway/test_covering_indexes.py
    tests/gateway/test_type_changes.py tests/gateway/test_definition_steps.py tests/gateway/test_migrations.py
"""
REWRITE_TESTS = """
    -m "not (extended or slow)" tests/query/test_rewrites.py tests/query/test_join_rewrites.py
    tests/query/test_counted_join.py tests/query/test_subqueries.py tests/query/test_ordered_reading.py
    tests/query/test_match_order.py tests/query/test_tuples.py
"""
AREAS = {  # the number of mutants, the folders and files, and the arguments of pytest
    "verify": (150, "sdk/stele/verify sdk/stele/rules", VERIFY_TESTS),
    "raft": (75, "consensus/raft", "tests/consensus"),
    "apply": (75, "storage/apply storage/conversion", "tests/storage tests/releases/test_undated_formats.py"),
    "sql": (40, SQL_CODE, SQL_TESTS),
    "rewrites": (35, "sdk/stele/query/plan/rewrites", REWRITE_TESTS),
}
IN_OTHER_PROCESSES = "tests/gateway/"  # Coverage does not see the lines that these tests reach.
SHARING_A_NODE = ("tests/client/", "tests/node/")
PYTEST = ["-q", "-p", "no:cacheprovider", "-m", "not (system or extended or slow)"]
# The first kind needs arguments. The second mostly tests whether Python has interned a value.
UNUSED_OPERATORS = re.compile(r"Variable|_(Eq|NotEq|LtE?|GtE?)_Is|_Is(Not)?_(?!Is)")
NO_LOGIC = re.compile(r"(\w*log\w*\.(debug|info|warning|error|exception)\(|(frozen|slots|gc|kw_only)=)")


def is_logic(node):
    """False inside messages, annotations and the options of classes. No operator changes a string."""
    if node.parent is None:
        return True
    before = getattr(node.get_previous_sibling(), "value", None)
    if (
        node.type in ("fstring", "tfpdef")
        or before == "->"
        or (before, node.parent.type) == (":", "annassign")
    ):
        return False
    if node.type in ("atom_expr", "argument") and NO_LOGIC.match(node.get_code(include_prefix=False)):
        return False
    return is_logic(node.parent)


def draw(paths, seed):
    """Yield (path, lines, mutated source). A place is drawn first, because `+` alone has eleven mutants."""
    provider, places, rng = OperatorProvider(), {}, random.Random(seed)
    operators = [provider[name]() for name in provider if not UNUSED_OPERATORS.search(name)]
    for path in paths:
        for number, node in enumerate(ast_nodes(parso.parse(path.read_bytes()))):
            for operator in operators if node.type not in ("name", "newline", "string") else ():
                for index, (start, _) in enumerate(operator.mutation_positions(node)):
                    if is_logic(node):
                        places.setdefault((path, number, start[0]), []).append((operator, index))
    for path, number, line in rng.sample(list(places), len(places)):
        operator, index = rng.choice(places[path, number, line])
        tree = parso.parse(path.read_bytes())
        node = list(ast_nodes(tree))[number]
        statement = node.search_ancestor("simple_stmt") or node
        siblings, position = node.parent.children, node.parent.children.index(node)
        siblings[position : position + 1] = filter(None, [operator.mutate(node, index)])
        with suppress(SyntaxError):
            compile(tree.get_code(), path, "exec")
            yield path, (line, statement.start_pos[0]), tree.get_code()


def forked(work):
    """Run `work` in a process that imports the copy, and return its exit status."""
    if not (pid := os.fork()):
        try:
            os.setsid()
            resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
            resource.setrlimit(resource.RLIMIT_DATA, (4 << 30, 4 << 30))
            output = os.open("pytest.log", os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
            os.dup2(output, 1), os.dup2(output, 2)
            sys.modules.pop("tests", None)
            status = work()
            sys.stdout.flush()
            os._exit(status)
        finally:
            os._exit(1)
    try:
        return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    finally:
        with suppress(ProcessLookupError):
            os.killpg(pid, signal.SIGKILL)


class Survey:
    """A plugin that records the lines and the processor time of each test."""

    def run(self, paths, tests):
        self.costs, self.coverage = {}, coverage.Coverage(include=list(map(str, paths)), config_file=False)
        self.coverage.set_option("run:core", "ctrace")  # The default of Python 3.14 has no contexts.
        with self.coverage.collect():
            status = pytest.main([*PYTEST, "--basetemp=tmp", *tests], [self])
        self.coverage.save()
        installed = [name for name, each in [*sys.modules.items()] if "site-packages" in repr(each)]
        Path("survey.json").write_text(json.dumps([self.costs, installed]))
        return status

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item):
        self.coverage.switch_context(item.nodeid)
        start = time.process_time()
        result = yield
        self.costs[item.nodeid] = time.process_time() - start
        return result


class Trial:
    """A plugin that runs the given tests in their order, each under a limit on processor time."""

    def run(self, tests, costs):
        self.costs = costs
        # Most mutants fail an early test, and collecting all modules would take longer than that test.
        for self.tests in filter(None, (tests[:8], tests[8:])):
            self.allow(60)
            modules = sorted({each.partition("::")[0] for each in self.tests})
            if status := pytest.main([*PYTEST, "--basetemp=tmp", "-xm", "", "--tb=no", *modules], [self]):
                return status
        return 0

    def allow(self, seconds):
        signal.setitimer(signal.ITIMER_PROF, seconds)  # Nodes would inherit a resource limit.

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items):
        by_id = {each.nodeid: each for each in items}
        items[:] = [by_id[each] for each in self.tests if each in by_id]
        # These modules create their ledgers on a shared node, so a second set-up would fail without a mutant.
        items.sort(key=lambda each: each.location[0] if each.nodeid.startswith(SHARING_A_NODE) else "")

    def pytest_runtest_logstart(self, nodeid):
        Path("last-test").write_text(nodeid)
        self.allow(8 + 3 * self.costs[nodeid])


def reaching(path, lines, costs):
    """The tests that reach a line, cheapest first. A line that runs on import gets all tests."""
    data = coverage.CoverageData()
    data.read()
    by_line = data.contexts_by_lineno(str(path.resolve()))
    tests = set(by_line.get(lines[0]) or by_line.get(lines[1], ()))
    near = set().union(*by_line.values())
    unseen = [each for each in costs if each.startswith(IN_OTHER_PROCESSES)]
    unseen.sort(key=lambda each: path.stem not in each.partition("::")[0])
    seen = set(costs if "" in tests else tests).difference(unseen)
    return sorted(seen, key=lambda each: (each not in near, costs[each], each)) + unseen


def write(path, source):
    path.write_text(source, encoding="utf-8")
    py_compile.compile(path)  # The size and the time of a file do not tell two mutants apart.


def run_area(area, options):
    count, code, tests = AREAS[area]
    paths = sorted(path for each in map(Path, code.split()) for path in [*each.rglob("*.py")] or [each])
    if forked(lambda: Survey().run(paths, options.tests or shlex.split(tests))):
        sys.exit(f"{Path('pytest.log').read_text()}\nthe tests of {area} fail without a mutant")
    costs, installed = json.loads(Path("survey.json").read_text())
    for name in installed:  # Forked processes inherit these modules.
        with suppress(Exception):
            import_module(name)
    caught, mutants = [], draw(paths, options.seed)
    for number, (path, lines, mutant) in zip(range(options.count or count), mutants, strict=False):
        if options.only and number not in options.only:
            continue
        source, chosen = path.read_text(encoding="utf-8"), reaching(path, lines, costs)
        Path("last-test").write_text("an import")
        write(path, mutant)
        status = forked(lambda chosen=chosen: Trial().run(chosen, costs))
        write(path, source)
        caught.append(status != 0)
        verdict = (
            f"caught by {Path('last-test').read_text()[:150]}" if status else f"SURVIVED {len(chosen)} tests"
        )
        print(f"{area} {number}: {path}:{lines[0]} {verdict}{' (killed)' if status < 0 else ''}", flush=True)
        if not status:
            diff = difflib.unified_diff(source.splitlines(), mutant.splitlines(), n=2, lineterm="")
            print(*list(diff)[3:], "", sep="\n", flush=True)
    return f"{area}: {sum(caught)} of {len(caught)} caught, {sum(caught) / (len(caught) or 1):.0%}"


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--area", choices=AREAS, nargs="+", default=list(AREAS))
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--count", type=int, help="mutants in each area")
    parser.add_argument("--only", type=int, nargs="+", metavar="NUMBER", help="repeat these mutants")
    parser.add_argument(
        "--tests", nargs=argparse.REMAINDER, help="arguments of pytest, instead of the area's"
    )
    options = parser.parse_args()
    names = subprocess.check_output(["git", "ls-files", "-coz", "--exclude-standard"], cwd=ROOT, text=True)
    with tempfile.TemporaryDirectory(prefix="mutants-") as folder:
        copy = Path(folder).resolve()
        for name in filter(lambda each: (ROOT / each).is_file(), names.split("\0")):
            (copy / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, copy / name)
        os.chdir(copy)
        # The copy must precede the editable install, also in the processes that tests start.
        sys.path[:0] = paths = [str(copy), str(copy / "sdk")]
        os.environ["PYTHONPATH"] = os.pathsep.join(paths)
        print(*[run_area(area, options) for area in options.area], sep="\n")


if __name__ == "__main__":
    main()
