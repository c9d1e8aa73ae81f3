"""The benchmark of a large table expects the sums of its file, and compares the right times."""

import csv
from collections import Counter
from decimal import Decimal

from bench.large_table import SPEEDUPS_MIN, Measured, aims, write_postings


def test_the_expected_sums_are_those_of_the_file(tmp_path):
    postings, totals = write_postings(tmp_path / "postings.csv", 3_000), Counter()
    rows = list(csv.DictReader(postings.path.read_text().splitlines()))
    for row in rows:
        totals[row["account"]] += Decimal(row["amount"])
    assert dict(totals) == postings.totals
    keys = [row["id"] for row in rows]
    assert len(set(keys)) == 3_000
    assert keys != sorted(keys)


def test_aims_compare_the_whole_load_with_its_tenth_and_with_the_other_commit():
    tenth, whole, other = (
        Measured(dict(zip(SPEEDUPS_MIN, seconds, strict=True)), 1, 400_000_000)
        for seconds in ((1, 1, 1), (13, 2, 10), (26, 8, 20))
    )
    cells = [line.strip("| ").split(" | ") for line in aims(tenth, whole, other)]
    assert [(each[2], each[4]) for each in cells] == [
        ("13.0", "NO"),
        ("2.00", "yes"),
        ("4.00", "NO"),
        ("2.00", "yes"),
        ("400", "yes"),
    ]
    assert len(list(aims(tenth, whole, None))) == 2
