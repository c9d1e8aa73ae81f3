"""Queries that ask for time, report their progress, and end with their client."""

import json
import socket
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import psycopg
import pytest
import sqlalchemy
from pygwire.messages import Query

import stele.sql
from node import limits
from node.api.edge.route import NDJSON
from node.service import query_progress, query_workers
from stele.client import BlockingClient, Invalid, TrustPolicy
from stele.client.queries import cosigned, statements
from tests.cli.terminal import Terminal
from tests.commands import stele as run_stele
from tests.gateway.conftest import running_gateway
from tests.gateway.frontend import Frontend, errors
from tests.node.guarded import Guarded
from tests.node.served import ServedNode
from tests.waiting import eventually

PATH = "/v1/ledgers/shop/query"
DOCUMENTS = 40
ENDLESS = "SELECT COUNT(*) FROM " + ", ".join(f"t AS t{number}" for number in range(8))  # noqa: S608
LONGEST_S = 600


def fill(ask):
    assert ask("PUT", "/v1/ledgers/shop").status == 201
    assert ask("POST", PATH, {"statement": "CREATE TABLE t (n INT)"}).status == 200
    values = ", ".join(f"{{'n': {n}}}" for n in range(DOCUMENTS))
    assert ask("POST", PATH, {"statement": f"INSERT INTO t << {values} >>"}).status == 200


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("node"), {"query_timeout_max_s": LONGEST_S}) as served:
        fill(served.ask)
        yield served


@pytest.fixture(scope="module")
def gateway(node):
    with running_gateway(node.url) as running:
        yield running.database("shop")
        assert "Traceback" not in running.log()


@pytest.fixture
def running(monkeypatch):
    """The queries that have begun in a worker."""
    found, exchange = [], query_workers.QueryWorkers._exchange_messages

    def note(workers, query, process, ask, *arguments):
        if "t7" in ask.statement and not ask.describes:
            found.append(query)
        return exchange(workers, query, process, ask, *arguments)

    monkeypatch.setattr(query_workers.QueryWorkers, "_exchange_messages", note)
    monkeypatch.setattr(query_progress, "PROGRESS_INTERVAL_S", 0.02)
    return found


def until_killed(running):
    eventually(lambda: running[0].process.returncode is not None, "the worker has ended")


def outlast(node, running, run, timeout_s):
    """The future of `run`, whose only query has had `timeout_s`."""
    with ThreadPoolExecutor(1) as pool:
        asked = pool.submit(run)
        eventually(lambda: running or asked.done(), "the query runs")
        assert running, asked.result()
        node.advance(timeout_s - 20)
        assert not running[0].deadline.expired()
        node.advance(20)
    assert len(running) == 1
    return asked


@pytest.mark.parametrize(
    ("statement", "timeout_s", "detail"),
    [
        ("SELECT 1", "601", "query_timeout_max_s allows a query 600 s"),
        ("DELETE FROM t", "31", "a statement that writes has 30 s"),
        *[("SELECT 1", each, "timeout_s") for each in ("-1", "nan", "inf", "soon", "")],
    ],
)
def test_an_impossible_time_is_refused(node, statement, timeout_s, detail):
    answer = node.ask("POST", f"{PATH}?timeout_s={timeout_s}", {"statement": statement})
    assert (answer.slug, answer.json["field"]) == ("invalid-parameter", "timeout_s")
    assert detail in answer.json["detail"]


@pytest.mark.parametrize("statement", [ENDLESS, f"DELETE FROM t WHERE n = ({ENDLESS})"])  # noqa: S608
def test_a_statement_can_have_less_time(node, statement):
    detail = node.ask("POST", f"{PATH}?timeout_s=0.05", {"statement": statement}).json["detail"]
    assert "longer than 0.05 s" in detail
    assert "a query can ask for up to 600 s with timeout_s" in detail


