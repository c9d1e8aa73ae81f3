import os
from datetime import date, datetime
from decimal import Decimal

import pyodbc

# ODBC's timestamps have no zone. The driver reads and writes them in the session's, which is UTC.
BOOKED = datetime.fromisoformat("2026-03-29 01:30:00.123456")
ADDRESS = "Server={PGHOST};Port={PGPORT};Database={PGDATABASE};Uid={PGUSER}".format_map(os.environ)


def transfer(number, source, target, amount):
    values = number, source, target, amount, BOOKED, date(2026, 4, 1)
    cursor.execute("INSERT INTO transfers VALUES (?, ?, ?, ?, ?, ?)", values)
    cursor.execute("UPDATE accounts SET balance = balance - ? WHERE id = ?", amount, source)
    cursor.execute("UPDATE accounts SET balance = balance + ? WHERE id = ?", amount, target)
    cursor.commit()


cursor = pyodbc.connect(f"Driver=PostgreSQL Unicode;{ADDRESS}").cursor()
for number in range(1, 8):
    transfer(number, 1, 2, Decimal("0.10"))
for refused in ((8, 2, 1, Decimal(1)), (7, 1, 2, Decimal(1))):
    try:
        transfer(*refused)
    except pyodbc.Error as error:
        print(error.args[0])
        cursor.rollback()
for row in cursor.execute("SELECT id, owner, balance FROM accounts ORDER BY id"):
    print(*row, sep="|")
amount, booked, due = cursor.execute("SELECT amount, booked, due FROM transfers WHERE id = ?", 7).fetchone()
print(amount, f"{booked:%F %T.%f}+00", due, sep="|")

columns = [(each.column_name, each.type_name) for each in cursor.columns("accounts")]
assert columns == [("id", "int4"), ("owner", "text"), ("balance", "numeric")], columns
