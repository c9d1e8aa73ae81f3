"""The asynchronous client."""

from __future__ import annotations

import re
import ssl
from collections.abc import Iterable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from datetime import UTC, datetime
from types import TracebackType
from typing import Literal

import msgspec

from stele.client.admin.access_control import AccessControl
from stele.client.admin.database_copy import DatabaseCopy, open_copy
from stele.client.encoding import encode_json
from stele.client.errors import Invalid, LedgerReplaced, NotFound
from stele.client.ledger import Ledger
from stele.client.limits import STATUS_TIMEOUT_S, TIMEOUT_S_DEFAULT
from stele.client.transport.credentials import TokenSource, checked_token
from stele.client.transport.http import Request, Transport, path_segment, routed_to
from stele.client.trust.key_changes import follow_keys, proved_former_keys
from stele.client.trust.memory import CheckpointMemory, InProcessMemory
from stele.client.trust.policy import TrustPolicy, is_key_of
from stele.format.note import SigningKey
from stele.verify.policy import FormerKeys
from stele.verify.policy import TrustPolicy as Policy
from stele.wire.cluster import (
    ArchivePosition,
    ArchiverInfo,
    ClusterKeys,
    ClusterStatus,
    DatabaseFile,
    JobKind,
    JournalComparison,
    JournalEnd,
    MemberInfo,
    Readiness,
    ServerVersion,
    Transferred,
)
from stele.wire.ledgers import LedgerInfo, LedgerList, TimeCorrection
from stele.wire.retention import ExpiryResumed

_MEMBER_ID = re.compile("[A-Za-z0-9][A-Za-z0-9_.-]{0,62}")