def test_a_write_that_asks_for_the_longest_time_has_the_usual(node, running):
    body = {"statement": f"DELETE FROM t WHERE n = ({ENDLESS})"}  # noqa: S608
    asked = outlast(node, running, partial(node.ask, "POST", f"{PATH}?timeout_s=0", body), 30)
    assert "longer than 30 s" in asked.result().json["detail"]


CALLS = {
    "query": lambda ledger, **time: ledger.query(ENDLESS, **time),
    "rows": lambda ledger, **time: [*ledger.rows(ENDLESS, **time)],
    "arrow": lambda ledger, **time: ledger.arrow(ENDLESS, **time),
    "cosigned": lambda ledger, **time: ledger.query(ENDLESS, cosigned=True, **time),
}


@pytest.mark.parametrize(("call", "timeout_s"), [*((each, 100) for each in CALLS), ("rows", 0)])
def test_a_query_has_its_time_and_outlasts_the_clients_deadlines(
    node, running, monkeypatch, tmp_path, call, timeout_s
):
    trust = None
    if call == "cosigned":
        run_stele("policy", "make", "shop", "-o", tmp_path / "policy", STELE_ENDPOINTS=node.url)
        trust = TrustPolicy.parse((tmp_path / "policy").read_text())
    for module in (statements, cosigned):
        monkeypatch.setattr(module, "QUERY_TIMEOUT_S", 0.001)
    with BlockingClient(node.url, trust=trust) as client:
        run = partial(CALLS[call], client.ledger("shop"), timeout_s=timeout_s)
        asked = outlast(node, running, run, timeout_s or LONGEST_S)
    with pytest.raises(Invalid, match=f"longer than {timeout_s or LONGEST_S} s"):
        asked.result()


def test_a_connection_gives_its_time_to_queries_only(node, running):
    url = f"stele://127.0.0.1:{node.port}/shop?query_timeout_s=100"
    engine = sqlalchemy.create_engine(url, isolation_level="AUTOCOMMIT")
    with engine.connect() as connection:
        connection.exec_driver_sql("DELETE FROM t WHERE n < 0 RETURNING n")
        asked = outlast(node, running, partial(connection.exec_driver_sql, ENDLESS), 100)
    engine.dispose()
    assert isinstance(asked.exception().orig, stele.sql.Error)
    assert "longer than 100 s" in str(asked.exception())


def test_the_console_asks_for_time_and_cancels_when_the_browser_leaves(node, running):
    form = f"statement={ENDLESS.replace(' ', '+')}&timeout_s=100"
    head = (
        f"POST /console/ledgers/shop/query HTTP/1.1\r\nHost: 127.0.0.1:{node.port}\r\nOrigin: {node.url}\r\n"
        f"Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {len(form)}\r\n\r\n"
    )
    with socket.create_connection(("127.0.0.1", node.port)) as browser:
        browser.sendall((head + form).encode())
        eventually(lambda: running, "the query runs")
        node.advance(70)
        node.until_handling(2)
        assert not running[0].deadline.expired()
    until_killed(running)


@pytest.mark.system
@pytest.mark.parametrize("dialect", ["partiql", "postgres"])
@pytest.mark.parametrize("headers", [{}, {"Stele-Progress": "true"}])
def test_progress_is_sent_only_on_request(node, monkeypatch, dialect, headers):
    monkeypatch.setattr(query_progress, "PROGRESS_INTERVAL_S", 0.001)
    statement = "SELECT COUNT(*) AS n FROM t AS a, t AS b, t AS c WHERE a.n + b.n + c.n = 0"
    body = {"statement": statement, "dialect": dialect}
    lines = node.ask("POST", PATH, body, {"Accept": NDJSON, **headers}).body.splitlines()
    counts = [json.loads(each)["documents_read"] for each in lines if b"documents_read" in each]
    assert bool(counts) == bool(headers)
    assert counts == sorted(counts)
    assert all(0 < each <= 3 * DOCUMENTS for each in counts)
    *columns, row, end = [json.loads(each) for each in lines if b"documents_read" not in each]
    assert (len(columns), row["row"]) == ((1, ["1"]) if dialect == "postgres" else (0, {"n": 1}))
    assert end["rows"] == 1


