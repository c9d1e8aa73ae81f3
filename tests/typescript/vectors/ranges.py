"""Range proofs: the cases of Python's verifier."""

from tests.typescript.vectors.judge import REFUSED, VALID, Vector
from tests.verify import range_cases
from tests.verify.journal import LEDGER, VERIFIER


def vectors():
    log = {"policy": f"log {VERIFIER}\nquorum none\n", "origin": VERIFIER.name, "ledger_id": LEDGER.hex()}
    groups = {VALID: range_cases.good(), REFUSED: [*range_cases.forged(), *range_cases.mutated(1)]}
    for expected, cases in groups.items():
        for case in cases:
            yield Vector(f"range: {case.name}", expected, "range", log | {"proof": case._asdict()})
