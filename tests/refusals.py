"""Name the refusals in `stele.verify` that no fast test triggers.

Usage: python -m tests.refusals [FILE...]

A refusal is a `raise` of anything but an internal error, or a call of a helper that raises for many checks.
With files, such as `chain.py`, only their refusals are reported. The same tests run in any case.
"""

import ast
import inspect
import os
import re
import sys
import tempfile
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

import coverage
import pytest

from stele.verify.errors import VerificationError
from tests.house.tree import ROOT

PACKAGE = ROOT / "sdk" / "stele" / "verify"
TESTS = ("tests/verify", "tests/vectors")
INTERNAL_ERRORS = {"AssertionError", "KeyError", "NotImplementedError", "RuntimeError", "TypeError"}
"""ValueError is a refusal: the checks of timestamps and shapes raise it, and their callers convert it."""
HELPERS = re.compile(r"_expect\w*|check_time|refuse_repeated_members")


def _name(node):
    node = node.func if isinstance(node, ast.Call) else node
    return getattr(node, "id", None) or getattr(node, "attr", "")


def untriggered(node, executed, refusing, function="<module>"):
    """Yield (line, function, text) for each refusal below `node` that was not triggered.

    `executed` are the lines that ran, and `refusing` those that were on the stack when an error was made.
    """
    if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
        function = node.name
    if isinstance(node, ast.Raise):
        if node.exc and _name(node.exc) not in INTERNAL_ERRORS and node.lineno not in executed:
            yield node.lineno, function, ast.unparse(node)
    elif isinstance(node, ast.Call) and HELPERS.fullmatch(_name(node)) and node.lineno not in refusing:
        yield node.lineno, function, ast.unparse(node)
    for child in ast.iter_child_nodes(node):
        yield from untriggered(child, executed, refusing, function)


@contextmanager
def refusing_lines():
    """Collect, by file, the lines that are on the stack whenever a VerificationError is made."""
    lines, original = {}, VerificationError.__init__

    def record(self, *arguments, **options):
        frame = inspect.currentframe()
        while frame := frame.f_back:
            lines.setdefault(frame.f_code.co_filename, set()).add(frame.f_lineno)
        original(self, *arguments, **options)

    with patch.object(VerificationError, "__init__", record):
        yield lines


def main(names):
    paths = [PACKAGE / f"{Path(name).stem}.py" for name in names] or sorted(PACKAGE.rglob("*.py"))
    trees = {path: ast.parse(path.read_text(encoding="utf-8")) for path in paths}
    os.chdir(ROOT)
    measured = coverage.Coverage(data_file=None, config_file=False, include=[f"{PACKAGE}/*"])
    with tempfile.TemporaryDirectory() as scratch, measured.collect(), refusing_lines() as refusing:
        os.environ["HYPOTHESIS_STORAGE_DIRECTORY"] = f"{scratch}/hypothesis"
        # These two plugins would write into the checkout.
        options = ["-p", "no:cacheprovider", "-p", "no:tests.processor_times", f"--basetemp={scratch}/tests"]
        status = pytest.main(["--suite", "fast", "-q", "--tb=short", *options, *TESTS])
    count = 0
    for path, tree in trees.items():
        executed = set(measured.get_data().lines(str(path)) or ())
        for line, function, text in untriggered(tree, executed, refusing.get(str(path), ())):
            print(f"{path.relative_to(ROOT)}:{line}: {function}: {text}")
            count += 1
    print(f"Refusals that no test in {', '.join(TESTS)} triggers: {count}")
    return 1 if count or status else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
