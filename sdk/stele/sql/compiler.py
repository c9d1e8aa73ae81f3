"""How SQLAlchemy writes statements and types for Stele."""

# SQLAlchemy's compilers have no annotations.
# mypy: disable-error-code="no-untyped-call, no-any-return"

from __future__ import annotations

from typing import Any

from sqlalchemy import BindParameter, types
from sqlalchemy.exc import CompileError
from sqlalchemy.sql import compiler, visitors


class Preparer(compiler.IdentifierPreparer):
    """Quotes every name: an unquoted one matches fields in any case."""

    def quote(self, ident: str, force: Any = None) -> str:
        return self.quote_identifier(ident)


class StatementCompiler(compiler.SQLCompiler):
    _grouping_parameters: frozenset[str] = frozenset()

    def visit_select(self, select_stmt: Any, *arguments: Any, **options: Any) -> str:
        """Compile a SELECT, with literals in place of the bind parameters of GROUP BY expressions.

        Each `?` is a separate parameter, so the server would not match `SELECT x + ?` to `GROUP BY x + ?`.
        """
        parts = [part for each in select_stmt._group_by_clauses for part in visitors.iterate(each)]
        kinds = {each.type._type_affinity for each in parts if isinstance(each, BindParameter)}
        # A column may repeat the expression with a parameter of its own.
        repeating = (*select_stmt._raw_columns, *select_stmt._having_criteria, *select_stmt._order_by_clauses)
        parts += [part for each in repeating if kinds for part in visitors.iterate(each)]
        self._grouping_parameters |= {
            each.key
            for each in parts
            if isinstance(each, BindParameter) and each.type._type_affinity in kinds
        }
        return super().visit_select(select_stmt, *arguments, **options)

    def visit_bindparam(self, bindparam: Any, *arguments: Any, **options: Any) -> str:
        if bindparam.key in self._grouping_parameters:
            options["literal_execute"] = True
        return super().visit_bindparam(bindparam, *arguments, **options)

    def limit_clause(self, select: Any, **options: Any) -> str:
        clauses = {"LIMIT": select._limit_clause, "OFFSET": select._offset_clause}
        return "".join(
            f" {word} {self.process(each, **options)}" for word, each in clauses.items() if each is not None
        )

    def for_update_clause(self, select: Any, **options: Any) -> str:
        """Omit FOR UPDATE: transactions are serializable without locks."""
        return ""

    def get_from_hint_text(self, table: Any, text: str | None) -> str | None:
        """Put a hint after its table: `with_hint(table, "BY id")` selects the keys as `id`."""
        return text

    def visit_empty_set_expr(self, element_types: Any, **options: Any) -> str:
        return "SELECT VALUE nothing FROM [] AS nothing"

    def visit_now_func(self, function: Any, **options: Any) -> str:
        return "UTCNOW()"

    def visit_json_getitem_op_binary(self, binary: Any, operator: Any, **options: Any) -> str:
        found = f"{self.process(binary.left, **options)}[{self.process(binary.right, **options)}]"
        return self._json_element(found, binary.type)

    def visit_json_path_getitem_op_binary(self, binary: Any, operator: Any, **options: Any) -> str:
        """Compile a JSON path lookup. The steps are filled in at execution, so all paths share one form."""
        steps = self.process(binary.right, **options | {"literal_execute": True})
        return self._json_element(self.process(binary.left, **options) + steps, binary.type)

    def _json_element(self, path: str, type_: types.TypeEngine[Any]) -> str:
        """Cast a JSON element for `as_integer()` and similar methods. A missing element gives NULL."""
        # In SQL, an element of a scalar is missing, too. Without the test, PartiQL would fail.
        path = f"(CASE WHEN {path} IS NOT MISSING THEN {path} END)"
        if isinstance(type_, types.TypeDecorator | types.JSON | types.NullType):
            return path
        # Stele cannot cast an object or array to its text, so it stays as it is.
        uncast = f"{path}, " if isinstance(type_, types.String) else ""
        return f"COALESCE(CAST({path} AS {self.dialect.type_compiler_instance.process(type_)}), {uncast}NULL)"


class DefinitionCompiler(compiler.DDLCompiler):
    def visit_drop_index(self, drop: Any, **options: Any) -> str:
        table = self.preparer.format_table(drop.element.table)
        return f"{super().visit_drop_index(drop, **options)} ON {table}"


class TypeCompiler(compiler.GenericTypeCompiler):
    def process(self, type_: types.TypeEngine[Any], **options: Any) -> str:
        match type_:
            case types.TypeDecorator():
                return self.process(type_.type_engine(self.dialect), **options)
            case types.Float():
                return "FLOAT"
            case types.Numeric():
                return f"DECIMAL({type_.precision}, {type_.scale or 0})" if type_.precision else "DECIMAL"
            case types.Integer():
                return "INT"
            case types.String() | types.Uuid():
                return "STRING"
            case types.Boolean():
                return "BOOL"
            case types.DateTime():
                return "TIMESTAMP"
            case types.Date():
                return "DATE"
            case types.JSON():
                return "OBJECT"
            case types.ARRAY():
                return f"ARRAY<{self.process(type_.item_type, **options)}>"
        raise CompileError(f"Stele has no type for {type_!r}")
