"""Recognizes a transaction that was committed alone and is repeated in a batch, or the reverse.

The two routes store different digests with an idempotency key. Neither may change, because nodes of earlier
versions compare them too. So a refusal for a reused key is checked against the other route's digest.
"""

from __future__ import annotations

from copy import copy

import msgspec
from msgspec.structs import replace

from node.api.edge.answers import encode
from node.api.edge.preconditions import request_digest
from node.api.edge.route import Call
from node.service.writer import Writer
from storage.commands import Transact
from storage.outcomes import Committed, Refused

_ALONE = "/v1/ledgers/{ledger}/transactions"
_IN_BATCH = "/v1/ledgers/{ledger}/batches"
_KEY = "idempotency_key"


def as_repeat(
    call: Call, writer: Writer, command: Transact, outcome: object, canonical: bytes | msgspec.Raw
) -> Transact | None:
    """Rewrite a retry that was refused for a reused idempotency key, so that it gets its first outcome.

    Returns None unless the transaction was committed alone and is now retried in a batch, or the reverse.
    `canonical` is the transaction's text in the request.
    """
    if not isinstance(outcome, Refused) or outcome.reason != "idempotency-key-reused":
        return None
    key, ledger = command.idempotency_key, writer.store.ledger(command.ledger)
    if key is None or ledger is None:
        return None
    members = msgspec.json.decode(canonical, type=dict[str, msgspec.Raw])
    path = _ALONE
    if members.pop(_KEY, None) is None:
        members[_KEY], path = msgspec.Raw(encode(key)), _IN_BATCH
    text, first = encode(dict(sorted(members.items()))), copy(call)
    first.is_legacy_repeat = writer.store.has_legacy_request(command.ledger, key)
    digest = request_digest(first, text, path)
    if not isinstance(writer.store.repeated(command.ledger, key, digest), Committed):
        return None
    tx, at_us = writer.new_stamp()
    return replace(command, tx=tx, at=at_us, request_digest=digest, ledger_id=command.ledger_id or ledger.id)
