"""Prints results: the machine, and tables that can be pasted into a document."""

import os
import platform
import sys
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from pathlib import Path
from statistics import fmean

Report = Callable[[str], None]
Cell = str | int | float | None


def show(text: str) -> None:
    print(text, flush=True)


def note(text: str) -> None:
    """Print progress, which is no part of the result."""
    print(text, file=sys.stderr)


def head(*columns: str, texts: int = 1) -> str:
    """The head of a table, after an empty line. All but the first `texts` columns have figures."""
    return f"\n{row(*columns)}\n|{':--|' * texts}{'--:|' * (len(columns) - texts)}"


def row(*cells: Cell) -> str:
    return f"| {' | '.join(map(text_of, cells))} |"


def text_of(cell: Cell) -> str:
    """A float has at least three significant digits, and None is empty."""
    if cell is None or isinstance(cell, str):
        return cell or ""
    return f"{cell:,.0f}" if isinstance(cell, int) or cell >= 100 else f"{cell:.3g}"


def ratio(dividend: float | None, divisor: float | None) -> float | None:
    return dividend / divisor if dividend is not None and divisor else None


def comparison_head(title: str, names: Sequence[str], *further: str) -> str:
    return head(title, *names, *(f"÷ {each}" for each in names[1:]), *further)


def comparison(title: str, rounds: Sequence[Sequence[float]], *further: Cell) -> str:
    """A row with the mean and range of each side's rounds, and the first side's ratio to each other."""
    means = [fmean(each) for each in rounds]
    cells = [
        text_of(mean) + (f" ({text_of(min(each))} to {text_of(max(each))})" if len(each) > 1 else "")
        for mean, each in zip(means, rounds, strict=True)
    ]
    return row(title, *cells, *(ratio(means[0], each) for each in means[1:]), *further)


def machine(folder: Path) -> list[str]:
    """Processor, cores, memory, system, Python, file system, and current load of the machine."""
    processor = next(
        (
            line.split(":", 1)[1].strip()
            for line in lines_of("/proc/cpuinfo")
            if line.startswith("model name")
        ),
        platform.processor() or "unknown processor",
    )
    memory_gb = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 1e9
    return [
        f"Machine: {processor}, {len(os.sched_getaffinity(0))} cores, {memory_gb:.0f} GB memory",  # type: ignore[attr-defined, unused-ignore]
        f"System: {platform.system()} {platform.release()}, Python {platform.python_version()} "
        f"({python_library()}), data on {file_system(folder)}",
        f"Time: {datetime.now(UTC):%Y-%m-%d %H:%M} UTC, load average before {os.getloadavg()[0]:.1f}",
    ]


def python_library() -> str:
    """How Python is linked; a shared one makes nodes a tenth slower (docs/concepts/performance.md)."""
    mapped = lines_of("/proc/self/maps")
    if not mapped:
        return "of unknown build"
    return "shared library" if any("libpython" in each for each in mapped) else "library in the program"


def file_system(folder: Path) -> str:
    """The type of a folder's file system (proc(5), mounts). On tmpfs a sync costs nothing."""
    mounts = [entry.split() for entry in lines_of("/proc/mounts")]
    inside = [entry for entry in mounts if folder.resolve().is_relative_to(entry[1])]
    return max(inside, key=lambda entry: len(entry[1]))[2] if inside else "unknown"


def lines_of(path: str) -> list[str]:
    try:
        return Path(path).read_text().splitlines()
    except OSError:
        return []
