"""A transfer between the documents of the fixture `accounts`, for a ledger or a transaction."""

DEBIT = "UPDATE t BY id SET n = n - 10 WHERE id = 'a'"


def debit(target):
    return target.update("t", "a", add={"n": -10})


def credit(target):
    return target.update("t", "b", add={"n": 10})


async def balances(ledger):
    return [(await ledger.get("t", key)).data["n"] for key in "ab"]
