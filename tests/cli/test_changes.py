"""`stele changes` on a ledger that applications write to."""

import csv
import io
from datetime import UTC, datetime, timedelta

import pytest

from stele.cli.journal import change_search
from stele.client import BlockingClient, BlockingLedger, Invalid, Rows
from stele.client.queries.changes import COLUMNS, ChangeFilter, bound_of
from stele.wire.acts import FILES_UNMATCHED
from tests.commands import stele
from tests.node.guarded import Guarded

pytestmark = pytest.mark.system

HOSTILE = "=1+1\n\x1b[2Jblock 9\u202e"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    folder = tmp_path_factory.mktemp("node")
    served = Guarded(folder, {"access_control": True}).start()

    def run(*arguments, token=served.admin):
        return stele(*arguments, STELE_ENDPOINTS=served.url, STELE_TOKEN=token, STELE_STATE_DIR=folder)

    def must(*arguments, **options):
        done = run(*arguments, **options)
        assert done.code == 0, done.err
        return done

    must("ledger", "create", "shop")
    for table in ("orders", "people"):
        must("table", "create", "shop", table)
    run.ada = must("token", "create", "ada").out.strip()
    for role in ("reader", "writer"):
        must("grant", "add", "ada", role, "--ledger", "shop", "--table", "orders")
    put = "document", "put", "shop"
    run.eve = must("token", "create", "eve").out.strip()
    must("grant", "add", "eve", "auditor")
    must(*put, "orders", "1", '{"total":5,"note":"new","same":1}')
    must(*put, "orders", "1", '{"total":7,"same":1}', "--context", f"reason={HOSTILE}", token=run.ada)
    must(*put, "people", "=mia", '{"name":"secret"}')
    must(*put, "people", "=mia", '{"name":"anonymous"}', "--context", "user=u-4")
    must("document", "delete", "shop", "orders", "1")
    must("erasure", "create", "shop", "people", "=mia", "--versions", 0, "--reason", "asked")
    run.must, run.served = must, served
    yield run
    served.stop()


def listed(node, *options, **how):
    done = node("changes", "shop", *options, "-o", "json", **how)
    assert done.code == 0, done.err
    return [(each["table_name"], each["version"]) for each in done.json]


ALL = [("orders", 0), ("orders", 1), ("people", 0), ("people", 1), ("orders", 2)]


def test_the_list_shows_old_and_new_values_and_nothing_erased_or_harmful(node):
    done = node("changes", "shop")
    blocks = [each.splitlines() for each in done.out.split("\n\n")]
    first, second, erased, after_erased, deleted, erasure = blocks[3:]
    assert "asked" in erasure[1]
    assert first[1:] == ['  insert orders 1  note: "new", same: 1, total: 5']
    assert second[1:] == ['  update orders 1  note: "new" → (absent), total: 5 → 7']
    assert "by ada" in second[0]
    assert "reason" in second[0]
    assert erased[1:] == ['  insert people "=mia"  (erased)']
    assert after_erased[1:] == ['  update people "=mia"  (erased) → name: "anonymous"']
    assert deleted[1:] == ["  delete orders 1  same: 1, total: 7"]
    assert done.out.replace("\n", "").isprintable()
    assert "erased" in done.err


def test_csv_has_all_columns_and_no_formula(node):
    header, *rows = csv.reader(io.StringIO(node("changes", "shop", "--table", "people", "-o", "csv").out))
    assert header == [*COLUMNS]
    assert [row[header.index("key")] for row in rows] == ["'=mia"] * 2


def test_filters_select_changes_and_both_bounds_are_inclusive(node):
    rows = node("changes", "shop", "-o", "json").json
    for column in ("block", "time"):
        assert listed(node, "--since", rows[1][column], "--until", rows[3][column]) == ALL[1:4]
    assert listed(node, "--since", "7d", "--until", rows[-1]["time"][:10]) == ALL
    assert listed(node, "--until", "7d") == listed(node, "--since", 10**6) == []
    assert listed(node, "--by", "ada") == [ALL[1]]
    assert listed(node, "--table", "people", "--key", "=mia") == ALL[2:4]
    assert listed(node, "--key", "' OR TRUE --") == []
    assert listed(node, "--newest", "--limit", 2) == [ALL[4], ALL[3]]


def test_an_unknown_or_unreadable_table_is_an_error(node):
    assert (
        listed(node, token=node.ada)
        == listed(node, "--table", "orders", token=node.ada)
        == [*ALL[:2], ALL[4]]
    )
    assert node("changes", "shop", "--table", "people", token=node.ada).code == 7
    assert node("changes", "shop", "--table", "order").code == 3


def operations(node, *options, **how):
    done = node("changes", "shop", "--all", *options, "-o", "json", **how)
    assert done.code == 0, done.err
    return [each["operation"] for each in done.json]


