"""The operators of PostgreSQL's dialect."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from functools import partial, reduce
from itertools import product
from operator import (
    add,
    and_,
    eq,
    ge,
    gt,
    invert,
    le,
    lshift,
    lt,
    mul,
    ne,
    neg,
    not_,
    or_,
    rshift,
    sub,
    truediv,
    xor,
)

from stele.query.postgres import (
    addresses,
    bytea,
    day_times,
    floats,
    intervals,
    json_texts,
    jsonb,
    jsonb_edits,
    numeric,
    powers,
    regex,
    text_forms,
    texts,
    times,
)
from stele.query.postgres.casts import (
    NUMBERS,
    TIMES,
    Convert,
    applied,
    can_coerce,
    check_equality,
    coerce,
    common_type,
    is_local,
    order_of,
    same,
    settled,
    sortable,
    then,
    unified,
)
from stele.query.postgres.signatures import Compute, Signature, chosen, resolved, signature, undefined, zoned
from stele.query.postgres.sqlstates import LIMIT_EXCEEDED, WRONG_TYPE, Failed, Invalid, unsupported
from stele.query.postgres.types import (
    BOOL,
    BYTEA,
    FLOATS,
    HELD_AS_PRINTED,
    INT4,
    INTEGERS,
    JSONB,
    MIRRORED_ORDERED,
    MIRRORED_UNORDERED,
    TEXT,
    TIMESTAMP,
    TIMESTAMPTZ,
    UNKNOWN,
    Type,
    Typed,
)
from stele.query.syntax.tree import (
    Call,
    Collection,
    Field,
    In,
    Like,
    Literal_,
    Name,
    Operation,
    Path,
    has_query,
    names_in,
)
from stele.query.values.model import Binary, Value
from stele.query.values.order import MIRRORED, order_key
from stele.query.values.routines import Routine

ARRAY_LENGTH_MAX = 1_000_000

_COMPARISONS: dict[str, Binary] = {"=": eq, "<>": ne, "<": lt, "<=": le, ">": gt, ">=": ge}
_DISTINCT = "IS DISTINCT FROM"
_LIKES = {"~~": False, "~~*": True}
_SELF_JOINING = {JSONB, BYTEA, Type("varbit")}
"""Types whose `||` reads an untyped constant as the same type rather than as text."""
_COMPARED = [
    signature(f"{left} {right} -> bool", None)
    for names in (
        INTEGERS,
        FLOATS,
        TIMES,
        *zip(("numeric", "text", "bpchar", "bool", "interval", "jsonb", "uuid", "bytea")),
        *zip((*HELD_AS_PRINTED, *MIRRORED_ORDERED, *MIRRORED_UNORDERED)),
    )
    for left, right in product(names, names)
]


def _negative(value: Value) -> Value:
    return numeric.numeric(value.copy_negate())


def _swapped(compute: Binary) -> Binary:
    return lambda left, right: compute(right, left)


def _of_numbers() -> Iterator[tuple[str, str, Callable[..., Value] | None]]:
    for left, right in product(INTEGERS, INTEGERS):
        wider = max(left, right)
        for name, compute in {"+": add, "-": sub, "*": mul, "/": numeric.truncated_quotient}.items():
            yield name, f"{left} {right} -> {wider}", then(compute, numeric.in_range(wider))
    for each in INTEGERS:
        for name, compute in {"%": numeric.integer_remainder, "&": and_, "|": or_, "#": xor}.items():
            yield name, f"{each} {each} -> {each}", compute
        yield "-", f"{each} -> {each}", then(neg, numeric.in_range(each))
        yield "~", f"{each} -> {each}", invert
        yield "<<", f"{each} int4 -> {each}", partial(numeric.shifted, each, lshift)
        yield ">>", f"{each} int4 -> {each}", partial(numeric.shifted, each, rshift)
    for left, right in product(FLOATS, FLOATS):
        for name, compute in floats.ARITHMETIC.items():
            rounding = floats.real if left == right == "float4" else same
            yield name, f"{left} {right} -> {max(left, right)}", then(compute, rounding)
    for each in FLOATS:
        yield "-", f"{each} -> {each}", then(float, neg)
    for each in NUMBERS:
        yield "+", f"{each} -> {each}", same
    both = "numeric numeric -> numeric"
    for each in (both, "money money -> money"):
        yield "+", each, then(numeric.EXACT.add, numeric.numeric)
        yield "-", each, then(numeric.EXACT.subtract, numeric.numeric)
    yield "*", both, numeric.product
    yield "/", both, numeric.quotient
    yield (
        "%",
        both,
        lambda left, right: numeric.numeric(numeric.EXACT.remainder(left, numeric.nonzero(right))),
    )
    yield "-", "numeric -> numeric", _negative
    yield "^", both, powers.power
    yield "^", "float8 float8 -> float8", floats.power


def _of_times() -> Iterator[tuple[str, str, Compute]]:
    for each in TIMES:
        result = "timestamp" if each == "date" else each
        yield "+", f"{each} interval -> {result}", zoned(each, times.plus)
        yield (
            "+",
            f"interval {each} -> {result}",
            zoned(each, lambda zone, span, at: times.plus(zone, at, span)),
        )
        yield "-", f"{each} interval -> {result}", zoned(each, times.minus)
        if each != "date":
            yield "-", f"{each} {each} -> interval", times.difference
    yield "+", "date int4 -> date", times.plus_days
    yield "+", "int4 date -> date", _swapped(times.plus_days)
    yield "-", "date int4 -> date", lambda at, days: times.plus_days(at, -days)
    yield "-", "date date -> int4", lambda left, right: times.difference(left, right).days
    yield "+", "date time -> timestamp", day_times.on_day
    yield "+", "time date -> timestamp", _swapped(day_times.on_day)
    yield "+", "time interval -> time", day_times.plus
    yield "+", "interval time -> time", _swapped(day_times.plus)
    yield "-", "time interval -> time", lambda at, span: day_times.plus(at, intervals.negated(span))
    yield "-", "time time -> interval", day_times.difference
    yield "+", "interval interval -> interval", intervals.added
    yield (
        "-",
        "interval interval -> interval",
        lambda left, right: intervals.added(left, intervals.negated(right)),
    )
    yield "-", "interval -> interval", intervals.negated
    yield "*", "interval float8 -> interval", partial(intervals.scaled, mul)
    yield "*", "float8 interval -> interval", _swapped(partial(intervals.scaled, mul))
    yield (
        "/",
        "interval float8 -> interval",
        lambda span, by: intervals.scaled(truediv, span, numeric.nonzero(by)),
    )


def _of_addresses() -> Iterator[tuple[str, str, Compute]]:
    for equal in ("", "="):
        is_within = partial(addresses.is_within, bool(equal))
        yield f"<<{equal}", "inet inet -> bool", is_within
        yield f">>{equal}", "inet inet -> bool", _swapped(is_within)


def _of_texts_and_jsonb() -> Iterator[tuple[str, str, Callable[..., Value] | None]]:
    yield "||", "text text -> text", then(add, texts.bounded)
    yield "||", "bytea bytea -> bytea", lambda left, right: texts.bounded(left + bytea.encoded(right, "hex"))
    yield "~", "text text -> bool", partial(regex.matches, False)
    yield "~*", "text text -> bool", partial(regex.matches, True)
    for each, module in (("jsonb", jsonb), ("json", json_texts)):
        for name, step, find in (
            ("->", "text", module.member),
            ("->", "int4", module.element),
            ("#>", "_text", module.at_path),
        ):
            yield name, f"{each} {step} -> {each}", find
            yield f"{name}>", f"{each} {step} -> text", then(find, module.as_text)
    yield "||", "jsonb jsonb -> jsonb", jsonb.joined
    yield "-", "jsonb text -> jsonb", lambda value, name: jsonb_edits.without_names(value, [name])
    yield "-", "jsonb _text -> jsonb", jsonb_edits.without_names
    yield "-", "jsonb int4 -> jsonb", jsonb_edits.without_element
    yield "#-", "jsonb _text -> jsonb", jsonb_edits.without_path
    yield "?|", "jsonb _text -> bool", partial(jsonb.has_names, any)
    yield "?&", "jsonb _text -> bool", partial(jsonb.has_names, all)
    yield "?", "jsonb text -> bool", jsonb.has
    yield "@>", "jsonb jsonb -> bool", jsonb.contains
    yield "<@", "jsonb jsonb -> bool", _swapped(jsonb.contains)


_STORED_AS_TEXT = Routine(
    "->>(stored) text", lambda value: value if type(value) is str else jsonb.as_text(jsonb.of_document(value))
)

OPERATORS: dict[str, list[Signature]] = defaultdict(list)
"""The signatures of each operator, except comparisons, LIKE and array operators."""

for _name, _text, _compute in (*_of_numbers(), *_of_times(), *_of_addresses(), *_of_texts_and_jsonb()):
    OPERATORS[_name].append(signature(_text, _compute))


def operator(name: str, operands: Sequence[Typed], at: int = 0) -> Typed:
    """Resolve an operator with one or two operands. Raises Invalid."""
    name = "<>" if name == "!=" else name
    if name.startswith("!~"):
        return applied("not", not_, [operator(name[1:], operands, at)], BOOL, at)
    if len(operands) == 2:
        left, right = operands
        if name in _COMPARISONS or name == _DISTINCT:
            return _comparison(name, left, right, at)
        if name in _LIKES:
            return like(left, right, None, _LIKES[name], at)
        if name in ("||", "@>", "<@", "&&") and (left.type.is_array or right.type.is_array):
            return _of_arrays(name, left, right, at)
        categories = {left.type.category, right.type.category}
        if name == "||" and (
            "S" in categories or ("X" in categories and _SELF_JOINING.isdisjoint((left.type, right.type)))
        ):
            operands = [coerce(each, TEXT, "explicit") for each in operands]
        elif name in ("~", "~*"):
            operands = [padded(left), right]
        elif categories == {"X"} and name != "^":  # PostgreSQL has these operators for more types.
            raise Invalid("42725", f"operator unknown {name} unknown is not unique: add a cast", at)
    if name.startswith(("->", "#>")) and operands[0].type == UNKNOWN:
        raise Invalid("42725", f"operator {name} is not unique: cast its left side to jsonb", at)
    found = resolved(name, OPERATORS.get(name, ()), operands, at)
    if name == "->>" and isinstance(found.node, Call) and found.node.routine is not None:
        found.node.routine.shortcut = _text_of_stored_member
    return found


def _text_of_stored_member(node: Call) -> Call | None:
    """Rewrite `column ->> 'name'` to read `column.name` directly; None for a call of another form.

    A scan then neither decodes nor converts the column's other members.
    """
    match node.arguments:
        case Call(routine=Routine(compute=jsonb.of_document), arguments=(stored,)), Literal_(
            value=str() as name
        ):
            root, steps = (stored.root, stored.steps) if isinstance(stored, Path) else (stored, ())
            member = Path(root, (*steps, Field(Name(name, is_quoted=True, text=name))), at=node.at)
            return Call.of(_STORED_AS_TEXT, (member,), at=node.at) if isinstance(root, Name) else None
    return None


def padded(value: Typed) -> Typed:
    """A character(n) as a text with its padding. Other expressions are unchanged."""
    if value.type.name != "bpchar":
        return value
    return applied("padded", text_forms.writer(value.type), [value], TEXT, value.node.at)


# Comparisons.


def compared_types(left: Typed, right: Typed, at: int, name: str = "=") -> tuple[Type, ...]:
    """The operand types of the comparison operator that PostgreSQL would choose."""
    if left.type.enum or right.type.enum:
        found = max(left.type, right.type, key=lambda each: len(each.enum.labels) if each.enum else -1)
        if not (can_coerce(left.type, found) and can_coerce(right.type, found)):
            raise undefined(name, (left, right), at)
        return found, found
    if not (left.type.is_array or right.type.is_array):
        return chosen(name, _COMPARED, (left, right), at).parameters
    types = {left.type.bare, right.type.bare} - {UNKNOWN}
    if len(types) > 1:
        raise undefined(name, (left, right), at)
    (found,) = types
    check_equality(found, at)
    return found, found


def comparable(left: Typed, right: Typed, at: int = 0, name: str = "=") -> tuple[Typed, Typed]:
    """Convert both operands so that the query engine's comparison gives PostgreSQL's result."""
    first, second = compared_types(left, right, at, name)
    return _for_comparison(left, first, second), _for_comparison(right, second, first)


def _for_comparison(value: Typed, type_: Type, other: Type) -> Typed:
    """Cast a comparison's operand to `type_`.

    An integer is not cast to numeric: the engine compares the two directly, and a cast would prevent the use
    of an index.
    """
    is_exact = value.type.name in INTEGERS and type_.name == "numeric"
    found = value if is_exact else coerce(value, type_)
    return coerce(found, TIMESTAMPTZ) if is_local(type_, other) else found


def _compare(name: str, key: Convert = same) -> Binary:
    compare: Binary = _COMPARISONS.get(name, ne)
    return lambda left, right: compare(order_key(key(left)), order_key(key(right)))


def _is_scalar(type_: Type) -> bool:
    """Whether the engine's built-in comparison operators support the type."""
    return not type_.is_array and type_.name not in ("interval", "jsonb")


