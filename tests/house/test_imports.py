"""Rules for imports that the layers in pyproject.toml do not cover."""

from graphlib import TopologicalSorter

import grimp


def test_no_modules_import_each_other():
    graph = grimp.build_graph("stele", "storage", "consensus", "node", "chaos", cache_dir=None)
    imports = {each: graph.find_modules_directly_imported_by(each) for each in graph.modules}
    order = list(TopologicalSorter(imports).static_order())
    assert order.index("storage.store") < order.index("node.app")
