"""A ledger with Amazon's clients, for tests of exports and streams."""

# ruff: noqa: S608

import os
import time
from functools import cached_property
from uuid import uuid4

from stele.qldb.ion import write_text
from tests.node.qldb.driver import Driver, client
from tests.waiting import eventually

ROLE = "arn:aws:iam::000000000000:role/journal"
KINESIS = "arn:aws:kinesis:us-east-1:123456789012:stream/journal"
SETTINGS = {"qldb_destinations": ("s3://stele/exports", KINESIS)}


def use_account(patch, server):
    """Make `server` the only endpoint that the libraries of AWS know."""
    # SSL_CERT_… name no authority in tests, and without one, obstore opens no store.
    for name in [each for each in os.environ if each.startswith(("AWS_", "SSL_CERT_"))]:
        patch.delenv(name)
    for name, value in server.environment.items():
        patch.setenv(name, value)


class Ledger:
    def __init__(self, node, name=None, **credentials):
        """Creates a ledger unless `name` is given."""
        self.node, self.name = node, name or f"l{uuid4().hex[:12]}"
        self.qldb = client("qldb", node.url, **credentials)
        # botocore would cut times to whole seconds, for which tests would have to wait.
        self.qldb._serializer._serializer._timestamp_unixtimestamp = lambda at: at.timestamp()
        if name is None:
            self.qldb.create_ledger(Name=self.name, PermissionsMode="STANDARD", DeletionProtection=False)

    @cached_property
    def run(self):
        return Driver(self.node.url, self.name).run

    def ask(self, method, path, body=None):
        answer = self.node.ask(method, f"/v1/ledgers/{self.name}/{path}", body)
        assert answer.status < 300, answer.body

    def digest(self):
        found = self.qldb.get_digest(Name=self.name)
        return found["Digest"], found["DigestTipAddress"]["IonText"]

    def redact(self, table, where):
        (table_id,) = self.run(
            f"SELECT VALUE tableId FROM information_schema.user_tables WHERE name = '{table}'"
        )
        (found,) = self.run(f"SELECT * FROM history({table}) WHERE {where}")
        ids = map(write_text, (found["blockAddress"], table_id, found["metadata"]["id"]))
        self.run("EXEC REDACT_REVISION ?, ?, ?", *ids)

    def export(self, prefix=None, bucket="stele", encryption=None, **members):
        configuration = {
            "Bucket": bucket,
            "Prefix": f"exports/{self.name}" if prefix is None else prefix,
            "EncryptionConfiguration": encryption or {"ObjectEncryptionType": "NO_ENCRYPTION"},
        }
        asked = {"InclusiveStartTime": 0, "ExclusiveEndTime": time.time() + 0.002, "RoleArn": ROLE, **members}
        return self.qldb.export_journal_to_s3(Name=self.name, S3ExportConfiguration=configuration, **asked)[
            "ExportId"
        ]

    def stream(self, name="all", arn=KINESIS, aggregates=True, **members):
        configuration = {"StreamArn": arn, "AggregationEnabled": aggregates}
        asked = {"InclusiveStartTime": 0, "RoleArn": ROLE, "KinesisConfiguration": configuration, **members}
        return self.qldb.stream_journal_to_kinesis(LedgerName=self.name, StreamName=name, **asked)["StreamId"]

    def until_export(self, job, status="COMPLETED"):
        describe = self.qldb.describe_journal_s3_export
        return _until(lambda: describe(Name=self.name, ExportId=job)["ExportDescription"], status)

    def until_stream(self, job, status):
        describe = self.qldb.describe_journal_kinesis_stream
        return _until(lambda: describe(LedgerName=self.name, StreamId=job)["Stream"], status)


def _until(describe, status):
    eventually(lambda: describe()["Status"] in (status, "FAILED", "CANCELLED"), status)
    found = describe()
    assert found["Status"] == status
    return found
