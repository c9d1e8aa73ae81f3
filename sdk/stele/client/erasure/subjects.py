"""Erase a subject: all documents with a key prefix, or of which any revision meets a condition."""

from __future__ import annotations

import asyncio
import dataclasses
import hashlib
import secrets
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Literal

from msgspec.structs import replace

from stele.client.documents.approvals import VALIDITY_MAX
from stele.client.documents.signed_writes import SignedWrites
from stele.client.encoding import detached, encode_json
from stele.client.erasure.contexts import Contexts
from stele.client.erasure.inventory import Inventories, check_condition, concurrently
from stele.client.erasure.lists import ErasureLists
from stele.client.erasure.lost_holds import LostHolds
from stele.client.erasure.plans import (
    REASON_LENGTH_MAX,
    ApprovedPart,
    ErasureIncomplete,
    ErasurePlan,
    LastBlock,
    Place,
    PlanApproval,
    PlannedDocument,
    PlanOutdated,
    Selection,
    SubjectErasure,
    system_table,
    versions_in,
)
from stele.client.erasure.search import ErasureSearch, Survey
from stele.client.erasure.versions import Erasures
from stele.client.errors import (
    Conflict,
    Forbidden,
    Invalid,
    LedgerReadOnly,
    NotFound,
    OutcomeUnknown,
    SteleError,
    Unavailable,
    VerificationFailed,
    counted,
)
from stele.client.journal.blocks import Journal
from stele.client.models import Key, key_text
from stele.client.session import LedgerSession, idempotency_key_of
from stele.client.tables.definitions import Tables
from stele.client.times import time_text
from stele.common.observer import LOGGING, Observer
from stele.format.erasure import version_ranges
from stele.format.errors import InvalidName, InvalidSignedWrite
from stele.format.names import check_document_key, is_table_id, table_name
from stele.format.note import SigningKey
from stele.format.signed_write import Signature, Signed, SignerKey, lacking, signers_of
from stele.format.signing import sign_statement
from stele.rules.system import ATTACHMENTS_TABLE, CONTEXTS_TABLE
from stele.verify.checkpoint import Trust, policy_of
from stele.verify.erasure_list import Erased, Kept, Ranges
from stele.wire.inventory import Inventory, StoredTable
from stele.wire.ledgers import LedgerInfo, has_left
from stele.wire.retention import ErasureReplica

APPROVALS_VALID = timedelta(days=7)

CLEARED_WAIT_S = 120.0
CLEARED_POLL_S = 0.2

_KEEPING = ("held", "retained", "approval-required")
_SALT_SIZE_BYTES = 16

_Approved = dict[Place, list[tuple[Ranges, Signed]]]


