"""Fills a store with payments, of which the oldest tenth has expired. An interrupted fill continues.

The payments after the saved progress are sent again, and their idempotency keys keep them from repeating.
"""

import asyncio
import shutil
from collections.abc import Mapping
from pathlib import Path

import msgspec

from bench import limits
from bench.common.code import THIS
from bench.common.expiry import shifted_clock, wait_until_cleared
from bench.common.nodes import Node, documents_in
from bench.common.payments import DEFINITIONS, LEDGER, TABLE, pay
from bench.common.report import Report
from bench.common.stores import LOG_KEY, Store, new_log_key
from stele.common.files import write_private

_KEPT_DAYS = 3_650
_PAYMENTS_A_STEP = 10_000
_PROGRESS = "progress.json"


class _Progress(msgspec.Struct):
    payments: int = 0
    is_complete: bool = False

    def save(self, folder: Path) -> None:
        write_private(folder / _PROGRESS, msgspec.json.encode(self))


def expired(payments: int) -> int:
    """How many payments of a full store have expired."""
    return payments // 10


async def fill(store: Store, payments: int, note: Report) -> None:
    """Raises BenchmarkError, SteleError and TimeoutError."""
    folder, file = store.folder, store.folder / _PROGRESS
    progress = msgspec.json.decode(file.read_bytes(), type=_Progress) if file.exists() else _Progress()
    if progress.is_complete:
        return
    with Node(store.code, folder, folder / LOG_KEY, ends_with_parent=True) as node:
        past = shifted_clock(folder, -(_KEPT_DAYS + 2))
        if not file.exists():
            await _create(node, past)
            progress.save(folder)
        if progress.payments < expired(payments):
            await node.start(clock=past)
            await _pay_until(node, expired(payments), progress, note)
            node.stop()
        await node.start(clock={})
        await _pay_until(node, payments, progress, note)
        note(f"{store.code.name}: {expired(payments):,} payments expire")
        await _expire(node, payments - expired(payments))
        await node.settle()
        node.stop()
    progress.is_complete = True
    progress.save(folder)


async def _create(node: Node, clock: Mapping[str, str]) -> None:
    shutil.rmtree(node.data, ignore_errors=True)
    new_log_key(node.folder)
    await node.start(clock=clock)
    async with node.client() as client:
        await client.create_ledger(LEDGER)
        for statement in DEFINITIONS:
            await client.ledger(LEDGER).query(statement)
    node.stop()


async def _pay_until(node: Node, end: int, progress: _Progress, note: Report) -> None:
    while progress.payments < end:
        some = range(progress.payments, min(progress.payments + _PAYMENTS_A_STEP, end))
        before_s = node.processor_s()
        await pay(node.http, some)
        progress.payments = some.stop
        progress.save(node.folder)
        each_us = 1e6 * (node.processor_s() - before_s) / len(some)
        note(f"{node.code.name}: {some.stop:,} payments, {each_us:,.0f} µs each")


async def _expire(node: Node, remaining: int) -> None:
    async with node.client() as client:
        ledger = client.ledger(LEDGER)
        await ledger.set_retention(TABLE, keep_days=0, erase_after_days=_KEPT_DAYS)
        while (documents := await documents_in(ledger, TABLE)) > remaining:
            async with asyncio.timeout(limits.WAIT_S):
                while await documents_in(ledger, TABLE) == documents:  # noqa: ASYNC110
                    await asyncio.sleep(limits.REST_PERIOD_S)
    node.stop()
    # The last passes need not wait. Release 0.6.0 lacks the setting.
    await node.start(clock=None, **({"expired_pause_max_s": 60} if node.code.name == THIS else {}))
    async with node.client() as client:
        await wait_until_cleared(client.ledger(LEDGER))
