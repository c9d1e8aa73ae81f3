"""QLDB's control plane: ledgers, tags, digests, and provable blocks and revisions."""

from __future__ import annotations

import base64
import re
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Annotated, Any, TypeVar
from urllib.parse import parse_qsl

import msgspec
from msgspec import Meta

from node import limits
from node.access.aws_signature import parse_signature
from node.access.deletions import Deletions
from node.access.roles import require
from node.api.edge.answers import Response, WholeAnswer
from node.api.edge.parameters import RawQuery
from node.api.edge.route import FORWARDED_REGION, JSON, Call, Routes
from node.ledger.reads import Reads
from node.qldb.conversions import Conversions
from node.qldb.errors import QldbError
from node.qldb.front import Front
from node.qldb.properties import LedgerProperties, Mode, key_of
from node.qldb.strand import Strand, Strands
from node.query.qldb_blocks import ProvedRevision, ShowBlock, ShowRevision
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

    async def describe(self, call: Call, name: str) -> dict[str, Any]:
        info = await self.known(call, name)
        mode = self.properties.of(key_of(info.id)).permissions_mode
        return {**_described(call, info), "PermissionsMode": mode}

    async def change(self, call: Call, name: str, asked: _Settings) -> dict[str, Any]:
        await self.known(call, name)
        require(call.principal, "define", name)
        _check_key(asked.kms_key)
        if asked.deletion_protection is not None:
            await self.writer.submit(SetLedger(name, asked.deletion_protection))
        return _described(call, await self.known(call, name))

    async def set_mode(self, call: Call, name: str, asked: _Permissions) -> dict[str, Any]:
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

    async def tags(self, call: Call, arn: str) -> dict[str, Any]:
        _, key = await self.tagged(call, arn)
        return {"Tags": self.properties.of(key).tags}

    async def tag(self, call: Call, arn: str, asked: _Tags) -> dict[str, Any]:
        info, key = await self.tagged(call, arn)
        require(call.principal, "define", info.name)
        await self.properties.change(key, call.principal.name, tags=_with_values(asked.tags))
        return {}

    async def untag(self, call: Call, arn: str, names: tuple[str, ...]) -> dict[str, Any]:
        info, key = await self.tagged(call, arn)
        require(call.principal, "define", info.name)
        await self.properties.change(key, call.principal.name, without=names)
        return {}

    async def nothing(self, call: Call, name: str, member: str, query: RawQuery) -> dict[str, Any]:
        """An empty list of exports or streams, which Stele does not have."""
        _page(query)
        if name:
            await self.known(call, name)
        return {member: []}

    async def missing(self, call: Call, name: str, kind: str, given: str) -> dict[str, Any]:
        """Raise QldbError for an export or a stream, which Stele does not have."""
        await self.known(call, name)
        detail = f"The {kind} with id {given} is not found"
        raise QldbError("ResourceNotFoundException", detail, ResourceType=kind, ResourceName=given)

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

    async def digest(self, call: Call, name: str) -> dict[str, Any]:
        strand = await self.strand(call, name)
        return {
            "Digest": base64.b64encode(strand.digest(strand.size)).decode(),
            "DigestTipAddress": _text(strand.address(strand.size - 1).ion()),
        }

    async def block(self, call: Call, name: str, asked: _BlockAsked) -> dict[str, Any]:
        strand = await self.strand(call, name)
        require(call.principal, "read", name)
        number = _number(strand, asked.block_address, "BlockAddress")
        block = await self.conversions.execute(self.front.sender(call), ShowBlock(strand.block(number)))
        answer = {"Block": {"IonText": block.decode()}}
        if asked.digest_tip_address is not None:
            answer["Proof"] = _text(_path(strand, number, asked.digest_tip_address))
        return answer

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
        found = msgspec.msgpack.decode(shown, type=ProvedRevision)
        answer = {"Revision": {"IonText": found.revision}}
        if asked.digest_tip_address is not None:
            answer["Proof"] = _text([*found.path, *_path(strand, number, asked.digest_tip_address)])
        return answer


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


