"""The type of an expression, from the types of its parts."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from stele.query.bind.checks import has_one_column
from stele.query.syntax.tree import Cast, Literal_, Name, Node, Parameter, Select, SetOperation
from stele.query.values.decimals import as_number
from stele.query.values.model import as_time, plain
from stele.query.values.names import words
from stele.query.values.static_types import ANY, NULL, NUMBERS, TIMES, Type, of_value
from stele.query.values.types import declared_kind

_FIXED = {
    **dict.fromkeys(
        words(
            "COUNT ROW_NUMBER RANK DENSE_RANK NTILE CHAR_LENGTH CHARACTER_LENGTH LENGTH BIT_LENGTH "
            "OCTET_LENGTH SIZE CARDINALITY POSITION DATE_DIFF"
        ),
        "INT",
    ),
    **dict.fromkeys(words("EXP LN SQRT POWER POW PERCENT_RANK CUME_DIST UNIX_TIMESTAMP"), "FLOAT"),
    **dict.fromkeys(
        words("|| UPPER LOWER TRIM SUBSTRING SUBSTR CONCAT REPLACE TEXT_REPLACE OVERLAY TO_STRING TXID"),
        "STRING",
    ),
    "STRING_AGG": "STRING",
    **dict.fromkeys(words("= <> < <= > >= BETWEEN AND OR NOT EXISTS ANY SOME EVERY"), "BOOL"),
    **dict.fromkeys(words("UTCNOW NOW TO_TIMESTAMP FROM_UNIXTIME"), "TIMESTAMP"),
    "IS DISTINCT FROM": "BOOL",
}
_LIKE_FIRST = words("MIN MAX FIRST_VALUE LAST_VALUE NTH_VALUE FILTER_DISTINCT")
ARITHMETIC = words("+ - * / % MOD ABS SUM AVG ROUND CEIL CEILING FLOOR")


def type_of(node: Node) -> Type:
    """The type of a bound expression. A one-column subquery has the type of its column."""
    if isinstance(node, Literal_):
        return of_value(plain(node.value))
    if isinstance(node, Parameter):
        return Type(parameter=node.index) if node.inferred is ANY else node.inferred
    return element_of(node) if has_one_column(node) else node.inferred


def element_of(node: Node) -> Type:
    """The element type of the right side of IN."""
    items = node.inferred.items or ANY
    return next(iter(items.fields.values()), ANY) if has_one_column(node) else items


def rows_of(node: Node) -> Type:
    """The type of the values over which FROM ranges."""
    whole = node.inferred if isinstance(node, Select | SetOperation) else type_of(node)
    return whole.items or ANY if whole.kind == "ARRAY" else whole


def member(type_: Type, name: Name) -> Type | None:
    """The type of an object's field `name`; None if the field is not known."""
    found = type_.fields.get(name.text)
    return found or next((each for text, each in type_.fields.items() if name.matches(text)), None)


def beside(type_: Type, other: Type) -> Type:
    """The type of a string literal after coercion to `other`, a decimal or time; else `type_`."""
    if type_.text is None or not other.takes_texts:
        return type_
    return of_value((as_number if other.kind == "DECIMAL" else as_time)(type_.text))


def common(types: Sequence[Type], *, converts: bool = False) -> Type:
    """The common supertype of `types`, as for the branches of CASE.

    `converts`: if one is a declared decimal or a time, other numbers, times and string literals are coerced.
    """
    known = [each for each in types if each.kind != "NULL" and each.parameter is None]
    if len(known) < 2 and all(each.parameter is None or converts for each in types):
        return replace(known[0], text=None) if known else NULL if NULL in types[-1:] else ANY
    leading = next((each for each in known if each.takes_texts), None)
    if converts and leading is not None:
        known = [beside(each, leading) for each in known]
    kinds = {each.kind for each in known}
    if kinds == {"OBJECT"}:
        return _common_object(known)
    if kinds == {"INT", "FLOAT"} or len(kinds) == 1:
        kind = "FLOAT" if "FLOAT" in kinds else known[0].kind
    elif converts and (kinds <= NUMBERS or kinds == TIMES) and kinds:
        kind = "DECIMAL" if "DECIMAL" in kinds else "TIMESTAMP"
    else:
        kind = "ANY"
    declared = [each.is_declared for each in known]
    items = [each.items or ANY for each in known] if kind == "ARRAY" else []
    return Type(
        kind,
        is_declared=kind != "ANY" and (any(declared) if converts else all(declared)),
        scale=max([each.scale for each in known], default=0),
        is_approximate=any(each.is_approximate for each in known),
        is_cast=any(each.is_cast for each in known),
        items=common(items) if items else None,
    )


