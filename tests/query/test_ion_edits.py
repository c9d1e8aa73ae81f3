"""Random changes of Ion documents, compared with a model that edits trees of texts."""

from __future__ import annotations

from dataclasses import dataclass, field

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from node.query.codec import codec
from stele.qldb.document import from_json, to_json
from stele.qldb.ion import read_text, write_binary, write_text
from stele.qldb.ion_hash import ion_hash
from stele.query.execute.run import Table
from stele.query.plan.statement import plan
from stele.query.values.model import Value
from tests.qldb.random_ion import SCALARS

pytestmark = pytest.mark.extended

ION = codec("ion")
NAMES = ("a", "b", "VIN", "Größe")


@dataclass
class Tree:
    """A value: the text of a scalar, or the members of a collection by name or in order."""

    scalar: str = ""
    fields: dict[str, Tree] | None = None
    elements: list[Tree] | None = None
    annotations: list[str] = field(default_factory=list)

    def __str__(self) -> str:
        begin = "".join(f"{each}::" for each in self.annotations)
        if self.fields is not None:
            members = [f"'{name}': {each}" for name, each in self.fields.items()]
            return f"{begin}{{{', '.join(members)}}}"
        if self.elements is not None:
            return f"{begin}[{', '.join(map(str, self.elements))}]"
        return begin + self.scalar


def _collections(inner: st.SearchStrategy[Tree]) -> st.SearchStrategy[Tree]:
    annotations = st.lists(st.sampled_from(["x", "kg"]), max_size=2)
    return st.builds(
        Tree, fields=st.dictionaries(st.sampled_from(NAMES), inner, max_size=4), annotations=annotations
    ) | st.builds(Tree, elements=st.lists(inner, max_size=4), annotations=annotations)


TREES = st.recursive(SCALARS.map(lambda written: Tree(written[0])), _collections, max_leaves=10)


def _inner(tree: Tree, path: str = "t") -> list[tuple[str, Tree]]:
    """All collections in a tree, with their paths."""
    members = [(f'{path}."{name}"', each) for name, each in (tree.fields or {}).items()]
    members += [(f"{path}[{place}]", each) for place, each in enumerate(tree.elements or [])]
    is_collection = tree.fields is not None or tree.elements is not None
    return [(path, tree)] * is_collection + [found for at, each in members for found in _inner(each, at)]


def _table(document: Value) -> Table:
    return Table(lambda: iter([("k", document)]), lambda _: [("k", document)])


@pytest.mark.timeout(300)
@given(st.data())
def test_changes_leave_all_else_as_it_was(data: st.DataObject) -> None:
    tree = Tree(fields=data.draw(st.dictionaries(st.sampled_from(NAMES), TREES, min_size=1, max_size=4)))
    payload = to_json(read_text(str(tree)))
    for _ in range(data.draw(st.integers(1, 3))):
        path, holder = data.draw(st.sampled_from(_inner(tree)))
        new = data.draw(TREES)
        what = data.draw(st.sampled_from(["SET", "REMOVE", "INSERT"]))
        if holder.elements is not None:
            count = len(holder.elements)
            place = data.draw(st.integers(0, count))
            if what == "INSERT":
                holder.elements.insert(place, new)
                statement = f"FROM T AS t INSERT INTO {path} VALUE ? AT {place}"
            else:
                assume(place < count)
                holder.elements[place : place + 1] = [new] if what == "SET" else []
                statement = f"UPDATE T AS t {what} {path}[{place}]"
        else:
            assert holder.fields is not None
            name = data.draw(st.sampled_from(NAMES))
            what = "SET" if what == "INSERT" else what
            holder.fields.pop(name, None)
            if what == "SET":
                holder.fields[name] = new
            statement = f'UPDATE T AS t {what} {path}."{name}"'
        statement += " = ?" if what == "SET" else ""
        given_values = [] if what == "REMOVE" else ION.parameters([write_binary(read_text(str(new)))])
        table = _table(ION.document(payload))
        (change,) = plan(statement, ["T"], literals=ION.literals).changed({"T": table}, given_values)
        payload = ION.stored(change.document)
        found = from_json(payload)
        assert ion_hash(found) == ion_hash(read_text(str(tree))), (statement, write_text(found))
