from datetime import UTC, date, datetime
from decimal import Decimal

import psycopg

BOOKED = datetime.fromisoformat("2026-03-29 03:30:00.123456+02:00")


def transfer(connection, number, source, target, amount):
    with connection.transaction():
        values = number, source, target, amount, BOOKED, date(2026, 4, 1)
        connection.execute("INSERT INTO transfers VALUES (%s, %s, %s, %s, %s, %s)", values)
        connection.execute("UPDATE accounts SET balance = balance - %s WHERE id = %s", (amount, source))
        connection.execute("UPDATE accounts SET balance = balance + %s WHERE id = %s", (amount, target))


with psycopg.connect(autocommit=True) as connection:
    for number in range(1, 8):
        transfer(connection, number, 1, 2, Decimal("0.10"))
    for refused in ((8, 2, 1, Decimal(1)), (7, 1, 2, Decimal(1))):
        try:
            transfer(connection, *refused)
        except psycopg.Error as error:
            print(error.sqlstate)
    for row in connection.execute("SELECT id, owner, balance FROM accounts ORDER BY id"):
        print(*row, sep="|")
    found = connection.execute("SELECT amount, booked, due FROM transfers WHERE id = %s", [7], binary=True)
    amount, booked, due = found.fetchone()
    print(amount, f"{booked.astimezone(UTC):%F %T.%f}+00", due, sep="|")
