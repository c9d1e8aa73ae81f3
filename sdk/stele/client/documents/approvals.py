"""Approvals: the rules that require them, and pending requests."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from typing import Any, Literal

from msgspec import UNSET, UnsetType

from stele.client.documents.signed_writes import SignedWrites, canonical
from stele.client.encoding import encode_json
from stele.client.errors import Conflict, Invalid, SteleError, VerificationFailed
from stele.client.models import Approval, ApprovalList, ApprovalRules, Delete, Json, Key, Put, RevisionPage
from stele.client.session import LedgerSession, name_and_id
from stele.client.times import time_text
from stele.client.transport.http import Request, path_segment
from stele.common.observer import Warn, log_warning
from stele.format.block import commitment
from stele.format.erasure import version_ranges
from stele.format.limits import SALT_SIZE_BYTES
from stele.format.names import table_name
from stele.format.note import SigningKey
from stele.format.signed_write import (
    ApprovalRule,
    erasure_statement,
    refusal_statement,
    rules_statement,
    write_statement,
)
from stele.format.signing import sign_statement
from stele.wire.transactions import ApprovalState

_is_salt = re.compile(f"[0-9a-f]{{{2 * SALT_SIZE_BYTES}}}").fullmatch
_is_of_request = re.compile("r[0-9a-f]{64}").fullmatch
"""Matches the nonce of an approval request. A signature with another nonce, such as a ledger's copy id or a
transaction's nonce, would be accepted by replicas without any request.
"""

VALIDITY_MAX = timedelta(days=91)
"""A request expires within 90 days; one more allows for clocks that differ."""


class Approvals:
    """Setting approval rules, and requesting, granting and refusing approvals."""

    def __init__(self, session: LedgerSession, signing: SignedWrites) -> None:
        self._session, self._signing = session, signing

    async def approval_rules(self, table: str, *, verify: bool | None = None) -> ApprovalRules:
        """The approval rules of a table: which operations need whose signatures.

        `verify` is on by default if the client has a trust policy, and proves them. Raises NotFound,
        VerificationFailed.
        """
        if self._session.should_verify(verify):
            proven = await self._signing.proved_state(table)
            present = proven.approvals
            return ApprovalRules(
                ledger_id=(await self._session.guard()).ledger_id,
                table_id=proven.table or "",
                since=None if present is None else present.since,
                rules=() if present is None else present.rules,
                read_seq=proven.checkpoint.size - 1,
                erase_after_days=None if proven.retention is None else proven.retention.erase_after_days,
            )
        return await self._session.fetch(
            Request("GET", self._session.table_path(table) + "/approval-rules"), ApprovalRules
        )

    async def set_approval_rules(
        self,
        table: str,
        rules: Sequence[ApprovalRule],
        *,
        since: int | UnsetType | None = UNSET,
        expires_in_s: int | None = None,
    ) -> Approval | None:
        """Replace all approval rules of a table.

        Changing or removing a rule needs the approvals that this rule demands. The change is then pending,
        and its request is returned. To detect concurrent changes, pass the `since` field of the rules that
        you read: ConditionFailed is raised if those rules were replaced.

        With a policy, the new rules are proved, because a compromised leader could name other keys. Raises
        VerificationFailed, Conflict, NotFound.
        """
        wanted = {"rules": rules, **({} if isinstance(since, UnsetType) else {"since": since})}
        table, query = name_and_id(table)
        request = Request(
            "PUT",
            self._session.table_path(table) + "/approval-rules",
            query,
            body=encode_json(wanted),
            once=True,
        )
        try:
            await self._session.fetch(request, ApprovalRules)
        except Conflict as error:
            if error.slug != "approval-required":
                raise
            if self._session.trust is not None:
                present = await self.approval_rules(table)
                if not present.rules or since not in (UNSET, present.since):
                    raise VerificationFailed(
                        f"the server demands approvals, but table {table!r} has no rules, or others than "
                        "were read: nothing was set. Find out who has changed them"
                    ) from error
            return await self._request({"op": "rules", "table": table, **wanted}, expires_in_s)
        if self._session.trust is not None:
            found = await self.approval_rules(table)
            if found.rules != tuple(rules):
                raise VerificationFailed(
                    f"table {table!r} has other approval rules than were sent, since block {found.since}: "
                    "compare their keys, and find out who has changed them"
                )
        return None

    async def request_put(
        self, table: str, key: Key, data: Json, *, expires_in_s: int | None = None
    ) -> Approval:
        """Request approval to write a document.

        The last required signature commits the write. The request expires after `expires_in_s`, by default a
        week. Raises NotFound, and Conflict also when no approvals are needed.
        """
        return await self._request(Put(table, key, data), expires_in_s)

    async def request_delete(self, table: str, key: Key, *, expires_in_s: int | None = None) -> Approval:
        """Request approval to delete a document. See `request_put`."""
        return await self._request(Delete(table, key), expires_in_s)

    async def request_erasure(
        self,
        table: str,
        key: Key,
        versions: Sequence[int] | Literal["all"] = "all",
        *,
        reason: str,
        expires_in_s: int | None = None,
    ) -> Approval:
        """Request approval to erase versions of a document, by default all. See `request_put`."""
        wanted = {"op": "erase", "table": table, "key": key, "versions": versions, "reason": reason}
        return await self._request(wanted, expires_in_s)

    async def _request(self, wanted: Put | Delete | dict[str, Any], expires_in_s: int | None) -> Approval:
        body = wanted if isinstance(wanted, dict) else _members(wanted)
        if expires_in_s is not None:
            body = {**body, "expires_in_s": expires_in_s}
        request = Request(
            "POST", self._session.path + "/approvals", body=encode_json({"wanted": body}), repeat=False
        )
        return await self._session.fetch(request, Approval)

    async def approvals(self) -> list[Approval]:
        """List requests that wait for approval: the client's own, and those in tables that it may read."""
        return (await self.approval_list()).approvals

    async def approval_list(self) -> ApprovalList:
        """Like `approvals`. The result's `partial` says whether the client's roles may hide requests."""
        return await self._session.get("/approvals", ApprovalList)

    async def approval(self, id: str) -> Approval:
        """Fetch an approval request. Once it has ended, the method `transaction` returns its outcome.

        Raises NotFound, and VerificationFailed if the server returns a request with a different id.
        """
        found = await self._session.get(f"/approvals/{path_segment(id)}", Approval)
        if found.id != id:
            raise VerificationFailed(f"the server shows request {found.id!r} instead of {id}")
        return found

    async def approve(
        self, approval: Approval, key: SigningKey, *, warn: Warn = log_warning
    ) -> ApprovalState:
        """Sign an approval request. The last required signature carries it out.

        The signed statement is computed here from what the request shows, so a server cannot obtain a
        signature for anything else. With a trust policy, the document's current version is verified first;
        for a change of rules, the current rules are. Raises VerificationFailed, Conflict and NotFound. Raises
        Invalid if a put request lacks its document, as in long listings: fetch the request with `approval`.

        An erasure covers only the versions in its request. `warn` reports later, readable versions.
        """
        statement = statement_of(approval)
        shown = table_name(approval.table_id), approval.ledger_id, approval.statement
        if shown != (approval.table, await self._session.ledger_id(), statement.decode()):
            raise VerificationFailed("the server asks to sign something other than what it shows")
        _check_validity(approval)
        if self._session.trust is not None:
            await (self._check_rules if approval.op == "rules" else self._check_version)(approval)
        body = encode_json(await asyncio.to_thread(sign_statement, statement, key))
        request = Request(
            "POST", f"{self._session.path}/approvals/{path_segment(approval.id)}/signatures", body=body
        )
        state = await self._session.fetch(request, ApprovalState)
        if state.seq is not None:
            self._session.note_written(state.seq)
        if approval.op == "erase":
            await self._warn_of_later_versions(approval, warn)
        return state

    async def _warn_of_later_versions(self, erasure: Approval, warn: Warn) -> None:
        last = max((last for _, last in erasure.versions), default=-1)
        path = self._session.document_path(erasure.table, erasure.key or "") + "/history"
        try:
            page = await self._session.fetch(Request("GET", path), RevisionPage)
        except SteleError as error:  # The signature has been accepted, so the call must not fail.
            warn(f"any versions of {erasure.key!r} after {last} are not erased; cannot list them: {error}")
            return
        later = [each for each in page.revisions if each.version > last]
        kept = version_ranges(sorted(each.version for each in later if each.data is not None))
        named = [str(first) if first == end else f"{first}-{end}" for first, end in kept]
        if page.next is not None and len(later) == len(page.revisions):
            named.append(f"possibly others after {last}")
        if named:
            warn(
                f"the request does not cover these later versions of {erasure.key!r}, which stay readable: "
                f"{', '.join(named)}. To erase them, make another request"
            )

    async def _check_version(self, approval: Approval) -> None:
        """Raise VerificationFailed if a request erases a future version, or writes beyond the next one.

        A node could otherwise keep the signature, and use it after changes that the approver has not seen.
        """
        table_id, following, _ = await self._signing.next_version(approval.table, approval.key or "")
        _check_table(approval, table_id)
        # Only the statement of an erasure covers `versions`.
        erased = [last + 1 for _, last in approval.versions] if approval.op == "erase" else []
        if max(erased, default=approval.version or 0) > following:
            raise VerificationFailed(
                f"the server asks to approve a later version of {approval.key!r} than {following}, the next"
            )

    async def _check_rules(self, approval: Approval) -> None:
        """Raise VerificationFailed if a request claims to replace approval rules newer than the current.

        A dishonest node could otherwise keep the approver's signature until the rules change, and then use it
        to overwrite rules that the approver has never seen.
        """
        present = await self.approval_rules(approval.table)
        _check_table(approval, present.table_id)
        if approval.since is not None and approval.since > (-1 if present.since is None else present.since):
            raise VerificationFailed(
                f"the server asks to replace approval rules of {approval.table!r} that are later than the "
                f"present ones: of block {approval.since}, not {present.since}"
            )

    async def refuse(self, approval: Approval, key: SigningKey, *, reason: str) -> ApprovalState:
        """Refuse a request as one of its approvers, which ends it.

        Raises Conflict, NotFound.
        """
        statement = refusal_statement(await self._session.ledger_id(), approval.id, reason)
        signature = await asyncio.to_thread(sign_statement, statement, key)
        body = encode_json({"reason": reason, "signature": signature})
        request = Request(
            "POST",
            f"{self._session.path}/approvals/{path_segment(approval.id)}/refusal",
            body=body,
            repeat=False,
        )
        return await self._session.fetch(request, ApprovalState)

    async def withdraw(self, id: str) -> None:
        """Withdraw one's own request. Raises NotFound, Forbidden."""
        request = Request("DELETE", f"{self._session.path}/approvals/{path_segment(id)}", repeat=False)
        (await self._session.call(request)).check_empty()


