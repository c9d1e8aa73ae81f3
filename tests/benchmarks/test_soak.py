"""The soak hides no lost write, repeated write, long pause or failed step."""

from contextlib import AsyncExitStack
from decimal import Decimal
from time import monotonic_ns
from unittest.mock import AsyncMock, Mock
from xml.etree import ElementTree

import pytest
from msgspec.structs import replace

from bench import limits
from bench.common.code import Code
from bench.common.connection import BenchmarkError
from bench.common.documents import key
from bench.maintenance.filling import loaded_document
from bench.soak import cascades, command, judge, load, nested, page, steps
from bench.soak.record import Event, Plan, Record, Usage
from chaos.checkers.anomaly import Anomaly
from chaos.checkers.journal import Revision
from chaos.checkers.leaks import Sample
from chaos.history import Operation, Write
from tests.benchmarks.running import cells
from tests.releases import PREVIOUS


def put(second, outcome="ok"):
    writes, at_ns = (Write("t", key(second), {"n": second}),), second * 10**9
    return Operation(
        client=0,
        kind="put",
        ledger="l",
        writes=writes,
        invoked_ns=at_ns - 1,
        completed_ns=at_ns,
        outcome=outcome,
        seq=second,
    )


def stored(second):
    return Revision(second, "t", key(second), 0, {"n": second})


def promises(anomalies):
    return [each.promise for each in anomalies]


def tiny(folder):
    return Plan(1_000, 0.5, 20, limits.SOAK_PREVIOUS_RELEASE, folder / "soak.md", None, wait_s=120)


@pytest.mark.parametrize(
    ("journal", "broken"),
    [
        ([stored(1), stored(2)], []),
        ([stored(1)], ["an acknowledged write is never lost"]),
        ([stored(1), stored(2), stored(2)._replace(seq=3, version=1)], ["a write happens once"]),
    ],
)
def test_each_put_must_be_in_the_journal_once(journal, broken):
    assert promises(judge.check_writes([put(1), put(2)], journal)) == broken


@pytest.mark.parametrize(
    ("seconds", "lacking_s", "broken"),
    [
        ([1, 4, 8], 0, []),
        ([1, 4], 2, []),
        ([1], 6, ["a restore lacks only the last seconds"]),
        ([1, 8], 0, ["in the restore, an acknowledged write is never lost"]),
    ],
)
def test_a_restore_may_lack_only_the_last_seconds(seconds, lacking_s, broken):
    record = Record(began_ns=0, lost_s=10)
    assert promises(judge.check_restore([put(1), put(4), put(8)], map(stored, seconds), record)) == broken
    assert record.lacking_s == lacking_s


@pytest.mark.parametrize(("numbers", "failures"), [([0, 2], 0), ([0], 1), ([0, 2, 2], 1), ([0, 1, 2], 1)])
def test_filled_documents_stay_unless_they_are_erased(numbers, failures):
    revisions = [stored(each)._replace(data=loaded_document(key(each))) for each in numbers]
    assert len(judge.check_filled(revisions, 3, {key(1)})) == failures


@pytest.mark.parametrize(
    ("proved", "failures"),
    [
        ({"a": (2, Decimal("0.3"))}, 0),
        ({"a": (2, Decimal("0.31"))}, 1),
        ({"a": (1, Decimal("0.3"))}, 1),
        ({"a": (2, Decimal("0.3")), "b": (1, Decimal())}, 1),
        ({}, 1),
    ],
)
def test_proved_sums_must_match_the_journal(proved, failures):
    rows = [stored(1)._replace(data={"account": "a", "amount": each}) for each in ("0.10", "0.20")]
    assert len(judge.check_sums("the sums", proved, rows)) == failures


@pytest.mark.parametrize(
    ("rows", "until_s", "is_broken"),
    [
        ([(1, 0), (1, 2)], 9, False),
        ([(1, 0), (1, 2), (2, 6), (2, 8)], 9, False),  # Its outcome is unknown.
        ([], 4, False),
        ([], 9, True),
        ([(1, 0), (1, 1), (1, 2)], 9, True),
        ([(1, 0), (1, 1)], 9, True),
        ([(1, 0), (2, 2)], 9, True),
        ([(1, 0), (1, 2), (2, 0), (2, 2)], 9, True),
        ([(1, 0), (1, 2), (2, 3), (2, 5)], 9, True),
    ],
)
def test_a_nested_transaction_has_its_kept_rows_once_or_none(rows, until_s, is_broken):
    record = Record(committed_orders={0: 5.0}, refused_orders={1})
    revisions = [Revision(seq, nested.TABLE, str(number), 0, {}) for seq, number in rows]
    assert any(nested.check("the journal", revisions, record, until_s)) == is_broken


