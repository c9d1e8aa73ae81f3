"""Object stores over slow and interrupted connections, and what their errors say."""

from __future__ import annotations

import os
import time
from base64 import b64encode
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from hashlib import sha256
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import cast
from unittest.mock import patch

import msgspec
import obstore
import pytest
from msgspec.structs import replace
from obstore.exceptions import BaseError
from obstore.store import from_url

from stele.backup.repository import Repository
from stele.common.object_store import explain, is_archived, open_store, open_writer, read_pieces
from tests.cli.conftest import Stele
from tests.minio import minio_server
from tests.node.qldb.journals import use_account
from tests.ports import free_port
from tests.releases import PREVIOUS, unpack

CONTENT = bytes(range(256)) * (10 << 10)
SLOW_S = 32
"""More than obstore's default limit for a request."""


class Bucket(ThreadingHTTPServer):
    """Serves CONTENT under each name: whole but slowly under `slow`, and 1.1 MiB at a time under `broken`."""

    daemon_threads = True

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.requests: list[str] = []
        self.checksums: list[str] = []


class Handler(BaseHTTPRequestHandler):
    def log_message(self, format: str, *args: object) -> None:
        cast(Bucket, self.server).requests.append(f"{self.command} {self.path}")

    def do_GET(self) -> None:
        if self.path.startswith("/bucket/error/"):
            status, code = bytes.fromhex(self.path.rpartition("/")[2]).decode().split("/")
            self.send_response(int(status))
            self.end_headers()
            self.wfile.write(f"<Error><Code>{code}</Code></Error>".encode())
            return
        start = int(self.headers.get("Range", "bytes=0-").removeprefix("bytes=").partition("-")[0])
        self.send_response(206 if start else 200)
        self.send_header("Content-Length", str(len(CONTENT) - start))
        self.send_header("Content-Range", f"bytes {start}-{len(CONTENT) - 1}/{len(CONTENT)}")
        self.send_header("Last-Modified", "Thu, 24 Dec 2026 10:00:00 GMT")
        self.send_header("ETag", '"1"')
        self.end_headers()
        if self.path.endswith("broken"):
            self.wfile.write(CONTENT[start : start + (11 << 20) // 10])
            return
        step = len(CONTENT) // SLOW_S
        for begin in range(start, len(CONTENT), step):
            self.wfile.write(CONTENT[begin : begin + step])
            time.sleep(1)

    def do_PUT(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        cast(Bucket, self.server).checksums.append(self.headers["x-amz-checksum-sha256"])
        if self.path.endswith("slow"):
            time.sleep(SLOW_S)
        self.send_response(200)
        self.send_header("ETag", '"1"')
        self.end_headers()


@pytest.fixture
def bucket(monkeypatch: pytest.MonkeyPatch) -> Iterator[Bucket]:
    with Bucket() as server:
        Thread(target=server.serve_forever, daemon=True).start()
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{server.server_port}")
        monkeypatch.setenv("AWS_ALLOW_HTTP", "true")
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", "id")
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "key")
        for name in ("SSL_CERT_FILE", "SSL_CERT_DIR"):  # Without any authority, obstore opens no store.
            monkeypatch.delenv(name)
        yield server
        server.shutdown()


@pytest.mark.slow
def test_a_transfer_may_take_any_time(bucket: Bucket) -> None:
    store = open_store("s3://bucket")

    def write() -> None:
        with open_writer(store, "slow") as target:
            target.write(CONTENT)

    with ThreadPoolExecutor() as threads:
        written = threads.submit(write)
        assert b"".join(read_pieces(store, "slow", len(CONTENT))) == CONTENT
        written.result()
    assert sorted(bucket.requests) == ["GET /bucket/slow", "PUT /bucket/slow"], "one was repeated"


def test_a_download_continues_where_it_broke_off(bucket: Bucket) -> None:
    store = from_url("s3://bucket", retry_config={"max_retries": 0})
    assert b"".join(read_pieces(store, "broken", len(CONTENT))) == CONTENT
    assert len(bucket.requests) == 3


@pytest.mark.system
def test_errors_of_a_store_are_one_line_with_the_way_out(
    bucket: Bucket, alone: Stele, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("AWS_ALLOW_HTTP")
    refused = alone("backup", "list", "s3://bucket")
    assert (refused.code, "set AWS_ALLOW_HTTP=true" in refused.err) == (1, True)
    monkeypatch.setenv("AWS_ALLOW_HTTP", "true")
    monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{free_port()}")
    refused = alone("backup", "list", "s3://bucket")
    assert refused.code == 5
    assert refused.err.endswith("Connection refused\n")
    assert refused.err.count("\n") == 1


def test_an_archived_object_is_told_from_a_forbidden_one(bucket: Bucket) -> None:
    store = open_store("s3://bucket")
    for answer in ("403/InvalidObjectState", "409/BlobArchived", "403/AccessDenied"):
        with pytest.raises(BaseError) as raised:
            obstore.get(store, f"error/{answer.encode().hex()}")  # The error quotes the path.
        assert is_archived(raised.value) == (answer != "403/AccessDenied")


def test_an_upload_has_the_checksum_that_object_lock_requires(bucket: Bucket) -> None:
    with open_writer(open_store("s3://bucket"), "file") as target:
        target.write(CONTENT)
    assert bucket.checksums == [b64encode(sha256(CONTENT).digest()).decode()]


@pytest.mark.parametrize("version", [None, "3HL4kqtJ"])
def test_pruning_warns_of_versions(
    alone: Stele, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, version
) -> None:
    head = obstore.head
    monkeypatch.setattr(obstore, "head", lambda *arguments: head(*arguments) | {"version": version})
    pruned = alone("backup", "prune", unpack(PREVIOUS, tmp_path) / "backups", "--keep", 1)
    assert (pruned.code, "lifecycle" in pruned.err) == (0, version is not None)


@pytest.mark.parametrize("versioned", ["backups/", "files/"])
def test_pruning_warns_of_any_old_version(alone, tmp_path, monkeypatch, versioned):
    """While versioning is suspended, only older objects have a version."""
    place, head = unpack(PREVIOUS, tmp_path) / "backups", obstore.head
    oldest = min(each for each in (place / versioned).rglob("*") if each.is_file())

    def suspended(store, path):
        return head(store, path) | {"version": "1" if place / path == oldest else None}

    monkeypatch.setattr(obstore, "head", suspended)
    pruned = alone("backup", "prune", place, "--keep", 1)
    assert (pruned.code, "lifecycle" in pruned.err) == (0, True)


@pytest.mark.parametrize("value", ["", "none"])
def test_checksums_can_be_turned_off(value, bucket):
    with patch.dict(os.environ, AWS_CHECKSUM_ALGORITHM=value):
        for _ in range(2):
            open_store("s3://bucket")
            assert "AWS_CHECKSUM_ALGORITHM" not in os.environ


def test_azure_without_tls_gets_its_own_advice(bucket):
    address = f"http://127.0.0.1:{free_port()}"
    store = open_store("az://box", account_name="a", endpoint=address, skip_signature=True)
    with pytest.raises(BaseError) as refused:
        obstore.head(store, "a")
    assert "AZURE_ALLOW_HTTP" in explain(refused.value).text


@pytest.mark.extended
@pytest.mark.parametrize("is_enabled", [False, True])
def test_pruning_warns_of_versioning_that_began_after_the_backups(alone, tmp_path, monkeypatch, is_enabled):
    place = unpack(PREVIOUS, tmp_path) / "backups"
    older = replace(Repository(str(place)).get(None), id="20260101T000000.000Z").with_hash()
    (place / older.manifest_path).write_bytes(msgspec.json.encode(older))
    (tmp_path / "minio").mkdir()
    with minio_server(tmp_path / "minio") as server:
        server.client().create_bucket(Bucket=server.bucket)
        for each in filter(Path.is_file, place.rglob("*")):
            key = str(each.relative_to(tmp_path))
            server.client().put_object(Bucket=server.bucket, Key=key, Body=each.read_bytes())
        if is_enabled:
            server.set_versioning("Enabled")
        use_account(monkeypatch, server)
        pruned = alone("backup", "prune", f"s3://{server.bucket}/{place.relative_to(tmp_path)}", "--keep", 1)
    assert (pruned.code, "lifecycle" in pruned.err) == (0, is_enabled)
