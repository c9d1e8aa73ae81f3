"""Descriptions of changes of tables, keys and access."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, NamedTuple

import msgspec

from stele.format.hold import Hold
from stele.format.names import OWN_LEDGERS
from stele.format.signed_write import Signature, Signed
from stele.verify import shape
from stele.verify.errors import VerificationError
from stele.verify.history import CATALOGUE
from stele.verify.key_history import KeyStatement
from stele.verify.note import split_note


class Change(NamedTuple):
    """What a revision changes, the reason if one was given, and the keys that have signed the change."""

    what: str
    reason: str = ""
    signers: tuple[str, ...] = ()


class _Rule(msgspec.Struct, frozen=True):
    operation: str
    required: int
    approvers: tuple[str, ...]


class _Approvals(msgspec.Struct, frozen=True):
    rules: tuple[_Rule, ...] = ()
    signed: Signed | None = None


class _Table(msgspec.Struct, frozen=True):
    """A table's document in the catalogue."""

    state: str = "dropped"
    indexes: tuple[dict[str, Any], ...] = ()
    retention: dict[str, Any] | None = None
    approvals: _Approvals = _Approvals()
    holds: tuple[Hold, ...] = ()
    released_by: tuple[Signature, ...] = ()
    undropped_seq: int | None = None


class _Token(msgspec.Struct, frozen=True):
    principal: str
    expires_at: str
    revoked: bool = False


class _Statement(msgspec.Struct, frozen=True):
    statement: str


class _Recovery(msgspec.Struct, frozen=True):
    """A document in the table `recoveries` of `$system`."""

    node: str
    lost: tuple[str, ...]
    reason: str


_decode_table = msgspec.json.Decoder(_Table).decode
_decode_token = msgspec.json.Decoder(_Token).decode
_decode_statement = msgspec.json.Decoder(_Statement).decode
_decode_recovery = msgspec.json.Decoder(_Recovery).decode


class Changes:
    """Describes the changes in one journal, in its order."""

    def __init__(self, ledger: str) -> None:
        self._is_own = ledger in OWN_LEDGERS
        """Whether it is one of the cluster's own ledgers, which have its keys, tokens and grants."""
        self._tables: dict[str, _Table] = {}
        self.key_names: set[str] = set()
        """The names of all keys in statements so far."""

    def describe(self, revision: shape.Revision) -> Change | None:
        """The change that a revision makes to tables, keys or access; None for any other one."""
        leaf, data = revision.leaf, revision.data
        if not self._is_own:
            if leaf.table == CATALOGUE and isinstance(data, msgspec.Raw):
                return self._of_table(leaf.key, data)
            return None
        match leaf.table.partition("@")[0]:
            case "keys" if isinstance(data, msgspec.Raw):
                statement = _parsed(data)
                self.key_names.update(() if statement is None else [key.name for key in statement.keys])
                return Change(_of_keys(statement))
            case "tokens" if isinstance(data, msgspec.Raw):
                token = _decode_token(data)
                state = "revoked" if token.revoked else f"created, valid until {token.expires_at[:10]}"
                return Change(f"token {leaf.key} of {token.principal} {state}")
            case "tokens":
                return Change(f"token {leaf.key} {'changed' if leaf.version else 'created'}")
            case "grants":
                principal, role, *scope = leaf.key.split(":")
                where = "the cluster" if not scope else f"ledger {scope[0]}"
                where += f", table {scope[1]}" if len(scope) > 1 else ""
                verb = "granted to" if leaf.op == "put" else "taken from"
                return Change(f"role {role} on {where} {verb} {principal}")
            case "settings":
                return Change("access control turned on")
        return None

    def _of_table(self, name: str, document: msgspec.Raw) -> Change | None:
        before = self._tables.get(name, _Table())
        now = self._tables[name] = _decode_table(document)
        if now.state != before.state:
            is_restored = now.undropped_seq != before.undropped_seq and now.undropped_seq is not None
            verb = "dropped" if now.state == "dropped" else "restored" if is_restored else "created"
            return Change(f"table {name}: {verb}")
        if now.retention != before.retention:
            return Change(f"table {name}: {_of_retention(now.retention or {})}")
        if now.approvals != before.approvals:
            signed = now.approvals.signed
            signers = () if signed is None else tuple([each.key for each in signed.signatures])
            return Change(f"table {name}: {_of_rules(before.approvals, now.approvals)}", "", signers)
        for hold in now.holds:
            if hold not in before.holds:
                return Change(f"table {name}: hold {hold.id} placed on {_scope(hold)}", hold.reason)
        for hold in before.holds:
            if hold not in now.holds:
                signers = tuple([each.key for each in now.released_by])
                what = f"table {name}: hold {hold.id} on {_covered(hold)} released"
                if hold.release_quorum and not signers:
                    what += "; the signatures were not recorded"
                return Change(what, hold.reason, signers)
        old, new = ({str(each.get("name")) for each in side.indexes} for side in (before, now))
        changed = [f"index {each} created" for each in sorted(new - old)]
        changed += [f"index {each} dropped" for each in sorted(old - new)]
        return Change(f"table {name}: {', '.join(changed)}") if changed else None


