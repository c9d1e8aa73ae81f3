"""The declarations that a table has had, and the types that they give its revisions."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from stele.rules.declaration import PRECISION_MAX, Declaration, Field, folded
from stele.rules.revision_types import revision_declaration

_WIDER = {"int2": "int4", "varchar": "text"}
_ONCE_OTHER = {"text", "time", "timetz", "cidr", "macaddr", "varbit", "int4range", "int8range", "daterange"}
"""Column types that the PostgreSQL source of Stele 0.4.0 declares with the catch-all type `other`.

`text` is listed because columns of type `name` are `other` in that version, and `text` in later versions.
"""


class Declarations(NamedTuple):
    """The declarations of one table, oldest first, and the blocks from which they are in force."""

    seqs: tuple[int, ...] = ()
    declared: tuple[Declaration | None, ...] = ()

    def then(self, seq: int, declaration: Declaration | None) -> Declarations:
        """Return this schema history with `declaration` appended at block `seq`, unless it is unchanged."""
        if self.declared and self.declared[-1] == declaration:
            return self
        return Declarations((*self.seqs, seq), (*self.declared, declaration))

    def at(self, seq: int) -> Declaration | None:
        """The declaration in force at a block."""
        place = bisect_right(self.seqs, seq)
        return self.declared[place - 1] if place else None

    def of_revision(self, seq: int, today_seq: int) -> Declaration | None:
        """The schema for reading a revision written in block `seq`, in a query as of block `today_seq`."""
        return revision_declaration(self.at(seq), self.at(today_seq))

    def of_revisions(self, seqs: Sequence[int], today_seq: int) -> tuple[list[Declaration | None], list[int]]:
        """The schemas for reading revisions written in the blocks `seqs`, in a query as of block `today_seq`.

        Returns (schemas, each revision's index into schemas). The indexes are empty if one schema covers all.
        """
        if seqs and bisect_right(self.seqs, min(seqs)) == bisect_right(self.seqs, max(seqs)):
            return [self.of_revision(seqs[0], today_seq)], []
        spans = [bisect_right(self.seqs, each) for each in seqs]
        examples = dict(zip(spans, seqs, strict=True))
        places = {span: place for place, span in enumerate(examples)}
        return [self.of_revision(each, today_seq) for each in examples.values()], [
            places[each] for each in spans
        ]

    def common(self, end_seq: int, today_seq: int) -> Declaration | None:
        """One declaration that fits all of a table's revisions up to block `end_seq`.

        It has the fields declared at block `today_seq`, widened to admit their other declarations. Fields
        that had an incompatible type are left out.
        """
        today = self.at(today_seq)
        if today is None:
            return None
        found: dict[str, Field | None] = {folded(each.name): each for each in today.fields}
        for each in self.declared[: bisect_right(self.seqs, max(end_seq, today_seq))]:
            for field in () if each is None else each.fields:
                if (name := folded(field.name)) in found:
                    found[name] = _widened(found[name], field)
        return Declaration(tuple(filter(None, found.values())))


def _widened(field: Field | None, other: Field | None) -> Field | None:
    """A field declaration that admits the values of both fields.

    None if their types are incompatible. They may differ in length, precision, scale and NOT NULL.
    """
    if field and other and field.mirrors:
        return _widened_mirror(field, other)
    if field and other and (field.subtype, other.type, other.name) == ("int8", "INT", field.name):
        return field  # Queries give both as integers.
    if field is None or other is None or (field.type, field.name) != (other.type, other.name):
        return None
    if field.notes.type != other.notes.type:
        return None
    if (field.subtype == "timestamp") != (other.subtype == "timestamp"):
        return None  # No declaration records the zone by which local times became instants, or the reverse.
    if field.subtype and field.subtype == other.subtype:
        length = field.length and other.length and max(field.length, other.length)
        digits = field.digits if field.digits == other.digits else None
        return replace(field, not_null=False, length=length, digits=digits)
    if field.type == "DECIMAL":
        return Field("DECIMAL", field.name, precision=PRECISION_MAX, scale=max(field.scale, other.scale))
    others = {each.name: each for each in other.fields}
    fields = tuple(filter(None, [_widened(each, others.get(each.name)) for each in field.fields]))
    items = _widened(field.items, other.items)
    if not len(fields) == len(field.fields) == len(others) or (
        items is None and (field.items or other.items)
    ):
        return None
    return Field(field.type, field.name, fields=fields, items=items).with_note("type", field.notes.type)


def _widened_mirror(field: Field, other: Field) -> Field | None:
    """A field that admits the values of two declarations of a mirrored PostgreSQL column.

    None if their types are incompatible.
    """
    found = _widened(replace(field, default=""), other)
    if found is None or other.mirrors in ("", field.mirrors):
        return found and replace(found, default=field.default)
    names = [each.mirrors.partition("(")[0] for each in (field, other)]
    first, second = (_WIDER.get(each, each) for each in names)
    if {first, second} - _ONCE_OTHER == {"other"}:
        return found.with_note("mirrors", "other")
    return found.with_note("mirrors", first) if first == second else None
