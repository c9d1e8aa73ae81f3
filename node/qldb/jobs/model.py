"""Requests for exports and streams, in QLDB's shapes, and the jobs that they become."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from node.query.qldb_records import OutputFormat

_Arn = Annotated[str, Meta(min_length=20, max_length=1_600, pattern=r"\A[ -~]+\Z")]
_Seconds = Annotated[float, Meta(ge=-62_135_596_800, le=253_402_300_799)]
"""Since the epoch, in the years 1 to 9999."""

Status = Literal["IN_PROGRESS", "ACTIVE", "IMPAIRED", "COMPLETED", "CANCELLED", "CANCELED", "FAILED"]
"""QLDB spells CANCELLED for exports, and CANCELED for streams."""

Cause = Literal["KINESIS_STREAM_NOT_FOUND", "IAM_PERMISSION_REVOKED"]


class Encryption(msgspec.Struct, frozen=True, rename="pascal", omit_defaults=True):
    object_encryption_type: Literal["SSE_KMS", "SSE_S3", "NO_ENCRYPTION"]
    kms_key_arn: _Arn | None = None


class S3Configuration(msgspec.Struct, frozen=True, rename="pascal"):
    bucket: Annotated[str, Meta(pattern=r"\A[A-Za-z0-9_.-]{3,255}\Z")]
    prefix: Annotated[str, Meta(max_length=128)]
    encryption_configuration: Encryption

    @property
    def folder(self) -> str:
        """The prefix of the S3 object keys, with a trailing slash unless it is empty."""
        return self.prefix.removesuffix("/") + "/" if self.prefix else ""


class KinesisConfiguration(msgspec.Struct, frozen=True, rename="pascal"):
    stream_arn: _Arn
    aggregation_enabled: bool = True


class Export(msgspec.Struct, frozen=True, rename="pascal", tag=True):
    inclusive_start_time: _Seconds
    exclusive_end_time: _Seconds
    role_arn: _Arn
    s3: S3Configuration = msgspec.field(name="S3ExportConfiguration")
    output_format: OutputFormat = "ION_TEXT"

    @property
    def destination(self) -> str:
        return f"s3://{self.s3.bucket}/{self.s3.folder}"


class Stream(msgspec.Struct, frozen=True, rename="pascal", tag=True, omit_defaults=True):
    stream_name: str
    inclusive_start_time: _Seconds
    role_arn: _Arn
    kinesis_configuration: KinesisConfiguration
    exclusive_end_time: _Seconds | None = None
    tags: dict[str, str | None] | None = None

    @property
    def destination(self) -> str:
        return self.kinesis_configuration.stream_arn


class Job(msgspec.Struct, frozen=True, omit_defaults=True):
    """An export to S3 or a stream to Kinesis, with its status and progress.

    `by` is the principal that requested the job. Ids ascend with time; `ledger_id` is in hex.
    """

    id: str
    ledger: str
    ledger_id: str
    by: str
    created_us: int
    asked: Export | Stream
    status: Status
    arn: str = ""
    cause: Cause | None = None
    position: int | None = None
    """The block to resume from: the first that may be undelivered. None before anything was sent."""

    objects: tuple[int, ...] = ()
    """The number of the first block in each object that a running export has written."""

    @property
    def is_running(self) -> bool:
        return self.status in ("IN_PROGRESS", "ACTIVE", "IMPAIRED")


def microseconds(seconds: float) -> int:
    """Convert seconds to microseconds, rounded to whole milliseconds as in QLDB."""
    return round(seconds * 1_000) * 1_000
