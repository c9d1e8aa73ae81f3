"""Lets documents expire, on nodes whose clock is shifted."""

import asyncio
from collections.abc import Mapping
from pathlib import Path

from bench import limits
from bench.common.connection import BenchmarkError, WrongAnswer
from chaos.lab import shim
from chaos.lab.clock import Clock
from stele.client import Ledger, NotFound

_BLOCKS_SEARCHED_MAX = 1_000


def shifted_clock(folder: Path, ahead_days: int) -> Mapping[str, str]:
    """The environment that shifts a node's clock. Raises BenchmarkError without a compiler."""
    library = shim.build(folder)
    if library is None:
        raise BenchmarkError("this benchmark sets the nodes' clocks with a library: install gcc")
    clock = Clock(library, folder / "clock")
    clock.set(ahead_days * 86_400)
    return clock.environment


async def wait_until_cleared(ledger: Ledger) -> None:
    """A node clears its erasures in order, so wait for the last one. Raises TimeoutError."""
    size = (await ledger.info()).size
    for seq in reversed(range(size)[-_BLOCKS_SEARCHED_MAX:]):
        try:
            async with asyncio.timeout(limits.WAIT_S):
                while not (await ledger.erasure(seq)).complete:  # noqa: ASYNC110
                    await asyncio.sleep(limits.REST_PERIOD_S)
        except NotFound:
            continue
        return
    raise WrongAnswer("the last blocks have no erasure")
