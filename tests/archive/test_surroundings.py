"""The archive among lifecycle rules, prunes, rehearsals, and buckets that hang, fail or list too little."""

import os
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Event, Thread
from unittest.mock import patch
from urllib.parse import parse_qsl, urlsplit

import pytest

from stele.backup import destination, follow
from stele.backup.archive import Archive, SegmentName
from stele.backup.repository import Repository, RepositoryFailed, RepositoryUnreachable
from stele.common.object_store import open_store, open_writer
from tests.archive.archiving import succeeds
from tests.node.served import ServedNode
from tests.ports import free_port
from tests.waiting import HANG_S

pytestmark = pytest.mark.system

PLACE = "s3://bucket/stele"
CHAIN = "20270101T000000Z-00000000"


class Bucket(ThreadingHTTPServer):
    """Lists `keys`, and ends each listing after two entries without a continuation token.

    The next requests get the statuses in `faults`. None leaves a request unanswered.
    """

    daemon_threads = True

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.keys, self.faults, self.methods, self.closed = [], [], [], Event()

    def listing(self, query):
        prefix, entries = query["prefix"], {}
        for key in sorted(self.keys):
            if key.startswith(prefix) and key > query.get("start-after", ""):
                name, slash, _ = key.removeprefix(prefix).partition("/")
                if slash and "delimiter" in query:
                    entries[f"<CommonPrefixes><Prefix>{prefix}{name}/</Prefix></CommonPrefixes>"] = None
                else:
                    details = "<Size>1</Size><LastModified>2027-01-01T00:00:00Z</LastModified>"
                    entries[f"<Contents><Key>{key}</Key>{details}</Contents>"] = None
        return f"<ListBucketResult>{''.join(list(entries)[:2])}</ListBucketResult>"


