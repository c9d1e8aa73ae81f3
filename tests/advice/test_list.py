"""Every text that advises to repeat, resume, delete or skip something is in advice.txt."""

import re
from collections import Counter
from pathlib import Path

import pytest

from tests.advice.scan import ROOT, advice_in, advice_of_product

LIST = Path(__file__).with_name("advice.txt").read_text(encoding="utf-8")
HEADINGS = re.findall(r"^[^#\s].*", LIST, re.MULTILINE)


def test_all_advice_is_listed():
    listed, found = Counter(re.findall(r"^ +(\S+)$", LIST, re.MULTILINE)), advice_of_product()
    unlisted = {place: texts for place, texts in found.items() if len(texts) > listed[place]}
    assert not unlisted, "follow this advice in a test, and add both to tests/advice/advice.txt"
    gone = [place for place, count in listed.items() if count > len(found.get(place, ()))]
    assert not gone, "remove these from tests/advice/advice.txt"


def test_each_heading_names_a_test_or_a_reason():
    for heading in HEADINGS:
        kind, _, rest = heading.partition(": ")
        assert kind in ("followed", "untested", "not about data", "not advice"), heading
        assert rest, heading
        if kind == "followed":
            file, name = rest.split("::")
            assert f"def {name}(" in (ROOT / file).read_text(encoding="utf-8"), heading


@pytest.mark.parametrize(
    ("source", "places"),
    [
        ("def f(): raise E(f'{x} is damaged: ' 'delete it')", ["f"]),
        ("class C:\n async def f(self): warn('it broke off, so repeat it')", ["C.f"]),
        ("CURE = {1: 'Run it again', 2: f'give --skip {n}'}", ["CURE", "CURE"]),
        ("def f(): 'Repeat the call.'", []),
        ("def f(): run('DELETE FROM t')", []),
    ],
)
def test_the_scan_finds_advice(source, places):
    assert [place for place, _ in advice_in(source)] == places
