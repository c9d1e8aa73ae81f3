"""The commands that take --series."""

from __future__ import annotations

import json
import shlex
from pathlib import Path

import pytest

from stele.cli.offline.main import main as stele_verify
from tests.node.guarded import Guarded

pytestmark = pytest.mark.system


@pytest.fixture
def periods(log):
    names = []
    for _ in range(3):
        names.append(log.rotate(1))
        for user in ("a", "b"):
            log.client.ledger(names[-1]).put("events", user, {"who": user})
    return names


@pytest.fixture
def run(stele, log, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def run(line, code=0):
        result = stele(*shlex.split(line.replace("LOG", log.name)))
        assert result.code == code, result.err
        return result

    return run


def test_a_missing_period_fails_each_command(log, periods, run):
    query = "query LOG 'SELECT * FROM events' -o json"
    assert "--series" in run(query, 3).err
    assert len(json.loads(run(f"{query} --series --verify").out)) == 6
    log.client.create_ledger(periods[1], deletion_protection=False)
    log.client.delete_ledger(periods[1])
    assert {row["_period"] for row in json.loads(run(f"{query} --series", 1).out)} == {*periods[::2]}
    assert periods[2] in run("hold create LOG events --series --reason case", 1).err
    run("erasure subject LOG --series --prefix z --reason asked --preview", 1)


def test_a_hold_needs_contents_in_some_period(log, periods, run):
    log.client.ledger(periods[-1]).put("events", "rare", {})
    log.rotate(1)
    create = "hold create LOG events --series --reason case"
    for extent in ("--key rar", "--prefix z"):
        assert "--future" in run(f"{create} {extent}", 1).err
    assert json.loads(run("hold list LOG events --series -o json").out) == []
    for extent in ("--key rare", "--prefix z --future"):
        assert "warning" not in run(f"{create} {extent}").err
    log.rotate(1)
    assert len(json.loads(run("hold list LOG events --series -o json").out)) == 2 * 6


def test_documents_after_a_period_s_end_are_verified_and_counted(log, periods, run):
    log.client.create_ledger(periods[0], quota_size_bytes=0)
    log.client.ledger(periods[0]).put("events", "late", {})
    done = run("period verify LOG -o json")
    found = [(each["result"], each["late_writes"]) for each in json.loads(done.out)]
    assert found == [("verified", 1), ("verified", 0), ("verified", 0)]
    assert f"{periods[0]} was reopened" in done.err


@pytest.mark.extended
def test_a_hold_with_the_longest_reason_is_copied(log, periods, run):
    run(f"hold create LOG events --series --reason {'x' * 986}")
    log.rotate(1)
    run("hold list LOG events --series")


def test_a_hold_keeps_all_periods_until_its_release(log, periods, run):
    create = "hold create LOG events --series --reason case -o json"
    hold = json.loads(run(create).out)["id"]
    first = log.client.ledger(periods[0])
    first.release_hold("events", first.retention("events", verify=False).holds[0].id)
    run("hold list LOG events --series", 4)
    assert json.loads(run(create).out)["id"] == hold
    log.rotate(1)
    assert len(json.loads(run("hold list LOG events --series -o json").out)) == 5
    erase = "erasure subject LOG --series --prefix a --reason asked --list-file lists --yes --no-wait -o json"
    run(erase, 8)
    run(f"hold release LOG events {hold} --series")
    assert [row["_period"] for row in json.loads(run(erase).out)] == periods
    left = json.loads(run("query LOG --series 'SELECT who FROM events' -o json").out)
    assert left == [{"_period": name, "who": "b"} for name in periods]


def test_an_export_needs_every_period_whole(periods, run):
    run("policy make LOG-periods -o p.policy")

    def receipt(arguments):
        return json.loads(run(f"receipt query {arguments} --cosigned --policy p.policy").out)

    def verdict(content):
        Path("r.json").write_text(json.dumps(content))
        return stele_verify(["r.json", "--policy", "p.policy", "--csv", "r.csv"])

    whole = receipt("LOG --series 'SELECT * FROM events'")
    parts, records, first = whole["periods"], whole["records"], periods[0]
    other = receipt(f"{first} 'SELECT * FROM events LIMIT 1'")  # noqa: S608
    early = receipt(f"{first} 'SELECT * FROM events' --as-of-seq 2")  # noqa: S608
    assert verdict(whole) == 0
    assert len(Path("r.csv").read_text().splitlines()) == 7
    for name in periods:
        assert verdict(whole | {"periods": {each: parts[each] for each in parts if each != name}}) == 6
    for part in (other, early, parts[periods[1]], records[0]):
        assert verdict(whole | {"periods": parts | {first: part}}) == 6
    for cut in ([], records[:-1], records[:2] + records[-1:]):
        assert verdict(whole | {"records": cut}) == 6


def test_a_rotation_does_not_restore_a_removed_grant(log, periods, run, monkeypatch):
    run("grant add ann reader --ledger LOG --series")
    add_grant = log.client.add_grant

    def add_late(*arguments, **options):
        run("grant remove ann reader --ledger LOG --series")
        return add_grant(*arguments, **options)

    monkeypatch.setattr(log.client, "add_grant", add_late)
    log.rotate(1)
    assert json.loads(run("grant list --ledger LOG --series -o json").out) == []


def test_a_grant_reaches_later_periods_and_leaves_all(log, periods, run):
    run("grant add ann reader --ledger LOG --series")
    later = log.rotate(1)
    assert later in run(f"grant remove ann reader --ledger {periods[0]}").err
    run("grant remove ann reader --ledger LOG --series")
    assert json.loads(run("grant list --ledger LOG --series -o json").out) == []


@pytest.mark.extended
def test_a_grant_reaches_a_prepared_period(log, periods, run):
    prepared = log.client.create_ledger(f"{log.name}-2099-01-01")
    assert prepared.name in run("grant add ann reader --ledger LOG --series").out


def test_the_receipt_of_another_series_is_refused(periods, run):
    run("policy make LOG-periods -o p.policy")
    run("receipt query LOG --series 'SELECT * FROM events' --cosigned --policy p.policy -o r.json")
    run("verify r.json --policy p.policy --ledger other", 6)


@pytest.mark.extended
def test_an_export_by_index_names_deleted_periods(log, run):
    first = log.rotate(1, keep_days=1)
    log.client.ledger(first).query("ALTER TABLE events ADD who TEXT")
    log.client.ledger(first).create_index("events", "by_who", ["who"], provable=True)
    second = log.rotate(1)
    log.client.ledger(second).put("events", "a", {"who": "a"})
    log.rotate(3)
    run("policy make LOG-periods -o p.policy")
    assert first in run("receipt query LOG --series 'SELECT * FROM events WHERE who = ?' a -o r.json").err
    shown = json.loads(run("verify r.json --policy p.policy --ledger LOG -o json").out)
    assert (shown["deleted_periods"], shown["rows"]) == ([first], [{"_period": second, "who": "a"}])


@pytest.mark.extended
@pytest.mark.parametrize("proof", ["", "--cosigned"])
def test_a_period_that_never_had_the_table_is_empty(log, run, proof):
    first = log.client.ledger(log.rotate(1))
    early = first.receipt("late", "a")
    first.put("events", "a", {})
    last = log.client.ledger(log.rotate(1))
    last.query("CREATE TABLE late (who TEXT)")
    last.create_index("late", "by_who", ["who"], provable=True)
    last.put("late", "a", {"who": "a"})
    run("policy make LOG-periods -o p.policy")
    query = "query LOG --series 'SELECT * FROM late WHERE who = ?' a"
    assert first.name in run(query).err
    run(f"{query} {proof or '--verify'} --policy p.policy")
    run(f"receipt {query} {proof} --policy p.policy -o r.json")
    shown = json.loads(run("verify r.json --policy p.policy -o json").out)
    assert (shown["periods_without_table"], shown["row_count"]) == ({first.name: "late"}, 1)
    assert "list_as_of" in shown["not_covered"]
    whole = json.loads(Path("r.json").read_text())
    for wrong in (early, first.receipt("other", "a"), first.receipt("events", "z")):
        whole["periods"][first.name] = json.loads(wrong)
        Path("r.json").write_text(json.dumps(whole))
        assert stele_verify(["r.json", "--policy", "p.policy"]) == 6
    run("query LOG --series 'SELECT * FROM other'", 1)
    run("query LOG --series 'SELECT * FROM events e LEFT JOIN late l ON true'", 1)
    run("query LOG --series 'SELECT FROM'", 1)
    last.query("DROP TABLE late")
    run(query, 1)


def test_the_roles_of_a_series(run, tmp_path, monkeypatch):
    node = Guarded(tmp_path, {"access_control": True}).start()

    def run_as(token, line, code=0):
        monkeypatch.setenv("STELE_TOKEN", token)
        return run(line, code)

    try:
        monkeypatch.setenv("STELE_ENDPOINTS", node.url)
        ann = node.token("ann")
        run_as(node.admin, "period rotate LOG --by year")
        run("grant add ann auditor --ledger LOG --series")
        assert "warning" not in run_as(ann, "period list LOG --unverified").err
        for change in ("add ann reader", "remove ann reader", "remove ann auditor"):
            run_as(node.admin, f"grant {change} --ledger LOG --series")
        assert json.loads(run("grant list --ledger LOG --series -o json").out) == []
        run("grant add ann admin --ledger LOG --series")
        run("grant add ann admin --ledger LOG-periods --table period_records")
        create = "hold create LOG events --series --reason case"
        advice = run_as(ann, create, 7).err.rpartition(": stele ")[2]
        assert json.loads(run_as(node.admin, "hold list LOG events --series -o json").out) == []
        run(advice)
        run_as(ann, create)
    finally:
        node.stop()


@pytest.mark.extended
def test_a_retention_as_long_as_the_deletion_can_be_reset(log, run):
    log.client.ledger(log.rotate(1, keep_days=2, delete_after_days=9)).set_retention("events", keep_days=9)
    log.calendar.skip()
    assert "--reset-retention" in run("period rotate LOG").err
    log.calendar.skip()
    assert "--reset-retention" not in run("period rotate LOG --reset-retention").err
    assert log.client.ledger(log.rotate(1)).retention("events", verify=False).keep_days == 2


def test_a_period_recorded_as_missing_has_no_export(log, run):
    first = log.rotate(1, delete_after_days=1)
    log.rotate(1)
    log.calendar.skip(3)
    log.client.create_ledger(first, deletion_protection=False)
    log.client.delete_ledger(first)
    run(f"period rotate LOG --export-to out --record-missing {first}")
    assert "export" not in run("query LOG --series 'SELECT * FROM events'").err
