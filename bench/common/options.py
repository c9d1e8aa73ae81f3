"""The options that subjects share, and the folder for their data."""

import shutil
import tempfile
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Annotated

from cyclopts import Parameter, validators

from bench import limits
from bench.common import report
from bench.common.connection import BenchmarkError

Seconds = Annotated[float, Parameter(validator=validators.Number(gt=0, lte=limits.SECONDS_A_MEASUREMENT_MAX))]
Positive = Annotated[float, Parameter(validator=validators.Number(gt=0))]
Documents = Annotated[
    int, Parameter(validator=validators.Number(gte=limits.DOCUMENTS_MIN, lte=limits.DOCUMENTS_MAX))
]
Rate = Annotated[float, Parameter(validator=validators.Number(gte=1, lte=limits.RATE_PER_S_MAX))]
Repeats = Annotated[int, Parameter(validator=validators.Number(gte=1, lte=limits.REPEATS_MAX))]
Data = Annotated[
    Path | None, Parameter(help="folder for the stores and logs; by default a temporary one under var/")
]


def chosen(only: str, parts: Collection[str], option: str = "--only") -> list[str]:
    """The parts in a list such as "page,get", or all parts, in their order. Raises BenchmarkError."""
    names = set(only.split(",") if only else parts)
    if unknown := names.difference(parts):
        raise BenchmarkError(f"there is no part {min(unknown)!r}; {option} takes {', '.join(parts)}")
    return [each for each in parts if each in names]


@contextmanager
def data_folder(data: Path | None) -> Iterator[Path]:
    """Describe the machine, and yield the folder. A temporary folder is removed at the end."""
    (data or Path("var")).mkdir(parents=True, exist_ok=True)
    folder = (data or Path(tempfile.mkdtemp(prefix="bench-", dir="var"))).resolve()
    try:
        report.show("\n".join([*report.machine(folder), ""]))
        yield folder
    finally:
        if data is None:
            shutil.rmtree(folder)
