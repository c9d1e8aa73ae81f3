"""PostgreSQL keeps 63 bytes of a name, and finds the object by the long name too."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence

from stele.query.syntax.tokens import Token

NAME_SIZE_BYTES_MAX = 63


def cut(name: str, size_bytes: int = NAME_SIZE_BYTES_MAX) -> str:
    return name.encode(errors="replace")[:size_bytes].decode(errors="ignore")


def generated_name(table: str, columns: str, suffix: str) -> str:
    """The name `table_columns_suffix` of a constraint, index or sequence. The longer part is cut first."""
    room = NAME_SIZE_BYTES_MAX - len(suffix) - 1 - bool(columns)
    table_bytes = min(len(table.encode()), max(room - len(columns.encode()), (room + 1) // 2))
    return "_".join(filter(None, (cut(table, table_bytes), cut(columns, room - table_bytes), suffix)))


def with_names_cut(
    tokens: Sequence[Token], known: Callable[[], Collection[str]], *, is_defining: bool = False
) -> list[Token]:
    """Cut the long names of a statement. `known` returns the names of all tables, columns and constraints.

    Stele's other interfaces allow longer names, so a known name stays whole.
    """
    long = {
        each.value
        for each in tokens
        if each.kind in ("name", "quoted") and len(each.value.encode(errors="replace")) > NAME_SIZE_BYTES_MAX
    }
    names = known() if long else ()
    long = {each for each in long if each not in names and (is_defining or cut(each) in names)}
    return [
        each._replace(value=cut(each.value)) if each.value in long and each.kind != "text" else each
        for each in tokens
    ]
