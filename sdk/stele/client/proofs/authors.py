"""Encode a transaction's context (the application's JSON metadata), and verify the authors of revisions."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec
from msgspec.structs import replace

from stele.client.encoding import dumped, encode_json, is_model
from stele.client.errors import Invalid
from stele.client.models import Members, Revision
from stele.client.transport.response import Answer
from stele.format.canonical import parse_object
from stele.format.errors import CanonicalError
from stele.format.limits import CONTEXT_SIZE_BYTES_MAX
from stele.verify import shape
from stele.verify.authors import AuthorProof, check_context, proved_principal
from stele.verify.errors import Mismatch

CONTEXT_HEADER = "Stele-Context"


class _Listed(msgspec.Struct):
    author_proof: dict[str, Any] = {}


class _Page(msgspec.Struct):
    revisions: list[_Listed]


def context_header(context: Members) -> str:
    """Encode a transaction's metadata as ASCII JSON for an HTTP header. Raises Invalid."""
    return json.dumps(checked_context(context), separators=(",", ":"))


def checked_context(context: Members) -> dict[str, Any]:
    """Validate a transaction's metadata, and return it as a dict of JSON values. Raises Invalid."""
    members = dumped(context, "context") if is_model(context) else context
    if not isinstance(members, Mapping):
        raise Invalid(f"a context is a dict, such as {{'reason': 'why'}}, not {type(context).__name__}")
    try:
        value, canonical = parse_object(encode_json(dict(members), "context"))
    except CanonicalError as error:
        raise Invalid(f"context: {error}") from error
    if len(canonical) > CONTEXT_SIZE_BYTES_MAX:
        raise Invalid(f"a context has at most {CONTEXT_SIZE_BYTES_MAX} bytes, not {len(canonical)}")
    return value


def with_proved_authors(
    revisions: Sequence[Revision], answer: Answer, proof: dict[str, Any]
) -> list[Revision]:
    """Verify each revision's author and context. Set `principal` to None where the server gave no proof.

    `proof` is the verified proof of exactly these revisions. Raises VerificationError.
    """
    document = proof["document"]
    shown = [*filter(None, [document.get("revision")]), *document.get("older", [])]
    found = []
    for revision, proved, listed in zip(revisions, shown, answer.decode(_Page).revisions, strict=True):
        header = shape.convert(proved["place"]["header"], shape.Header, "header")
        author = shape.convert(listed.author_proof, AuthorProof, "author_proof")
        principal = proved_principal(header, author)
        if principal not in (None, revision.principal):
            raise Mismatch(f"block {header.seq}: principal", expected=principal, found=revision.principal)
        if revision.context is not None:
            check_context(header, author, revision.context)
        found.append(replace(revision, principal=principal))
    return found
