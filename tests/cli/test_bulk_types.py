"""`stele bulk` follows its table."""

import pytest

from tests.load.files import saved

pytestmark = pytest.mark.system


def stored(stele, ledger, table):
    return [each["data"] for each in stele("document", "list", ledger, table, "-o", "json").json]


def test_a_second_file_gets_the_types_of_the_first_or_is_refused(stele, ledger, tmp_path):
    def load(text):
        return stele("bulk", ledger, "t", saved(tmp_path, "id,zip,n\n" + text), "--key", "id")

    assert (load("a,01067,9.50\n").code, load("b,10115,3\n").code) == (0, 0)
    failed = load("c,80331,1\nd,80331,007\n")
    assert (failed.code, "line 3" in failed.err, "'n'" in failed.err) == (1, True, True)
    assert stored(stele, ledger, "t") == [
        {"id": "a", "zip": "01067", "n": 9.5},
        {"id": "b", "zip": "10115", "n": 3},
    ]


def test_a_file_loads_into_the_table_that_it_declares(stele, ledger, tmp_path):
    path = saved(tmp_path, "id,order,check,net amount\na,1,x,9.5\nb,2,y,99999999999999.99\n")
    statement = stele("bulk", ledger, "u", path, "--declare").out
    assert stele("table", "show", ledger, "u").code == 3
    assert stele("query", ledger, statement).code == 0
    assert stele("bulk", ledger, "u", path, "--key", "id").code == 0
    wrong = saved(tmp_path, "id,order,check,net amount\nc,3,z,1\nd,4,z,1.005\n")
    assert stele("bulk", ledger, "u", wrong, "--key", "id").code == 1
    assert [str(each["net amount"]) for each in stored(stele, ledger, "u")] == ["9.50", "99999999999999.99"]


def test_numbered_keys_do_not_replace_another_file(stele, ledger, tmp_path):
    def load(rows, *flags):
        path = saved(tmp_path, "day,amount\n" + rows)
        return stele("bulk", ledger, "u", path, "--key-template", "{#}", "-o", "json", *flags)

    assert stele("query", ledger, "CREATE TABLE u (day DATE, amount DECIMAL(18, 2))").code == 0
    march, april = "2026-03-01,1\n2026-03-02,2\n", "2026-03-01,1\n2026-04-02,20\n2026-04-03,30\n"
    first = load(march, "--idempotency-key", "march")
    assert (first.json["replaced"], first.err) == (0, "")
    again = load(march, "--idempotency-key", "march")
    assert (again.json["duplicates"], again.json["replaced"]) == (2, 0)
    refused = load(april)
    assert (refused.code, "--replace" in refused.err, len(stored(stele, ledger, "u"))) == (1, True, 2)
    assert load(april, "--replace").json["replaced"] == 2


def test_totals_and_skipped_lines_are_not_stored(stele, ledger, tmp_path):
    path = saved(tmp_path, "account,n\nRent,5\nRent,6\nRent Total,11\nFood,1\nChecked,99\n")
    done = stele("bulk", ledger, "t", path, "--key-template", "{#}", "--skip-last-lines", "1", "-o", "json")
    assert done.json["left_out"] == 1
    assert (done.code, "line 4" in done.err) == (0, True)
    assert [each["n"] for each in stored(stele, ledger, "t")] == [5, 6, 1]