def test_other_acts_are_listed_or_counted(node):
    writes = ["insert", "update", "insert", "update", "delete"]
    assert operations(node) == ["ledger", "table", "table", *writes, "erasure"]
    assert operations(node, "--newest", "--limit", 2) == ["erasure", "delete", "update"]
    assert operations(node, "--until", "7d") == []
    assert operations(node, token=node.ada) == writes[2:]
    assert ": 4;" in node("changes", "shop", "-o", "csv").err
    assert "beyond" in node("changes", "shop", "--since", 2026).err


def test_an_auditor_sees_keys_and_principals_but_no_contents_or_claims(node):
    row = "--table", "people", "--key", "=mia"
    assert operations(node, *row, token=node.eve) == ["table", "put", "put", "erasure"]
    assert operations(node, "--by", "ada", token=node.eve) == ["put"]
    assert operations(node, "--by", "u-4", token=node.eve) == []
    assert "total" not in node("changes", "shop", token=node.eve).out
    assert "claimed user u-4" in node("changes", "shop", "--by", "u-4").out


def test_a_search_in_parts_has_the_same_rows(node, monkeypatch):
    monkeypatch.setattr(change_search, "PART_BLOCKS", 2)
    assert listed(node) == ALL
    assert listed(node, "--newest", "--limit", 4) == ALL[:0:-1]


def test_a_part_that_exceeds_a_limit_continues_after_its_last_row(node, monkeypatch):
    class TooLarge(Invalid):
        slug = "query-too-large"

    whole, failures = BlockingLedger.rows_together, [TooLarge("too slow")]

    def breaking(*arguments, **options):
        rows = [row for part in whole(*arguments, **options) for row in part]
        yield Rows(rows[:2] if failures else rows)
        if failures:
            raise failures.pop()

    monkeypatch.setattr(BlockingLedger, "rows_together", breaking)
    assert listed(node, "--limit", 4) == ALL[:4]
    assert not failures


def test_a_rows_history_is_a_cosigned_receipt(node, tmp_path):
    policy, receipt = tmp_path / "trust.policy", tmp_path / "row.json"
    assert node("policy", "make", "shop", "-o", policy).code == 0
    assert node("changes", "shop", "--policy", policy).code == node("changes", "shop", "--cosigned").code == 2
    row = "changes", "shop", "--table", "orders", "--key", 1, "-o", "json"
    saved = node(*row, "--policy", policy, "--receipt", receipt, token=node.ada)
    assert saved.json == node(*row, "--policy", policy, "--cosigned").json == node(*row).json
    verified = node("verify", receipt, "--policy", policy, "-o", "json").json
    assert [each["context"] for each in verified["rows"]] == [None, {"reason": HOSTILE}, None]
    assert "anonymous" not in receipt.read_text()


def test_a_limited_list_shows_the_rows_of_its_receipt(node, tmp_path):
    policy, receipt = tmp_path / "trust.policy", tmp_path / "rows.json"
    node.must("policy", "make", "shop", "-o", policy)
    shown = operations(node, "--limit", 2, "--policy", policy, "--receipt", receipt)
    saved = node("verify", receipt, "--policy", policy, "-o", "json").json["rows"]
    assert shown == ["ledger", "table", "insert", "update"]
    assert shown[2:] == [each["operation"] for each in saved]
    assert len(operations(node, "--limit", 2, token=node.eve)) == 2


def test_advice_fits_the_role(node):
    assert "$access" in node("changes", "shop").err
    assert "$access" not in node("changes", "shop", token=node.ada).err
    assert "writer" not in node("changes", "$access", token=node.ada).err
    for token in (node.ada, node.eve):
        assert "'admin'" in node("document", "get", "$access", "grants", "ada", token=token).err
    assert "changes()" not in node("changes", "shop", token=node.eve).err


def test_auditors_and_cosigned_lists_learn_what_is_left_out(node, tmp_path):
    def backdate(tx):
        tx.put("_postgres", "position", {"lsn": "0/1"})
        tx.put("t", "k", {})

    node.must("ledger", "create", "mirror")
    for table in ("t", "_postgres"):
        node.must("table", "create", "mirror", table)
    node.must("document", "put", "mirror", "_postgres", "settings", '{"tables":{"t":{}}}')
    with BlockingClient([node.served.url], token=node.served.admin) as client:
        client.ledger("mirror").with_context({"committed_at": "2020-01-01T00:00:00Z"}).transact(backdate)
    policy = tmp_path / "trust.policy"
    node.must("policy", "make", "mirror", "-o", policy)
    signed = node.must("changes", "mirror", "--since", "7d", "--policy", policy, "--cosigned")
    unsigned = str([each for each in signed.err.splitlines() if "(not cosigned)" in each])
    assert "--since" in unsigned
    assert "'t'" in unsigned
    assert "put _postgres" not in signed.out
    node.must("attachment", "put", "mirror", "t", "k", policy)
    page = node.served.send(node.eve, "GET", "/console/ledgers/mirror/activity?table=t")
    for text in (page.body.decode(), node.must("changes", "mirror", "--key", "k", token=node.eve).err):
        assert "recording times" in text
        assert FILES_UNMATCHED in text.lower()
    assert FILES_UNMATCHED not in node.must("changes", "mirror", "--key", "k").err


