"""The versions of files in an S3 bucket. obstore can neither list nor delete them, so this uses botocore."""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from functools import cached_property
from http import HTTPStatus
from typing import Any, NamedTuple
from urllib.parse import unquote, urlsplit

from stele.common.extras import install_advice
from stele.sink.errors import DestinationDown, DestinationRefused

_ENDPOINTS = ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT")
_PASSING = (HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_MANY_REQUESTS)
_KEPT = "the bucket keeps deleted files as versions, which can hold erased contents"


class _Version(NamedTuple):
    is_marker: bool
    name: str
    id: str
    is_latest: bool


class Versions:
    """The versions below s3://bucket/folder. Methods raise DestinationDown and DestinationRefused.

    Their `prefix` is that of a folder in it, such as `orders-1/current/`.
    """

    def __init__(self, url: str) -> None:
        parts = urlsplit(url)
        self._bucket, self._root = parts.netloc, f"{unquote(parts.path).strip('/')}/".lstrip("/")

    def deleted_files(self, prefix: str) -> set[str]:
        """The names of the deleted Parquet files whose contents the bucket keeps."""
        found = self._list(prefix)
        present = {each.name for each in found if each.is_latest and not each.is_marker}
        return {each.name for each in found if not each.is_marker} - present

    def delete(self, prefix: str, names: Collection[str]) -> None:
        """Delete all versions of these files."""
        # A file would return if its delete marker went first.
        for each in sorted(each for each in self._list(prefix) if each.name in names):
            with self._requesting("s3:DeleteObjectVersion") as client:
                client.delete_object(
                    Bucket=self._bucket, Key=self._root + prefix + each.name, VersionId=each.id
                )

    def _list(self, prefix: str) -> list[_Version]:
        with self._requesting("s3:ListBucketVersions") as client:
            pages = client.get_paginator("list_object_versions").paginate(
                Bucket=self._bucket, Prefix=self._root + prefix, Delimiter="/"
            )
            return [
                _Version(
                    kind == "DeleteMarkers",
                    each["Key"].rpartition("/")[2],
                    each["VersionId"],
                    each["IsLatest"],
                )
                for page in pages
                for kind in ("Versions", "DeleteMarkers")
                for each in page.get(kind, ())
                if each["Key"].endswith(".parquet")
            ]

    @contextmanager
    def _requesting(self, permission: str) -> Iterator[Any]:
        try:
            from botocore.exceptions import BotoCoreError, ClientError
        except ImportError as error:
            raise DestinationRefused(f"{_KEPT}: to reach them, {install_advice('delta')}") from error
        try:
            yield self._client
        except BotoCoreError as error:  # Its text can have the endpoint's password.
            raise DestinationDown(
                f"a request for the bucket's versions failed: {type(error).__name__}"
            ) from error
        except ClientError as error:
            status = error.response["ResponseMetadata"]["HTTPStatusCode"]
            if status in _PASSING or status >= HTTPStatus.INTERNAL_SERVER_ERROR:
                raise DestinationDown(str(error)) from error
            raise DestinationRefused(
                f"{_KEPT}: allow {permission}, or use a bucket without versioning and Object Lock. {error}"
            ) from error

    @cached_property
    def _client(self) -> Any:
        """A client with the settings that obstore reads, and so without profiles."""
        from botocore.session import Session

        no_file = (None, None, os.devnull, None)
        session = Session(
            {"profile": (None, None, None, None), "config_file": no_file, "credentials_file": no_file}
        )
        return session.create_client(
            "s3",
            region_name=os.environ.get("AWS_REGION"),
            endpoint_url=next(filter(None, map(os.environ.get, _ENDPOINTS)), None),
            verify=os.environ.get("SSL_CERT_FILE"),
        )
