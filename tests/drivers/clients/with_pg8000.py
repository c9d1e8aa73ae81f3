"""pg8000 sends Flush after each message. Its lone statements must still be transactions of their own."""

import os
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, date, datetime
from decimal import Decimal
from io import StringIO

from pg8000.native import Connection, DatabaseError


def connect():
    host, port, database, user = (os.environ[f"PG{each}"] for each in ("HOST", "PORT", "DATABASE", "USER"))
    return Connection(user, host, database, int(port))


def deposit(amount):
    with connect() as own:
        prepared = own.prepare("UPDATE accounts SET balance = balance + :amount")
        for _ in range(10):
            prepared.run(amount=amount)
            own.run("UPDATE accounts SET balance = balance + :amount RETURNING balance", amount=amount)


with connect() as connection:
    columns = "id int PRIMARY KEY, balance numeric(9, 2), due date, booked timestamptz, tags text[]"
    connection.prepare(f"CREATE TABLE accounts ({columns})").run()
    values = {"due": date(2026, 4, 1), "booked": datetime(2026, 3, 29, tzinfo=UTC), "tags": ["a", "b,c"]}
    connection.run("INSERT INTO accounts VALUES (1, 0, :due, :booked, :tags)", **values)
    connection.run("COPY accounts (id, balance) FROM STDIN", stream=StringIO("2\t0.5\n"))
    with ThreadPoolExecutor(4) as pool:
        [*pool.map(deposit, [Decimal("0.1")] * 4)]
    try:
        connection.run("INSERT INTO accounts (id) VALUES (:id)", id=1)
    except DatabaseError as error:
        print(error.args[0]["C"])
    print(connection.run("SELECT * FROM accounts ORDER BY id"))
