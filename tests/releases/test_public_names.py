"""Only exported and listed names are public, and they include all that the last release shows."""

import re

from stele.format import names
from tests.releases import SURFACE
from tests.releases.programs.surface import exported, listed, python_names


def test_every_public_name_exists():
    assert {*exported(), *listed(), "stele:open", "stele:open_async"} <= dict(python_names()).keys()


def test_the_names_of_the_last_release_stay_listed():
    recorded = {*re.findall(r"^stele[\w.]*:\w+", SURFACE.read_text(), re.MULTILINE)}
    assert recorded - {*exported(), *listed()} == set()


def test_a_new_name_in_a_listed_module_is_private(monkeypatch):
    monkeypatch.setattr(names, "check_colour", names.check_table_name, raising=False)
    found = dict(python_names())
    assert "stele.format.names:check_table_name" in found
    assert "stele.format.names:check_colour" not in found
