"""Sign the answers to statements. `stele.verify.answer` verifies them, and shares no code with this."""

from __future__ import annotations

import base64
from collections.abc import Mapping
from hashlib import sha256
from typing import Final

from stele.format.canonical import canonicalize
from stele.format.cosignature import Cosigner

RECEIPT_FORMAT: Final = 3
DIALECT: Final = "partiql"


def answer_text(checkpoint_text: str, claim: Mapping[str, object], result: bytes) -> str:
    """The text that replicas sign. `result` is the canonical JSON of columns, rows and their types."""
    digests = sha256(canonicalize(claim)).hexdigest(), sha256(result).hexdigest()
    return f"stele.answer/v1\n{checkpoint_text}{digests[0]}\n{digests[1]}\n"


def sign_answer(signer: Cosigner, text: str) -> str:
    """The signature line for an `answer_text`, with its newline."""
    signature = signer.key_id + signer.private_key.sign(text.encode())
    return f"\u2014 {signer.name} {base64.b64encode(signature).decode()}\n"


def answer_receipt(claim: Mapping[str, object], result: bytes, checkpoint: str, signatures: str) -> bytes:
    """The receipt. It begins with its format, so that older verifiers ask for an upgrade."""
    members = canonicalize({name: value for name, value in claim.items() if name != "receipt"})
    proof = canonicalize({"checkpoint": checkpoint, "signatures": signatures})
    return b'{"receipt":%d,%b,%b,"proof":%b}\n' % (RECEIPT_FORMAT, members[1:-1], result[1:-1], proof)
