"""Send many independent transactions in one request, and repeat those that may still succeed."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Sequence
from copy import copy
from itertools import count

import msgspec

from stele.client.documents.operations import documents_in
from stele.client.documents.read_conditions import unchecked_read
from stele.client.documents.updates import with_paths
from stele.client.encoding import encode_json
from stele.client.errors import (
    Invalid,
    OwnWriteConflict,
    Problem,
    SteleError,
    WritesFailed,
    error_of,
)
from stele.client.models import Write
from stele.client.proofs.authors import checked_context
from stele.client.session import LedgerSession, idempotency_key_of
from stele.client.transport import retry
from stele.client.transport.http import Request
from stele.client.transport.outcome import in_doubt, is_refusal
from stele.client.transport.response import Answer
from stele.format.limits import BATCH_TRANSACTIONS_MAX
from stele.wire.transactions import Committed


class _Outcome(msgspec.Struct):
    committed: Committed | None = None
    problem: Problem | None = None


class _Outcomes(msgspec.Struct):
    outcomes: list[_Outcome]


async def write_batch(session: LedgerSession, writes: Sequence[Write]) -> list[Committed | SteleError]:
    """The outcome of each transaction. Raises an error of the whole request only if nothing was written."""
    if len(writes) > BATCH_TRANSACTIONS_MAX:
        raise Invalid(f"a request has at most {BATCH_TRANSACTIONS_MAX} transactions, not {len(writes)}")
    if not all(isinstance(each, Write) and isinstance(each.operations, Iterable) for each in writes):
        raise Invalid("each transaction must be a Write with a list of operations")
    keys = [idempotency_key_of(each.idempotency_key) for each in writes]
    texts = [
        encode_json(_members(each, key), f"writes[{place}]")
        for place, (each, key) in enumerate(zip(writes, keys, strict=True))
    ]
    documents = [each for text in texts for each in documents_in(session.name, text)]
    async with session.transport.write_turn(documents):
        return await _send(session, texts, keys)


def all_committed(outcomes: list[Committed | SteleError]) -> list[Committed]:
    """Return the outcomes of a batch if none is an error. Raises WritesFailed."""
    committed = [each for each in outcomes if isinstance(each, Committed)]
    failed = [(place, each) for place, each in enumerate(outcomes) if isinstance(each, SteleError)]
    if not failed:
        return committed
    place, first = failed[0]
    error = WritesFailed(
        f"{len(failed)} of {len(outcomes)} transactions have failed (writes[{place}]: {first}). Repeat only "
        "those that have an error in `outcomes`, each with its error's idempotency key"
    )
    error.outcomes = outcomes
    error.may_have_happened = bool(committed) or any(each.may_have_happened for _, each in failed)
    raise error from first


async def _send(session: LedgerSession, texts: list[bytes], keys: list[str]) -> list[Committed | SteleError]:
    found: dict[int, Committed | SteleError] = {}
    uncertain: set[int] = set()
    pending, until_s = [*range(len(texts))], time.monotonic() + session.transport.timeout_s
    for attempt in count(1) if texts else ():
        body = b'{"transactions":[%b]}' % b",".join([texts[place] for place in pending])
        try:
            request = Request("POST", session.path + "/batches", body=body, headers={"Prefer": "outcomes"})
            answer = await session.call(request)
            outcomes = _outcomes(answer, len(pending))
        except SteleError as error:
            if attempt == 1 and (not error.may_have_happened or isinstance(error, OwnWriteConflict)):
                raise
            found |= {place: copy(error) for place in pending}
            uncertain.update(pending if error.may_have_happened else ())
            break
        found |= dict(zip(pending, outcomes, strict=True))
        uncertain.update(place for place in pending if answer.follows_doubt or _is_unknown(found[place]))
        pending = [place for place in pending if _may_pass(found[place])]
        wait_s = retry.wait_s(None, attempt)
        if not pending or time.monotonic() + wait_s > until_s:
            break
        await asyncio.sleep(wait_s)
    return [_final(found[place], key, is_uncertain=place in uncertain) for place, key in enumerate(keys)]


def _members(write: Write, idempotency_key: str) -> dict[str, object]:
    members: dict[str, object] = {
        "operations": with_paths(write.operations),
        "idempotency_key": idempotency_key,
    }
    if write.conditions:
        members["conditions"] = [*write.conditions]
    if write.read_seq is not None:
        members["read_seq"] = write.read_seq
        if not write.conditions:
            raise unchecked_read()
    if write.context is not None:
        members["context"] = checked_context(write.context)
    return members


def _outcomes(answer: Answer, expected: int) -> list[Committed | SteleError]:
    """Decode one result per transaction from a batch response. Raises OutcomeUnknown if malformed."""
    outcomes = answer.decode(_Outcomes).outcomes
    found = [each.committed if each.problem is None else error_of(each.problem) for each in outcomes]
    known = [each for each in found if each is not None]
    if not len(known) == len(found) == expected:
        raise answer.unusable(f"it has {len(known)} outcomes for {expected} transactions")
    return known


def _may_pass(outcome: Committed | SteleError) -> bool:
    return isinstance(outcome, SteleError) and outcome.retryable


def _is_unknown(outcome: Committed | SteleError) -> bool:
    return isinstance(outcome, SteleError) and not is_refusal(outcome)


def _final(outcome: Committed | SteleError, key: str, *, is_uncertain: bool) -> Committed | SteleError:
    if isinstance(outcome, Committed):
        return outcome
    outcome.idempotency_key = key
    return in_doubt(outcome) if is_uncertain else outcome