@pytest.mark.parametrize(
    ("times_s", "is_broken"), [([50, 70, 90], False), ([], True), ([10, 50, 70, 90], True), ([50, 60], True)]
)
def test_nested_transactions_must_keep_committing(times_s, is_broken):
    record = Record(elapsed_s=100, committed_orders=dict(enumerate(times_s)))
    assert any(nested.check_service(record)) == is_broken


def cascaded(customer, *seqs, invoices=3):
    """The insert of a customer with its invoices in the first block, and their delete in the second."""
    keys = [("customers", customer), *(("invoices", 3 * customer + at) for at in range(invoices))]
    blocks = zip(seqs, ({}, None), strict=False)
    return [Revision(seq, table, str(each), 0, data) for seq, data in blocks for table, each in keys]


MIGRATED = Revision(3, "migrations", "0", 0, {})


@pytest.mark.parametrize(
    ("revisions", "until_s", "is_broken"),
    [
        ([*cascaded(1, 1, 2), MIGRATED], 9, False),
        ([*cascaded(1, 1, 2), MIGRATED, *cascaded(5, 4, 5)], 9, False),  # Its outcome is unknown.
        (cascaded(1, 1), 5.5, False),
        (cascaded(1, 1), 6.5, True),
        (cascaded(1, 1, 2), 9, True),
        ([*cascaded(1, 1, 2), MIGRATED, MIGRATED], 9, True),
        ([*cascaded(1, 1, 2)[:-1], MIGRATED], 9, True),
        ([*cascaded(1, 1, 2, invoices=4), MIGRATED], 9, True),
        ([*cascaded(1, 1, 2), MIGRATED, *cascaded(1, 4)], 9, True),
        ([*cascaded(1, 1, 2), MIGRATED, *cascaded(2, 4, 5)], 9, True),
        ([*cascaded(1, 1, 2), MIGRATED, *cascaded(3, 4)], 9, True),
    ],
)
def test_cascades_and_migrations_are_whole_and_happen_once(revisions, until_s, is_broken):
    record = Record(customers={1: [5.0, 6.0]}, refused_customers={3}, migrations_s=[7.0])
    assert any(cascades.check("the journal", revisions, record, until_s)) == is_broken


@pytest.mark.parametrize(("times_s", "is_broken"), [([5, 8], False), ([5, 6], True), ([8], True)])
def test_cascades_must_go_on_after_a_migration(times_s, is_broken):
    assert any(cascades.check_service(Record(customers={1: times_s}, migrations_s=[7]))) == is_broken


@pytest.mark.parametrize(("restore_s", "is_broken"), [(119, False), (121, True)])
def test_a_restore_must_have_three_voters_within_two_minutes(restore_s, is_broken):
    record = Record(verified_reads=1, proved_sums=1, verified_writes=1, restore_s=restore_s)
    assert any(judge.check_service([], record)) == is_broken


def test_a_filled_document_must_keep_its_contents():
    assert judge.check_filled([stored(0)._replace(data=loaded_document(key(1)))], 1, set())


@pytest.mark.parametrize(("contents", "failures"), [([None, None], 0), ([None, {}], 1), ([None], 1), ([], 1)])
def test_expired_documents_lose_only_their_contents(contents, failures):
    revisions = [stored(number)._replace(data=data) for number, data in enumerate(contents)]
    assert len([*judge.check_expired(revisions, 2)]) == failures


def test_a_run_without_samples_has_not_shown_that_nothing_leaks():
    assert promises(judge.check_resources(Record())) == ["resources are measured"]


@pytest.mark.parametrize(("seconds", "pauses"), [([5], 0), ([2, 8], 1), ([6], 1), ([4], 1), ([], 1)])
def test_a_long_pause_is_found_anywhere_in_the_run(seconds, pauses):
    found = judge.check_service(
        [*map(put, seconds)],
        Record(began_ns=0, elapsed_s=10, verified_reads=1, proved_sums=1, verified_writes=1),
    )
    assert promises(found) == ["writes pause only briefly"] * pauses


