"""Calls that another program makes. It reads a JSON line for each call, and prints one for each claim."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from subprocess import PIPE
from typing import Any

from tests.proxies.table import ALL, ALL_OR_NOTHING, NOTHING, Call, Case, Claim

_COUNTS = {"all": ALL, "nothing": NOTHING, "unknown": ALL_OR_NOTHING}


@asynccontextmanager
async def calls_of(*command: str | Path, **options: Any) -> AsyncIterator[Call]:
    process = await asyncio.create_subprocess_exec(*command, stdin=PIPE, stdout=PIPE, **options)
    claims: dict[str, asyncio.Future[Claim]] = {}

    async def call(case: Case) -> Claim:
        assert process.stdin is not None
        claims[str(case)] = asyncio.get_running_loop().create_future()
        order = {"id": str(case), "url": case.proxy.url, "names": case.names, "timeout_s": case.timeout_s}
        process.stdin.write(json.dumps(order).encode() + b"\n")
        await asyncio.wait([claims[str(case)], reading], return_when=asyncio.FIRST_COMPLETED)
        assert not reading.done(), "the program has ended"
        return claims[str(case)].result()

    async def read() -> None:
        assert process.stdout is not None
        async for line in process.stdout:
            case, written, text = json.loads(line)
            claims[case].set_result(Claim(_COUNTS[written], text))

    reading = asyncio.create_task(read())
    try:
        yield call
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()
        await reading
