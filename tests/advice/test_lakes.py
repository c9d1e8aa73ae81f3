"""A Delta Lake sink that cannot continue begins again in a new folder."""

import shutil
from pathlib import Path

import pytest

from tests.advice.following import advised, succeeds
from tests.sink.lake import differences


def damage(table):
    for file in table.rglob("*.parquet"):
        file.write_bytes(bytes(file.stat().st_size))


def put_back(table):
    shutil.rmtree(table)
    shutil.copytree("older", table)


def lose_logs(table):
    for log in list(table.parent.rglob("_delta_log")):
        shutil.rmtree(log)


@pytest.mark.parametrize("slip", [shutil.rmtree, damage, put_back, lose_logs])
def test_a_new_folder_equals_the_ledger(stele, books, slip):
    def sink(folder):
        return stele("sink", "delta", books.name, folder, "--once")

    books.put("t", "a", {"n": 1})
    succeeds(sink("lake"))
    shutil.copytree("lake/t-1", "older")
    books.put("t", "b", {"n": 1})
    books.erase("t", "a", "all", reason="asked")
    succeeds(sink("lake"))
    slip(Path("lake/t-1"))
    books.put("t", "b", {"n": 2})
    advised("(new folder)", sink("lake").err)
    succeeds(sink("new"))
    assert differences(books, "new") == {}
