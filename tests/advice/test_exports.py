"""Exports, imports and moves that are repeated as they say."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from unittest.mock import patch

import pytest

from stele.client import BlockingClient, BlockingLedger, Conflict, LedgerReplaced
from stele.journal import export_journal, importing, moving
from tests.advice.following import advised, changes_of, losing_responses, succeeds, written
from tests.node.served import ServedNode
from tests.waiting import HANG_S

ROWS = [{"n": n} for n in range(3)]


class Killed(BaseException):
    pass


@pytest.fixture(scope="module")
def target(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("target")) as served:
        yield served


@pytest.fixture
def copy(target, books):
    """Fills `books`, and returns its future copy in the target."""
    for row in ROWS:
        books.put("t", f"k{row['n']}", row)
    with BlockingClient(target.url) as client:
        yield client.ledger(books.name)


def after_first_line(*acts):
    """Call the next of `acts` in each export. Later exports are left alone."""
    export, waiting = BlockingLedger.export, list(acts)

    def interrupted(self, *arguments, **options):
        act, lines = waiting.pop(0) if waiting else lambda: None, export(self, *arguments, **options)
        with closing(lines):
            yield next(lines)
            act()
            yield from lines

    return patch.object(BlockingLedger, "export", interrupted)


@pytest.mark.parametrize("overlaps", [False, True], ids=["alone", "overlapped"])
def test_an_export_that_is_too_short_is_made_again(stele, books, copy, target, overlaps):
    """A nightly job may begin to write the same file meanwhile, and be interrupted."""
    export = "export", books.name, "-o", "e.ndjson"
    succeeds(stele(*export))
    last = books.put("t", "late", {})
    command = "import", "e.ndjson", "--until-seq", last.seq, "--endpoints", target.url
    advised("(export again)", stele(*command).err)
    has_begun, has_ended = threading.Event(), threading.Event()

    def begin_job():
        pool.submit(export_journal, books, "e.ndjson").add_done_callback(lambda _: has_begun.set())
        assert has_begun.wait(HANG_S)

    def interrupt_job():
        has_begun.set()
        assert has_ended.wait(HANG_S)
        raise Killed

    with after_first_line(*[begin_job, interrupt_job] * overlaps), ThreadPoolExecutor(1) as pool:
        try:
            succeeds(stele(*export))
        finally:
            has_ended.set()
    succeeds(stele(*command))
    assert written(copy) == written(books)


def test_an_export_that_an_erasure_has_overtaken_is_repeated(stele, books, copy, target):
    size, export = books.info().size, BlockingLedger.export
    books.erase("t", "k0", "all", reason="asked")

    def begun_earlier(self, from_seq, to_seq=None, **options):
        return export(self, from_seq, to_seq if from_seq else size, **options)

    with patch.object(BlockingLedger, "export", begun_earlier):
        overtaken = stele("export", books.name)
    Path("FILE").write_text(overtaken.out)
    command = "import", "FILE", "--endpoints", target.url
    assert stele(*command).code
    succeeds(stele("export", books.name, *advised("repeat it.* with (-o FILE)", overtaken.err)))
    succeeds(stele(*command))
    assert written(copy) == [None, *ROWS[1:]]


def test_an_interrupted_import_is_repeated(stele, books, copy, target, monkeypatch):
    monkeypatch.setattr(importing, "CHUNK_SIZE_BYTES", 1)
    succeeds(stele("export", books.name, "-o", "whole"))
    succeeds(stele("export", books.name, "-o", "short", "--to", 2))
    monkeypatch.setenv("STELE_ENDPOINTS", target.url)
    with losing_responses(3, "/import"):
        assert stele("import", "whole").code
    for said in (
        stele("import", "short").err,
        stele("ledger", "show", books.name).err,
        stele("document", "put", books.name, "t", "a", "{}").err,
        target.alarms()["import-unfinished"],
    ):
        advised("(repeat)", said)
    succeeds(stele("import", "whole"))
    copy.put("t", "a", {})
    assert written(copy) == [*ROWS, {}]


def test_a_consumer_begins_again_after_an_import_without_its_position(stele, books, copy, target):
    succeeds(stele("export", books.name, "-o", "whole"))
    succeeds(stele("import", "whole", "--endpoints", target.url))
    books.put("t", "late", {})
    copy.put("t", "new", {})
    seen = changes_of(books)
    with pytest.raises(LedgerReplaced) as replaced:
        next(copy.changes(after=seen[-1].position))
    if "undo" in str(replaced.value).lower():
        seen.clear()
    seen += changes_of(copy, int(*advised(r"begin with block (\d+)", replaced.value)))
    assert seen == changes_of(copy)


@pytest.fixture
def move(stele, books, target):
    return lambda *flags: stele("ledger", "move", books.name, "--to", target.url, *flags)


PATIENT = "--round-s-max", 60


def check_moved(books, copy):
    with pytest.raises(Conflict):
        books.put("t", "a", {})
    copy.put("t", "a", {})
    assert written(copy) == [*ROWS, {}]


@pytest.mark.parametrize("failure", ["switch", "slow", "pause", "abort"])
def test_a_move_is_repeated(stele, books, copy, move, failure):
    flags = *PATIENT, "--switch", "test -e ready && echo once >> switched"
    match failure:
        case "switch":
            failed = move(*flags)
        case "slow":
            failed = move("--round-s-max", "0.000001")
        case "pause":
            with losing_responses(1, "/move"):
                failed = move(*flags)
            advised("(repeat it)", stele("ledger", "show", books.name).err)
        case "abort":
            with losing_responses(2, "/move"):
                assert move(*flags).code
            failed = move("--abort")
    advised("([Rr]epeat the move)", failed.err)
    Path("ready").touch()
    succeeds(move(*flags))
    check_moved(books, copy)
    assert Path("switched").read_text() == "once\n"


@pytest.mark.parametrize("stage", ["_compare", "finish"], ids=["paused", "committed"])
def test_giving_up_the_copy_of_a_move_leaves_a_ledger_that_takes_writes(
    stele, books, copy, target, move, stage
):
    with patch.object(moving._Mover, stage, side_effect=Killed), pytest.raises(Killed):
        move(*PATIENT)
    there = "--endpoints", target.url
    said = stele("document", "put", books.name, "t", "a", "{}", *there).err
    if "--abort" in said and stele(*advised("`stele (ledger move --abort)`", said), books.name).code:
        succeeds(move(*PATIENT))
        check_moved(books, copy)
        return
    advised("(delete the ledger)", said)
    succeeds(stele("ledger", "create", books.name, "--no-deletion-protection", *there))
    succeeds(stele("ledger", "delete", books.name, *there))
    assert books.info().move is None
    books.put("t", "a", {})
    assert written(books) == [*ROWS, {}]


@pytest.mark.parametrize("flag", ["--from", "--to"])
def test_a_partial_export_is_made_again(stele, books, copy, target, flag):
    succeeds(stele("policy", "make", books.name, "-o", "policy"))
    export = "export", books.name, "-o", "e.ndjson", "--policy", "policy"
    verify = "verify", "--file", "e.ndjson", "--policy", "policy"
    succeeds(stele(*export, flag, 3))
    assert flag in advised("again, without (.*)", stele(*verify).err)
    for command in (export, verify, ("import", "e.ndjson", "--endpoints", target.url)):
        succeeds(stele(*command))
    assert written(copy) == ROWS
