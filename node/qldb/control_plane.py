"""QLDB's control plane: ledgers, tags, digests, and provable blocks and revisions."""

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
from node.qldb.properties import LedgerProperties, Mode, key_of
from node.qldb.strand import Strand, Strands
from node.query.qldb_blocks import ProvedRevision, ShowBlock, ShowRevision
from node.service.block_reads import note_blocks
from node.service.writer import Writer
from stele.format.names import OWN_LEDGERS
from stele.qldb.errors import InvalidIon
from stele.qldb.ion import IonValue, read_text, write_text
from storage.commands import CreateLedger, DropLedger, SetLedger
from storage.outcomes import LedgerChanged, Refused
from storage.store import LedgerInfo

ROUTES = Routes("qldb", "")

_ACCOUNT = "000000000000"
_REGION = "us-east-1"
"""The region in the ARNs of requests that name none."""

_ARN = re.compile(r"arn:aws[\w-]*:qldb:[\w-]*:[0-9]*:ledger/([\w-]+)(?:/table/([0-9A-Za-z]{22}))?")
_NAME = re.compile(r"(?!.*--|[0-9]+$|-|.*-$)[A-Za-z0-9-]{1,32}")
_NO_KEY = "AWS_OWNED_KMS_KEY"
_CONVERSION_S = limits.QUERY_TURN_TIMEOUT_S + limits.QUERY_TIMEOUT_S

