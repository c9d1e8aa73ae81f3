"""Refuse expressions that are valid, but likely not what their author meant. Checks raise QueryInvalid."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from stele.query.bind.binder import Binder, fields_of
from stele.query.bind.scope import Scope, key_slot
from stele.query.syntax.comparisons import is_one_parameter
from stele.query.syntax.schema import quoted
from stele.query.syntax.tree import (
    Case,
    Collection,
    Delete,
    Field,
    In,
    IsType,
    Like,
    Literal_,
    Name,
    Node,
    Operation,
    Parameter,
    Path,
    Select,
    SetOperation,
    Source,
    Star,
    Update,
    chain,
    name_of,
    own_references,
)
from stele.query.values import operators
from stele.query.values.model import may_equal_key, plain, written

COMPARISONS = frozenset(("=", "<>", "<", ">", "<=", ">=", "BETWEEN", "IS DISTINCT FROM"))

_NO_BOOLEAN = frozenset(("+", "-", "*", "/", "%", "||"))
"""Operators that never return a boolean."""

NO_CONDITION = "a condition is needed here, and {} (in SET, a comma separates fields, not AND)"

_ONE_VALUE = "one value is needed here, not a whole row: name one column"


def check_comparison(binder: Binder, node: Operation | Like | In, scope: Scope) -> None:
    """Check the operands of a comparison, of LIKE or of IN."""
    match node:
        case Operation(operands=(first, *others)) if node.operator in COMPARISONS:
            check_keys(binder, node.operands, scope)
            for each in others:
                check_text(binder, each, scope, first)
                check_sides(binder, (first, each), scope)
                _check_parameter(binder, first, each)
        case Like():
            check_keys(binder, (node.operand, node.pattern), scope)
            check_text(binder, node.pattern, scope, node.operand)
            _check_parameter(binder, node.operand, node.pattern)
            check_sides(binder, (node.operand, node.pattern), scope)
        case In():
            check_keys(binder, (node.operand, node.collection), scope, has_list=True)
            for each in node.collection.items if isinstance(node.collection, Collection) else ():
                check_text(binder, each, scope, node.operand)
                _check_parameter(binder, node.operand, each)
            is_table = scope.table(node.collection) is not None
            check_sides(binder, (node.operand,) if is_table else (node.operand, node.collection), scope)


def check_condition(binder: Binder, node: Node, scope: Scope) -> None:
    """Check that an operand of AND or OR can be a condition, unlike the 2 in `a = 1 OR 2`."""
    if isinstance(node, (Name, Path)):
        check_sides(binder, (node,), scope)
    is_value = (isinstance(node, Operation) and node.operator in _NO_BOOLEAN) or (
        isinstance(node, Literal_) and not operators.is_truth(plain(node.value))
    )
    if binder.dialect.refuses_ambiguity and is_value:
        raise binder.wrong(NO_CONDITION.format("this is a value"), node)


def check_text(binder: Binder, node: Node, scope: Scope, other: Node | None = None) -> None:
    """Refuse a double-quoted name that was probably meant as a string: `"paid"` for `'paid'`.

    In read-only statements, this applies only if the `other` side of the comparison is an unquoted field.
    """
    is_checked = binder.dialect.refuses_ambiguity or (binder.dialect.reports_mistakes and _is_unquoted(other))
    if is_checked and isinstance(node, Name) and node.is_quoted and scope.variable(node) is None:
        fields = fields_of(scope.documents()[0], node)
        text = node.text.replace("'", "''")
        message = f"\"{node.text}\" is the name of a field: write '{text}' for the text"
        raise binder.wrong(f"{message}, or {fields} for the field" if fields else message, node)


def check_prefix(binder: Binder, table: Name, field: str, scope: Scope) -> None:
    """In a write, refuse `table.field` if the table is not in FROM.

    The path would read a field called `table`, and evaluate to MISSING.
    """
    found = scope.table(table)
    if (
        not binder.dialect.refuses_ambiguity
        or found is None
        or scope.is_hidden(table)
        or key_slot(table, scope) is not None
    ):
        return
    variables = [each for level in scope.levels for each in level]
    columns = [each.name.text for each in scope.columns if each.name is not None]
    # With QLDB's exact names of tables, `status` is a field of `Status`.
    if any(table.matches(each) for each in (*columns, *[each.name for each in variables])):
        return
    name, own = quoted(table.text), scope.documents()[0]
    aliases = [each.name for each in variables if each.table is not None and scope.table(each.table) == found]
    message = f"table {name} is not in FROM"
    if aliases:
        message = f"table {name} has the alias {quoted(aliases[0])} here: write {quoted(aliases[0])}.{field}"
    if own:
        message += f"; for a field {name}, write {quoted(own[0].name)}.{name}.{field}"
    raise binder.wrong(message, table)


def check_field(binder: Binder, table: Name, field: Name, scope: Scope) -> None:
    """In a write, refuse the path `t.k` if it is ambiguous or `t` is not in FROM.

    After `FROM t BY k`, the path could mean either the document's key or a field named `k`.
    """
    check_prefix(binder, table, quoted(field.text), scope)
    variable = scope.variable(table)
    if (
        binder.dialect.refuses_ambiguity
        and variable is not None
        and variable.key
        and field.matches(variable.key)
    ):
        raise binder.wrong(
            f"{quoted(table.text)}.{quoted(field.text)} can mean the document's key or a field: write "
            f"@{quoted(variable.key)} for the key; for the field, give the key another name, as in BY k",
            table,
        )


def check_renamed(binder: Binder, name: Name, scope: Scope) -> None:
    """Refuse `cars.year` after `FROM cars AS c`: a field `cars` is rarely meant."""
    if scope.variable(name) is not None or scope.in_from or not binder.dialect.reports_mistakes:
        return
    for each in scope.levels[0] if scope.levels else ():
        if each.table is not None and each.table.matches(name.text):
            new = quoted(each.name)
            field = f"{new}.{name.text}.…"
            raise binder.wrong(
                f"{name.text} is called {new} here: write {new}.…, or {field} for its field", name
            )


def check_keys(binder: Binder, operands: Sequence[Node], scope: Scope, *, has_list: bool = False) -> None:
    """Refuse to compare a document's key with anything but text, because no key would be found."""
    if not binder.dialect.reports_mistakes or not any(map(scope.is_key, operands)):
        return
    for operand in operands:
        for each in operand.items if isinstance(operand, Collection) else (operand,):
            if isinstance(each, Parameter):
                binder.key_parameters[each.index] = has_list and (
                    each is operands[-1] or is_one_parameter(operand)
                )
            elif isinstance(each, Literal_) and not may_equal_key(each.value):
                raise binder.wrong(f"keys are text: write '{written(each.value)}' in quotes", each)


