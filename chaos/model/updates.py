"""A model of a few updates. It does not use `stele.rules`."""

from __future__ import annotations

import json
from collections.abc import Iterator
from decimal import Decimal, localcontext
from typing import Any

from chaos.model.exchange import Answer, Request, Wrong

CHANGES = (
    '"add":{"amount":"0.10"}',
    '"add":{"amount":"-9.5"}',
    '"set":{"amount":20}',
    '"set":{"n":2},"remove":["v"]',
)

_INTEGER_MAX = 2**53 - 1
_REPLAYED = {"Idempotent-Replayed": "true"}
_OF_REVISION = ("table", "key", "version", "data", "types")


def updated(data: dict[str, Any], update: dict[str, Any], *, is_declared: bool) -> dict[str, Any] | None:
    """A document after one of CHANGES, not yet checked; None if there is no exact result."""
    found = {name: value for name, value in data.items() if name not in update.get("remove", ())}
    for name, amount in update.get("add", {}).items():
        if type(found.get(name)) not in ((str,) if is_declared else (int, float)):
            return None
        with localcontext(prec=100):
            total = Decimal(str(found[name])) + Decimal(amount)
        if is_declared:
            found[name] = str(total)
        elif abs(total) > _INTEGER_MAX or Decimal(repr(float(total))) != total:
            return None
        else:
            found[name] = int(total) if total == int(total) else float(total)
    return {**found, **update.get("set", {})}


def transactions_of(request: Request, answer: Answer) -> Iterator[tuple[Request, Answer]]:
    """A batch or the PATCH of a document, as the requests for transactions that it must equal."""
    target, sent = "/".join([*request.target.split("/")[:4], "transactions"]), json.loads(request.body)
    if request.method == "PATCH":
        _, _, _, table, _, key = request.names
        bodies = [{"operations": [{"op": "update", "table": table, "key": key, **sent}]}]
        shown = {name: value for name, value in answer.json.items() if name in _OF_REVISION}
        outcomes = [{"committed": {**answer.json, "revisions": [shown]}}]
    else:
        bodies, outcomes = sent["transactions"], answer.json.get("outcomes", [])
    keys: list[Any] = [each.pop("idempotency_key", None) for each in bodies]
    headers = [{} if each is None else {"Idempotency-Key": each} for each in keys]
    if answer.problem:
        yield Request("POST", target, headers[0], json.dumps(bodies[0]).encode()), answer
        return
    if len(outcomes) != len(bodies):
        raise Wrong(f"{len(bodies)} transactions have {len(outcomes)} outcomes")
    if (answer.status == 422) != any("problem" in each for each in outcomes):
        raise Wrong(f"the status {answer.status} does not fit the outcomes")
    for header, body, outcome in zip(headers, bodies, outcomes, strict=True):
        found = outcome.get("problem") or outcome["committed"]
        # A batch does not say which of its transactions were repeated.
        own = Answer(found.get("status", 200), {**answer.headers, **_REPLAYED}, json.dumps(found).encode())
        yield Request("POST", target, header, json.dumps(body).encode()), own
