"""Find in a workbook's XML what calamine does not report.

calamine returns errors and formulas without results as empty cells, knows no number formats, and allocates
the whole rectangle around a sheet's cells.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable
from dataclasses import dataclass, field
from xml.parsers import expat
from zipfile import ZipFile

from stele.common.amounts import currency_of

UNPACKED_SIZE_BYTES_MAX = 1024 * 1024 * 1024

Place = tuple[int, int]
"""Row and column, from 0."""

_literals = re.compile(r'"[^"]*"|\[[^]]*\]|[\\_*].|(?<=[sS])[.,]0+')
_format_parts = re.compile(
    r'\[\$([^]-]*)[^]]*\]|"([^"]*)"|\\(.)|\[[^]]*\]|[_*].|([^\d#?.,()+ -])|(.)'
).findall
_CURRENCY_FORMATS = dict.fromkeys(("5", "6", "7", "8", "42", "44"), "$0")
"""The ids of the built-in currency formats, which most workbooks do not define."""
_pads_with_zeros = re.compile(r'0(["\\ /-]*0)+').fullmatch
_reference = re.compile(r"([A-Z]{1,3})([0-9]{1,7})").fullmatch


@dataclass
class Survey:
    """A sheet's size, and the cell details that the xlsx reader omits, such as errors and formulas."""

    height: int = 0
    width: int = 0
    errors: dict[Place, str] = field(default_factory=dict)
    formulas: set[Place] = field(default_factory=set)
    uncomputed: Place | None = None
    """A formula whose result is not in the file."""
    padded: dict[Place, int] = field(default_factory=dict)
    """The width of each cell whose number format pads with zeros: 5 for 00000, and 9 for 000-00-0000."""
    misread: dict[Place, float] = field(default_factory=dict)
    """Numbers in a format such as 0.00 USD, whose letters calamine takes for parts of a date."""
    negative: set[Place] = field(default_factory=set)
    """Negative cells with a number format. The xlsx reader loses the sign if it is a time format."""
    currencies: dict[Place, str] = field(default_factory=dict)
    """The currency of each cell whose number format shows one."""
    merged: list[tuple[Place, int]] = field(default_factory=list)
    """The first cell and the last row of each range that is merged over several rows."""


def cell_name(place: Place) -> str:
    letters, left = "", place[1] + 1
    while left:
        left, letter = divmod(left - 1, 26)
        letters = chr(ord("A") + letter) + letters
    return f"{letters}{place[0] + 1}"


def _place_of(reference: str) -> Place | None:
    if (found := _reference(reference)) is None:
        return None
    column = -1
    for letter in found[1]:
        column = (column + 1) * 26 + ord(letter) - ord("A")
    return int(found[2]) - 1, column


class Package:
    """The parts of an xlsx file. Methods raise KeyError, ValueError and the errors of zipfile and expat."""

    def __init__(self, archive: ZipFile) -> None:
        if sum(each.file_size for each in archive.infolist()) > UNPACKED_SIZE_BYTES_MAX:
            raise ValueError(f"it unpacks to more than {UNPACKED_SIZE_BYTES_MAX} bytes; save it as CSV")
        self._archive = archive
        relations = self._elements("xl/_rels/workbook.xml.rels")
        paths = {each["Id"]: each["Target"] for tag, each in relations if tag == "Relationship"}
        workbook = self._elements("xl/workbook.xml")
        sheets = [each for tag, each in workbook if tag == "sheet"]
        self._paths = {each["name"]: posixpath.join("/xl", paths[each["id"]])[1:] for each in sheets}
        self.sheets = list(self._paths)
        self.visible = [each["name"] for each in sheets if each.get("state", "visible") == "visible"]
        self._computes_on_load = any(each.get("fullCalcOnLoad") in ("1", "true") for _, each in workbook)
        self._formats = self._read_formats() if "xl/styles.xml" in archive.namelist() else {}

    def survey(self, sheet: str) -> Survey:
        reader = _SheetReader(self._formats)
        self._parse(self._paths[sheet], reader.start, reader.end, reader.text)
        found = reader.found
        # Libraries that cannot compute formulas store 0, and ask the spreadsheet to compute them.
        if self._computes_on_load and found.formulas and not reader.has_result:
            found.uncomputed = min(found.formulas)
        return found

    def _read_formats(self) -> dict[str, str]:
        """The formats that the workbook defines, by the number of their style."""
        elements = self._elements("xl/styles.xml")
        codes = _CURRENCY_FORMATS | {
            each["numFmtId"]: each["formatCode"] for tag, each in elements if tag == "numFmt"
        }
        begin = next((place for place, (tag, _) in enumerate(elements) if tag == "cellXfs"), len(elements))
        styles = [codes.get(each.get("numFmtId", ""), "") for tag, each in elements[begin:] if tag == "xf"]
        return {str(number): code for number, code in enumerate(styles) if code}

    def _elements(self, path: str) -> list[tuple[str, dict[str, str]]]:
        found: list[tuple[str, dict[str, str]]] = []

        def start(tag: str, attributes: dict[str, str]) -> None:
            found.append((_local(tag), {_local(name): value for name, value in attributes.items()}))

        self._parse(path, start)
        return found

    def _parse(
        self,
        path: str,
        start: Callable[[str, dict[str, str]], None],
        end: Callable[[str], None] | None = None,
        text: Callable[[str], None] | None = None,
    ) -> None:
        parser = expat.ParserCreate()
        parser.buffer_text = True
        parser.StartElementHandler, parser.EndElementHandler, parser.CharacterDataHandler = start, end, text
        with self._archive.open(posixpath.normpath(path)) as part:
            parser.ParseFile(part)


