"""Runs a statement with the plan of its template, which statements with other constants share.

One regular expression cuts the constants out of the text. The rest is the statement's shape. For each new
shape, the dialect's parser decides which constants become parameters, after the statement's own parameters.

The constants are checked before the run. If a constant is unfit, or the template has no plan, the caller
plans the statement itself. So nothing is read, written or numbered twice.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import cache
from typing import Any, NamedTuple

from msgspec.structs import replace

from node.query.codec import CodecName
from node.query.execution import Former, Prepared
from node.query.messages import Answer, Postgres, Refusal, StatementRequest
from stele.common.sized_cache import SMALL_CACHE_SIZE_BYTES, SizedCache
from stele.query.errors import QueryError, moved
from stele.query.syntax import templates
from stele.query.syntax.schema import Table
from stele.query.syntax.templates import Lifting
from stele.query.syntax.tokens import may_read_past

_cut = re.compile(
    r"""("[^"]*"|--[^\r\n]*|/\*.*?\*/
    |'[^']*(?:''[^']*)*'
    |[0-9](?<![\w$.].)[0-9]{0,17}(?:\.[0-9]{1,18})?(?![\w$.]))""",
    re.VERBOSE | re.DOTALL,
).split
"""Splits a text, with quoted names, comments, strings and plain numbers at the odd places."""

_KINDS = {"'": "'", **dict.fromkeys("0123456789", "0")}
"""What a shape has in place of a constant, by the constant's first character."""

PlanKey = tuple[str, tuple[Table, ...], CodecName, bool, Postgres | None, Former, bool]
"""The arguments of `prepare`. The tables include the client's grants."""


class _Shape(NamedTuple):
    places: tuple[tuple[int, bool], ...] = ()
    """For each constant to lift, its place among the text's pieces, and whether a minus sign precedes it."""

    parameters: int = 0
    shown: str = ""


_shapes: SizedCache[tuple[object, ...], _Shape] = SizedCache(SMALL_CACHE_SIZE_BYTES)


class Shared(NamedTuple):
    """The request whose plan serves a statement: that of its template, or else its own."""

    ask: StatementRequest
    shown: str | None = None
    """The statement with its literals masked; None unless `ask` has its template."""

    constants: int = 0
    """How many of the last parameters are the statement's constants."""

    given: Sequence[str] = ()
    pieces: Sequence[str] = ()
    """The template's text, in pieces that correspond to those of the statement in `given`."""

    def plan_key(self, schemas: tuple[Table, ...], former: Former = ()) -> PlanKey:
        ask = self.ask
        return ask.statement, schemas, ask.codec, ask.strict, ask.postgres, former, self.shown is not None

    def fitted(self, prepared: Prepared) -> Prepared | None:
        """Adapt the plan of `ask` to the statement; None if the statement needs its own plan."""
        if self.shown is None:
            return prepared
        own = len(self.ask.parameters) - self.constants
        try:
            is_fit = _check_constants(prepared, [None] * own + self.ask.parameters[own:], own)
        except QueryError:
            return None  # The statement's own plan reports this error in its own words.
        return prepared._replace(shown=self.shown) if is_fit else None

    def restored(self, result: Answer | Refusal) -> Answer | Refusal:
        """Give an error or warning of the template's run its position in the statement."""
        if self.shown is None:
            return result
        if isinstance(result, Refusal):
            return replace(result, message=self._moved(result.message))
        return replace(result, warnings=(*map(self._moved, result.warnings),)) if result.warnings else result

    def _moved(self, message: str) -> str:
        return moved(message, self.pieces, self.given)


def _check_constants(prepared: Prepared, values: Sequence[Any], own: int) -> bool:
    """Check the `values` after the first `own`, as planning checks literals. Raises QueryError.

    Returns False if the plan has dropped a constant, whose checks are then unknown.
    """
    if prepared.postgres is None:
        prepared.plan.check_keys(values)
        if prepared.plan.mistakes is not None:
            prepared.plan.mistakes.report(values, lambda warning: None)
        return True
    converted = {
        index: convert(values[index]) for index, convert in prepared.postgres.conversions if index >= own
    }
    return len(converted) == len(values) - own


def shared(ask: StatementRequest, length_max: int, *, may_parse: bool = True) -> Shared:
    """Replace a statement of up to `length_max` characters by its template, if it has one.

    Without `may_parse`, a statement of a new shape stays as it is.
    """
    text, postgres, own = ask.statement, ask.postgres, len(ask.parameters)
    if ask.describes or ask.is_cosigned or ask.codec != "json" or len(text) > length_max:
        return Shared(ask)
    given, lifting = _cut(text), _lifting(postgres is not None)
    key = (postgres is None, *given[::2], *[_KINDS.get(each[0], each) for each in given[1::2]])
    if (shape := _shapes.get(key)) is None and may_parse:
        _shapes.put(key, shape := _shape_of(text, given, lifting) or _Shape())
    types = [*(() if postgres is None else postgres.parameter_types)]
    if shape is None or not shape.places or max(shape.parameters, len(types)) != own or may_read_past(text):
        return Shared(ask)
    if ask.types and not ask.types.keys() <= {*map(str, range(own))}:  # They would apply to constants, too.
        return Shared(ask)
    pieces, parameters = [*given], [*ask.parameters]
    types += [None] * (own - len(types))
    for place, is_negative in shape.places:
        if is_negative:
            given[place - 1] = pieces[place - 1] = given[place - 1][:-1]
            given[place] = pieces[place] = f"-{given[place]}"
        if (lifted := lifting.lifted(given[place], len(parameters) + 1)) is not None:
            pieces[place] = f" {lifted.placeholder} "
            parameters.append(lifted.value)
            types.append(lifted.type)
    postgres = postgres and replace(postgres, parameter_types=(*types,))
    general = replace(ask, statement="".join(pieces), parameters=parameters, postgres=postgres)
    return Shared(general, shape.shown, len(parameters) - own, given, pieces)


def _shape_of(text: str, given: Sequence[str], lifting: Lifting) -> _Shape | None:
    """Decide which constants to lift from all statements of a shape; None if none."""
    tokens, at = {*lifting.spans(text)}, 0
    places: dict[int, int] = {}
    for place, piece in enumerate(given):
        if place % 2 and piece[0] in _KINDS:
            # Within another token, such as $$…$$, the next statement's piece could end that token.
            if (at, at + len(piece)) not in tokens:
                return None
            places[at] = place
        at += len(piece)
    try:
        wanted, parameters = lifting.liftable(text) if places else (set(), 0)
    except (QueryError, RecursionError):
        return None
    signed = {at for at in places if at - 1 in wanted and text[at - 1] == "-"}
    lifted = [(place, at in signed) for at, place in places.items() if at in wanted or at in signed]
    return _Shape((*lifted,), parameters, lifting.masked(text))


@cache
def _lifting(is_postgres: bool) -> Lifting:
    if not is_postgres:
        return templates.LIFTING
    # Imported on demand, like the rest of the dialect.
    from stele.query.postgres.templates import LIFTING

    return LIFTING
