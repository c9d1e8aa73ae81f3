"""The archiver and the leader under the known failures of log archives."""

import itertools
import shutil
from collections import Counter
from unittest.mock import Mock

import obstore
import pyrage
import pytest
from obstore.exceptions import AlreadyExistsError, GenericError
from obstore.store import MemoryStore

from node.upkeep import archive_segments, archiver
from stele.backup import archive, follow
from stele.backup.archive import Archive
from stele.backup.repository import Repository, RepositoryFailed
from stele.client import Conflict
from stele.format.times import format_time
from stele.wire.cluster import ArchivePosition
from tests.advice.following import advised
from tests.archive.archiving import now, segments_in, succeeds
from tests.waiting import HANG_S, eventually

pytestmark = pytest.mark.system

BUCKET = "s3://bucket"


class Bucket:
    """An object store in memory that counts requests, and can refuse writes."""

    def __init__(self, monkeypatch):
        self.requests, self.written, self.is_down = Counter(), Counter(), False
        self.refused, stores = 0, {}
        monkeypatch.setattr(
            "stele.backup.destination.open_store", lambda url, **_: stores.setdefault(url, MemoryStore())
        )
        for name in ("put", "get", "head", "list", "list_with_delimiter", "delete", "open_writer"):
            monkeypatch.setattr(obstore, name, self._counted(name, getattr(obstore, name)))

    def _counted(self, name, function):
        def request(store, path, *arguments, **options):
            if self.is_down:
                self.refused += 1
                raise GenericError("503 Service Unavailable")
            self.requests[name] += 1
            self.written[path if name in ("put", "open_writer") else ""] += name in ("put", "open_writer")
            return function(store, path, *arguments, **options)

        return request


@pytest.fixture
def bucket(monkeypatch):
    return Bucket(monkeypatch)


def backup_findings(site):
    return [each for each in site.stele("cluster", "check", "-o", "json").json if each["check"] == "backup"]


def until_complete(erasure):
    eventually(lambda: erasure().complete, "the erasure completes")


def reports_age(site):
    return b"\nstele_archive_age_seconds " in site.node.ask("GET", "/metrics").body


def erase(site, key):
    site.put(key)
    seq = site.books.erase("t", key, "all", reason="asked").seq
    return lambda: site.books.erasure(seq)


def test_the_node_notices_a_stopped_archiver_until_it_is_unregistered(site, monkeypatch):
    assert not reports_age(site)
    follower = site.follow()
    (passed,) = backup_findings(site)
    assert (passed["result"], "the archive has all writes" in passed["detail"]) == ("passed", True)
    follower.stop()
    site.put("unarchived")
    site.restart()  # Only the registration tells the node of the archiver now.
    monkeypatch.setattr(archiver, "ARCHIVE_AGE_S_MAX", 0.0)
    assert ("failed", "archive-behind") in [(each["result"], each["code"]) for each in backup_findings(site)]
    assert reports_age(site)
    erasure = erase(site, "a")
    eventually(lambda: erasure().replicas[0].awaited_members == ("archiver",), "the erasure waits")
    assert (erasure().complete, erasure().archived) == (False, False)

    succeeds(site.stele(*advised("run `stele (backup unfollow)`", site.node.alarms()["archive-behind"])))
    assert site.node.alarms() == {}
    until_complete(erasure)
    assert erasure().archived is None


def test_erasures_and_restarts_make_no_gap(site):
    follower = site.follow()
    for key in "abc":
        until_complete(erase(site, key))
    follower.stop()
    erasure = erase(site, "d")
    site.restart()
    site.follow(until_base=False)
    until_complete(erasure)
    assert (erasure().archived, len(site.chains()), len(site.chains()[0].bases)) == (True, 1, 1)


@pytest.mark.extended
def test_an_archiver_that_keeps_up_is_not_given_up_without_a_wait(new_site):
    site = new_site(erasure_wait_s=0)
    site.follow()
    erasure = erase(site, "a")
    until_complete(erasure)
    assert (erasure().archived, len(site.chains())) == (True, 1)


