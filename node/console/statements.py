"""Runs the queries of console pages as the signed-in user, and explains their failures."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Generic, TypeVar

import msgspec

from node.api.edge.route import Call
from node.console.own_api import OwnApi, Refused, address

_Row = TypeVar("_Row")

_POSITION = re.compile(r"^line [0-9]+, column [0-9]+: ")
"""Matches the position in a query's message. It is removed, because users do not see the statement."""


class Answer(msgspec.Struct, Generic[_Row]):
    rows: list[_Row]
    read_seq: int
    erased: int = 0
    warnings: list[str] = []
    notices: list[str] = []

    @property
    def notes(self) -> list[str]:
        """The warnings and notices, without their positions."""
        return [_POSITION.sub("", each) for each in self.warnings + self.notices]


async def ask(
    call: Call,
    api: OwnApi,
    kind: type[_Row],
    text: str,
    parameters: Sequence[object],
    *,
    ledger: str = "",
    **query: object,
) -> Answer[_Row]:
    """Run a query, by default on the ledger in the path. Raises Refused, Problem."""
    body = await answered(call, api, text, parameters, ledger=ledger, **query)
    return msgspec.json.decode(body, type=Answer[kind])  # type: ignore[valid-type]


async def answered(
    call: Call, api: OwnApi, text: str, parameters: Sequence[object], *, ledger: str = "", **query: object
) -> bytes:
    """As `ask`, but return the response's body."""
    body = msgspec.json.encode({"statement": text, "parameters": parameters})
    target = address("ledgers", ledger or call.names[0], "query", **query)
    return (await api.run_statement(call, target, body, None))[0]


def explained(refused: Refused, narrowing: str) -> str:
    """A message that says why a query failed. Raises `refused` if the user has to sign in.

    `narrowing` is the advice to append if the query was too large or the node overloaded.
    """
    if refused.slug == "unauthenticated":
        raise refused
    fact = f"{refused.title}: {_POSITION.sub('', refused.detail).rstrip('.')}."
    if refused.slug in ("query-too-large", "overloaded"):
        return f"{fact} {narrowing}, or ask for more time on the page Query."
    return fact