@dataclass(eq=False, repr=False)
class Subjects:
    """Planning, approving and carrying out the erasure of many documents."""

    _session: LedgerSession
    _journal: Journal
    _tables: Tables
    _signing: SignedWrites
    _inventories: Inventories
    _erasures: Erasures
    _lists: ErasureLists
    _search: ErasureSearch
    _holds: LostHolds

    async def plan_erasure(
        self,
        *,
        reason: str,
        prefix: str | None = None,
        where: str | None = None,
        parameters: Sequence[object] = (),
        tables: Sequence[str] = (),
        shared_contexts: bool = False,
        everything: bool = False,
        keep_newer: bool = False,
        keep_other_keys: bool = False,
        resume: ErasurePlan | None = None,
    ) -> ErasurePlan:
        """Preview the erasure of a subject, such as a person. Changes nothing; `erase_subject` runs the plan.

        The plan covers all versions of each document whose key begins with `prefix` and that has a revision
        meeting the PartiQL condition `where`, such as "patient = ?". `tables` are names or ids; by default
        all but system tables. Deleted documents and dropped tables count. `reason` is stored in the journal.

        `shared_contexts`: erase a transaction's context (its metadata) even if the transaction also wrote
        contents that are not erased. The context is still kept if a hold or retention protects them.
        `keep_newer`: keep the versions after the last one that meets `where`, for example because the
        document now belongs to another person.
        `keep_other_keys`: accept that rows keep contents under a primary key that they may have had.
        `everything`: accept an empty prefix, or a condition that is true of a document without fields, or
        of a whole large table.
        `resume`: an earlier plan of the same selection. Erased documents no longer meet a condition, so store
        `plan.encode()` before erasing, and pass it after an interruption. Its `keep_newer` still applies.

        Read the plan's `warnings`. Raises Invalid if the selection may miss documents, as when `where` meets
        a value of another type. Raises NotFound, Conflict for the plan of another selection or of documents
        that a restore has lost, and Forbidden if a table cannot be searched.
        """
        if isinstance(tables, str) or isinstance(parameters, str | bytes):
            raise Invalid("tables and parameters are lists, not texts")
        _check_reason(reason)
        parameters = detached(tuple(parameters))
        selection = Selection(
            reason,
            prefix or "",
            where,
            parameters,
            tuple(tables),
            shared_contexts,
            everything,
            keep_newer=keep_newer or (where is not None and resume is not None and resume.keep_newer),
            keep_other_keys=keep_other_keys,
        )
        await self._check_selection(selection, has_prefix=prefix is not None)
        is_named = any(isinstance(each, str) and len(each) > 2 and each in reason for each in parameters)
        warnings = ["the reason contains a parameter, and stays in the journal for ever"] if is_named else []
        warnings += await self._check_ledger()
        return await self._plan(selection, await self._inventories.inventory(), resume, warnings)

    async def _check_selection(self, selection: Selection, *, has_prefix: bool) -> None:
        if not has_prefix and selection.where is None:
            raise Invalid("give a prefix or a condition")
        if has_prefix and not selection.prefix and not selection.everything:
            raise Invalid("an empty prefix selects all documents; if you mean that, add `everything`")
        try:
            check_document_key(selection.prefix if selection.prefix.strip(".") else "-")
        except InvalidName as error:
            raise Invalid(f"no key has this prefix: {error}") from error
        if selection.where is None:
            if selection.parameters:
                raise Invalid("parameters belong to a condition")
            if selection.keep_newer:
                raise Invalid(
                    "keeping newer versions needs a condition: all versions of a key have its prefix"
                )
            return
        check_condition(selection.where, selection.parameters)
        is_wide = await self._inventories.matches_empty(selection.where, selection.parameters)
        if is_wide and not (selection.everything or selection.prefix):
            raise Invalid(
                "the condition is true of documents that lack its fields, so it selects unrelated ones; if "
                "you mean that, add `everything`"
            )

    async def plan_repeat(
        self,
        lists: Sequence[bytes],
        *,
        trust: Trust | Sequence[Trust] | None = None,
        names: Sequence[str] = (),
    ) -> ErasurePlan:
        """Preview the repetition of the erasures in `lists`, after a restore; `erase_subject` carries it out.

        `trust` is the trust policy of the cluster that made the lists, by default this client's. Pass several
        if its keys changed between lists. Key changes that this cluster proves are followed. `names` label
        the lists in error messages.

        A version is erased only if the block that wrote it is the same in both journals. Raises
        VerificationFailed, NotTrusted without any policy, and Conflict for a list of another ledger.
        """
        if not all(isinstance(each, bytes) for each in lists):
            raise Invalid("lists is a list with the bytes of each file")
        names = names or [f"list {number + 1}" for number in range(len(lists))]
        if isinstance(names, str) or len(names) != len(lists):
            raise Invalid("names is a list with one name for each list")
        if not trust:
            guard = await self._session.guard()
            trust = guard.policy, guard.given
        policies = [policy_of(each) for each in (trust if isinstance(trust, Sequence) else [trust])]
        reports = await self._lists.verified_lists(zip(names, lists, strict=True), policies)
        only, warnings = await self._lists.to_repeat(reports)
        return await self._plan(
            Selection(only=only, is_listed=True), await self._inventories.inventory(), None, warnings
        )

    async def plan_versions(
        self, table: str, key: Key, versions: Sequence[int] | Literal["all"], *, reason: str
    ) -> ErasurePlan:
        """Preview `erase`: the versions and files that go, and the rules that keep them. Changes nothing.

        Raises Forbidden, Invalid, and NotFound for a table, document or version that does not exist.
        """
        key = key_text(key)
        _check_reason(reason)
        try:
            check_document_key(key)
        except InvalidName as error:
            raise Invalid(str(error)) from error
        warnings = await self._check_ledger()
        info = await self._tables.unambiguous(table)
        table = table if is_table_id(table) else info.id
        stored = frozenset(each.version for each in await self._inventories.stored(table, key, info.read_seq))
        wanted = stored if versions == "all" else frozenset(versions)
        if not wanted or not wanted <= stored:
            raise NotFound(f"there is no document {key!r} in {table}, or it lacks some of these versions")
        try:
            inventory = await self._inventories.inventory()
        except Forbidden:
            # A role on one table suffices for `erase`. The server still refuses what the sender may not do.
            own = StoredTable(table, system=False, may_read=True, may_erase=True)
            files = StoredTable(ATTACHMENTS_TABLE, system=True, may_read=False, may_erase=False)
            inventory = Inventory([own, files], info.read_seq, datetime.now(UTC))
        selection = Selection(only={(table, key): (wanted, reason)})
        return await self._plan(selection, inventory, None, warnings)

    async def _check_ledger(self) -> list[str]:
        """Refuse a new erasure's preview in the source of a move. Returns the warning after a restore."""
        info = await self._session.info()
        _check_not_moved(info)
        if not info.expiry_paused:
            return []
        return [
            "the ledger was restored, and may lack later holds, or the cluster's clock has stepped: ask an "
            "administrator, who ends this warning with stele retention resume"
        ]

    async def _plan(
        self, selection: Selection, inventory: Inventory, resume: ErasurePlan | None, warnings: list[str]
    ) -> ErasurePlan:
        ledger_id, copy_id = await self._session.copy()
        salt = secrets.token_hex(_SALT_SIZE_BYTES) if resume is None else resume.fingerprint.partition(":")[0]
        fingerprint = await asyncio.to_thread(_fingerprint, selection, salt)
        if resume is not None and (resume.ledger_id, resume.fingerprint) != (ledger_id, fingerprint):
            raise Conflict("the plan to resume has another selection or ledger")
        if resume is not None and resume.copy_id != copy_id:
            last = resume.last_block
            if last is None or last.seq > inventory.read_seq or last != await self._last_block(last.seq):
                raise PlanOutdated(
                    "the plan to resume is from before a restore, and this journal is not known to have its "
                    "documents, so its keys may be others' now"
                )
        expires = time_text(datetime.now(UTC) + APPROVALS_VALID)
        survey = Survey(self._search, selection, inventory)
        documents = await survey.documents(() if resume is None else resume.documents)
        judge = Contexts(survey, documents)
        documents, contexts = await survey.with_effects(await judge.among(documents)), await judge.following()
        if resume is not None:
            await self._holds.check_resumed(resume.documents, documents)
        last_block = await self._last_block(survey.last_seq) if selection.only is None else None
        warnings = [*warnings, *survey.warnings]
        if denied := _denied([*documents, *contexts], survey):
            warnings.append(denied)
        return ErasurePlan(
            1, self._session.name, ledger_id, copy_id, survey.read_seq, expires, fingerprint,
            tuple(documents), tuple(contexts), tuple(warnings), selection, selection.keep_newer, last_block,
        )  # fmt: skip

    async def _last_block(self, seq: int) -> LastBlock:
        return LastBlock(seq, (await self._lists.included(seq, seq + 1)).hash)

    async def approve_plan(self, plan: ErasurePlan, key: SigningKey) -> PlanApproval:
        """Sign the plan's erasures whose approval rules name `key`. The signatures are returned, not sent.

        They cannot be withdrawn, and are valid until the plan expires. With a trust policy, the versions are
        proved to exist, so that no signature can erase a future write. Raises Invalid if the plan needs no
        signature of this key, Conflict, VerificationFailed.
        """
        await self._check_copy(plan)
        now = datetime.now(UTC)
        if not time_text(now) < time_text(plan.expires) <= time_text(now + VALIDITY_MAX):
            raise Conflict(
                f"the plan has expired, or is valid for too long, until {plan.expires}: preview it again"
            )
        documents = to_approve(plan, key)

        async def check(document: PlannedDocument) -> None:
            if self._session.verifies:
                table, following, _ = await self._signing.next_version(
                    table_name(document.table), document.key
                )
            else:
                table, following = document.table, len(await self._inventories.stored(*document.place))
            if table != document.table or any(
                last >= following for part in document.parts for _, last in part
            ):
                raise Conflict(f"the plan names versions of {document.key!r} that {document.table} lacks")

        def sign() -> tuple[ApprovedPart, ...]:
            return tuple(
                ApprovedPart(*each.place, part, sign_statement(plan.statement(each, part, plan.expires), key))
                for each in documents
                for part in each.parts
            )

        await concurrently(check, documents)
        return PlanApproval(1, plan.expires, await asyncio.to_thread(sign))

    async def _check_copy(self, plan: ErasurePlan) -> None:
        if (plan.ledger_id, plan.copy_id) != await self._session.copy():
            raise Conflict(
                f"the plan is of another ledger than {self._session.name!r}, or from before a restore"
            )

    async def _check_trust(self) -> None:
        """Check the newest checkpoint against the trust policy first, because erasing is irreversible."""
        if self._session.verifies:
            try:
                await self._journal.checkpoint()
            except VerificationFailed as error:
                error.args = (f"nothing was erased: {error}",)
                raise

    async def erase_subject(
        self,
        plan: ErasurePlan,
        *,
        approvals: Sequence[PlanApproval] = (),
        extend: bytes | None = None,
        wait_s: float | None = CLEARED_WAIT_S,
        observer: Observer = LOGGING,
    ) -> SubjectErasure:
        """Erase exactly what a plan shows, permanently, and prove it. Repeat the call after any error.

        In the result, `kept` has the versions that rules protect. `proof` is an erasure list, which includes
        the earlier list `extend`. Waits up to `wait_s` until every node has removed the contents from its
        disk. It also searches again, and raises ErasureIncomplete if it finds versions that the plan lacked.

        Raises Forbidden, Conflict and Invalid before it erases anything, and VerificationFailed if the policy
        rejects the cluster. Later it can raise Unavailable and VerificationFailed.
        """
        if not isinstance(plan.selection, Selection):
            raise Invalid("a decoded plan lacks its selection: pass it to plan_erasure as `resume`")
        await self._check_copy(plan)
        if not plan.documents:
            _check_not_moved(await self._session.info())
        await self._check_trust()
        erasures, written = await self._lists.blocks_of(extend)
        survey = Survey(self._search, plan.selection, await self._inventories.inventory())
        if denied := _denied(plan.erasable, survey):
            raise Forbidden(f"nothing was erased: {denied}")
        approved = _approved(plan, approvals, observer)
        contexts = survey.system_table(CONTEXTS_TABLE)
        await self._erase_all(
            plan.selection, [each for each in plan.documents if each.table != contexts], approved, observer
        )

        survey = Survey(self._search, plan.selection, await self._inventories.inventory())
        documents = await survey.documents(plan.documents, plan.read_seq + 1)
        # Only now is it known which contents stay, and so which contexts do.
        judge = Contexts(survey, ())
        documents = [*await judge.among(documents), *await judge.following()]
        confirmed = {each.place for each in plan.erasable if each.table == contexts}
        going = [each for each in documents if each.parts and each.place in confirmed]
        for each, seq in zip(
            going, await self._erase_all(plan.selection, going, approved, observer), strict=True
        ):
            (stored,) = survey.stored[each.place]
            found = (
                [replace(stored, erased=seq)]
                if seq is not None
                else await self._inventories.stored(*each.place)
            )
            survey.stored[each.place] = found
        documents = [await survey.judge(each.place) if each.parts else each for each in documents]

        gone = [each for revisions in survey.stored.values() for each in revisions if each.erased is not None]
        erasures |= {each.erased for each in gone if each.erased is not None}
        result = await self._lists.listed(
            erasures, written | {each.seq for each in gone}, _remaining_versions(documents)
        )
        _check_accounted(plan, result)
        if wait_s is not None:
            await self.wait_until_cleared(result, wait_s=wait_s)
        result = dataclasses.replace(result, warnings=plan.warnings)
        if result.missed:
            incomplete = ErasureIncomplete(
                f"contents that the preview lacked stay in {counted(len(result.missed), 'document')}: plan "
                "again with `resume`, and carry out that plan with `extend=error.result.proof`"
            )
            incomplete.result = result
            raise incomplete
        return result

    async def _erase_all(
        self,
        selection: Selection,
        documents: Sequence[PlannedDocument],
        approved: _Approved,
        observer: Observer,
    ) -> list[int | None]:
        """Send the planned erasure requests for each document.

        Returns, per document, the block that its last request committed, or None if that committed nothing.
        """
        done = 0
        with observer.progress("erasing", "documents", total=len(documents)) as meter:

            async def erase(document: PlannedDocument) -> int | None:
                nonlocal done
                unsigned = [(part, None) for part in document.parts]
                seq = None
                for part, signed in (
                    unsigned if document.approval is None else approved.get(document.place, ())
                ):
                    seq = await self._erase_part(selection, document, list(versions_in(part)), signed)
                done += 1
                meter.update(done, completed=done)
                return seq

            return await concurrently(erase, documents)

    async def _erase_part(
        self, selection: Selection, document: PlannedDocument, versions: list[int], signed: Signed | None
    ) -> int | None:
        table, key = document.place
        try:
            made = await self._erasures.send_erasure(
                table,
                key,
                versions,
                document.reason,
                idempotency_key_of(None),
                signed,
                is_listed=selection.is_listed,
            )
        except OutcomeUnknown as error:
            error.idempotency_key = None  # The next attempt finds the erasure without it.
            error.args = (f"{error}. The plan is carried out in part: repeat this to finish it",)
            raise
        except SteleError as error:
            if error.slug == "erasure-too-large" and signed is None and len(versions) > 1:
                await self._erase_part(selection, document, versions[: len(versions) // 2], None)
                return await self._erase_part(selection, document, versions[len(versions) // 2 :], None)
            if error.slug == "already-erased" or error.slug in _KEEPING:
                return None  # The survey that follows finds the erasure or the rule.
            raise
        return made.seq

    async def wait_until_cleared(self, result: SubjectErasure, *, wait_s: float = CLEARED_WAIT_S) -> None:
        """Wait until no node's files have the erased contents or their attachments. Raises Unavailable."""
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + wait_s

        async def wait(seq: int) -> None:
            while not (found := await self._erasures.erasure(seq, verify=False)).complete:
                if loop.time() >= deadline_s:
                    late = ", ".join(_delay_of(each) for each in found.replicas if not each.complete)
                    raise Unavailable(
                        f"all is committed, but after {wait_s:g} s these nodes have not cleared block "
                        f"{seq}: {late}. Repeat this to wait again"
                    )
                await asyncio.sleep(CLEARED_POLL_S)

        if not result.erased:
            return
        # Nodes clear erasures in order. Only attachments can delay an earlier one.
        await wait(max(each.seq for each in result.erased))
        tables = (await self._inventories.inventory()).tables
        if system_table(tables, ATTACHMENTS_TABLE):
            contexts = system_table(tables, CONTEXTS_TABLE)
            await concurrently(wait, [each.seq for each in result.erased if each.table != contexts])


def _check_reason(reason: str) -> None:
    if not isinstance(reason, str) or not 0 < len(reason) <= REASON_LENGTH_MAX:
        raise Invalid(f"a reason has 1 to {REASON_LENGTH_MAX} characters")


def _check_not_moved(info: LedgerInfo) -> None:
    """Raise LedgerReadOnly if the ledger has moved to another cluster, so that its data here may be stale."""
    if has_left(info.move):
        raise LedgerReadOnly(
            f"nothing was erased: ledger {info.name!r} has moved to cluster {info.move.target}; erase there"
        )


def to_approve(plan: ErasurePlan, key: SigningKey) -> list[PlannedDocument]:
    """Return the plan's documents that have `key` as an approver. Raises Invalid if there are none."""
    own = key.verifier_key()
    found = [each for each in plan.erasable if each.approval is not None and own in each.approval.approvers]
    if not found:
        raise Invalid(f"no erasure of the plan needs a signature of {own}: compare it with the table's rules")
    return found


def _approved(plan: ErasurePlan, approvals: Sequence[PlanApproval], observer: Observer) -> _Approved:
    """Return the planned erasures that have enough valid signatures of approvers.

    Signatures for an earlier plan still count for the versions that they name, even if the document has newer
    versions. Raises Invalid for an expired approval, or a signature of something else.
    """
    documents = {each.place: each for each in plan.erasable}
    signatures: dict[tuple[Place, Ranges, str], dict[bytes, Signature]] = {}
    signers: dict[bytes, SignerKey] = {}
    for approval in approvals:
        if time_text(approval.expires) <= time_text(datetime.now(UTC)):
            raise Invalid(f"an approval expired at {approval.expires}: have a new preview approved")
        for part in approval.parts:
            document = documents.get((part.table, part.key))
            if document is None:
                continue
            try:
                (signer,) = signers_of(
                    plan.statement(document, part.versions, approval.expires), Signed((part.signature,))
                )
            except InvalidSignedWrite as error:
                raise Invalid(f"an approval is not of this plan and its reason: {error}") from error
            signers[signer.identity] = signer
            signatures.setdefault((document.place, part.versions, approval.expires), {})[signer.identity] = (
                part.signature
            )
    approved: _Approved = {}
    left = {place: set(versions_in(each.versions)) for place, each in documents.items() if each.approval}
    for (place, versions, expires), given in signatures.items():
        rule = documents[place].approval
        is_planned = rule is not None and all(each in left[place] for each in versions_in(versions))
        if rule is not None and is_planned and not lacking(rule, [signers[each] for each in given]):
            left[place].difference_update(versions_in(versions))
            signed = Signed(tuple(given.values()), expires, plan.copy_id)
            approved.setdefault(place, []).append((versions, signed))
    if waiting := sum(map(bool, left.values())):
        observer.warn(f"{counted(waiting, 'document')} will stay for lack of approvals")
    return approved


def _denied(documents: Iterable[PlannedDocument], survey: Survey) -> str | None:
    tables = sorted(
        {each.table for each in documents if each.parts and not survey.tables[each.table].may_erase}
    )
    return f"you lack the role eraser on {', '.join(tables)}" if tables else None


def _remaining_versions(documents: Iterable[PlannedDocument]) -> list[Kept]:
    """The versions that remain after the erasures, each with the reason."""
    kept = []
    for each in documents:
        if each.kept_by is not None:
            kept.append(Kept(*each.place, each.kept, each.kept_by, each.hold))
        if each.parts:
            kept.append(Kept(*each.place, each.versions, "later" if each.approval is None else "approval"))
    return kept


def _check_accounted(plan: ErasurePlan, result: SubjectErasure) -> None:
    """Raise VerificationFailed unless each planned version is proved to be erased, or listed as kept."""
    listed: dict[Place, set[int]] = {}
    entries: list[Erased | Kept] = [*result.erased, *result.kept]
    for entry in entries:
        listed.setdefault((entry.table, entry.key), set()).update(versions_in(entry.versions))
    for each in plan.documents:
        if lost := set(versions_in((*each.versions, *each.erased))) - listed.get(each.place, set()):
            raise VerificationFailed(
                f"no erasure is shown of versions {version_ranges(lost)} of {each.key!r} in {each.table}"
            )


def _fingerprint(selection: Selection, salt: str) -> str:
    """Hash the selection's criteria with scrypt, which is slow, because they may be easy to guess."""
    chosen = [selection.prefix, selection.where, selection.parameters, sorted(selection.tables)]
    text = encode_json(chosen)
    return f"{salt}:{hashlib.scrypt(text, salt=salt.encode(), n=1 << 14, r=8, p=1, dklen=16).hex()}"


def pause_end_text(until: datetime) -> str:
    """When a node clears its files again. Only expired contents wait for over an hour."""
    text = until.isoformat(timespec="seconds")
    if until - datetime.now(UTC) <= timedelta(hours=1):
        return text
    return (
        f"{text}; any requested erasure ends that pause. Otherwise restart the node with the setting "
        "expired_pause_max_s = 60, and remove the setting when the files are cleared"
    )


def _delay_of(replica: ErasureReplica) -> str:
    until = replica.paused_until
    pause = "" if until is None else f", after a pause until {pause_end_text(until)}"
    members = f", after {' and '.join(replica.awaited_members)}" if replica.awaited_members else ""
    return f"{replica.id} (waiting for: {replica.waiting_for}{members}{pause})"