def test_a_gap_is_reported_and_begins_a_base(new_site, monkeypatch):
    site = new_site(erasure_wait_s=0)
    follower = site.follow()
    site.put("before")
    before = now()
    site.put("last")
    follower.catch_up()
    follower.stop()
    in_gap = now()
    erasure = erase(site, "in the gap")
    site.node.advance(120)
    eventually(lambda: erasure().complete, "the archiver is given up")
    assert (erasure().archived, "archive-gap" in site.node.alarms()) == (False, True)
    assert "a restore may bring" in site.stele("erasure", "show", "books", erasure().seq, "--wait").err

    with monkeypatch.context() as patches:
        patches.setattr(follow.Archiver, "_take_base", Mock(side_effect=RepositoryFailed("503")))
        follower = site.follow(until_base=False)
        follower.until_said("cannot take a base")
        follower.catch_up()
        assert (erasure().archived, "archive-gap" in site.node.alarms()) == (False, True)
        text = site.restore().refused(2, "gap")
        assert site.restore(*advised(r"add (--backup \S+)", text)).documents() == ["before", "last"]
        follower.stop()
    follower = site.follow()
    site.put("after")
    follower.catch_up()
    assert (erasure().archived, site.node.alarms()) == (True, {})
    assert site.restore().documents() == ["after", "before", "last"]
    earlier = site.restore("--until", before, "--yes")
    assert (earlier.documents(), "acts in the gap" in earlier.text) == (["before"], True)
    site.restore("--until", in_gap, "--yes").refused(2, "not known to be complete")


def test_a_bucket_that_refuses_writes_neither_stops_writers_nor_fills_the_disk(new_site, bucket):
    site = new_site(log_retained_mib=1)
    follower = site.follow(BUCKET)
    bucket.is_down = True
    for number in range(8):
        site.books.put("t", f"{number}", {"text": "x" * 500_000})
    eventually(lambda: "archive-gap" in site.node.alarms(), "the log is compacted")
    bucket.is_down = False
    follower.until_said("stored the base", 2)
    assert len(site.restore(place=BUCKET).documents()) == 8


def test_a_backlog_is_archived_in_several_segments(site, monkeypatch):
    site.follow().stop()
    site.put(*"abc")
    site.restart()  # Its election appends an entry that cannot end a segment.
    site.put(*"def")
    monkeypatch.setattr(archive_segments, "RECORDS_SIZE_BYTES_MAX", 1)
    count = len(segments_in(site.place))
    site.follow(until_base=False).catch_up()
    assert len(segments_in(site.place)) >= count + 6
    assert site.restore().documents() == [*"abcdef"]


def test_two_archivers_overlap_and_another_destination_is_refused(site):
    first, second = site.follow(), site.follow(until_base=False)
    numbers = itertools.count()
    eventually(lambda: site.put(f"{next(numbers):03}") or min(first.steps, second.steps) > 10, "both archive")
    first.stop()
    site.put("last")
    second.catch_up()
    assert len(site.chains()) == 1
    succeeds(site.stele("backup", "verify", site.place))
    assert len(site.restore().documents()) == next(numbers) + 1

    other = site.folder / "other"
    refused = site.stele("backup", "follow", other)
    assert refused.code == 4
    succeeds(site.stele(*advised("stele (backup unfollow)", refused.err)))
    assert isinstance(second.ended.exception(HANG_S), Conflict)
    site.follow(other)
    assert "last" in site.restore(place=other).documents()


def test_the_destination_of_another_cluster_is_refused(site, new_site):
    site.follow()
    other = new_site()
    assert "another cluster" in other.stele("backup", "follow", site.place).err
    assert not reports_age(other)


def test_an_idle_cluster_is_told_from_a_dead_archiver(site, monkeypatch):
    follower = site.follow()
    site.put("a")
    succeeds(site.stele("verify", "books", "--policy", site.policy))
    follower.catch_up()
    idle = now()
    site.restore("--until", idle, "--yes").refused(2, "not known to be complete")
    monkeypatch.setattr(follow, "HEARTBEAT_S", 0.0)
    follower.catch_up()
    assert site.restore("--until", idle, "--yes").documents() == ["a"]


