"""QLDB's control plane: ledgers, tags, exports, streams, digests, and provable blocks and revisions."""

from __future__ import annotations

import base64
import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Annotated, Any, TypeVar
from urllib.parse import parse_qsl

import msgspec
from msgspec import Meta

from node import limits
from node.access.aws_signature import parse_signature
from node.access.deletions import Deletions
from node.access.roles import require
from node.api.edge.answers import Response, answer
from node.api.edge.parameters import RawQuery
from node.api.edge.route import FORWARDED_REGION, JSON, Call, Handler, HandlerType, Routes
from node.ledger.reads import Reads
from node.qldb.conversions import Conversions
from node.qldb.errors import QldbError
from node.qldb.front import Front
from node.qldb.jobs.model import Export, Job, Status, Stream
from node.qldb.jobs.runner import PROBE_TIMEOUT_S, Jobs
from node.qldb.properties import TAGS_MAX, LedgerProperties, Mode, key_of
from node.qldb.strand import Strand, Strands
from node.query.qldb_blocks import ProvedRevision, ShowBlock, ShowRevision
from node.service.block_reads import note_blocks
from node.service.writer import Writer
from stele.format.names import OWN_LEDGERS, table_name
from stele.qldb.errors import InvalidIon
from stele.qldb.ids import id_text
from stele.qldb.ion import IonValue, read_text, write_text
from storage.commands import CreateLedger, DropLedger, SetLedger
from storage.outcomes import LedgerChanged, Refused
from storage.store import LedgerInfo

ROUTES = Routes("qldb", "")

_ACCOUNT = "000000000000"
_REGION = "us-east-1"
"""The region in the ARNs of requests that name none."""

_ARN = re.compile(r"arn:aws[\w-]*:qldb:[\w-]*:[0-9]*:ledger/([\w-]+)(?:/table/([0-9A-Za-z]{22}))?")
_STREAM_ARN = re.compile(r"arn:aws[\w-]*:qldb:[\w-]*:[0-9]*:stream/([\w-]+)/([0-9A-Za-z]{22})")
_NAME = re.compile(r"(?!.*--|[0-9]+$|-|.*-$)[A-Za-z0-9-]{1,32}")
_NO_KEY = "AWS_OWNED_KMS_KEY"
_CONVERSION_S = limits.QUERY_SLOT_TIMEOUT_S + limits.QUERY_TIMEOUT_S

_EXPORTS = "/ledgers/{name}/journal-s3-exports"
_STREAMS = "/ledgers/{name}/journal-kinesis-streams"
_RESOURCE_TYPES = {Export: "JournalS3Export", Stream: "JournalKinesisStream"}

BodyType = TypeVar("BodyType", bound=msgspec.Struct)


class _IonText(msgspec.Struct, frozen=True, rename="pascal"):
    ion_text: str


class _NewLedger(msgspec.Struct, frozen=True, rename="pascal"):
    name: str
    permissions_mode: Mode
    deletion_protection: bool | None = None
    kms_key: str | None = None
    tags: dict[str, str | None] | None = None


class _Tags(msgspec.Struct, frozen=True, rename="pascal"):
    tags: dict[str, str | None]


class _Settings(msgspec.Struct, frozen=True, rename="pascal"):
    deletion_protection: bool | None = None
    kms_key: str | None = None


class _Permissions(msgspec.Struct, frozen=True, rename="pascal"):
    permissions_mode: Mode


class _BlockAsked(msgspec.Struct, frozen=True, rename="pascal"):
    block_address: _IonText
    digest_tip_address: _IonText | None = None


class _RevisionAsked(_BlockAsked, frozen=True, kw_only=True, rename="pascal"):
    document_id: str


class _Page(msgspec.Struct, frozen=True):
    max_results: Annotated[int, Meta(ge=1, le=100)] = 100
    next_token: str | None = None


