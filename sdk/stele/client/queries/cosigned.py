"""Request answers that replicas have cosigned, and verify them."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from stele.client.documents.single import ReadConsistency, view_query
from stele.client.encoding import encode_json, parameter_members
from stele.client.errors import Invalid, NotFound, NotTrusted, VerificationFailed
from stele.client.limits import QUERY_TIMEOUT_S
from stele.client.proofs.reads import UNPROVED, ProvedReads, checked
from stele.client.results.rows import Rows, decode_exactly, rows_with
from stele.client.session import LedgerSession
from stele.client.transport.http import Request
from stele.client.transport.response import Answer
from stele.format.answer import DIALECT
from stele.format.canonical import canonicalize
from stele.format.errors import CanonicalError
from stele.query.syntax.tokens import may_read_past
from stele.query.values.parameters import exact_request
from stele.rules.value_types import python_value, with_types
from stele.verify.answer import AnswerProof, CosignedAnswer, OpenedAnswer, open_answer, replica_policy
from stele.verify.entry import Moment
from stele.verify.errors import Unsigned
from stele.verify.limits import ANSWER_RECEIPT_SIZE_BYTES_MAX
from stele.wire.members import Response
from stele.wire.query_time import extra_wait_s

_OPTIONAL = ("types", "strict", "parameter_types", "time_zone", "interval_style")
_VERIFIED_IN_LOOP_SIZE_BYTES_MAX = 1 << 20


class _Proved(Response, frozen=True):
    proof: AnswerProof


@dataclass(frozen=True)
class CosignedQuery:
    statement: str
    parameters: tuple[object, ...]
    moment: Moment | None
    consistency: ReadConsistency = "strong"
    min_seq: int | None = None
    strict: bool = False
    members: dict[str, Any] | None = None
    """A prebuilt request body, for a statement in a dialect other than PartiQL."""
    timeout_s: float | None = None
    may_be_large: bool = True
    """Whether the answer may exceed the limits of a plain query."""

    async def ask(self, session: LedgerSession, reads: ProvedReads) -> tuple[bytes, OpenedAnswer]:
        """Send the query, and verify the replicas' signatures on its result.

        Returns the receipt as bytes and in decoded form. Raises NotTrusted, Invalid and VerificationFailed.
        """
        members = self.members or {"statement": self.statement, **parameter_members(self.parameters)}
        try:
            body = exact_request(encode_json(members | {"strict": True} if self.strict else members))
        except CanonicalError as error:
            raise Invalid(f"parameters: {error}") from error
        floor = await reads.floor(strong=self.consistency == "strong", min_seq=self.min_seq)

        async def read() -> tuple[bytes, OpenedAnswer]:
            guard = await session.guard()
            try:
                signers = replica_policy(guard.policy, guard.origin).cosigners()
            except Unsigned as error:
                raise NotTrusted(str(error)) from None
            if guard.signers:
                raise NotTrusted("a cosigned answer does not show the signatures that the policy requires")
            query = view_query(self.moment, self.consistency, None) | floor.query() | guard.wait_query()
            request = Request("POST", f"{session.path}/query/cosigned", query | {"signers": signers}, body)
            request = replace(request, attempt_timeout_s=QUERY_TIMEOUT_S, only_reads=True)
            try:
                response = await self._call(session, request.with_timeout(self.timeout_s))
            except NotFound as error:
                if error.slug in UNPROVED and (error.slug != "block-unknown" or self._names_block(floor.seq)):
                    await reads.check_unproved(error.slug, self.moment, floor)
                raise
            note = response.decode(_Proved).proof.checkpoint
            guard.check_origin(note)
            verify = partial(open_answer, response.body, guard.policy)
            check = partial(checked, "the answer is not cosigned", note, verify)
            is_short = len(response.body) <= _VERIFIED_IN_LOOP_SIZE_BYTES_MAX
            answer: OpenedAnswer = check() if is_short else await asyncio.to_thread(check)
            self._check_claim(answer.head, body, guard.origin, guard.ledger_id)
            await reads.admit_covering(guard, note, answer.head.checkpoint, floor)
            return response.body, answer

        return await session.with_quorum(read, extra_wait_s(self.timeout_s))

    async def _call(self, session: LedgerSession, request: Request) -> Answer:
        if not self.may_be_large:
            return await session.call(request)
        query, size_bytes_max = {**(request.query or {}), "large": "true"}, ANSWER_RECEIPT_SIZE_BYTES_MAX
        return await session.call(replace(request, query=query, answer_size_bytes_max=size_bytes_max))

    def _names_block(self, min_seq: int | None) -> bool:
        """Whether the request's options name a block, and the SQL text cannot name another (as by AS OF)."""
        named = min_seq if self.moment is None or self.moment.seq is None else self.moment.seq
        return named is not None and not may_read_past(self.statement)

    def _check_claim(self, answer: CosignedAnswer, body: bytes, origin: str, ledger_id: str) -> None:
        """Raise VerificationFailed unless the answer matches the requested ledger, query and moment."""
        receipt, moment = answer.receipt, self.moment or Moment(seq=answer.checkpoint.size - 1)
        shown: dict[str, Any] = {"statement": receipt.statement, "parameters": receipt.parameters}
        shown |= {name: value for name in _OPTIONAL if (value := getattr(receipt, name))}
        if receipt.dialect != DIALECT:
            shown["dialect"] = receipt.dialect
        for what, is_same in (
            ("ledger", (receipt.ledger, receipt.ledger_id) == (origin, ledger_id)),
            ("statement or parameter", canonicalize(shown) == body),
            ("block or time", receipt.as_of == moment.at and moment.seq in (None, receipt.read_seq)),
        ):
            if not is_same:
                raise VerificationFailed(
                    f"the cosigned answer is for another {what}", seen=receipt.proof.checkpoint
                )


def cosigned_rows(answer: CosignedAnswer, *, typed: bool) -> Rows:
    """The rows as a plain query returns them. `typed` is as for Client."""

    def convert(kind: str, value: Any) -> Any:
        if type(value) is not str:
            return value
        if kind == "number":
            return decode_exactly(value.encode(), object)
        return python_value(kind, value) if typed else value

    receipt = answer.receipt
    places = {name: place for place, name in enumerate(receipt.columns)}
    ordered = [
        {name: row[name] for name in sorted(row, key=lambda name: places.get(name, 0))}
        if type(row) is dict
        else row
        for row in with_types(receipt.rows, receipt.row_types, convert)
    ]
    rows = rows_with(ordered, receipt.warnings)
    rows.read_seq, rows.erased = receipt.read_seq, receipt.erased
    rows.cosigned_by, rows.replicas = answer.signers, answer.replicas
    return rows