async def _answer(
    front: Front, call: Call, work: Callable[[bytes], Awaitable[dict[str, Any] | None]]
) -> Response:
    async def answered(body: bytes) -> Response:
        found = await work(body)
        content = b"" if found is None else msgspec.json.encode(found)
        return WholeAnswer[Any](content, 200, {"Content-Type": JSON})

    return await front.answer(call, JSON, answered)


def _read(body: bytes, kind: type[BodyType]) -> BodyType:
    """Raises QldbError."""
    try:
        return msgspec.json.decode(body, type=kind)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise QldbError("InvalidParameterException", f"the request cannot be read: {error}") from error


@ROUTES("POST", "/ledgers", "The ledger is created.", permission="public")
async def create_qldb_ledger(call: Call, front: Front, ledgers: Ledgers) -> Response:
    """CreateLedger"""
    return await _answer(front, call, lambda body: ledgers.create(call, _read(body, _NewLedger)))


@ROUTES("GET", "/ledgers", "The ledgers.", permission="public")
async def list_qldb_ledgers(call: Call, query: RawQuery, front: Front, ledgers: Ledgers) -> Response:
    """ListLedgers"""
    return await _answer(front, call, lambda body: ledgers.found(call, query))


@ROUTES("GET", "/ledgers/{name}", "The ledger.", permission="public")
async def describe_qldb_ledger(call: Call, front: Front, ledgers: Ledgers) -> Response:
    """DescribeLedger"""
    return await _answer(front, call, lambda body: ledgers.describe(call, call.names[0]))


@ROUTES("PATCH", "/ledgers/{name}", "The ledger is changed.", permission="public")
async def update_qldb_ledger(call: Call, front: Front, ledgers: Ledgers) -> Response:
    """UpdateLedger"""
    return await _answer(
        front, call, lambda body: ledgers.change(call, call.names[0], _read(body, _Settings))
    )


@ROUTES("PATCH", "/ledgers/{name}/permissions-mode", "The mode is set.", permission="public")
async def update_qldb_permissions(call: Call, front: Front, ledgers: Ledgers) -> Response:
    """UpdateLedgerPermissionsMode: stores the mode. Stele's grants apply in both."""

    (name,) = call.names
    return await _answer(front, call, lambda body: ledgers.set_mode(call, name, _read(body, _Permissions)))


@ROUTES("DELETE", "/ledgers/{name}", "The ledger is deleted.", permission="public")
async def delete_qldb_ledger(call: Call, front: Front, ledgers: Ledgers) -> Response:
    """DeleteLedger"""
    return await _answer(front, call, lambda body: ledgers.delete(call, call.names[0]))


@ROUTES("POST", "/ledgers/{name}/digest", "The digest.", permission="public")
async def get_qldb_digest(call: Call, front: Front, ledgers: Ledgers) -> Response:
    """GetDigest"""
    return await _answer(front, call, lambda body: ledgers.digest(call, call.names[0]))


@ROUTES("POST", "/ledgers/{name}/block", "The block.", permission="public", work_timeout_s=_CONVERSION_S)
async def get_qldb_block(call: Call, front: Front, ledgers: Ledgers) -> Response:
    """GetBlock"""
    return await _answer(
        front, call, lambda body: ledgers.block(call, call.names[0], _read(body, _BlockAsked))
    )


@ROUTES(
    "POST", "/ledgers/{name}/revision", "The revision.", permission="public", work_timeout_s=_CONVERSION_S
)
async def get_qldb_revision(call: Call, front: Front, ledgers: Ledgers) -> Response:
    """GetRevision"""
    return await _answer(
        front, call, lambda body: ledgers.revision(call, call.names[0], _read(body, _RevisionAsked))
    )


# Tags.


@ROUTES("GET", "/tags/{arn}", "The tags.", permission="public")
async def list_qldb_tags(call: Call, front: Front, ledgers: Ledgers) -> Response:
    """ListTagsForResource"""
    return await _answer(front, call, lambda body: ledgers.tags(call, call.names[0]))


