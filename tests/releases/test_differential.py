"""Generated statements have the outcomes of the previous release, except as docs/releases says."""

import pytest

from tests.house.tree import ROOT
from tests.query import keyed
from tests.releases import PREVIOUS, V0_7
from tests.releases.differential import aspects
from tests.releases.differential.comparison import differences
from tests.releases.differential.engines import keyed_script_of, outcomes_of, script_of
from tests.releases.differential.entries import EXPLAINING, PAGES

SEEDS = (*range(8), 14, 15)


@pytest.mark.timeout(300)
@pytest.mark.system
@pytest.mark.parametrize(
    "seeds", [SEEDS[-2:], pytest.param(SEEDS, marks=pytest.mark.extended)], ids=["quick", "more"]
)
def test_each_difference_from_the_release_has_an_entry(tmp_path, seeds):
    scripts = [*map(script_of, seeds)]
    found = differences(scripts, *(outcomes_of(each, scripts, tmp_path) for each in (PREVIOUS, None)))
    assert any(each.unexplained([]) for each in found) or not EXPLAINING[PREVIOUS]
    lacking = [each for each in found if each.unexplained(EXPLAINING[PREVIOUS])]
    assert not lacking, "\n".join(map(str, lacking[:5]))


@pytest.mark.timeout(300)
@pytest.mark.extended
@pytest.mark.parametrize("seed", [0, *(pytest.param(each, marks=pytest.mark.slow) for each in range(1, 8))])
def test_the_order_of_a_primary_key_gives_the_outcomes_of_a_scan_in_0_7(tmp_path, seed):
    scripts = [keyed_script_of(name, seed) for name in keyed.KINDS]
    old, new = (outcomes_of(each, scripts, tmp_path) for each in (V0_7, None))
    assert sum(bool(each.get("rows")) for each in old) > len(old) / 3
    found = [each for each in differences(scripts, old, new) if each.aspects != {aspects.FEWER_WARNINGS}]
    assert not found, "\n".join(map(str, found[:5]))


@pytest.mark.parametrize("version", PAGES)
def test_each_entry_names_a_line_of_its_release_page(version):
    page = " ".join((ROOT / f"docs/releases/{version}.md").read_text(encoding="utf-8").split())
    assert [each.line for each in PAGES[version] if each.line not in page] == []


OLD = {
    "rows": [{"a": "int:1", "b": "float:0.6"}, {}],
    "columns": [["a", "INT"], ["b", "FLOAT"]],
    "warnings": 0,
}


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({"rows": OLD["rows"][::-1]}, None),
        ({"rows": [{"a": "int:2", "b": "float:0.6"}, {}]}, aspects.VALUES),
        ({"rows": [OLD["rows"][0], {"a": "NoneType:None"}]}, aspects.VALUES),
        ({"rows": [{"a": "int:1", "b": "float:0.6000000000000001"}, {}]}, aspects.DIGITS),
        ({"rows": [{"a": "Decimal:1.00", "b": "float:0.6"}, {}]}, aspects.TYPES),
        ({"rows": [{"b": "float:0.6", "a": "int:1"}, {}]}, aspects.ORDER),
        ({"columns": OLD["columns"][::-1]}, aspects.ORDER),
        ({"columns": [["a", "FLOAT"], ["b", "FLOAT"]]}, aspects.COLUMNS),
        ({"stored": [["str:k", "NoneType:None"]]}, aspects.VALUES),
        ({"warnings": 1}, aspects.MORE_WARNINGS),
        ({"error": "query-invalid"}, aspects.FAILS),
    ],
)
def test_each_aspect_is_compared(change, expected):
    assert aspects.aspects_of(OLD, OLD | change, is_ordered=False) == {expected} - {None}
    assert aspects.aspects_of(OLD, OLD | change, is_ordered=True)