@pytest.mark.extended
def test_requests_to_the_bucket_follow_the_writes(site, bucket, monkeypatch):
    follower = site.follow(BUCKET)

    def requests_during(work):
        bucket.requests.clear()
        work()
        for _ in range(3):
            follower.catch_up()
        return dict(bucket.requests)

    assert requests_during(lambda: site.put(*"abcdef")).keys() <= {"put", "head"}
    eventually(lambda: not requests_during(lambda: None), "an idle cluster causes no request")
    (chain,) = Archive(Repository(BUCKET)).chain_ids()
    bucket.requests.clear()
    assert follower.archiver._newest_base(ArchivePosition(chain))
    assert 3_600 / follow.HEARTBEAT_S + bucket.requests.total() * 3_600 / follow.BASE_LOOKUP_S <= 20

    monkeypatch.setattr(follow, "BASE_AFTER_SIZE_BYTES", 10_000)
    site.books.put("t", "large", {"text": "x" * 10_000})
    follower.until_said("stored the base", 2)
    follower.stop()
    site.follow(BUCKET, whole=True)
    assert (max(bucket.written.values()), bucket.requests["delete"]) == (1, 0)


def test_segments_go_on_while_a_base_is_copied(site, monkeypatch):
    follower = site.follow()
    copy = follower.archiver._copy_base

    def slow_copy(whole):
        backup = copy(whole)
        site.put("meanwhile")
        follower.catch_up()
        monkeypatch.setattr(follow, "BASE_INTERVAL_S", 1e9)
        return backup

    follower.archiver._copy_base = slow_copy
    monkeypatch.setattr(follow, "BASE_INTERVAL_S", 0.0)
    follower.until_said("stored the base", 2)
    (chain,) = site.chains()
    assert site.restore("--until", format_time(chain.bases[1].link.at_us), "--yes").documents() == [
        "meanwhile"
    ]


def test_an_archiver_that_cannot_store_does_not_delay_an_erasure_for_ever(new_site, bucket):
    site = new_site(erasure_wait_s=0)
    follower = site.follow(BUCKET)
    bucket.is_down = True
    erasure = erase(site, "a")
    follower.until_said("cannot archive")
    for _ in range(100):
        requests = bucket.refused
        eventually(lambda: erasure().complete or bucket.refused > requests, "the archiver asks")  # noqa: B023
        if erasure().complete or "archive-gap" in site.node.alarms():
            break
        site.node.advance(5)
    else:
        pytest.fail("the archiver was not given up")
    assert erasure().archived is False


def test_the_end_of_a_chain_is_in_its_last_folder(site, monkeypatch):
    monkeypatch.setattr(archive, "_FOLDER_ENTRIES", 2)
    follower = site.follow()
    for key in "abcde":
        site.put(key)
        follower.catch_up()
    follower.stop()
    last = segments_in(site.place)[-1]
    assert last.parent != segments_in(site.place)[0].parent
    assert site.place / site.chains()[0].end.path == last
    assert site.restore().documents() == [*"abcde"]


def test_a_part_of_a_backlog_does_not_vouch_for_the_present(site, monkeypatch):
    site.follow().stop()
    site.put(*"abc")
    written = now()
    monkeypatch.setattr(archive_segments, "RECORDS_SIZE_BYTES_MAX", 1)
    site.follow(until_base=False).catch_up()
    assert site.restore("--until", written, "--yes").documents() == [*"abc"]


def test_an_archiver_whose_first_segment_fails_continues_where_another_has_stopped(site, monkeypatch):
    store, blocked = Archive.store, {}

    def failing(self, *arguments):
        if blocked.setdefault("archive", self) is self:
            raise RepositoryFailed("503")
        return store(self, *arguments)

    monkeypatch.setattr(Archive, "store", failing)
    late = site.follow(until_base=False)
    late.until_said("cannot archive")
    site.follow().stop()
    site.put("between")
    blocked["archive"] = None
    late.catch_up()
    assert site.restore().documents() == ["between"]