def _operation(
    name: str,
    method: str,
    path: str,
    takes: type[msgspec.Struct] | None = None,
    work_timeout_s: float = 0.0,
) -> Callable[[HandlerType], HandlerType]:
    """Declare a method of `Ledgers` as the route of QLDB's operation `name`.

    The method gets the request, the names in its path, and the query string or body that it `takes`.
    """

    def add(work: HandlerType) -> HandlerType:
        async def handle(call: Call, ledgers: Ledgers) -> Response:
            async def answered(body: bytes) -> Response:
                asked = [] if takes is None else [call.query if takes is RawQuery else _read(body, takes)]
                found = await work(ledgers, call, *call.names, *asked)
                return answer(b"" if found is None else msgspec.json.encode(found))

            return await ledgers.front.answer(call, JSON, answered)

        async def handle_query(call: Call, query: RawQuery, ledgers: Ledgers) -> Response:
            return await handle(call, ledgers)

        handler: Handler = handle_query if takes is RawQuery else handle
        handler.__name__ = name
        ROUTES(method, path, name, permission="public", work_timeout_s=work_timeout_s)(handler)
        return work

    return add


@dataclass
class Ledgers:
    """The operations of the control plane, on the leader.

    All raise QldbError, NotLeader, and errors that have a Problem (node.api.edge.failures).
    """

    front: Front
    reads: Reads
    writer: Writer
    deletions: Deletions
    strands: Strands
    properties: LedgerProperties
    conversions: Conversions
    jobs: Jobs

    @_operation("CreateLedger", "POST", "/ledgers", _NewLedger)
    async def create(self, call: Call, asked: _NewLedger) -> dict[str, Any]:
        _check_name(asked.name, "Name")
        _check_key(asked.kms_key)
        require(call.principal, "define", asked.name)
        stamps = self.writer.stamps
        now_us, by = stamps.now_us(), call.principal.name
        protected = asked.deletion_protection is not False
        outcome = await self.writer.act(
            CreateLedger(
                asked.name, stamps.ledger_id(), stamps.transaction_id(now_us), now_us, by, protected
            ),
            by,
        )
        if not (isinstance(outcome, LedgerChanged) and outcome.created):
            detail = f"The Ledger with name {asked.name} already exists"
            raise QldbError("ResourceAlreadyExistsException", detail, ResourceName=asked.name)
        info = await self.known(call, asked.name)
        tags = _with_values(asked.tags or {})
        await self.properties.change(key_of(info.id), by, mode=asked.permissions_mode, tags=tags)
        return {**_described(call, info), "PermissionsMode": asked.permissions_mode}

    async def known(self, call: Call, name: str) -> LedgerInfo:
        require(call.principal, "verify", name)
        await self.reads.strong()
        info = None if name in OWN_LEDGERS else self.writer.store.ledger(name)
        if info is None:
            raise QldbError(
                "ResourceNotFoundException",
                f"The Ledger with name {name} is not found",
                ResourceType="Ledger",
                ResourceName=name,
            )
        return info

    @_operation("ListLedgers", "GET", "/ledgers", RawQuery)
    async def found(self, call: Call, query: RawQuery) -> dict[str, Any]:
        await self.reads.strong()
        ledgers = [
            {"Name": info.name, "State": "ACTIVE", "CreationDateTime": info.created_at / 1e6}
            for info in self.writer.store.ledgers()
            if info.name not in OWN_LEDGERS and call.principal.may("verify", info.name)
        ]
        return _page(query, "Ledgers", ledgers, "Name")

    @_operation("DescribeLedger", "GET", "/ledgers/{name}")
    async def describe(self, call: Call, name: str) -> dict[str, Any]:
        info = await self.known(call, name)
        mode = self.properties.of(key_of(info.id)).permissions_mode
        return {**_described(call, info), "PermissionsMode": mode}

    @_operation("UpdateLedger", "PATCH", "/ledgers/{name}", _Settings)
    async def change(self, call: Call, name: str, asked: _Settings) -> dict[str, Any]:
        await self.known(call, name)
        require(call.principal, "define", name)
        _check_key(asked.kms_key)
        if asked.deletion_protection is not None:
            await self.writer.act(SetLedger(name, asked.deletion_protection), call.principal.name)
        return _described(call, await self.known(call, name))

    @_operation("UpdateLedgerPermissionsMode", "PATCH", "/ledgers/{name}/permissions-mode", _Permissions)
    async def set_mode(self, call: Call, name: str, asked: _Permissions) -> dict[str, Any]:
        """Store a ledger's QLDB permissions mode. Stele's grants apply in either mode."""
        info = await self.known(call, name)
        require(call.principal, "define", name)
        await self.properties.change(key_of(info.id), call.principal.name, mode=asked.permissions_mode)
        described = _described(call, info)
        return {"Name": name, "Arn": described["Arn"], "PermissionsMode": asked.permissions_mode}

    async def tagged(self, call: Call, arn: str) -> tuple[LedgerInfo, str]:
        """Resolve the ARN of a ledger, table or stream to its ledger and the key of its tags.

        A table on which the sender has no role is not found.
        """
        if stream := _STREAM_ARN.fullmatch(arn):
            job = await self._job(call, stream[1], stream[2], Stream)
            return await self.known(call, job.ledger), key_of(bytes.fromhex(job.ledger_id), job.id)
        found = _ARN.fullmatch(arn)
        if found is None:
            detail = f"{arn[:200]} is not the ARN of a ledger, table or stream"
            raise QldbError("InvalidParameterException", detail, ParameterName="ResourceArn")
        info, table_id = await self.known(call, found[1]), found[2] or ""
        table = self.strands.table_of(info.name, table_id)
        name = None if table is None else table_name(table)
        if table_id and (name is None or not call.principal.may("verify", info.name, name)):
            detail = f"The Table with id {table_id} is not found"
            raise QldbError("ResourceNotFoundException", detail, ResourceType="Table", ResourceName=table_id)
        return info, key_of(info.id, table_id)

    @_operation("ListTagsForResource", "GET", "/tags/{arn}")
    async def tags(self, call: Call, arn: str) -> dict[str, Any]:
        _, key = await self.tagged(call, arn)
        return {"Tags": self.properties.of(key).tags}

    @_operation("TagResource", "POST", "/tags/{arn}", _Tags)
    async def tag(self, call: Call, arn: str, asked: _Tags) -> dict[str, Any]:
        info, key = await self.tagged(call, arn)
        require(call.principal, "define", info.name)
        await self.properties.change(key, call.principal.name, tags=_with_values(asked.tags))
        return {}

    @_operation("UntagResource", "DELETE", "/tags/{arn}", RawQuery)
    async def untag(self, call: Call, arn: str, query: RawQuery) -> dict[str, Any]:
        names = tuple([value for name, value in parse_qsl(query.text) if name == "tagKeys"])
        info, key = await self.tagged(call, arn)
        require(call.principal, "define", info.name)
        await self.properties.change(key, call.principal.name, without=names)
        return {}

    @_operation("DeleteLedger", "DELETE", "/ledgers/{name}")
    async def delete(self, call: Call, name: str) -> None:
        await self.known(call, name)
        require(call.principal, "define", name)
        outcome = await self.deletions.submit(DropLedger(name), self.writer.acts, call.principal.name)
        if isinstance(outcome, Refused) and outcome.reason == "deletion-protected":
            raise QldbError("ResourcePreconditionNotMetException", outcome.detail, ResourceName=name)
        self.writer.accepted(DropLedger(name), outcome)

    # Exports and streams.

    async def _start(self, call: Call, name: str, asked: Export | Stream, status: Status) -> Job:
        info = await self.known(call, name)
        require(call.principal, "read", name)
        if info.importing:
            detail = f"ledger {name} is being imported"
            raise QldbError("ResourcePreconditionNotMetException", detail, ResourceName=name)
        now_us = self.writer.stamps.now_us()
        job_id = id_text(self.writer.stamps.transaction_id(now_us))
        arn = (
            f"arn:aws:qldb:{_region(call)}:{_ACCOUNT}:stream/{name}/{job_id}"
            if isinstance(asked, Stream)
            else ""
        )
        job = Job(job_id, name, info.id.hex(), call.principal.name, now_us, asked, status, arn)
        await self.jobs.add(job, call.principal)
        return job

    async def _jobs(self, call: Call, name: str | None, kind: type[Export | Stream]) -> list[Job]:
        """The exports or streams of a ledger, or of all that the sender may audit."""
        if name is None:
            await self.reads.strong()
            ledgers = [each for each in self.writer.store.ledgers() if call.principal.may("audit", each.name)]
        else:
            ledgers = [await self.known(call, name)]
            require(call.principal, "audit", name)
        ids = {each.id.hex() for each in ledgers}
        jobs = self.jobs.services.table.all().values()
        return [each for each in jobs if each.ledger_id in ids and isinstance(each.asked, kind)]

    async def _job(self, call: Call, name: str, job_id: str, kind: type[Export | Stream]) -> Job:
        for each in await self._jobs(call, name, kind):
            if each.id == job_id:
                return each
        what = _RESOURCE_TYPES[kind]
        detail = f"The {what} with id {job_id} is not found"
        raise QldbError("ResourceNotFoundException", detail, ResourceType=what, ResourceName=job_id)

    @_operation("ExportJournalToS3", "POST", _EXPORTS, Export, PROBE_TIMEOUT_S)
    async def export(self, call: Call, name: str, asked: Export) -> dict[str, Any]:
        return {"ExportId": (await self._start(call, name, asked, "IN_PROGRESS")).id}

    @_operation("DescribeJournalS3Export", "GET", _EXPORTS + "/{export}")
    async def describe_export(self, call: Call, name: str, job_id: str) -> dict[str, Any]:
        return {"ExportDescription": _description(await self._job(call, name, job_id, Export))}

    @_operation("ListJournalS3Exports", "GET", "/journal-s3-exports", RawQuery)
    async def all_exports(self, call: Call, query: RawQuery) -> dict[str, Any]:
        return await self.exports(call, None, query)

    @_operation("ListJournalS3ExportsForLedger", "GET", _EXPORTS, RawQuery)
    async def exports(self, call: Call, name: str | None, query: RawQuery) -> dict[str, Any]:
        found = map(_description, await self._jobs(call, name, Export))
        return _page(query, "JournalS3Exports", list(found), "ExportId")

    @_operation("StreamJournalToKinesis", "POST", _STREAMS, Stream)
    async def stream(self, call: Call, name: str, asked: Stream) -> dict[str, Any]:
        _check_name(asked.stream_name, "StreamName")
        tags = _with_values(asked.tags or {})
        if len(tags) > TAGS_MAX or any(
            not 0 < len(key) <= 128 or len(value) > 256 for key, value in tags.items()
        ):
            detail = f"a stream has at most {TAGS_MAX} tags, with keys of 128 and values of 256 characters"
            raise QldbError("InvalidParameterException", detail, ParameterName="Tags")
        job = await self._start(call, name, msgspec.structs.replace(asked, tags=None), "ACTIVE")
        await self.properties.change(key_of(bytes.fromhex(job.ledger_id), job.id), job.by, tags=tags)
        return {"StreamId": job.id}

    @_operation("DescribeJournalKinesisStream", "GET", _STREAMS + "/{stream}")
    async def describe_stream(self, call: Call, name: str, job_id: str) -> dict[str, Any]:
        return {"Stream": _description(await self._job(call, name, job_id, Stream))}

    @_operation("ListJournalKinesisStreamsForLedger", "GET", _STREAMS, RawQuery)
    async def streams(self, call: Call, name: str, query: RawQuery) -> dict[str, Any]:
        found = map(_description, await self._jobs(call, name, Stream))
        return _page(query, "Streams", list(found), "StreamId")

    @_operation("CancelJournalKinesisStream", "DELETE", _STREAMS + "/{stream}")
    async def cancel_stream(self, call: Call, name: str, job_id: str) -> dict[str, Any]:
        job = await self._job(call, name, job_id, Stream)
        if job.by != call.principal.name:
            require(call.principal, "define", name)
        await self.jobs.cancel(job, call.principal.name)
        return {"StreamId": job.id}

    # The journal.

    async def strand(self, call: Call, name: str) -> Strand:
        await self.known(call, name)
        require(call.principal, "audit", name)
        return await self.strands.of(name)

    async def _log_read(
        self, call: Call, name: str, strand: Strand, number: int, key: str | None = None
    ) -> None:
        """Record the read of a block, or of its document `key`, in the read log.

        Blocks without QLDB's metadata show no contents, so they are not logged.
        """
        seq = strand.seq(number)
        if call.read_notes is not None and strand.outline(seq) is not None:
            journal = self.writer.store.journal(name)
            note_blocks(call.read_notes, call.principal, name, journal, range(seq, seq + 1), key=key)
            await call.log_reads()

    @_operation("GetDigest", "POST", "/ledgers/{name}/digest")
    async def digest(self, call: Call, name: str) -> dict[str, Any]:
        strand = await self.strand(call, name)
        return {
            "Digest": base64.b64encode(strand.digest(strand.size)).decode(),
            "DigestTipAddress": _text(strand.address(strand.size - 1).ion()),
        }

    @_operation("GetBlock", "POST", "/ledgers/{name}/block", _BlockAsked, _CONVERSION_S)
    async def block(self, call: Call, name: str, asked: _BlockAsked) -> dict[str, Any]:
        strand = await self.strand(call, name)
        require(call.principal, "read", name)
        number = _number(strand, asked.block_address, "BlockAddress")
        block = await self.conversions.execute(self.front.sender(call), ShowBlock(strand.block(number)))
        await self._log_read(call, name, strand, number)
        members = {"Block": {"IonText": block.decode()}}
        if asked.digest_tip_address is not None:
            members["Proof"] = _text(_path(strand, number, asked.digest_tip_address))
        return members

    @_operation("GetRevision", "POST", "/ledgers/{name}/revision", _RevisionAsked, _CONVERSION_S)
    async def revision(self, call: Call, name: str, asked: _RevisionAsked) -> dict[str, Any]:
        strand = await self.strand(call, name)
        require(call.principal, "read", name)
        number = _number(strand, asked.block_address, "BlockAddress")
        shown = await self.conversions.execute(
            self.front.sender(call), ShowRevision(strand.block(number), asked.document_id)
        )
        if not shown:
            raise QldbError(
                "InvalidParameterException",
                f"block {strand.address(number).sequence_no} has no revision of document {asked.document_id} "
                "that a client of QLDB has written; stele verify and stele receipt prove all others",
                ParameterName="DocumentId",
            )
        await self._log_read(call, name, strand, number, asked.document_id)
        found = msgspec.msgpack.decode(shown, type=ProvedRevision)
        members = {"Revision": {"IonText": found.revision}}
        if asked.digest_tip_address is not None:
            members["Proof"] = _text([*found.path, *_path(strand, number, asked.digest_tip_address)])
        return members


