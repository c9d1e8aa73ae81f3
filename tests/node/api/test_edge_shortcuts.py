"""Caches and shortcuts of the edge give the results of the long way."""

import inspect
import json
from types import SimpleNamespace

import pytest

from node.api.edge.canonical_process import canonical_parts
from node.api.edge.route import Call
from node.api.edge.router import Router
from node.api.v1.routes import ROUTES
from node.console.routes import ROUTES as CONSOLE_ROUTES
from node.problems import Problem
from node.qldb.routes import ROUTES as QLDB_ROUTES
from stele.format.canonical import canonicalize


def resolved(router, method, path):
    call = Call(SimpleNamespace(method=method, raw_path=path), "")
    try:
        router.resolve(call, path)
    except Problem as problem:
        return problem.slug
    return call.route.method, call.route.path, call.names


def test_a_router_that_has_seen_paths_answers_as_a_new_one():
    ends = ["", "/transactions", "/transactions/" + "a" * 32, "/query", "/tables", "/tables/t", "/nothing"]
    ends += [f"/sessions/{'b' * 32}/commit", "/tables/t/documents/k", "/tables/t/documents/k/history"]
    asked = [
        (method, f"/v1/ledgers/{ledger}{end}")
        for method in ("GET", "POST", "PUT")
        for ledger in ("one", "tw%6F", "-bad")
        for end in ends
    ]
    expected, router = [resolved(Router(ROUTES), *each) for each in asked], Router(ROUTES)
    assert [resolved(router, *each) for each in asked * 2] == expected * 2


@pytest.mark.parametrize("padding", [0, 5_000])
def test_the_outline_of_a_transaction_keeps_the_values_of_updates(padding):
    data = {"text": "x" * padding, "n": 1e-6}
    update = {"op": "update", "set": {"a": [1.5e-6, 1e21, 2.0], "\U0001f600": 1, "\uffff": "1.5"}}
    body = {"operations": [{"op": "put", "data": data}, update]}
    whole, outline, *documents = canonical_parts(json.dumps(body).encode(), 1 << 20, is_transaction=True)
    assert (whole, documents) == (canonicalize(body), [canonicalize(data)])
    assert json.loads(outline)["operations"][1] == update
    assert len(outline) < 1_000


def test_routes_select_their_scope_and_the_arguments_of_their_handlers():
    scopes = {"cluster": [], "ledger": ["ledger"], "table": ["ledger", "table"]}
    for route in (*ROUTES, *CONSOLE_ROUTES, *QLDB_ROUTES):
        assert [*route.parameters][route.scope_names] == scopes[route.scope], route.path
        first = ["call", "query"] if "query" in route.types else ["call"]
        assert [*inspect.signature(route.handler).parameters][: len(first)] == first, route.path
