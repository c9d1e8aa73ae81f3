"""A real S3 server on loopback: SeaweedFS, whose program `weed` must be on PATH."""

import json
import shutil
import subprocess
from contextlib import contextmanager
from dataclasses import dataclass

import pytest
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError
from botocore.session import get_session

from tests.ports import free_port
from tests.waiting import eventually


@dataclass
class S3Server:
    url: str
    bucket: str = "stele"
    region: str = "us-east-1"
    key_id: str = "stele-tests"
    secret: str = "not-a-secret"

    @property
    def environment(self):
        """The variables with which obstore and deltalake use this server."""
        return {
            "AWS_ENDPOINT_URL": self.url,
            "AWS_ALLOW_HTTP": "true",
            "AWS_REGION": self.region,
            "AWS_ACCESS_KEY_ID": self.key_id,
            "AWS_SECRET_ACCESS_KEY": self.secret,
            "AWS_EC2_METADATA_DISABLED": "true",
        }

    def client(self):
        """Amazon's client, without retries."""
        return get_session().create_client(
            "s3",
            region_name=self.region,
            endpoint_url=self.url,
            aws_access_key_id=self.key_id,
            aws_secret_access_key=self.secret,
            config=Config(retries={"total_max_attempts": 1}),
        )


@contextmanager
def s3_server(directory):
    """Run a server with an empty bucket. Skips the test if SeaweedFS is not installed."""
    program = shutil.which("weed")
    if program is None:
        pytest.skip("needs weed, of SeaweedFS")
    parts = ("master", "volume", "filer", "s3")
    ports = {f"{part}.{kind}": free_port() for part in parts for kind in ("port", "port.grpc")}
    server = S3Server(f"http://127.0.0.1:{ports['s3.port']}")
    credentials = [{"accessKey": server.key_id, "secretKey": server.secret}]
    identity = {"name": "tests", "credentials": credentials, "actions": ["Admin", "Read", "Write", "List"]}
    directory.mkdir(parents=True, exist_ok=True)
    (directory / "s3.json").write_text(json.dumps({"identities": [identity]}))
    options = {
        **ports,
        **dict.fromkeys(("ip", "ip.bind", "s3.ip.bind"), "127.0.0.1"),
        "dir": directory,
        "master.telemetry": "false",
        "master.peers": "none",
        "master.volumeSizeLimitMB": 256,
        "volume.max": 64,
        "volume.minFreeSpace": 0,
        "filer.localSocket": "filer.sock",
        "s3.localSocket": "s3.sock",
        "s3.config": "s3.json",
        "s3.port.iceberg": 0,
    }
    command = [program, "server", "-s3", *(f"-{name}={value}" for name, value in options.items())]
    log = directory / "weed.log"
    with (
        log.open("wb") as output,
        subprocess.Popen(command, cwd=directory, stdout=output, stderr=output) as weed,
    ):
        try:
            client = server.client()
            eventually(
                lambda: weed.poll() is not None or _accepts_writes(client, server.bucket), "S3 is ready"
            )
            assert weed.poll() is None, log.read_text()
            yield server
        finally:
            weed.kill()


def _accepts_writes(client, bucket):
    try:
        if not client.list_buckets()["Buckets"]:
            client.create_bucket(Bucket=bucket)
        client.put_object(Bucket=bucket, Key="ready", Body=b"ready")
        client.delete_object(Bucket=bucket, Key="ready")
    except (BotoCoreError, ClientError):
        return False
    return True
