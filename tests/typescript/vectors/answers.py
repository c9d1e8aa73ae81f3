"""Cosigned answers."""

import json
from dataclasses import replace

from stele.format.answer import answer_receipt, answer_text, sign_answer
from stele.format.canonical import canonicalize
from stele.format.cosignature import Cosigner
from tests.typescript.vectors.builders import changed, sealed, written
from tests.typescript.vectors.judge import NEWER, REFUSED, VALID, Vector
from tests.typescript.vectors.trust import KEYS, NESTED, TWO
from tests.verify.claims import COSIGNERS, REPLICAS
from tests.verify.cosigning import cosign
from tests.verify.journal import KEY, LEDGER, VERIFIER
from tests.verify.key_ledger import private

N0, N1, N2 = (Cosigner(each.name, each.private_key) for each in REPLICAS)
OUTSIDER = Cosigner("witness.example", private("outsider"))

CLAIM = {
    "receipt": 3,
    "kind": "cosigned",
    "ledger": KEY.name,
    "ledger_id": LEDGER.hex(),
    "dialect": "partiql",
    "statement": "SELECT item, total, share FROM invoice WHERE customer = ? AND total > ?",
    "parameters": ["<b>c7</b>", "0.50"],
    "types": {"1": "decimal"},
    "read_seq": 2,
    "at": "2026-03-31T16:00:00.000000Z",
    "sealed_at": "2026-04-02T09:00:00.000000Z",
    "warnings": ["<i>a warning</i>"],
    "erased": 1,
}
RESULT = {
    "columns": ["item", "total", "share"],
    "rows": [
        {"item": "<img src=x>", "total": "1200.00", "share": "0.5"},
        {"item": "é", "total": "7.25", "share": 1},
    ],
    "row_types": {"*": {"total": "decimal", "share": "number"}},
}


def vectors():
    note = sealed(written({})).journal.checkpoint()
    head = note.partition("\n\n")[0] + "\n"
    cosigned = note + "".join(cosign(note, each, timestamp_s=1) for each in REPLICAS)
    text = answer_text(head, CLAIM, canonicalize(RESULT))

    def signed(*signers, claim=CLAIM, more="", checkpoint=cosigned):
        own = answer_text(head, claim, canonicalize(RESULT))
        lines = "".join(sign_answer(each, own) for each in signers) + more
        return json.loads(answer_receipt(claim, canonicalize(RESULT), checkpoint, lines))

    true = signed(N0, N1)
    outside = replace(
        COSIGNERS[0], name=OUTSIDER.name, public_key=OUTSIDER.private_key.public_key().public_bytes_raw()
    )
    with_witness = f"{KEYS}witness w {outside}\ngroup g 2 n0 n1 n2 w\nquorum g\n"
    with_url = TWO.replace(f"{COSIGNERS[1]}\n", f"{COSIGNERS[1]} https://witness.example\n")
    for name, expected, members, policy in (
        ("two of three", VALID, true, TWO),
        ("three of three", VALID, signed(N2, N1, N0), TWO),
        ("both groups", VALID, signed(N1, N2), NESTED),
        ("one group", REFUSED, true, NESTED),
        ("one of three", REFUSED, signed(N0), TWO),
        ("no signer", REFUSED, signed(), TWO),
        ("one replica twice", REFUSED, signed(N0, N0), TWO),
        ("a quorum and a repetition", REFUSED, signed(N0, N1, N0), TWO),
        ("the log key", REFUSED, signed(N0, Cosigner(KEY.name, KEY.private_key)), TWO),
        ("a policy without replicas", REFUSED, true, f"log {VERIFIER}\nquorum none\n"),
        ("an outside witness", REFUSED, signed(N0, OUTSIDER), with_witness),
        ("replicas beside a witness", VALID, true, with_witness),
        ("a witness that has a replica's name", REFUSED, true, with_url),
        (
            "a cosignature of the checkpoint",
            REFUSED,
            signed(N0, more=cosign(note, REPLICAS[1], timestamp_s=1)),
            TWO,
        ),
        ("a bare signature of the checkpoint", REFUSED, signed(N0, more=sign_answer(N1, head)), TWO),
        ("another prefix", REFUSED, signed(N0, more=sign_answer(N1, text.replace("/v1", "/v2"))), TWO),
        ("a checkpoint that is not cosigned", REFUSED, signed(N0, N1, checkpoint=note), TWO),
        ("a block after the checkpoint", REFUSED, signed(N0, N1, claim=CLAIM | {"read_seq": 99}), TWO),
        ("an unknown signed member", NEWER, signed(N0, N1, claim=CLAIM | {"more": 1}), TWO),
        ("an unknown member", REFUSED, true | {"more": 1}, TWO),
        ("another row", REFUSED, changed(true, ("rows", 0, "total"), "1.00"), TWO),
        ("a row less", REFUSED, true | {"rows": true["rows"][1:]}, TWO),
        ("another order", REFUSED, true | {"rows": true["rows"][::-1]}, TWO),
        ("another statement", REFUSED, true | {"statement": "SELECT * FROM invoice"}, TWO),
        ("another parameter", REFUSED, changed(true, ("parameters", 0), "c8"), TWO),
        ("another block", REFUSED, true | {"read_seq": 1}, TWO),
    ):
        yield Vector(
            f"answer with {name}", expected, "answer", {"text": json.dumps(members), "policy": policy}
        )