class Handler(BaseHTTPRequestHandler):
    def log_message(self, *_):
        pass

    def respond(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.methods.append(self.command)
        query, body = dict(parse_qsl(urlsplit(self.path).query)), ""
        status = {"HEAD": 404, "DELETE": 403}.get(self.command, 200)
        if self.server.faults and (status := self.server.faults.pop(0)) is None:
            self.server.closed.wait(HANG_S)
            return
        if "list-type" in query:
            body = self.server.listing(query)
        elif self.command == "POST":
            body = "<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>"
        self.send_response(status)
        self.send_header("ETag", '"1"')
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = respond


@pytest.fixture
def bucket():
    with Bucket() as server, patch.dict(os.environ):
        Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        os.environ.update(
            AWS_ENDPOINT_URL=f"http://127.0.0.1:{server.server_port}",
            AWS_ALLOW_HTTP="true",
            AWS_ACCESS_KEY_ID="id",
            AWS_SECRET_ACCESS_KEY="key",
        )
        for name in ("SSL_CERT_FILE", "SSL_CERT_DIR"):  # Without any authority, obstore opens no store.
            os.environ.pop(name, None)
        yield server
        server.closed.set()
        server.shutdown()


def test_listings_that_end_early_are_continued(bucket):
    names = [SegmentName(CHAIN, last, last - 20_000, last) for last in range(20_000, 500_000, 20_000)]
    ids = [f"2027010{day}T000000.000Z" for day in range(1, 6)]
    bucket.keys = [f"stele/{each.path}" for each in names] + [f"stele/backups/{each}.json" for each in ids]
    archive = Archive(repository := Repository(PLACE))
    assert archive.end(CHAIN) == names[-1]
    assert list(archive.names(CHAIN)) == names
    assert list(repository.manifests()) == ids


def test_an_object_with_the_name_of_a_folder_repeats_no_segment(bucket):
    name = SegmentName(CHAIN, 2, 1, 1)
    bucket.keys = [f"stele/{name.path}", f"stele/{name.path.rpartition('/')[0]}"]
    assert list(Archive(Repository(PLACE)).names(CHAIN)) == [name]


def test_a_small_upload_does_not_wait_long_for_a_response(bucket, monkeypatch):
    monkeypatch.setattr(destination, "_SMALL_LIMIT_S", 1)
    bucket.faults, began_s = [None], time.monotonic()
    with pytest.raises(RepositoryUnreachable):
        Archive(Repository(PLACE))._create_once("small", b"\n")
    assert time.monotonic() - began_s < HANG_S / 2


def test_a_short_time_limit_does_not_apply_to_later_stores(bucket):
    os.environ["GOOGLE_READ_TIMEOUT"] = "2min"
    open_store(PLACE, limit_s=1)
    assert (os.environ["AWS_READ_TIMEOUT"], os.environ["GOOGLE_READ_TIMEOUT"]) == ("5min", "2min")


def test_a_patient_reader_outlasts_errors(bucket):
    archive = Archive(Repository(PLACE, is_patient=True))
    bucket.faults = [503] * 12
    assert archive.bases.manifests() == {}


@pytest.mark.parametrize("status", [403, 404])
def test_a_patient_reader_does_not_retry_a_refusal(bucket, status):
    bucket.faults = [status] * 3
    with pytest.raises(RepositoryFailed):
        Repository(PLACE, is_patient=True).manifests()
    assert bucket.methods == ["HEAD", "GET"]


def test_a_patient_reader_does_not_wait_for_a_wrong_address(bucket):
    os.environ["AWS_ENDPOINT_URL"] = f"http://127.0.0.1:{free_port()}"
    with pytest.raises(RepositoryUnreachable):
        Repository(PLACE, is_patient=True)


def test_a_refused_abort_does_not_hide_the_failure(bucket):
    def upload():
        with open_writer(open_store(PLACE), "large") as target:
            for _ in range(32):
                target.write(bytes(1 << 20))
            raise RepositoryFailed("a part has failed")

    with pytest.raises(RepositoryFailed, match="a part has failed"):
        upload()
    assert "DELETE" in bucket.methods


def test_a_base_that_lacks_a_file_is_replaced(site):
    site.put("a")
    site.follow().stop()
    next(site.place.glob("archive/bases/files/*/MANIFEST-*")).unlink()
    site.follow()
    assert site.restore().documents() == ["a"]


def test_the_archiver_goes_on_after_its_id_has_expired(site):
    site.follow().stop()
    known = (site.place / "archive/id").read_text()
    (site.place / "archive/id").unlink()
    site.follow(until_base=False).until_said("archiving into")
    assert (site.place / "archive/id").read_text() == known


def test_a_rehearsal_in_the_same_destination_is_pointed_out(site, monkeypatch):
    monkeypatch.setattr(follow, "BASE_LOOKUP_S", 0.2)
    follower = site.follow()
    restored = site.restore()
    site.start(ServedNode(site.folder, restored.settings))
    assert not [each for each in follower.lines if "warning" in each]
    site.follow()
    recovery = f"after a recovery on {restored.settings['node_id']} at 20"
    follower.until_said("warning: another cluster archives into")
    assert recovery in follower.lines[-1]
    assert recovery in succeeds(site.stele("backup", "list", site.place, "--archive")).err


def test_an_erasure_says_that_the_archive_keeps_the_content(site):
    site.put("a", "b")
    erase = ("erasure", "create", "--all", "--reason", "asked", "books", "t")
    assert "archive" not in succeeds(site.stele(*erase, "a")).err
    site.follow()
    assert "the archive keeps the content until" in succeeds(site.stele(*erase, "b")).err


def test_a_restore_that_a_prune_overtakes_is_repeated(site):
    follower = site.follow()
    site.put("a")
    follower.catch_up()
    follower.stop()
    read, pruned = Repository.read, []

    def overtaken(*arguments):
        if not pruned:
            pruned.append(True)
            site.follow(whole=True).stop()
            succeeds(site.stele("backup", "prune", site.place, "--keep-days", 0))
        return read(*arguments)

    with patch.object(Repository, "read", overtaken):
        assert "--until" not in site.restore().refused(2, "repeat the command")
    assert site.restore().documents() == ["a"]
