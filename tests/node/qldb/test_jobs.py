"""Exports and streams: their requests, what they send, and failures."""

import json
import time
from functools import partial
from itertools import pairwise

import pytest
from botocore.exceptions import ClientError

from node import limits
from node.qldb.jobs import exporting, run
from stele.qldb.ion import read_text
from stele.qldb.ion_hash import ion_hash
from stele.qldb.tree import dot
from tests.node.guarded import Guarded
from tests.node.qldb.aws import serving
from tests.node.qldb.journals import KINESIS, SETTINGS, Ledger, use_account
from tests.node.served import ServedNode
from tests.waiting import eventually

pytestmark = pytest.mark.system

DOWN = 503, "ServiceUnavailable"


@pytest.fixture(scope="module")
def server():
    with serving() as found, pytest.MonkeyPatch.context() as patch:
        use_account(patch, found.account)
        yield found


@pytest.fixture(autouse=True)
def aws(server):
    server.reset()
    return server


@pytest.fixture(scope="module")
def node(server, tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("node"), SETTINGS) as served:
        yield served


def filled(node):
    ledger = Ledger(node)
    ledger.run("CREATE TABLE Cars")
    for n in range(4):
        ledger.run("INSERT INTO Cars ?", f"{{n: {n}, price: 5.00}}")
    ledger.ask("PUT", "tables/Cars/documents/native", {"n": 4})
    return ledger


@pytest.fixture
def cars(node):
    ledger = filled(node)
    yield ledger
    ledger.qldb.delete_ledger(Name=ledger.name)
    jobs = node.node.fronts.qldb_jobs
    eventually(lambda: not jobs._tasks, "the jobs of a deleted ledger end")


def exported(aws, job):
    """The blocks of an export, split and checked as by AWS's sample."""
    (name,) = [each for each in aws.objects if job in each and each.endswith(".completed.manifest")]
    blocks = []
    for key in read_text(aws.objects[name].decode())["keys"]:
        found = [
            read_text(f"{{{each}}}") for each in aws.objects[f"/stele/{key}"].decode()[1:-1].split("} {")
        ]
        first, *_, last = [each["blockAddress"]["sequenceNo"] for each in found]
        assert key.split(".")[1] == f"{first}-{last}"
        blocks += found
    for before, block in pairwise(blocks):
        assert dot(block["entriesHash"], before["blockHash"]) == block["blockHash"]
    return blocks


def streamed(aws):
    return {each["revision"].get("data", {}).get("n") for each in aws.payloads("REVISION_DETAILS")}


def test_exports_have_their_time_range_and_are_listed(cars, aws):
    key = "arn:aws:kms:us-east-1:123456789012:key/a"
    whole = cars.export(
        "exports/My:Tests ä%2F#?", encryption={"ObjectEncryptionType": "SSE_KMS", "KmsKeyArn": key}
    )
    described = cars.until_export(whole)
    assert f"/stele/{described['S3ExportConfiguration']['Prefix']}{whole}.started.manifest" in aws.objects
    assert aws.headers["x-amz-server-side-encryption-aws-kms-key-id"] == key
    times = [each["blockTimestamp"].timestamp() for each in exported(aws, whole)]
    jobs = [whole]
    for start, end in ((times[3], times[-1]), (-5, 2)):
        jobs.append(cars.export(InclusiveStartTime=start, ExclusiveEndTime=end))
        cars.until_export(jobs[-1])
        found = [each["blockTimestamp"].timestamp() for each in exported(aws, jobs[-1])]
        assert found == [each for each in times if start <= each < end]
    for listed in (
        cars.qldb.list_journal_s3_exports,
        partial(cars.qldb.list_journal_s3_exports_for_ledger, Name=cars.name),
    ):
        page = listed(MaxResults=2)
        rest = listed(NextToken=page["NextToken"])
        assert [each["ExportId"] for each in page["JournalS3Exports"] + rest["JournalS3Exports"]] == jobs
        assert "NextToken" not in rest


