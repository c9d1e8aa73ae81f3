"""The work of `shop` through immudb-py, with a thread, a connection and a session for each client.

Single writes and reads use the key-value calls, which are immudb's fastest. Its arguments are the number of
events and the server's address. IMMUDB_PASSWORD has the password.
"""

import json
import os
import random
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from importlib import import_module
from typing import Any

from bench.peers import shop

_DATABASE = b"shop"
_DEFINITIONS = """
CREATE TABLE accounts (id INTEGER, balance INTEGER, PRIMARY KEY id);
CREATE TABLE postings (id VARCHAR[24], a INTEGER, b INTEGER, amount INTEGER, PRIMARY KEY id);
CREATE TABLE events (id INTEGER, tenant VARCHAR[7], amount INTEGER, note VARCHAR, PRIMARY KEY id);
CREATE INDEX ON events (tenant)
"""
_LOAD_ROWS = 1_000
"""The rows of a transaction. immudb allows 1,024."""
_ATTEMPTS_MAX = 1_000
_TIMEOUT_S = 300


class ImmudbUser:
    """Implements `shop.User`."""

    def __init__(self, rows: int, address: str) -> None:
        self._address, self._questions = address, shop.questions(rows)
        self._clients: list[Any] = []
        self._refusal: type[Exception] = import_module("grpc").RpcError

    def connect(self, clients: int) -> None:
        while len(self._clients) < clients:
            self._clients.append(self._opened(verifies=True))

    def reconnect(self) -> None:
        for client in self._clients:
            client.shutdown()
        self._clients = [self._opened(verifies=False)]

    def _opened(self, *, verifies: bool) -> Any:
        client = import_module("immudb").ImmudbClient(self._address, timeout=_TIMEOUT_S)
        credentials = "immudb", os.environ["IMMUDB_PASSWORD"], _DATABASE
        if verifies:
            client.login(*credentials)  # Only a login begins the state that proofs extend.
        client.session = client.openSession(*credentials)
        return client

    def create(self) -> None:
        client, accounts = (
            self._clients[0],
            (f"({at}, {shop.OPENING_BALANCE})" for at in range(shop.ACCOUNTS)),
        )
        client.sqlExec(_DEFINITIONS)
        client.sqlExec(f"INSERT INTO accounts (id, balance) VALUES {','.join(accounts)}")  # noqa: S608
        client.setAll({b"r%d" % number: _document() for number in range(shop.READ_KEYS)})

    def load(self, events: list[dict[str, Any]]) -> None:
        def send(number: int, client: Any) -> None:
            for first in range(number * _LOAD_ROWS, len(events), len(self._clients) * _LOAD_ROWS):
                some = events[first : first + _LOAD_ROWS]
                values = ",".join("({id},'{tenant}',{amount},'{note}')".format(**each) for each in some)
                client.sqlExec(f"UPSERT INTO events (id, tenant, amount, note) VALUES {values}")

        with ThreadPoolExecutor(len(self._clients)) as threads:
            list(threads.map(send, range(len(self._clients)), self._clients))
        # It returns when the index has caught up.
        self._clients[0].sqlQuery("SELECT id FROM events WHERE tenant = 't000000' LIMIT 1")

    def repeat(self, operation: str, clients: int, end_s: float) -> int:
        call = partial(self._ask, operation) if operation in self._questions else getattr(self, operation)

        def run(client: Any) -> int:
            return len([call(client) for _ in shop.until(end_s)])

        with ThreadPoolExecutor(clients) as threads:
            return sum(threads.map(run, self._clients[:clients]))

    def balance(self) -> int:
        return int(self._clients[0].sqlQuery("SELECT SUM(balance) AS total FROM accounts")[0][0])

    def write(self, client: Any) -> None:
        self._retried(lambda: client.set(shop.fresh_key().encode(), _document()))

    def verified_write(self, client: Any) -> None:
        key = shop.fresh_key().encode()
        self._retried(lambda: shop.check(client.verifiedSet(key, _document()).verified, True))

    def verified_read(self, client: Any) -> None:
        json.loads(client.verifiedGet(shop.read_key().encode()).value)

    def transfer(self, client: Any) -> None:
        a, b = shop.two_accounts()

        def work() -> None:
            transaction, select = client.session.newTx(), "SELECT balance FROM accounts WHERE id = @id"
            x, y = (transaction.sqlQuery(select, {"id": each})[0][0] for each in (a, b))
            transaction.sqlExec(
                "UPSERT INTO accounts (id, balance) VALUES (@a, @x), (@b, @y);"
                "INSERT INTO postings (id, a, b, amount) VALUES (@id, @a, @b, 1)",
                {"a": a, "b": b, "x": x - 1, "y": y + 1, "id": shop.fresh_key()},
            )
            transaction.commit()

        self._retried(work)

    def _ask(self, question: str, client: Any) -> None:
        statement, ids = self._questions[question]()
        shop.check(sorted(row[0] for row in client.sqlQuery(statement)), ids)

    def _retried(self, work: Callable[[], object]) -> None:
        """The client has no retries. By default, the server refuses a 31st concurrent commit."""
        for attempt in range(_ATTEMPTS_MAX):
            try:
                work()
            except self._refusal as error:
                if "read conflict" not in str(error) and "max concurrency" not in str(error):
                    raise
                time.sleep(random.random() * min(0.005 * 2**attempt, 0.3))
            else:
                return
        raise TimeoutError(f"immudb has refused a commit {_ATTEMPTS_MAX} times")


def _document() -> bytes:
    return json.dumps(shop.document()).encode()


if __name__ == "__main__":
    shop.serve(ImmudbUser(int(sys.argv[1]), sys.argv[2]), int(sys.argv[1]))
