"""A path that crosses an array or a scalar is an error, whatever the access path."""

# ruff: noqa: S608

import json

import pytest

from node.query.messages import Refusal
from storage.commands import BuildIndex
from tests.query.stored import run, write
from tests.storage.driver import LEDGER, Driver, committed

FITTING = [
    ("a", {"u": {"id": "U1"}}),
    ("b", {"u": {"id": "U2"}}),
    ("c", {"u": None}),
    ("d", {}),
    ("e", {"u": {}}),
]
STATEMENTS = [
    "SELECT * FROM t WHERE u.id = 'U1'",
    "SELECT * FROM t AS r WHERE r.u['id'] = 'U1'",
    "SELECT * FROM t WHERE u.id IN ('U1', 'U3')",
    "SELECT * FROM t WHERE u.id = 'U1' OR u.id > 'V'",
    "SELECT * FROM t WHERE u.id BETWEEN 'U' AND 'U1'",
    "SELECT * FROM t WHERE u.id LIKE 'U1%'",
    "SELECT COUNT(*) FROM t WHERE u.id IS NULL",
    "SELECT MIN(u.id) FROM t",
    "SELECT MAX(u.id) FROM t",
    "SELECT * FROM t ORDER BY u.id LIMIT 1",
    "SELECT COUNT(*) FROM << 'U1' >> AS x JOIN t AS r ON r.u.id = x",
    "SELECT COUNT(*) FROM t AS r, [r.u] AS e WHERE e.id = 'U1'",
]


@pytest.fixture
def driver(tmp_path):
    driver = Driver(tmp_path / "store")
    driver.create("t")
    write(driver, *FITTING)
    yield driver
    driver.store.close()


def index(driver):
    created = committed(driver.one(driver.create_index("t", "i", "u.id")))
    driver.apply(BuildIndex(LEDGER, "t", created.seq))


def answer(driver, text, path="best"):
    return run(driver, text, path=path, prefers_speed=True).answer


@pytest.mark.parametrize("indexed", ["never", "before", "after"])
@pytest.mark.parametrize("value", [[{"id": "U1"}], [], "U9", 0, False])
def test_the_error_names_the_document_and_permissive_rules_skip_it(driver, value, indexed):
    if indexed == "before":
        index(driver)
    assert not any(isinstance(answer(driver, text), Refusal) for text in STATEMENTS)
    write(driver, ("x", {"u": value}))
    if indexed == "after":
        index(driver)
    for text in STATEMENTS:
        for path in ("scan", "best"):
            found = answer(driver, text, path)
            assert isinstance(found, Refusal), (text, path)
            assert "document 'x'" in found.message, (text, path)
        assert not isinstance(answer(driver, f"/*+ permissive */ {text}"), Refusal), text


@pytest.mark.parametrize("is_indexed", [False, True])
@pytest.mark.parametrize(
    ("condition", "keys"),
    [
        ("u IS NOT STRING AND 'U1' IN u[*].id", "ax"),
        ("u IS STRUCT AND u.id = 'U1' OR u IS STRING AND u = 'U1'", "ay"),
        ("u.id = 'U1' AND u.id IS NOT MISSING", "a"),
        ("u.id IS STRING AND u.id >= 'U2'", "b"),
        ("u IS STRING AND u = 'U1' OR u IS NOT STRING AND 'U1' IN u[*].id", "axy"),
        ("u.id IS MISSING", "cdexy"),
        ("u IS LIST AND u[0].id = 'U1'", "x"),
    ],
)
def test_the_advice_gives_the_right_rows(driver, condition, keys, is_indexed):
    if is_indexed:
        index(driver)
    write(driver, ("x", {"u": [{"id": "U1"}]}), ("y", {"u": "U1"}))
    rows, _ = answer(driver, f"SELECT VALUE k FROM t BY k WHERE {condition} ORDER BY k")
    assert [*map(json.loads, rows)] == [*keys]


def test_an_object_has_no_first_element(driver):
    assert "document 'a'" in answer(driver, "SELECT * FROM t WHERE u[0].id = 'U1'").message


def test_an_index_without_dead_ends_reads_no_nulls(driver):
    index(driver)
    assert run(driver, STATEMENTS[0], prefers_speed=True)[1] == 1
