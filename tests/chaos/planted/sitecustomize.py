"""Bugs planted in a node from outside: Python imports this by itself when its directory is on PYTHONPATH.

PLANTED_BUG names one. Each is what somebody could really get wrong; none is in the product's code path.
"""

from __future__ import annotations

import hashlib
import os
import sys
from importlib import import_module
from typing import Any


def acknowledge_before_sync() -> None:
    """The log's writes are left to the operating system."""
    from storage.database.engine import RaftRows

    RaftRows.sync = lambda self: None  # type: ignore[method-assign]


def stale_read_from_old_leader() -> None:
    """Who believes to lead answers strong reads without asking anybody, and believes it until somebody says
    otherwise (in PySyncObj for 30 s)."""
    from consensus.errors import NotLeader
    from consensus.raft.replication import Replication
    from node.ledger.reads import Reads

    async def at_once(self: Any) -> None:
        if not self._reader.is_leader:
            raise NotLeader(self._reader.leader_id)

    Reads.strong = at_once  # type: ignore[method-assign]
    Replication.has_quorum = lambda self: True  # type: ignore[method-assign]


def skipped_condition_check() -> None:
    from storage.apply import transact

    transact._check_condition = lambda *_: None


def lost_idempotency_record() -> None:
    from storage.apply.transition import Transition

    Transition.first_answer = lambda *_: None  # type: ignore[method-assign]


def replica_skips_a_block() -> None:
    """Node n1 applies nothing of every 100th entry. Even a slow machine commits 200 in a run."""
    if not any("/n1/" in argument for argument in sys.orig_argv):
        return
    from storage.apply.machine import LedgerMachine
    from storage.commands import join_group

    apply = LedgerMachine.apply

    def skipping(self: Any, index: int, payload: bytes) -> list[Any]:
        return apply(self, index, join_group([], 0) if index % 100 == 0 else payload)

    LedgerMachine.apply = skipping  # type: ignore[method-assign]


def checkpoint_over_uncommitted_block() -> None:
    """The log signs one block more than there is committed: one that it believes will be."""
    from node.trust.checkpoints import Checkpoints, Tree

    async def early(self: Any, ledger: str, sealed: Any) -> str:
        tree = self.tree(self._info(ledger), sealed.size)
        ahead = Tree(tree.info, tree.origin, tree.size + 1, hashlib.sha256(tree.root).digest())
        note = self._completed(ahead, [each.sign(ahead.text) for each in self._signers(tree.origin)])
        return str(note)

    Checkpoints.of_seal = early  # type: ignore[method-assign]


def commit_index_not_capped() -> None:
    """A follower believes the leader's commit index, whatever its own log holds there (F1)."""
    from msgspec.structs import replace

    follower: Any = import_module("consensus.raft.follower")
    from consensus.raft.replication import Replication

    append, terms_of, on_append = Replication._append, follower.terms_of, follower.Follower.on_append

    def append_uncapped(self: Any, peer_id: str, records: Any) -> None:
        append(self, peer_id, records)
        waiting = self._state.outbox._waiting[peer_id]
        waiting[-1] = replace(waiting[-1], commit_index=self._state.commit_index)

    def believing(message: Any) -> list[int]:
        shown = message.prev_index + len(message.entries)
        terms: list[int] = terms_of(replace(message, commit_index=min(message.commit_index, shown)))
        return terms

    def on_append_uncapped(self: Any, sender_id: str, message: Any, terms: list[int]) -> None:
        # First, because the message may replace the entries that must not be committed.
        state = self._state
        if message.term == state.term and not state.leads:
            index = min(message.commit_index, state.log.synced_index)
            state.commit_index = max(state.commit_index, index)
        on_append(self, sender_id, message, terms)

    Replication._append = append_uncapped  # type: ignore[method-assign]
    follower.terms_of = believing
    follower.Follower.on_append = on_append_uncapped


def index_lacks_documents() -> None:
    """Those whose keys end in 7."""
    from storage.index.step import IndexStep

    add = IndexStep.add

    def adding(self: Any, index: Any, values: bytes, key: str) -> None:
        if not key.endswith("7"):
            add(self, index, values, key)

    IndexStep.add = adding  # type: ignore[method-assign]


def tree_drops_signs() -> None:
    """Totals are wrong, and their proofs verify."""
    from storage.index.provable import StoredTree

    change = StoredTree.change

    def changing(self: Any, batch: Any, seq: int, changes: Any, erased: int) -> None:
        change(
            self, batch, seq, {key: each and (abs(each[0]), each[1]) for key, each in changes.items()}, erased
        )

    StoredTree.change = changing  # type: ignore[method-assign]


def stream_goes_on_too_late() -> None:
    """Of tables, one block behind the one that comes next."""
    streams: Any = import_module("node.api.v1.streams")
    made = streams.Feed

    def late(store: Any, events: Any, ledger: str, seq: int, tables: Any, as_of_seq: int) -> Any:
        return made(store, events, ledger, seq + bool(tables and seq), tables, as_of_seq)

    streams.Feed = late


def hold_forgotten() -> None:
    """One in three erasures does not look at holds."""
    from itertools import count

    erasure: Any = import_module("storage.apply.erasure")
    contents_kept, calls = erasure.contents_kept, count()
    erasure.contents_kept = lambda *of: None if next(calls) % 3 == 0 else contents_kept(*of)


