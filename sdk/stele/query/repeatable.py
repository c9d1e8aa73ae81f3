"""Find calls that keep a statement from giving the same rows at any time."""

from __future__ import annotations

from stele.query.syntax.parser import parse
from stele.query.syntax.tree import Call, outermost
from stele.query.values.functions import FUNCTIONS


def changing_function(statement: str) -> str | None:
    """A function in the statement that reads the clock or the transaction. Raises QueryInvalid."""
    tree, _, past_tables = parse(statement)
    calls: list[Call] = [*outermost((tree, *past_tables.values()), Call)]
    while calls:
        call = calls.pop()
        function = FUNCTIONS.get(call.function)
        if not call.arguments and (call.function == "TXID" or (function and function.defaults_to_now)):
            return call.function
        calls += outermost(call.arguments, Call)
    return None
