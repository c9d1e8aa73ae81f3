"""Values for statements that the client evaluates itself, converted as a node would."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Any

import msgspec

from stele.client.encoding import encode_json, parameter_members
from stele.client.errors import Invalid
from stele.client.results.rows import decode_exactly
from stele.format.errors import CanonicalError, InvalidTime
from stele.format.times import format_time
from stele.query.errors import QueryError
from stele.query.execute.run import Run
from stele.query.plan.past import Snapshot
from stele.query.plan.statement import past_sources
from stele.query.syntax.tokens import may_read_past
from stele.query.values.answers import json_of, types_of
from stele.query.values.documents import read
from stele.query.values.model import Value
from stele.query.values.parameters import exact_request, values_of
from stele.rules.declaration import Declaration
from stele.rules.value_types import with_types
from stele.verify.entry import Moment


def parameter_values(parameters: Sequence[object]) -> list[Value]:
    """Convert Python parameters to the evaluator's values. Raises Invalid and EvaluationFailed."""
    body = exact_parameters(parameters)
    return values_of(body["parameters"], body.get("types"))


def exact_parameters(parameters: Sequence[object]) -> dict[str, Any]:
    """Return a query request's fields `parameters` and `types`, with no number rounded. Raises Invalid."""
    text = encode_json(parameter_members(parameters))
    try:
        body: dict[str, Any] = msgspec.json.decode(exact_request(text))
    except (CanonicalError, ValueError, RecursionError) as error:  # Also of ready JSON text, msgspec.Raw.
        raise Invalid(f"a parameter is not JSON, or nested too deeply: {error}") from error
    return body


def snapshots_in(
    statement: str, parameters: Sequence[object], tables: Sequence[str]
) -> dict[str, tuple[str, Moment]]:
    """The table and moment of each source with AS OF, by its name in the plan. Raises Invalid."""
    found = {}
    # The node reports a wrong statement, and a wrong number of parameters.
    with suppress(QueryError, IndexError, InvalidTime, RecursionError):
        for name, source in (past_sources(statement, tables) if may_read_past(statement) else {}).items():
            past = source((Run({}, parameter_values(parameters)),))
            if isinstance(past, Snapshot) and past.moment is not None:
                at = None if past.moment.time_us is None else format_time(past.moment.time_us)
                found[name] = past.table, Moment(seq=past.moment.seq, at=at)
    return found


def document_value(data: dict[str, Any], declaration: Declaration | None) -> Value:
    """A stored document for the evaluator."""
    return read(msgspec.json.encode(data), declaration)


def result_row(value: Value, *, typed: bool) -> Any:
    """Convert a query engine's value to plain Python data; if `typed`, with Decimal, date and datetime."""
    row = decode_exactly(json_of(value), object)
    return with_types(row, types_of(value)) if typed else row