def _check_parameter(binder: Binder, left: Node, right: Node) -> None:
    """Refuse `id = @id`. In other databases `@id` is a parameter, but here both sides mean the same."""
    if (
        isinstance(left, Name)
        and isinstance(right, Name)
        and left.scoped != right.scoped
        and left.text.casefold() == right.text.casefold()
        and binder.dialect.reports_mistakes
    ):
        name = quoted(left.text)
        message = f"{name} is compared with itself, @{name}; a parameter is a question mark, ?"
        raise binder.wrong(message, right)


def check_sides(binder: Binder, operands: Sequence[Node], scope: Scope) -> None:
    """Refuse `a = b` in a subquery if it is unclear whether the fields are inner or outer ones.

    In statements that write, `Binder._field` checks the other unqualified fields.
    """
    if unclear := unclear_names(binder, operands, scope):
        own, around = scope.documents()
        holders = (*own, *(() if around is None else around.documents()[0]))
        fields = ", and ".join([fields_of(holders, each) for each in dict.fromkeys(unclear)])
        message = f"a comparison in a subquery needs to say whose fields it means: write {fields}"
        raise binder.wrong(message, unclear[0])


def unclear_names(binder: Binder, operands: Sequence[Node], scope: Scope) -> list[Name]:
    """Find unqualified names in a subquery's comparison that may be meant for the outer query.

    Returns [] if fewer than two operands read fields, or if an operand already refers to the outer query.
    """
    own, around = scope.documents()
    if (
        not binder.dialect.reports_mistakes
        or scope.grouped is not None
        or around is None
        or not around.documents()[0]
    ):
        return []
    unclear: list[Name] = []
    sides = 0
    for operand in operands:
        references = [*own_references(operand)]
        sides += bool(references)
        for each in references:
            root = each.root if isinstance(each, Path) else each
            if not isinstance(root, Name) or key_slot(each, scope) is not None or scope.is_hidden(root):
                return []
            variable = scope.variable(root)
            if root.outer is not None:
                return []
            if variable is None or (root is each and variable.is_implied and not root.scoped):
                unclear.append(root)
            elif variable.slot < own[0].slot:
                return []
    return unclear if sides > 1 else []


def check_column(binder: Binder, node: Node) -> None:
    """In a write, refuse a subquery of `*` or several columns used as a scalar: it could never match."""
    if isinstance(node, SetOperation):
        check_column(binder, node.left)
        check_column(binder, node.right)
    if isinstance(node, Case):
        for each in (*[then for _, then in node.branches], node.otherwise):
            if each is not None:
                check_column(binder, each)
    if not binder.dialect.refuses_ambiguity or not isinstance(node, Select):
        return
    if isinstance(node.columns, Star) or (isinstance(node.columns, tuple) and not has_one_column(node)):
        raise binder.wrong(_ONE_VALUE, node)


def check_candidates(binder: Binder, node: Node, scope: Scope) -> None:
    """In a write, refuse `x IN t` for a table `t`, and `x IN (SELECT * FROM t)`.

    `node` is the right side of IN. These forms compare `x` with whole rows, which a scalar never equals.
    """
    if not _has_all_of_one(binder, node):
        check_column(binder, node)
    if binder.dialect.refuses_ambiguity and (message := _table_behind_in(node, scope)):
        raise binder.wrong(message, node)


