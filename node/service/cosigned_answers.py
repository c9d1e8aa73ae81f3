"""Cosigned answers: replicas each run a query on their own copy, and sign the result.

The node that has the request chooses a checkpoint and a block. It runs the query while the others do, and
answers once enough have signed the same text.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from node import limits
from node.ledger.past import NotPast, TimeAhead
from node.problems import Problem
from node.query.messages import StatementRequest
from node.service.answer_results import HeldResult, HeldResults, ResultDigest
from node.service.proofs import AsksCosignatures, Proofs
from node.service.sender import Sender
from node.service.statement_reads import StatementReads
from node.service.statements import Statements
from node.service.views import Reading, Views
from node.trust.quorum import CosignerQuorum
from node.trust.signing import Signing
from stele.format.answer import (
    DIALECT,
    RECEIPT_FORMAT,
    digest_text,
    receipt_pieces,
    tables_lines,
    tables_text,
)
from stele.format.block import parse_header
from stele.format.canonical import canonicalize
from stele.format.names import table_name
from stele.format.times import format_time, parse_time
from stele.query.plan.past import INFORMATION_SCHEMA, History, JournalRange, Moment, Past, Snapshot
from stele.verify.errors import VerificationError
from stele.verify.limits import CLOCKS_DIFFER_MAX, NOTE_SIGNATURES_MAX
from stele.verify.note import VerifierKey, parse_signature_line
from stele.wire import errors
from stele.wire.documents import AnswerSignatures
from stele.wire.postgres import Column
from storage.errors import BlockUnknown, LedgerImporting, TableUnknown
from storage.rows import Sealed

ROUNDS_MAX = 5
"""The most attempts at a cosigned query. A concurrent erasure or newer block can force another attempt."""

LATE_REPLICA_S = 0.25
"""How long to wait for more signatures once a replica has disagreed or the quorum is met.

The query's own running time is added.
"""

UNNEEDED_REPLICA_S = 2.0
"""The grace period before a replica's unneeded query is cancelled, which kills its worker process."""

TABLES_SIZE_BYTES_MAX = 512 << 10
"""The size limit of the list of tables in a cosigned answer. A longer list is omitted.

The list is sent among the signature lines, which must fit the size limit of a signed note.
"""


class Question(NamedTuple):
    """A query for each replica to run and sign.

    It reads block `read_seq` under the checkpoint of `size` blocks. `as_of` is the time, if any, that
    selected the block.
    """

    ask: StatementRequest
    size: int
    read_seq: int
    as_of: str | None


class Signed(NamedTuple):
    """One replica's signed statement of a query's result.

    `tables` is the encoded list of the tables read; it is empty if no such list was signed.
    """

    claim: dict[str, Any]
    tables: bytes
    signed: AnswerSignatures


AskReplica = Callable[[str, Question, bytes, int], Awaitable[tuple[int, bytes]]]
"""Sends a question to a node, with the ledger's id and a block that the node must have first.

Returns the status and body of the response; status 0 and the reason if there is none.
"""


class _Uncovered(Problem):
    """A query cannot be cosigned, because it reads a block newer than the checkpoint for its result."""

    def __init__(self, seq: int) -> None:
        super().__init__("not-sealed", f"the query reads block {seq}, which is after the checkpoint")
        self.seq = seq


class _Refusal(errors.Problem, frozen=True):
    type: str = ""