def _local_bounds(name: str, column: Typed, moment: Typed) -> Iterator[Operation]:
    """Yield loose, indexable bounds on a date or timestamp column that is compared with a timestamptz."""
    if name not in _COMPARISONS or name == "<>" or not is_local(column.type, moment.type):
        return
    node = column.node
    is_column = isinstance(node, Path) or (isinstance(node, Call) and node.function.startswith("mirrored("))
    if is_column and not any(names_in(moment.node)) and not has_query(moment.node):
        for test, side in (("<=", 1), (">=", -1)):
            if name[0] in test:
                bound = applied(f"bound {test}", partial(times.beyond_offsets, side), [moment], TIMESTAMP)
                yield Operation(test, (node, bound.node), at=node.at)


def _comparison(name: str, left: Typed, right: Typed, at: int) -> Typed:
    bounds = [*_local_bounds(name, left, right), *_local_bounds(MIRRORED.get(name, name), right, left)]
    left, right = comparable(left, right, at, "=" if name == _DISTINCT else name)
    if name not in ("=", "<>", _DISTINCT):
        left, right = Typed(sortable(left), left.type), Typed(sortable(right), right.type)
    is_constant = isinstance(left.node, Literal_) and isinstance(right.node, Literal_)
    if _is_scalar(left.type) and not is_constant:
        found = Operation(name, (left.node, right.node), at=at)
        return Typed(reduce(lambda *both: Operation("AND", both, at=at), bounds, found), BOOL)
    return applied(name, _compare(name), (left, right), BOOL, at, "all" if name == _DISTINCT else "known")