def describe_recovery(block: shape.Block) -> Change | None:
    """The recovery (`steled recover`) that a block of `$system` records; None for any other block."""
    documents = {each.leaf.table.partition("@")[0]: each for each in block.revisions}
    recorded, key = documents.get("recoveries"), documents.get("keys")
    if recorded is None:
        return None
    what, reason = f"recovery {recorded.leaf.key}, whose contents are not shown", ""
    if isinstance(recorded.data, msgspec.Raw):
        found = _decode_recovery(recorded.data)
        what = f"node {found.node} became the only member; lost members: {', '.join(found.lost) or 'none'}"
        reason = found.reason
    if key is not None and isinstance(key.data, msgspec.Raw):
        what += f"; {_of_keys(_parsed(key.data))}, without a signature of the former key"
    return Change(what, reason)


def listed(keys: Iterable[str]) -> str:
    """Verifier keys in full: anybody can make a key with the same name, and with the same id of 32 bits."""
    return ", ".join(keys)


def _of_rules(before: _Approvals, now: _Approvals) -> str:
    """Describe the approval rules that differ; those that demand the same of several operations as one."""
    operations: dict[str, list[str]] = {}
    for each in now.rules:
        if each not in before.rules:
            demanded = f"{each.required} of {listed(each.approvers)}"
            operations.setdefault(demanded, []).append(each.operation)
    kept = {each.operation for each in now.rules}
    removed = [each.operation for each in before.rules if each.operation not in kept]
    if removed:
        operations["no approvals any more"] = removed
    return "; ".join(
        f"{' and '.join(names)} {'needs' if len(names) == 1 else 'need'} {demanded}"
        for demanded, names in operations.items()
    )


def _of_retention(rules: dict[str, Any]) -> str:
    after = rules.get("erase_after_days")
    erased = "not erased by age" if after is None else f"erased after {after} days without a change"
    return f"contents are kept {rules.get('keep_days')} days, and {erased}"


def _covered(hold: Hold) -> str:
    what = "the whole table" if hold.table_id is None else f"the dropped table {hold.table_id}"
    if hold.key is not None:
        what = f"document {hold.key!r}"
    if hold.prefix is not None:
        what = f"keys that begin with {hold.prefix!r}"
    return what


def _scope(hold: Hold) -> str:
    what = _covered(hold)
    if hold.release_quorum:
        what += f"; {hold.release_quorum} of {listed(hold.release_keys)} must sign its release"
    return what


def _parsed(document: msgspec.Raw) -> KeyStatement | None:
    """The statement in a document of the table `keys`; None if it is invalid."""
    try:
        return KeyStatement.parse(split_note(_decode_statement(document).statement)[0])
    except VerificationError:
        return None


def _of_keys(statement: KeyStatement | None) -> str:
    """Describe a signed statement about the keys of the log or of a replica."""
    if statement is None:
        return "an invalid statement about keys, without effect"
    if statement.node_id is None:
        return f"key of the log {statement.action} to {listed(map(str, statement.keys))}"
    if statement.action == "retire":
        return f"keys of replica {statement.node_id} retired"
    return f"key of replica {statement.node_id} set to {listed(map(str, statement.keys))}"
