"""The generated references are complete where they do not come from a registry."""

import re

from docs import generate
from tests.house.tree import ROOT


def test_every_metric_is_listed() -> None:
    sources = "".join(path.read_text(encoding="utf-8") for path in (ROOT / "node").rglob("*.py"))
    listed = re.findall(r"^\| `(\w+?)(?:_total)?`", "".join(generate.metrics()), re.MULTILINE)
    assert set(listed) == set(re.findall(r'"(stele_[a-z_]+)",', sources))


def test_every_setting_is_explained() -> None:
    explained = {each.field_info.name for each in generate.setting_arguments() if each.parameter.help}
    assert explained == generate.SETTINGS
