"""Find calls, such as UTCNOW(), whose results differ between runs of a statement."""

from __future__ import annotations

from stele.query.syntax.parser import parse
from stele.query.syntax.tree import Call, outermost
from stele.query.values.functions import FUNCTIONS
from stele.query.values.routines import LOCKING


def changing_function(statement: str) -> str | None:
    """The name of a called function that reads the clock or transaction, if any. Raises QueryInvalid."""
    tree, _, past_tables = parse(statement)
    return changing_call((tree, *past_tables.values()))


def changing_call(nodes: tuple[object, ...]) -> str | None:
    """The name of a function in the syntax trees whose result can differ between runs, or None.

    Functions that read session state count too, because a receipt does not record that state.
    """
    calls: list[Call] = [*outermost(nodes, Call)]
    while calls:
        call = calls.pop()
        function = FUNCTIONS.get(call.function)
        if not call.arguments and (call.function == "TXID" or (function and function.defaults_to_now)):
            return call.function
        if call.routine is not None and call.routine.passing == "context" and call.function != LOCKING:
            return call.function
        calls += outermost(call.arguments, Call)
    return None
