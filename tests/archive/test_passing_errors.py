"""Long work outlasts a bucket's passing errors, keeps its finished files, and ends at lasting ones."""

import os
from collections import Counter
from datetime import timedelta
from unittest.mock import patch

import pytest
from obstore.exceptions import AlreadyExistsError

from stele.backup import create
from stele.backup.repository import Repository, RepositoryFailed
from stele.common import object_store
from stele.period.export_folder import ExportFolder
from tests.archive.archiving import succeeds
from tests.writers import bucket as buckets

pytestmark = pytest.mark.system

PLACE = "s3://bucket/stele"
STALLED, SLOW_DOWN = (400, "RequestTimeout"), (503, "SlowDown")
CONFLICT, DENIED = (409, "ConditionalRequestConflict"), (403, "AccessDenied")
OUTAGE = [SLOW_DOWN] * 12
"""More than obstore's own retries."""


class Handler(buckets.Handler):
    """The server's `faults` has the next errors by method and part of the path."""

    def parse_request(self):
        if not super().parse_request():
            return False
        self.server.requests[self.command, self.path] += 1
        for (method, part), errors in self.server.faults.items():
            if method == self.command and part in self.path and errors:
                status, code = errors.pop(0)
                content = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                if code == "StoredAnyway":
                    self.file.write_bytes(content)
                self.answer(status, f"<Error><Code>{code}</Code></Error>".encode())
                return False
        return True

    def listed(self, query):
        yield from super().listed(query)
        prefix = query.get("prefix", "")
        for each in (self.server.folder / prefix).glob("*/") if "delimiter" in query else ():
            yield f"<CommonPrefixes><Prefix>{prefix}{each.name}/</Prefix></CommonPrefixes>"

    def do_DELETE(self):
        self.answer(204)

    def do_POST(self):
        if "uploads" not in self.path:
            return super().do_POST()
        return self.answer(200, b"<Result><UploadId>1</UploadId></Result>")


@pytest.fixture
def bucket(tmp_path, monkeypatch):
    short = timedelta(milliseconds=1)
    monkeypatch.setitem(
        object_store.PATIENT_RETRIES, "backoff", {"init_backoff": short, "max_backoff": short, "base": 2}
    )
    monkeypatch.setattr(object_store, "_PAUSE_S_MIN", 0.01)
    (tmp_path / "bucket/stele").mkdir(parents=True)
    with buckets.serving(tmp_path / "bucket") as server, patch.dict(os.environ, server.environment):
        for name in ("SSL_CERT_FILE", "SSL_CERT_DIR"):  # Without any authority, obstore opens no store.
            os.environ.pop(name, None)
        server.RequestHandlerClass, server.faults, server.requests = Handler, {}, Counter()
        yield server


def uploads(bucket):
    """How often each of the database's tables was uploaded, under any name."""
    paths = [path for method, path in bucket.requests.elements() if method == "PUT" and ".sst" in path]
    assert paths
    return Counter(path.partition(".sst")[0] for path in paths)


def test_the_commands_outlast_passing_errors(site, bucket, tmp_path):
    def outlasts(faults, *command):
        bucket.faults = {request: list(errors) for request, errors in faults.items()}
        succeeds(site.stele("backup", *command))
        assert not any(bucket.faults.values())

    faults = {("PUT", "/files/"): OUTAGE, ("PUT", "OPTIONS"): [STALLED], ("PUT", "/backups/"): [CONFLICT]}
    outlasts(faults | {("PUT", "/lineage"): [STALLED]}, "create", PLACE)
    outlasts({("GET", "/files/"): OUTAGE}, "verify", PLACE)
    outlasts({("GET", "/files/"): OUTAGE}, "restore", PLACE, tmp_path / "restored")
    site.put("a")
    outlasts({}, "create", PLACE)
    outlasts({("POST", "delete"): [*OUTAGE, STALLED]}, "prune", PLACE, "--keep", 1)
    assert len(Repository(PLACE).manifests()) == 1


