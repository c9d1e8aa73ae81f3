"""Requests about one ledger, and the check of its checkpoints."""

from __future__ import annotations

import asyncio
import logging
import re
import uuid
from collections.abc import Awaitable, Callable, Iterator
from copy import copy
from dataclasses import replace
from typing import Literal, NamedTuple, TypeVar

import msgspec

from stele.client.documents.outside_writes import note_request
from stele.client.errors import (
    Conflict,
    Invalid,
    LedgerReplaced,
    NotFound,
    NotTrusted,
    Rollback,
    ServerFailed,
    SteleError,
    Unavailable,
    VerificationFailed,
)
from stele.client.limits import (
    FOLLOW_KEYS_PAUSE_S,
    FOLLOW_KEYS_TIMEOUT_S,
    IDEMPOTENCY_KEY_DAYS,
    RETRY_WAIT_INITIAL_S,
)
from stele.client.models import Members
from stele.client.proofs.authors import CONTEXT_HEADER, context_header
from stele.client.transport.http import LEDGER_ID, Request, Transport, path_segment, routed_to
from stele.client.transport.response import Answer
from stele.client.trust.key_changes import (
    NOT_COSIGNED,
    follow_keys,
    lacks_signatures,
    names_unknown_cosigners,
    why_not_followed,
)
from stele.client.trust.majority import AWAITED_MAJORITY, MajorityMissing, with_majority
from stele.client.trust.memory import CheckpointMemory, Remembered
from stele.client.trust.policy import Guard, TrustPolicy, cluster_of, forget_hint, is_key_of
from stele.format.errors import InvalidName
from stele.format.expiring_key import expiring_key
from stele.format.names import check_document_key, check_ledger_name, check_table_name, table_name
from stele.format.note import SigningKey
from stele.rules.table import TableEntry
from stele.verify import shape
from stele.verify.errors import VerificationError
from stele.verify.merkle import leaf_hash, verify_inclusion
from stele.wire.access import Whoami
from stele.wire.journal import Consistency, Inclusion
from stele.wire.ledgers import LedgerInfo

T = TypeVar("T")

_logger = logging.getLogger("stele.client")


_idempotency_key = re.compile("[!-~]{1,255}")
_SWITCH_S = 5.0
"""How long to retry failed verification during a ledger's move, when a proxy may reach either cluster."""
_ENTRY_LENGTH_SIZE_BYTES = 2
"""The length before an entry (C2SP tlog-tiles)."""


class _Genesis(msgspec.Struct):
    ledger: str


_decoder = msgspec.json.Decoder(_Genesis)


def idempotency_key_of(given: str | uuid.UUID | None, *, expires: bool = True) -> str:
    """The idempotency key of a write; by default a random one, which expires if `expires` is set.

    Raises Invalid for a malformed key.
    """
    if given is None:
        name = str(uuid.uuid4())
        return expiring_key(name, IDEMPOTENCY_KEY_DAYS) if expires else name
    if isinstance(given, uuid.UUID):
        return str(given)
    if not isinstance(given, str):
        raise Invalid(f"an idempotency key is a str or a UUID, not {type(given).__name__}")
    if not _idempotency_key.fullmatch(given):
        raise Invalid(
            f"an idempotency key has 1 to 255 visible ASCII characters and no spaces, not {given[:80]!r}"
        )
    return given


def name_and_id(table: str) -> tuple[str, dict[str, str]]:
    """The name of a table given by its name or id, and the query parameter for the id, if given."""
    name = table_name(table)
    return name, {} if table == name else {"table_id": table}


def table_path(base: str, table: str) -> str:
    """The path of a table under the path of a ledger or transaction. Raises Invalid."""
    try:
        return f"{base}/tables/{check_table_name(table)}"
    except InvalidName as error:
        raise Invalid(str(error)) from error


def document_path(base: str, table: str, key: str) -> str:
    """The URL path of a document under the path of a ledger or transaction. Raises Invalid."""
    if not isinstance(key, str):
        raise Invalid(f"a document's key is a str or a UUID, not {type(key).__name__}")
    # Also checked here because a proxy may resolve "." and ".." as path segments.
    try:
        segment = path_segment(check_document_key(key))
    except InvalidName as error:
        raise Invalid(str(error)) from error
    return f"{table_path(base, table)}/documents/{segment}"


class LedgerCopy(NamedTuple):
    """Identifies one copy of a ledger, so that a signature is valid only in that copy.

    `copy_id` is None unless the ledger was imported or recovered.
    """

    ledger_id: str
    copy_id: str | None