@dataclass
class _CoveredReads(StatementReads):
    """A query's reads, restricted to the `size` blocks that its checkpoint covers.

    The callback `reached` raises an error for a time that is not in the past.
    """

    size: int = 0
    reached: Callable[[int], Awaitable[None]] | None = None

    async def tables_read(self, sources: Iterable[Past] | None) -> bytes:
        """The list of tables for a receipt; empty if the tables are not known or too many."""
        if sources is None:
            return b""
        found: set[tuple[str, int, int]] = set()
        for each in sources:
            # As for the count of erased documents, a source that does not exist has not been read.
            with suppress(TableUnknown, BlockUnknown, NotPast, TimeAhead):
                found.update(await self._blocks_read(each))
        entries = [
            {"id": table, "block": last} | ({} if first < 0 else {"from_block": first})
            for table, last, first in sorted(found)
            if table in INFORMATION_SCHEMA or self._may_read(table_name(table))
        ]
        text = canonicalize({"tables": entries})
        return text if len(text) <= TABLES_SIZE_BYTES_MAX else b""

    async def _blocks_read(self, source: Past) -> list[tuple[str, int, int]]:
        """The blocks that a historical read covers, as (table id, last block, first block) for each table.

        The first block is -1 if the table is read at a single moment rather than over a range.
        """
        if isinstance(source, JournalRange):
            changes = await self._journal(source)
            return [(table, changes.extent.last_seq, changes.extent.first_seq) for table in changes.tables]
        source = await self._mirrors.in_ledger(source) if isinstance(source, Snapshot) else source
        moment = source.moment if isinstance(source, Snapshot) else source.end
        if moment is not None and await self._seq_of(moment) is None:
            return []
        view = self.view if moment is None else await self._as_of(moment)
        if isinstance(source, History):
            self.view.check_table(table := self._history_table(source.table))
            return [(table, view.seq, await self._since(source))]
        if source.table in INFORMATION_SCHEMA:
            return [(source.table, view.seq, -1)]
        view.check_table(source.table)
        named = view.table(source.table)
        return [(source.table if named is None else named.id, view.seq, -1)]

    async def seq_at(self, time_us: int) -> int | None:
        return await self._seq_of(Moment(time_us=time_us))

    async def _seq_of(self, moment: Moment) -> int | None:
        store, ledger, seq = self.views.store, self.view.ledger, moment.seq
        if moment.time_us is not None and self.reached is not None:
            await self.reached(moment.time_us)
            store.check_identity(ledger, self.view.ledger_id)
            seq = store.seq_at(ledger, moment.time_us)
        if seq is not None and seq >= self.size:
            size = store.journal(ledger).size
            raise _Uncovered(seq) if seq < size else BlockUnknown(seq, size)
        return seq


