"""Only stele.format.names splits and builds table ids."""

import re

import pytest

from tests.house.tree import relative, repository_files

PRODUCT = ("sdk/stele/", "node/", "storage/", "consensus/")
PARSER = "sdk/stele/format/names.py"
NOT_TABLE_IDS = ('"@" not in name', ".netloc", '"@" in host', '"@" in given')  # Addresses and URLs.
NOT_TABLE_IDS += ('value.partition("@")[0] not in names', "{ledger}@{used")  # Values of --accept-fork.

by_hand = re.compile(
    r"""\.r?(partition|split|find|index)\(["']@["']|["']@["'] (not )?in """
    r"""|\}@[{"'0-9]|f["']@\{\w+\.|["']@["']\.join"""
).search


def test_table_ids_have_one_parser():
    found = [
        f"{relative(path)}:{number}: {line.strip()}"
        for path in repository_files(".py", ".html")
        if relative(path).startswith(PRODUCT) and relative(path) != PARSER
        for number, line in enumerate(path.read_text(encoding="utf-8").splitlines(), 1)
        if by_hand(line) and not any(each in line for each in NOT_TABLE_IDS)
    ]
    assert not found, "use stele.format.names:\n" + "\n".join(found)


@pytest.mark.parametrize(
    "line", ['t.partition("@")[0]', "t.rsplit('@', 1)", '"@" not in t', 'f"{name}@{seq}"', 'f"{name}@"']
)
def test_a_split_by_hand_is_found(line):
    assert by_hand(line)
