"""Sign the answers to statements. `stele.verify.answer` verifies them, and shares no code with this."""

from __future__ import annotations

import base64
from collections.abc import Iterable, Mapping, Sequence
from hashlib import sha256
from typing import Final

from stele.format.canonical import canonicalize
from stele.format.cosignature import Cosigner

RECEIPT_FORMAT: Final = 3
DIALECT: Final = "partiql"
_TABLES: Final = "stele.tables/v1"


def answer_text(checkpoint_text: str, claim: Mapping[str, object], result: bytes) -> str:
    """The text that replicas sign. `result` is the canonical JSON of columns, rows and their types."""
    return digest_text(checkpoint_text, claim, sha256(result).hexdigest())


def digest_text(checkpoint_text: str, claim: Mapping[str, object], result_digest: str) -> str:
    """Build the text that replicas sign for a query result, from its SHA-256 in hex."""
    return f"stele.answer/v1\n{checkpoint_text}{sha256(canonicalize(claim)).hexdigest()}\n{result_digest}\n"


def tables_text(answer: str, tables: bytes) -> str:
    """Build the text that replicas sign to confirm which tables a query read.

    `answer` is the query's `answer_text`.
    """
    return f"{_TABLES}\n{sha256(answer.encode()).hexdigest()}\n{sha256(tables).hexdigest()}\n"


def tables_lines(tables: bytes, signatures: Iterable[str]) -> str:
    """Encode the tables that a query read, and their signatures, for a receipt.

    `signatures` come from `sign_answer`. The result is signature lines that older verifiers ignore.
    """
    signed = "".join(each.replace(" ", f" {_TABLES}:", 1) for each in signatures)
    return f"\u2014 {_TABLES} {base64.b64encode(tables).decode()}\n{signed}"


def sign_answer(signer: Cosigner, text: str) -> str:
    """The signature line for an `answer_text`, with its newline."""
    signature = signer.key_id + signer.private_key.sign(text.encode())
    return f"\u2014 {signer.name} {base64.b64encode(signature).decode()}\n"


def answer_receipt(claim: Mapping[str, object], result: bytes, checkpoint: str, signatures: str) -> bytes:
    """Encode the JSON receipt of a cosigned query result.

    The format number comes first, so that older verifiers ask for an upgrade.
    """
    return b"".join(receipt_pieces(claim, [result], checkpoint, signatures))


def receipt_pieces(
    claim: Mapping[str, object], result: Sequence[bytes], checkpoint: str, signatures: str
) -> list[bytes]:
    """Encode the JSON receipt of a cosigned query result as a list of chunks.

    `result` is the result's canonical JSON in non-empty chunks.
    """
    inner = [*result]
    inner[0] = inner[0][1:]
    inner[-1] = inner[-1][:-1]
    members = canonicalize({name: value for name, value in claim.items() if name != "receipt"})
    proof = canonicalize({"checkpoint": checkpoint, "signatures": signatures})
    return [b'{"receipt":%d,%b,' % (RECEIPT_FORMAT, members[1:-1]), *inner, b',"proof":%b}\n' % proof]
