"""Restores from the bases that rehearsals have stored, in a bucket or on their host."""

import shutil

import pytest

from stele.backup.repository import Repository
from tests.advice.following import advised
from tests.archive.archiving import NewNode, segments_in, steled
from tests.archive.test_kept_copy import KEYS, host, made  # noqa: F401
from tests.archive.test_passing_errors import DENIED, PLACE, STALLED, bucket  # noqa: F401

pytestmark = pytest.mark.system


def test_a_forged_file_of_a_rehearsed_base_is_refused(host):  # noqa: F811
    assert host.run() == (0, False)
    for each in host.place.glob("archive/rehearsed/files/*/*.sst*"):
        each.write_bytes(bytes(each.stat().st_size))
    host.restore().refused(1, "has changed")


def test_a_lost_segment_that_a_rehearsed_base_covers_loses_no_write(host):  # noqa: F811
    assert host.run() == (0, False)
    for each in segments_in(host.place)[:-1]:
        each.unlink()
    text = host.site.restore(place=host.place).refused(1)
    option = advised(r"add (--rehearsals) with", text)
    assert host.site.restore(*option, host.file, place=host.place).documents() == KEYS


@pytest.mark.parametrize("folder", ["bases", "rehearsed"])
def test_a_folder_of_bases_is_not_taken_for_the_whole_archive(host, folder):  # noqa: F811
    place = host.place / "archive" / folder
    host.site.restore(place=place).refused(2, "segments")
    assert steled("check-backup", place, "--policy", host.site.policy).code == 2


@pytest.mark.extended
def test_a_rehearsed_base_needs_neither_earlier_nor_later_segments(host):  # noqa: F811
    assert host.run() == (0, False)
    for each in segments_in(host.place)[:-1]:
        each.unlink()
    assert host.restore().documents() == KEYS
    host.file.write_bytes(b"")
    host.restore().refused(1)


@pytest.mark.extended
def test_a_rehearsal_that_may_only_read_a_bucket_is_restored_from_its_host(host, bucket):  # noqa: F811
    shutil.rmtree(host.place / "archive/rehearsed")
    shutil.copytree(host.place, bucket.folder / "stele", dirs_exist_ok=True)
    host.place, rehearsed = PLACE, f"{PLACE}/archive/rehearsed"
    bucket.faults = {(method, "/"): [DENIED] * 99 for method in ("PUT", "POST", "DELETE")}
    assert (host.run(), Repository(rehearsed).manifests()) == ((0, False), {})
    given = "--policy", host.site.policy, "--rehearsals", host.file, "--kept", host.keep
    node = NewNode(host.site.folder).restore(PLACE, *given)
    assert (node.documents(), "replayed 0 log records" in node.text) == (KEYS, True)

    bucket.faults = {("PUT", "OPTIONS"): [STALLED]}
    assert (host.run(), len(Repository(rehearsed).manifests())) == ((0, False), 1)
    node = host.restore()
    assert (node.documents(), "replayed 0 log records" in node.text) == (KEYS, True)