def among(left: Typed, items: Sequence[Typed], at: int = 0) -> Typed:
    """Analyze `left IN (items)`. Constants of a common type form one list; other items are ORed `=` tests."""
    constants = [each for each in items if not any(names_in(each.node))]
    single, parts = items, []
    if len(constants) > 1 and _have_common_type([left, *constants]):
        single = [each for each in items if any(names_in(each.node))]
        common = common_type([each.type for each in (left, *constants)], "IN", at).bare
        pairs = [comparable(left, coerce(each, common), at) for each in constants]
        listed = Collection(tuple([each.node for _, each in pairs]), at=at)
        parts.append(Typed(In(pairs[0][0].node, listed, at=at), BOOL))
    parts += [_comparison("=", left, each, at) for each in single]
    return Typed(
        reduce(lambda one, other: Operation("OR", (one, other), at=at), [each.node for each in parts]), BOOL
    )


def _have_common_type(values: Sequence[Typed]) -> bool:
    types = {each.type.bare for each in values} - {UNKNOWN}
    return all(map(_is_scalar, types)) and all(
        a.category == b.category and (can_coerce(a, b) or can_coerce(b, a)) for a, b in product(types, types)
    )


def quantified(name: str, left: Typed, array: Typed, is_all: bool, at: int = 0) -> Typed:
    """Analyze a test such as `left = ANY (array)`. `name` is the operator; `is_all` selects ALL."""
    name = "<>" if name == "!=" else name
    if array.type != UNKNOWN and not array.type.is_array:
        raise Invalid("42809", "op ANY/ALL (array) requires array on right side", at)
    element = Typed(Literal_(None), array.type.element)
    if name in _COMPARISONS:
        wanted = compared_types(left, element, at, name)[1]
        array = coerce(array, wanted.array)
        left, element = comparable(left, Typed(element.node, wanted), at, name)
        array, test = coerce(array, element.type.array), _compare(name, order_of(left.type))
        if name not in ("=", "<>"):
            sortable(left)
    elif name.removeprefix("!") in _LIKES:
        left, array = coerce(padded(left), TEXT), coerce(array, TEXT.array)
        test = then(partial(texts.is_like, _LIKES[name.removeprefix("!")]), not_ if name[0] == "!" else same)
    else:
        raise unsupported(f"{name} with ANY or ALL", at)
    if (name, is_all) in (("=", False), ("<>", True)) and _is_scalar(left.type):
        found = In(left.node, array.node, at=at)
        return Typed(Operation("NOT", (found,), at=at) if is_all else found, BOOL)

    def compute(value: Value, items: list[Value] | None) -> bool | None:
        if items is None:
            return None
        results = {None if value is None or each is None else test(value, each) for each in items}
        return not is_all if (not is_all) in results else None if None in results else is_all

    return applied(f"{name} {'all' if is_all else 'any'}", compute, (left, array), BOOL, at, "all")