def test_as_of_takes_dates_and_durations(node):
    listing = "document", "list", "shop", "orders"
    assert node.must(*listing, "--as-of", "0s").out == node.must(*listing).out
    by_date, by_time = (node(*listing, "--as-of", each) for each in ("2020-01-01", "2020-01-01T00:00:00Z"))
    assert by_date.code == by_time.code
    assert "2020-01-01T00:00:00" in by_date.err


def test_a_ledger_without_a_source_has_no_source_time_and_no_warning(node):
    now = datetime.now(UTC).isoformat()
    assert node("document", "list", "shop", "people", "--as-of-source-time", now).code == 1
    for token in ({}, {"token": node.ada}):
        done = node("document", "list", "shop", "orders", "--as-of", now, **token)
        assert (done.code, done.err) == (0, "")


def test_the_consoles_file_has_the_rows_of_the_command(node):
    node.must("ledger", "create", "fees")
    node.must("query", "fees", "CREATE TABLE t (fee DECIMAL(20,2), paid TIMESTAMP, n ARRAY)")
    content = '{"fee":"5.10","paid":"2026-03-31T17:00:00Z","n":[1e21,1e-7,0.1]}'
    node.must("document", "put", "fees", "t", "k", content, "--context", "user=u-77")
    for ledger in ("shop", "fees"):
        printed = node.must("changes", ledger, "--all", "--newest", "-o", "csv").out
        saved = node.served.send(node.served.admin, "GET", f"/console/ledgers/{ledger}/activity/csv")
        rows = [row for row in csv.DictReader(io.StringIO(saved.body.decode()[1:])) if row["block"]]
        assert rows == [*csv.DictReader(io.StringIO(printed))]
    assert rows[0]["claimed_user"] == "u-77"


def test_bounds_are_blocks_days_times_or_durations():
    assert bound_of("17") == 17
    assert bound_of("2026-02-28") == "2026-02-28T00:00:00.000000Z"
    assert bound_of("2026-02-28", is_end=True) == "2026-02-28T23:59:59.999999Z"
    assert bound_of("2026-02-28T01:00:00+02:00", is_end=True) == "2026-02-27T23:00:00.000000Z"
    ago = datetime.now(UTC) - datetime.fromisoformat(bound_of("36h"))
    assert abs(ago - timedelta(hours=36)) < timedelta(minutes=1)
    assert ChangeFilter(until=0).statement()[1] == [None, 0]
    assert bound_of("9999-01-01", is_end=True) is None
    for wrong in ("", "-1", "7y", "2026-02-30", "2026-02-28T01", "999999999w", "9" * 30):
        with pytest.raises(Invalid):
            bound_of(wrong)


def test_a_reader_of_one_table_does_not_learn_who_erased_or_why(node):
    token = node("token", "create", "bo").out.strip()
    node("grant", "add", "bo", "reader", "--ledger", "shop", "--table", "people")
    found = node("changes", "shop", "--all", "-o", "json", token=token).json
    [erasure] = [each for each in found if each["operation"] == "erasure"]
    assert (erasure["principal"], erasure["reason"]) == (None, None)
    assert "erasure" not in operations(node, "--by", "admin", token=token)


def test_an_auditor_learns_what_is_left_out_and_who_created_the_ledger(node):
    assert "may not read them: 5;" in node("changes", "shop", "-o", "csv", token=node.eve).err
    assert "only principals" in node("changes", "shop", "--by", "u-4", token=node.eve).err
    for options in ((), ("--table", "ledgers")):
        found = node.must("changes", "$access", *options, "--by", "admin", "-o", "json", token=node.eve).json
        assert (found[0]["after"]["act"], found[0]["after"]["ledger"]) == ("create", "shop")


def test_csv_has_the_user_that_a_context_claims(node):
    rows = csv.DictReader(io.StringIO(node.must("changes", "shop", "--by", "u-4", "-o", "csv").out))
    assert [each["claimed_user"] for each in rows] == ["u-4"]


def test_the_name_of_a_series_gets_its_periods(node):
    node.must("ledger", "create", "log-2027")
    done = node("changes", "log")
    assert (done.code, "log-2027" in done.err) == (3, True)