class LedgerSession:
    """The state that all parts of a Ledger share. Sends their requests and checks checkpoints."""

    def __init__(
        self,
        transport: Transport,
        name: str,
        trust: TrustPolicy | None,
        memory: CheckpointMemory,
        written: dict[str, int],
        signer: SigningKey | None = None,
        typed: bool = True,
    ) -> None:
        """Set up the session without sending a request. Raises Invalid for an invalid name.

        `written`: the newest block that the server has acknowledged to this client, by ledger.
        """
        try:
            self.name = check_ledger_name(name)
        except InvalidName as error:
            raise Invalid(str(error)) from error
        self.transport = transport
        self.trust = trust
        self.verifies = trust is not None
        self._may_move = trust is not None and bool(trust.choices)
        self._switched_by_s = 0.0
        self.signer = signer
        self.typed = typed
        self.memory = memory
        self._known_guard: Guard | None = None
        self.written = written
        self.table_entries: dict[str, TableEntry] = {}
        """The last proved catalogue entry of each table, by name (proofs/index_ranges.py)."""
        self.pinned_id: str | None = None
        self.is_importing = False
        """Whether this client has begun or resumed a QLDB import, so that requests carry Stele-Import."""

        self._known_copy: LedgerCopy | None = None
        self.context_header: str | None = None
        self.path = f"/v1/ledgers/{name}"

    def with_context(self, context: Members | None) -> LedgerSession:
        other = copy(self)
        other.context_header = None if context is None else context_header(context)
        return other

    def should_verify(self, verify: bool | None) -> bool:
        return self.verifies if verify is None else verify

    async def info(self) -> LedgerInfo:
        """The ledger's size, id and verifier key, unverified. Raises NotFound."""
        return await self.get("", LedgerInfo)

    async def whoami(self) -> Whoami:
        """The principal and its grants in the cluster that has this ledger."""
        request = Request("GET", "/v1/access/whoami", headers=routed_to(self.name))
        return (await self.transport.call(request)).decode(Whoami)

    async def ledger_id(self) -> str:
        """The ledger's id in hex, for signed statements.

        With a policy it is proved, so that a server cannot obtain signatures for another ledger. Raises
        VerificationFailed.
        """
        if self.trust is None:
            return self.pinned_id or (await self.info()).id
        if not (await self.guard()).id_is_proved:
            await self.with_quorum(self._prove_id)
        return (await self.guard()).ledger_id

    async def copy(self) -> LedgerCopy:
        """Return the ledger's id and its copy id, which changes with each import or recovery.

        The copy id is never proved. With a trust policy the ids are cached, because a recovery requires a
        new policy; otherwise they are read each time. Raises VerificationFailed, and Conflict during an
        import: the ledger has the id of its original then, and no id of its own yet.
        """
        if self._known_copy is not None and not self._may_move:
            return self._known_copy
        stated = await self.info()
        if stated.importing:
            raise Conflict(
                f"the import of ledger {self.name!r} is unfinished, so a signature would be valid in the "
                "ledger that it comes from: finish the import first"
            )
        if self.trust is None:
            return LedgerCopy(self.pinned_id or stated.id, stated.copy_id)
        self._known_copy = LedgerCopy(await self.ledger_id(), stated.copy_id)
        return self._known_copy

    async def _prove_id(self) -> None:
        """Verify the ledger id that the server reported, against the id recorded in block 0."""
        guard = await self.guard()
        checkpoint = guard.open(await self.newest_note(guard.wait_query()))
        entries = await self.transport.call(Request("GET", self.path + "/tlog/tile/entries/000.p/1"))
        proof = await self.get("/proofs/inclusion", Inclusion, {"seq": "0", "size": str(checkpoint.size)})
        header = entries.body[_ENTRY_LENGTH_SIZE_BYTES:]
        try:
            path = [bytes.fromhex(text) for text in proof.path]
            verify_inclusion(leaf_hash(header), 0, checkpoint.size, path, checkpoint.root)
            found = shape.decode(_decoder, header, "block 0").ledger
        except (VerificationError, ValueError) as error:
            raise VerificationFailed(f"the id of ledger {self.name!r} is not proved: {error}") from error
        if found != guard.ledger_id:
            raise VerificationFailed(
                f"the server states the id {guard.ledger_id}, and ledger {self.name!r} has the id {found}"
            )
        guard.id_is_proved = True

    async def consistency(self, from_size: int, to_size: int) -> Consistency:
        """The proof that the journal of `to_size` extends the one of `from_size` blocks."""
        query = {"from": str(from_size), "to": str(to_size)}
        return await self.get("/proofs/consistency", Consistency, query)

    def note_written(self, seq: int) -> None:
        """Record that the server acknowledged block `seq`.

        Verified strong reads of this client must now cover it.
        """
        self.written[self.name] = max(seq, self.written.get(self.name, 0))

    async def known_size(self) -> int:
        """The number of blocks that the server has shown or acknowledged."""
        guard = await self.guard()
        newest = guard.newest()
        return max(0 if newest is None else guard.size_of(newest), self.written.get(self.name, -1) + 1)

    def check_denied(self, known: Remembered | None = None, verifier_key: str | None = None) -> None:
        """Check the server's claim that the ledger does not exist.

        Raises Rollback if the server has shown the checkpoint `known`, or acknowledged a write.
        """
        if known is not None or self.name in self.written:
            raise Rollback(
                f"the server denies ledger {self.name!r}, which it has shown or written to before. "
                + forget_hint(self.name, verifier_key, self.memory),
                remembered=None if known is None else known.note,
            )

    async def guard(self) -> Guard:
        """Return the Guard, which checks that this ledger's checkpoints are signed and consistent.

        Raises NotTrusted without a policy.
        """
        if self._known_guard is None:
            self._known_guard = await self._make_guard()
        return self._known_guard

    async def guard_of_the_past(self) -> Guard:
        """Read the cluster's key history, and return a verifier (Guard) for old checkpoints.

        The verifier also accepts log keys that are older than the trust policy. Raises VerificationFailed.
        """
        await self._renew_guard()
        return await self.guard()

    async def _make_guard(self) -> Guard:
        if self.trust is None:
            raise NotTrusted("nothing can be verified without a trust policy")
        if not self.trust.choices:
            return await self._guard_of(self.trust)
        known = [*self._remembered_guards(self.trust)]
        try:
            shown = (await self._stated()).verifier_key
        except NotFound:
            for each in known:
                self.check_denied(each.newest(), each.verifier_key)
            raise
        guard = await self._guard_of(self.trust.chosen(shown).requiring(*self.trust.signers))
        guard.former = [each for each in known if each.origin != guard.origin]
        return guard

    def _remembered_guards(self, trust: TrustPolicy) -> Iterator[Guard]:
        """Yield a checkpoint verifier for each trusted cluster where this ledger was verified before."""
        pinned = self.memory.pinned_key(self.transport.route.endpoints, self.name)
        for each in trust.choices:
            key = each.key_of(self.name, pinned)
            if key is not None and (remembered := self.memory.newest(key) or self.memory.inherited(key)):
                # Only proofs need the id, and these guards only compare checkpoints.
                ledger_id = remembered.ledger_id or "0" * 32
                yield Guard(each, key, ledger_id, self.memory, self.consistency, self.name)

    async def _guard_of(self, trust: TrustPolicy) -> Guard:
        endpoints = self.transport.route.endpoints
        pinned = self.memory.pinned_key(endpoints, self.name)
        key = trust.key_of(self.name, pinned) or pinned
        remembered = None if key is None else self.memory.newest(key) or self.memory.inherited(key)
        if key is not None and remembered is not None and remembered.ledger_id:
            guard = Guard(trust, key, remembered.ledger_id, self.memory, self.consistency, self.name)
            guard.id_is_proved = True
            return guard
        stated = await self._stated()
        if key is None or remembered is None:
            known = key if trust.first_use else trust.key_of(self.name, stated.verifier_key)
            pinned, key = key, known or stated.verifier_key
            if not is_key_of(self.name, key):
                raise NotTrusted(f"the server shows the key of another ledger than {self.name!r}: {key}")
            if key != pinned:
                self.memory.pin(endpoints, self.name, key)
        return Guard(trust, key, stated.id, self.memory, self.consistency, self.name, stated.departure)

    async def _stated(self) -> LedgerInfo:
        """Fetch the ledger's info from the server, unverified.

        Raises NotFound only if the ledger itself is unknown: the caller of a read would take any other
        NotFound for an absent document.
        """
        try:
            return await self.info()
        except NotFound as error:
            if error.slug == "ledger-unknown":
                self.check_denied()
                raise
            raise ServerFailed(
                f"the server does not state the id of ledger {self.name!r}: {error}"
            ) from error

    async def for_others(self, make: Callable[[], Awaitable[bytes]]) -> bytes:
        """Return the receipt that `make` builds, with cosignatures that third parties may require.

        If the trust policy names no cosigners, wait for a majority of the replicas to cosign, or else warn.
        """
        if (await self.guard()).policy.cosigners():
            return await make()
        return await with_majority(self.transport, self.name, make)

    async def with_quorum(self, read: Callable[[], Awaitable[T]], extra_wait_s: float = 0.0) -> T:
        """Call `read`. If its checkpoint lacks required signatures, update the trusted keys and retry.

        Keys may have been replaced since the policy was made (stele.verify.succession). Invalid signatures
        and proofs are not retried. At the deadline of the call, the last error is raised.
        """
        loop = asyncio.get_running_loop()
        begun_s = loop.time()
        last: SteleError | None = None
        shown_before = False
        try:
            async with asyncio.timeout(None) as patience:
                while True:
                    try:
                        return await (self._across_move(read) if self._may_move else read())
                    except SteleError as error:
                        if self.trust is None or not lacks_signatures(error):
                            self.drop_unproved_guard()
                            raise
                        # If the server answers without the signatures, retry once. If it reports that they
                        # are missing, retry until the deadline.
                        shown = isinstance(error, VerificationFailed)
                        if not shown and AWAITED_MAJORITY.get() is not None:
                            raise MajorityMissing(str(error)) from error
                        if shown and shown_before:
                            self._advise(await self.guard(), error)
                            raise
                        asked_before, last, shown_before = last is not None, error, shown
                        deadline_s = begun_s + self.transport.timeout_s
                        # As Request.extra_wait_s: only an attempt that begins in time gets it.
                        patience.reschedule(deadline_s + (extra_wait_s if loop.time() < deadline_s else 0.0))
                    refused = names_unknown_cosigners(last)
                    following = await self._renew_guard()
                    if following == "renewed":
                        if refused:
                            last = Unavailable(
                                "the replicas that succeed the policy's did not cosign in time"
                            )
                        continue
                    if refused:
                        late = asked_before and loop.time() >= begun_s + FOLLOW_KEYS_TIMEOUT_S
                        last = await self._judge(last, final=late and following == "unchanged")
                        if late and not isinstance(last, Unavailable):
                            raise last
                    await asyncio.sleep(RETRY_WAIT_INITIAL_S if shown else FOLLOW_KEYS_PAUSE_S)
        except TimeoutError:
            if last is None:
                raise
            raise last from last.__cause__

    async def _across_move(self, read: Callable[[], Awaitable[T]]) -> T:
        """Call `read`, and again with another trust policy if the ledger has moved to another cluster.

        While a proxy changes its route, both clusters answer, so failures are retried for `_SWITCH_S`.
        """
        has_seen_move = False
        while True:
            origin = (await self.guard()).origin
            try:
                return await read()
            except SteleError as error:
                if not (isinstance(error, VerificationFailed) or lacks_signatures(error)):
                    raise
                stated, now_s = await self._stated(), asyncio.get_running_loop().time()
                is_switching = stated.move is not None and not isinstance(error, Rollback)
                is_elsewhere = cluster_of(stated.verifier_key) != cluster_of(origin)
                if (is_switching or is_elsewhere) and not has_seen_move:
                    has_seen_move, self._switched_by_s = True, now_s + _SWITCH_S
                if now_s >= self._switched_by_s:
                    raise
                _logger.info("reading ledger %s again, because it is moving: %r", self.name, error)
            await asyncio.sleep(RETRY_WAIT_INITIAL_S)
            self._known_guard = None

    async def _judge(self, refusal: SteleError, *, final: bool) -> SteleError:
        """Choose the error to raise when required cosignatures are missing, from the newest checkpoint.

        VerificationFailed: no trusted log key signed it, or the replicas' keys do not descend from the
        policy's keys. NotTrusted: the replicas' keys are legitimate, but cannot satisfy the policy.
        The replicas' keys are judged only if `final`, which says that the key history was read and has had
        time to be cosigned. Until then the error is Unavailable.
        """
        guard = await self.guard()
        try:
            note = await self.newest_note()
        except SteleError as error:
            return Unavailable(f"{refusal}; the newest checkpoint cannot be read: {error}")
        try:
            guard.open_past(note)
        except VerificationFailed as error:
            return _unconfirmed(error)
        if not final:
            return Unavailable(f"{refusal}. It is not known yet which keys succeed these: try again later")
        try:
            guard.open(note)
        except VerificationFailed as error:
            reason = await why_not_followed(self.transport, guard.policy)
            return _unconfirmed(error) if reason is None else NotTrusted(reason)
        return refusal

    def drop_unproved_guard(self) -> None:
        """Drop the cached checkpoint verifier if its ledger id is unproved, so the id is fetched again."""
        if self._known_guard is not None and not self._known_guard.id_is_proved:
            self._known_guard = None

    async def _renew_guard(self) -> Literal["renewed", "unchanged", "unread"]:
        """Read the cluster's key history, and update the trust policy if the keys have changed.

        Returns "unread" if the history cannot be fetched. Raises VerificationFailed.
        """
        guard = await self.guard()
        before = guard.policy
        try:
            async with asyncio.timeout(FOLLOW_KEYS_TIMEOUT_S):
                await follow_keys(self.transport, guard.given, self.memory, usable=True)
        except VerificationFailed as error:
            self._advise(guard, error)
            raise
        except (SteleError, TimeoutError) as error:
            _logger.info("cannot read the keys that succeed those of the policy: %r", error)
            return "unread"
        self._known_guard = None
        return "unchanged" if (await self.guard()).policy == before else "renewed"

    def _advise(self, guard: Guard, error: SteleError) -> None:
        """If this client remembers key rotations, append advice on forgetting them to `error`.

        A cluster that was restored from a backup may be using the earlier keys again.
        """
        if self.memory.carried(str(guard.given)) is not None:
            error.args = (
                f"{error}. This client remembers later keys than those of its policy. "
                + forget_hint(self.name, guard.verifier_key, self.memory),
            )

    def table_path(self, table: str) -> str:
        return table_path(self.path, table)

    def document_path(self, table: str, key: str) -> str:
        return document_path(self.path, table, key)

    async def get(self, suffix: str, kind: type[T], query: dict[str, str] | None = None) -> T:
        return await self.fetch(Request("GET", self.path + suffix, query), kind)

    async def fetch(self, request: Request, kind: type[T]) -> T:
        return (await self.call(request)).decode(kind)

    async def newest_note(self, query: dict[str, str] | None = None) -> str:
        """The newest checkpoint as the server shows it, unverified."""
        answer = await self.call(Request("GET", self.path + "/checkpoint", query))
        return answer.body.decode("utf-8", "replace")

    async def call(self, request: Request) -> Answer:
        """Send a request, pinned to the ledger id that the first answer named.

        Raises LedgerReplaced if another ledger has the name now.
        """
        outside = note_request(self, request)
        try:
            answer = await self.transport.call(self.as_sent(request))
        except SteleError as error:
            if outside is not None:
                outside.note_failure(error)
            self.note_ledger(error.ledger_id)
            if isinstance(error, LedgerReplaced) and self.trust is not None:
                key = None if self._known_guard is None else self._known_guard.verifier_key
                error.args = (f"{error}. {forget_hint(self.name, key, self.memory)}",)
            raise
        if outside is not None:
            outside.note_response(request, answer.body)
        self.note_ledger(answer.headers.get(LEDGER_ID))
        return answer

    def as_sent(self, request: Request) -> Request:
        """Prepare a request that may wait for cosignatures.

        Sets its retry options, and adds the context and ledger id as `of_this_ledger` does.
        """
        if self.trust is not None:
            request = request.copy()
            request.unrepeated = (NOT_COSIGNED,)  # `with_quorum` repeats it.
        return self.of_this_ledger(request)

    def of_this_ledger(self, request: Request) -> Request:
        """Add the ledger id from earlier responses to a request, and the context header to a write."""
        if self.context_header is not None and request.method != "GET" and not request.only_reads:
            request = replace(
                request, headers={**(request.headers or {}), CONTEXT_HEADER: self.context_header}
            )
        if self.pinned_id is None:
            return request
        if self.is_importing:
            request = self.of_import(request)
        return request.with_parameter("ledger_id", self.pinned_id)

    def of_import(self, request: Request) -> Request:
        """Mark a request as part of the running import."""
        if self.pinned_id is None:
            return request
        return replace(request, headers={**(request.headers or {}), "Stele-Import": self.pinned_id})

    def note_ledger(self, ledger_id: str | None) -> None:
        if self.pinned_id is None:
            self.pinned_id = ledger_id


def _unconfirmed(error: VerificationFailed) -> VerificationFailed:
    """Return `error`, adding to its message that the server may be impersonating the cluster."""
    error.args = (
        f"{error}. Too few keys of the policy, or successors that they confirmed, have signed it. "
        "Ask the operators before you trust other keys: an impostor would show keys of its own. "
        "If they confirm a recovery or a move, write a new policy with `stele policy make`",
    )
    return error
