"""Choose among the signatures of an operator or function, as PostgreSQL does."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from datetime import UTC
from functools import partial
from typing import NamedTuple

from stele.query.postgres import zones
from stele.query.postgres.casts import PREFERRED, applied, can_coerce, coerce
from stele.query.postgres.sqlstates import Invalid, unsupported
from stele.query.postgres.types import UNKNOWN, Type, Typed
from stele.query.values.model import Value
from stele.query.values.routines import Passing


class Zoned(NamedTuple):
    """A computation whose first argument is the session's time zone."""

    compute: Callable[..., Value]


Compute = Callable[..., Value] | Zoned | None


def zoned(type_name: str, compute: Callable[..., Value]) -> Compute:
    """Bind `compute`'s first argument: the session's time zone for timestamptz, otherwise UTC."""
    return Zoned(compute) if type_name == "timestamptz" else partial(compute, UTC)


class Signature(NamedTuple):
    """One overload of a function or operator.

    If `compute` is None, the overload is unsupported. It is listed so that no other is chosen in its place.
    """

    parameters: tuple[Type, ...]
    result: Type
    compute: Compute
    passing: Passing = "known"


def signature(text: str, compute: Compute, passing: Passing = "known") -> Signature:
    """Build a signature from a text such as `text int4 -> text`."""
    *parameters, _, result = map(Type, text.split())
    return Signature(tuple(parameters), result, compute, passing)


def described(name: str, arguments: Sequence[Typed]) -> str:
    types = [str(each.type.bare) for each in arguments]
    if name.isidentifier():
        return f"function {name}({', '.join(types)})"
    return f"operator {' '.join([*types[:-1], name, *types[-1:]])}"


def undefined(name: str, arguments: Sequence[Typed], at: int) -> Invalid:
    return Invalid("42883", f"{described(name, arguments)} does not exist, or is not supported", at)


def _best(
    candidates: list[Signature], given: Sequence[Type], counts: Callable[[Type, Type], bool]
) -> list[Signature]:
    scores = [sum(map(counts, given, each.parameters)) for each in candidates]
    return [each for each, score in zip(candidates, scores, strict=True) if score == max(scores)]


def _is_exact(given: Type, wanted: Type) -> bool:
    return given.name == wanted.name


def _is_preferred(given: Type, wanted: Type) -> bool:
    return _is_exact(given, wanted) or (wanted.name in PREFERRED and wanted.category == given.category)


def _for_unknowns(candidates: list[Signature], given: Sequence[Type]) -> list[Signature]:
    """Narrow the overloads for arguments of unknown type.

    A string type wins if any candidate takes one. Otherwise, all candidates must agree on the category.
    """
    found = candidates
    for place in [place for place, each in enumerate(given) if each == UNKNOWN]:
        types = {each.parameters[place] for each in candidates}
        types = {each for each in types if each.category == "S"} or types
        if len({each.category for each in types}) > 1:
            return candidates
        types = {each for each in types if each.name in PREFERRED} or types
        found = [each for each in found if each.parameters[place] in types]
    return found or candidates


def chosen(name: str, signatures: Sequence[Signature], arguments: Sequence[Typed], at: int) -> Signature:
    """The signature for these arguments (PostgreSQL's manual, "Type Conversion"). Raises Invalid."""
    given = tuple([each.type.bare for each in arguments])
    known = set(given) - {UNKNOWN}
    alike = (*known,) * len(given) if len(known) == 1 else None
    exact = alike if alike and not name.isidentifier() else given
    found = [each for each in signatures if each.parameters == exact]
    if not found:
        found = [each for each in signatures if len(each.parameters) == len(given)]
        found = [each for each in found if all(map(can_coerce, given, each.parameters))]
        found = _for_unknowns(_best(_best(found, given, _is_exact), given, _is_preferred), given)
    if len(found) > 1 and alike:
        found = [each for each in found if all(map(can_coerce, alike, each.parameters))] or found
    if not found:
        raise undefined(name, arguments, at)
    if len(found) > 1:
        raise Invalid("42725", f"{described(name, arguments)} is not unique: add a cast", at)
    return found[0]


def resolved(name: str, signatures: Sequence[Signature], arguments: Sequence[Typed], at: int) -> Typed:
    """Choose an overload, cast the arguments, and build the call. Raises Invalid."""
    found = chosen(name, signatures, arguments, at)
    if found.compute is None:
        raise unsupported(described(name, arguments), at)
    coerced = [*map(coerce, arguments, found.parameters)]
    compute = (
        partial(found.compute.compute, zones.session()) if isinstance(found.compute, Zoned) else found.compute
    )
    return applied(name, compute, coerced, found.result, at, found.passing)
