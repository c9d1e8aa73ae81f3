"""Times the cases of one node, and records a refusal or a wrong answer in place of the figure."""

import resource
import statistics
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from time import perf_counter

from bench import limits
from bench.common.connection import WrongAnswer
from bench.common.nodes import CommandFailed, Node
from bench.scans.figures import Figures
from stele.client import SteleError

_TIMED_OUT = ("took longer than", "timed out")


@contextmanager
def attempt(figures: Figures, system: str, case: str) -> Iterator[None]:
    """Record why the case has failed, and go on."""
    try:
        yield
    except WrongAnswer as error:
        figures.add_failure(system, case, "wrong", str(error))
    except TimeoutError:
        figures.add_failure(system, case, "timed out", f"after {limits.WAIT_S:g} s")
    except (SteleError, CommandFailed) as error:
        word = "timed out" if any(each in str(error) for each in _TIMED_OUT) else "refused"
        figures.add_failure(system, case, word, str(error))


@contextmanager
def timed(figures: Figures, node: Node, case: str) -> Iterator[None]:
    """Record the duration, and the processor time of the node and of commands."""
    with attempt(figures, node.code.name, case):
        began_s, node_s, commands_s = perf_counter(), node.processor_s(), _commands_s()
        yield
        note = (
            f"processor: node {node.processor_s() - node_s:.1f} s, client {_commands_s() - commands_s:.1f} s"
        )
        figures.add(node.code.name, case, perf_counter() - began_s, note)


async def median_s(work: Callable[[], Awaitable[None]]) -> tuple[float, int]:
    """The median duration, and the number of runs. Only quick work is repeated."""
    times_s: list[float] = []
    while len(times_s) < limits.SCANS_REPEATS_MAX and sum(times_s) < limits.SCANS_REPEAT_S:
        began_s = perf_counter()
        await work()
        times_s.append(perf_counter() - began_s)
    return statistics.median(times_s), len(times_s)


def _commands_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime
