"""Encode Python values as JSON.

A value that JSON cannot represent exactly raises Invalid. Dicts, lists, strings, numbers, booleans and None
are encoded directly. Other values are recognized by base type or protocol, so that numpy's numbers, Django's
strings and Amazon Ion's values work without importing those libraries: mappings become objects, sequences
arrays, and pydantic's models what they dump; datetime, date, time, UUID, Decimal, URLs and paths become
strings. The server makes the canonical form.
"""

from __future__ import annotations

import dataclasses
import enum
import math
import operator
import re
from collections import UserString
from collections.abc import Iterable, Mapping, Sequence
from copy import copy
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from functools import partial
from gc import get_referents
from itertools import chain
from typing import Any
from uuid import UUID

import msgspec

from stele.client.errors import Invalid
from stele.client.json_serializers import class_with_json_serializer
from stele.client.limits import DOCUMENT_DEPTH_MAX
from stele.client.subclass_fields import omitted_fields
from stele.wire.results import Result

_encoder = msgspec.json.Encoder()

_PLAIN = frozenset({str, int, float, bool, type(None), msgspec.Raw, msgspec.UnsetType})
_SCALARS = frozenset({str, int, float, bool, type(None)})
_WRITTEN = _PLAIN | {dict, list, tuple}
_WRITTEN_OR_DECIMAL = _WRITTEN | {Decimal}
_KEYS_AS_TEXT = frozenset({date, UUID})
_MODULES_OF_TEXTS = frozenset({"ipaddress", "pathlib", "pathlib._local", "pydantic.networks", "zoneinfo"})

_is_whole_document = re.compile(
    r"((writes\[\d+\]\.)?operations\[\d+\]\.)?(data|set)|parameters\[\d+\]"
).fullmatch
"""Whether a path in a request leads to a document, and not to a field within one."""


def encode_json(value: Any, name: str = "") -> bytes:
    """Encode a value as JSON. `name` is what errors call it. Raises Invalid."""
    buffer = bytearray()
    append_json(value, buffer, name)
    return bytes(buffer)


def encoded_now(data: Any) -> msgspec.Raw:
    """Encode a document at once, so that the caller's later changes do not affect a queued request."""
    return msgspec.Raw(encode_json(data, "data"))


def detached(parameters: tuple[object, ...]) -> tuple[object, ...]:
    """Copy a statement's parameters, so that later mutations do not affect a queued request."""
    if _SCALARS.issuperset(map(type, parameters)):
        return parameters
    try:
        return tuple(map(_copied, parameters))
    except RecursionError:
        raise Invalid("a parameter is nested too deeply, or contains itself") from None


def is_model(value: object) -> bool:
    """Whether `value` is a model or dataclass of pydantic, judging by its attributes.

    False for collections, structs, attrs classes and other dataclasses: their items or fields are encoded
    directly.
    """
    if dataclasses.is_dataclass(value):
        return not isinstance(value, type) and hasattr(value, "__pydantic_serializer__")
    return (
        hasattr(value, "model_dump")
        and not isinstance(value, type | Mapping | Sequence | msgspec.Struct)
        and not hasattr(type(value), "__attrs_attrs__")
    )


def dumped(model: Any, path: str) -> Any:
    """The Python values of a pydantic model. Its JSON mode would store asterisks for a secret."""
    try:
        members = _dump(model, path)
        omitted = next(omitted_fields(model, members, partial(_dump, path=path)), None)
    except (TypeError, ValueError) as error:
        raise _refused(path, model, f"it cannot be written as JSON: {error}") from error
    if (kind := class_with_json_serializer(model)) is not None:
        raise _refused(
            path,
            model,
            f'{kind.__name__} has json_encoders or a serializer with when_used="json", which would not run, '
            'so the journal would keep the original value; use a serializer with when_used="always", or pass '
            "a dump of your own",
        )
    if omitted is not None:
        own, base, field = omitted[0].__name__, omitted[1].__name__, omitted[2]
        raise _refused(
            path,
            model,
            f"pydantic would omit {own}.{field}, because it dumps that value as {_article(base)}; to store "
            f"the field, declare the type as {base} | {own}; to hide it, give it exclude=True",
        )
    return _restorable(members, path)