def is_one_column(binder: Binder, node: Node) -> bool:
    """Whether the right side of IN is a query with one column. Refuses several."""
    columns = node.columns if isinstance(node, Select) else ()
    if isinstance(columns, tuple) and len(columns) > 1:
        names = [name_of(each.expression) or "…" for each in columns]
        message = (
            f"a query after IN must have one column, and this one has {len(columns)}: to compare several "
            f"values, as in (a, b) IN, write SELECT VALUE [{', '.join(names)}]"
        )
        raise binder.wrong(message, node)
    return has_one_column(node) or _has_all_of_one(binder, node)


def instead_of_whole(binder: Binder, node: Node, scope: Scope, *, is_behind_in: bool = False) -> str:
    """Return an error message if `node` is a document or row where a scalar is expected; otherwise "".

    `is_behind_in` means that `node` is the right operand of IN.
    """
    if not binder.dialect.reports_mistakes:
        return ""
    if isinstance(node, SetOperation):
        sides = node.left, node.right
        return next(filter(None, [instead_of_whole(binder, each, scope) for each in sides]), "")
    has_rows = isinstance(node, Select) and isinstance(node.columns, (Star, tuple))
    if has_rows and not has_one_column(node) and not (is_behind_in and _has_all_of_one(binder, node)):
        return _ONE_VALUE
    variable = scope.variable(node)
    if variable is None or variable.table is None or variable.is_implied:
        return _table_behind_in(node, scope) if is_behind_in else ""
    name = quoted(variable.name)
    return f"{name} is a whole document, which equals no single value: name a field, as in {name}.a"


def _has_all_of_one(binder: Binder, node: Node) -> bool:
    """Whether a query has the form `SELECT * FROM (SELECT one_column …)`."""
    source = node.source if isinstance(node, Select) and isinstance(node.columns, Star) else None
    if (
        not isinstance(source, Source)
        or source.place
        or source.key
        or source.unpivot
        or not binder.dialect.unwraps_star
    ):
        return False
    return has_one_column(source.expression) or _has_all_of_one(binder, source.expression)


def check_absent(binder: Binder, node: Update | Delete, scope: Scope) -> None:
    """In a write, refuse `x.y IS NULL` if `x` is neither a FROM variable nor a field being edited.

    If `x` was meant as a table, the condition would match every document. The error does not reveal whether
    a table `x` exists, because the sender may not be allowed to read that table.
    """
    if not binder.dialect.refuses_ambiguity:
        return
    edited: list[Name] = []
    for edit in node.edits if isinstance(node, Update) else ():
        path = edit.target if isinstance(edit.target, Path) else Path(edit.target, ())
        root, first = path.root, path.steps[0] if path.steps else None
        if isinstance(root, Name):
            is_variable = scope.variable(root) is not None
            edited.append(first.name if is_variable and isinstance(first, Field) else root)
    for each in _tested_for_absence(node.where):
        root, first = each.root, each.steps[0]
        if not isinstance(root, Name) or not isinstance(first, Field) or scope.variable(root) is not None:
            continue
        if not any(root.matches(name.text) for name in edited):
            name, field = quoted(root.text), quoted(first.name.text)
            own = quoted(scope.levels[0][0].name)
            message = f"{name} is not a table in FROM; for a field {name}, write {own}.{name}.{field}"
            raise binder.wrong(message, root)


def _table_behind_in(node: Node, scope: Scope) -> str:
    """The error message for `x IN table`; empty if `node` is not a table."""
    table = scope.table(node)
    if table is None or scope.in_from or scope.variable(node) is not None:
        return ""
    return (
        f"{quoted(table)} is a table, and its documents equal no value: write a subquery with one "
        f"column; for a field of this name, write its table before it, as in t.{quoted(table)}"
    )


def has_one_column(node: Node) -> bool:
    if isinstance(node, SetOperation):
        return not node.is_bag and has_one_column(node.left) and has_one_column(node.right)
    columns = node.columns if isinstance(node, Select) else ()
    return isinstance(columns, tuple) and len(columns) == 1 and not columns[0].spread


def _is_unquoted(node: Node | None) -> bool:
    """Whether an expression is a name or path without quotes."""
    last = node.steps[-1] if isinstance(node, Path) else node
    name = last.name if isinstance(last, Field) else last
    return isinstance(name, Name) and not name.is_quoted


def _tested_for_absence(condition: Node | None, *, is_negated: bool = False) -> Iterator[Path]:
    """The paths for which a condition can be true because they are missing."""
    match condition:
        case Operation(operator="AND" | "OR"):
            for each in chain(condition):
                yield from _tested_for_absence(each, is_negated=is_negated)
        case Operation(operator="NOT", operands=(operand,)):
            yield from _tested_for_absence(operand, is_negated=not is_negated)
        case IsType(operand=Path() as path, type="NULL" | "MISSING") if not is_negated:
            yield path
        case Operation(operator="IS DISTINCT FROM", operands=operands) if not is_negated:
            yield from (each for each in operands if isinstance(each, Path))