@dataclass
class CosignedAnswers:
    """Signs this node's answers, and collects the signatures of the other replicas."""

    node_id: str
    views: Views
    statements: Statements
    proofs: Proofs
    signing: Signing
    now_us: Callable[[], int]
    results: HeldResults = field(default_factory=HeldResults, init=False)

    async def sign(self, sender: Sender, reading: Reading, question: Question) -> AnswerSignatures:
        """Run a query for another node, and sign the result. Raises Problem, and what reading raises."""

        async def reached(time_us: int) -> None:
            # Only the leader can make a time final. The claim has the checkpoint's time instead.
            if time_us > self.now_us() + CLOCKS_DIFFER_MAX.total_seconds() * 1_000_000:
                raise NotPast(time_us, self.now_us())

        await self.views.fresh(reading)
        return (await self._signed(sender, reading.ledger, question, reached, None)).signed

    async def receipt(
        self,
        sender: Sender,
        reading: Reading,
        demand: AsksCosignatures,
        quorum: CosignerQuorum | None,
        ask: StatementRequest,
        ask_replica: AskReplica,
        held: HeldResult,
    ) -> list[bytes]:
        """Run a query on the replicas, and return the cosigned answer as chunks of bytes.

        The signers meet `quorum`, or are a majority if it is None. `held` accounts for the chunks' memory.
        Raises Problem, and what reading raises.
        """
        ledger = reading.ledger

        async def choose() -> tuple[tuple[bytes, Question], Sealed]:
            view, sealed = await self.views.proved(reading)
            as_of = None if reading.as_of is None else format_time(parse_time(reading.as_of))
            return (view.ledger_id, Question(ask, sealed.size, view.seq, as_of)), sealed

        if reading.as_of is not None and reading.as_of_seq is not None:
            raise Problem("invalid-parameter", "give either as_of or as_of_seq", field="as_of")
        if reading.as_of is not None:
            await self.views.view(reading)  # Refuses a time before the ledger existed.
        for _ in range(ROUNDS_MAX):
            (reading.ledger_id, question), note = await self.proofs.cosigned(ledger, demand, choose)
            self.views.store.check_identity(ledger, reading.ledger_id)
            newest_seq = self.views.store.journal(ledger).size - 1
            held.clear()
            try:
                own, votes, table_votes = await self._round(
                    sender,
                    ledger,
                    question,
                    quorum,
                    partial(_sent, ask_replica, reading.ledger_id, newest_seq),
                    held,
                )
            except _Uncovered as error:
                reading.min_seq = error.seq
                continue
            if votes.is_met:
                lines = "".join(votes.lines.values())
                if table_votes.is_met and len(votes.lines) + len(table_votes.lines) < NOTE_SIGNATURES_MAX:
                    lines += tables_lines(own.tables, table_votes.lines.values())
                return receipt_pieces(own.claim, held.pieces, note, lines)
            if not votes.differing:
                raise votes.problem()
            if all(each.erased == own.signed.erased for each in votes.differing.values()):
                if ask.scans:
                    zones = "" if ask.postgres is None else " and the same time zone database (tzdata)"
                    raise Problem(
                        "replicas-disagree",
                        f"{', '.join(votes.differing)} and {self.node_id} give different answers as of block "
                        f"{question.read_seq}: check that they have the same version{zones}, and run "
                        "steled fsck",
                    )
                # Plans depend on each replica's statistics, and the order of unsorted rows on the plan.
                ask = replace(ask, scans=True)
        raise Problem("not-cosigned", f"erasures or writes changed the answer {ROUNDS_MAX} times; retry")

    async def _round(
        self,
        sender: Sender,
        ledger: str,
        question: Question,
        quorum: CosignerQuorum | None,
        send: Callable[[str, Question], Awaitable[AnswerSignatures | _Refusal]],
        held: HeldResult,
    ) -> tuple[Signed, _Votes, _Votes]:
        """Run a query on all replicas, until the quorum is met or no more signatures are expected.

        Returns (this node's signed result, votes for the result, votes for the list of queried tables).
        """
        loop = asyncio.get_running_loop()
        votes, table_votes = _Votes(self.signing, quorum), _Votes(self.signing, quorum)

        def add(node_id: str, answer: AnswerSignatures | _Refusal) -> None:
            votes.add(node_id, answer, own.signed.text)
            if own.tables and isinstance(answer, AnswerSignatures):
                text = tables_text(own.signed.text, own.tables)
                table_votes.add(node_id, AnswerSignatures(text, answer.tables, answer.erased), text)

        def expects_more() -> bool:
            awaited = table_votes if votes.is_met and own.tables else votes
            return not awaited.is_met and awaited.may_be_met(pending.values())

        began_s = loop.time()
        pending = {asyncio.ensure_future(send(each, question)): each for each in votes.others(self.node_id)}
        try:
            own = await self._signed(sender, ledger, question, partial(self.views.past.reached, ledger), held)
            took_s = loop.time() - began_s
            add(self.node_id, own.signed)
            until_s = loop.time() + 2 * took_s + limits.COSIGNATURES_TIMEOUT_S
            async with sender.unless_gone():
                while expects_more() and loop.time() < until_s:
                    done, _ = await asyncio.wait(
                        pending, timeout=until_s - loop.time(), return_when=asyncio.FIRST_COMPLETED
                    )
                    for task in done:
                        add(pending.pop(task), task.result())
                    if votes.differing or votes.is_met:
                        until_s = min(until_s, loop.time() + took_s + LATE_REPLICA_S)
        finally:
            for task in pending:
                loop.call_later(UNNEEDED_REPLICA_S, task.cancel)
        votes.refusals |= dict.fromkeys(pending.values(), _Refusal(detail="no answer yet"))
        return own, votes, table_votes

    async def _signed(
        self,
        sender: Sender,
        ledger: str,
        question: Question,
        reached: Callable[[int], Awaitable[None]],
        held: HeldResult | None,
    ) -> Signed:
        """Run a query and sign its answer. All that is signed comes from this node's store."""
        ask, size, read_seq, as_of = question
        store = self.views.store
        view, journal, info = store.view(ledger, read_seq), store.journal(ledger), store.ledger(ledger)
        if info is None or info.importing:
            raise LedgerImporting(ledger, "has no cosigned answers yet")
        sender.shows(view.ledger_id, read_seq)
        tree = self.signing.checkpoints.tree(info, size)
        at, sealed_at = (format_time(parse_header(journal.header(seq)).at_us) for seq in (read_seq, size - 1))
        reads = _CoveredReads(sender, self.views, view, size=size, reached=reached)
        if as_of is not None and await reads.seq_at(parse_time(as_of)) != read_seq:
            raise Problem("not-sealed", f"block {read_seq} is not the newest one at {as_of}")
        result = ResultDigest(held, has_columns_line=ask.postgres is not None)
        found, sources = await self.statements.canonical(reads, ask, result.take)
        tables = await reads.tables_read(sources)
        optional = {"types": ask.types, "strict": ask.strict, "as_of": as_of}
        claim: dict[str, Any] = {
            "receipt": RECEIPT_FORMAT,
            "kind": "cosigned",
            "ledger": tree.origin,
            "ledger_id": view.ledger_id.hex(),
            "dialect": DIALECT,
            "statement": ask.statement,
            "parameters": ask.parameters,
            **{name: value for name, value in optional.items() if value},
            "read_seq": read_seq,
            "at": at,
            "sealed_at": sealed_at,
            "warnings": sorted(found.warnings),
            "erased": found.erased or 0,
        }
        if ask.postgres is not None:
            columns = msgspec.json.decode(result.columns_line, type=list[Column])
            claim |= ask.postgres.members()
            claim["column_types"] = [{"type": each.type, "modifier": each.modifier} for each in columns]
        text = digest_text(tree.text, claim, result.digest.hexdigest())
        lines = await self.signing.sign_answer(info, text)
        table_lines = await self.signing.sign_answer(info, tables_text(text, tables)) if tables else ""
        return Signed(claim, tables, AnswerSignatures(text, lines, claim["erased"], table_lines))


