"""The code that is measured: this checkout, or another commit."""

import shutil
import subprocess
from pathlib import Path
from typing import NamedTuple

from bench.common.connection import BenchmarkError
from chaos.lab import builds

THIS = "this"
ROOT = Path(__file__).resolve().parents[2]


class Code(NamedTuple):
    """The code of a commit. `name` is its column in a table."""

    name: str
    python_path: str


def code_of(commit: str | None, scratch: Path) -> Code:
    """The code of a commit or of this checkout, with bytecode, so that a timed start compiles nothing."""
    if commit is None:
        code = Code(THIS, builds.python_path(builds.checkout(ROOT)))
    else:
        if (scratch / "build").exists():  # from an earlier run with the same data
            shutil.rmtree(scratch / "build")
        code = Code(commit, builds.python_path(builds.of_commit(commit, scratch / "build")))
    builds.compile_packages(code.python_path)
    return code


def compared(against: str | None, scratch: Path) -> list[Code]:
    """This checkout, and the other commit if there is one."""
    return [code_of(each, scratch) for each in ([None, against] if against else [None])]


def folder_name(commit: str | None) -> str:
    """The name of the folder that keeps a commit's stores. HEAD may mean another commit in the next run."""
    if commit is None:
        return THIS
    command = ["git", "-C", str(ROOT), "rev-parse", "--verify", "--end-of-options", f"{commit}^{{commit}}"]
    found = subprocess.run(command, capture_output=True, text=True, check=False)
    if found.returncode:
        raise BenchmarkError(f"{commit} is not a commit")
    return found.stdout[:12]