def test_a_failed_put_does_not_end_a_pause():
    found = judge.check_service([put(5, "unknown")], Record(began_ns=0, elapsed_s=10))
    assert promises(found) == [
        "writes pause only briefly",
        "every put succeeds",
        "reads are verified",
        "sums are proved",
        "writes are verified",
    ]


def test_the_loss_of_all_nodes_excuses_neither_a_hung_put_nor_a_hung_read():
    record = Record(began_ns=0, elapsed_s=100, verified_reads=1, verified_s=10)
    hung, last = (replace(put(second, "unknown"), error=judge.INTERRUPTED) for second in (90, 99))
    assert judge.without_last_puts([hung, last], record) == [hung]
    assert "reads are verified" in promises(judge.check_service([], record))


def test_the_archive_s_lag_is_recorded_and_a_gap_is_a_failure(tmp_path, monkeypatch):
    chains, record = [Mock(until_us=93e6)], Record()
    monkeypatch.setattr(load, "chains_in", lambda _: chains)
    monkeypatch.setattr(load, "time", lambda: 100)
    load._sample_archive(tmp_path, record)
    assert record.archive_lag_s == 7
    chains *= 2
    with pytest.raises(BenchmarkError):
        load._sample_archive(tmp_path, record)


def test_growing_descriptors_do_not_level_off():
    usage = [Usage(each, Sample("n0", 1, 9, 10**8), 50 + each, 5, 10**6) for each in range(100)]
    growing = [each for each in page.growth(usage) if each.endswith("| no |")]
    assert ["descriptors" in each.lower() for each in growing] == [True, True]


def test_a_run_that_never_began_has_a_page_with_its_failure(tmp_path):
    record, plan = Record(), tiny(tmp_path)
    with record.attempt("the fill"):
        raise OSError("planted")
    page.write(plan, [], record, [])
    assert "planted" in plan.output.read_text()
    assert len([*map(ElementTree.parse, tmp_path.glob("*.svg"))]) == 4


def test_the_soak_begins_with_the_newest_release():
    assert PREVIOUS == limits.SOAK_PREVIOUS_RELEASE


def imitated(folder, *nodes):
    """A soak whose cluster and commands do nothing."""
    cluster = AsyncMock(nodes=[*nodes], folder=folder)
    return steps.Soak(tiny(folder), Record(), cluster, Code("old", ""), Code("new", ""), AsyncExitStack())


@pytest.mark.parametrize(("failures", "verdict"), [([], "passed"), ([Anomaly("a", "b")], "failed")])
def test_the_page_states_the_verdict(tmp_path, failures, verdict):
    plan = tiny(tmp_path)
    section = page.write(plan, [], Record(failures=failures), [])
    assert f"The run {verdict}." in plan.output.read_text()
    assert f"The run {verdict}." in section


def test_each_event_has_its_duration_and_its_longest_pause(tmp_path):
    events = [Event("backup", 1.2, 3.5, "verified"), Event("backup", 4.2, 5.2, "verified")]
    history = [put(each) for each in (1, 2, 3, 4, 8, 9)]
    page.write(plan := tiny(tmp_path), [], Record(began_ns=0, elapsed_s=10, events=events), history)
    rows = [each[1:4] for each in cells([plan.output.read_text()]) if each[1] == "backup"]
    assert rows == [["backup", "2.3", "1.00"], ["backup", "1.0", "4.00"]]


def test_the_upgrades_are_reported_apart_from_the_rest(tmp_path):
    events = [Event("upgrade", 1, 2, ""), Event("rollback", 3, 4, ""), Event("upgrade", 5, 6, "")]
    history = [
        *map(put, (1, 5, 11)),
        replace(put(9), invoked_ns=55 * 10**8),
        replace(put(10), invoked_ns=8 * 10**9),
    ]
    plan = tiny(tmp_path)
    section = page.write(plan, [], Record(began_ns=0, elapsed_s=12, events=events), history)
    rows = "| upgrade, return and second upgrade | 0.1 | 4.0 | 3.5 |\n| afterwards | 0.1 | 1.0 | 2.0 |\n"
    assert rows in section
    assert rows in plan.output.read_text()


