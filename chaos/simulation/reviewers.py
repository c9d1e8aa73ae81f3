"""Reviewers: they look at a node first, then approve or refuse a pending request, or change a hold."""

from __future__ import annotations

import random
from base64 import b64encode

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from node.stamps import Stamps
from stele.format.note import SigningKey
from stele.format.signed_write import Signature, refusal_statement
from stele.format.signing import sign_statement
from storage import keys
from storage.apply.machine import LedgerMachine
from storage.approval_requests import decode_request
from storage.commands import Command, ConcealHold, EndApproval, SignApproval, SignedRelease

KEYS = tuple(
    [SigningKey(name, Ed25519PrivateKey.from_private_bytes(name.encode().ljust(32))) for name in "abcd"]
)
"""No approval rule names the last one."""
FORGED = b64encode(bytes(64)).decode()
"""A signature without the key. The model knows that all others are valid."""


def review(machine: LedgerMachine, stamps: Stamps, ledger: str, rng: random.Random) -> list[Command]:
    """What a reviewer sends, if a node shows anything to decide."""
    state = machine.ledgers.get(ledger)
    if state is None:
        return []
    holds = [(table.name, hold.id) for table in state.tables.values() for hold in table.entry.holds]
    if holds and rng.random() < 0.2:
        table, hold = rng.choice(sorted(holds))
        at, by = stamps.now_us(), "simulation"
        tx = stamps.transaction_id(at)
        salt = stamps.salt()
        if salt[0] % 3 == 0:
            return [ConcealHold(ledger, table, hold, tx, at, by, salt, terms_salt=salt[::-1])]
        return [SignedRelease(ledger, table, hold, (), tx, at, by, salt)]
    if not state.approval_requests:
        return []
    tx = rng.choice(sorted(state.approval_requests))
    row = machine.disk.get(keys.approval_request(state.number, tx))
    if row is None:
        return []
    key, kind, reason = rng.choice(KEYS), rng.random(), "simulated"
    if kind < 0.01 or 0.1 < kind < 0.3:  # The same key, under another name than the rules give it.
        key = SigningKey(f"not-{key.name}", key.private_key)
    if kind < 0.05:
        refusal = sign_statement(refusal_statement(state.row.id.hex(), tx.hex(), reason), key)
        return [EndApproval(ledger, tx, key.name, reason, refusal)]
    signature = sign_statement(decode_request(row).statement, key)
    return [SignApproval(ledger, tx, Signature(signature.key, FORGED) if kind < 0.1 else signature)]