class Client(AccessControl):
    """A cluster, through any of its nodes.

    `endpoints`: one or more of "http://host:port". `trust`: the keys whose signatures are accepted; if given,
    reads are verified. `memory`: stores the newest checkpoints seen, by default in the process. `timeout_s`:
    the deadline of a call including retries; streams have their own. `only_these`: send requests only to the
    given endpoints, not to nodes learned from the cluster; an endpoint may still forward them to the leader.
    `token`: an API or sign-in token, for a cluster with access control; or a function, plain or async, that
    returns the current one. It is called before each request, so it should keep a token until shortly before
    its expiry. `tls`: for a private certificate authority or a client certificate:
    `ssl.create_default_context(cafile="ca.pem")`. `typed`: return declared decimals and times as Decimal,
    date and datetime, and not as their stored texts. `batch_writes`: send writes together that arrive while
    another one is in flight. Each keeps its own outcome.

        async with Client(["http://127.0.0.1:7400"], trust=TrustPolicy(key)) as client:
            document = await client.ledger("cars").get("default", "VIN-1")
    """

    def __init__(
        self,
        endpoints: str | Sequence[str],
        *,
        token: str | TokenSource | None = None,
        tls: ssl.SSLContext | None = None,
        trust: TrustPolicy | Policy | None = None,
        memory: CheckpointMemory | None = None,
        timeout_s: float = TIMEOUT_S_DEFAULT,
        headers: Mapping[str, str] | None = None,
        only_these: bool = False,
        typed: bool = True,
        batch_writes: bool = True,
    ) -> None:
        addresses = endpoints.split(",") if isinstance(endpoints, str) else endpoints
        source = token if callable(token) else None
        if token is not None and source is None:
            headers = {**(headers or {}), "Authorization": f"Bearer {checked_token(token)}"}
        self._transport = Transport(
            addresses,
            timeout_s=timeout_s,
            headers=headers,
            tls=tls,
            learns=not only_these,
            token=source,
            batch_writes=batch_writes,
        )
        self._trust = None if trust is None else TrustPolicy.of(trust)
        self._memory = memory if memory is not None else InProcessMemory()
        self._written: dict[str, int] = {}
        self._typed = typed

    async def __aenter__(self) -> Client:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    async def close(self) -> None:
        """Close all connections, and end the streams of `changes`."""
        await self._transport.close()

    @property
    def endpoints(self) -> tuple[str, ...]:
        """The endpoints given, as URLs."""
        return self._transport.route.endpoints

    def ledger(self, name: str, *, signer: SigningKey | None = None) -> Ledger:
        """A ledger by name; sends nothing.

        With a `signer`, all writes are signed with its key. Raises Invalid for an invalid name.
        """
        return Ledger(
            self._transport, name, self._trust, self._memory, self._written, signer, typed=self._typed
        )

    async def create_ledger(
        self,
        name: str,
        *,
        deletion_protection: bool | None = None,
        quota_size_bytes: int | None = None,
        ledger_id: str | None = None,
    ) -> LedgerInfo:
        """Create a ledger, or change the given settings of an existing one.

        `quota_size_bytes` limits its contents and blocks together; 0 removes the limit. With `ledger_id`,
        only that ledger is changed, and none is created: raises NotFound and LedgerReplaced.
        """
        path = self.ledger(name).path
        settings = {"deletion_protection": deletion_protection, "quota_size_bytes": quota_size_bytes}
        body = {setting: value for setting, value in settings.items() if value is not None}
        query = None if ledger_id is None else {"ledger_id": ledger_id}
        request = Request("PUT", path, query, body=encode_json(body), once=bool(body))
        return (await self._transport.call(request)).decode(LedgerInfo)

    async def delete_ledger(self, name: str, *, ledger_id: str | None = None) -> None:
        """Delete a ledger with all its history.

        A new ledger that took the name meanwhile is not deleted. This client also forgets the ledger's
        checkpoints and key. Raises NotFound, and DeletionProtected while the ledger is protected.
        Raises LedgerReplaced if it has another id than `ledger_id`.
        """
        ledger = self.ledger(name)
        info = await ledger.info()
        request = Request("DELETE", ledger.path, {"ledger_id": ledger_id or info.id})
        try:
            (await self._transport.call(request)).check_empty()
        except (NotFound, LedgerReplaced) as error:
            if not error.may_have_happened:
                raise
        self._written.pop(name, None)
        # The server could name the key of another ledger, to have its checkpoint forgotten.
        is_own = is_key_of(name, info.verifier_key)
        self._memory.forget(self.endpoints, name, info.verifier_key if is_own else None)

    async def correct_time(self, name: str, *, reason: str) -> TimeCorrection:
        """Set a ledger's time back to the present, after a fast clock had advanced it.

        `name` may be "$system". `reason` is stored in the journal permanently. The clock of this machine must
        agree with the leader's. Raises Conflict when the time needs no correction, Invalid, NotFound.
        """
        body = encode_json({"reason": reason, "now": datetime.now(UTC).isoformat()})
        path = f"/v1/ledgers/{path_segment(name)}/time-corrections"
        answer = await self._transport.call(Request("POST", path, body=body, repeat=False))
        return answer.decode(TimeCorrection)

    async def ledgers(self) -> list[LedgerInfo]:
        """All ledgers of the cluster."""
        return (await self._transport.call(Request("GET", "/v1/ledgers"))).decode(LedgerList).ledgers

    async def cluster(
        self, *, consistency: Literal["strong", "snapshot"] = "snapshot", of: str | None = None
    ) -> ClusterStatus:
        """Members, leader, progress, zones and warnings, as seen by the node that answers.

        "strong" asks the leader, the only node that knows the progress of each member and what a failure
        would lose. Behind a proxy that routes by ledger, set `of` to a ledger's name to reach its cluster.
        """
        query = {"consistency": consistency}
        request = Request(
            "GET", "/v1/cluster", query, headers=routed_to(of), attempt_timeout_s=STATUS_TIMEOUT_S
        )
        return (await self._transport.call(request)).decode(ClusterStatus)

    async def metrics(self) -> str:
        """The metrics of the node that answers, in the text format of Prometheus."""
        return (await self._transport.call(Request("GET", "/metrics"))).body.decode()

    async def alarms(self) -> list[str]:
        """The active alarms of the node that answers.

        Raises Unavailable when it cannot serve.
        """
        return (await self.readiness()).alarms

    async def readiness(self) -> Readiness:
        """The active alarms of the node that answers, with their codes. Raises as `alarms`."""
        return (await self._transport.call(Request("GET", "/readyz", repeat=False))).decode(Readiness)

    async def server_version(self) -> str:
        """The version of the node that answers, such as "0.9.0"."""
        return (await self._transport.call(Request("GET", "/version"))).decode(ServerVersion).version

    async def resume_expiry(self) -> list[str]:
        """Resume expiry in all ledgers, after a restore, recovery or import has paused it. Idempotent.

        Restored data lacks any legal holds that were placed later, so place those holds again first. Returns
        the ledgers in which expiry was waiting. Raises Forbidden without the role admin on the cluster.
        """
        answer = await self._transport.call(Request("POST", "/v1/cluster/expiry/resume"))
        return answer.decode(ExpiryResumed).ledgers

    async def compare_journals(self, earlier: Iterable[JournalEnd] = ()) -> JournalComparison:
        """Return each journal's size and root, and whether the journals extend `earlier`.

        Pass the `journals` of a previous result as `earlier`.
        """
        body = encode_json({"journals": list(earlier)})
        request = Request("POST", "/v1/backup/comparison", body=body, only_reads=True)
        return (await self._transport.call(request)).decode(JournalComparison)

    async def register_archiver(self, destination: str, *, broken: str | None = None) -> ArchiverInfo:
        """Make the cluster keep its log for an archiver. `stele backup follow` builds on this. Idempotent.

        `broken` names a chain that has a gap, and begins another. Raises Conflict if another destination is
        registered.
        """
        body = encode_json({"destination": destination, "broken": broken})
        answer = await self._transport.call(Request("PUT", "/v1/backup/archiver", body=body))
        return answer.decode(ArchiverInfo)

    async def unregister_archiver(self) -> None:
        """End the archiver's registration, if there is one. A running archiver then stops."""
        await self._transport.call(Request("DELETE", "/v1/backup/archiver"))

    async def archive_segment(self, position: ArchivePosition) -> bytes:
        """Report what the archiver has stored, and return the next segment. Makes only one attempt."""
        body = msgspec.json.encode(position)
        request = Request("POST", "/v1/backup/segments", body=body, only_reads=True, repeat=False)
        return (await self._transport.call(request)).body

    async def report_job(self, kind: JobKind) -> None:
        """Tell a node that a job has stored its result, for `stele cluster check` and the alerts.

        Raises SteleError, also if the node's version takes no such report.
        """
        await self._transport.call(Request("POST", f"/v1/jobs/{kind}", only_reads=True))

    def copy_database(
        self, database: str = "", known: Iterable[DatabaseFile] = ()
    ) -> AbstractAsyncContextManager[DatabaseCopy]:
        """Stream the database files of the node that answers. `stele.backup` builds on this.

        For an incremental copy, pass an earlier copy's database id as `database`, and its files as `known`.
        Those files are omitted if the node has the same database.
        """
        return open_copy(self._transport, database, known)

    async def add_member(
        self, member_id: str, *, zone: str, raft: str, http: str, standby: bool = False
    ) -> MemberInfo:
        """Add a node as a learner. Idempotent for a member with the same addresses.

        `raft` and `http` ("host:port") are its addresses for the other members. Start the node with
        `join = true`. Raises Conflict for an id or address that is or was in use, and for too many members.

        A `standby` is never promoted. A learner that is added again with `standby` becomes one, permanently.
        """
        body = encode_json({"id": member_id, "zone": zone, "raft": raft, "http": http, "standby": standby})
        answer = await self._transport.call(Request("POST", "/v1/cluster/members", body=body))
        return answer.decode(MemberInfo)

    async def promote_member(self, member_id: str) -> MemberInfo:
        """Promote a learner to voter. Idempotent.

        Raises Conflict for a standby and while it has not caught up, NotFound when there is no such member.
        """
        answer = await self._transport.call(Request("POST", f"{_member_path(member_id)}/promote"))
        return answer.decode(MemberInfo)

    async def remove_member(self, member_id: str) -> None:
        """Remove a member from the cluster. Its id can never be used again.

        Raises NotFound when there is no such member (any more), Conflict when it is the last voter or too
        few of the others are reachable.
        """
        try:
            (await self._transport.call(Request("DELETE", _member_path(member_id)))).check_empty()
        except NotFound as error:
            removed = error.slug == "member-removed"
            if not (removed and error.may_have_happened):
                raise

    async def keys(self, *, of: str | None = None) -> ClusterKeys:
        """The public keys of the log and of the replicas.

        They are as the cluster states them, unverified. `of` is as for `cluster`.
        """
        request = Request("GET", "/v1/cluster/keys", headers=routed_to(of))
        return (await self._transport.call(request)).decode(ClusterKeys)

    async def follow_policy(self, policy: Policy, *, usable: bool = False) -> Policy:
        """Update a trust policy to the cluster's present keys, and remember the result.

        Follows key changes only as far as the policy's own quorum proves them. Raises VerificationFailed.
        With `usable`, it also raises that error if the policy stays unchanged but cannot be met, because a
        recovery has left too few of the policy's replicas.
        """
        return await follow_keys(self._transport, policy, self._memory, usable=usable)

    async def former_keys(self, policy: Policy) -> tuple[FormerKeys, ...]:
        """Return the keys retired by routine rotation, for `Policy.former`. `policy` must be up to date.

        Raises Unavailable until the policy's quorum has cosigned the last change, and VerificationFailed.
        """
        return await proved_former_keys(self._transport, policy)

    async def transfer_leadership(self, target: str | None = None) -> str:
        """Transfer leadership to `target`, by default the most up-to-date node.

        Returns the new leader. Raises Invalid for a node that does not exist, Unavailable when no node took
        over in time.
        """
        body = {} if target is None else {"target": target}
        request = Request("POST", "/v1/cluster/transfer", body=encode_json(body), repeat=False)
        return (await self._transport.call(request)).decode(Transferred).leader


def _member_path(member_id: str) -> str:
    """The API path of a member. Raises Invalid for a malformed id."""
    if not _MEMBER_ID.fullmatch(member_id):
        raise Invalid(f"{member_id!r} is not the id of a node")
    return f"/v1/cluster/members/{member_id}"
