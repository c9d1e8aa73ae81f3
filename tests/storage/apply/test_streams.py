"""Bulk streams: a line is committed once, and a line that was not committed is never taken for one."""

from __future__ import annotations

import random

import msgspec
import pytest

from storage import keys, rows
from storage.apply.transition import Transition
from storage.check import fsck
from storage.commands import Load, RequireVersion, SetLedger, StreamPart, Transact
from storage.outcomes import Committed, Missing, Refused
from storage.store import Store
from storage.versions.command_versions import LATEST_VERSION
from tests.storage.driver import LEDGER, Driver, committed, refused


class Stream:
    """One connection of a bulk load under the key "load"."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._after = b""

    def part(self, first: int, *values: object, table: str = "cars") -> Transact:
        """Lines from `first` on; line n writes document `kn`."""
        puts = [self._driver.put(table, f"k{first + at}", {"n": value}) for at, value in enumerate(values)]
        part = StreamPart(first, self._after)
        command = self._driver.transact(*puts, idempotency_key="load", digest=b"d", stream=part)
        self._after = command.tx
        return command


def test_a_refused_line_is_committed_once_it_is_corrected(driver: Driver) -> None:
    first = Stream(driver)
    driver.apply(first.part(1, "a"), first.part(3, "c"))
    whole = committed(driver.one(Stream(driver).part(1, "a", "b", "c")))
    assert (whole.duplicates, whole.versions) == ((0, 2), (0,))
    driver.reopen()
    again = committed(driver.one(Stream(driver).part(1, "a", "b", "c")))
    assert (again.duplicates, again.versions, again.repeated) == ((0, 1, 2), (), True)
    assert len(driver.store.view(LEDGER).scan("cars").revisions) == 3


def test_a_line_that_comes_late_replaces_nothing_that_a_later_one_wrote(driver: Driver) -> None:
    """A corrected line, or the next record in the place of one that was removed."""

    def load(first: int, *keys: str) -> Committed:
        puts = [driver.put("cars", key, {"line": first + at}) for at, key in enumerate(keys)]
        stream = StreamPart(first)
        return committed(
            driver.one(driver.transact(*puts, idempotency_key="load", digest=b"d", stream=stream))
        )

    load(1, "a")
    load(4, "b", "c", "d")
    driver.reopen()
    late = load(2, "b", "a")
    assert (late.versions, late.duplicates, late.overtaken) == ((1,), (), (0,))
    whole = load(1, "a", "b")
    assert (whole.versions, whole.duplicates, whole.overtaken, whole.repeated) == ((), (0,), (1,), True)
    committed(driver.one(driver.transact(driver.put("cars", "b", {"line": None}))))
    assert load(2, "b").versions == (2,), "what others wrote since is replaced as by any write"
    shown = driver.store.view(LEDGER).scan("cars").revisions
    assert {each.key: each.version for each in shown} == {"a": 1, "b": 2, "c": 0, "d": 0}


def test_a_part_that_was_lost_takes_the_later_ones_with_it(driver: Driver) -> None:
    stream = Stream(driver)
    committed(driver.one(stream.part(1, "a")))
    stream.part(2, "b")  # never applied
    assert refused(driver.one(stream.part(3, "c"))).reason == "stream-gap"
    assert refused(driver.one(stream.part(4, "d"))).reason == "stream-gap"
    resumed = Stream(driver)
    outcomes = driver.apply(resumed.part(2, "b", "c"), resumed.part(4, "d"))
    assert [committed(outcome).duplicates for outcome in outcomes] == [(), ()]


def test_a_line_with_other_content_is_an_error(driver: Driver) -> None:
    committed(driver.one(Stream(driver).part(1, "a", "b", "c")))
    outcome = refused(driver.one(Stream(driver).part(2, "changed")))
    assert outcome.reason == "idempotency-key-reused"
    assert "line 2 " in outcome.detail


@pytest.mark.parametrize("again", [True, False])
def test_a_line_in_a_dropped_table_is_not_taken_for_one_in_the_next(driver: Driver, again: bool) -> None:
    committed(driver.one(Stream(driver).part(1, "a")))
    driver.apply(driver.drop_table("cars"), *([driver.create_table("cars")] if again else []))
    outcome = driver.one(Stream(driver).part(1, "a"))
    assert isinstance(outcome, Refused if again else Committed)


def test_a_table_that_is_missing_refuses_a_part_and_not_the_stream(driver: Driver) -> None:
    stream = Stream(driver)
    assert refused(driver.one(stream.part(1, "a", table="later"))).reason == "table-unknown"
    committed(driver.one(stream.part(2, "b")))
    driver.one(driver.create_table("later"))
    assert committed(driver.one(Stream(driver).part(1, "a", table="later"))).duplicates == ()


@pytest.mark.parametrize("seed", range(8))
def test_any_course_of_connections_commits_each_line_once(driver: Driver, seed: int) -> None:
    """Parts are lost, repeated, cut anew, and arrive from an old connection behind a new one."""
    rng = random.Random(seed)
    lines = 60
    acknowledged = 0
    old: list[Transact] = []
    while acknowledged < lines:
        stream, at = Stream(driver), acknowledged + 1
        late, old = old, []
        for _ in range(5):
            count = min(rng.randint(1, 12), lines + 1 - at)
            if count <= 0:
                break
            part = stream.part(at, *range(at, at + count))
            at += count
            if rng.random() < 0.25:
                old.append(part)  # delayed: applied in the middle of the next connection, or never
                continue
            group = [part, late.pop(0)] if late and rng.random() < 0.5 else [part]
            outcome = driver.apply(*group)[0]
            if isinstance(outcome, Committed) and not old:
                acknowledged = at - 1
        if rng.random() < 0.3:
            driver.reopen()
    view = driver.store.view(LEDGER)
    histories = [view.history("cars", f"k{line}", None, 5) for line in range(1, lines + 1)]
    assert [len(history) for history in histories] == [1] * lines
    driver.store.close()
    assert fsck.check(driver.path).findings == []
    driver.store = Store.open(driver.path)


def test_only_a_load_leaves_out_deletes_of_nothing(driver: Driver) -> None:
    """Logs of earlier versions have them in transactions, which they refused."""
    committed(driver.one(driver.transact(driver.put("cars", "a", {}), driver.put("cars", "b", {}))))
    deletes = [driver.delete("cars", key) for key in ("a", "absent", "a", "b")]
    as_before = driver.transact(*deletes, idempotency_key="load", digest=b"d", stream=StreamPart(1))
    assert refused(driver.one(as_before)).reason == "document-missing"
    load = Load(*msgspec.structs.astuple(as_before))
    outcome = committed(driver.one(load))
    assert (outcome.versions, outcome.missing) == ((1, 1), (Missing(1), Missing(2, 1, outcome.seq)))
    again = committed(driver.one(load))
    assert (again.duplicates, again.repeated) == ((0, 3), True)
    assert [(each.index, each.seq) for each in again.missing] == [(1, None), (2, outcome.seq)]


def test_lines_that_were_left_out_are_not_stored(driver: Driver) -> None:
    """Otherwise, a load with only refused lines could fill the disk despite the ledger's quota."""
    deletes = tuple([driver.delete("cars", f"k{n}") for n in range(500)])
    load = Load(LEDGER, driver.random_bytes(16), driver.tick(), "tester", deletes)
    assert len(committed(driver.one(load)).missing) == 500
    stored = driver.store.transaction(LEDGER, load.tx)
    assert stored is not None
    assert len(rows.encode(stored)) < 100


def test_no_smaller_part_follows_one_that_exceeded_the_quota(driver: Driver) -> None:
    driver.apply(RequireVersion(LATEST_VERSION), SetLedger(LEDGER, None, quota_size_bytes=5_000))
    stream = Stream(driver)
    outcomes = driver.apply(stream.part(1, "a"), stream.part(2, "b" * 5_000), stream.part(3, "c"))
    assert [refused(each).reason for each in outcomes[1:]] == ["quota-exceeded", "stream-gap"]


def test_one_row_records_each_run_of_lines_around_a_duplicate(driver):
    committed(driver.one(Stream(driver).part(3, "c")))
    seq = committed(driver.one(Stream(driver).part(1, *"abcde"))).seq
    state = driver.store.machine.ledgers[LEDGER]
    runs = Transition(driver.store.engine, 0).line_runs(state, keys.request_hash("load"), 1, 6)
    assert sorted(runs) == [(1, 2, seq, 0), (3, 1, seq - 1, 0), (4, 2, seq, 2)]
    again = committed(driver.one(Stream(driver).part(1, *"abcde")))
    assert (again.duplicates, again.versions) == ((0, 1, 2, 3, 4), ())