def test_bad_requests_send_nothing(cars, aws):
    later = time.time() + 3_600
    for ask in (
        *[partial(cars.export, each) for each in ("", "exports2", "other/exports")],
        partial(cars.export, bucket="stele2"),
        partial(cars.stream, arn=KINESIS + "2"),
    ):
        with pytest.raises(ClientError, match="ResourcePreconditionNotMetException"):
            ask()
    for ask in (
        *[
            partial(cars.export, f"exports/{each}")
            for each in ("..", "../a", "/a", "..\\a", "a\n", "a" * 128)
        ],
        partial(cars.export, "a", bucket="stele/exports"),
        partial(cars.export, ExclusiveEndTime=later),
        partial(cars.export, ExclusiveEndTime=0),
        partial(cars.export, OutputFormat="CSV"),
        partial(cars.export, encryption={"ObjectEncryptionType": "SSE_KMS"}),
        partial(cars.stream, "a--b"),
        partial(cars.stream, arn="s3://stele/exports/a/b/"),
        partial(cars.stream, InclusiveStartTime=later),
    ):
        with pytest.raises(ClientError, match="InvalidParameterException"):
            ask()
    for status in (301, 400, 403, 404):
        aws.failure = status, "Refused"
        with pytest.raises(ClientError, match="InvalidParameterException"):
            cars.export()
    assert (aws.objects, aws.data, cars.qldb.list_journal_s3_exports()["JournalS3Exports"]) == ({}, [], [])


def test_exports_are_bounded(cars, aws, monkeypatch):
    aws.failure = DOWN
    jobs = [cars.export(), cars.export()]
    with pytest.raises(ClientError, match="LimitExceededException"):
        cars.export()
    monkeypatch.setattr(limits, "QLDB_EXPORT_RETRY_S_MAX", 0)
    for job in jobs:
        cars.until_export(job, "CANCELLED")
    table = cars.node.node.fronts.qldb_jobs.services.table
    monkeypatch.setattr(limits, "QLDB_JOBS_KEPT_MAX", len(table.all()))
    cars.until_export(cars.export(), "CANCELLED")
    assert len(table.all()) == limits.QLDB_JOBS_KEPT_MAX


@pytest.mark.parametrize("aggregates", [False, True])
def test_a_throttled_stream_has_all_of_its_time_range(cars, aws, aggregates):
    aws.throttles = True
    history, tip, end = cars.run("SELECT * FROM history(Cars)"), read_text(cars.digest()[1]), time.time()
    cars.run("DELETE FROM Cars")
    found = cars.until_stream(
        cars.stream(aggregates=aggregates, ExclusiveEndTime=end, Tags={"a": "b"}), "COMPLETED"
    )
    assert [each["controlRecordType"] for each in aws.payloads("CONTROL")] == ["CREATED", "COMPLETED"]
    numbers = [each["blockAddress"]["sequenceNo"] for each in aws.payloads("BLOCK_SUMMARY")]
    assert sorted(numbers) == [*range(tip["sequenceNo"] + 1)]
    details = aws.payloads("REVISION_DETAILS")
    assert sorted(ion_hash(each["revision"]) for each in details) == sorted(map(ion_hash, history))
    assert {each["tableInfo"]["tableName"] for each in details} == {"Cars"}
    assert (len(aws.data) == 3) == aggregates
    assert cars.qldb.list_tags_for_resource(ResourceArn=found["Arn"])["Tags"] == {"a": "b"}
    assert cars.qldb.list_journal_kinesis_streams_for_ledger(LedgerName=cars.name)["Streams"] == [found]


