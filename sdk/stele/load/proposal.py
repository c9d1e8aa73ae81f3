"""Propose a declaration that some documents obey. Pure."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Mapping
from datetime import tzinfo
from decimal import Decimal
from typing import Any

from msgspec.structs import replace

from stele.common.errors import InputError
from stele.common.observer import Warn
from stele.format.limits import INTEGER_MAX
from stele.load.cells import is_zoneless, timestamp_of
from stele.load.inference import meaning_of
from stele.load.tables import listed
from stele.rules.declaration import (
    FIELD_DEPTH_MAX,
    FIELDS_MAX,
    ION,
    NAME_LENGTH_MAX,
    PRECISION_MAX,
    Declaration,
    Field,
    folded,
)
from stele.rules.values import is_stored

_AMOUNT_SCALE_MAX = 12
"""The most decimal places in an amount. A field with more is proposed as FLOAT, if floats lose no digits."""

_SHAPES_MAX = 20 * FIELDS_MAX
_decimal_matches = re.compile(r"-?(?:0|[1-9][0-9]{0,37})(?:\.[0-9]{1,38})?").fullmatch
_is_date = is_stored(Field("DATE"))


class _Shape:
    """What the values of one field have in common."""

    def __init__(self, proposal: Proposal, depth: int) -> None:
        self._proposal, self._depth = proposal, depth
        proposal.shapes += 1
        if proposal.shapes > _SHAPES_MAX:
            raise InputError(f"the documents have too many fields: a table declares at most {FIELDS_MAX}")
        self.count = self.nulls = 0
        self.kinds: set[str] = set()
        self.members: dict[str, _Shape] = {}
        self.items: _Shape | None = None
        self.scales: set[int] = set()
        self.whole_digits = 0
        self.are_floats = True

    def add(self, value: Any) -> None:
        if value is None:
            self.nulls += 1
            return
        self.count += 1
        if isinstance(value, bool):
            self.kinds.add("BOOL")
        elif isinstance(value, str):
            self.kinds.add("STRING" if "STRING" in self.kinds else self._kind_of_text(value))
        elif isinstance(value, dict):
            self.kinds.add("OBJECT")
            for name, member in value.items() if self._depth < FIELD_DEPTH_MAX else ():
                if name not in self.members:
                    self.members[name] = _Shape(self._proposal, self._depth + 1)
                self.members[name].add(member)
        elif isinstance(value, list):
            self.kinds.add("ARRAY")
            for each in value if self._depth < FIELD_DEPTH_MAX else ():
                self.items = self.items or _Shape(self._proposal, self._depth + 1)
                self.items.add(each)
        else:
            self.kinds.add("INT" if isinstance(value, int) and abs(value) <= INTEGER_MAX else "DECIMAL")
            self._add_number(Decimal(value))

    def _kind_of_text(self, text: str) -> str:
        if _is_date(text):
            return "DATE"
        if _decimal_matches(text):
            self._add_number(Decimal(text))
            return "numeral"
        try:
            timestamp_of(text, self._proposal.zone)
        except ValueError:
            return "zoneless" if is_zoneless(text) else "STRING"
        return "TIMESTAMP"

    def _add_number(self, number: Decimal) -> None:
        self.scales.add(max(0, -int(number.as_tuple().exponent)))
        self.whole_digits = max(self.whole_digits, number.adjusted() + 1)
        self.are_floats = self.are_floats and Decimal(repr(float(number))) == number

    def field(self, name: str, path: str) -> Field | None:
        """Propose a field whose type holds all values seen, or None if there is no such type."""
        kinds = self.kinds
        if kinds == {"OBJECT"}:
            return Field("OBJECT", fields=self.fields(f"{path}."))
        if kinds == {"ARRAY"}:
            items = None if self.items is None else self.items.field(name, f"{path}[]")
            is_full = self.items is not None and not self.items.nulls
            return Field("ARRAY", items=items and replace(items, not_null=is_full))
        if kinds == {"BOOL"}:
            return Field("BOOL")
        if kinds == {"INT"}:
            return Field("INT")
        if kinds == {"DATE"}:
            return Field("DATE")
        if kinds == {"TIMESTAMP"} or (kinds == {"TIMESTAMP", "DATE"} and self._proposal.zone is not None):
            return Field("TIMESTAMP")
        if kinds and kinds <= {"INT", "DECIMAL", "numeral"} and (number := self._number(name)) is not None:
            return number
        if kinds and kinds <= {"STRING", "DATE", "TIMESTAMP", "numeral", "zoneless"}:
            if "zoneless" in kinds and "STRING" not in kinds:
                self._proposal.zoneless.append(path)
            return Field("STRING")
        self._proposal.left_out.append(path)
        return None

    def _number(self, name: str) -> Field | None:
        scale, meaning = max(self.scales), meaning_of(name)
        # Programs write amounts as texts with one scale, such as "9.50". Other texts may be codes.
        is_amount = meaning == "amount" or (meaning is None and len(self.scales) == 1 and scale > 1)
        if self.kinds == {"numeral"} and not is_amount:
            return None
        fits = self.whole_digits + scale <= PRECISION_MAX
        if self.are_floats and "numeral" not in self.kinds and (scale > _AMOUNT_SCALE_MAX or not fits):
            return Field("FLOAT")
        return Field("DECIMAL", precision=PRECISION_MAX, scale=scale) if fits else None

    def fields(self, prefix: str, given: Mapping[str, Field] | None = None) -> tuple[Field, ...]:
        namesakes = Counter(map(folded, self.members))
        found = []
        for name, shape in self.members.items():
            if namesakes[folded(name)] > 1 or not 0 < len(name) <= NAME_LENGTH_MAX or folded(name) == ION:
                self._proposal.left_out.append(prefix + name)
            elif (field := (given or {}).get(name) or shape.field(name, prefix + name)) is not None:
                found.append(replace(field, name=name, not_null=shape.count == self.count))
        return tuple(found)


class Proposal:
    """Infers a table declaration from documents. Their numbers must be given as int or Decimal."""

    def __init__(self, zone: tzinfo | None) -> None:
        self.zone = zone
        self.shapes = 0
        self.left_out: list[str] = []
        self.zoneless: list[str] = []

    def declaration(
        self,
        documents: Iterable[dict[str, Any]],
        names: Iterable[str],
        given: Mapping[str, Field],
        warn: Warn,
    ) -> Declaration:
        """Propose a declaration that fits all the documents.

        `names` are the file's columns, and `given` the fields that its schema implies.
        """
        root = _Shape(self, 0)
        for document in documents:
            root.add(document)
        for name in names:
            root.members.setdefault(name, _Shape(self, 1))
        fields = root.fields("", given)
        if self.zoneless:
            warn(
                f"proposed as STRING, because they have times without a zone (see --timezone), in an hour "
                f"that the zone skips or repeats, or too fine for TIMESTAMP: {listed(self.zoneless)}"
            )
        if self.left_out:
            warn(
                "not declared, because they have no values, values of several types, or names that cannot "
                f"be declared: {listed(self.left_out)}"
            )
        return Declaration(fields)
