"""Approval requests: commands that wait for signatures. Replicated, but not part of the journal."""

from __future__ import annotations

import hashlib
from typing import NamedTuple

import msgspec

from stele.format.signed_write import ApprovalRule, Approvals, Signature, SignerKey, lacking
from stele.rules.changes import rules_to_agree
from storage.commands import ChangeApprovals, Erase, SetApprovals, Transact
from storage.versions.legacy import waived_for

Wanted = Transact | Erase | SetApprovals | ChangeApprovals
"""A command that can wait for approvals.

A transaction must have exactly one operation, and an erasure must list its versions.
"""

_NONCE_PREFIX_LENGTH = 32


class _Statement(msgspec.Struct, frozen=True):
    since: int | None = None
    nonce: str | None = None


_decode_statement = msgspec.json.Decoder(_Statement).decode


class ApprovalRequest(msgspec.Struct, array_like=True, frozen=True):
    """A pending command. Approvers sign `statement`.

    `version` is the one that a write would create; `expires_at` is in microseconds since the epoch.
    """

    wanted: Wanted
    table_id: str
    version: int
    statement: bytes
    expires_at: int
    signatures: tuple[Signature, ...] = ()

    @property
    def id(self) -> bytes:
        """The id of the request, and later of its transaction."""
        return self.wanted.tx

    @property
    def since(self) -> int | None:
        """If the request changes approval rules: the number of the block that set the old rules."""
        return _decode_statement(self.statement).since

    @property
    def nonce(self) -> str | None:
        """The nonce that binds signatures to this request; None if an older release made the request."""
        return _decode_statement(self.statement).nonce


class Pending(NamedTuple):
    """The in-memory summary of a request that waits for approvals.

    For a write, `key` is the document's key, and `basis` the version that it would create. Otherwise `key` is
    None. For a change of approval rules, `basis` is the number of the block that set the old rules.
    """

    by: str
    expires_at: int
    table: str
    table_id: str
    key: str | None
    basis: int | None
    nonce: str | None
    statement_hash: bytes


def pending(request: ApprovalRequest) -> Pending:
    """Build the in-memory summary of an approval request, which omits the proposed contents."""
    wanted = request.wanted
    key, basis = None, request.since
    if isinstance(wanted, Transact):
        key, basis = wanted.operations[0].key, request.version
    stated = hashlib.sha256(request.statement).digest()
    table = table_of(wanted)
    return Pending(wanted.by, request.expires_at, table, request.table_id, key, basis, request.nonce, stated)


def table_of(wanted: Wanted) -> str:
    """The name of the table that the command changes."""
    return wanted.operations[0].table if isinstance(wanted, Transact) else wanted.table


def missing(approvals: Approvals | None, request: ApprovalRequest) -> int:
    """The number of signatures that a request still needs under these rules."""
    signers = [SignerKey.parse(each.key) for each in request.signatures]
    return max([lacking(rule, signers) for rule in demanded(approvals, request.wanted)], default=0)


def demanded(approvals: Approvals | None, wanted: Wanted) -> tuple[ApprovalRule, ...]:
    """The table's rules whose approvers must sign the command."""
    rules = () if approvals is None else approvals.rules
    if isinstance(wanted, SetApprovals):
        return rules_to_agree(rules, wanted.rules, waived_for(wanted))
    operation = "erase" if isinstance(wanted, Erase) else wanted.operations[0].op
    return tuple([rule for rule in rules if rule.operation == operation])


encode_request = msgspec.msgpack.Encoder().encode
decode_request = msgspec.msgpack.Decoder(ApprovalRequest).decode


def nonce_prefix(copy_id: str | None) -> str:
    """The prefix of the nonces of all approval requests in one copy of a ledger: "r" and a hash.

    Completed requests are deleted, so a node that checks a snapshot recognizes their signatures only by this
    prefix. Signatures replayed from another copy or from part of a transaction cannot have it. Another copy's
    requests have a different hash. Copy ids and transaction nonces are hex, so they never begin with "r".
    """
    digest = hashlib.sha256(b"request " + (copy_id or "").encode()).hexdigest()
    return f"r{digest[:_NONCE_PREFIX_LENGTH]}"