def _region(call: Call) -> str:
    signature = parse_signature(call.header("Authorization") or "")
    if signature is not None:
        return signature.region
    return call.header(FORWARDED_REGION) or _REGION


def _described(call: Call, info: LedgerInfo) -> dict[str, Any]:
    return {
        "Name": info.name,
        "Arn": f"arn:aws:qldb:{_region(call)}:{_ACCOUNT}:ledger/{info.name}",
        "State": "ACTIVE",
        "CreationDateTime": info.created_at / 1e6,
        "DeletionProtection": info.deletion_protection,
    }


def _description(job: Job) -> dict[str, Any]:
    shown = {**msgspec.to_builtins(job.asked), "LedgerName": job.ledger, "Status": job.status}
    del shown["type"]
    if isinstance(job.asked, Export):
        shown["S3ExportConfiguration"]["Prefix"] = job.asked.s3.folder
        return {**shown, "ExportId": job.id, "ExportCreationTime": job.created_us / 1e6}
    cause = {} if job.cause is None else {"ErrorCause": job.cause}
    return {**shown, "StreamId": job.id, "Arn": job.arn, "CreationTime": job.created_us / 1e6, **cause}


def _check_name(name: str, parameter: str) -> None:
    """Raise QldbError unless `name` is valid for a QLDB ledger or stream."""
    if _NAME.fullmatch(name) is None:
        detail = (
            "a name has 1 to 32 letters, digits and hyphens; not digits only, no hyphen at an end, no two "
            "hyphens in a row"
        )
        raise QldbError("InvalidParameterException", detail, ParameterName=parameter)


