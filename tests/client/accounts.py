"""A transfer between the documents of the fixture `accounts`, for a ledger or a transaction."""

import asyncio
from contextvars import Context

DEBIT = "UPDATE t BY id SET n = n - 10 WHERE id = 'a'"


def debit(target):
    return target.update("t", "a", add={"n": -10})


def credit(target):
    return target.update("t", "b", add={"n": 10})


async def balances(ledger):
    return [(await ledger.get("t", key)).data["n"] for key in "ab"]


async def elsewhere(call):
    """Run a call in a task that no function of `transact` has started."""
    return await asyncio.create_task(call, context=Context())
