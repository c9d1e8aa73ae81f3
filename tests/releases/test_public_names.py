"""Only exported and listed names are public, and they include all that the releases have promised."""

import re

from stele.format import names
from tests.releases import DATA
from tests.releases.programs.surface import exported, listed, python_names
from tests.releases.test_surface import CHANGED_AFTER_THE_FIRST


def test_every_public_name_exists():
    assert {*exported(), *listed(), "stele:open", "stele:open_async"} <= dict(python_names()).keys()


def test_the_names_of_the_releases_stay_listed():
    recorded = "".join(each.read_text() for each in DATA.glob("*.surface"))
    unlisted = {*re.findall(r"^stele[\w.]*:\w+", recorded, re.MULTILINE)} - {*exported(), *listed()}
    assert {each for each in unlisted if each.partition(":")[2] not in CHANGED_AFTER_THE_FIRST} == set()


def test_a_new_name_in_a_listed_module_is_private(monkeypatch):
    monkeypatch.setattr(names, "check_colour", names.check_table_name, raising=False)
    found = dict(python_names())
    assert "stele.format.names:check_table_name" in found
    assert "stele.format.names:check_colour" not in found
