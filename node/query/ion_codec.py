"""The codec for Ion values, which clients of Amazon QLDB use.

Parameters are Ion, binary or text; rows are binary Ion in base64. Strings, integers, decimals, booleans,
lists and structs are values of the evaluator. All others are wrapped in Exact, and are returned unchanged.
"""

from __future__ import annotations

import base64
import math
from collections.abc import Iterable, Mapping, Sequence
from decimal import Decimal
from typing import Any

from amazon.ion.core import IonType
from amazon.ion.simple_types import IonPyDict, IonPyList, IonPyNull
from amazon.ion.symbols import SymbolToken

from node.query.qldb_blocks import decode_revision, parameter
from node.stamps import next_id
from stele.format.errors import CanonicalError
from stele.qldb import declared
from stele.qldb.document import from_json
from stele.qldb.errors import InvalidIon
from stele.qldb.ids import id_text
from stele.qldb.ion import IonValue, read_text, write_binary, write_text
from stele.qldb.ion_hash import ion_hash
from stele.query.errors import EvaluationFailed
from stele.query.values.model import MISSING, Double, Exact, Fields, Literals, Value
from stele.query.values.timestamps import Timestamp
from stele.rules.declaration import Declaration
from stele.rules.value_types import Types


class IonCodec:
    def __init__(self) -> None:
        self.literals = Literals(_decimal, _literal, are_exact=True, edited=_edited)

    def document(self, payload: bytes, declaration: Declaration | None = None) -> Value:
        return from_ion(declared.typed(from_json(payload), declaration))

    def documents(self, payloads: Sequence[bytes], declaration: Declaration | None) -> Iterable[Value]:
        return (self.document(each, declaration) for each in payloads)

    def revision(
        self, payload: bytes, outlines: Mapping[int, str], declaration: Declaration | None = None
    ) -> Value:
        return from_ion(decode_revision(payload).ion(outlines, declaration))

    def parameters(self, given: list[Any], types: Types = None) -> list[Value]:
        try:
            return [from_ion(parameter(each)) for each in given]
        except InvalidIon as error:
            raise EvaluationFailed(f"a parameter cannot be read: {error}") from error

    def row(self, value: Value) -> bytes:
        try:
            return row_of(to_ion(value))
        except InvalidIon as error:
            raise EvaluationFailed(f"a row cannot be represented in Ion: {error}") from error

    def stored(self, value: dict[str, Value], declaration: Declaration | None = None) -> bytes:
        try:
            return declared.stored(to_ion(value), declaration)
        except InvalidIon as error:
            raise CanonicalError("", "unsupported-type", str(error)) from error

    def hash(self, value: dict[str, Value], converted: bytes | None = None) -> bytes:
        """The Ion hash, from which the node derives QLDB's revision hash."""
        return ion_hash(to_ion(value) if converted is None else from_json(converted))

    def new_key(self) -> str:
        return id_text(next_id())


def row_of(value: IonValue) -> bytes:
    return base64.b64encode(write_binary(value))


def _decimal(text: str) -> Decimal:
    try:
        return Decimal(text)
    except ArithmeticError as error:
        raise ValueError("a number is too large") from error


def _literal(text: str) -> Value:
    try:
        return from_ion(read_text(text))
    except InvalidIon as error:
        raise ValueError(str(error)) from error


def _edited(whole: IonValue, before: Value, after: Value) -> Value:
    """Copy the Ion collection `whole`, with its members changed from `before` to `after`.

    The copy keeps what plain values lose: annotations, the S-expression type and repeated field names.
    """
    if not isinstance(whole, IonPyDict):
        made: Any = [to_ion(each) for each in after]
        return from_ion(IonPyList.from_value(whole.ion_type, made, whole.ion_annotations))
    struct = IonPyDict()
    struct.ion_annotations = whole.ion_annotations
    for name, member in whole.items():
        if name is None or after.get(name, MISSING) is before[name]:
            struct.add_item(name, member)
        elif name in after:
            if len(whole.get_all_values(name)) > 1:
                raise EvaluationFailed(f"the object has several fields named {name!r}: set the whole value")
            struct.add_item(name, to_ion(after[name]))
    for name in after.keys() - before.keys():
        struct.add_item(name, to_ion(after[name]))
    return from_ion(struct)


def from_ion(value: IonValue) -> Value:
    """Convert an Ion value to a value of the evaluator."""
    kind = type(value)
    if kind is str or kind is int or kind is Decimal or kind is bool or value is None:
        return value
    if kind is list:
        return [from_ion(each) for each in value]
    if kind is IonPyDict:
        members = {name: from_ion(member) for name, member in value.items()}
        if None in members or len(members) != len(value) or value.ion_annotations:
            members.pop(None, None)
            return Exact(members, value)
        return members
    # Decode on demand: most timestamps are only returned, and parsing one takes as long as the rest of a
    # document.
    return Exact(None, value, _plain)


def _plain(value: IonValue) -> Value:
    if isinstance(value, IonPyNull):
        return None
    ion_type = getattr(value, "ion_type", None)
    if isinstance(value, float):
        return Double.of(value) if math.isfinite(value) else write_text(float(value))
    if isinstance(value, SymbolToken):
        return value.text
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()
    if ion_type is IonType.BOOL:
        return bool(value)
    if isinstance(value, Decimal):
        return Decimal(value)
    if isinstance(value, int):
        return int(value)
    if isinstance(value, str):
        return str(value)
    if isinstance(value, list):
        return [from_ion(each) for each in value]
    return _moment(value)


def _moment(value: IonValue) -> Timestamp:
    if getattr(value, "ion_annotations", ()):
        value = value.__copy__()
        value.ion_annotations = ()
    return Timestamp.parse(write_text(value))


def to_ion(value: Value) -> IonValue:
    """Convert a value of the evaluator to Ion."""
    kind = type(value)
    if kind is Exact:
        return to_ion(value.whole) if type(value.whole) is Fields else value.whole
    if kind is Fields:
        struct = IonPyDict()
        for name, member in value:
            struct.add_item(name, to_ion(member))
        return struct
    if kind is dict:
        struct = IonPyDict()
        for name, member in value.items():
            struct[name] = to_ion(member)
        return struct
    if isinstance(value, list):
        return [to_ion(each) for each in value]
    if kind is Timestamp:
        return read_text(str(value))
    if kind is Double:
        return float(value)
    if kind is float:
        return Decimal(repr(value))
    return None if value is MISSING else value