def test_an_outage_loses_only_what_is_erased_meanwhile(cars, aws):
    stream = cars.stream()
    with pytest.raises(ClientError, match="InvalidParameterException"):
        cars.stream()
    eventually(lambda: 4 in streamed(aws))
    aws.failure = 400, "ResourceNotFoundException"
    cars.run("INSERT INTO Cars ?", '[{n: 5}, {n: "secret"}]')
    assert cars.until_stream(stream, "IMPAIRED")["ErrorCause"] == "KINESIS_STREAM_NOT_FOUND"
    aws.accepts, aws.failure = lambda path: path.endswith("manifest"), None
    export = cars.export()
    eventually(lambda: any(each.endswith(".ion") for each in aws.refused))
    cars.run("UPDATE Cars SET n = 6 WHERE n = 'secret'")
    cars.redact("Cars", "data.n = 'secret'")
    aws.accepts = lambda path: True
    eventually(lambda: {5, 6} <= streamed(aws))
    cars.until_export(export)
    assert not any(b"secret" in each for each in (*aws.data, *aws.objects.values()))
    assert "ErrorCause" not in cars.until_stream(stream, "ACTIVE")
    cancel = partial(cars.qldb.cancel_journal_kinesis_stream, LedgerName=cars.name, StreamId=stream)
    assert cancel()["StreamId"] == stream
    cars.until_stream(stream, "CANCELED")
    with pytest.raises(ClientError, match="ResourcePreconditionNotMetException"):
        cancel()


def test_jobs_resume_at_their_position(aws, tmp_path, monkeypatch):
    monkeypatch.setattr(exporting, "OBJECT_SIZE_BYTES", 1)
    monkeypatch.setattr(run, "BATCH_SIZE_BYTES", 1)
    monkeypatch.setattr(run.Run, "save", run.Run.change)
    aws.accepts = lambda path: ".2-3." not in path
    with ServedNode(tmp_path, SETTINGS) as node:
        cars = filled(node)
        tip, export = read_text(cars.digest()[1]), cars.export()
        cars.stream()
        eventually(lambda: aws.refused and 4 in streamed(aws))
    aws.accepts = lambda path: ".0-1." not in path
    aws.data.clear()
    with ServedNode(tmp_path, SETTINGS) as node:
        cars = Ledger(node, cars.name)
        cars.run("INSERT INTO Cars ?", "{n: 5}")
        cars.until_export(export)
        eventually(lambda: 5 in streamed(aws))
    assert len(exported(aws, export)) == tip["sequenceNo"] + 1
    assert streamed(aws) <= {4, 5}


def test_jobs_need_the_right_to_read_and_are_logged(aws, tmp_path):
    log = tmp_path / "reads"
    settings = {**SETTINGS, "access_control": True, "read_log_tables": ("*/*",), "read_log_file": log}
    with Guarded(tmp_path, settings) as node:

        def connected(token):
            key = node.send(token, "GET", "/v1/access/aws-key").json
            return Ledger(node, "dmv", key_id=key["access_key_id"], secret=key["secret_access_key"])

        for path, body in (("", None), ("/tables/Cars", None), ("/tables/Cars/documents/a", {"n": 1})):
            assert node.send(node.admin, "PUT", f"/v1/ledgers/dmv{path}", body).status == 201
        node.token("other", "reader", ledger="dmv", table="Cars")
        other, reader = connected(node.token("other", "auditor")), connected(node.token("ann", "reader"))
        stream = reader.stream()
        cancel = partial(other.qldb.cancel_journal_kinesis_stream, LedgerName="dmv", StreamId=stream)
        for ask in (other.export, other.stream, cancel):
            with pytest.raises(ClientError, match="AccessDeniedException"):
                ask()
        eventually(lambda: streamed(aws))
        (line,) = map(json.loads, log.read_text().splitlines())
        assert (line["principal"], line["request_id"], line["keys"]) == ("ann", stream, ["a"])
        node.send(node.admin, "DELETE", "/v1/access/grants/ann/reader")
        node.send(node.admin, "PUT", "/v1/ledgers/dmv/tables/Cars/documents/a", {"n": 2})
        assert other.until_stream(stream, "FAILED")["ErrorCause"] == "IAM_PERMISSION_REVOKED"
        assert streamed(aws) == {1}