def _local(name: str) -> str:
    return name.rpartition(":")[2]


def _has_digits_and_date(code: str) -> bool:
    """Whether a format has places for digits, and also unquoted letters that dates use."""
    bare = _literals.sub("", code).lower().replace("general", "0")
    return bool(re.search("[0#?]", bare) and re.search("[dmyhs]", bare))


def _currency_in(code: str) -> str:
    """The currency that a format such as [$€-407] 0.00 or 0.00 "kr" shows."""
    shown = "".join("".join(parts[:4]) or " " for parts in _format_parts(code.partition(";")[0]))
    return next(filter(None, map(currency_of, shown.split())), "")


class _SheetReader:
    def __init__(self, formats: dict[str, str]) -> None:
        self.found = Survey()
        self.has_result = False
        self._paddings = {style: code.count("0") for style, code in formats.items() if _pads_with_zeros(code)}
        self._misread = {style for style, code in formats.items() if _has_digits_and_date(code)}
        self._currencies = {style: found for style, code in formats.items() if (found := _currency_in(code))}
        self._row = self._column = -1
        self._cell: dict[str, str] = {}
        self._tag = self._value = ""
        self._is_formula = False

    def start(self, tag: str, attributes: dict[str, str]) -> None:
        self._tag = tag = _local(tag)
        if tag == "c":
            self._cell, self._value, self._is_formula = attributes, "", False
            self._row, self._column = _place_of(attributes.get("r", "")) or (self._row, self._column + 1)
        elif tag == "row":
            self._row, self._column = int(attributes.get("r", self._row + 2)) - 1, -1
        elif tag == "f":
            self._is_formula = True
        elif tag == "mergeCell":
            first, last = map(_place_of, attributes.get("ref", "").partition(":")[::2])
            if first and last and first[0] < last[0]:
                self.found.merged.append((first, last[0]))

    def text(self, text: str) -> None:
        if self._tag in ("v", "t"):
            self._value = self._value or text.strip()

    def end(self, tag: str) -> None:
        self._tag = ""
        if _local(tag) != "c" or not (self._value or self._is_formula or "t" in self._cell):
            return
        found, place, kind = self.found, (self._row, self._column), self._cell.get("t")
        found.height, found.width = max(found.height, self._row + 1), max(found.width, self._column + 1)
        style = self._cell.get("s")
        if kind == "e":
            found.errors[place] = self._value
        elif style in self._paddings:
            found.padded[place] = self._paddings[style]
        elif style is not None and kind in (None, "n") and self._value:
            if style in self._currencies:
                found.currencies[place] = self._currencies[style]
            if style in self._misread:
                found.misread[place] = float(self._value)
            elif self._value.startswith("-"):
                found.negative.add(place)
        if self._is_formula:
            found.formulas.add(place)
            self.has_result = self.has_result or self._value not in ("", "0")
            if not self._value and kind != "str":
                found.uncomputed = found.uncomputed or place