@ROUTES("POST", "/tags/{arn}", "The tags are added.", permission="public")
async def tag_qldb_ledger(call: Call, front: Front, ledgers: Ledgers) -> Response:
    """TagResource"""
    return await _answer(front, call, lambda body: ledgers.tag(call, call.names[0], _read(body, _Tags)))


@ROUTES("DELETE", "/tags/{arn}", "The tags are removed.", permission="public")
async def untag_qldb_ledger(call: Call, query: RawQuery, front: Front, ledgers: Ledgers) -> Response:
    """UntagResource"""
    names = tuple([value for name, value in parse_qsl(query.text) if name == "tagKeys"])
    return await _answer(front, call, lambda body: ledgers.untag(call, call.names[0], names))


# Exports and streams, for which Stele has its own.

_NO_EXPORTS = "exports to S3 are not supported: use stele export and stele backup"
_NO_STREAMS = "Kinesis streams are not supported: use Stele's change streams (docs/streams.md)"


async def _refused(front: Front, call: Call, detail: str) -> Response:
    async def refuse(body: bytes) -> dict[str, Any]:
        raise QldbError("ResourcePreconditionNotMetException", detail)

    return await _answer(front, call, refuse)


@ROUTES("POST", "/ledgers/{name}/journal-s3-exports", "Refused.", permission="public")
async def export_qldb_journal(call: Call, front: Front) -> Response:
    """ExportJournalToS3"""
    return await _refused(front, call, _NO_EXPORTS)


@ROUTES("POST", "/ledgers/{name}/journal-kinesis-streams", "Refused.", permission="public")
async def stream_qldb_journal(call: Call, front: Front) -> Response:
    """StreamJournalToKinesis"""
    return await _refused(front, call, _NO_STREAMS)


@ROUTES("GET", "/journal-s3-exports", "None.", permission="public")
async def list_qldb_exports(call: Call, query: RawQuery, front: Front, ledgers: Ledgers) -> Response:
    """ListJournalS3Exports"""
    return await _answer(front, call, lambda body: ledgers.nothing(call, "", "JournalS3Exports", query))


@ROUTES("GET", "/ledgers/{name}/journal-s3-exports", "None.", permission="public")
async def list_qldb_ledger_exports(call: Call, query: RawQuery, front: Front, ledgers: Ledgers) -> Response:
    """ListJournalS3ExportsForLedger"""
    (name,) = call.names
    return await _answer(front, call, lambda body: ledgers.nothing(call, name, "JournalS3Exports", query))


@ROUTES("GET", "/ledgers/{name}/journal-s3-exports/{export}", "Not found.", permission="public")
async def describe_qldb_export(call: Call, front: Front, ledgers: Ledgers) -> Response:
    """DescribeJournalS3Export"""
    name, given = call.names
    return await _answer(front, call, lambda body: ledgers.missing(call, name, "JournalS3Export", given))


@ROUTES("GET", "/ledgers/{name}/journal-kinesis-streams/{stream}", "Not found.", permission="public")
async def describe_qldb_stream(call: Call, front: Front, ledgers: Ledgers) -> Response:
    """DescribeJournalKinesisStream"""
    name, given = call.names
    return await _answer(front, call, lambda body: ledgers.missing(call, name, "JournalKinesisStream", given))


@ROUTES("DELETE", "/ledgers/{name}/journal-kinesis-streams/{stream}", "Not found.", permission="public")
async def cancel_qldb_stream(call: Call, front: Front, ledgers: Ledgers) -> Response:
    """CancelJournalKinesisStream"""
    name, given = call.names
    return await _answer(front, call, lambda body: ledgers.missing(call, name, "JournalKinesisStream", given))


@ROUTES("GET", "/ledgers/{name}/journal-kinesis-streams", "None.", permission="public")
async def list_qldb_streams(call: Call, query: RawQuery, front: Front, ledgers: Ledgers) -> Response:
    """ListJournalKinesisStreamsForLedger"""
    (name,) = call.names
    return await _answer(front, call, lambda body: ledgers.nothing(call, name, "Streams", query))