_EXPORTS = "/ledgers/{name}/journal-s3-exports"
_STREAMS = "/ledgers/{name}/journal-kinesis-streams"
_NO_EXPORTS = "exports to S3 are not supported: use stele export and stele backup"
_NO_STREAMS = "Kinesis streams are not supported: use Stele's change streams (docs/develop/streams.md)"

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
    **fixed: str,
) -> Callable[[HandlerType], HandlerType]:
    """Declare a method of `Ledgers` as the route of QLDB's operation `name`.

    The method gets the request, the names in its path, the query string or body that it `takes`, and `fixed`.
    """

    def add(work: HandlerType) -> HandlerType:
        async def handle(call: Call, ledgers: Ledgers) -> Response:
            async def answered(body: bytes) -> Response:
                asked = [] if takes is None else [call.query if takes is RawQuery else _read(body, takes)]
                found = await work(ledgers, call, *call.names, *asked, **fixed)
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

    @_operation("CreateLedger", "POST", "/ledgers", _NewLedger)
    async def create(self, call: Call, asked: _NewLedger) -> dict[str, Any]:
        if _NAME.fullmatch(asked.name) is None:
            detail = (
                "a ledger's name has 1 to 32 letters, digits and hyphens; not digits only, no hyphen at an "
                "end, no two hyphens in a row"
            )
            raise QldbError("InvalidParameterException", detail, ParameterName="Name")
        _check_key(asked.kms_key)
        require(call.principal, "define", asked.name)
        stamps = self.writer.stamps
        now_us, by = stamps.now_us(), call.principal.name
        protected = asked.deletion_protection is not False
        outcome = await self.writer.submit(
            CreateLedger(asked.name, stamps.ledger_id(), stamps.transaction_id(now_us), now_us, by, protected)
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
        asked = _page(query)
        await self.reads.strong()
        after = "" if asked.next_token is None else _name_in(asked.next_token)
        ledgers = [
            {"Name": info.name, "State": "ACTIVE", "CreationDateTime": info.created_at / 1e6}
            for info in self.writer.store.ledgers()
            if info.name not in OWN_LEDGERS and info.name > after and call.principal.may("verify", info.name)
        ]
        page = ledgers[: asked.max_results]
        more = (
            {"NextToken": base64.b64encode(str(page[-1]["Name"]).encode()).decode()}
            if len(page) < len(ledgers)
            else {}
        )
        return {"Ledgers": page, **more}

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
            await self.writer.submit(SetLedger(name, asked.deletion_protection))
        return _described(call, await self.known(call, name))

    @_operation("UpdateLedgerPermissionsMode", "PATCH", "/ledgers/{name}/permissions-mode", _Permissions)
    async def set_mode(self, call: Call, name: str, asked: _Permissions) -> dict[str, Any]:
        """Store the mode. Stele's grants apply in both."""
        info = await self.known(call, name)
        require(call.principal, "define", name)
        await self.properties.change(key_of(info.id), call.principal.name, mode=asked.permissions_mode)
        described = _described(call, info)
        return {"Name": name, "Arn": described["Arn"], "PermissionsMode": asked.permissions_mode}

    async def tagged(self, call: Call, arn: str) -> tuple[LedgerInfo, str]:
        """The ledger that an ARN names, and the key of its properties, or of its table's.

        A table on which the sender has no role is not found.
        """
        found = _ARN.fullmatch(arn)
        if found is None:
            detail = f"{arn[:200]} is not the ARN of a ledger or table"
            raise QldbError("InvalidParameterException", detail, ParameterName="ResourceArn")
        info, table_id = await self.known(call, found[1]), found[2] or ""
        table = self.strands.table_of(info.name, table_id)
        name = None if table is None else table.partition("@")[0]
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

    @_operation("ExportJournalToS3", "POST", _EXPORTS, detail=_NO_EXPORTS)
    @_operation("StreamJournalToKinesis", "POST", _STREAMS, detail=_NO_STREAMS)
    async def refuse(self, call: Call, name: str, detail: str) -> None:
        raise QldbError("ResourcePreconditionNotMetException", detail)

    @_operation("ListJournalS3Exports", "GET", "/journal-s3-exports", RawQuery)
    async def exports(self, call: Call, query: RawQuery) -> dict[str, Any]:
        return await self.nothing(call, "", query, "JournalS3Exports")

    @_operation("ListJournalS3ExportsForLedger", "GET", _EXPORTS, RawQuery, member="JournalS3Exports")
    @_operation("ListJournalKinesisStreamsForLedger", "GET", _STREAMS, RawQuery, member="Streams")
    async def nothing(self, call: Call, name: str, query: RawQuery, member: str) -> dict[str, Any]:
        """An empty list of exports or streams, which Stele does not have."""
        _page(query)
        if name:
            await self.known(call, name)
        return {member: []}

    @_operation("DescribeJournalS3Export", "GET", _EXPORTS + "/{export}", kind="JournalS3Export")
    @_operation("CancelJournalKinesisStream", "DELETE", _STREAMS + "/{stream}", kind="JournalKinesisStream")
    @_operation("DescribeJournalKinesisStream", "GET", _STREAMS + "/{stream}", kind="JournalKinesisStream")
    async def missing(self, call: Call, name: str, given: str, kind: str) -> dict[str, Any]:
        """Raise QldbError for an export or a stream, which Stele does not have."""
        await self.known(call, name)
        detail = f"The {kind} with id {given} is not found"
        raise QldbError("ResourceNotFoundException", detail, ResourceType=kind, ResourceName=given)

    @_operation("DeleteLedger", "DELETE", "/ledgers/{name}")
    async def delete(self, call: Call, name: str) -> None:
        await self.known(call, name)
        require(call.principal, "define", name)
        outcome = await self.deletions.submit(DropLedger(name))
        if isinstance(outcome, Refused) and outcome.reason == "deletion-protected":
            raise QldbError("ResourcePreconditionNotMetException", outcome.detail, ResourceName=name)
        self.writer.accepted(DropLedger(name), outcome)

    # The journal.

    async def strand(self, call: Call, name: str) -> Strand:
        await self.known(call, name)
        require(call.principal, "audit", name)
        return await self.strands.of(name)

    async def _log_read(
        self, call: Call, name: str, strand: Strand, number: int, key: str | None = None
    ) -> None:
        """Log the contents of a block, or one document of it. Only blocks of QLDB's clients show any."""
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


def _check_key(kms_key: str | None) -> None:
    """Refuse a KMS key, which the sender would expect to encrypt data.

    Raises QldbError.
    """
    if kms_key not in (None, "", _NO_KEY):
        detail = "Stele does not support keys of AWS KMS: omit KmsKey, and encrypt the nodes' disks"
        raise QldbError("InvalidParameterException", detail, ParameterName="KmsKey")


def _page(query: RawQuery) -> _Page:
    """Raises QldbError."""
    try:
        return msgspec.convert(dict(parse_qsl(query.text)), _Page, strict=False)
    except msgspec.ValidationError as error:
        raise QldbError("InvalidParameterException", f"the query string: {error}") from error


def _with_values(tags: dict[str, str | None]) -> dict[str, str]:
    return {name: value or "" for name, value in tags.items()}


def _name_in(token: str) -> str:
    """Raises QldbError."""
    try:
        return base64.b64decode(token, validate=True).decode()
    except ValueError as error:
        raise QldbError("InvalidParameterException", "NextToken is not from ListLedgers") from error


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
    """The proof from a block to the digest at a tip. Raises QldbError."""
    last = _number(strand, tip, "DigestTipAddress")
    if last < number:
        detail = "DigestTipAddress: the block is later than the digest, which does not cover it"
        raise QldbError("InvalidParameterException", detail, ParameterName="DigestTipAddress")
    return strand.proof(number, last + 1)


def _read(body: bytes, kind: type[BodyType]) -> BodyType:
    """Raises QldbError."""
    try:
        return msgspec.json.decode(body, type=kind)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise QldbError("InvalidParameterException", f"the request cannot be read: {error}") from error
