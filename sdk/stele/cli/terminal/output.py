"""Results on standard output: a table for people, JSON or CSV for programs.

A table is drawn with rich on a terminal and is plain aligned text otherwise. Values are never interpreted as
markup, and characters that hide or reorder others are escaped, because the data may come from anybody.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from functools import cache
from itertools import chain
from time import monotonic
from typing import Any, Literal

import msgspec

from stele.cli.process.exits import complain
from stele.common.cells import cell_text, csv_line, exact_json, is_formula, typed_text
from stele.format.visible import escape, make_visible
from stele.format.wording import plural

Format = Literal["table", "json", "csv", "raw-csv"]
Item = Mapping[str, Any]

_TABLE_ROWS_AT_ONCE = 200
_TABLE_WAIT_S = 1.0
"""How long rows are buffered before that part of a table is aligned and printed."""

_CSV = ("csv", "raw-csv")
_encoder = msgspec.json.Encoder()


def item_of(value: msgspec.Struct) -> dict[str, Any]:
    """A struct as a JSON object.

    Times are in the server's format, and absent members are omitted.
    """
    members: dict[str, Any] = {}
    for name, encoded_name, optional in _members_of(type(value)):
        member = getattr(value, name)
        if member is None and optional:
            continue
        if isinstance(member, datetime):
            member = typed_text(member)
        members[encoded_name] = member
    return members


@cache
def _members_of(kind: type[msgspec.Struct]) -> tuple[tuple[str, str, bool], ...]:
    fields = msgspec.structs.fields(kind)
    return tuple((field.name, field.encode_name, field.default is None) for field in fields)


class Printer:
    """Prints items in the chosen format."""

    def __init__(self, format: Format, *, signed: bool = False) -> None:
        """Create a printer. Set `signed` for texts that the user will sign.

        `signed` extends escaping to unusual spaces, and to the invisible joiners of emoji and some scripts.
        """
        self._format = format
        self._signed = signed
        self._terminal = sys.stdout.isatty()

    @property
    def is_narrow(self) -> bool:
        """Whether it prints tables that must fit the width of a terminal."""
        return self._terminal and self._format == "table"

    def items(self, found: Iterable[Item | msgspec.Struct], columns: Sequence[str]) -> None:
        """Print many items as they arrive.

        `columns` apply to tables and CSV; JSON has all members.
        """
        items = (item_of(each) if isinstance(each, msgspec.Struct) else each for each in found)
        if self._format == "json":
            self._json_array(items)
        elif self._format in _CSV:
            self._csv(chain([columns], ([item.get(column) for column in columns] for item in items)))
        else:
            self._tables(items, columns)

    def rows(self, found: Iterable[Any], columns: Sequence[str]) -> None:
        """Print rows of a query, which may be any JSON.

        Without `columns`, use those in the rows.
        """
        if self._format == "json":
            self._json_array(found)
            return
        items: Iterable[Item] = (row if isinstance(row, dict) else {"_1": row} for row in found)
        if self._format in _CSV and not columns:
            items = list(items)  # The CSV header needs the names in all rows.
            columns = _names_in(items)
        self.items(items, columns)

    def item(self, item: Item | msgspec.Struct, *, has_paragraphs: bool = True) -> None:
        """Print one item with all its members.

        Without `has_paragraphs`, a text stays on one line, so that it cannot imitate other members.
        """
        item = item_of(item) if isinstance(item, msgspec.Struct) else item
        if self._format == "json":
            sys.stdout.write(self._json(item) + "\n")
        elif self._format in _CSV:
            self.items([item], list(item))
        else:
            names = [self._shown(name) for name in item]
            width = max(map(len, names), default=0)
            for name, value in zip(names, item.values(), strict=True):
                text = self._shown(value)
                if isinstance(value, dict | list) and self._terminal:
                    text = "\n" + self._json(value)
                elif has_paragraphs and isinstance(value, str) and value.count("\n") > 1:
                    text = "\n" + make_visible(value.rstrip("\n"), signed=self._signed)
                sys.stdout.write(f"{name.ljust(width)}  {text}\n")

    def _shown(self, value: Any) -> str:
        if value is None:
            return "-"
        return escaped(cell_text(value), signed=self._signed)

    def _csv(self, rows: Iterable[Sequence[Any]]) -> None:
        """Print CSV, then report how many cells were escaped as formulas, even after an error."""
        marks, marked = self._format == "csv", 0
        try:
            for row in rows:
                sys.stdout.write(csv_line(row, marks_formulas=marks))
                if marks:
                    marked += sum(map(is_formula, row))
            if marked:
                sys.stdout.flush()  # Both streams may go to one file.
        finally:
            if marked:
                complain(
                    f"put ' before {plural(marked, 'cell')} that a spreadsheet would "
                    "run as a formula; the output format raw-csv leaves texts unchanged"
                )

    def _json(self, value: Any) -> str:
        text = _encoder.encode(exact_json(value))
        shown = (msgspec.json.format(text, indent=2) if self._terminal else text).decode()
        return make_visible(shown, signed=self._signed)

    def _json_array(self, items: Iterable[Any]) -> None:
        separator = "[\n"
        for item in items:
            sys.stdout.write(separator + self._json(item))
            separator = ",\n"
        sys.stdout.write("[]\n" if separator == "[\n" else "\n]\n")

    def _tables(self, items: Iterable[Item], columns: Sequence[str]) -> None:
        """Print rows in portions. A long list thus starts at once and needs little memory.

        Without `columns`, a portion with new fields starts a new table.
        """
        shown: Sequence[str] = ()
        for portion in _portions(items):
            names = columns or list(dict.fromkeys([*shown, *_names_in(portion)]))
            rows = [[self._shown(item.get(name)) for name in names] for item in portion]
            headers = [self._shown(name) for name in names]
            if self._terminal:
                self._rich_table(headers, rows, names != shown)
            else:
                self._plain_table(() if names == shown else headers, rows)
            shown = names
        if not shown and self._terminal:
            sys.stderr.write("nothing found\n")

    def _rich_table(self, columns: Sequence[str], rows: list[list[str]], first: bool) -> None:
        # Importing rich takes time, and scripts do not need it.
        from rich import box
        from rich.console import Console
        from rich.table import Table
        from rich.text import Text

        table = Table(box=box.SIMPLE_HEAD, show_header=first, pad_edge=False)
        for column in columns:
            table.add_column(column, overflow="fold")
        for row in rows:
            table.add_row(*(Text(cell) for cell in row))
        Console(highlight=False, markup=False, emoji=False).print(table)

    def _plain_table(self, columns: Sequence[str], rows: list[list[str]]) -> None:
        lines = list(chain([list(columns)] if columns else [], rows))
        widths = [max(len(line[place]) for line in lines) for place in range(len(lines[0]))]
        for line in lines:
            cells = [cell.ljust(width) for cell, width in zip(line, widths, strict=True)]
            sys.stdout.write("  ".join(cells).rstrip() + "\n")


def _names_in(items: Iterable[Item]) -> list[str]:
    return list(dict.fromkeys(name for item in items for name in item))


def _portions(items: Iterable[Item]) -> Iterator[list[Item]]:
    portion: list[Item] = []
    began_s = 0.0
    for item in items:
        if not portion:
            began_s = monotonic()
        portion.append(item)
        if len(portion) == _TABLE_ROWS_AT_ONCE or monotonic() > began_s + _TABLE_WAIT_S:
            yield portion
            portion = []
    if portion:
        yield portion


def escaped(text: str, *, signed: bool = False) -> str:
    """Escape newlines, and characters that could change what a terminal shows.

    Set `signed` for text to be signed: Unicode joiners and unusual spaces are then escaped too.
    """
    return make_visible(text, signed=signed).replace("\n", escape("\n"))
