"""Verify the answer to a read of a document: 200, 404 or 410, with its proof."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, Literal

import msgspec

from stele.verify import shape
from stele.verify.entry import Fact, Moment
from stele.verify.errors import Incomplete, Malformed, Mismatch
from stele.verify.proof import ProofVerifier, Proven, TableState
from stele.verify.shape import Count

Found = Literal["document", "erased", "gone", "table-dropped", "not-found", "table-unknown"]
"""A read's outcome. HTTP 200: "document". 410: "erased", "gone", "table-dropped". 404: the others."""

_WITHOUT_REVISION: Final[Mapping[TableState, Found]] = {
    "active": "not-found",
    "dropped": "table-dropped",
    "absent": "table-unknown",
}


class _Answer(msgspec.Struct):
    """The JSON fields of a document read's response that are checked against its proof."""

    key: str
    version: Count
    seq: Count
    tx: str
    at: str
    data: dict[str, object]
    proof: dict[str, object]
    signers: tuple[str, ...] = ()


def verify_document(
    answer: dict[str, object],
    verifier: ProofVerifier,
    table: str,
    key: str,
    *,
    version: int | None = None,
    moment: Moment | None = None,
) -> Proven:
    """Verify the JSON of `GET …/documents/{key}?proof=true` for a document.

    Without `version` and `moment` it proves that the document is the current one as of the checkpoint.
    A server can still present an old checkpoint: compare its size with the largest seen. `read_seq`, and
    members that this version does not know, are not verified.
    Raises VerificationError.
    """
    parsed = shape.convert(answer, _Answer, "answer")
    proof = with_data(parsed.proof, parsed.data)
    proven = _proven(proof, verifier, table, key, version, moment)
    if found_in(proven) != "document" or proven.revision is None:
        raise AssertionError("a verified proof with data shows no document")
    _check_answer(parsed, proven.revision, key)
    return proven


def verify_absence(
    proof: dict[str, object],
    verifier: ProofVerifier,
    table: str,
    key: str,
    *,
    version: int | None = None,
    moment: Moment | None = None,
) -> Proven:
    """Verify the `proof` in a 404 or 410 answer. It shows that there is no document.

    For erased content, the erasure is proved too (`Proven.revision.erased_by`). Raises VerificationError.
    """
    proven = _proven(proof, verifier, table, key, version, moment)
    if found_in(proven) == "document":
        raise Mismatch("what stands under the key", expected="document", found="nothing")
    return proven


def found_in(proven: Proven) -> Found:
    """The outcome that a document read must report, given what its proof shows.

    Raises Incomplete for a revision with withheld content.
    """
    revision = proven.revision
    if revision is None:
        return _WITHOUT_REVISION[proven.table_state]
    if revision.op == "delete":
        return "gone"
    if revision.erased_by is not None:
        return "erased"
    if revision.data is None:
        raise Incomplete(f"the content of version {revision.version} is withheld")
    return "document"


def with_data(proof: dict[str, object], data: object) -> dict[str, object]:
    """Copy a proof and add a response's document as `document.revision.data`, as a receipt stores it."""
    document = proof.get("document")
    revision = document.get("revision") if isinstance(document, dict) else None
    if not isinstance(document, dict) or not isinstance(revision, dict):
        raise Incomplete("the proof shows no revision")
    if "data" in revision:
        raise Malformed("the document belongs in the answer, not in its proof")
    return {**proof, "document": {**document, "revision": {**revision, "data": data}}}


def _proven(
    proof: dict[str, object],
    verifier: ProofVerifier,
    table: str,
    key: str,
    version: int | None,
    moment: Moment | None,
) -> Proven:
    if version is not None:
        return verifier.revision(proof, table, key, version, moment)
    if moment is not None:
        return verifier.as_of(proof, table, key, moment)
    return verifier.current(proof, table, key)


def _check_answer(answer: _Answer, revision: Fact, key: str) -> None:
    _expect("key of the answer", key, answer.key)
    _expect("version", revision.version, answer.version)
    _expect("seq", revision.seq, answer.seq)
    _expect("tx", revision.tx, answer.tx)
    _expect("at", revision.at, answer.at)
    _expect("signers", revision.signers, answer.signers)


def _expect(what: str, expected: object, found: object) -> None:
    if expected != found:
        raise Mismatch(what, expected=expected, found=found)
