"""The generated references are up to date, and complete where they do not come from a registry."""

import re

import pytest

from docs import generate
from tests.house.tree import ROOT


@pytest.mark.system
@pytest.mark.parametrize("name", generate.REFERENCES)
def test_the_committed_page_is_up_to_date(name: str) -> None:
    committed = generate.path_of(name).read_text(encoding="utf-8")
    # Compared outside the assertion, because pytest takes minutes to show how such long texts differ.
    is_current = committed == generate.regenerated(name)
    assert is_current, f"docs/reference/{name}.md is stale: run `{generate.COMMAND}`, and commit the result"


def test_every_metric_is_listed() -> None:
    sources = "".join(path.read_text(encoding="utf-8") for path in (ROOT / "node").rglob("*.py"))
    listed = re.findall(r"^\| `(\w+?)(?:_total)?`", "".join(generate.metrics()), re.MULTILINE)
    assert set(listed) == set(re.findall(r'"(stele_[a-z_]+)",', sources))


def test_every_setting_is_explained() -> None:
    explained = {each.field_info.name for each in generate.setting_arguments() if each.parameter.help}
    assert explained == generate.SETTINGS
