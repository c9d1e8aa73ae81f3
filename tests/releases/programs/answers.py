"""Run statements with the client of a release or of this checkout: `answers.py URL < scripts > outcomes`.

Each line of the input has one ledger's steps and statements. Each line of the output has their outcomes.
"""

import asyncio
import json
import sys
import warnings
from datetime import date
from decimal import Decimal
from string import Template

from stele.client import Client, Delete, Put, SteleError
from stele.client.queries.postgres import Statement
from stele.sql.connection import _description

OF_THE_NODE = frozenset(("hash", "txId", "txTime", "strandId", "sequenceNo", "documentId"))
"""Members whose values differ between any two nodes."""

PARAMETERS = {"decimal": Decimal, "date": date.fromisoformat, "json": lambda value: value}


def tagged(value):
    """A value with the name of its type before each scalar, so that JSON keeps the types."""
    if isinstance(value, dict):
        return {name: "masked:" if name in OF_THE_NODE else tagged(each) for name, each in value.items()}
    if isinstance(value, list):
        return [*map(tagged, value)]
    return f"{type(value).__name__}:{value}"


async def read(ledger, text, parameters, strict):
    rows = await ledger.query(text, *parameters, strict=strict)
    table = await ledger.tabulate(text, *parameters)
    columns = [[*_description(each)] for each in table.columns]
    return {"rows": tagged(rows), "columns": columns, "warnings": len(rows.warnings)}


async def read_as_postgres(ledger, text):
    parts = [each async for each in ledger.postgres().run(Statement(text))]
    return {
        "rows": tagged([row for each in parts for row in each.rows]),
        "columns": [[each.name, each.type] for each in parts[0].columns],
        "warnings": len(parts[-1].warnings),
    }


async def documents_of(ledger, table):
    """The stored forms by their keys."""
    rows = await ledger.query(f"SELECT k, d FROM {table} AS d BY k")  # noqa: S608
    return {each["k"]: each["d"] for each in rows}


async def write(ledger, untyped, text, parameters, table):
    """Commit a statement, note what it has changed, and undo that for the next statement."""
    before = await documents_of(untyped, table)
    rows = await ledger.query(text, *parameters)
    after = await documents_of(untyped, table)
    changed = [key for key in sorted(before | after) if tagged(before.get(key)) != tagged(after.get(key))]
    if changed:
        await untyped.write([Put(table, k, before[k]) if k in before else Delete(table, k) for k in changed])
    stored = [[key if key in before else "new", after.get(key)] for key in changed]
    return {"rows": tagged(rows), "stored": tagged(stored), "warnings": len(rows.warnings)}


async def outcome_of(ledger, untyped, statement, blocks):
    text = Template(statement["text"]).substitute(blocks)
    parameters = [PARAMETERS[kind](value) for kind, value in statement["parameters"]]
    try:
        if statement["mode"] == "postgres":
            return await read_as_postgres(ledger, text)
        if statement["target"]:
            return await write(ledger, untyped, text, parameters, statement["target"])
        return await read(ledger, text, parameters, statement["mode"] == "strict")
    except SteleError as error:
        if error.problem is None or error.problem.retryable:
            raise
        return {"error": error.problem.sqlstate if statement["mode"] == "postgres" else error.problem.slug}


async def play(client, untyped_client, script):
    name = f"seed-{script['seed']}"
    await client.create_ledger(name)
    ledger, blocks = client.ledger(name), {}
    untyped = untyped_client.ledger(name)
    for kind, *arguments in script["steps"]:
        if kind == "statement":
            await ledger.query(*arguments)
        elif kind == "write":
            block, operations = arguments
            writes = [Delete(*each[:2]) if each[2] is None else Put(*each) for each in operations]
            blocks[block] = (await ledger.write(writes)).seq
        elif kind == "erase":
            await ledger.erase(*arguments, "all", reason="a test", verify=False)
        else:
            await ledger.create_index(*arguments)
            async with asyncio.timeout(60):
                while (await ledger.index(*arguments[:2])).state != "ready":  # noqa: ASYNC110
                    await asyncio.sleep(0.005)
    return [await outcome_of(ledger, untyped, each, blocks) for each in script["statements"]]


async def main(url):
    warnings.simplefilter("ignore")
    async with Client(url, timeout_s=120) as client, Client(url, timeout_s=120, typed=False) as untyped:
        for line in sys.stdin:
            print(json.dumps(await play(client, untyped, json.loads(line))))


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
