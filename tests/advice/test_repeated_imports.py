"""Imports and moves that fail for a rare cause, and are repeated as they say."""

import json
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from unittest.mock import patch

import msgspec
import pytest

from stele.client import BlockingLedger, SteleError, Unavailable
from stele.format.canonical import canonicalize
from stele.journal import importing, moving
from tests.advice.following import advised, changes_of, succeeds, written
from tests.advice.test_exports import PATIENT, ROWS, Killed, check_moved, copy, move, target
from tests.sink.test_events import SECRETS, receiving
from tests.waiting import HANG_S

__all__ = ["copy", "move", "target"]


@pytest.fixture
def export(stele, books, copy):
    """Exports the ledger to the file `whole`, and returns a function that does so again."""

    def export():
        succeeds(stele("export", books.name, "-o", "whole"))

    export()
    return export


@pytest.fixture
def take(stele, target):
    return lambda *flags: stele("import", "whole", "--endpoints", target.url, *flags)


def send_singly(ledger, blocks):
    for block in blocks:
        ledger.import_blocks(block, finish=block is blocks[-1])


@pytest.mark.parametrize("finder", ["command", "node", "apply"])
def test_an_export_without_contents_is_made_again(stele, books, copy, target, export, take, request, finder):
    erasure = books.erase("t", "k1", "all", reason="asked")
    export()
    lines = [json.loads(line) for line in Path("whole").read_bytes().splitlines()]
    (put,) = [each for block in lines[1:] for each in block["revisions"] if each["leaf"]["key"] == "k0"]
    del put["salt"], put["data"]
    if finder == "apply":
        put["erased"] = erasure.seq
    texts = [canonicalize(each) + b"\n" for each in lines]
    Path("whole").write_bytes(b"".join(texts))
    if finder == "command":
        said = take().err
    else:
        with pytest.raises(SteleError) as refused:
            send_singly(copy, texts[1:])
        said = str(refused.value)
    advised("(export again)", said)
    export()
    if "new file into another cluster" in said:
        assert take().code
        site = request.getfixturevalue("site")
        target, copy = site.node, site.client.ledger(books.name)
    succeeds(stele("import", "whole", "--endpoints", target.url))
    assert written(copy) == written(books)


def test_an_import_of_a_file_that_has_changed_is_repeated(books, copy, export, take):
    early_end = importing._early_end

    def exported_meanwhile(*arguments):
        books.put("t", "late", {})
        export()
        return early_end(*arguments)

    with patch.object(importing, "_early_end", exported_meanwhile):
        advised("since it was verified: (repeat)", take().err)
    succeeds(take())
    assert written(copy) == [*ROWS, {}]


def test_an_import_that_is_not_proved_yet_is_repeated(stele, copy, target, export, take):
    succeeds(stele("policy", "make", "$system", "-o", "policy", "--endpoints", target.url))
    with patch.object(BlockingLedger, "block", side_effect=Unavailable("no cosignatures")):
        advised("not proved yet.*(repeat the command)", take("--target-policy", "policy").err)
    succeeds(take("--target-policy", "policy"))
    assert written(copy) == ROWS


@pytest.mark.extended
def test_an_import_with_later_blocks_goes_to_another_cluster(stele, copy, target, export, take, site):
    succeeds(take())
    added = copy.put("t", "added", {})
    command = advised("`stele (.*)`.*another cluster", take().err)
    assert command[-1] == str(added.seq)
    succeeds(stele(*command, "--endpoints", target.url))
    succeeds(stele("import", "whole", "--endpoints", site.node.url))
    assert written(site.client.ledger(copy.name)) == ROWS


def test_a_sink_gets_a_new_position_file(stele, books, copy, target, export, take, monkeypatch):
    monkeypatch.setenv("STELE_WEBHOOK_SECRET", " ".join(SECRETS))
    succeeds(take())
    books.put("t", "late", {})
    copy.put("t", "new", {"n": 3})
    with receiving() as receiver:
        url = f"http://127.0.0.1:{receiver.server_port}/"
        command = "sink", "webhook", books.name, url, "--once", "--position-file"
        succeeds(stele(*command, "old"))
        monkeypatch.setenv("STELE_ENDPOINTS", target.url)
        first = advised(r"undo.*begin with block (\d+).*new position file", stele(*command, "old").err)
        receiver.events = []
        succeeds(stele(*command, "new", "--from", *first))
    puts = [each["data"] for each in receiver.events if each["type"] == "document.put"]
    assert [each["document"] for each in sorted(puts, key=lambda each: each["seq"])] == written(copy)


def test_a_stream_connects_again_after_a_move(node, books, copy, move):
    seen = changes_of(books)
    with closing(HTTPConnection("127.0.0.1", node.port, timeout=HANG_S)) as connection:
        connection.request("GET", f"/v1/ledgers/{books.name}/stream?from=0")
        response = connection.getresponse()
        succeeds(move(*PATIENT))
        events = response.read().decode()
    advised("(connect again)", events)
    (position,) = advised(r"(?m)^id: ?(\S+)", events)
    assert all(each.position in events for each in seen)
    copy.put("t", "a", {})
    with closing(copy.changes(after=position)) as changes:
        assert next(each.key for change in changes for each in change.revisions) == "a"


def test_a_move_waits_again_for_erasures(books, copy, move):
    wait = moving._Mover.wait_for_erasures

    def still_erasing(self):
        info = msgspec.structs.replace(books.info(), erasing=True)
        with patch.object(BlockingLedger, "info", return_value=info):
            wait(self)

    with (
        patch.object(moving._Mover, "wait_for_erasures", still_erasing),
        patch.object(moving, "_ERASING_S_MAX", -1),
    ):
        advised("(repeat the move) to wait", move(*PATIENT).err)
    succeeds(move(*PATIENT))
    check_moved(books, copy)


def test_an_aborted_move_is_repeated_after_an_erasure(books, copy, move):
    advised("(abort again)", move("--abort").err)
    with patch.object(moving._Mover, "_compare", side_effect=Killed), pytest.raises(Killed):
        move(*PATIENT)
    advised("erasures reach only if you (repeat the move)", succeeds(move("--abort")).err)
    books.erase("t", "k0", "all", reason="asked")
    succeeds(move(*PATIENT))
    assert written(copy) == [None, *ROWS[1:]]


def test_an_erasure_is_repeated_in_the_source_of_a_move(stele, books, copy, target, move):
    command = advised("in the source with stele (.*)", succeeds(move(*PATIENT)).err)
    there, now = ("--endpoints", target.url), ("--yes", "--no-wait")
    succeeds(stele("policy", "make", books.name, "-o", "policy", *there))
    selection = "--prefix=k0", "--reason=asked", "--list-file=list", "--policy=policy"
    succeeds(stele("erasure", "subject", books.name, *selection, *now, *there))
    succeeds(stele(*command, books.name, "list", "--list-policy=policy", *now))
    assert [each.data for each in books.scan("t", as_of_seq=books.info().size - 1)] == ROWS[1:]
    assert written(copy) == [None, *ROWS[1:]]
