"""Lets the compared systems take turns, so that a disturbance of the machine affects all of them."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from time import monotonic, perf_counter
from typing import Protocol, TypeVar

from bench import limits
from bench.common.connection import BenchmarkError, Measurement

_Side = TypeVar("_Side")
_Figure = TypeVar("_Figure")


class Running(Protocol):
    """A node or a cluster."""

    def processor_s(self) -> float:
        """The processor time that it has used so far."""
        ...


def in_turns(sides: Sequence[_Side], rounds: int) -> Iterator[_Side]:
    """Yield each side once per round, in reverse order every other round."""
    for number in range(rounds):
        yield from sides if number % 2 == 0 else reversed(sides)


async def take_turns(
    sides: Sequence[_Side], rounds: int, measure: Callable[[_Side], Awaitable[_Figure]]
) -> list[list[_Figure]]:
    """For each side, the figures of its rounds."""
    figures: list[list[_Figure]] = [[] for _ in sides]
    for at in in_turns(range(len(sides)), rounds):
        figures[at].append(await measure(sides[at]))
    return figures


async def rest(systems: Sequence[Running], timeout_s: float | None = None) -> None:
    """Wait until all systems are idle, so that compactions do not slow the next measurement."""
    timeout_s = timeout_s or limits.REST_TIMEOUT_S
    if not await came_to_rest(systems, timeout_s):
        raise BenchmarkError(f"the nodes were still busy after {timeout_s:g} s")


async def came_to_rest(
    systems: Sequence[Running], timeout_s: float, cores_max: float = limits.REST_CORES_MAX
) -> bool:
    """Wait until each system uses at most `cores_max`. Returns False if the time is over first."""
    deadline_s = monotonic() + timeout_s
    used_s, rested_s = [each.processor_s() for each in systems], 0.0
    while rested_s < limits.REST_S:
        if monotonic() > deadline_s:
            return False
        await asyncio.sleep(limits.REST_PERIOD_S)
        before_s, used_s = used_s, [each.processor_s() for each in systems]
        cores = max(now - before for now, before in zip(used_s, before_s, strict=True)) / limits.REST_PERIOD_S
        rested_s = rested_s + limits.REST_PERIOD_S if cores <= cores_max else 0.0
    return True


async def repeat(call: Callable[[int], Awaitable[object]], clients: int, seconds: float) -> Measurement:
    """Let each client repeat `call`, which takes the client's number. Raises BenchmarkError if one fails.

    The measurement lasts until the last call has ended, so that the slowest calls are part of it.
    """
    result, first_s = Measurement(), perf_counter()

    async def client(number: int) -> None:
        while (began_s := perf_counter()) < first_s + seconds or not result.latencies_s:
            await call(number)
            result.latencies_s.append(perf_counter() - began_s)

    try:
        async with asyncio.TaskGroup() as group:
            for number in range(clients):
                group.create_task(client(number))
    except ExceptionGroup as errors:
        raise BenchmarkError(f"a client failed: {errors.exceptions[0]!r}") from errors
    result.elapsed_s = perf_counter() - first_s
    return result
