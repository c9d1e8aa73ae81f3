"""The names in the table of moved names import."""

import inspect
from importlib import import_module
from pkgutil import resolve_name

import pytest

from stele.format.old_names import MOVED
from tests.releases import python

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")


def test_each_entry_of_the_table_leads_to_the_present_object():
    for old, homes in MOVED.items():
        starred = {}
        exec(f"from stele.{old} import *", starred)  # noqa: S102
        for home, entries in homes.items():
            for name, _, new in (each.partition("=") for each in entries.split() if each != "*"):
                assert starred[name] is resolve_name(f"stele.{home}:{new or name}"), f"{old}.{name}"
                assert not inspect.ismodule(starred[name])


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("stele.errors:UsageError", "stele.common.errors:UsageError"),
        ("stele.text:restored", "stele.common.text:restored"),
        ("stele.client.models:Written", "stele.client:Written"),
        ("stele.client.trust:TrustPolicy", "stele.client:TrustPolicy"),
        ("stele.client.transaction:Transaction", "stele.client:Transaction"),
        ("stele.query.tree:Node", "stele.query.syntax.tree:Node"),
        ("stele.verify.catalogue:Index", "stele.rules.table:IndexDefinition"),
    ],
)
def test_a_moved_name_is_found_and_warns_its_user(old, new):
    module, _, name = old.partition(":")
    imported = import_module(module)
    with pytest.deprecated_call() as warned:
        assert getattr(imported, name) is resolve_name(new)
    assert [each.filename for each in warned] == [__file__]
    assert not hasattr(imported, f"{name}_misspelt")
    with pytest.raises(ModuleNotFoundError):
        import_module(f"{module}_misspelt")


@pytest.mark.system
def test_only_an_old_import_loads_the_table():
    program = """
import pkgutil, sys, warnings
import stele.cli
for each in pkgutil.iter_modules(stele.cli.__path__, "stele.cli."):
    if not each.name.endswith("__main__"):
        __import__(each.name)
assert "stele.format.old_names" not in sys.modules
with warnings.catch_warnings(record=True) as warned:
    import stele.errors
assert [(each.category, each.filename) for each in warned] == [(DeprecationWarning, "<string>")]
stele.text.restored, stele.client.memory.CheckpointFile, stele.format.merkle, stele.verify.export
assert not hasattr(stele, "misspelt") and not hasattr(stele.verify, "__main__")
"""
    python(None, "-c", program)