def test_a_lasting_error_ends_a_backup_at_once(site, bucket):
    for error in (DENIED, (404, "NoSuchBucket")):
        bucket.faults = {("PUT", "/files/"): (errors := [error] * 2)}
        assert site.stele("backup", "create", PLACE).code == 1
        assert len(errors) == 1


def test_a_backup_gives_up_if_an_error_does_not_pass(site, bucket, monkeypatch):
    monkeypatch.setattr(create, "pauses_s", lambda: iter([0.01] * 2))
    bucket.faults = {("PUT", "OPTIONS"): (errors := [STALLED] * 9)}
    assert site.stele("backup", "create", PLACE).code == 1
    assert 0 < len(errors) <= 6


@pytest.mark.parametrize(
    "faults",
    [{("PUT", "OPTIONS"): [STALLED, DENIED]}, {("PUT", "bases/backups/"): [CONFLICT]}],
    ids=["file", "manifest"],
)
def test_the_archiver_keeps_its_finished_files(site, bucket, faults):
    site.put("a")
    bucket.faults = {request: list(errors) for request, errors in faults.items()}
    site.follow(PLACE)
    assert not any(bucket.faults.values())
    assert set(uploads(bucket).values()) == {1}
    assert site.restore(place=PLACE).documents() == ["a"]


def test_a_base_names_no_finished_file_with_erased_contents(site, bucket):
    site.put("erased", "kept")
    bucket.faults = {("PUT", "OPTIONS"): (errors := [DENIED] * 1_000)}
    follower = site.follow(PLACE, until_base=False)
    follower.until_said("cannot take a base")
    finished = {each.name for each in bucket.folder.rglob("*.sst*")}
    succeeds(site.stele("erasure", "create", "--all", "--reason", "asked", "--wait", "books", "t", "erased"))
    errors.clear()
    follower.until_said("stored the base")
    base = Repository(f"{PLACE}/archive/bases").get(None)
    assert finished - {base.path_of(each).rpartition("/")[2] for each in base.files}
    succeeds(site.stele("backup", "verify", PLACE))


def test_a_repeated_conditional_write_knows_its_own_object(bucket):
    repository = Repository(PLACE, is_patient=True)
    bucket.faults = {("PUT", "own"): [CONFLICT, (400, "RequestTimeout"), (500, "StoredAnyway")]}
    repository.create("own", b"1")
    assert (bucket.folder / "stele/own").read_bytes() == b"1"
    bucket.faults = {("PUT", "own"): [STALLED, CONFLICT]}
    with pytest.raises(AlreadyExistsError):
        repository.create("own", b"2")
    assert (bucket.folder / "stele/own").read_bytes() == b"1"


def test_a_stalled_part_is_a_passing_error(bucket):
    bucket.faults = {("PUT", "partNumber"): [STALLED]}
    with pytest.raises(OSError, match="partNumber") as raised, Repository(PLACE).writer("large") as target:
        target.write(bytes(6 << 20))
    assert object_store.is_passing(raised.value)


def test_a_missing_setting_is_a_lasting_error(bucket):
    del os.environ["AWS_ALLOW_HTTP"]
    with pytest.raises(RepositoryFailed) as raised:
        Repository(PLACE, is_patient=True).manifests()
    assert not object_store.is_passing(raised.value.__cause__)


@pytest.mark.extended
def test_patience_does_not_wait_for_conditional_writes(bucket):
    bucket.faults = {("PUT", "own"): [(501, "NotImplemented")] * 11}
    Repository(PLACE, is_patient=True).create("own", b"1")
    assert bucket.requests["GET", "/bucket/stele/own"] == 1, "only a write without a condition is read back"


def test_an_export_outlasts_passing_errors(bucket, tmp_path):
    (draft := tmp_path / "draft").write_bytes(b"blocks")
    bucket.faults = {("PUT", "export"): [STALLED, *OUTAGE], ("GET", "export"): list(OUTAGE)}
    ExportFolder(PLACE).publish(draft, "export")
    assert not any(bucket.faults.values())
    assert (bucket.folder / "stele/export").read_bytes() == b"blocks"