def _check_key(kms_key: str | None) -> None:
    """Refuse a request that names an AWS KMS key, because Stele would not encrypt the data with it.

    Raises QldbError.
    """
    if kms_key not in (None, "", _NO_KEY):
        detail = "Stele does not support keys of AWS KMS: omit KmsKey, and encrypt the nodes' disks"
        raise QldbError("InvalidParameterException", detail, ParameterName="KmsKey")


def _page(query: RawQuery, member: str, items: list[dict[str, Any]], key: str) -> dict[str, Any]:
    """The requested page of items that are sorted by their member `key`. Raises QldbError."""
    try:
        asked = msgspec.convert(dict(parse_qsl(query.text)), _Page, strict=False)
    except msgspec.ValidationError as error:
        raise QldbError("InvalidParameterException", f"the query string: {error}") from error
    after = "" if asked.next_token is None else _name_in(asked.next_token)
    rest = [each for each in items if each[key] > after]
    page = rest[: asked.max_results]
    if len(page) == len(rest):
        return {member: page}
    return {member: page, "NextToken": base64.b64encode(page[-1][key].encode()).decode()}


def _with_values(tags: dict[str, str | None]) -> dict[str, str]:
    return {name: value or "" for name, value in tags.items()}


def _name_in(token: str) -> str:
    """Decode a NextToken to the name that it contains. Raises QldbError."""
    try:
        return base64.b64decode(token, validate=True).decode()
    except ValueError as error:
        raise QldbError("InvalidParameterException", "NextToken is not from this list") from error


