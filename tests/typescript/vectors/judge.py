"""Vectors, and the verdicts of Python's verifier on them. judge.js is its twin."""

import json
from typing import NamedTuple
from unittest.mock import patch

from stele import verify
from stele.client import verify_query_receipt
from stele.complete import claimed_rows
from stele.complete.recomputing import recompute
from stele.format.canonical import parse
from stele.format.errors import CanonicalError
from stele.verify.answer import verify_answer
from stele.verify.approvals import RequiredSigners
from stele.verify.attachment import files_in
from stele.verify.entry import Moment
from stele.verify.succession import KeyReplay, carry_over
from tests.verify import range_cases
from tests.verify.range_prover import Case

VALID, REFUSED, NEWER = "valid", "refused", "newer"


class Vector(NamedTuple):
    """The inputs of a check. `expected` is None for a mutation that may leave a true statement."""

    name: str
    expected: str | None
    check: str
    inputs: dict


def judge(vector):
    """The verdict, and what a valid vector proves."""
    try:
        return [VALID, CHECKS[vector.check](**vector.inputs)]
    except verify.NewerFormat:
        return [NEWER, None]
    except (verify.VerificationError, CanonicalError):
        return [REFUSED, None]


def _proven(proven):
    revisions = [
        [e.version, e.seq, e.op, e.prev_seq, e.tx, e.at, e.data, e.opened, e.erased_by, list(e.signers)]
        for e in filter(None, [proven.revision, *proven.older])
    ]
    return [proven.table, proven.table_state, revisions]


def _receipt(text, policy, signers):
    demands = [RequiredSigners(*each) for each in signers]
    report = verify.verify_receipt(text.encode(), verify.TrustPolicy.parse(policy), signers=demands)
    files = report.block and [[e.id, e.manifest.sha256, e.version] for e in files_in(report.block)]
    proved = [report.block.header.tx, files] if report.block else _proven(report.proven)
    return [report.checkpoint.size, report.checkpoint.root.hex(), report.proved_until, proved]


def _answer(text, policy):
    answer = verify_answer(text.encode(), verify.TrustPolicy.parse(policy))
    return [answer.checkpoint.size, list(answer.signers), answer.replicas, answer.receipt.rows]


def _verdict(text, policy, signers=(), size_bytes=0):
    """Checks a receipt together with the rows of its statement, after padding it to `size_bytes`."""
    trust, demands = verify.TrustPolicy.parse(policy), [RequiredSigners(*each) for each in signers]
    with patch.object(claimed_rows, "_in_process", lambda case, _: recompute(case)):
        verify_query_receipt(text.encode().ljust(size_bytes), trust, signers=demands)


def _verifier(policy, origin, ledger_id):
    return verify.ProofVerifier(verify.TrustPolicy.parse(policy), ledger_id, origin=origin)


def _older(first, proof, **trust):
    verifier = _verifier(**trust)
    newest = verifier.current(first, "cars", "k")
    return [each.version for each in verifier.older(proof, newest.table, "k", newest.revision)[1]]


def _checkpoint(note, policy, origin):
    return verify.parse_checkpoint(note, verify.TrustPolicy.parse(policy), origin).size


def _response(text, policy, origin, ledger_id, question, is_absence):
    verifier = _verifier(policy, origin, ledger_id)
    moment = Moment(**question["moment"]) if "moment" in question else None
    check = verify.verify_absence if is_absence else verify.verify_document
    return _proven(check(json.loads(text), verifier, **question | {"moment": moment}))


def _growth(older, newer, path):
    heads = [verify.Checkpoint(**each | {"root": bytes.fromhex(each["root"])}) for each in (older, newer)]
    verify.verify_growth(*heads, [bytes.fromhex(each) for each in path])


def _carried_over(policy, exported, notes, since=None):
    start, *lines = exported.encode().splitlines()
    replay = KeyReplay(json.loads(start)["ledger"])
    for line in lines:
        replay.feed(line)
    notes = [json.loads(start)["checkpoint"], *notes, *replay.notes]
    return carry_over(verify.TrustPolicy.parse(policy), replay.standings, notes, since)


def _succession(earlier=None, **inputs):
    found = _carried_over(**inputs, since=earlier and _carried_over(**earlier))
    return found and [str(found.policy), found.size, found.root.hex()]


CHECKS = {
    "json": lambda text: parse(text.encode())[1].decode(),
    "policy": lambda text: verify.TrustPolicy.parse(text).cosigners(),
    "receipt": _receipt,
    "answer": _answer,
    "verdict": _verdict,
    "checkpoint": _checkpoint,
    "table": lambda proof, table, **trust: _proven(_verifier(**trust).table(proof, table)),
    "older": _older,
    "response": _response,
    "range": lambda proof, **_: range_cases.verdict(Case(**proof)),
    "growth": _growth,
    "succession": _succession,
}
