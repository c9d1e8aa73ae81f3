"""Executes conversions to QLDB's format: small ones at once, large ones in a worker process."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NoReturn

import msgspec

from node import limits
from node.query.messages import StatementRequest
from node.query.qldb_records import Conversion
from node.service.query_workers import QueryWorkers
from node.service.sender import Sender


@dataclass
class Conversions:
    workers: QueryWorkers

    async def execute(self, sender: Sender, conversion: Conversion) -> bytes:
        """Run a conversion to QLDB's format, and give up if the client disconnects."""
        if _is_small(conversion):
            return conversion.execute()
        async with sender.unless_gone():
            return await self.convert(conversion)

    async def convert(self, conversion: Conversion) -> bytes:
        """Run a conversion to QLDB's format, in a worker process if large. Raises InvalidIon, Problem."""
        if _is_small(conversion):
            return conversion.execute()

        async def refuse(_: object) -> NoReturn:
            raise TypeError("a conversion reads no documents, and has only its answer")

        ask = StatementRequest("", [], [], conversion=msgspec.msgpack.encode(conversion))
        return (await self.workers.run(ask, refuse, refuse)).lines


def _is_small(conversion: Conversion) -> bool:
    return conversion.size_bytes <= limits.QLDB_CONVERTED_AT_ONCE_SIZE_BYTES_MAX
