"""Clients of S3 and Kinesis, with the node's own credentials. They do not retry."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from node.config import S3_FOLDER
from node.qldb.jobs.model import Cause, S3Configuration
from node.query.qldb_records import Record

_KINESIS_TIMEOUT_S = 10
_PUT_RECORDS_MAX = 500
_PUT_SIZE_BYTES_MAX = 4 << 20

_ALGORITHMS = {"SSE_S3": "AES256", "SSE_KMS": "aws:kms"}
_is_refusal = re.compile(r"status code: (?:40[0-5]|501)\b|redirect without LOCATION").search
"""Matches the S3 errors that a retry cannot fix.

S3 responds to a request for the wrong region with 301 and no Location, which obstore words differently.
"""
_CAUSES: dict[str, Cause] = {
    "ResourceNotFoundException": "KINESIS_STREAM_NOT_FOUND",
    "AccessDeniedException": "IAM_PERMISSION_REVOKED",
    "KMSAccessDeniedException": "IAM_PERMISSION_REVOKED",
    "UnrecognizedClientException": "IAM_PERMISSION_REVOKED",
    "InvalidSignatureException": "IAM_PERMISSION_REVOKED",
}


class NotDelivered(Exception):
    """A request to S3 or Kinesis failed. If `is_refused`, retries will fail until a setting is changed."""

    def __init__(self, detail: str, *, is_refused: bool = False, cause: Cause | None = None) -> None:
        super().__init__(detail)
        self.is_refused = is_refused
        self.cause = cause


def is_allowed(destination: str, allowed: Iterable[str]) -> bool:
    """Whether `allowed` lists this Kinesis stream, or this S3 folder or one of its parents."""
    if not destination.startswith("s3:"):
        return destination in allowed
    folders = tuple(each.removesuffix("/") + "/" for each in allowed)
    return S3_FOLDER.fullmatch(destination) is not None and destination.startswith(folders)


class Bucket:
    def __init__(self, configuration: S3Configuration) -> None:
        self._configuration = configuration
        self._store: Any = None

    async def put(self, name: str, content: bytes) -> None:
        """Write an object into the export's folder. Raises NotDelivered."""
        # Imported on demand: few nodes need it.
        from obstore.exceptions import BaseError

        from stele.common.object_store import explain, open_store

        try:
            if self._store is None:
                url = f"s3://{self._configuration.bucket}"
                self._store = await asyncio.to_thread(open_store, url, **self._options())
            await self._store.put_async(self._configuration.folder + name, content, use_multipart=False)
        except (BaseError, OSError, ValueError) as error:
            text = explain(error).text
            raise NotDelivered(text, is_refused=self._store is None or bool(_is_refusal(text))) from error

    def _options(self) -> dict[str, Any]:
        encryption = self._configuration.encryption_configuration
        options: dict[str, Any] = {"retry_config": {"max_retries": 0}}
        if encryption.object_encryption_type in _ALGORITHMS:
            options["aws_server_side_encryption"] = _ALGORITHMS[encryption.object_encryption_type]
        if encryption.kms_key_arn is not None:
            options["aws_sse_kms_key_id"] = encryption.kms_key_arn
        return options


class Kinesis:
    """A Kinesis client.

    Has its own thread, so that a stalled request delays nothing else. Needs botocore.
    """

    def __init__(self, arn: str) -> None:
        self._arn = arn
        self._thread = ThreadPoolExecutor(1, "kinesis")
        self._client: Any = None

    def close(self) -> None:
        self._thread.shutdown(wait=False, cancel_futures=True)

    async def put(self, records: list[Record]) -> None:
        """Send one batch from the front of `records`, and remove the accepted records from the list.

        Raises NotDelivered if Kinesis accepts no record.
        """
        batch: list[Record] = []
        size_bytes = 0
        for each in records[:_PUT_RECORDS_MAX]:
            size_bytes += len(each.data)
            if batch and size_bytes > _PUT_SIZE_BYTES_MAX:
                break
            batch.append(each)
        errors = await asyncio.get_running_loop().run_in_executor(self._thread, self._put, batch)
        if len(errors) != len(batch) or all(errors):
            raise NotDelivered(f"Kinesis accepted no record: {', '.join(sorted(set(errors)))}")
        records[: len(batch)] = [each for each, error in zip(batch, errors, strict=True) if error]

    def _put(self, batch: list[Record]) -> list[str]:
        """The error code of each record, empty if it has arrived."""
        from botocore.config import Config
        from botocore.exceptions import BotoCoreError, ClientError, NoCredentialsError
        from botocore.session import get_session

        try:
            if self._client is None:
                timeouts = dict.fromkeys(("connect_timeout", "read_timeout"), _KINESIS_TIMEOUT_S)
                config = Config(retries={"total_max_attempts": 1}, **timeouts)
                self._client = get_session().create_client("kinesis", self._arn.split(":")[3], config=config)
            response = self._client.put_records(
                StreamARN=self._arn,
                StreamName=self._arn.partition("/")[2],
                Records=[{"PartitionKey": each.partition_key, "Data": each.data} for each in batch],
            )
        except ClientError as error:
            # Only the code: the message about a wrong signature quotes the session token.
            code = error.response.get("Error", {}).get("Code", "")
            raise NotDelivered(
                f"Kinesis: {code}", is_refused=code in _CAUSES, cause=_CAUSES.get(code)
            ) from error
        except (BotoCoreError, ValueError) as error:
            if isinstance(error, NoCredentialsError):
                self._client = None  # A client looks for credentials only once.
            raise NotDelivered(str(error)) from error
        return [each.get("ErrorCode") or "" for each in response.get("Records", ())]
