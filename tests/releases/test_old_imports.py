"""Every module of every release imports, with each of its names that still exists."""

import ast
import inspect
from functools import cache
from importlib import import_module
from pkgutil import resolve_name

import pytest

from stele.format.old_names import MOVED
from tests.house.tree import ROOT
from tests.releases import RELEASES, python, tree_of

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")

REMOVED = {
    "stele.cli.columns": {"is_number", "value_of"},
    "stele.cli.drill_desk": {"Looked"},
    "stele.cli.sinks": {"Following"},
    "stele.cli.tables": {"TableRules"},
    "stele.client.indexes": {"Indexes"},
    "stele.gateway.scanning": {"Token"},
    "stele.query.ranges": {"below"},
    "stele.query.values": {"comparable"},
    "stele.sink.changes": {"name_of"},
    "stele.source.survey": {"Survey"},
    "stele.source.tables": {"check_names", "describe"},
}
"""Names that no longer exist, although another module uses the same word for something else."""


def defined_by(statement):
    match statement:
        case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef():
            return [statement.name]
        case ast.Assign(value=ast.Call(func=ast.Name(id="TypeVar"))):
            return []
        case ast.Assign():
            parts = (part for target in statement.targets for part in ast.walk(target))
            return [each.id for each in parts if isinstance(each, ast.Name)]
        case ast.AnnAssign(target=ast.Name(id=name)):
            return [name]
    return []


@cache
def modules_in(tree):
    """The names that each module defines, except the private ones."""
    found = {}
    for path in (tree / "sdk/stele").rglob("*.py"):
        module = ".".join(path.relative_to(tree / "sdk").with_suffix("").parts).removesuffix(".__init__")
        names = (name for each in ast.parse(path.read_bytes()).body for name in defined_by(each))
        if path.stem != "__main__":
            found[module] = {name for name in names if not name.startswith("_")}
    return found


@pytest.mark.system
@pytest.mark.parametrize("release", RELEASES)
def test_the_modules_of_a_release_import_with_their_names(release):
    existing = set().union(*modules_in(ROOT).values())
    released = modules_in(tree_of(release))
    assert "stele.client" in released
    lacking = []
    for old, names in released.items():
        module = import_module(old)
        kept = (names & existing) - REMOVED.get(old, set())
        lacking += [f"{old}.{name}" for name in kept if not hasattr(module, name)]
    assert not lacking, f"add to stele/format/old_names.py: {sorted(lacking)}"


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
