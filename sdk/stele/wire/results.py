"""Lets FastAPI and pydantic serialize results. pydantic is imported only when it calls these hooks."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache
from typing import Any, ClassVar

import msgspec


class HidesProof(msgspec.Struct, frozen=True):
    # A proof has thousands of characters. A docstring here could reach the JSON schemas of subclasses.
    def __rich_repr__(self) -> list[tuple[str, Any]]:
        return [(name, getattr(self, name)) for name in self.__struct_fields__ if name != "proof"]

    def __repr__(self) -> str:
        members = ", ".join(f"{name}={value!r}" for name, value in self.__rich_repr__())
        return f"{type(self).__name__}({members})"


class Result(HidesProof, frozen=True):
    ndim: ClassVar[int] = 0
    """Makes pandas treat a result as a scalar. It would otherwise treat any iterable as a list."""

    __contains__: ClassVar[None] = None
    """`"amount" in document` must raise TypeError. With only `__iter__`, it would always be False."""

    def __iter__(self) -> Iterator[tuple[str, Any]]:
        """For `dict(result)`: JSON values, with decimals as text, because FastAPI would round them."""
        return iter(msgspec.json.decode(msgspec.json.encode(self)).items())

    @classmethod
    def __get_pydantic_core_schema__(cls, source: object, handler: object) -> Any:
        from pydantic_core import PydanticSerializationUnexpectedValue, core_schema

        def serialize(value: object, write: Any) -> Any:
            if not isinstance(value, cls):
                raise PydanticSerializationUnexpectedValue(cls.__name__)  # A union tries its next type.
            return write(dict(iter(value)))  # `write` applies `include` and `exclude`.

        as_json = core_schema.wrap_serializer_function_ser_schema(serialize, when_used="json")
        return core_schema.is_instance_schema(cls, serialization=as_json)

    @classmethod
    def __get_pydantic_json_schema__(cls, schema: object, handler: object) -> Any:
        (own,), definitions = msgspec.json.schema_components([cls], ref_template="{name}")
        return _inlined(own, definitions)

    @property
    def __pydantic_serializer__(self) -> Any:
        """The serializer that pydantic uses for a result annotated as Any, as in `dict[str, Any]`."""
        try:
            return _serializer()
        except ImportError as error:  # `inspect.getmembers` and mocks read every attribute.
            raise AttributeError("__pydantic_serializer__ needs pydantic 2") from error


@cache
def _serializer() -> Any:
    from pydantic import TypeAdapter

    return TypeAdapter(Result).serializer


def _inlined(schema: Any, definitions: dict[str, Any]) -> Any:
    """Inline each `$ref` of a JSON schema, because pydantic cannot resolve the references.

    A recursive reference becomes `{}`, which allows any value.
    """
    if isinstance(schema, list):
        return [_inlined(each, definitions) for each in schema]
    if not isinstance(schema, dict):
        return schema
    if name := schema.get("$ref"):
        return _inlined(definitions.get(name, {}), definitions | {name: {}})
    return {key: _inlined(each, definitions) for key, each in schema.items()}
