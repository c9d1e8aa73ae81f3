"""Repeat the tests that a change has touched, beside busy processes: `make test-repeat`."""

import argparse
import ast
import os
import re
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

_HUNK = re.compile(r"^@@ \S+ \+(\d+)(?:,(\d+))? @@", re.MULTILINE)
_BUSY = "import os\nparent = os.getppid()\nwhile os.getppid() == parent: sum(range(100_000))"
"""The loop also ends if this program is killed."""


def git(*arguments):
    return subprocess.run(["git", *arguments], stdout=subprocess.PIPE, text=True, check=True).stdout


def touched_tests(base):
    """The ids of the tests that differ from the commit where HEAD left `base`, committed or not."""
    fork, modules = git("merge-base", base, "HEAD").strip(), ":(glob)**/test_*.py"
    found = git("ls-files", "--others", "--exclude-standard", modules).splitlines()
    for path in git(
        "diff", "--name-only", "--no-renames", "--diff-filter=d", fork, "--", modules
    ).splitlines():
        hunks = _HUNK.findall(git("diff", "--unified=0", "--no-color", fork, "--", path))
        # For a deletion, git names the line before it.
        lines = {int(first) + offset for first, count in hunks for offset in range(int(count or 1) or 1)}
        found += _tests_at(path, lines)
    return sorted(found)


def _tests_at(path, lines):
    """The tests with one of these lines, or the whole module if a fixture, helper or constant has one."""
    tests = []
    for statement in ast.parse(Path(path).read_text(encoding="utf-8")).body:
        first = min(each.lineno for each in (statement, *getattr(statement, "decorator_list", ())))
        if lines.isdisjoint(range(first, statement.end_lineno + 1)):
            continue
        if getattr(statement, "name", "").startswith("test_"):
            tests.append(f"{path}::{statement.name}")
        elif not isinstance(statement, ast.Import | ast.ImportFrom | ast.Expr):
            return [path]
    return tests


def repeat(arguments, rounds):
    """Run pytest until it fails, at most `rounds` times, and return its last exit status."""
    with ExitStack() as stack:
        for _ in range(os.cpu_count() or 1):
            stack.callback(stack.enter_context(subprocess.Popen([sys.executable, "-c", _BUSY])).kill)
        for number in range(1, rounds + 1):
            print(f"Round {number} of {rounds}", flush=True)
            if status := subprocess.call([sys.executable, "-m", "pytest", "-q", "-m", "", *arguments]):
                return status
    return 0


def main(arguments):
    parser = argparse.ArgumentParser(description=__doc__, epilog="Other options go to pytest.")
    parser.add_argument("--base", default="main")
    parser.add_argument("--rounds", type=int, default=10)
    options, for_pytest = parser.parse_known_args(arguments)
    tests = touched_tests(options.base)
    if not tests:
        return f"no test differs from {options.base}: name the commit before your change, as in BASE=HEAD~3"
    return repeat([*for_pytest, *tests], options.rounds)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