def _common_object(types: Sequence[Type]) -> Type:
    names = dict.fromkeys(name for each in types for name in each.fields)
    return row(
        {
            name: common([each.fields.get(name, NULL if each.is_closed else ANY) for each in types])
            for name in names
        },
        types,
    )


def row(fields: dict[str, Type], spread: Sequence[Type] = ()) -> Type:
    """The type of a row with `fields`. `spread` are the objects that `x.*` expanded into it."""
    is_closed = all(each.is_closed for each in spread)
    is_declared = not is_closed and all(each.knows_fields for each in spread)
    unseen = frozenset([name for each in spread for name in each.unseen])
    return Type("OBJECT", is_declared=is_declared, fields=fields, is_closed=is_closed, unseen=unseen)


def of_cast(node: Cast, operand: Type) -> Type:
    """The result type of CAST.

    A decimal or timestamp result counts as schema-typed (`is_declared`) only if the operand has that type.
    """
    kind = declared_kind(node.type)
    if kind == "DECIMAL":
        precision, scale, *_ = (*node.arguments, 0) if node.arguments else (operand.precision, operand.scale)
        if operand.kind == "DECIMAL":
            return Type(kind, is_declared=True, precision=min(precision, ANY.precision), scale=scale)
        return Type("ANY" if operand.kind == "ANY" else "FLOAT", scale=scale, is_cast=True)
    if kind in TIMES:
        is_kept = operand.is_declared and kind == operand.kind == "TIMESTAMP"
        return Type(kind, is_declared=is_kept)
    return Type(kind, is_declared=operand.is_declared and kind != "ANY", is_approximate=kind == "FLOAT")


def computed(function: str, operands: Sequence[Type], option: str = "", places: int | None = 0) -> Type:
    """The result type of an operator or function. `places` is the n of `ROUND(x, n)`, or None if unknown."""
    is_declared = any(each.is_declared for each in operands)
    if function == "EXTRACT":
        return Type("FLOAT" if option == "SECOND" else "INT", is_declared)
    if function in _FIXED:
        kind = _FIXED[function]
        return Type(kind, is_declared and kind != "TIMESTAMP", is_approximate=kind == "FLOAT")
    if function in _LIKE_FIRST and operands:
        return operands[0]
    if function == "DATE_TRUNC" and operands and operands[-1].kind in TIMES:
        return Type(operands[-1].kind, operands[-1].is_declared)
    if function == "DATE_ADD" and operands and (moment := operands[-1]).kind in TIMES:
        is_same = moment.kind == "TIMESTAMP" or option in ("YEAR", "MONTH", "DAY")
        return Type(moment.kind if is_same else "TIMESTAMP", moment.is_declared and is_same)
    if function not in ARITHMETIC or not operands:
        return ANY
    if function in ("+", "-") and (dates := [each for each in operands if each.kind == "DATE"]):
        kinds = sorted(beside(each, dates[0]).kind for each in operands)
        if kinds == ["DATE", "DATE"] or kinds == ["DATE", "INT"]:
            return Type("INT" if kinds[1] == "DATE" else "DATE", dates[0].is_declared)
        return ANY
    return _of_numbers(function, operands[:1] if function == "ROUND" else operands, places)


def _of_numbers(function: str, operands: Sequence[Type], places: int | None) -> Type:
    decimal = next((each for each in operands if each.kind == "DECIMAL"), ANY)
    operands = [beside(each, decimal) for each in operands]
    scale = (sum if function == "*" else max)([each.scale for each in operands])
    is_rounding = function in ("ROUND", "CEIL", "CEILING", "FLOOR") and places is not None
    if is_rounding:
        scale = max(places or 0, 0)
    if decimal is not ANY:
        return Type("DECIMAL", is_declared=True, scale=scale)
    kinds = {each.kind for each in operands} - {"NULL"}
    is_quotient = function in ("/", "AVG")
    is_whole = (kinds == {"INT"} and not is_quotient) or (is_rounding and not scale)
    kind = "ANY" if not kinds <= NUMBERS else "INT" if is_whole else "FLOAT"
    return Type(
        kind,
        is_declared=kind != "ANY" and any(each.is_declared for each in operands),
        scale=scale,
        is_approximate=is_quotient or function == "*" or any(each.is_approximate for each in operands),
        is_cast=not is_quotient and any(each.is_cast for each in operands),
    )
