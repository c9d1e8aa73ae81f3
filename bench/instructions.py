"""Counts the instructions of requests under valgrind. Unlike times, counts do not depend on other load."""

import os
import re
import shutil
import subprocess
import sys
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

from bench import limits
from bench.connection import BenchmarkError
from chaos.lab import builds

SEALED = "verified get"
"""The case that needs seals. It gets a node of its own, so that they add nothing to other cases."""

CASES = (
    *("put", "transfer", "get", SEALED, "select", "select columns", "select in PostgreSQL"),
    *("transfer in a batch", "transact", "put alone"),
)
HANDLING, APPLY, CLIENT = "request handling", "apply", "client"
LEADER = "leader"
COLUMNS = (HANDLING, APPLY, LEADER, CLIENT)

MARK = "getppid"
"""Valgrind writes its count to a new file before each call of this function, which Stele does not use."""

Counts = dict[str, Counter[str]]
"""Instructions for one operation, by case and column."""

_ROOT = Path(__file__).resolve().parent.parent
_TOTAL = re.compile(rb"^totals: (\d+)", re.MULTILINE)


def run(only: str, commit: str | None, folder: Path, report: Callable[[str], None]) -> None:
    """Raises BenchmarkError without valgrind, or if `only` matches no case."""
    if not (shutil.which("valgrind") and shutil.which("vgdb")):
        raise BenchmarkError("valgrind counts the instructions, and is not on the PATH: install it")
    cases = [each for each in CASES if only in ("", each)]
    if not cases:
        raise BenchmarkError(f"there is no case {only!r}; the cases are: {', '.join(CASES)}")
    other = None
    if commit is not None:
        places = builds.of_commit(commit, folder / "build")
        shutil.rmtree(folder / "build" / "bench", ignore_errors=True)  # Both builds get the same requests.
        other = counted([*places, _ROOT], cases, folder / "other")
        report(f"In parentheses: the ratio to the node and client of {commit}.\n")
    for line in table(counted(builds.checkout(_ROOT), cases, folder / "own"), other):
        report(line)


def counted(places: Sequence[Path], cases: Sequence[str], folder: Path) -> Counts:
    """Run the cases with the packages in `places`. Raises BenchmarkError if they fail."""
    if SEALED in cases and (others := [each for each in cases if each != SEALED]):
        return counted(places, others, folder) | counted(places, [SEALED], folder / "sealed")
    folder.mkdir()
    valgrind = ["valgrind", "--quiet", "--tool=callgrind", "--instr-atstart=no", "--dump-line=no"]
    valgrind += [f"--dump-before={MARK}", f"--callgrind-out-file={folder}/counts"]
    try:
        done = subprocess.run(
            [*valgrind, sys.executable, "-P", "-m", "bench.instructions_load", str(folder), *cases],
            env={"PATH": os.environ["PATH"], "PYTHONPATH": builds.python_path(places), "PYTHONHASHSEED": "0"},
            capture_output=True,
            text=True,
            check=False,
            timeout=limits.INSTRUCTIONS_TIMEOUT_S,
        )
    except subprocess.TimeoutExpired:
        raise BenchmarkError(f"valgrind took more than {limits.INSTRUCTIONS_TIMEOUT_S:.0f} s") from None
    if done.returncode:
        raise BenchmarkError(f"the requests failed under valgrind: {done.stderr[-2000:]}")
    return summed(done.stdout.splitlines(), folder)


def summed(marks: Sequence[str], folder: Path) -> Counts:
    """Add up valgrind's files. The nth mark has the case, part and operations of the nth file, with tabs."""
    if len(files := [*folder.glob("counts.*")]) != len(marks):
        raise BenchmarkError(f"valgrind wrote {len(files)} counts for {len(marks)} calls of {MARK}")
    found: Counts = {}
    for number, mark in enumerate(marks, 1):
        case, part, operations = mark.split("\t")
        if part:
            total = _TOTAL.findall((folder / f"counts.{number}").read_bytes())[0]
            found.setdefault(case, Counter())[part] += int(total) // int(operations)
    for parts in found.values():
        parts[LEADER] = parts[HANDLING] + parts[APPLY]
    return found


def table(own: Counts, other: Counts | None) -> Iterator[str]:
    yield f"| instructions | {' | '.join(COLUMNS)} |\n|:--|{'--:|' * len(COLUMNS)}"
    for case, parts in own.items():
        cells = [_cell(column, parts, {} if other is None else other[case]) for column in COLUMNS]
        yield f"| {case} | {' | '.join(cells)} |"


def _cell(column: str, own: Mapping[str, int], other: Mapping[str, int]) -> str:
    ratio = f" ({own[column] / other[column]:.2f})" if other.get(column) else ""
    return f"{round(own[column], -2):,}{ratio}"