@pytest.mark.parametrize(
    ("step", "names"),
    [(steps.partial_upgrade, ["new"]), (steps.rollback, ["old"]), (steps.upgrade, ["new", "new"])],
)
async def test_only_the_last_upgrade_restarts_every_node(tmp_path, step, names):
    soak, started = imitated(tmp_path, AsyncMock(), AsyncMock()), []
    soak.cluster.start.side_effect = lambda node: started.append(node.code.name)
    await step(soak)
    assert started == names


async def test_a_node_that_has_ended_is_a_failure(tmp_path):
    soak = imitated(tmp_path, Mock(id="n0", is_running=False))
    await command._revive(soak)
    assert promises(soak.record.failures) == ["every node keeps running"]


@pytest.mark.parametrize(("status", "failures"), [(0, 0), (70, 1), (-9, 1)])
async def test_a_node_must_stop_cleanly_for_its_upgrade(tmp_path, status, failures):
    soak = imitated(tmp_path, Mock(exit_status=status))
    await steps.upgrade(soak)
    assert len(soak.record.failures) == failures


async def test_a_damaged_store_is_a_failure(tmp_path, monkeypatch):
    soak, damage = imitated(tmp_path, AsyncMock()), Anomaly("every disk is clean", "planted")
    monkeypatch.setattr(command.replicas, "check_disks", Mock(return_value=[damage]))
    await command._audit(soak, tmp_path / "export", print)
    assert damage in soak.record.failures


async def page_without_a_cluster(tmp_path, monkeypatch):
    monkeypatch.setattr(command, "machine", Mock(return_value=[]))
    monkeypatch.setattr(command, "_commit", Mock(return_value="new"))
    monkeypatch.setattr(command, "code_of", Mock(return_value=Code("old", str(tmp_path))))
    monkeypatch.setattr(command, "past_clock", Mock(side_effect=OSError("no cluster")))
    plan = tiny(tmp_path)
    with pytest.raises(BenchmarkError):
        await command.run(plan, tmp_path, print)
    return plan.output.read_text()


async def test_the_findings_of_each_checker_reach_the_page(tmp_path, monkeypatch):
    checkers = [each for each in dir(judge) if each.startswith("check_")]
    for name in checkers:
        monkeypatch.setattr(judge, name, Mock(return_value=[Anomaly(name, "planted")]))
    monkeypatch.setattr(nested, "check", Mock(return_value=[Anomaly("nested", "planted")]))
    monkeypatch.setattr(cascades, "check", Mock(return_value=[Anomaly("cascades", "planted")]))
    text = await page_without_a_cluster(tmp_path, monkeypatch)
    assert text.count("`cascades: planted` (2 times)") == 1
    assert [each for each in checkers if f"`{each}: planted`" not in text] == []
    assert text.count("`nested: planted` (2 times)") == 1


async def test_only_the_loss_of_all_nodes_excuses_a_put(tmp_path, monkeypatch):
    last = replace(put(3, "unknown"), error=judge.INTERRUPTED, invoked_ns=monotonic_ns())
    history = [put(1), replace(put(2, "unknown"), error="planted"), last]
    monkeypatch.setattr(limits, "SOAK_PAUSE_S_MAX", 600)
    monkeypatch.setattr(command, "read_history", Mock(return_value=history))
    text = await page_without_a_cluster(tmp_path, monkeypatch)
    assert "`every put succeeds: planted`" in text
    assert "acknowledged 1 of 2 puts" in text


@pytest.mark.slow
async def test_a_whole_run_continues_after_a_failed_step_and_reports_only_that(tmp_path, monkeypatch):
    async def broken(soak):
        raise OSError("planted")

    monkeypatch.setattr(command, "SCHEDULE", ((0, broken), *steps.SCHEDULE))
    monkeypatch.setattr(limits, "SOAK_PAUSE_S_MAX", float("inf"))
    plan = tiny(tmp_path)
    with pytest.raises(BenchmarkError):
        await command.run(plan, tmp_path, print)
    text = plan.output.read_text()
    (failure,) = (each for each in text.splitlines() if each.startswith("- `"))
    assert "planted" in failure
    assert text.count("| killed leader |") == 2