@pytest.mark.system
def test_strict_limits_and_the_progress_of_a_sender_who_may_not_read(tmp_path, monkeypatch):
    monkeypatch.setattr(query_workers, "QUERY_SCANNED_MAX", 20)
    monkeypatch.setattr(query_progress, "PROGRESS_INTERVAL_S", 0.001)
    with Guarded(tmp_path, {"access_control": True, "strict_query_limits": True}) as node:
        ask = partial(node.send, node.admin)
        fill(ask)
        scanning = ask("POST", f"{PATH}?timeout_s=0", {"statement": "SELECT * FROM t WHERE n = 1"})
        assert "too many to scan" in scanning.json["detail"]
        patient = ask("POST", f"{PATH}?timeout_s=31", {"statement": "SELECT 1"})
        assert f"strict_query_limits allows a query {limits.QUERY_TIMEOUT_S:g} s" in patient.json["detail"]
        token = node.token("clerk", "writer", ledger="shop")
        headers = {"Accept": NDJSON, "Stele-Progress": "true"}
        refused = node.send(token, "POST", f"{PATH}?timeout_s=1", {"statement": ENDLESS}, **headers)
        assert refused.status >= 400
        assert b"documents_read" not in refused.body


@pytest.mark.system
@pytest.mark.parametrize(
    ("options", "setting", "timeout_s"),
    [
        ("", "SET statement_timeout = 0; RESET statement_timeout", 30),
        pytest.param("", "SET statement_timeout = 0", LONGEST_S, marks=pytest.mark.extended),
        pytest.param("-c statement_timeout=1d", "RESET ALL", LONGEST_S, marks=pytest.mark.extended),
    ],
)
def test_statement_timeout_asks_for_time(node, gateway, running, options, setting, timeout_s):
    with psycopg.connect(gateway.dsn, autocommit=True, options=options) as connection:
        connection.execute(setting)
        asked = outlast(node, running, partial(connection.execute, ENDLESS), timeout_s)
    advice = "SET statement_timeout" if timeout_s == 30 else "query_timeout_max_s allows no more"
    with pytest.raises(psycopg.errors.QueryCanceled, match=f"longer than {timeout_s} s.*{advice}"):
        asked.result()


@pytest.mark.system
@pytest.mark.parametrize(("begin", "cancels"), [("", True), ("", False), ("BEGIN", False)])
def test_a_query_ends_with_the_gateways_client(gateway, running, begin, cancels):
    with Frontend(gateway.port) as client:
        client.log_in(gateway.name)
        client.query(f"SET statement_timeout = '5min'; {begin}")
        client.send(Query(ENDLESS))
        eventually(lambda: running, "the query runs")
        if cancels:
            client.cancel()
            assert errors(client.exchange()) == ["57014"]
    until_killed(running)
    assert not running[0].deadline.expired()


@pytest.mark.extended
def test_the_shell_shows_progress_until_ctrl_c(node, running, tmp_path):
    with Terminal("shell", "shop", STELE_ENDPOINTS=node.url, STELE_STATE_DIR=str(tmp_path)) as terminal:
        terminal.until_line("shop>")
        terminal.type(f"\\timeout 100\r{ENDLESS};\r")
        terminal.until(" documents read")
        assert running[0].timeout_s == 100
        terminal.type("\x03")
        until_killed(running)
        terminal.until_line("shop>")


@pytest.mark.extended
def test_the_command_shows_no_progress_in_a_pipe(node):
    result = run_stele("query", "shop", ENDLESS, "--query-timeout-s", "1.3", STELE_ENDPOINTS=node.url)
    assert "longer than 1.3 s" in result.err
    assert "running for" not in result.out + result.err
