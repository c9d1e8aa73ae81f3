"""Backups, saved checkpoints and the Delta sink in MinIO, with versioning and restricted credentials."""

import itertools
from dataclasses import replace

import pytest

from stele.sink.delta.folders import S3Folder
from tests.commands import stele
from tests.minio import minio_server
from tests.node.qldb.journals import use_account
from tests.sink.lake import differences, holds, rows, sink

pytestmark = pytest.mark.extended

WARNING = "noncurrent versions"
_numbers = itertools.count()


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with minio_server(tmp_path_factory.mktemp("minio")) as running:
        yield running


@pytest.fixture(scope="module")
def appender(server):
    return server.account("appender", ("Deny", "s3:DeleteObject", "*"))


@pytest.fixture
def s3(server, monkeypatch):
    """The server with a new bucket, which the commands use."""
    own = replace(server, bucket=f"bucket{next(_numbers)}")
    use_account(monkeypatch, own)
    own.client().create_bucket(Bucket=own.bucket)
    return own


def run(*arguments):
    done = stele(*arguments)
    assert done.code == 0, done.err
    return done


def has_secret(s3, *, is_current):
    return any(holds(content, "SECRET") for key, content in s3.contents().items() if key[2] == is_current)


def backup_ids(place):
    return [each["id"] for each in run("backup", "list", place, "-o", "json").json]


def restored(place, folder):
    """The files of the newest backup."""
    run("backup", "restore", place, folder)
    return {each.relative_to(folder): each.read_bytes() for each in folder.rglob("*") if each.is_file()}


VERSIONING = pytest.mark.parametrize(
    "states",
    [
        (None, None, None),
        ("Enabled", None, None),
        ("Enabled", "Suspended", None),
        (None, "Enabled", "Suspended"),
    ],
    ids=["never", "enabled", "suspended", "in between"],
)
"""What the bucket's versioning is set to before each of three runs."""


@VERSIONING
def test_prune_warns_exactly_if_the_bucket_keeps_backups(states, s3, books, tmp_path):
    place = f"s3://{s3.bucket}/backups"
    for number, state in enumerate(states):
        if state:
            s3.set_versioning(state)
        books.put("postings", "k", {"amount": number})
        run("backup", "create", place)
    *pruned, newest = backup_ids(place)
    before = restored(place, tmp_path / "before")

    said = run("backup", "prune", place, "--keep", 1).err

    is_kept = any(each in key for each in pruned for key, _, _ in s3.contents())
    assert (WARNING in said) == is_kept == any(states)
    assert backup_ids(place) == [newest]
    assert restored(place, tmp_path / "after") == before
    stored = set(s3.contents().values())
    assert all(content in stored for name, content in before.items() if name.suffix == ".sst")


@VERSIONING
@pytest.mark.parametrize("is_upgraded", [False, True])
def test_no_version_keeps_erased_contents(states, s3, books, is_upgraded, monkeypatch):
    lake, delete = f"s3://{s3.bucket}/our lake", S3Folder.delete
    if is_upgraded:  # Earlier releases have left the versions.
        monkeypatch.setattr(S3Folder, "delete", lambda *both, has_versions: delete(*both, has_versions=False))
    for number, state in enumerate(states):
        if state:
            s3.set_versioning(state)
        books.put("postings", "k", {"note": "SECRET", "amount": number})
        sink(books, lake)
    books.put("postings", "k", {"amount": 7})
    books.erase("postings", "k", [0, 1, 2], reason="asked")
    sink(books, lake)
    assert differences(books, lake).keys() == ({"extra"} if is_upgraded and any(states) else set())
    monkeypatch.setattr(S3Folder, "delete", delete)
    if is_upgraded:
        sink(books, lake)

    assert not has_secret(s3, is_current=True)
    assert not has_secret(s3, is_current=False)
    assert rows(f"{lake}/postings-1/current", "_key", "amount") == [("k", 7)]
    assert not differences(books, lake)


def test_a_sink_stops_until_it_may_delete_versions(s3, books, monkeypatch):
    lake, right = f"s3://{s3.bucket}/lake", "s3:DeleteObjectVersion"
    s3.set_versioning("Enabled")
    books.put("postings", "k", {"note": "SECRET"})
    sink(books, lake)
    books.erase("postings", "k", "all", reason="asked")
    use_account(monkeypatch, s3.account("keeper", ("Deny", right, "*")))
    assert right in sink(books, lake, code=4).err
    use_account(monkeypatch, s3)
    sink(books, lake)
    assert not any(holds(content, "SECRET") for content in s3.contents().values())
    assert not differences(books, lake)


def test_backups_need_no_right_to_delete(s3, appender, books, tmp_path, monkeypatch):
    place = f"s3://{s3.bucket}/backups"
    use_account(monkeypatch, appender)
    for key in "ab":
        books.put("postings", key, {})
        run("backup", "create", place)
    stored = s3.contents()

    assert stele("backup", "prune", place, "--keep", 1).code == 1

    assert s3.contents().items() >= stored.items()
    assert len(backup_ids(place)) == 2
    run("backup", "verify", place)
    assert restored(place, tmp_path / "restored")


def test_prune_deletes_nothing_if_it_may_not_read_what_stays(s3, books, monkeypatch):
    place = f"s3://{s3.bucket}/backups"
    for key in "ab":
        books.put("postings", key, {})
        run("backup", "create", place)
    before = s3.contents()
    (folder,) = {key.split("/")[1] for key, _, _ in s3.contents() if ".sst" in key}
    use_account(
        monkeypatch, s3.account("pruner", ("Deny", "s3:GetObject", f"{s3.bucket}/backups/{folder}/*"))
    )
    assert stele("backup", "prune", place, "--keep", 1).code == 1
    assert s3.contents() == before


@pytest.mark.parametrize("versioning", [None, "Enabled", "Suspended"])
def test_checkpoints_are_only_added(versioning, s3, appender, books, tmp_path, monkeypatch):
    if versioning:
        s3.set_versioning(versioning)
    place, policy, stored = f"s3://{s3.bucket}/saved", tmp_path / "trust.policy", {}
    run("policy", "make", books.name, "-o", policy)
    use_account(monkeypatch, appender)
    for key in "ab":
        books.put("postings", key, {})
        run("checkpoint", "save", place, books.name, "--policy", policy)
        earlier, stored = stored, s3.contents()
        assert stored.items() > earlier.items()
    assert all(is_current for _, _, is_current in stored)
    verified = run("verify", books.name, "--checkpoints", place, "--policy", policy, "-o", "json")
    assert verified.json["checkpoints_held"] == 2


def test_a_sink_that_cannot_delete_does_not_finish_an_erasure(s3, appender, books, monkeypatch):
    lake = f"s3://{s3.bucket}/lake"
    books.put("postings", "k", {"note": "SECRET"})
    sink(books, lake)
    books.put("postings", "k", {"amount": 2})
    books.erase("postings", "k", [0], reason="asked")
    use_account(monkeypatch, appender)
    assert "Access Denied" in sink(books, lake, "--timeout-s", 1, code=5).err
    assert has_secret(s3, is_current=True)

    use_account(monkeypatch, s3)
    sink(books, lake)
    assert not has_secret(s3, is_current=True)
    assert rows(f"{lake}/postings-1/current", "amount") == [(2,)]
    assert not differences(books, lake)
