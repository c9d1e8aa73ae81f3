"""A driver that has lost the response to its commit aborts, and runs the transaction again."""

import pytest
from botocore.exceptions import ClientError

from node.qldb import lost_commits
from tests.node.qldb.driver import Driver
from tests.node.served import ServedNode

pytestmark = pytest.mark.system

INSERT = "INSERT INTO cars ?"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("node")) as served:
        yield served


def commit_unnoticed(driver, *statement):
    transaction = driver.begin()
    transaction.execute(*statement)
    transaction.commit()
    driver.send("AbortTransaction")
    return transaction.id


def reruns(node):
    return float(
        node.ask("GET", "/metrics").body.split(b"\nstele_qldb_suspected_reruns_total ")[1].split()[0]
    )


def test_deliberate_repetitions_commit(node, monkeypatch):
    driver, before = Driver(node.url, node.ledger("deliberate")), reruns(node)
    driver.run(INSERT, "{n: 1}")
    driver.begin()
    driver.send("AbortTransaction")
    commit_unnoticed(driver, INSERT, "{n: 1}")
    monkeypatch.setattr(lost_commits, "REMEMBERED_S", 0.0)
    driver.run(INSERT, "{n: 1}")
    assert (len(driver.run("SELECT * FROM cars")), reruns(node)) == (3, before)


@pytest.mark.parametrize("agent", ["Python v2.0.2", "Java v1.1.0", "Node.js v1.0.0"])
def test_the_abort_with_which_a_pool_tests_a_session_is_no_lost_response(node, agent):
    driver = Driver(node.url, node.ledger(agent[:4].lower()), agent=f"QLDB Driver for {agent}")
    before = reruns(node)
    for document in ("{n: 1}", "{n: 1}", "{n: 2}"):
        commit_unnoticed(driver, INSERT, document)
    assert (len(driver.run("SELECT * FROM cars")), reruns(node)) == (3, before)


def test_each_repetition_is_refused_in_that_ledger(node):
    driver = Driver(node.url, node.ledger("refused"), agent="QLDB Driver for Python v3.2.4")
    before = reruns(node)
    first = commit_unnoticed(driver, INSERT, "{n: 1}")
    for each in (Driver(node.url, "refused"), driver):
        with pytest.raises(ClientError, match=f"BadRequestException.*{first}"):
            each.run(INSERT, "{n: 1}")
    Driver(node.url, node.ledger("other")).run(INSERT, "{n: 1}")
    driver.run(INSERT, "{n: 2}")
    assert (len(driver.run("SELECT * FROM cars")), reruns(node)) == (2, before)


def test_a_rerun_with_other_values_is_counted_once(node):
    driver, before = Driver(node.url, node.ledger("counted")), reruns(node)
    for count, each in enumerate((driver, Driver(node.url, "counted")), 1):
        commit_unnoticed(driver, INSERT, f"{{n: {count}}}")
        each.run(INSERT, "{n: 8}")
        each.run(INSERT, "{n: 9}")
        assert reruns(node) == before + count


def test_only_an_idempotent_update_runs_again(node):
    driver = Driver(node.url, node.ledger("updated"))
    driver.run(INSERT, "{n: 1}")
    for statement in ("UPDATE cars SET n = 2 WHERE n = 1", "UPDATE cars SET n = 5"):
        commit_unnoticed(driver, statement)
        driver.run(statement)
    first = commit_unnoticed(driver, "UPDATE cars SET n = n + 1")
    with pytest.raises(ClientError, match=first):
        driver.run("UPDATE cars SET n = n + 1")
    assert driver.run("SELECT * FROM cars WHERE n = 6")
