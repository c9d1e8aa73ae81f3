"""Files that version 0.2.0 has stored, erased, or left in the source of a move."""

import io
import json

import pytest

from chaos.checkers.traces import files_with
from stele.cli.data.uncertain_files import list_uncertain
from stele.cli.options.connection import Session
from stele.client import BlockingClient, Gone, TrustPolicy
from stele.format.attachment import CHUNK_SIZE_BYTES
from tests.background_work import until_erased
from tests.releases.test_upgrade import cluster_of

pytestmark = pytest.mark.system

RELEASE = "4deb6e8f"


def erase_correction(ledger, key):
    seq = ledger.erase("t", key, [2], reason="r").seq
    until_erased(ledger, seq)


def uncertain(url, ledger, capsys):
    capsys.readouterr()
    list_uncertain(ledger, session=Session(endpoints=url, format="json"))
    return [(each["key"], each["name"]) for each in json.loads(capsys.readouterr().out)]


def check_uncertain_files(url, capsys):
    """The files of "early" are named until they are attached again, and none is current by itself."""
    assert uncertain(url, "files", capsys) == [("early", "a"), ("early", "b")]
    assert uncertain(url, "moved", capsys) == []
    with BlockingClient(url, trust=TrustPolicy.on_first_use()) as client:
        files, warnings = client.ledger("files"), []
        listed = files.attachments("t", "early", superseded=True)
        assert [(each.superseded, each.uncertain) for each in listed] == [(True, True)] * 2
        assert files.attachments("t", "early", warn=warnings.append) == []
        files.attachments("t", "late", warn=warnings.append)
        assert [each.id in text for each, text in zip(listed, warnings, strict=True)] == [True, True]
        with pytest.raises(Gone, match=listed[1].id):
            files.download("t", "early", "b", io.BytesIO())
        files.download("t", "early", listed[1].id, content := io.BytesIO())
        files.attach("t", "early", content.getvalue(), name="b")
        assert [each.name for each in files.attachments("t", "early")] == ["b"]
    assert uncertain(url, "files", capsys) == [("early", "a")]


@pytest.mark.extended
def test_an_upgrade_heals_a_moved_source_and_brings_back_no_superseded_file(tmp_path, capsys):
    gone, kept = b"the file of an erased document. ", b"the file of another document... "
    with cluster_of(RELEASE, tmp_path) as members:
        members.settled()
        with BlockingClient([*map(members.url, members.http)]) as client:
            files, moved = client.ledger("files"), client.ledger("moved")
            for each in (files, moved):
                client.create_ledger(each.name)
                each.create_table("t")
            for key in ("early", "late"):
                files.attach("t", key, b"0", name="b", data={})
                for each in (b"1", b"2"):
                    files.attach("t", key, each, name="a")
                files.put("t", key, {})
            erase_correction(files, "early")

            moved.attach("t", "gone", gone * (CHUNK_SIZE_BYTES // 2), name="a", data={})
            moved.attach("t", "kept", kept * 3, name="a", data={})
            seq = moved.erase("t", "gone", "all", reason="r").seq
            moved.set_move("paused", "other")
            size = sum(1 for _ in moved.export()) - 1
            for state in ("committed", "moved"):
                moved.set_move(state, "other", size=size)
            assert files_with(tmp_path, gone)

            for node_id in members.http:
                members.stop(node_id)
            members.trees.clear()
            members.start()
            members.until_whole()
            until_erased(moved, seq)
            assert (files_with(tmp_path, gone), bool(files_with(tmp_path, kept))) == ([], True)
            assert moved.info().departure.size == size

            assert files.download("t", "late", "a", io.BytesIO()).version == 2
            erase_correction(files, "late")
            for key, current in (("early", []), ("late", ["b"])):
                assert [each.name for each in files.attachments("t", key)] == current
                assert len(files.attachments("t", key, superseded=True)) == 2
                with pytest.raises(Gone):
                    files.download("t", key, "a", io.BytesIO())
        check_uncertain_files(members.url(members.settled()), capsys)