def _dump(model: Any, path: str) -> Any:
    if not dataclasses.is_dataclass(model):
        return model.model_dump(by_alias=True)
    kind: Any = type(model)
    if any(each.name not in kind.__pydantic_fields__ for each in dataclasses.fields(kind)):
        raise _refused(path, model, "pydantic would omit its own fields; make it a dataclass of pydantic too")
    return kind.__pydantic_serializer__.to_python(model, by_alias=True)


def _restorable(value: Any, path: str) -> Any:
    """Convert a pydantic dump's sets to sorted lists, and its decimal and time keys to text.

    JSON lacks these types, but the model restores them when it reads the document.
    """
    if isinstance(value, dict):
        names = [_plain(key, path) if isinstance(key, Decimal | datetime | time) else key for key in value]
        if len(set(names)) < len(names):
            raise _refused(path, value, "two of its keys have the same text")
        members = zip(names, value.values(), strict=True)
        return {name: _restorable(member, _join(path, str(name))) for name, member in members}
    if isinstance(value, set | frozenset):  # Sorted, so that a repeated write has the same content.
        return sorted(_restorable([*value], path), key=lambda member: encode_json(member, path))
    return [_restorable(each, path) for each in value] if isinstance(value, list | tuple) else value


def _copied(value: Any) -> Any:
    if is_model(value):
        return dumped(value, "a parameter")
    if type(value) is dict:
        return {name: _copied(member) for name, member in value.items()}
    return [_copied(member) for member in value] if type(value) is list else value


def parameter_members(parameters: Iterable[object]) -> dict[str, Any]:
    """Build the `parameters` and `types` fields of a statement request.

    A Decimal, alone or in a list, is sent as a string tagged "decimal". In a dict it is part of a document,
    so the string is not tagged. Times need no tag: statements convert a string where they need a time.
    """
    found = list(parameters)
    types = _decimals_in(found, DOCUMENT_DEPTH_MAX)
    return {"parameters": found} if types is None else {"parameters": found, "types": types}


def _decimals_in(value: object, depth_left: int) -> str | dict[str, Any] | None:
    if isinstance(value, Decimal):
        return "decimal"
    if not isinstance(value, list | tuple):
        return _decimals_in(dumped(value, "a parameter"), depth_left) if is_model(value) else None
    if _SCALARS.issuperset(map(type, value)):
        return None
    if not depth_left:
        raise Invalid("a parameter is nested too deeply, or contains itself")
    found = {str(place): _decimals_in(each, depth_left - 1) for place, each in enumerate(value)}
    return {place: types for place, types in found.items() if types is not None} or None


def append_json(value: Any, buffer: bytearray, name: str = "") -> None:
    """Append a value as JSON to the buffer.

    If it raises Invalid, the buffer is unchanged.
    """
    start = len(buffer)
    try:
        plain = value if _is_plain(value) else _plain(value, name)
        _encoder.encode_into(plain, buffer, -1)
        # msgspec encodes NaN and Infinity as null. Searching for "null" is cheaper than checking all numbers.
        if buffer.find(b"null", start) >= 0 and not _is_finite([plain]):
            _plain(value, name)  # Raises Invalid with the path of the number.
        return
    except Invalid as error:
        refused = error
    except RecursionError:
        refused = Invalid(f"{name or 'the value'} is nested too deeply, or contains itself")
    except (TypeError, ValueError) as error:
        refused = _error_with_path(value, name, error)
    del buffer[start:]
    raise refused


def _error_with_path(value: Any, name: str, error: Exception) -> Invalid:
    """The error with the path of the offending value, which msgspec's error lacks."""
    try:
        _plain(value, name)
    except Invalid as found:
        return found
    return Invalid(f"{name or 'the value'} cannot be written as JSON: {error}")


def _is_plain(value: Any) -> bool:
    """Whether msgspec encodes the whole value as intended.

    It would encode bytes as base64, a time without its zone, a set in any order. This check runs on every
    document. It uses the garbage collector's get_referents, which costs one C loop per level of nesting.
    """
    parents: Sequence[Any] = (value,)
    level = parents
    if type(value) is dict:
        level = get_referents(value)
    elif isinstance(value, msgspec.Struct) and not isinstance(value, Result):
        level = msgspec.structs.astuple(value)
    for _ in range(DOCUMENT_DEPTH_MAX):
        kinds = {*map(type, level)}
        if not kinds <= _WRITTEN_OR_DECIMAL:
            level = _opened(level)
            kinds = {*map(type, level)}
            if not kinds <= _WRITTEN_OR_DECIMAL:
                return False
        if Decimal in kinds:
            level = [each for each in level if type(each) is not Decimal or not each.is_finite()]
            if Decimal in map(type, level) or _has_decimal_key(parents):
                return False
        parents, level = level, get_referents(*level)
        if not level:
            return True
    return False


