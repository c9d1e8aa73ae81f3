"""Strict mode: a missing field, element or collection is an error."""

from __future__ import annotations

from collections.abc import Sequence

from stele.query.bind.binder import Binder
from stele.query.execute.run import Evaluate, Row, Step, Table
from stele.query.syntax.tree import Each, Field, Name, Node, Source
from stele.query.values.model import MISSING, Value, is_known, plain


class Strict:
    """Wraps compiled expressions for strict mode, in which a missing field or element is an error."""

    def __init__(self, binder: Binder) -> None:
        self.failed = binder.failed

    def field(self, evaluate: Evaluate, slots: Sequence[int], node: Name) -> Evaluate:
        """Wrap a field read to fail if the field is missing.

        `slots` are the row indexes of the documents searched. If all are null or missing, nothing fails.
        """

        def present(row: Row) -> Value:
            found = evaluate(row)
            if found is MISSING and any(is_known(plain(row[slot])) for slot in slots):
                raise self.failed(f"there is no field {node.text!r}", node)
            return found

        return present

    def step(self, step: Step, node: Node) -> Step:
        """Wrap a path step to fail if it finds nothing. A field or index of null is still MISSING."""
        if isinstance(node, Each):
            kind, message = (dict, ".* needs an object") if node.of_object else (list, "[*] needs an array")

            def each(value: Value, row: Row) -> Value:
                if not isinstance(value, kind):
                    raise self.failed(message, node)
                return step(value, row)

            return each
        what = f"field {node.name.text!r}" if isinstance(node, Field) else "such element"

        def present(value: Value, row: Row) -> Value:
            found = step(value, row)
            if found is MISSING and value is not None:
                raise self.failed(f"there is no {what}", node)
            return found

        return present

    def collection(self, evaluate: Evaluate, node: Node) -> Evaluate:
        """Wrap an operand of UNION, INTERSECT or EXCEPT to fail unless its value is a collection."""

        def checked(row: Row) -> Value:
            found = evaluate(row)
            self._check_collection(found, node)
            return found

        return checked

    def check_source(self, value: Value, node: Source) -> None:
        """Raise EvaluationFailed for values that FROM cannot iterate over.

        `value` may be a table.
        """
        if node.unpivot:
            if type(plain(value)) is not dict:
                raise self.failed("UNPIVOT needs an object", node.expression)
            return
        if not isinstance(value, Table):
            self._check_collection(value, node.expression)
        if node.place is not None and type(plain(value)) is not list:
            raise self.failed("AT needs an array: other values have no positions", node.place)

    def _check_collection(self, value: Value, node: Node) -> None:
        if not isinstance(plain(value), list):
            raise self.failed("a collection is needed here", node)
