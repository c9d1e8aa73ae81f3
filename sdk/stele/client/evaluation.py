"""Values for statements that the client evaluates itself, converted as a node would."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec

from stele.client.encoding import encode_json, parameter_members
from stele.client.errors import Invalid
from stele.client.results import decode_exactly
from stele.format.errors import CanonicalError
from stele.query.values.answers import json_of, types_of
from stele.query.values.documents import read
from stele.query.values.model import Value
from stele.query.values.parameters import exact_request, values_of
from stele.rules.declaration import Declaration
from stele.rules.value_types import with_types


def parameter_values(parameters: Sequence[object]) -> list[Value]:
    """Raises Invalid and EvaluationFailed."""
    body = exact_parameters(parameters)
    return values_of(body["parameters"], body.get("types"))


def exact_parameters(parameters: Sequence[object]) -> dict[str, Any]:
    """The members `parameters` and `types`, as JSON that no float rounds. Raises Invalid."""
    text = encode_json(parameter_members(parameters))
    try:
        body: dict[str, Any] = msgspec.json.decode(exact_request(text))
    except (CanonicalError, ValueError, RecursionError) as error:  # Also of ready JSON text, msgspec.Raw.
        raise Invalid(f"a parameter is not JSON, or nested too deeply: {error}") from error
    return body


def document_value(data: dict[str, Any], declaration: Declaration | None) -> Value:
    """A stored document for the evaluator."""
    return read(msgspec.json.encode(data), declaration)


def result_row(value: Value, *, typed: bool) -> Any:
    """A row of the evaluator for the caller."""
    row = decode_exactly(json_of(value), object)
    return with_types(row, types_of(value)) if typed else row