def like(
    text: Typed, pattern: Typed, escape: Typed | None, is_insensitive: bool = False, at: int = 0
) -> Typed:
    given = [padded(text), pattern, *([escape] if escape else [])]
    if not all(can_coerce(each.type, TEXT) for each in given):
        raise undefined("~~*" if is_insensitive else "~~", (text, pattern), at)
    text, *rest = [coerce(each, TEXT) for each in given]
    if not is_insensitive and all(isinstance(each.node, Literal_) for each in rest):
        # The engine's LIKE can use an index.
        fixed = applied("like_pattern", texts.like_pattern, rest, TEXT, at)
        return Typed(Like(text.node, fixed.node, Literal_("\\"), at=at), BOOL)
    name = "ilike" if is_insensitive else "like"
    return applied(name, partial(texts.is_like, is_insensitive), [text, *rest], BOOL, at)


# Arrays.


def bounded_array(items: list[Value]) -> list[Value]:
    if len(items) > ARRAY_LENGTH_MAX:
        raise Failed(LIMIT_EXCEEDED, f"an array would have more than {ARRAY_LENGTH_MAX} elements")
    return items


def array_of(items: Sequence[Typed], at: int = 0, type_: Type | None = None) -> Typed:
    """`ARRAY[items]`. `type_` is the array type to which it is cast at once."""
    if type_ is not None:
        items = [coerce(each, type_.element, "explicit") for each in items]
    elif not items:
        raise Invalid("42P18", "cannot determine type of empty array: add a cast", at)
    else:
        items = unified(items, "ARRAY")
    return applied("array", lambda *values: [*values], items, type_ or items[0].type.array, at, "all")


