"""The option `like` takes types and defaults from another ledger."""

import pytest

from stele.client import BlockingClient, ConditionFailed, Forbidden
from tests.node.guarded import Guarded

FIELDS = ["s STRING"]


@pytest.fixture
def node(tmp_path):
    with Guarded(tmp_path, {"access_control": True}) as node:
        for ledger in ("old", "new"):
            assert node.send(node.admin, "PUT", f"/v1/ledgers/{ledger}").status == 201
        yield node


def create(node, ledger, columns):
    body = {"dialect": "postgres", "statement": f"CREATE TABLE t ({columns})"}
    assert node.send(node.admin, "POST", f"/v1/ledgers/{ledger}/query", body).status == 200


def test_it_needs_a_role_on_the_original_table(node):
    create(node, "old", "s text DEFAULT 'secret'")
    node.token("ada", "reader", ledger="old", table="other")
    with BlockingClient(node.url, token=node.token("ada", "admin", ledger="new")) as client:
        new = client.ledger("new")
        for define in (new.create_table, new.declare_table):
            for like in ("old", "absent"):
                with pytest.raises(Forbidden):
                    define("t", FIELDS, like=like)
        node.token("ada", "writer", ledger="old", table="t")
        copy = new.create_table("t", FIELDS, like="old")
        assert copy.declaration == client.ledger("old").table("t").declaration


def test_an_existing_table_with_another_default_is_a_conflict(node):
    create(node, "old", "s text DEFAULT 'a'")
    create(node, "new", "s text DEFAULT 'b'")
    with BlockingClient(node.url, token=node.admin) as client, pytest.raises(ConditionFailed):
        client.ledger("new").create_table("t", FIELDS, like="old")