async def _sent(
    ask_replica: AskReplica, ledger_id: bytes, min_seq: int, node_id: str, question: Question
) -> AnswerSignatures | _Refusal:
    return _decoded(*await ask_replica(node_id, question, ledger_id, min_seq))


def _decoded(status: int, body: bytes) -> AnswerSignatures | _Refusal:
    if not status:
        return _Refusal(detail=body.decode("utf-8", "replace"))
    try:
        if status == 200:
            return msgspec.json.decode(body, type=AnswerSignatures)
        return msgspec.json.decode(body, type=_Refusal)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return _Refusal(detail=f"an unreadable response with status {status}")


class _Votes:
    """The valid signatures of one text, and why the other replicas gave none."""

    def __init__(self, signing: Signing, quorum: CosignerQuorum | None) -> None:
        history = signing.keys.history()
        if quorum is None:
            ids = [keys[0].key_id for keys in history.replicas.values()]
            quorum = CosignerQuorum((*ids, (len(ids) // 2 + 1, len(ids))))
        self._quorum, wanted = quorum, quorum.key_ids
        self._keys: dict[str, list[VerifierKey]] = {
            node_id: [key for key in (*keys, *history.former.get(node_id, ())) if key.key_id in wanted]
            for node_id, keys in history.replicas.items()
        }
        for node_id, asked in self._keys.items():
            # An updated policy accepts former keys only for earlier answers, so it needs their successors.
            types = {key.algorithm for key in asked}
            asked += [key for key in history.replicas[node_id] if key.algorithm in types and key not in asked]
        self.lines: dict[bytes, str] = {}
        self.differing: dict[str, AnswerSignatures] = {}
        self.refusals: dict[str, _Refusal] = {}

    def others(self, node_id: str) -> list[str]:
        return [each for each, keys in self._keys.items() if keys and each != node_id]

    @property
    def is_met(self) -> bool:
        return self._quorum.is_met_by(self.lines)

    def may_be_met(self, pending: Iterable[str]) -> bool:
        """Whether the pending replicas can complete the quorum, now or in another round."""
        nodes = [*pending]
        ids = {key.key_id for each in (*nodes, *self.differing) for key in self._keys[each]}
        return bool(nodes) and self._quorum.is_met_by({*self.lines, *ids})

    def add(self, node_id: str, answer: AnswerSignatures | _Refusal, text: str) -> None:
        if isinstance(answer, _Refusal):
            self.refusals[node_id] = answer
            return
        if answer.text != text:
            self.differing[node_id] = answer
            return
        keys = {(key.name, key.key_id): key for key in self._keys.get(node_id, ())}
        if keys:
            self.refusals[node_id] = _Refusal(detail="it cannot sign with the requested key")
        try:
            for line in answer.signatures.splitlines():
                name, key_id, signature = parse_signature_line(line)
                if (key := keys.pop((name, key_id), None)) is not None:
                    key.verify_message(text.encode(), signature)
                    self.lines[key_id] = f"{line}\n"
                    if key_id in self._quorum.key_ids:
                        self.refusals.pop(node_id, None)
        except VerificationError as error:
            self.refusals[node_id] = _Refusal(detail=str(error))

    def problem(self) -> Problem:
        """Why the quorum is not met."""
        if not self._quorum.is_met_by({key.key_id for keys in self._keys.values() for key in keys}):
            detail = "too few of the requested signers are replicas of this cluster"
            return Problem("cosigners-unknown", detail, field="signers")
        reasons = "; ".join(f"{name}: {each.detail}" for name, each in sorted(self.refusals.items()))
        return Problem("not-cosigned", f"too few replicas signed the answer ({reasons})", field="signers")