def subscript(whole: Typed, index: Typed, at: int = 0) -> Typed:
    """`whole[index]`. The elements of an array count from 1."""
    if whole.type == JSONB:
        index = settled(index)
        if not can_coerce(index.type, TEXT) and not can_coerce(index.type, INT4):
            raise Invalid(WRONG_TYPE, f"subscript type {index.type} is not supported", at)
        step = coerce(index, TEXT, "explicit")
        return applied(
            "subscript", lambda value, name: jsonb.at_path(value, [name]), (whole, step), JSONB, at
        )
    if not whole.type.is_array:
        raise Invalid(WRONG_TYPE, f"cannot subscript type {whole.type.bare}", at)

    def element(items: list[Value], place: int) -> Value:
        return items[place - 1] if 1 <= place <= len(items) else None

    return applied("subscript", element, (whole, coerce(index, INT4, "assignment")), whole.type.element, at)


def concatenated(left: Typed, right: Typed, at: int) -> Typed:
    """Join two arrays, or an array and an element. A null array counts as empty."""
    common = common_type([left.type.element, right.type.element], "||", at)
    arrays = [
        coerce(each, common.array)
        if each.type.is_array or each.type == UNKNOWN
        else array_of([coerce(each, common)], at)
        for each in (left, right)
    ]

    def compute(first: list[Value] | None, second: list[Value] | None) -> list[Value] | None:
        return second if first is None else bounded_array(first + (second or []))

    result = common if common.name == "bpchar" else common.bare
    return applied("||", compute, arrays, result.array, at, "all")


def _of_arrays(name: str, left: Typed, right: Typed, at: int) -> Typed:
    if name == "||":
        return concatenated(left, right, at)
    left, right = comparable(left, right, at, name)

    def compute(whole: list[Value], part: list[Value]) -> bool:
        keys = {order_key(each) for each in whole if each is not None}
        return (any if name == "&&" else all)(order_key(each) in keys for each in part)

    return applied(name, _swapped(compute) if name == "<@" else compute, (left, right), BOOL, at)