def _has_decimal_key(members: Sequence[Any]) -> bool:
    """Whether a dict among `members` has a Decimal key. get_referents cannot tell keys from values."""
    return Decimal in map(type, chain(*[member for member in members if type(member) is dict]))


def _opened(level: Sequence[Any]) -> list[Any]:
    """Return the values of `level`, with each msgspec struct replaced by its field values.

    The client's own results stay closed, so that they are not plain, and `_container` sees them.
    """
    opened: list[Any] = []
    for member in level:
        if isinstance(member, msgspec.Struct) and not isinstance(member, Result):
            opened += msgspec.structs.astuple(member)
        else:
            opened.append(member)
    return opened


def _is_finite(members: Iterable[Any]) -> bool:
    """Whether no number in these plain values is NaN or infinite."""
    for member in members:
        kind = type(member)
        if kind is float:
            if not math.isfinite(member):
                return False
        elif kind is dict:
            if not _is_finite(member.values()):
                return False
        elif (
            kind not in _PLAIN
            and kind is not Decimal
            and not _is_finite(
                msgspec.structs.astuple(member) if isinstance(member, msgspec.Struct) else member
            )
        ):
            return False
    return True


def _join(path: str, name: str) -> str:
    return f"{path}.{name}" if path else name


def _refused(path: str, value: Any, way_out: str) -> Invalid:
    return Invalid(f"{path or 'the value'} is {_article(type(value).__name__)}: {way_out}")


def _article(name: str) -> str:
    return f"{'an' if name[:1].lower() in 'aeiou' else 'a'} {name}"


def _plain(value: Any, path: str) -> Any:
    """Convert a value to JSON-compatible built-in types. Raises Invalid with an unconvertible part's path."""
    if type(value).__name__.startswith("IonPy"):
        value = _from_ion(value)
    if isinstance(value, enum.Enum):
        value = value.value
    if type(value) in _PLAIN - {str, float}:
        return value
    if isinstance(value, str | UserString):
        return _text(value, path)
    if isinstance(value, float):
        return _finite(float.__float__(value), path)
    if isinstance(value, int):
        return int.__int__(value)
    if isinstance(value, bytes | bytearray | memoryview):
        raise _refused(path, value, "JSON has no bytes; send text, such as base64.b64encode(value).decode()")
    if isinstance(value, set | frozenset):
        raise _refused(path, value, "a set has no order; send sorted(value)")
    if isinstance(value, datetime | date | time | timedelta):
        return _moment(value, path)
    if isinstance(value, Decimal):
        if not value.is_finite():
            raise _refused(path, value, f"JSON has no {value}; send None or text")
        return str(value)
    if isinstance(value, UUID):
        return str(value)
    return _container(value, path)


def _container(value: Any, path: str) -> Any:
    if isinstance(value, Result) and hasattr(value, "data") and _is_whole_document(path):
        raise _refused(path, value, "send its `.data`, or dict(value) to store its metadata too")
    if isinstance(value, msgspec.Struct):
        changed = copy(value)  # `replace` would run `__post_init__` again.
        for name in value.__struct_fields__:
            msgspec.structs.force_setattr(changed, name, _plain(getattr(value, name), _join(path, name)))
        return changed
    if isinstance(value, Mapping):
        return _object(value.items(), path)
    if is_model(value):
        return _plain(dumped(value, path), path)
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return _object([(each.name, getattr(value, each.name)) for each in dataclasses.fields(value)], path)
    if (fields := getattr(type(value), "__attrs_attrs__", None)) is not None:
        names = [each.name for each in fields if not each.name.startswith("_")]  # As msgspec does.
        return _object([(name, getattr(value, name)) for name in names], path)
    if isinstance(value, Sequence):
        return [_plain(member, f"{path}[{index}]") for index, member in enumerate(value)]
    if hasattr(value, "get_secret_value"):
        raise _refused(path, value, "the journal would keep it; exclude it, or send value.get_secret_value()")
    if type(value).__module__ in _MODULES_OF_TEXTS or hasattr(value, "unicode_string"):  # pydantic's URLs
        return _text(str(value), path)
    return _from_numbers(value, path)