@pytest.mark.parametrize(
    "lost",
    [
        pytest.param("all segments", marks=pytest.mark.extended),
        "one segment",
        pytest.param("the bases", marks=pytest.mark.extended),
    ],
)
def test_an_archive_that_cannot_be_restored_is_reported_and_gets_a_base(site, monkeypatch, lost):
    follower = site.follow()
    for key in "abc":
        site.put(key)
        follower.catch_up()
    follower.stop()
    with_entries = [each for each in segments_in(site.place) if len({*each.name.split("-")[:2]}) == 2]
    files = {
        "all segments": segments_in(site.place),
        "one segment": with_entries[-2:-1],
        "the bases": list(site.place.glob("archive/bases/backups/*")),
    }
    for each in files[lost]:
        each.unlink()
    with monkeypatch.context() as patches:
        patches.setattr(follow.Archiver, "_take_base", Mock(side_effect=RepositoryFailed("503")))
        follower = site.follow(until_base=False)
        eventually(lambda: "archive-gap" in site.node.alarms(), "the alarm is raised")
        erasure = erase(site, "erased")
        until_complete(erasure)
        assert erasure().archived is False
    follower.until_said("stored the base")
    assert site.restore().documents() == [*"abc"]


def test_a_conflict_that_has_stored_nothing_is_not_taken_for_success(site, bucket, monkeypatch):
    follower = site.follow(BUCKET)
    put, conflicts = obstore.put, [AlreadyExistsError("409 ConditionalRequestConflict")]

    def conflicting(*arguments, **options):
        if conflicts:
            raise conflicts.pop()
        return put(*arguments, **options)

    monkeypatch.setattr(obstore, "put", conflicting)
    for key in "ab":
        site.put(key)
        follower.catch_up()
    assert site.restore(place=BUCKET).documents() == ["a", "b"]


def test_new_recipients_begin_a_base_and_are_not_forgotten_before(site, monkeypatch):
    site.follow().stop()
    recipient = str(pyrage.x25519.Identity.generate().to_public())
    with monkeypatch.context() as patches:
        patches.setattr(follow.Archiver, "_take_base", Mock(side_effect=RepositoryFailed("503")))
        follower = site.follow(until_base=False, recipient=(recipient,))
        follower.until_said("cannot take a base")
        follower.stop()
    assert "--plain" in site.stele("backup", "follow", site.place).err
    site.follow(recipient=(recipient,))
    listed = site.stele("backup", "list", site.place, "--archive", "-o", "json").json
    assert [each["recipients"] for each in listed] == [[], [recipient]]


def test_a_base_restores_its_own_time_although_a_write_overtook_the_request(site, monkeypatch):
    segments = site.node.node.services.segments
    after = segments.after
    # As if each request had waited a minute for its read barrier.
    monkeypatch.setattr(segments, "after", lambda position, asked_us: after(position, asked_us - 60_000_000))
    site.follow().stop()
    site.put("a")
    site.follow(until_base=False).catch_up()
    assert site.restore("--until", format_time(site.chains()[0].until_us), "--yes").documents() == ["a"]


def test_a_destination_that_goes_back_in_time_gets_a_base(site):
    follower = site.follow()
    copy = shutil.copytree(site.place, site.folder / "copy", ignore=shutil.ignore_patterns(".*"))
    site.put("a")
    follower.catch_up()
    site.place.rename(site.folder / "newer")
    copy.rename(site.place)
    site.put("b")
    follower.until_said("stored the base", 2)
    follower.stop()
    assert site.restore().documents() == ["a", "b"]


@pytest.mark.extended
def test_a_destination_that_is_emptied_gets_a_base_and_stays_registered(site, monkeypatch):
    monkeypatch.setattr(follow, "BASE_CHECK_S", 0.0)
    follower = site.follow()
    site.place.rename(site.folder / "deleted")
    site.place.mkdir()
    site.put("a")
    follower.until_said("stored the base", 2)
    follower.stop()
    site.put("b")
    site.follow(until_base=False).catch_up()
    assert site.restore().documents() == ["a", "b"]
