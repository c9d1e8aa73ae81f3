"""MinIO on loopback. Its programs `minio` and `mc` must be on PATH."""

import json
import os
import shutil
import subprocess
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from botocore.exceptions import BotoCoreError, ClientError

from tests.ports import free_port
from tests.required import lacking
from tests.s3 import S3Server
from tests.waiting import eventually


@dataclass
class Minio(S3Server):
    folder: Path = Path()

    def set_versioning(self, status):
        self.client().put_bucket_versioning(Bucket=self.bucket, VersioningConfiguration={"Status": status})

    def contents(self, prefix=""):
        """The content of each version of each object, by its key, its version and whether it is current."""
        client, found = self.client(), {}
        for page in client.get_paginator("list_object_versions").paginate(Bucket=self.bucket, Prefix=prefix):
            for each in page.get("Versions", ()):
                stored = client.get_object(Bucket=self.bucket, Key=each["Key"], VersionId=each["VersionId"])
                found[each["Key"], each["VersionId"], each["IsLatest"]] = stored["Body"].read()
        return found

    def account(self, name, *statements):
        """The same server, with the credentials of a new user. A statement is (effect, action, objects)."""
        rules = [
            {"Effect": effect, "Action": [action], "Resource": [f"arn:aws:s3:::{objects}"]}
            for effect, action, objects in [("Allow", "s3:*", "*"), *statements]
        ]
        policy = self.folder / f"{name}.json"
        policy.write_text(json.dumps({"Version": "2012-10-17", "Statement": rules}))
        self._admin("user", "add", "m", name, self.secret)
        self._admin("policy", "create", "m", name, policy)
        self._admin("policy", "attach", "m", name, "--user", name)
        return replace(self, key_id=name)

    def _admin(self, *arguments):
        host = self.url.replace("://", f"://{self.key_id}:{self.secret}@")
        # Debian's `mc` is Midnight Commander, so take the program beside the server.
        program = Path(shutil.which("minio")).with_name("mc")
        environment = _environment(self.folder) | {"MC_UPDATE": "off", "MC_HOST_m": host}
        subprocess.run([program, "admin", *arguments], env=environment, check=True, timeout=60)


@contextmanager
def minio_server(folder):
    """Run a server without buckets."""
    program = shutil.which("minio") or lacking("needs minio and mc, of MinIO")
    address = f"127.0.0.1:{free_port()}"
    server = Minio(f"http://{address}", folder=folder)
    environment = _environment(folder) | {
        "MINIO_UPDATE": "off",
        "MINIO_BROWSER": "off",
        "MINIO_CALLHOME_ENABLE": "off",
        "MINIO_ROOT_USER": server.key_id,
        "MINIO_ROOT_PASSWORD": server.secret,
    }
    command, log = [program, "server", "--address", address, folder / "data"], folder / "minio.log"
    with (
        log.open("wb") as output,
        subprocess.Popen(command, env=environment, stdout=output, stderr=output) as process,
    ):
        try:
            client = server.client()
            eventually(lambda: process.poll() is not None or _answers(client), "MinIO is ready")
            assert process.poll() is None, log.read_text()
            yield server
        finally:
            process.kill()


def _environment(folder):
    return {"PATH": os.environ["PATH"], "HOME": str(folder)}


def _answers(client):
    try:
        client.list_buckets()
    except (BotoCoreError, ClientError):
        return False
    return True
