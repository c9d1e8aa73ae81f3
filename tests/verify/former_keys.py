"""Receipts under policies with former keys. A replica's generations are n0, n0b, n0c."""

import json

from stele.format.answer import answer_receipt, answer_text, sign_answer
from stele.format.canonical import canonicalize
from stele.format.cosignature import Cosigner
from stele.format.note import SigningKey
from stele.verify.note import ED25519, VerifierKey
from tests.verify.cosigning import cosign
from tests.verify.journal import START_US, Journal, Write
from tests.verify.key_ledger import cosigner_key, plain, private
from tests.verify.prover import Prover

REPLACED_S = START_US // 1_000_000
REPLACED_AT = "2026-11-18T11:06:40Z"
LAST_S = REPLACED_S + 300


def log_key(name, ledger="registry"):
    return VerifierKey(f"cluster/{ledger}", ED25519, private(name).public_key().public_bytes_raw())


def line(*replicas, at=REPLACED_AT):
    return " ".join(
        ["#stele-former-keys", at, str(log_key("log", "$system")), *(str(cosigner_key(e)) for e in replicas)]
    )


def policy(*lines, rules="group replicas 2 n0 n1 n2\nquorum replicas"):
    present = [f"witness {name} {cosigner_key(f'{name}c')}" for name in ("n0", "n1", "n2")]
    witness = VerifierKey("witness.example", 4, cosigner_key("w1").public_key)
    return "\n".join([f"log {log_key('log2')}", *present, f"witness w1 {witness}", rules, *lines, ""])


def receipt(
    *signers, log="log", cosigned_s=LAST_S, written_s=REPLACED_S, sealed_s=REPLACED_S, kind="current"
):
    journal = Journal(key=SigningKey("cluster/registry", private(log)))
    journal.append([Write(journal.create_table("cars"), "k", {"n": 1})], at_us=written_s * 1_000_000 + 5_000)
    journal.start_us = sealed_s * 1_000_000 + 5_000
    journal.seal()
    prover = Prover(journal)
    for name in signers:
        key = SigningKey("witness.example", private(name)) if name == "w1" else plain(name)
        prover.note += cosign(prover.note, key, timestamp_s=cosigned_s)
    if kind == "block":
        return prover.receipt(kind, prover.block(2), block=journal.blocks[2])
    if kind == "revision":
        proof = prover.revision("cars", "k", 0)
        return prover.receipt(kind, proof, table="cars", key="k", version=0)
    return prover.receipt(kind, prover.current("cars", "k"), table="cars", key="k")


def answer(*signers, sealed_at="2026-11-18T11:06:40.000000Z"):
    """A cosigned answer of these replicas, under a checkpoint of their first keys."""
    proved = receipt("n0", "n1")
    note, result = proved["proof"]["checkpoint"], canonicalize({"columns": ["n"], "rows": [1]})
    claim = {"receipt": 3, "kind": "cosigned", "ledger": proved["ledger"], "ledger_id": proved["ledger_id"]}
    claim |= {"dialect": "partiql", "statement": "1", "parameters": [], "warnings": [], "erased": 0}
    claim |= {"read_seq": 3, "at": sealed_at, "sealed_at": sealed_at}
    text = answer_text(note.partition("\n\n")[0] + "\n", claim, result)
    lines = "".join(sign_answer(Cosigner(plain(each).name, private(each)), text) for each in signers)
    return json.loads(answer_receipt(claim, result, note, lines))


def answers():
    """As `cases`, for cosigned answers."""
    text = policy(line("n0", "n1", "n2"), line("n0b", "n1b", "n2"))
    yield "answer of former keys", text, answer("n1", "n2"), True
    yield (
        "answer of former keys, too late",
        text,
        answer("n1", "n2", sealed_at="2026-11-18T11:11:41.000000Z"),
        False,
    )
    yield "answer of other former keys than its checkpoint", text, answer("n0b", "n1b"), False


def undated_answer():
    """A policy, and an answer of its former keys whose time cannot be compared with their replacement."""
    return policy(line("n0", "n1", "n2")), answer("n1", "n2", sealed_at="0 o'clock")


MALFORMED = (
    "#stele-former-keys",
    line("n0", at="2026-11-18"),
    line("n0", at="2026-02-31T00:00:00Z"),
    line("n0", "n0b"),
    f"#stele-former-keys {REPLACED_AT} {cosigner_key('n0')}",
    f"{line('n0')} n1",
)


def cases():
    """A name, a policy, a receipt, and whether it is valid."""
    first, late_s = line("n0", "n1", "n2"), LAST_S + 1
    one, true = policy(first), receipt("n0", "n1")
    two = policy(first, line("n0b", "n1b", "n2", at="2026-12-01T00:00:00Z"))
    four = policy(line("n0", "n1", "n2", "n3"))
    witnessed = policy(first, rules="group replicas 2 n0 n1 n2\ngroup both all replicas w1\nquorum both")
    sites = "group east any n0 n1\ngroup both all east n2\nquorum both"
    narrowed = policy(first, rules="group replicas all n0 n1\nquorum replicas")
    for name, text, members, is_valid in (
        ("", one, true, True),
        (", not needed", one, receipt("n0c", "n1c", log="log2", cosigned_s=late_s), True),
        (", not named", policy(), true, False),
        (", too few", one, receipt("n0"), False),
        (", cosigned too late", one, receipt("n0", "n1", cosigned_s=late_s), False),
        (", sealed too late", one, receipt("n0", "n1", sealed_s=late_s), False),
        (", written too late", one, receipt("n0", "n1", written_s=late_s), False),
        (", a revision", one, receipt("n0", "n1", kind="revision"), True),
        (", a block", one, receipt("n0", "n1", kind="block"), True),
        (", a late block", one, receipt("n0", "n1", kind="block", written_s=late_s), False),
        (" of two periods", two, receipt("n0", "n1b"), False),
        (" of one replica", two, receipt("n0", "n0b"), False),
        (" and a present key", one, receipt("n0", "n1c"), False),
        (" and the present log", one, receipt("n0", "n1", log="log2"), False),
        (" of the later period", two, receipt("n0", "n0b", "n2", cosigned_s=late_s), True),
        (", two of four", four, true, False),
        (", three of four", four, receipt("n0", "n1", "n3"), True),
        (", one is left", policy(line("n0")), true, False),
        (" with the witness", witnessed, receipt("n0", "n1", "w1"), True),
        (" without the witness", witnessed, true, False),
        (" of both sites", policy(first, rules=sites), receipt("n1", "n2"), True),
        (" of one site", policy(first, rules=sites), true, False),
        (" of a replica that the policy leaves out", narrowed, receipt("n0", "n2"), False),
    ):
        yield f"former keys{name}", text, members, is_valid
