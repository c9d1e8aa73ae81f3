"""Codecs for a statement's values: documents, parameters and rows.

Documents are stored as canonical JSON with both codecs. Ion data without an equivalent in JSON is in their
member `$ion` (stele.qldb.document), which statements in Ion decode, and others see as a field.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Literal, Protocol

from node.query.pages import Page
from node.query.revisions import read_revisions
from node.stamps import next_id
from stele.query.values.answers import document_of, json_of
from stele.query.values.documents import read, read_page
from stele.query.values.model import Literals, Value
from stele.query.values.parameters import values_of
from stele.query.values.projection import Projection
from stele.rules.declaration import Declaration
from stele.rules.value_types import Types

CodecName = Literal["json", "ion"]

_WHOLE = Projection()


class Codec(Protocol):
    @property
    def literals(self) -> Literals | None: ...

    def document(self, payload: bytes, declaration: Declaration | None = None) -> Value:
        """Decode a document from its canonical JSON."""
        ...

    def documents(self, payloads: Sequence[bytes], declaration: Declaration | None) -> Iterable[Value]:
        """Decode the documents of a page."""
        ...

    def revision(
        self, payload: bytes, outlines: Mapping[int, str], declaration: Declaration | None = None
    ) -> Value:
        """Decode a revision with its metadata.

        `outlines` maps block numbers to QLDB blocks without their documents, as Ion text.
        """
        ...

    def parameters(self, given: list[Any], types: Types = None) -> list[Value]:
        """Decode the parameters of a statement. Raises EvaluationFailed."""
        ...

    def row(self, value: Value) -> bytes:
        """Encode a row of an answer, without line feeds."""
        ...

    def stored(self, value: dict[str, Value], declaration: Declaration | None = None) -> bytes:
        """Encode a new document as canonical JSON. Raises CanonicalError and ConstraintViolated."""
        ...

    def hash(self, value: dict[str, Value], converted: bytes | None = None) -> bytes:
        """The Ion hash of a document to be written; empty if the codec is not for Ion.

        `converted` is what a declared table stores for `value`.
        """
        ...

    def new_key(self) -> str:
        """Generate the key for a document that was inserted without one."""
        ...


class JsonCodec:
    literals = None

    def document(self, payload: bytes, declaration: Declaration | None = None) -> Value:
        return read(payload, declaration)

    def documents(self, payloads: Sequence[bytes], declaration: Declaration | None) -> Iterable[Value]:
        return read_page(payloads, declaration, _WHOLE)

    def revision(
        self, payload: bytes, outlines: Mapping[int, str], declaration: Declaration | None = None
    ) -> Value:
        page = Page([("", payload)])
        return read_revisions(page, declaration, _WHOLE)[0]

    def parameters(self, given: list[Any], types: Types = None) -> list[Value]:
        return values_of(given, types)

    def row(self, value: Value) -> bytes:
        return json_of(value)

    def stored(self, value: dict[str, Value], declaration: Declaration | None = None) -> bytes:
        return document_of(value, declaration)

    def hash(self, value: dict[str, Value], converted: bytes | None = None) -> bytes:
        return b""

    def new_key(self) -> str:
        return next_id().hex()


def codec(name: CodecName) -> Codec:
    if name == "json":
        return JsonCodec()
    # Imported on demand: few nodes need it, and it loads slowly.
    from node.query.ion_codec import IonCodec

    return IonCodec()