def _text(value: IonValue) -> dict[str, str]:
    return {"IonText": write_text(value)}


def _number(strand: Strand, given: _IonText, parameter: str) -> int:
    """The number of the block at an address. Raises QldbError."""
    try:
        number = strand.number_of(read_text(given.ion_text))
    except InvalidIon as error:
        raise QldbError("InvalidParameterException", str(error), ParameterName=parameter) from error
    if number is None:
        last = strand.address(strand.size - 1)
        raise QldbError(
            "InvalidParameterException",
            f"{parameter}: no such block; the last one is {last.sequence_no} of strand {last.strand}",
            ParameterName=parameter,
        )
    return number


def _path(strand: Strand, number: int, tip: _IonText) -> list[bytes]:
    """The Merkle proof of block `number` in the tree whose last block is `tip`. Raises QldbError."""
    last = _number(strand, tip, "DigestTipAddress")
    if last < number:
        detail = "DigestTipAddress: the block is later than the digest, which does not cover it"
        raise QldbError("InvalidParameterException", detail, ParameterName="DigestTipAddress")
    return strand.proof(number, last + 1)


def _read(body: bytes, kind: type[BodyType]) -> BodyType:
    """Decode a JSON request body as `kind`. Raises QldbError."""
    try:
        return msgspec.json.decode(body, type=kind)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise QldbError("InvalidParameterException", f"the request cannot be read: {error}") from error
