"""A driver that has lost the response to its commit aborts, and runs the transaction again."""

import re

import pytest
from botocore.exceptions import ClientError

from node.qldb import lost_commits
from tests.node.qldb.driver import Driver
from tests.node.served import ServedNode

pytestmark = pytest.mark.system

INSERT = "INSERT INTO cars ?"
BALANCE = "SELECT VALUE balance FROM cars WHERE n = ?"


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
    assert (len(driver.run("SELECT * FROM cars")), reruns(node)) == (2, before + 2)


@pytest.mark.parametrize("is_same_session", [True, False])
def test_one_insert_of_other_values_is_refused_and_can_be_repeated(node, is_same_session):
    driver = Driver(node.url, name := node.ledger(f"new-{is_same_session}".lower()))
    first = commit_unnoticed(driver, INSERT, "{n: 1}")
    driver = driver if is_same_session else Driver(node.url, name)
    with pytest.raises(ClientError, match=f"BadRequestException.*{first}"):
        driver.run(INSERT, "{n: 2}")
    assert driver.run("SELECT VALUE n FROM cars") == [1]
    driver.run(INSERT, "{n: 2}")
    assert len(driver.run("SELECT * FROM cars")) == 2


def test_the_next_write_of_the_session_is_refused_whatever_its_statements(node):
    driver = Driver(node.url, node.ledger("branch"))
    first = commit_unnoticed(driver, INSERT, "{n: 1}")
    Driver(node.url, "branch").run("UPDATE cars SET colour = 'red'")
    with pytest.raises(ClientError, match=first):
        driver.run("UPDATE cars SET n = n + 1")
    assert driver.run("SELECT VALUE n FROM cars") == [1]


@pytest.mark.parametrize("change", ["5", "n + 1"])
def test_an_update_is_not_repeated(node, change):
    driver = Driver(node.url, node.ledger(f"updated-{len(change)}"))
    driver.run(INSERT, "{n: 4}")
    first = commit_unnoticed(driver, statement := f"UPDATE cars SET n = {change}")  # noqa: S608
    with pytest.raises(ClientError, match=first):
        driver.run(statement)
    assert driver.run("SELECT VALUE data.n FROM history(cars)") == [4, 5]


def begin_payment(driver, account):
    transaction = driver.begin()
    (balance,) = transaction.execute(BALANCE, f"{account}")
    transaction.execute("UPDATE cars SET balance = ? WHERE n = ?", f"{balance - 30}", f"{account}")
    return transaction


def bank(node, name):
    """Three sessions of a ledger with two accounts."""
    drivers = [Driver(node.url, ledger) for ledger in [node.ledger(name, "cars")] * 3]
    drivers[0].run("CREATE INDEX ON cars (n)")
    drivers[0].run(INSERT, "[{n: 1, balance: 100}, {n: 2, balance: 100}]")
    return drivers


def pay_unnoticed(driver, account):
    begin_payment(driver, account).commit()
    driver.send("AbortTransaction")


def refuse_payment(driver, account):
    with pytest.raises(ClientError, match="BadRequestException") as refused:
        begin_payment(driver, account).commit()
    driver.send("AbortTransaction")
    return refused.value


def test_a_payment_is_made_once_even_if_the_refusals_are_lost_too(node, monkeypatch):
    drivers = bank(node, "payment")
    pay_unnoticed(drivers[0], 1)
    refusals = [refuse_payment(each, 1) for each in drivers]
    assert drivers[0].run(BALANCE, "1") == [70]
    begin_payment(drivers[0], 2).commit()
    waited_s = float(re.search(r"wait (\d+) seconds", str(refusals[-1]))[1])
    monkeypatch.setattr(lost_commits, "REMEMBERED_S", lost_commits.REMEMBERED_S - waited_s)
    begin_payment(drivers[0], 1).commit()
    assert drivers[0].run(BALANCE, "1") == [40]


def test_other_calls_do_not_let_the_rerun_of_a_payment_pass(node):
    first, second, third = bank(node, "threads")
    running = begin_payment(second, 2)
    pay_unnoticed(first, 1)
    running.commit()
    first.run(BALANCE, "2")
    refuse_payment(second, 2)
    begin_payment(second, 2).commit()
    refuse_payment(third, 1)
    assert [first.run(BALANCE, each) for each in "12"] == [[70], [40]]


def test_each_lost_response_has_its_own_refusal(node):
    drivers = bank(node, "several")[:2]
    for each in [begin_payment(driver, account) for account, driver in enumerate(drivers, 1)]:
        each.commit()
    for each in drivers:
        each.send("AbortTransaction")
    for account in (2, 1):
        refuse_payment(drivers[0], account)
    assert [drivers[0].run(BALANCE, each) for each in "12"] == [[70], [70]]


def test_a_read_lets_other_payments_pass_but_not_the_rerun(node):
    driver = bank(node, "found")[0]
    pay_unnoticed(driver, 1)
    driver.run(BALANCE, "1")
    begin_payment(driver, 2).commit()
    refuse_payment(driver, 1)
    assert [driver.run(BALANCE, each) for each in "12"] == [[70], [70]]