def _text(value: str | UserString, path: str) -> str:
    text = str.__str__(value) if isinstance(value, str) else value.data
    try:
        text.encode()
    except UnicodeEncodeError as error:
        raise Invalid(
            f"{path or 'the value'} is not valid Unicode: {error.reason}, character {error.start}"
        ) from error
    return text


def _finite(value: float, path: str) -> float:
    if not math.isfinite(value):
        raise Invalid(f"{path or 'the value'} is {value}, which JSON does not have; send None or text")
    return value


def _object(members: Iterable[tuple[Any, Any]], path: str) -> dict[str, Any]:
    made: dict[str, Any] = {}
    for key, value in members:
        name = key.value if isinstance(key, enum.Enum) else key
        if isinstance(name, int) and not isinstance(name, bool):
            name = str(int.__int__(name))  # As json.dumps does.
        elif type(name) in _KEYS_AS_TEXT:
            name = str(name)
        if not isinstance(name, str):
            raise Invalid(
                f"{path or 'the value'} has the key {key!r}: names of members are text; use str(key)"
            )
        name = _text(name, f"a key of {path or 'the value'}")
        if name in made:
            raise Invalid(f"{_join(path, name)} is there twice; an object has each name once")
        made[name] = _plain(value, _join(path, name))
    return made


def _moment(value: datetime | date | time | timedelta, path: str) -> str:
    """RFC 3339 text, or ISO 8601 for a duration. Subclasses may add nanoseconds."""
    if isinstance(value, timedelta):
        write = getattr(value, "isoformat", None)
        return str(msgspec.to_builtins(value) if write is None else write())
    if isinstance(value, datetime):
        if value != value:
            raise _refused(path, value, "it is not a time; send None")
        offset = value.utcoffset()
        if offset is None:
            way_out = (
                "it has no time zone; use datetime.now(UTC), or value.replace(tzinfo=UTC) if it is in UTC"
            )
            raise _refused(path, value, way_out)
        if offset.total_seconds() % 60:
            value = value.astimezone(UTC)  # RFC 3339 has offsets of whole minutes
    text = value.isoformat()
    if isinstance(value, datetime) and "." not in text:
        # Always with a fraction: "12:00:00Z" would sort after "12:00:00.5Z".
        text = value.isoformat(timespec="microseconds")
    return text.removesuffix("+00:00") + "Z" if text.endswith("+00:00") else text


def _from_ion(value: Any) -> Any:
    """Convert Ion's null, boolean and symbol types, which are not None, bool and str."""
    if type(value).__name__ == "IonPyNull":
        return None
    kind = getattr(getattr(value, "ion_type", None), "name", "")
    if kind == "BOOL":
        return bool(value)
    return value.text if kind == "SYMBOL" else value


def _from_numbers(value: Any, path: str) -> Any:
    """Convert numbers and arrays of numpy and similar libraries, by their protocols."""
    kind = type(value)
    if getattr(getattr(value, "dtype", None), "kind", "") in ("M", "m"):
        raise _refused(path, value, "numpy's times have no time zone; send a datetime that has one, or text")
    if hasattr(value, "to_dict"):
        raise _refused(path, value, "send value.to_dict()")
    if hasattr(value, "tolist") or hasattr(value, "item"):
        found = value.tolist() if hasattr(value, "tolist") else value.item()
        if type(found) in _SCALARS or type(found) is list:
            return _plain(found, path)
    if hasattr(kind, "__index__"):
        return operator.index(value)
    if hasattr(kind, "__float__"):
        try:
            number = float(value)
        except (TypeError, ValueError):  # For example a numpy record, whose type has __float__.
            raise _refused(path, value, "send text, or an object of its members") from None
        if number != value and math.isfinite(number):
            raise _refused(path, value, "a double does not hold it exactly; send str(value)")
        return _finite(number, path)
    if hasattr(kind, "__fields__") and hasattr(kind, "dict"):
        raise _refused(path, value, "for a model of pydantic 1, send value.dict(by_alias=True)")
    if isinstance(value, Iterable):
        raise _refused(path, value, "send list(value)")
    raise _refused(path, value, "JSON has no such type; send text, or an object of its members")


def texts_of(given: Iterable[str]) -> tuple[str, ...]:
    """Convert an argument to a tuple of strings: "ab" becomes ("ab",), not ("a", "b")."""
    return (given,) if isinstance(given, str) else tuple(given)