def _check_table(approval: Approval, table_id: str) -> None:
    if approval.table_id != table_id:
        raise VerificationFailed(
            f"the server asks to approve a change of {approval.table_id}, not {table_id}"
        )


def _check_validity(approval: Approval) -> None:
    """Check that an approver's signature cannot outlive the approval request.

    Raises VerificationFailed unless the nonce binds it to the request, which expires within VALIDITY_MAX.
    """
    if not _is_of_request(approval.nonce or ""):
        raise VerificationFailed(
            "signatures for this request would stay valid after it has ended: make a new one once all nodes "
            "of the cluster are upgraded. If they are, this node may be compromised"
        )
    if time_text(approval.expires) > time_text(datetime.now(UTC) + VALIDITY_MAX):
        raise VerificationFailed(
            f"signatures for this request would be valid until {approval.expires}, longer than any request: "
            "compare the clocks of this machine and the cluster, and make a new one"
        )


def statement_of(approval: Approval) -> bytes:
    """The statement that approvers sign, covering everything the request shows.

    Raises Invalid and VerificationFailed if it could cover a document that the request does not show.
    """
    ledger, table, expires, nonce = approval.ledger_id, approval.table_id, approval.expires, approval.nonce
    key = approval.key or ""
    if approval.op != "erase" and approval.reason is not None:
        raise VerificationFailed(f"request {approval.id} shows a reason, which only an erasure has")
    if approval.op == "rules":
        return rules_statement(ledger, table, approval.since, approval.rules, expires, nonce)
    if approval.op == "erase":
        return erasure_statement(ledger, table, key, approval.versions, approval.reason or "", expires, nonce)
    if approval.op == "put" and approval.data is None:
        raise Invalid(
            f"request {approval.id} lacks its document: get it by its id with the role reader, and read it "
            "before signing"
        )
    if not _is_salt(approval.salt or ""):  # A longer one could contain the document.
        raise VerificationFailed(f"the salt of request {approval.id} is not {SALT_SIZE_BYTES} bytes in hex")
    payload = canonical(approval.data or {}) if approval.op == "put" else b""
    committed = commitment(bytes.fromhex(approval.salt or ""), payload).hex()
    return write_statement(ledger, table, key, approval.version or 0, approval.op, committed, expires, nonce)


def _members(operation: Put | Delete) -> dict[str, Any]:
    made: dict[str, Any] = {"table": operation.table, "key": operation.key}
    if isinstance(operation, Delete):
        return {"op": "delete", **made}
    return {"op": "put", **made, "data": operation.data}