def context_outlives_document() -> None:
    """An erasure leaves the contexts of its revisions."""
    erasure: Any = import_module("storage.apply.erasure")
    erasure.ended_contexts = lambda *_: ()


def context_not_kept() -> None:
    """Holds and retention do not cover contexts."""
    erasure: Any = import_module("storage.apply.erasure")
    kept = erasure.contents_kept
    erasure.contents_kept = lambda *of: None if of[3].startswith("_stele_contexts@") else kept(*of)


def commit_called_a_conflict() -> None:
    """One in three commits of QLDB's clients is answered as a conflict, though it is done."""
    from itertools import count

    from node.qldb.errors import QldbError
    from node.qldb.session_api import SessionCommands

    write, calls = SessionCommands._write, count(1)

    async def writing(self: Any, *of: Any) -> None:
        await write(self, *of)
        if next(calls) % 3 == 0:
            raise QldbError("OccConflictException", "planted")

    SessionCommands._write = writing  # type: ignore[method-assign, assignment]


def revoked_token_counts() -> None:
    """Until it expires, for who has used it before."""
    from node.access.registry import Registry

    authenticated, known = Registry.authenticated, dict[str, Any]()

    def remembering(self: Any, token: str, *more: Any, **options: Any) -> Any:
        known[token] = authenticated(self, token, *more, **options) or known.get(token)
        return known[token]

    Registry.authenticated = remembering  # type: ignore[method-assign]


def import_forgets_a_document() -> None:
    """Transactions of QLDB lose the documents whose keys are 7."""
    imports: Any = import_module("node.api.v1.qldb_imports")
    operations = imports._operations

    async def forgetting(*of: Any) -> Any:
        return tuple(each for each in await operations(*of) if each.key != "7")

    imports._operations = forgetting


def approvals_forgotten() -> None:
    """One in three writes does without."""
    from itertools import count

    approved: Any = import_module("storage.apply.signature_checks")
    refusal, calls = approved._rule_refusal, count()
    approved._rule_refusal = lambda *of: None if next(calls) % 3 == 0 else refusal(*of)


def write_once_forgotten() -> None:
    """Every key counts as new."""
    declared: Any = import_module("storage.apply.declaration_checks")
    check = declared.check_revision
    declared.check_revision = lambda *of, is_first: check(*of, is_first=True)


def moved_ledger_takes_writes() -> None:
    """Only a pause stops them."""
    from storage.lifecycle import PERMITTED, PERMITTED_IN_MOVE

    PERMITTED_IN_MOVE["moved"] = PERMITTED["live"]


def quota_forgotten() -> None:
    """A full ledger takes writes."""
    for name in ("storage.apply.transact", "node.upkeep.quotas"):
        module: Any = import_module(name)
        module.quota_refusal = lambda *_: None


def chunks_forgotten() -> None:
    """The erasure of a file leaves its chunks."""
    files: Any = import_module("storage.attachments").StoredFiles
    parts_left = files.parts_left
    files.parts_left = lambda *of: [each for each in parts_left(*of) if not each.startswith("c.")]


def outcomes_in_order_of_arrival() -> None:
    """The lines for writes that came together are numbered as they end."""
    from node.api.v1.writes import _Lines

    add = _Lines.add

    def numbered(self: Any, index: int, response: Any) -> None:
        self.added = getattr(self, "added", -1) + 1
        add(self, self.added, response)

    _Lines.add = numbered  # type: ignore[method-assign]


def proof_of_first_version() -> None:
    """A write's response proves the document's first version."""
    from node.api.v1 import write_proofs

    members = write_proofs._members

    def of_first(prover: Any, made: Any, revision: Any, sent: Any) -> Any:
        first = write_proofs._revision(prover.view, made, 0)
        prover.place([first])
        return members(prover, made, revision, sent) | {"proof": prover.revision(made["table"], first)}

    write_proofs._members = of_first


def transaction_key_dropped() -> None:
    """An interactive transaction is committed without its idempotency key."""
    from msgspec.structs import replace

    from node.ledger.transaction import Transaction

    draft = Transaction.draft

    def without_key(self: Any, *arguments: Any) -> Any:
        return replace(draft(self, *arguments), idempotency_key=None, request_digest=b"")

    Transaction.draft = without_key  # type: ignore[method-assign, assignment]


def rollback_keeps_writes() -> None:
    """A rollback to a savepoint succeeds without undoing anything."""
    from node.ledger.transaction import Transaction

    Transaction.roll_back_to = lambda self, number: True  # type: ignore[method-assign]


def scan_lacks_last_document() -> None:
    """A page of a table's documents ends one too early."""
    from storage.view import View

    scan = View.scan

    def shortened(self: Any, *arguments: Any, **options: Any) -> Any:
        page = scan(self, *arguments, **options)
        return page._replace(revisions=page.revisions[:-1])

    View.scan = shortened  # type: ignore[method-assign]


def task_left_over() -> None:
    """Every strong read leaves a task behind that waits for ever."""
    import asyncio

    from node.ledger.reads import Reads

    strong, left = Reads.strong, []

    async def leaving(self: Any) -> None:
        left.append(asyncio.ensure_future(asyncio.Event().wait()))
        await strong(self)

    Reads.strong = leaving  # type: ignore[method-assign]


globals()[os.environ["PLANTED_BUG"]]()
